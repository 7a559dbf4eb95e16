//! The state machine: it has the record, and reports changes to the driver.
//!
//! Applied entries are reported in order. Entries that are applied again at a start are not: the driver receives the whole
//! record instead, and then the later changes.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::event::Event;
use failover_core::record::Record;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tokio::sync::{mpsc, watch};

use super::open_proposals::OpenProposals;
use super::store::Store;
use super::types::{
    LogEntry, LogId, MemberId, ProcessRun, Proposal, RaftSnapshot, SnapshotMeta, StoredMembership,
    Types, log_id,
};
use crate::mutex::lock;

/// A running member.
pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// The state machine as openraft uses it.
pub(crate) struct Machine {
    shared: Arc<SharedMachine>,
    store: Store,
    ours: OpenProposals,
    to_driver: mpsc::Sender<Event>,
}

/// The state machine as the rest of the broker uses it.
#[derive(Clone)]
pub(crate) struct Applied {
    shared: Arc<SharedMachine>,
    last: watch::Receiver<Option<LogId>>,
}

struct SharedMachine {
    state: Mutex<MachineState>,
    last: watch::Sender<Option<LogId>>,
}

#[derive(Default)]
struct MachineState {
    record: Record,
    last: Option<LogId>,
    membership: StoredMembership,
    /// Whether changes are reported.
    live: bool,
}

impl Machine {
    /// Starts with the snapshot in the store. Changes are reported only after [`Applied::go_live`].
    ///
    /// # Errors
    /// A sentence, if the snapshot cannot be read.
    pub(crate) fn restore(
        store: Store,
        ours: OpenProposals,
        to_driver: mpsc::Sender<Event>,
    ) -> Result<(Self, Applied), String> {
        let state = MachineState::of_snapshot(&store)?;
        let (sender, last) = watch::channel(state.last);
        let shared = Arc::new(SharedMachine { state: Mutex::new(state), last: sender });
        let applied = Applied { shared: shared.clone(), last };
        Ok((Self { shared, store, ours, to_driver }, applied))
    }

    /// Applies entries, and reports their results.
    async fn apply_entries(&self, entries: impl IntoIterator<Item = LogEntry>) {
        let mut events = Vec::new();
        let last = {
            let mut state = self.shared.state();
            for entry in entries {
                state.apply(entry, &self.ours, &mut events);
            }
            state.last
        };
        for event in events {
            self.send_event(event).await;
        }
        self.shared.last.send_replace(last);
    }

    /// Sends an event to the driver. It is dropped if the driver has ended.
    async fn send_event(&self, event: Event) {
        let _ = self.to_driver.send(event).await;
    }
}

/// The content of a store.
pub(super) struct ReplayedStore {
    /// The part of the record that was certainly agreed.
    pub(super) record: Record,
    /// The last entry in that part.
    pub(super) last: Option<LogId>,
    /// Later entries, which may or may not have been agreed.
    pub(super) rest: Vec<LogEntry>,
    /// The record including these entries.
    pub(super) all: Record,
    /// The members according to that record.
    pub(super) membership: StoredMembership,
}

/// Reads the whole store.
///
/// # Errors
/// A sentence, if the snapshot cannot be read.
pub(super) fn replay(store: &Store) -> Result<ReplayedStore, String> {
    let (mut agreed, mut all) =
        (MachineState::of_snapshot(store)?, MachineState::of_snapshot(store)?);
    let nobody = OpenProposals::new(ProcessRun(0));
    // The first entry has the same content on every member.
    let known = store.committed().map_or(0, |last| last.index);
    // The log still has some entries that are also in the snapshot.
    let first = agreed.last.map_or(0, |last| last.index + 1);
    let mut rest = Vec::new();
    for mut entry in store.log().into_iter().filter(|entry| entry.log_id.index >= first) {
        if entry.log_id.index == 0 {
            // Each founder may have written it in its own name, and agreed entries must have the same id everywhere.
            entry.log_id = log_id(0, MemberId::default(), 0);
        }
        all.apply(entry.clone(), &nobody, &mut Vec::new());
        if entry.log_id.index <= known {
            agreed.apply(entry, &nobody, &mut Vec::new());
        } else {
            rest.push(entry);
        }
    }
    let MachineState { record, last, .. } = agreed;
    Ok(ReplayedStore { record, last, rest, all: all.record, membership: all.membership })
}

impl Applied {
    /// Reports the record, and all changes from now on.
    pub(crate) fn go_live(&self, to_driver: mpsc::Permit<'_, Event>) {
        let mut state = self.shared.state();
        state.live = true;
        // The lock makes sure that the next change is reported after the record.
        to_driver.send(Event::Restored(state.record.clone()));
    }

    /// The agreed members; `None` if they have not changed since the entry `seen`. Updates `seen`.
    pub(crate) fn membership_since(&self, seen: &mut Option<LogId>) -> Option<StoredMembership> {
        let state = self.shared.state();
        let agreed = *state.membership.log_id();
        (std::mem::replace(seen, agreed) != agreed).then(|| state.membership.clone())
    }

    /// The index of the last entry that was applied, whether or not it has been reported yet.
    pub(crate) fn newest_index(&self) -> Option<u64> {
        self.shared.state().last.map(|last| last.index)
    }

    /// The last entry that was applied and reported.
    pub(crate) fn last(&self) -> watch::Receiver<Option<LogId>> {
        self.last.clone()
    }
}

impl SharedMachine {
    fn state(&self) -> MutexGuard<'_, MachineState> {
        lock(&self.state)
    }
}

impl MachineState {
    fn of_snapshot(store: &Store) -> Result<Self, String> {
        let Some((covers, record)) = store.snapshot() else { return Ok(Self::default()) };
        let record = serde_json::from_slice(&record).map_err(|error| {
            format!(
                "the stored data cannot be read ({error}): it is damaged, or was written by a newer release. Start that \
                 release. If most other members still have their data, you can instead remove the data directory"
            )
        })?;
        let (last, membership) = (covers.last_log_id, covers.last_membership);
        Ok(Self { record, last, membership, live: false })
    }

    fn apply(&mut self, entry: LogEntry, ours: &OpenProposals, events: &mut Vec<Event>) {
        let term = entry.log_id.leader_id.term;
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Normal(batch) => {
                for proposal in batch.proposals.iter() {
                    let event = self.apply_proposal(proposal, term, ours);
                    events.extend(event.filter(|_| self.live));
                }
            }
        }
    }

    /// Applies a proposal, unless it was decided under another term or conflicts with an earlier change. The result
    /// depends only on the log, so it is the same on every member.
    fn apply_proposal(
        &mut self,
        proposal: &Proposal,
        term: u64,
        ours: &OpenProposals,
    ) -> Option<Event> {
        let id = ours.end(proposal.origin, proposal.number);
        let why = if proposal.token.0 == term {
            match self.record.apply(&proposal.changes) {
                Ok(()) => {
                    return Some(Event::Committed { id, changes: proposal.changes.to_vec() });
                }
                Err(conflict) => format!(
                    "another change of {} came first: it is at revision {}, but this change was made for {}",
                    conflict.group, conflict.found, conflict.expected
                ),
            }
        } else {
            format!(
                "it was decided in term {}, and the cluster is in term {term}",
                proposal.token.0
            )
        };
        id.map(|id| Event::NotCommitted { id, why })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Arc<[u8]>;
    type SnapshotBuilder = SnapshotMaker;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.shared.state();
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<Entries>(&mut self, entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let (entries, writers): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        self.apply_entries(entries).await;
        // A writer takes every proposal as unsettled that was not reported before this.
        for writer in writers.into_iter().flatten() {
            writer.send(());
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        let state = self.shared.state();
        SnapshotMaker {
            store: self.store.clone(),
            covers: SnapshotMeta {
                last_log_id: state.last,
                last_membership: state.membership.clone(),
            },
            record: Some(state.record.clone()),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Arc<[u8]>) -> io::Result<()> {
        let record: Record = serde_json::from_slice(&bytes).map_err(|error| {
            io::Error::other(format!("the snapshot of another member cannot be read: {error}"))
        })?;
        self.store.save_snapshot(meta, bytes).await.map_err(io::Error::other)?;
        let live = {
            let mut state = self.shared.state();
            state.record = record.clone();
            state.last = meta.last_log_id;
            state.membership = meta.last_membership.clone();
            state.live
        };
        if live {
            self.send_event(Event::Restored(record)).await;
        }
        self.shared.last.send_replace(meta.last_log_id);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        Ok(self.store.snapshot().map(|(meta, snapshot)| RaftSnapshot { meta, snapshot }))
    }
}

/// Makes a snapshot of the present record.
pub(crate) struct SnapshotMaker {
    store: Store,
    covers: SnapshotMeta,
    record: Option<Record>,
}

impl RaftSnapshotBuilder<Types> for SnapshotMaker {
    type SnapshotData = Arc<[u8]>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let record = self.record.take().unwrap_or_default();
        // The record of thousands of groups takes too long for a thread of the runtime.
        let encode = move || serde_json::to_vec(&record).map(Arc::<[u8]>::from);
        let bytes = tokio::task::spawn_blocking(encode).await??;
        self.store.save_snapshot(&self.covers, bytes.clone()).await.map_err(io::Error::other)?;
        Ok(RaftSnapshot { meta: self.covers.clone(), snapshot: bytes })
    }
}

#[cfg(test)]
mod tests;
