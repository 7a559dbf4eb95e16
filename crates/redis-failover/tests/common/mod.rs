//! The rig of the integration tests and of the benchmark: real servers, the real program, and the
//! witnesses that measure what happens between them.
//!
//! - [`server`]: one Redis or Valkey server, or [`ledisdb`]'s stand-in; [`group`]: a master and its replicas;
//! - [`store`]: the etcd and ZooKeeper through which nodes agree;
//! - [`wire`]: a way to it that can be cut;
//! - [`netns`]: hosts of a network that can be cut off from each other, to start them on;
//! - [`cluster`]: several nodes of the program that guard together, [`node`] one of them;
//! - [`daemon`]: the program itself, and a small HTTP client for it in [`http`];
//! - [`writer`]: a [`Writer`] that writes to every server each millisecond, with one [`pen`] for each; [`witness`]: [`Told`],
//!   which asks `GET /master` each millisecond;
//! - [`scenario`]: what most scenarios begin with, wait for and assert;
//! - [`together`]: the same for a cluster;
//! - [`script`]: scripts that write down how they were run;
//! - [`certificates`] and [`secure`]: an authority, and clients that speak TLS; [`encrypted`]: a group that does;
//! - [`slow`]: servers and name servers that nobody should wait for;
//! - [`webhook`]: a service that is told, and answers as it is told to;
//! - [`xcodis`] and [`dashboard`]: what stands in for the proxies of xcodis and for codis;
//! - [`ports`] and [`child`]: free ports, and children that never outlive the test;
//! - [`turn`]: which tests run side by side.
//!
//! Everything waits by asking, with a bound; nothing sleeps and hopes. Each child is ended by the
//! value that owns it, also when the test panics, and by the kernel when the test itself is killed.

#![allow(
    dead_code,
    unreachable_pub,
    missing_docs,
    unused_imports,
    reason = "every test file and the benchmark includes this module and uses its own part of it"
)]

mod attempt;
pub mod certificates;
pub mod child;
pub mod cluster;
pub mod daemon;
pub mod dashboard;
pub mod encrypted;
pub mod group;
pub mod http;
pub mod ledisdb;
pub mod netns;
pub mod node;
pub mod pen;
pub mod ports;
pub mod scenario;
pub mod script;
pub mod secure;
pub mod server;
pub mod slow;
pub mod store;
pub mod together;
pub mod turn;
pub mod webhook;
pub mod wire;
pub mod witness;
pub mod writer;
pub mod xcodis;

use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

pub use cluster::Cluster;
pub use daemon::Daemon;
pub use group::Group;
pub use netns::Network;
pub use server::{Options, Server, ServerKind};
pub use store::{Agree, Store};
pub use witness::Told;
pub use writer::Writer;

/// How long the rig waits for something that takes milliseconds on an idle machine.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The names of temporary directories begin so, and go on with whose they are.
const DIR_PREFIX: &str = "redis-failover-test-of-";

/// The one clock of the rig.
#[expect(clippy::disallowed_methods, reason = "the rig measures real time; it decides nothing")]
pub fn now() -> Instant {
    Instant::now()
}

/// Asks until `ask` gives a value, and panics with `what` when it takes too long. It asks every 2 ms at first, and ever less
/// often up to every 20 ms: answering takes the processor from those that are waited for.
#[track_caller]
pub fn wait_until<T>(what: &str, limit: Duration, mut ask: impl FnMut() -> Option<T>) -> T {
    let started_at = now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        let waited = started_at.elapsed();
        assert!(waited < limit, "waited {limit:?} in vain: {what}");
        std::thread::sleep(
            (waited / 16).clamp(Duration::from_millis(2), Duration::from_millis(20)),
        );
    }
}

/// Room that all tests together never fill.
const ROOM_BYTES: u64 = 4 << 30;

static DIRECTORIES: OnceLock<PathBuf> = OnceLock::new();

/// Has all directories made on the disk, which benchmarks measure too. To be called before anything else.
pub fn keep_on_disk() {
    DIRECTORIES.set(std::env::temp_dir()).expect("no directory was made yet");
}

/// Where directories are made: in memory where there is room. Nodes and brokers wait until each decision is on the disk, and a
/// busy one would take longer than all the rest of a test.
fn directories() -> &'static Path {
    DIRECTORIES.get_or_init(|| {
        let memory = Path::new("/dev/shm");
        let room = rustix::fs::statvfs(memory).map_or(0, |fs| fs.f_bavail * fs.f_frsize);
        let is_writable = rustix::fs::access(memory, rustix::fs::Access::WRITE_OK).is_ok();
        match is_writable && room >= ROOM_BYTES {
            true => memory.to_owned(),
            false => std::env::temp_dir(),
        }
    })
}

/// A directory that goes with the value. What is left of processes that were killed, or that shared a directory among all
/// their tests, goes with the next process that asks for one.
pub fn temporary_dir() -> tempfile::TempDir {
    static REAPED: Once = Once::new();
    REAPED.call_once(reap_directories);
    let prefix = format!("{DIR_PREFIX}{}-", std::process::id());
    let dir = tempfile::Builder::new().prefix(&prefix).tempdir_in(directories());
    dir.expect("the temporary directory is writable")
}

/// Removes the directories whose names tell of a process that is no more. Several may do so at once.
fn reap_directories() {
    let entries = std::fs::read_dir(directories()).expect("the directory is there");
    for entry in entries.filter_map(Result::ok) {
        let name = entry.file_name();
        let rest = name.to_str().and_then(|name| name.strip_prefix(DIR_PREFIX));
        let of = rest.and_then(|rest| rest.split_once('-')).map(|(pid, _)| pid);
        let Some(pid) = of.and_then(|pid| pid.parse::<u32>().ok()) else { continue };
        if !Path::new(&format!("/proc/{pid}")).exists() {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
