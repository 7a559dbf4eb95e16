//! Stores everything that a member must not forget, in one file: its vote, its log, its snapshot, and its identity.
//!
//! A thread of its own waits for the disk, never the threads of the runtime. The log is short, because a snapshot
//! replaces its beginning. It is also kept in memory, so the file is read only when it is opened.

mod disk;
mod file;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::addr::Addr;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, EntryPayload, LogState, OptionalSend, RaftLogReader, StorageIOError};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use disk::{Founder, Meta, OpenError, StoredCluster};
use file::StoreFile;
pub(crate) use writer::DiskFailure;
use writer::{DiskWriter, JOBS_MAX, OnWritten, WriteJob, Writes};

use super::types::{
    LogEntry, LogId, MemberId, Membership, SnapshotMeta, StorageError, Types, Vote,
};
use crate::mutex::lock;

/// Maximum total size in bytes of entries that are sent to a follower at once, unless one entry alone is larger.
const SENT_BYTES_MAX: usize = 1 << 20;

/// Whether a directory has, or had, a store.
pub(crate) fn exists(dir: &Path) -> bool {
    disk::exists(dir)
}

/// The store, as Raft and the state machine use it.
#[derive(Clone)]
pub(crate) struct Store {
    mirror: Arc<Mutex<CachedContent>>,
    jobs: mpsc::Sender<WriteJob>,
    failure: DiskFailure,
    written: Written,
    writes: Writes,
    /// The member whose Raft uses this clone.
    own: Option<MemberId>,
    /// Held while a snapshot is written, so that an older one never follows a newer one.
    snapshots: Arc<tokio::sync::Mutex<()>>,
}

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
    /// The membership as of the last entry, committed or not.
    members: Option<Membership>,
}

/// Entries that were just added to the cached log, and still have to be written.
struct AppendedEntries {
    /// The encoded entries, by index.
    entries: Vec<(u64, Vec<u8>)>,
    /// The last one.
    last: Option<LogId>,
    /// Whether Raft need not wait until they are on disk.
    is_reported_early: bool,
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
        if let EntryPayload::Membership(members) = &entry.payload {
            self.members = Some(members.clone());
        }
        self.log.insert(entry.log_id.index, SizedEntry { entry, bytes });
    }

    /// Recomputes the membership after entries were removed or a snapshot was installed.
    fn recompute_members(&mut self) {
        let logged = self.log.values().rev().find_map(|kept| match &kept.entry.payload {
            EntryPayload::Membership(members) => Some(members.clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        let saved = self.snapshot.as_ref().map(|(covers, _)| covers.last_membership.membership());
        self.members = logged.or_else(|| saved.cloned());
    }

    /// Whether `own` wrote the last entry as the current leader, and the entry needs another member to be committed.
    fn leads_others(&self, own: MemberId) -> bool {
        let last = self.last_log_id().map(|last| last.leader_id);
        let leads = self.vote.is_some_and(|vote| {
            vote.committed && vote.leader_id.node_id == own && last == Some(vote.leader_id)
        });
        // Also check the future membership: a leader that becomes the only voter commits its entries alone.
        let voters = self.members.iter().flat_map(Membership::get_joint_config);
        leads && voters.map(BTreeSet::len).min() > Some(1)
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
        let store = Self {
            mirror,
            jobs: sender,
            failure,
            written,
            writes,
            own: None,
            snapshots: Arc::default(),
        };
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

    /// A clone for the Raft of this member. As leader it may send entries before they are on the local disk.
    pub(super) fn for_member(&self, own: MemberId) -> Self {
        Self { own: Some(own), ..self.clone() }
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

    /// Makes a member that was the leader when it stopped start a new election. openraft would let it continue in the same
    /// term, but the decisions of a process end with that process, so the next process must not reuse its token.
    pub(super) async fn resign(&mut self, own: MemberId) -> Result<(), String> {
        let vote = self.mirror().vote;
        match vote {
            Some(vote) if vote.committed && vote.leader_id.node_id == own => {
                let vote = Vote { committed: false, ..vote };
                self.save_vote(&vote).await.map_err(|error| error.to_string())
            }
            Some(_) | None => Ok(()),
        }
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
        let bytes = disk::to_bytes(covers)?;
        let kept = record.clone();
        self.write(|done| WriteJob::Snapshot { covers: bytes, record, done }).await?;
        let mut mirror = self.mirror();
        mirror.snapshot = Some((covers.clone(), kept));
        mirror.recompute_members();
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
            [disk::to_bytes(covers)?, disk::to_bytes(&last)?, disk::to_bytes(vote)?];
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
        mirror.recompute_members();
        Ok(())
    }

    /// Everything in the log, and the last vote.
    pub(super) fn log_and_vote(&self) -> (Vec<LogEntry>, Vote) {
        let vote = self.mirror().vote.unwrap_or_default();
        (self.entries(.., usize::MAX), vote)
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

    fn append_to_cache(
        &self,
        entries: impl IntoIterator<Item = LogEntry>,
    ) -> Result<AppendedEntries, String> {
        let mut queued = Vec::new();
        let mut mirror = self.mirror();
        for entry in entries {
            let bytes = disk::to_bytes(&entry)?;
            let index = entry.log_id.index;
            mirror.push(entry, bytes.len());
            queued.push((index, bytes));
        }
        let is_reported_early = self.own.is_some_and(|own| mirror.leads_others(own));
        Ok(AppendedEntries { entries: queued, last: mirror.last_log_id(), is_reported_early })
    }

    fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> Vec<LogEntry> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for kept in self.mirror().log.range(range).map(|(_, kept)| kept) {
            bytes += kept.bytes;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(kept.entry.clone());
        }
        entries
    }
}

impl StoreThread {
    /// Waits until everything is written and the file is closed. Every [`Store`] must have been dropped.
    pub(crate) async fn join(self) {
        let _ = tokio::task::spawn_blocking(move || self.0.join()).await;
    }
}

fn error(why: String, of: fn(AnyError) -> StorageIOError<MemberId>) -> StorageError {
    of(AnyError::error(why)).into()
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, StorageError> {
        Ok(self.entries(range, usize::MAX))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, StorageError> {
        Ok(self.entries(start..end, SENT_BYTES_MAX))
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let mirror = self.mirror();
        Ok(LogState { last_purged_log_id: mirror.purged, last_log_id: mirror.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let fail = |why| error(why, StorageIOError::write_vote);
        let bytes = disk::to_bytes(vote).map_err(fail)?;
        self.write(|done| WriteJob::Vote(bytes, done)).await.map_err(fail)?;
        self.mirror().vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.mirror().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let fail = |why| error(why, StorageIOError::write);
        let bytes = disk::to_bytes(&committed).map_err(fail)?;
        self.mirror().committed = committed;
        self.queue(WriteJob::Committed(bytes)).await.map_err(fail)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.mirror().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Types>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let fail = |why| error(why, StorageIOError::write_logs);
        let AppendedEntries { entries, last, is_reported_early } =
            self.append_to_cache(entries).map_err(fail)?;
        // openraft sends entries to followers only after it considers them written locally, so the two disk writes would run
        // in sequence. The store therefore reports the write early. In exchange, `network` holds back the acknowledgements
        // of followers until the local write is done. Raft allows this: see section 10.2.1 of Ongaro's "Consensus: Bridging
        // Theory and Practice".
        let flushed = if is_reported_early {
            flushed.log_io_completed(Ok(()));
            None
        } else {
            Some(flushed)
        };
        self.queue(WriteJob::Append { entries, last, flushed }).await.map_err(fail)
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        {
            let mut mirror = self.mirror();
            mirror.log.split_off(&log_id.index);
            mirror.recompute_members();
        }
        let job = WriteJob::Truncate { from: log_id.index };
        self.queue(job).await.map_err(|why| error(why, StorageIOError::write_logs))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let fail = |why| error(why, StorageIOError::write_logs);
        let purged = disk::to_bytes(&log_id).map_err(fail)?;
        let upto = log_id.index;
        {
            let mut mirror = self.mirror();
            mirror.log = mirror.log.split_off(&(upto + 1));
            mirror.purged = Some(log_id);
        }
        self.queue(WriteJob::Purge { upto, purged }).await.map_err(fail)
    }
}
