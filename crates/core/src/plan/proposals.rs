//! The one place where a group proposes a change of its record.

use std::sync::Arc;
use std::time::Duration;

use super::Plan;
use crate::action::Action;
use crate::addr::Addr;
use crate::event::ProposalId;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::mutation::Mutation;
use crate::record::{Change, GroupEntry, HistoryEntry, Kind, Phase, Step};
use crate::time::millis;

/// How sure it is that a proposal was not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Uncommitted {
    /// It will never be committed.
    Certainly,
    /// It may have been committed, or may still be.
    Possibly,
}

/// The proposals that may still replace the present revision.
#[derive(Debug, Default)]
pub(crate) struct OpenProposal {
    /// The one whose outcome is awaited.
    awaited: Option<u64>,
    /// The broker gave up an earlier one without knowing its outcome.
    is_unsettled: bool,
}

impl OpenProposal {
    pub(crate) fn id(&self) -> Option<u64> {
        self.awaited
    }

    pub(crate) fn is_unsettled(&self) -> bool {
        self.is_unsettled
    }

    /// It is not awaited any longer.
    pub(crate) fn lost(&mut self, lost: Uncommitted) {
        self.awaited = None;
        self.is_unsettled |= lost == Uncommitted::Possibly;
    }

    /// The record has a new revision. Each proposal was either this commit, or is outdated and will never be committed.
    pub(crate) fn settle(&mut self) {
        *self = Self::default();
    }
}

impl Plan<'_> {
    /// Proposes a new entry, and with it a finished entry of the history. `what` is a sentence for the log.
    pub(crate) fn propose(
        &mut self,
        what: String,
        mut entry: GroupEntry,
        history: Option<HistoryEntry>,
    ) {
        // The history of a saga took its number when the saga was opened.
        entry.history_next += u64::from(history.is_some() && self.see.record.saga.is_none());
        self.see.lower_candidate_fence(&mut entry);
        self.propose_change(what, Some(entry), history);
    }

    /// Proposes that the group leaves the record.
    pub(crate) fn propose_end(&mut self, what: String) {
        self.propose_change(what, None, None);
    }

    fn propose_change(
        &mut self,
        what: String,
        entry: Option<GroupEntry>,
        history: Option<HistoryEntry>,
    ) {
        let (id, token) = (self.take_id(), self.token);
        self.proposal.awaited = Some(id);
        let (group, expect) = (self.see.name.clone(), self.see.record.revision());
        let id = ProposalId::Group(group.clone(), id);
        let (entry, history) = (entry.map(Arc::new), history.map(Arc::new));
        let changes = vec![Change { group, expect, what, entry, history }];
        self.push(Action::Propose { id, token, changes });
    }

    /// Proposes the candidate as the recorded master, after it reported with these facts that it is a master.
    ///
    /// # Errors
    /// A sentence, if it no longer has the data for which it was elected.
    pub(crate) fn propose_new_master(
        &mut self,
        target: &Addr,
        facts: &Facts,
    ) -> Result<(), String> {
        let see = self.see;
        let has_restarted =
            see.record.target_process().is_some_and(|id| Some(id) != facts.run_id.as_ref());
        if has_restarted && !see.policy.has(Mutation::AnyProcess) {
            return Err("it restarted after it was elected and may have lost its data, or its address leads to another \
                        server now".to_owned());
        }
        if let Some(elected_at) =
            see.record.offset_elected(target).filter(|at| has_lower_offset(facts, *at))
        {
            return Err(format!(
                "it is at offset {}, but was at {elected_at} when it was elected: it copied another history before its \
                 promotion",
                facts.offset
            ));
        }
        self.note_step("promoted", target, Some(format!("at offset {}", facts.offset)));
        let Some(mut saga) = self.saga() else { return Ok(()) };
        saga.phase = Phase::Promoted;
        saga.history.new_master = Some(target.clone());
        saga.history.write_gap_ms = Some(millis(write_gap(see, &saga.history)));
        saga.promoted_at = facts.second_offset;
        let mut entry = GroupEntry { saga: Some(saga), confirmed: true, ..see.record.draft() };
        entry.make_master(target);
        // A master that was already dead at the first probe never reported its flavor.
        entry.flavor = Some(facts.flavor);
        see.note_owed_copies(&mut entry, facts);
        // The history that it left comes next, but stays behind one that continued it and so has more.
        let continued = see.master_facts().and_then(|old| old.second_replication_id.as_ref());
        let is_in_place = |id| continued == Some(id) && see.record.lineage.contains(id);
        let left = facts.second_replication_id.as_ref().filter(|id| !is_in_place(id));
        for id in left.into_iter().chain(&facts.replication_id) {
            entry.begin_history(id);
        }
        entry.master_run_id.clone_from(&facts.run_id);
        let what = format!("{target} was promoted in {} under epoch {}", see.name, entry.epoch);
        self.propose(what, entry, None);
        Ok(())
    }
}

/// Whether a promoted replica has less than it had. A replica of a master that came back empty copies that as soon as it
/// connects, and a process without a run id may have restarted. Redis without replication ids begins to count again as a
/// master.
fn has_lower_offset(promoted: &Facts, elected_at: u64) -> bool {
    let counts_on =
        promoted.second_replication_id.is_some() || promoted.flavor.manners().counts_alone;
    counts_on && promoted.offset < elected_at
}

/// For how long the group has accepted no writes: in a switchover since the pause, otherwise since the first sign.
fn write_gap(see: &See<'_>, history: &HistoryEntry) -> Duration {
    let age = see.record.saga_age(see.now);
    if history.kind == Kind::Switchover {
        let ends_writes = |step: &&Step| matches!(step.name.as_str(), "write_paused" | "demoted");
        return age.saturating_sub(
            history.steps.iter().find(ends_writes).map_or(Duration::ZERO, Step::at),
        );
    }
    let dead_since = if history.kind == Kind::ManualFailover {
        // The request may have come long after the death.
        see.sees_dead().map(|seen| seen.first_sign)
    } else {
        // This node may have learned late of another leader's decision. Silence may have been only on its own path.
        see.master_refused_since().filter(|_| history.leader != *see.ctx.me)
    };
    age.max(see.now.since(dead_since.unwrap_or(see.now)))
}
