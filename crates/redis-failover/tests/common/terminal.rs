//! Runs a command at a terminal, as a person does.

use std::io::{Read as _, Write as _};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use super::child::{self, Owned};
use super::{PATIENCE, wait_until};

/// A shell at a terminal of its own, which `script` makes.
pub struct Terminal {
    process: Owned,
    shown: Arc<Mutex<String>>,
    reader: JoinHandle<()>,
}

impl Terminal {
    pub fn run(line: &str, nodes: &str) -> Self {
        let mut command = child::command("script");
        let line = format!("stty cols 100 rows 30; {line}; echo \"status $?\"; stty -a");
        command.args(["--quiet", "--flush", "--command", &line, "/dev/null"]);
        command.env("REDIS_FAILOVER_NODES", nodes).env("TERM", "xterm").env("SHELL", "/bin/sh");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = Owned::start(command).expect("script (bsdutils) is installed");
        let mut stdout = process.child().stdout.take().expect("it is piped");
        let shown = Arc::new(Mutex::new(String::new()));
        let to = Arc::clone(&shown);
        let reader = thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(length @ 1..) = stdout.read(&mut bytes) {
                let text = String::from_utf8_lossy(&bytes[..length]);
                to.lock().expect("nobody panics with it").push_str(&text);
            }
        });
        Self { process, shown, reader }
    }

    /// Everything that was sent to the terminal.
    pub fn shown(&self) -> String {
        self.shown.lock().expect("nobody panics with it").clone()
    }

    #[track_caller]
    pub fn wait_for(&self, words: &str) {
        wait_until(&format!("the terminal shows {words:?}"), PATIENCE, || {
            self.shown().contains(words).then_some(())
        });
    }

    pub fn press(&mut self, keys: &str) {
        let stdin = self.process.child().stdin.as_mut().expect("it is piped");
        stdin.write_all(keys.as_bytes()).and_then(|()| stdin.flush()).expect("somebody reads it");
    }

    pub fn end(mut self) -> String {
        self.process.wait(PATIENCE);
        self.reader.join().expect("the reader only copies");
        self.shown.lock().expect("nobody panics with it").clone()
    }
}
