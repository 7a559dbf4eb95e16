//! The committed entry of the group, and the drafts from which proposals are made.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::context::Context;
use crate::addr::Addr;
use crate::instance::ReplicationId;
use crate::limits::LINEAGE_MAX;
use crate::node::NodeId;
use crate::record::{
    GroupEntry, HistoryEntry, Kind, Known, Outcome, Phase, Revision, Saga, Status, Step,
};
use crate::time::Time;

/// How many histories a node remembers after they have left the record. One restart of a master can begin three.
const DROPPED_HISTORIES_MAX: usize = 32;

/// The committed entry of the group. Only a commit replaces it.
#[derive(Debug)]
pub(crate) struct RecordedGroup {
    entry: Arc<GroupEntry>,
    revision: Revision,
    /// When the last change began, by this node's clock. The record has the clock of the leader that began it.
    began: Option<Time>,
    /// When this node heard last that a promotion was given up.
    gave_up_at: Time,
    /// When this node heard which process is the master.
    process_known_at: Time,
    /// The histories that newer ones have pushed out of the entry, newest first.
    dropped_histories: Vec<ReplicationId>,
}

impl Deref for RecordedGroup {
    type Target = GroupEntry;

    fn deref(&self) -> &GroupEntry {
        &self.entry
    }
}

impl RecordedGroup {
    pub(crate) fn new(now: Time, entry: Arc<GroupEntry>, revision: Revision) -> Self {
        Self {
            entry,
            revision,
            began: None,
            gave_up_at: now,
            process_known_at: now,
            dropped_histories: Vec::new(),
        }
    }

    /// The revision of the committed entry.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// A copy of the committed entry, to be changed and proposed.
    pub(crate) fn draft(&self) -> GroupEntry {
        GroupEntry::clone(&self.entry)
    }

    /// The candidate of the open change, or the instance that it repairs.
    pub(crate) fn target(&self) -> Option<&Addr> {
        Some(&self.saga.as_ref()?.target)
    }

    /// The run id of the target at the time of the decision.
    pub(crate) fn target_process(&self) -> Option<&Arc<str>> {
        self.saga.as_ref()?.target_run_id.as_ref()
    }

    /// When this node heard last that a promotion was given up.
    pub(crate) fn gave_up_at(&self) -> Time {
        self.gave_up_at
    }

    /// When this node heard which process is the master. The answer to an older probe may be from a process before that one.
    pub(crate) fn process_known_at(&self) -> Time {
        self.process_known_at
    }

    /// Whether this node has never seen a history in the record. Only such a one can be newer than all recorded ones: a full
    /// copy can stall for a minute, and then deliver a history that is long over.
    pub(crate) fn is_new_history(&self, id: &ReplicationId) -> bool {
        !self.lineage.contains(id) && !self.dropped_histories.contains(id)
    }

    /// Applies a committed change. Returns the entry before it.
    pub(crate) fn commit(
        &mut self,
        ctx: &Context<'_>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Arc<GroupEntry> {
        let gave_up = entry.instances.iter().any(|(addr, known)| {
            let before = self.instances.get(addr).and_then(|known| known.abandoned);
            known.abandoned.is_some() && known.abandoned != before
        });
        if gave_up {
            self.gave_up_at = ctx.now;
        }
        self.replace(ctx, entry, revision)
    }

    /// Replaces the entry, and returns the previous one.
    pub(crate) fn replace(
        &mut self,
        ctx: &Context<'_>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Arc<GroupEntry> {
        let before = std::mem::replace(&mut self.entry, entry);
        self.revision = revision;
        if self.master_run_id != before.master_run_id {
            self.process_known_at = ctx.now;
        }
        let is_another = |saga: &Saga| {
            before.saga.as_ref().is_none_or(|known| known.history.id != saga.history.id)
        };
        if self.saga.as_ref().is_some_and(is_another) {
            self.began = None;
        }
        self.date_saga(ctx.now, ctx.me);
        self.note_dropped_histories(&before);
        before
    }

    fn note_dropped_histories(&mut self, before: &GroupEntry) {
        // With room left, a history is missing only because the group was registered again, and may still be the newest.
        if self.lineage.len() < LINEAGE_MAX {
            return;
        }
        let dropped = before.lineage.iter().filter(|id| !self.entry.lineage.contains(id));
        self.dropped_histories.splice(..0, dropped.cloned());
        self.dropped_histories.truncate(DROPPED_HISTORIES_MAX);
    }

    /// Notes when the open change began. Two nodes' clocks cannot be compared, so the age of a change that another leader
    /// began is taken from its last step.
    pub(crate) fn date_saga(&mut self, now: Time, me: &NodeId) {
        let Some(Saga { history, .. }) = &self.entry.saga else { return };
        self.began = Some(if history.leader == *me {
            // The clock may have been set back while this node was not running.
            self.began.unwrap_or(history.started_at.min(now))
        } else {
            let at_least = history.steps.iter().map(Step::at).max().unwrap_or_default();
            self.began.unwrap_or(now).min(now - at_least)
        });
    }

    /// How long ago the last change began.
    pub(crate) fn saga_age(&self, now: Time) -> Duration {
        self.began.map_or(Duration::ZERO, |began| now.since(began))
    }

    /// How long ago the open change was decided. A failover begins with the first sign of death, which may be hours earlier.
    pub(crate) fn decision_age(&self, now: Time) -> Duration {
        let mut steps = self.saga.iter().flat_map(|saga| &saga.history.steps);
        let agreed = steps.find(|step| step.name == "dead_agreed");
        self.saga_age(now).saturating_sub(agreed.map_or(Duration::ZERO, Step::at))
    }

    /// The offset of a candidate when it was elected.
    pub(crate) fn offset_elected(&self, target: &Addr) -> Option<u64> {
        let ranking = &self.saga.as_ref()?.history.ranking;
        ranking.iter().find(|ranked| ranked.addr == *target)?.offset
    }

    /// The master that is, or was, replaced by a switchover.
    pub(crate) fn switched_from(&self) -> Option<&Addr> {
        let saga = self.saga.as_ref();
        saga.filter(|saga| saga.history.kind == Kind::Switchover)
            .map(|saga| &saga.history.old_master)
    }

    /// Whether the two servers are exchanging roles, so that a diagnosis would only describe the transition.
    pub(crate) fn roles_are_changing(&self) -> bool {
        self.saga.as_ref().is_some_and(|saga| match saga.phase {
            Phase::Demoting | Phase::Undoing => true,
            Phase::Decided | Phase::Promoted => false,
        })
    }

    /// Why it is halted, in one sentence.
    pub(crate) fn describe_halt(&self) -> Option<String> {
        let Status::Halted { reason, .. } = &self.status else { return None };
        Some(format!("the group is halted until it is resumed: {reason}"))
    }

    /// Why, since when and until when it is paused, in one sentence.
    pub(crate) fn describe_pause(&self) -> Option<String> {
        let Status::Paused { reason, until, at, .. } = &self.status else { return None };
        let until = match until {
            Some(until) => format!("until {until}"),
            None => "until it is resumed".to_owned(),
        };
        let reason = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
        Some(format!("the group was paused on request at {at} {until}{reason}"))
    }
}

impl GroupEntry {
    /// Changes what is known of an instance, if the group has it.
    pub(crate) fn edit(&mut self, addr: &Addr, change: impl FnOnce(&mut Known)) {
        if let Some(known) = self.instances.get_mut(addr) {
            change(known);
        }
    }

    /// The open change, if it is to give the group another master.
    pub(crate) fn promotion(&self) -> Option<&Saga> {
        self.saga.as_ref().filter(|saga| saga.history.kind.promotes())
    }

    /// Whether a new master is decided, and not recorded yet.
    pub(crate) fn awaits_new_master(&self) -> bool {
        self.promotion().is_some() && self.promoted().is_none()
    }

    /// The open change, if its new master is recorded and only the replicas are left.
    pub(crate) fn promoted(&self) -> Option<&Saga> {
        self.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted)
    }

    /// Whether a decision of this program explains that an instance is a master.
    pub(crate) fn may_have_promoted(&self, addr: &Addr) -> bool {
        *addr == self.master
            || self.promotion().is_some_and(|saga| saga.target == *addr)
            || self.instances.get(addr).is_some_and(|known| known.abandoned.is_some())
    }

    /// Whether an instance was the recorded master, and has been replaced.
    pub(crate) fn was_master(&self, addr: &Addr) -> bool {
        self.instances.get(addr).is_some_and(|known| known.was_master)
    }

    /// Makes an instance the master, and a member of the group without reservation.
    pub(crate) fn make_master(&mut self, addr: &Addr) {
        self.succeed(addr);
        self.edit(addr, |known| (known.attached, known.abandoned) = (true, None));
    }
}

impl HistoryEntry {
    /// Whether this change gave the group a master, and another one than `addr`.
    pub(crate) fn promoted_other_than(&self, addr: &Addr) -> bool {
        (self.kind.promotes() || self.kind == Kind::Adoption)
            && self.outcome == Outcome::Done
            && self.new_master.as_ref().is_some_and(|new| new != addr)
    }

    /// Appends a sentence to the reason.
    pub(crate) fn add_reason(&mut self, more: &str) {
        self.reason = format!("{}; {more}", self.reason);
    }

    pub(crate) fn ended(self, now: Time, outcome: Outcome) -> Self {
        Self { outcome, finished_at: Some(now), ..self }
    }
}
