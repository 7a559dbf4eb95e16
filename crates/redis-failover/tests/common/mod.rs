//! The rig for the integration tests and the benchmark: real servers, the real program, and
//! observers that measure what happens between them.
//!
//! - [`server`]: one Redis, Valkey or LedisDB server; [`group`]: a master and its replicas;
//! - [`ledisdb`]: the full copies of LedisDB;
//! - [`store`]: the etcd and ZooKeeper through which nodes agree; [`zookeeper`]: a client of the second;
//! - [`wire`]: a connection to a store that can be cut;
//! - [`netns`]: hosts of a network that can be cut off from each other, to start them on;
//! - [`cluster`]: several nodes of the program that guard together, [`node`] one of them;
//! - [`daemon`]: the program itself, and a small HTTP client for it in [`http`];
//! - [`writer`]: a [`Writer`] that writes to every server each millisecond, with one [`pen`] for each; [`witness`]: [`Told`],
//!   which asks `GET /master` each millisecond;
//! - [`scenario`]: common setup, waits and assertions;
//! - [`together`]: the same for a cluster;
//! - [`script`]: scripts that record how they were run;
//! - [`certificates`] and [`secure`]: an authority, and clients that speak TLS; [`encrypted`]: a group that does;
//! - [`slow`]: servers that never answer, and slow name servers;
//! - [`webhook`]: a webhook receiver with configurable answers;
//! - [`xcodis`] and [`dashboard`]: stand-ins for the proxies of xcodis and for codis;
//! - [`ports`] and [`child`]: free ports, and children that never outlive the test;
//! - [`turn`]: which tests run side by side.
//!
//! Every wait polls a condition with a time limit, instead of sleeping for a fixed time. Each child
//! process is killed when its owner is dropped, even if the test panics. If the test itself is
//! killed, the kernel kills the children.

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
pub mod pretended;
pub mod scenario;
pub mod script;
pub mod secure;
pub mod server;
pub mod slow;
pub mod store;
pub mod terminal;
pub mod together;
pub mod turn;
pub mod webhook;
pub mod wire;
pub mod witness;
pub mod writer;
pub mod xcodis;
pub mod zookeeper;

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

/// The prefix of temporary directories. The rest of the name identifies the owning process.
const DIR_PREFIX: &str = "redis-failover-test-of-";

/// The one clock of the rig.
#[expect(clippy::disallowed_methods, reason = "the rig measures real time; it decides nothing")]
pub fn now() -> Instant {
    Instant::now()
}

/// Polls until `ask` returns a value, and panics with `what` after the limit. The interval grows
/// from 2 ms to 20 ms, because polling takes processor time from the processes that it waits for.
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

/// More space than all tests together use.
const ROOM_BYTES: u64 = 4 << 30;

static DIRECTORIES: OnceLock<PathBuf> = OnceLock::new();

/// Creates all directories on the disk, which benchmarks also measure. Call this before anything
/// else.
pub fn keep_on_disk() {
    DIRECTORIES.set(std::env::temp_dir()).expect("no directory was made yet");
}

/// Where directories are created: in memory, if there is enough space. Nodes and brokers wait until
/// each decision is on the disk, and a busy disk would dominate the time of a test.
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

/// A directory that is removed when the value is dropped. This also removes the directories that
/// earlier processes left, because they were killed or shared one among all their tests.
pub fn temporary_dir() -> tempfile::TempDir {
    static REAPED: Once = Once::new();
    REAPED.call_once(reap_directories);
    let prefix = format!("{DIR_PREFIX}{}-", std::process::id());
    let dir = tempfile::Builder::new().prefix(&prefix).tempdir_in(directories());
    dir.expect("the temporary directory is writable")
}

/// Removes the directories of processes that no longer exist. Several processes may do this at
/// once.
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
