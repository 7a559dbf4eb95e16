//! Replaying a node's journal makes the core repeat the same decisions.

use crate::common;

use std::fs::File;
use std::io::BufReader;

use common::scenario::{wait_for_failover, wait_until_guarded};
use common::{Daemon, Group, PATIENCE, ServerKind, temporary_dir, wait_until};
use failover_sim::recording::{Replayed, replay};

/// Replays a journal, and returns its readable lines.
fn gone_through(path: &std::path::Path) -> (Replayed, Vec<String>) {
    let file = BufReader::new(File::open(path).expect("there is a journal"));
    let mut lines = Vec::new();
    match replay(file, |line| lines.push(line.to_owned())) {
        Ok(replayed) => (replayed, lines),
        Err(stopped) => panic!("{stopped}\n{}", lines.join("\n")),
    }
}

#[test]
fn the_journal_of_a_failover_can_be_replayed() {
    let dir = temporary_dir();
    let path = dir.path().join("journal");
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let journal = format!("-journal_file={}", path.display());
    let masters = format!("-masters={name}");
    let args = ["-check_interval=100", &masters, &journal];
    let mut node = Daemon::start_with(&Daemon::binary(), &args, &[]);
    wait_until_guarded(&node, &name, &group.addrs());
    group.master.kill9();
    let entry = wait_for_failover(&node, &name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    wait_until("its end is written down", PATIENCE, || {
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        written.contains("finished after").then_some(())
    });
    node.kill9();

    let (first, lines) = gone_through(&path);
    assert_eq!(first.runs, 1);
    let promoted = |line: &&String| line.contains("promote") && line.contains(&format!("-> {new}"));
    assert_eq!(lines.iter().filter(promoted).count(), 1, "{}", lines.join("\n"));

    // The next run appends to the same file, after the lines of the killed run.
    let masters = format!("-masters={new}");
    let args = ["-check_interval=100", &masters, &journal];
    let mut node = Daemon::start_with(&Daemon::binary(), &args, &[]);
    let replicas: Vec<String> = group.replicas.iter().map(common::Server::addr).collect();
    wait_until_guarded(&node, &new, &replicas);
    node.stop();
    let (both, _) = gone_through(&path);
    assert_eq!((both.runs, both.is_torn), (2, false));
    assert!(both.events > first.events && both.actions > first.actions, "{first:?} {both:?}");
}

#[test]
fn a_journal_that_is_full_ends_and_the_node_goes_on() {
    let dir = temporary_dir();
    let path = dir.path().join("journal");
    let group = Group::start(ServerKind::Redis, 1);
    let journal = format!("-journal_file={}", path.display());
    let masters = format!("-masters={}", group.master.addr());
    let args = ["-check_interval=10", &masters, &journal, "-journal_max_mb=1"];
    let node = Daemon::start_with(&Daemon::binary(), &args, &[]);
    node.wait_for_log("ends here", PATIENCE * 9);
    assert!(std::fs::metadata(&path).expect("it is there").len() <= 1 << 20);
    wait_until_guarded(&node, &group.master.addr(), &group.addrs());
    let (replayed, _) = gone_through(&path);
    assert_eq!((replayed.runs, replayed.is_torn), (1, false));
}

#[test]
fn a_journal_that_cannot_be_written_fails_the_start_and_is_named() {
    let ended = Daemon::run(&["-masters=127.0.0.1:1", "-journal_file=/nowhere/journal"], &[]);
    assert_ne!(ended.status.code(), Some(0));
    assert!(
        ended.stderr.contains("the journal /nowhere/journal cannot be written"),
        "{}",
        ended.stderr
    );
}

/// The limit for the size of files stands in for a full disk.
#[test]
fn a_node_starts_although_its_journal_has_filled_the_disk() {
    let journal = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&journal, "{\"an incomplete line").expect("it is ours");
    let (binary, flag) = (Daemon::binary(), format!("-journal_file={}", journal.path().display()));
    let binary = binary.to_str().expect("a plain path");
    let args = ["-c", r#"trap "" XFSZ; ulimit -f 0; exec "$0" "$@""#, binary, &flag];
    let node = Daemon::start_with("sh".as_ref(), &args, &[]);
    node.wait_for_log("cannot be written any more", PATIENCE);
    assert_eq!(node.get("/v1/health").status, 200);
}
