//! Three real Sentinels that guard a group together, and a client that asks for the master and writes numbers to it.

use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use super::talk::{Said, Talk};
use crate::common::child::{self, Owned};
use crate::common::ports::Port;
use crate::common::server::Server;
use crate::common::{Group, PATIENCE, ServerKind, temporary_dir, wait_until};

/// A Sentinel takes up to 1 s to reconnect to a new master, and must not consider it dead
/// meanwhile.
pub(super) const DOWN_AFTER_MS: u64 = 3000;
/// The client's timeout for a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The list of all numbers.
const KEY: &str = "numbers";

/// One Sentinel with its file. Dropping it kills it.
pub(super) struct Sentinel {
    process: Owned,
    kind: ServerKind,
    dir: tempfile::TempDir,
    port: Port,
}

impl Sentinel {
    /// Guards the group as `cache`.
    pub(super) fn start(kind: ServerKind, group: &Group, quorum: usize, more: &str) -> Self {
        Self::start_at(kind, group.master.port(), quorum, more)
    }

    /// The same, for the master at this port.
    pub(super) fn start_at(kind: ServerKind, master: u16, quorum: usize, more: &str) -> Self {
        let (port, dir) = (Port::take(), temporary_dir());
        let number = port.number();
        let text = format!(
            "# By hand\nport {number}\nbind 127.0.0.1\ndir {}\nsentinel monitor cache 127.0.0.1 {master} {quorum}\n\
             sentinel down-after-milliseconds cache {DOWN_AFTER_MS}\nsentinel failover-timeout cache 5000\n{more}",
            dir.path().display()
        );
        std::fs::write(dir.path().join("sentinel.conf"), text).expect("the directory is ours");
        let process = launch(kind, dir.path());
        Self { process, kind, dir, port }
    }

    pub(super) fn addr(&self) -> String {
        format!("127.0.0.1:{}", self.port.number())
    }

    pub(super) fn file(&self) -> PathBuf {
        self.dir.path().join("sentinel.conf")
    }

    pub(super) fn text(&self) -> String {
        std::fs::read_to_string(self.file()).expect("it is there")
    }

    pub(super) fn stop(&mut self) {
        self.process.kill9();
    }

    pub(super) fn restart(&mut self) {
        self.process = launch(self.kind, self.dir.path());
    }

    /// One field of what it says about the master.
    pub(super) fn field(&self, name: &str) -> Option<String> {
        let said = Talk::try_to(&self.addr())?.ask("SENTINEL MASTER cache");
        let Said::List(..) = said else { return None };
        said.fields().remove(name)
    }

    pub(super) fn master(&self) -> Option<String> {
        Some(format!("{}:{}", self.field("ip")?, self.field("port")?))
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let said = std::fs::read_to_string(self.dir.path().join("said")).unwrap_or_default();
            eprintln!("--- the Sentinel on {} said:\n{said}", self.addr());
        }
    }
}

fn launch(kind: ServerKind, dir: &Path) -> Owned {
    let mut command = child::command(kind.program());
    let said = OpenOptions::new().create(true).append(true).open(dir.join("said"));
    let said = said.expect("the directory is ours");
    command.arg(dir.join("sentinel.conf")).arg("--sentinel").stdout(said);
    Owned::start(command).expect("the server can be started")
}

/// Three of them that know each other and the replicas.
pub(super) fn three(kind: ServerKind, group: &Group) -> [Sentinel; 3] {
    let trio = [(); 3].map(|()| Sentinel::start(kind, group, 2, ""));
    wait_until("the Sentinels know each other and all replicas", PATIENCE, || {
        let replicas = group.replicas.len().to_string();
        let knows = |sentinel: &Sentinel| {
            sentinel.field("num-other-sentinels").as_deref() == Some("2")
                && sentinel.field("num-slaves").as_deref() == Some(&replicas)
        };
        trio.iter().all(knows).then_some(())
    });
    trio
}

/// A client that asks Sentinels for the master, as all clients do, and appends a number to a list. A number counts as written
/// when a replica has it, too.
pub(super) struct Numbers {
    ends: Arc<AtomicBool>,
    written: Arc<Mutex<Vec<u64>>>,
    count: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Numbers {
    /// `addrs` are Sentinels or nodes. The client uses the first answer.
    pub(super) fn start(addrs: &[String]) -> Self {
        let (ends, written, count) =
            (Arc::<AtomicBool>::default(), Arc::<Mutex<Vec<u64>>>::default(), Arc::default());
        let thread = std::thread::spawn({
            let (addrs, ends) = (addrs.to_vec(), Arc::clone(&ends));
            let (written, count): (_, Arc<AtomicU64>) = (Arc::clone(&written), Arc::clone(&count));
            move || {
                let (mut number, mut stream) = (0, None);
                while !ends.load(Ordering::Relaxed) {
                    number += 1;
                    match write(&mut stream, &addrs, number) {
                        Some(()) => {
                            written.lock().expect("nobody panics").push(number);
                            count.fetch_add(1, Ordering::Relaxed);
                        }
                        None => stream = None,
                    }
                    std::thread::sleep(Duration::from_millis(2));
                }
            }
        });
        let numbers = Self { ends, written, count, thread: Some(thread) };
        numbers.wait_for_more();
        numbers
    }

    /// Waits until it writes again.
    #[track_caller]
    pub(super) fn wait_for_more(&self) {
        // One write may still be in flight to the previous master.
        let enough = self.count.load(Ordering::Relaxed) + 3;
        wait_until("the client writes", PATIENCE, || {
            (self.count.load(Ordering::Relaxed) >= enough).then_some(())
        });
    }

    /// Ends it, and checks that the master has every number that was written.
    #[track_caller]
    pub(super) fn end(mut self, master: &Server) {
        self.ends.store(true, Ordering::Relaxed);
        self.thread.take().expect("it ends once").join().expect("it does not panic");
        let kept = master.cmd(&["LRANGE", KEY, "0", "-1"]);
        let kept: std::collections::BTreeSet<&str> = kept.lines().collect();
        let written = self.written.lock().expect("nobody panics");
        let lost: Vec<&u64> =
            written.iter().filter(|number| !kept.contains(number.to_string().as_str())).collect();
        assert!(lost.is_empty(), "{} of {} are lost: {lost:?}", lost.len(), written.len());
    }
}

fn write(stream: &mut Option<BufReader<TcpStream>>, addrs: &[String], number: u64) -> Option<()> {
    let stream = match stream {
        Some(stream) => stream,
        none => none.insert(BufReader::new(connect(&master(addrs)?)?)),
    };
    stream
        .get_mut()
        .write_all(format!("RPUSH {KEY} {number}\r\nWAIT 1 500\r\n").as_bytes())
        .ok()?;
    let mut line = || {
        let mut line = String::new();
        let read = stream.read_line(&mut line).ok()?;
        (read > 0 && line.starts_with(':')).then(|| line[1..].trim().parse::<u64>().ok())?
    };
    line()?;
    line().filter(|replicas| *replicas > 0).map(|_| ())
}

/// Asks one after the other, as clients do.
fn master(addrs: &[String]) -> Option<String> {
    addrs.iter().find_map(|addr| {
        let mut stream = BufReader::new(connect(addr)?);
        let question = b"SENTINEL GET-MASTER-ADDR-BY-NAME cache\r\n";
        stream.get_mut().write_all(question).ok()?;
        let mut lines = (&mut stream).lines().map_while(Result::ok);
        (lines.next()? == "*2").then_some(())?;
        let (host, port) = (lines.nth(1)?, lines.nth(1)?);
        Some(format!("{host}:{port}"))
    })
}

fn connect(addr: &str) -> Option<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr.parse().ok()?, CLIENT_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(CLIENT_TIMEOUT)).ok()?;
    Some(stream)
}
