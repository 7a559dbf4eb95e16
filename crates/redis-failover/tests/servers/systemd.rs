//! The messages to systemd and its journal, which a socket and a file stand in for.

use crate::common;

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use common::child::{self, Owned};
use common::{Daemon, Group, PATIENCE, ServerKind, temporary_dir, wait_until};
use rustix::process::Signal;

/// A socket that stands in for systemd.
struct Listener {
    socket: UnixDatagram,
    dir: tempfile::TempDir,
}

impl Listener {
    fn start() -> Self {
        let dir = temporary_dir();
        let socket = UnixDatagram::bind(dir.path().join("notify")).expect("the directory is ours");
        socket.set_read_timeout(Some(PATIENCE)).expect("it is not zero");
        Self { socket, dir }
    }

    /// The variables that systemd would give a service, with a watchdog of 800 ms.
    fn env(&self) -> [(&'static str, String); 2] {
        let path = self.dir.path().join("notify");
        let path = path.to_str().expect("a path in UTF-8").to_owned();
        [("NOTIFY_SOCKET", path), ("WATCHDOG_USEC", "800000".to_owned())]
    }

    /// Starts a program that reports its state to this socket.
    fn start_program(&self, args: &[&str], more: &[(&str, &str)]) -> Daemon {
        let env = self.env();
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Daemon::start_with(&Daemon::binary(), args, &[&env, more].concat())
    }

    /// The next message.
    fn hear(&self) -> String {
        let mut message = vec![0; 64 * 1024];
        let length = self.socket.recv(&mut message).expect("the program says something");
        String::from_utf8(message[..length].to_vec()).expect("it is text")
    }

    /// The first message for which `holds` is true.
    fn hear_until(&self, what: &str, holds: impl Fn(&str) -> bool) -> String {
        wait_until(what, PATIENCE, || Some(self.hear()).filter(|message| holds(message)))
    }
}

#[test]
fn systemd_is_notified_of_readiness_status_and_stopping() {
    let systemd = Listener::start();
    let group = Group::start(ServerKind::Redis, 1);
    let masters = format!("-masters={}", group.master.addr());
    let mut program = systemd.start_program(&[&masters], &[]);
    let first = systemd.hear();
    assert!(first.starts_with("READY=1\nSTATUS=this node leads; 1 group; "), "{first:?}");
    systemd.hear_until("all is well", |message| {
        message == "STATUS=this node leads; 1 group; no problems\n"
    });
    systemd.hear_until("the loop goes round", |message| message == "WATCHDOG=1\n");

    program.post(&format!("/v1/groups/{}/pause", group.master.addr()), r#"{"reason":"a test"}"#);
    let paused = format!("; 1 group; nothing is done to the group {}: ", group.master.addr());
    systemd.hear_until("a problem is named", |message| {
        message.contains(&paused) && message.contains("a test")
    });

    assert_eq!(program.stop().code(), Some(0));
    systemd.hear_until("the end is said", |message| message == "STOPPING=1\n");
}

#[test]
fn the_watchdog_is_not_notified_while_the_decision_loop_is_blocked() {
    let systemd = Listener::start();
    let mut group = Group::start(ServerKind::Redis, 1);
    let masters = format!("-masters={}", group.master.addr());
    // Only the loop blocks at this point; everything else keeps running.
    let fault = ("REDIS_FAILOVER_FAULT", "before-decision-commit=sleep:60000");
    let program = systemd.start_program(&[&masters], &[fault]);
    program.wait_until_healthy(&group.master.addr(), &group.addrs());
    systemd.hear_until("the loop goes round", |message| message == "WATCHDOG=1\n");

    group.master.kill9();
    program.wait_for_log("fault at before-decision-commit", PATIENCE);
    let mut silent = 0;
    wait_until("only the status is said", PATIENCE, || {
        silent = if systemd.hear() == "WATCHDOG=1\n" { 0 } else { silent + 1 };
        (silent > 5).then_some(())
    });
}

/// Runs the program until it has written `words` to standard error, and returns all its output.
/// Standard error is a file, which the environment declares to be the journal if `is_journal` is
/// true.
fn logged(args: &[&str], is_journal: bool, words: &str) -> String {
    let dir = temporary_dir();
    let path = dir.path().join("stderr");
    let file = File::create(&path).expect("the directory is ours");
    let meta = file.metadata().expect("it is open");
    let inode = meta.ino() + u64::from(!is_journal);
    let mut command = child::command(Daemon::binary());
    command.args(args).env("JOURNAL_STREAM", format!("{}:{inode}", meta.dev()));
    command.current_dir(dir.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(file);
    let mut program = Owned::start(command).expect("the program can be started");
    let said = || fs::read_to_string(&path).expect("the file is ours");
    wait_until("it is logged", PATIENCE, || said().contains(words).then_some(()));
    program.signal(Signal::TERM);
    program.wait(PATIENCE);
    said()
}

#[test]
fn the_journal_gets_levels_and_no_time() {
    let args = ["-addr=127.0.0.1:0"];
    let journal = logged(&args, true, "this node is alone");
    let levels: Vec<&str> = journal.lines().filter_map(|line| line.get(..3)).collect();
    assert!(levels.iter().all(|level| ["<4>", "<6>"].contains(level)), "{journal}");
    assert!(journal.contains("<6>listening on 127.0.0.1:"), "{journal}");
    assert!(journal.contains("<4>this node is alone"), "{journal}");

    let refused = logged(&["-addr=nonsense"], true, "addr");
    assert!(refused.starts_with("<3>redis-failover: "), "{refused}");

    let other = logged(&args, false, "this node is alone");
    assert!(other.contains("Z  INFO listening on"), "{other}");
    let json = logged(&["-addr=127.0.0.1:0", "-log_format=json"], true, "this node is alone");
    assert!(json.lines().all(|line| line.starts_with("{\"timestamp\":")), "{json}");
}
