//! Stores everything that a member must not forget, in one file: its vote, its log, its snapshot, and its identity.
//!
//! A thread of its own waits for the disk, never the threads of the runtime. The log is short, because a snapshot
//! replaces its beginning. It is also kept in memory, so the file is read only when it is opened.

mod disk;
mod file;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::addr::Addr;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, RaftLogReader};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use disk::{Founder, Meta, OpenError, StoredCluster, exists, is_deleted};
use file::StoreFile;
pub(crate) use writer::DiskFailure;
use writer::{DiskWriter, JOBS_MAX, OnWritten, WriteJob, Writes};

use super::types::{LogEntry, LogId, SnapshotLabel, SnapshotMeta, Types, Vote, random};
use crate::mutex::lock;

/// Maximum total size in bytes of entries that are sent to a follower at once, unless one entry alone is larger.
const SENT_BYTES_MAX: usize = 1 << 20;

/// The store, as Raft and the state machine use it.
#[derive(Clone)]
pub(crate) struct Store {
    mirror: Arc<Mutex<CachedContent>>,
    jobs: mpsc::Sender<WriteJob>,
    failure: DiskFailure,
    written: Written,
    writes: Writes,
    /// Held while a snapshot is written, so that an older one never follows a newer one.
    snapshots: Arc<tokio::sync::Mutex<()>>,
}

/// Reads the log. It does not keep the store open, so a stop need not wait for members that do not answer.
pub(crate) struct LogReader(Arc<Mutex<CachedContent>>);

/// The last entry that is on disk. The channel is closed when the store ends.
pub(crate) type Written = watch::Receiver<Option<LogId>>;

/// The thread that writes.
pub(crate) struct StoreThread(std::thread::JoinHandle<()>);

/// The content of the file, including writes that are still queued.
#[derive(Default)]
struct CachedContent {
    log: BTreeMap<u64, SizedEntry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    snapshot: Option<(SnapshotMeta, Arc<[u8]>)>,
}

/// An entry and its encoded length.
struct SizedEntry {
    entry: LogEntry,
    bytes: usize,
}

impl CachedContent {
    /// Whether an entry with this index leaves no hole.
    fn is_next_index(&self, index: u64) -> bool {
        self.last_log_id().is_none_or(|last| last.index + 1 == index)
    }

    fn last_log_id(&self) -> Option<LogId> {
        let last = self.log.last_key_value().map(|(_, kept)| kept.entry.log_id);
        last.or(self.purged)
    }

    fn push(&mut self, entry: LogEntry, bytes: usize) {
        self.log.insert(entry.log_id.index, SizedEntry { entry, bytes });
    }

    fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> Vec<LogEntry> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for kept in self.log.range(range).map(|(_, kept)| kept) {
            bytes += kept.bytes;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(kept.entry.clone());
        }
        entries
    }
}

/// A store that was opened.
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) thread: StoreThread,
    pub(crate) meta: Meta,
}

impl Store {
    /// Opens the store in this directory for the node that advertises `addr`. Waits for the disk.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the directory, and what to do.
    pub(crate) fn open(dir: &Path, addr: &Addr) -> Result<Opened, OpenError> {
        let disk::OpenedDisk { file, lock, meta, mirror } = disk::open(dir, addr)?;
        let (store, thread) = Self::start(file, lock, mirror);
        Ok(Opened { store, thread, meta })
    }

    fn start(file: StoreFile, lock: disk::StoreLock, mirror: CachedContent) -> (Self, StoreThread) {
        let (sender, jobs) = mpsc::channel(JOBS_MAX);
        let (failure, writes) = (DiskFailure::default(), Writes::default());
        let (last, written) = watch::channel(mirror.last_log_id());
        let writer = DiskWriter {
            file,
            _lock: lock,
            jobs,
            written: last,
            failure: failure.clone(),
            writes: writes.clone(),
        };
        let thread = std::thread::spawn(move || writer.run());
        let mirror = Arc::new(Mutex::new(mirror));
        let store =
            Self { mirror, jobs: sender, failure, written, writes, snapshots: Arc::default() };
        (store, StoreThread(thread))
    }

    /// Holds the reason once the store has failed.
    pub(crate) fn failure(&self) -> DiskFailure {
        self.failure.clone()
    }

    /// The number of the write that is in progress.
    pub(super) fn current_write(&self) -> Option<u64> {
        self.writes.current()
    }

    /// The last entry that is on disk.
    pub(super) fn written(&self) -> Written {
        self.written.clone()
    }

    /// Stores the identity of this member.
    ///
    /// # Errors
    /// Why it cannot be written.
    pub(crate) async fn save_meta(&self, meta: &Meta) -> Result<(), String> {
        let bytes = meta.to_bytes()?;
        self.write(|done| WriteJob::Meta(bytes, done)).await
    }

    /// Empties the store and rejects all further writes.
    ///
    /// # Errors
    /// Why it cannot be written.
    pub(super) async fn clear_and_close(
        &self,
        meta: &Meta,
        why: &'static str,
    ) -> Result<(), String> {
        let meta = meta.to_bytes()?;
        self.write(|done| WriteJob::ClearAndClose { meta, why, done }).await
    }

    /// Replaces the stored snapshot, unless that covers more entries because it arrived while this snapshot was being built.
    pub(super) async fn save_snapshot(
        &self,
        covers: &SnapshotMeta,
        record: Arc<[u8]>,
    ) -> Result<(), String> {
        let _alone = self.snapshots.lock().await;
        if self.snapshot().is_some_and(|(kept, _)| kept.last_log_id > covers.last_log_id) {
            return Ok(());
        }
        let bytes = label_bytes(covers)?;
        let kept = record.clone();
        self.write(|done| WriteJob::Snapshot { covers: bytes, record, done }).await?;
        self.mirror().snapshot = Some((covers.clone(), kept));
        Ok(())
    }

    /// Replaces the log by a snapshot and these entries after it, under another vote and in another cluster: all or
    /// nothing.
    pub(super) async fn replace(
        &self,
        covers: &SnapshotMeta,
        record: Arc<[u8]>,
        rest: Vec<LogEntry>,
        vote: &Vote,
        meta: &Meta,
    ) -> Result<(), String> {
        let last = covers.last_log_id;
        let [covers_bytes, last_bytes, vote_bytes] =
            [label_bytes(covers)?, disk::to_bytes(&last)?, disk::to_bytes(vote)?];
        let (meta, kept) = (meta.to_bytes()?, record.clone());
        let entries: Result<Vec<_>, String> =
            rest.iter().map(|entry| Ok((entry.log_id.index, disk::to_bytes(entry)?))).collect();
        let entries = entries?;
        let lengths: Vec<usize> = entries.iter().map(|(_, bytes)| bytes.len()).collect();
        self.write(|done| WriteJob::Replace {
            covers: covers_bytes,
            record,
            entries,
            last: last_bytes,
            vote: vote_bytes,
            meta,
            done,
        })
        .await?;
        let mut mirror = self.mirror();
        mirror.log.clear();
        for (entry, bytes) in rest.into_iter().zip(lengths) {
            mirror.push(entry, bytes);
        }
        mirror.snapshot = Some((covers.clone(), kept));
        (mirror.purged, mirror.committed, mirror.vote) = (last, last, Some(*vote));
        Ok(())
    }

    /// Everything in the log.
    pub(super) fn log(&self) -> Vec<LogEntry> {
        self.mirror().entries(.., usize::MAX)
    }

    /// The term of the last vote; 0 before the first.
    pub(super) fn term(&self) -> u64 {
        self.mirror().vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The last entry that is known to be agreed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.mirror().committed
    }

    /// The last snapshot.
    pub(super) fn snapshot(&self) -> Option<(SnapshotMeta, Arc<[u8]>)> {
        self.mirror().snapshot.clone()
    }

    /// Submits a write, and waits until it is on disk.
    async fn write(&self, job: impl FnOnce(OnWritten) -> WriteJob) -> Result<(), String> {
        let (done, written) = oneshot::channel();
        self.queue(job(done)).await?;
        written.await.unwrap_or_else(|_| Err(self.failure_reason()))
    }

    async fn queue(&self, job: WriteJob) -> Result<(), String> {
        self.jobs.send(job).await.map_err(|_| self.failure_reason())
    }

    fn failure_reason(&self) -> String {
        let why = self.failure.get().map(String::as_str);
        why.unwrap_or("the thread that writes the store has ended").to_owned()
    }

    fn mirror(&self) -> MutexGuard<'_, CachedContent> {
        lock(&self.mirror)
    }
}

impl StoreThread {
    /// Waits until everything is written and the file is closed. Every [`Store`] must have been dropped.
    pub(crate) async fn join(self) {
        let _ = tokio::task::spawn_blocking(move || self.0.join()).await;
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        Ok(lock(&self.0).entries(range, usize::MAX))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        Ok(lock(&self.0).entries(start..end, SENT_BYTES_MAX))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(lock(&self.0).vote)
    }
}

/// What is stored about a snapshot, under a new id.
fn label_bytes(covers: &SnapshotMeta) -> Result<Vec<u8>, String> {
    disk::to_bytes(&SnapshotLabel::new(covers, random()?))
}

impl RaftLogStorage<Types> for Store {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let mirror = self.mirror();
        Ok(LogState { last_purged_log_id: mirror.purged, last_log_id: mirror.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.mirror.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = serde_json::to_vec(vote)?;
        self.write(|done| WriteJob::Vote(bytes, done)).await.map_err(io::Error::other)?;
        self.mirror().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let bytes = serde_json::to_vec(&committed)?;
        self.mirror().committed = committed;
        self.queue(WriteJob::Committed(bytes)).await.map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.mirror().committed)
    }

    async fn append<I>(&mut self, new: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let mut entries = Vec::new();
        for entry in new {
            let (index, bytes) = (entry.log_id.index, serde_json::to_vec(&entry)?);
            self.mirror().push(entry, bytes.len());
            entries.push((index, bytes));
        }
        let last = self.mirror().last_log_id();
        self.queue(WriteJob::Append { entries, last, flushed }).await.map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.next_index();
        self.mirror().log.split_off(&from);
        self.queue(WriteJob::Truncate { from }).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let (upto, purged) = (log_id.index, serde_json::to_vec(&log_id)?);
        {
            let mut mirror = self.mirror();
            mirror.log = mirror.log.split_off(&(upto + 1));
            mirror.purged = Some(log_id);
        }
        self.queue(WriteJob::Purge { upto, purged }).await.map_err(io::Error::other)
    }
}
