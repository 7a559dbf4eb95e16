//! The thread that writes to the disk, so that no other thread has to wait for it.
//!
//! All jobs that wait when a write begins are written in one frame.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::storage::IOFlushed;
use rustix::io::Errno;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::disk::StoreLock;
use super::file::{StoreChange, StoreFile, ValueName};
use crate::broker::raft::types::{LogId, Types};

/// Maximum number of waiting jobs. Raft waits when there are more.
pub(super) const JOBS_MAX: usize = 256;

/// After this time without a job, the last committed entry is noted on disk. Otherwise a node that is killed days later would
/// show the record without its last change, until a leader is elected.
const QUIET: Duration = Duration::from_millis(500);

/// A write waits this often and this long until a file can be opened: ten minutes in all.
const OPEN_ATTEMPTS_MAX: u32 = 6000;
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// Receives the result when a job is on disk.
pub(super) type OnWritten = oneshot::Sender<Result<(), String>>;

/// A change to be written.
pub(super) enum WriteJob {
    /// Entries, by index.
    Append {
        entries: Vec<(u64, Vec<u8>)>,
        last: Option<LogId>,
        flushed: IOFlushed<Types>,
    },
    /// Removes the entries from this index on.
    Truncate {
        from: u64,
    },
    /// Removes the entries up to this index, and stores the last removed one.
    Purge {
        upto: u64,
        purged: Vec<u8>,
    },
    /// Not urgent: it is written with the next other job, or when none comes.
    Committed(Vec<u8>),
    Vote(Vec<u8>, OnWritten),
    Meta(Vec<u8>, OnWritten),
    Snapshot {
        covers: Vec<u8>,
        record: Arc<[u8]>,
        done: OnWritten,
    },
    /// Replaces the whole log by a snapshot and these entries, with another vote and another cluster.
    Replace {
        covers: Vec<u8>,
        record: Arc<[u8]>,
        entries: Vec<(u64, Vec<u8>)>,
        last: Vec<u8>,
        vote: Vec<u8>,
        meta: Vec<u8>,
        done: OnWritten,
    },
    /// Removes everything, for this reason. Nothing is written after it.
    ClearAndClose {
        meta: Vec<u8>,
        why: &'static str,
        done: OnWritten,
    },
}

/// Why the store no longer works: a sentence.
pub(crate) type DiskFailure = Arc<OnceLock<String>>;

/// Counts the beginnings and the ends of writes, so it is odd during one. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Writes(Arc<AtomicU64>);

impl Writes {
    /// The number of the write that is in progress.
    pub(super) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }

    fn count<T>(&self, write: impl FnOnce() -> T) -> T {
        self.0.fetch_add(1, Ordering::Relaxed);
        let result = write();
        self.0.fetch_add(1, Ordering::Relaxed);
        result
    }
}

pub(super) struct DiskWriter {
    pub(super) file: StoreFile,
    /// Locks the store for this process while the thread runs.
    pub(super) _lock: StoreLock,
    pub(super) jobs: mpsc::Receiver<WriteJob>,
    /// The last entry that is on disk.
    pub(super) written: watch::Sender<Option<LogId>>,
    pub(super) failure: DiskFailure,
    pub(super) writes: Writes,
}

impl DiskWriter {
    /// Writes until all senders are dropped.
    pub(super) fn run(mut self) {
        let mut committed: Option<Vec<u8>> = None;
        let mut jobs = Vec::with_capacity(JOBS_MAX);
        let timer = tokio::runtime::Builder::new_current_thread().enable_time().build();
        loop {
            if let (Some(bytes), Ok(timer)) = (&committed, &timer) {
                let next = async { timeout(QUIET, self.jobs.recv_many(&mut jobs, JOBS_MAX)).await };
                // Nothing came in time, or the store is closed.
                if timer.block_on(next).unwrap_or(0) == 0 {
                    let _ = self.write(&[], Some(bytes));
                    committed = None;
                    continue;
                }
            } else if self.jobs.blocking_recv_many(&mut jobs, JOBS_MAX) == 0 {
                break;
            }
            // Only the last value is needed.
            jobs.retain_mut(|job| {
                let WriteJob::Committed(bytes) = job else { return true };
                committed = Some(std::mem::take(bytes));
                false
            });
            if jobs.is_empty() {
                continue;
            }
            let written = self.write(&jobs, committed.take().as_deref());
            if written.is_ok() {
                self.fail_if_cleared(&jobs);
            }
            for job in jobs.drain(..) {
                if let (WriteJob::Append { last, .. }, Ok(())) = (&job, &written) {
                    self.written.send_replace(*last);
                }
                job.end(written.clone());
            }
        }
        if let Some(committed) = committed {
            let _ = self.write(&[], Some(&committed));
        }
    }

    /// Marks the store as failed if one of these jobs removes everything, so that later jobs fail.
    fn fail_if_cleared(&self, jobs: &[WriteJob]) {
        for job in jobs {
            if let WriteJob::ClearAndClose { why, .. } = job {
                // Only the first reason is kept.
                let _ = self.failure.set((*why).to_owned());
            }
        }
    }

    /// Writes everything or nothing, and returns when it is on disk. After an error nothing more is written, because
    /// the content of the file is unknown.
    fn write(&mut self, jobs: &[WriteJob], committed: Option<&[u8]>) -> Result<(), String> {
        if let Some(why) = self.failure.get() {
            return Err(why.clone());
        }
        let mut parts = Vec::new();
        // Its order does not matter. It comes first, because later parts may remove it.
        parts.extend(committed.map(|bytes| StoreChange::Named(ValueName::Committed, bytes)));
        for job in jobs {
            job.write(&mut parts);
            if let WriteJob::ClearAndClose { .. } = job {
                break;
            }
        }
        let Err(error) = self.writes.clone().count(|| self.append(&parts)) else { return Ok(()) };
        Err(self.failure.get_or_init(|| self.unwritable(&error)).clone())
    }

    /// Tries again while no file can be opened. That concerns only the replacement of a full file, which can be repeated.
    fn append(&mut self, parts: &[StoreChange<'_>]) -> io::Result<()> {
        let lacks_files = |error: &io::Error| {
            matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
        };
        for attempt in 1..OPEN_ATTEMPTS_MAX {
            let written = self.file.append(parts);
            if !written.as_ref().is_err_and(lacks_files) || self.jobs.is_closed() {
                return written;
            }
            if attempt == 1 {
                tracing::warn!(
                    "the Raft store waits until it can open a file: raise the limit of open files"
                );
            }
            std::thread::sleep(OPEN_PAUSE);
        }
        self.file.append(parts)
    }

    fn unwritable(&self, error: &io::Error) -> String {
        format!(
            "{} cannot be written ({error}), and a member that cannot store its votes must not continue: check whether its \
             disk is full or broken, and restart this node",
            self.file.path().display()
        )
    }
}

impl WriteJob {
    fn write<'a>(&'a self, parts: &mut Vec<StoreChange<'a>>) {
        match self {
            Self::Append { entries, .. } => parts.extend(to_parts(entries)),
            Self::Truncate { from } => parts.push(StoreChange::Truncate(*from)),
            Self::Purge { upto, purged } => {
                parts.extend([
                    StoreChange::Purge(*upto),
                    StoreChange::Named(ValueName::Purged, purged),
                ]);
            }
            Self::Committed(bytes) => parts.push(StoreChange::Named(ValueName::Committed, bytes)),
            Self::Vote(bytes, _) => parts.push(StoreChange::Named(ValueName::Vote, bytes)),
            Self::Meta(bytes, _) => parts.push(StoreChange::Named(ValueName::Meta, bytes)),
            Self::Snapshot { covers, record, .. } => {
                parts.extend([
                    StoreChange::Named(ValueName::SnapshotMeta, covers),
                    StoreChange::Named(ValueName::Record, record),
                ]);
            }
            Self::Replace { covers, record, entries, last, vote, meta, .. } => {
                parts.extend([
                    StoreChange::Clear,
                    StoreChange::Named(ValueName::SnapshotMeta, covers),
                    StoreChange::Named(ValueName::Record, record),
                    StoreChange::Named(ValueName::Purged, last),
                    StoreChange::Named(ValueName::Committed, last),
                    StoreChange::Named(ValueName::Vote, vote),
                    StoreChange::Named(ValueName::Meta, meta),
                ]);
                parts.extend(to_parts(entries));
            }
            Self::ClearAndClose { meta, .. } => {
                parts.extend([StoreChange::Clear, StoreChange::Named(ValueName::Meta, meta)]);
            }
        }
    }

    /// Reports the result, if the caller still waits for it.
    fn end(self, written: Result<(), String>) {
        match self {
            Self::Append { flushed, .. } => flushed.io_completed(written.map_err(io::Error::other)),
            Self::Vote(_, done)
            | Self::Meta(_, done)
            | Self::Snapshot { done, .. }
            | Self::Replace { done, .. }
            | Self::ClearAndClose { done, .. } => {
                let _ = done.send(written);
            }
            Self::Truncate { .. } | Self::Purge { .. } | Self::Committed(_) => {}
        }
    }
}

fn to_parts(entries: &[(u64, Vec<u8>)]) -> impl Iterator<Item = StoreChange<'_>> {
    entries.iter().map(|(index, bytes)| StoreChange::Entry(*index, bytes))
}
