use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

use openraft::storage::RaftLogStorageExt;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, StorageError};
use tempfile::TempDir;

use super::file::{StoreChange, StoreContent, ValueName};
use super::*;
use crate::broker::raft::machine::Machine;
use crate::broker::raft::open_proposals::OpenProposals;
use crate::broker::raft::types::{self, MemberId, ProcessRun};

fn addr() -> Addr {
    "127.0.0.1:12000".parse().expect("address")
}

fn log_id(index: u64) -> LogId {
    types::log_id(1, 7.into(), index)
}

fn entry(index: u64) -> LogEntry {
    LogEntry { log_id: log_id(index), payload: EntryPayload::Blank }
}

fn open(dir: &Path) -> Opened {
    Store::open(dir, &addr()).expect("open")
}

/// Why the store cannot be opened.
fn refused(dir: &Path) -> String {
    match Store::open(dir, &addr()) {
        Ok(_) => panic!("the store was opened"),
        Err(error) => error.to_string(),
    }
}

/// A store with an entry, closed.
async fn filled() -> TempDir {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, thread, .. } = open(dir.path());
    store.blocking_append([entry(0)]).await.expect("append");
    drop(store);
    thread.join().await;
    dir
}

fn file(dir: &TempDir) -> PathBuf {
    dir.path().join("record.log")
}

struct Conformance;

impl StoreBuilder<Types, Store, Machine, TempDir> for Conformance {
    async fn build(&self) -> Result<(TempDir, Store, Machine), StorageError<Types>> {
        let dir = TempDir::new().expect("directory");
        let store = open(dir.path()).store;
        let (to_driver, _) = mpsc::channel(1);
        let (machine, _) =
            Machine::restore(store.clone(), OpenProposals::new(ProcessRun(1)), to_driver)
                .expect("restore");
        Ok((dir, store, machine))
    }
}

#[tokio::test]
async fn conforms_to_what_raft_expects() {
    Suite::test_all(Conformance).await.expect("conformance");
}

#[tokio::test]
async fn keeps_everything_when_it_is_opened_again() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, thread, mut meta } = open(dir.path());
    assert_eq!(meta.id, MemberId::first(&addr()));
    assert_eq!(meta.cluster, None);
    let founder = Founder { addr: addr(), nonce: meta.nonce };
    meta.cluster =
        Some(StoredCluster { id: u64::MAX, list: vec![addr()], founders: vec![founder] });
    meta.id = MemberId::random().expect("random");
    store.save_meta(&meta).await.expect("meta");
    let vote = Vote::new(3, 7.into());
    store.save_vote(&vote).await.expect("vote");
    store.blocking_append((0..10).map(entry)).await.expect("append");
    store.truncate_after(Some(log_id(7))).await.expect("truncate");
    let covers = SnapshotMeta { last_log_id: Some(log_id(4)), ..SnapshotMeta::default() };
    store.save_snapshot(&covers, (*b"{}").into()).await.expect("snapshot");
    store.purge(log_id(2)).await.expect("purge");
    store.save_committed(Some(log_id(6))).await.expect("committed");
    drop(store);
    thread.join().await;

    let Opened { mut store, meta: read, .. } = open(dir.path());
    assert_eq!(read, meta);
    assert_eq!(store.get_log_reader().await.read_vote().await.expect("vote"), Some(vote));
    assert_eq!(store.read_committed().await.expect("committed"), Some(log_id(6)));
    let state = store.get_log_state().await.expect("state");
    assert_eq!(state.last_purged_log_id, Some(log_id(2)));
    assert_eq!(state.last_log_id, Some(log_id(7)));
    let entries = store.get_log_reader().await.try_get_log_entries(..).await.expect("entries");
    let indexes: Vec<u64> = entries.iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, [3, 4, 5, 6, 7]);
    assert_eq!(store.snapshot().expect("snapshot"), (covers, (*b"{}").into()));
}

#[tokio::test]
async fn acknowledged_writes_survive_a_kill() {
    let (dir, after) = (TempDir::new().expect("directory"), TempDir::new().expect("directory"));
    let Opened { mut store, .. } = open(dir.path());
    store.save_vote(&Vote::new(2, 7.into())).await.expect("vote");
    for index in 0..50 {
        store.blocking_append([entry(index)]).await.expect("append");
    }
    // A killed process leaves the file in its current state, without closing it.
    fs::copy(file(&dir), file(&after)).expect("copy");
    let Opened { mut store, .. } = open(after.path());
    assert_eq!(store.get_log_state().await.expect("state").last_log_id, Some(log_id(49)));
    assert_eq!(
        store.get_log_reader().await.read_vote().await.expect("vote"),
        Some(Vote::new(2, 7.into()))
    );
}

#[tokio::test]
async fn the_last_commit_survives_a_kill_although_nothing_is_written_after_it() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, .. } = open(dir.path());
    store.blocking_append([entry(0), entry(1)]).await.expect("append");
    store.save_committed(Some(log_id(1))).await.expect("committed");
    for _ in 0..300 {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let after = TempDir::new().expect("directory");
        fs::copy(file(&dir), file(&after)).expect("copy");
        // A copy that is made during a write may be torn in a way that a kill cannot cause.
        let copy = Store::open(after.path(), &addr());
        if copy.is_ok_and(|copy| copy.store.committed() == Some(log_id(1))) {
            return;
        }
    }
    panic!("the commit is not on disk");
}

#[tokio::test]
async fn an_older_snapshot_never_follows_a_newer_one() {
    let dir = TempDir::new().expect("directory");
    let Opened { store, .. } = open(dir.path());
    let covers =
        |index| SnapshotMeta { last_log_id: Some(log_id(index)), ..SnapshotMeta::default() };
    store.save_snapshot(&covers(9), (*b"new").into()).await.expect("snapshot");
    store.save_snapshot(&covers(5), (*b"old").into()).await.expect("snapshot");
    assert_eq!(store.snapshot().expect("snapshot"), (covers(9), (*b"new").into()));
}

/// An earlier release that is started on this store sends that id. If a transfer is interrupted, the receiver would mix it
/// with the next one that has the same id.
#[tokio::test]
async fn each_stored_snapshot_has_another_id() {
    let dir = TempDir::new().expect("directory");
    let Opened { store, meta, .. } = open(dir.path());
    let covers = SnapshotMeta { last_log_id: Some(log_id(9)), ..SnapshotMeta::default() };
    let stored_id = || {
        let file = fs::read(dir.path().join("record.log")).expect("a store");
        let label = StoreContent::read(&file).expect("it is whole").named[&ValueName::SnapshotMeta];
        let label: serde_json::Value = serde_json::from_slice(label).expect("JSON");
        label["snapshot_id"].as_str().expect("format 1 has it").to_owned()
    };
    let mut ids = BTreeSet::new();
    for _ in 0..2 {
        store.save_snapshot(&covers, (*b"{}").into()).await.expect("snapshot");
        ids.insert(stored_id());
        let vote = Vote::new(2, 7.into());
        store.replace(&covers, (*b"{}").into(), Vec::new(), &vote, &meta).await.expect("replaced");
        ids.insert(stored_id());
    }
    assert_eq!(ids.len(), 4, "{ids:?}");
}

#[tokio::test]
async fn the_file_stays_small() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, .. } = open(dir.path());
    for round in 0..100 {
        let from = round * 100;
        store.blocking_append((from..from + 100).map(entry)).await.expect("append");
        if let Some(upto) = from.checked_sub(200) {
            store.purge(log_id(upto)).await.expect("purge");
        }
    }
    let bytes = fs::metadata(file(&dir)).expect("metadata").len();
    assert!(bytes < 4 << 20, "{bytes} bytes after 10,000 entries of which 300 are kept");
}

#[tokio::test]
async fn a_batch_for_a_follower_is_limited_in_bytes() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, .. } = open(dir.path());
    store.blocking_append((0..3).map(entry)).await.expect("append");
    for kept in store.mirror().log.values_mut() {
        kept.bytes = SENT_BYTES_MAX / 2;
    }
    assert_eq!(
        store.get_log_reader().await.limited_get_log_entries(0, 3).await.expect("entries").len(),
        2
    );
    for kept in store.mirror().log.values_mut() {
        kept.bytes = SENT_BYTES_MAX * 2;
    }
    assert_eq!(
        store.get_log_reader().await.limited_get_log_entries(0, 3).await.expect("entries").len(),
        1
    );
}

#[tokio::test]
async fn damage_is_an_error_and_never_a_fresh_start() {
    let dir = filled().await;
    let mut flipped = fs::read(file(&dir)).expect("read");
    flipped[100] ^= 0x55;
    let damaged = [b"".to_vec(), b"this is no store\n".to_vec(), vec![0; 4096], flipped];
    for bytes in damaged {
        fs::write(file(&dir), &bytes).expect("write");
        let why = refused(dir.path());
        assert!(why.contains("record.log is damaged ("), "{} bytes: {why}", bytes.len());
        assert!(why.contains("remove the directory"), "{why}");
    }
    fs::remove_file(file(&dir)).expect("remove");
    let why = refused(dir.path());
    assert!(why.contains("record.log is missing"), "{why}");
    assert!(!file(&dir).exists());
}

#[tokio::test]
async fn a_half_written_new_store_is_ignored() {
    let dir = TempDir::new().expect("directory");
    fs::write(dir.path().join("record.new"), b"half").expect("write");
    open(dir.path());
}

#[tokio::test]
async fn a_part_that_cannot_be_read_is_named() {
    let dir = filled().await;
    let write = |bytes: &[u8]| {
        let mut content = StoreContent::default();
        content.apply(StoreChange::Named(ValueName::Meta, bytes));
        StoreFile::create(file(&dir), &content).expect("write");
    };
    write(b"{\"version\":\"1\"}");
    let why = refused(dir.path());
    assert!(why.contains("its part \"meta\" cannot be read"), "{why}");
    write(b"{\"version\":\"2\",\"anything\":[]}");
    let why = refused(dir.path());
    assert!(why.contains("has the format \"2\""), "{why}");
}

#[tokio::test]
async fn a_store_cannot_be_opened_twice() {
    let dir = TempDir::new().expect("directory");
    let first = open(dir.path());
    let why = refused(dir.path());
    assert!(why.contains("is in use by another process"), "{why}");
    drop(first.store);
    first.thread.join().await;
    open(dir.path());
}

#[test]
fn a_descriptor_that_a_child_inherited_does_not_keep_the_lock() {
    let dir = TempDir::new().expect("directory");
    let first = disk::open(dir.path(), &addr()).expect("open");
    let _inherited = first.lock.0.try_clone().expect("a descriptor");
    drop(first);
    open(dir.path());
}

#[tokio::test]
async fn the_store_of_another_node_is_refused() {
    let dir = filled().await;
    let other = "127.0.0.1:12001".parse().expect("address");
    let Err(error) = Store::open(dir.path(), &other) else { panic!("the store was opened") };
    let why = error.to_string();
    assert!(why.contains("belongs to the node 127.0.0.1:12000"), "{why}");
    assert!(why.contains("raft_addr is 127.0.0.1:12001"), "{why}");
}

#[test]
fn a_directory_that_cannot_be_made_is_named() {
    let dir = TempDir::new().expect("directory");
    let below = dir.path().join("a file");
    fs::write(&below, b"").expect("write");
    let why = refused(&below.join("data"));
    assert!(why.contains("a file/data cannot be created or written"), "{why}");
    assert!(why.contains("set raft_data_dir"), "{why}");
    // Tests often run as root, which ignores permissions. Even root cannot create this directory.
    let why = refused(Path::new("/proc/redis-failover"));
    assert!(why.contains("/proc/redis-failover cannot be created or written"), "{why}");
}

#[tokio::test]
async fn a_full_disk_fails_the_store_permanently_with_a_reason() {
    let dir = TempDir::new().expect("directory");
    let lock = || disk::StoreLock(File::create(dir.path().join("lock")).expect("file"));
    let full = StoreFile::full("/data/record.log".into());
    let (mut store, _thread) = Store::start(full, lock(), CachedContent::default());
    assert_eq!(store.failure().get(), None);
    let error = store.blocking_append([entry(0)]).await.expect_err("append").to_string();
    assert!(error.contains("/data/record.log cannot be written ("), "{error}");
    assert!(
        store.failure().get().is_some_and(|why| why.contains("check whether its disk is full"))
    );
    // The content of the file is now unknown, so all further writes fail.
    assert!(store.save_vote(&Vote::new(9, 7.into())).await.is_err());
    assert_eq!(store.get_log_reader().await.read_vote().await.expect("vote"), None);
}

#[tokio::test]
async fn the_store_reports_the_last_entry_on_disk() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, .. } = open(dir.path());
    let mut written = store.written();
    for index in 0..20 {
        store.blocking_append([entry(index)]).await.expect("append");
        let last = Some(log_id(index));
        written.wait_for(|written| *written >= last).await.expect("the store is open");
    }
    drop(store);
    assert!(written.wait_for(|written| *written >= Some(log_id(20))).await.is_err());
}

#[tokio::test]
async fn a_reader_does_not_keep_the_store_open() {
    let dir = TempDir::new().expect("directory");
    let Opened { mut store, thread, .. } = open(dir.path());
    let _reader = store.get_log_reader().await;
    drop(store);
    let closed = tokio::time::timeout(std::time::Duration::from_secs(20), thread.join()).await;
    assert!(closed.is_ok());
}
