//! The committed state of the group, and this node's local state for its open change.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::Context;
use crate::addr::Addr;
use crate::limits::STEPS_MAX;
use crate::node::{Leadership, NodeId};
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Phase, Revision, Saga, Status, Step};
use crate::time::{Time, millis};

/// The committed entry of the group. Only a commit replaces it.
#[derive(Debug)]
pub(super) struct RecordedGroup {
    entry: Arc<GroupEntry>,
    revision: Revision,
    /// When the open change began, by this node's clock. The record has the clock of the leader that began it.
    began: Option<Time>,
    /// Steps of the open change that no proposal has carried into the record yet.
    steps: Vec<Step>,
    /// When this node heard last that a promotion was given up.
    gave_up_at: Time,
}

impl Deref for RecordedGroup {
    type Target = GroupEntry;

    fn deref(&self) -> &GroupEntry {
        &self.entry
    }
}

impl RecordedGroup {
    pub(super) fn new(now: Time, entry: Arc<GroupEntry>, revision: Revision) -> Self {
        Self { entry, revision, began: None, steps: Vec::new(), gave_up_at: now }
    }

    /// The revision of the committed entry.
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    /// A copy of the committed entry, to be changed and proposed.
    pub(super) fn draft(&self) -> GroupEntry {
        GroupEntry::clone(&self.entry)
    }

    /// The candidate of the open change, or the instance that it repairs.
    pub(super) fn target(&self) -> Option<&Addr> {
        Some(&self.saga.as_ref()?.target)
    }

    /// The run id of the target at the time of the decision.
    pub(super) fn target_process(&self) -> Option<&Arc<str>> {
        self.saga.as_ref()?.target_run_id.as_ref()
    }

    /// The entry in which a change begins: of this instance, and with this history.
    pub(super) fn open_saga(
        &self,
        target: Addr,
        target_run_id: Option<Arc<str>>,
        history: HistoryEntry,
    ) -> GroupEntry {
        GroupEntry {
            epoch: history.epoch,
            history_next: self.history_next + 1,
            saga: Some(Saga {
                phase: Phase::Decided,
                target,
                target_run_id,
                deadline: None,
                forced: false,
                promoted_at: None,
                attempts: Vec::new(),
                history,
            }),
            ..self.draft()
        }
    }

    /// When this node heard last that a promotion was given up.
    pub(super) fn gave_up_at(&self) -> Time {
        self.gave_up_at
    }

    /// Applies a committed change. Returns the entry before it.
    pub(super) fn commit(
        &mut self,
        ctx: &Context<'_>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Arc<GroupEntry> {
        let before = self.replace(ctx, entry, revision);
        self.drop_recorded_steps();
        self.note_commit(ctx, &before);
        if self.saga.is_none() {
            self.steps.clear();
        }
        let gave_up = self.instances.iter().any(|(addr, known)| {
            let before = before.instances.get(addr).and_then(|known| known.abandoned);
            known.abandoned.is_some() && known.abandoned != before
        });
        if gave_up {
            self.gave_up_at = ctx.now;
        }
        before
    }

    /// Replaces the entry after changes that this node did not receive individually. Returns the previous entry.
    pub(super) fn restore(
        &mut self,
        ctx: &Context<'_>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Arc<GroupEntry> {
        self.steps.clear();
        let before = self.replace(ctx, entry, revision);
        self.forget_beginning();
        before
    }

    /// Forgets the start time after a committed change was announced. It is needed only while the change is open.
    pub(super) fn forget_beginning(&mut self) {
        if self.saga.is_none() {
            self.began = None;
        }
    }

    /// Two nodes' clocks cannot be compared, so the age of a change that another leader began is taken from its last step.
    fn replace(
        &mut self,
        ctx: &Context<'_>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Arc<GroupEntry> {
        let before = std::mem::replace(&mut self.entry, entry);
        self.revision = revision;
        let Some(history) = self.entry.saga.as_ref().map(|saga| &saga.history) else {
            return before;
        };
        let known = before.saga.as_ref().is_some_and(|saga| saga.history.id == history.id);
        let began = self.began.filter(|_| known);
        self.began = Some(if history.leader == *ctx.me {
            began.unwrap_or(history.started_at)
        } else {
            let ms = history.steps.iter().map(|step| step.at_ms).fold(0.0, f64::max);
            let at_least = Duration::try_from_secs_f64(ms / 1000.0).unwrap_or_default();
            began.unwrap_or(ctx.now).min(ctx.now - at_least)
        });
        before
    }

    /// How long ago the open change began.
    pub(super) fn saga_age(&self, now: Time) -> Duration {
        self.began.map_or(Duration::ZERO, |began| now.since(began))
    }

    /// Notes a step of the open change, to be carried into the record by the next proposal.
    pub(super) fn note_step(
        &mut self,
        ctx: &Context<'_>,
        name: &str,
        addr: Option<&Addr>,
        note: Option<String>,
    ) {
        self.note_step_by(ctx, ctx.me.clone(), name, addr, note);
    }

    fn note_step_by(
        &mut self,
        ctx: &Context<'_>,
        node: NodeId,
        name: &str,
        addr: Option<&Addr>,
        note: Option<String>,
    ) {
        let Some(saga) = &self.entry.saga else { return };
        let at_ms = millis(self.saga_age(ctx.now));
        if saga.history.steps.len() + self.steps.len() < STEPS_MAX {
            self.steps.push(Step { name: name.to_owned(), addr: addr.cloned(), at_ms, node, note });
        }
    }

    /// Records the steps that a commit represents, on every node. If the leader dies before its next proposal, the next
    /// leader has them.
    fn note_commit(&mut self, ctx: &Context<'_>, before: &GroupEntry) {
        let Some(saga) = &self.entry.saga else { return };
        if before.saga.is_none() {
            let decided_by = saga.history.leader.clone();
            self.note_step_by(ctx, decided_by, "committed", None, None);
        }
        if self.master != before.master {
            let by = match ctx.leadership {
                Leadership::Follower { leader } => leader.clone(),
                Leadership::Leader(_) | Leadership::None => ctx.me.clone(),
            };
            self.note_step_by(ctx, by.clone(), "recorded", None, None);
            self.note_step_by(ctx, by, "told", None, None);
        }
    }

    /// Forgets the steps that are in the record by now, also those that another node noted there: a step that names no
    /// instance happens once.
    fn drop_recorded_steps(&mut self) {
        let Some(saga) = &self.entry.saga else { return };
        let recorded = &saga.history.steps;
        self.steps.retain(|step| {
            !recorded.iter().any(|known| {
                known == step
                    || (step.addr.is_none() && known.addr.is_none() && known.name == step.name)
            })
        });
    }

    /// The open change with the steps noted since the last commit. They stay noted until they are in the record: the
    /// proposal that carries them may be lost.
    pub(super) fn saga_so_far(&self) -> Option<Saga> {
        let mut saga = self.saga.clone()?;
        self.add_steps(&mut saga.history);
        Some(saga)
    }

    /// Adds the steps noted since the last commit.
    pub(super) fn add_steps(&self, history: &mut HistoryEntry) {
        history.steps.extend(self.steps.iter().cloned());
    }

    /// Closes the open change: the entry without it, and its finished history.
    pub(super) fn close_saga(
        &self,
        now: Time,
        outcome: Outcome,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        let mut history = self.saga_so_far()?.history;
        history.outcome = outcome;
        history.finished_at = Some(now);
        let entry = GroupEntry { saga: None, ..self.draft() };
        Some((entry, history))
    }

    /// The offset of a candidate when it was elected.
    pub(super) fn offset_elected(&self, target: &Addr) -> Option<u64> {
        let ranking = &self.saga.as_ref()?.history.ranking;
        ranking.iter().find(|ranked| ranked.addr == *target)?.offset
    }

    /// The master that is, or was, replaced by a switchover.
    pub(super) fn switched_from(&self) -> Option<&Addr> {
        let saga = self.saga.as_ref();
        saga.filter(|saga| saga.history.kind == Kind::Switchover)
            .map(|saga| &saga.history.old_master)
    }

    /// Whether the two servers are exchanging roles, so that a diagnosis would only describe the transition.
    pub(super) fn roles_are_changing(&self) -> bool {
        self.saga.as_ref().is_some_and(|saga| match saga.phase {
            Phase::Demoting | Phase::Undoing => true,
            Phase::Decided | Phase::Promoted => false,
        })
    }

    /// Why, since when and until when it is paused, in one sentence.
    pub(super) fn describe_pause(&self) -> Option<String> {
        let Status::Paused { reason, until, at, .. } = &self.status else { return None };
        let until = match until {
            Some(until) => format!("until {until}"),
            None => "until it is resumed".to_owned(),
        };
        let reason = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
        Some(format!("the group was paused on request at {at} {until}{reason}"))
    }
}
