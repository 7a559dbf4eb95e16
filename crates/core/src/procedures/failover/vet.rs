//! Deciding for a candidate: the election, the hooks that may veto it, and the proposal.

use std::cmp::Reverse;
use std::time::Duration;

use super::recheck::recheck;
use super::{Failover, Stage};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::CommandId;
use crate::knowledge::See;
use crate::knowledge::amounts::is_copy;
use crate::knowledge::contest::Contest;
use crate::knowledge::death::SeenDeath;
use crate::knowledge::diagnosis::Diagnosis;
use crate::knowledge::elect::{Election, elect_successor};
use crate::plan::Plan;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Revision, Saga, Step};
use crate::time::{Time, millis};
use crate::watch::Death;

/// A failover that hooks are asked about.
#[derive(Debug)]
pub(super) struct Vetting {
    id: CommandId,
    /// The entry that decides it.
    decision: Box<GroupEntry>,
    /// What is remarkable about the candidate: [`Election::note`].
    note: Option<String>,
    /// The revision that the decision was made from.
    made_from: Revision,
    deadline: Time,
}

impl Vetting {
    pub(super) fn exclude_stall(&mut self, stalled: Duration) {
        self.deadline = self.deadline + stalled;
    }
}

impl Failover {
    /// The master is dead: chooses a candidate from the answers since `asked_at`, and asks the hooks.
    ///
    /// # Errors
    /// A sentence that says why that is not done yet.
    pub(super) fn elect_and_vet(
        &mut self,
        plan: &mut Plan<'_>,
        seen: SeenDeath,
        asked_at: Time,
    ) -> Result<(), String> {
        let see = plan.see;
        let (tried, read_after) = (self.hold.tried(), Some(asked_at));
        let election =
            elect_successor(&Contest { tried, read_after, ..see.contest(Some(seen.first_sign)) });
        if let Some((until, why)) = self.hold.forbids(election.chosen.is_some()) {
            plan.wake_at(until);
            return Err(why.to_owned());
        }
        let candidate =
            election.chosen.clone().ok_or_else(|| describe_no_candidate(see, &election))?;
        if let Some(why) = recheck(plan, seen, &election) {
            return Err(why.to_owned());
        }
        self.hold.end();
        let note = election.note.clone();
        let history = begin_history(see, seen, self.noticed_at(see.now), election);
        let reason = history.reason.as_str().into();
        let decision = see.open_saga(&candidate, history);
        let (id, deadline) = (plan.take_id(), see.now + see.policy.before_failover_timeout);
        let (group, old_master) = (see.name.clone(), see.record.master.clone());
        plan.push(Action::Vet { group, id, old_master, candidate, reason, deadline });
        // The driver enforces the deadline. If it does not, the failover must not wait for ever.
        let deadline = deadline + see.policy.command_timeout;
        plan.wake_at(deadline);
        let (decision, made_from) = (Box::new(decision), see.record.revision());
        self.enter(plan, Stage::Vetting(Vetting { id, decision, note, made_from, deadline }));
        Ok(())
    }

    /// Whether the hooks have to answer before anything else is done. Hooks that time out are ignored.
    pub(crate) fn poll_hooks(&mut self, plan: &mut Plan<'_>) -> bool {
        let Stage::Vetting(Vetting { id, deadline, .. }) = self.stage else { return false };
        if !plan.waits_until(deadline) {
            self.vetted(plan, id, None);
        }
        true
    }

    /// The hooks answered: proposes the failover, or records their veto.
    pub(crate) fn vetted(&mut self, plan: &mut Plan<'_>, id: CommandId, veto: Option<String>) {
        let see = plan.see;
        let Stage::Vetting(vetting) = &self.stage else { return };
        if vetting.id != id {
            return;
        }
        let seen = see.sees_dead().filter(|_| vetting.made_from == see.record.revision());
        let (mut decision, note) = (GroupEntry::clone(&vetting.decision), vetting.note.clone());
        self.stop(plan);
        let is_fit = |saga: &Saga| {
            let is_same = see.run_id_of(&saga.target) == saga.target_run_id;
            is_same && see.serves(&saga.target) && see.eligible(&saga.target).is_ok()
        };
        let Some((mut saga, seen)) = decision.saga.take().filter(is_fit).zip(seen) else {
            // The master came back, the group changed, or the candidate did. Another election finds the next one.
            let why = "asking the hooks again, because the group changed meanwhile";
            return plan.block_briefly(why.to_owned());
        };
        // The words of the election are outdated after a slow hook.
        describe_failure(see, seen.death, note.as_deref(), &mut saga.history);
        let at_ms = millis(see.now.since(saga.history.started_at));
        let (name, node, note) = ("vetted".to_owned(), see.ctx.me.clone(), veto.clone());
        saga.history.steps.push(Step { name, addr: None, at_ms, node, note });
        if let Some(reason) = veto {
            return self.record_veto(plan, saga.history, &reason);
        }
        let (name, old, new) = (&see.name, &see.record.master, &saga.target);
        let what = format!("failover of {name} from {old} to {new} under epoch {}", decision.epoch);
        plan.propose(what, GroupEntry { saga: Some(saga), ..decision }, None);
    }

    fn record_veto(&mut self, plan: &mut Plan<'_>, history: HistoryEntry, reason: &str) {
        let see = plan.see;
        let mut history = history.ended(see.now, Outcome::Vetoed);
        history.epoch = see.record.epoch;
        history.reason = format!("a before-failover hook refused: {reason}");
        let wait = see.policy.failover_timeout;
        let why = format!(
            "a before-failover hook vetoed the failover: {reason}; it is asked again after {} s",
            wait.as_secs_f64()
        );
        self.hold.begin(see.now + wait, why, Vec::new());
        plan.propose(format!("veto in {}", see.name), see.record.draft(), Some(history));
    }
}

/// Why no replica can be promoted, and what a person can do about it.
fn describe_no_candidate(see: &See<'_>, election: &Election) -> String {
    let Some(reasons) = election.describe_refusals(|_| None) else {
        return "no other instance of the group is known, so none can be promoted".to_owned();
    };
    let advice = |addr: &Addr| {
        format!(
            "; if you know that this loses nothing, or that it does not matter, promote {addr} with POST \
             /v1/groups/{}/failover {{\"to\":\"{addr}\",\"force\":true}}",
            see.name
        )
    };
    let serving =
        || election.ranking.iter().map(|place| &place.addr).filter(|addr| see.could_serve(addr));
    // Promoting the replica of a working master would make two masters.
    let is_original = |addr: &&Addr| {
        let mut masters = serving().filter_map(|addr| see.watches.current_master(addr));
        see.facts_of(addr).is_none_or(|facts| !masters.any(|master| is_copy(master, facts)))
    };
    let fullest = serving()
        .filter(is_original)
        .min_by_key(|addr| Reverse((see.is_ours(addr), see.watches.keys_now(addr))));
    let advice = fullest.map(advice).unwrap_or_default();
    format!(
        "no replica can be promoted: {reasons}; the failover starts as soon as that changes{advice}"
    )
}

/// The history of a failover up to its decision.
fn begin_history(
    see: &See<'_>,
    seen: SeenDeath,
    noticed_at: Time,
    election: Election,
) -> HistoryEntry {
    let step = |name, at: Time| Step {
        at_ms: millis(at.since(seen.first_sign)),
        ..Step::first(name, &see.record.master, see.ctx.me)
    };
    let mut history = HistoryEntry {
        epoch: see.record.epoch + 1,
        started_at: seen.first_sign,
        bytes_possibly_lost: election.behind_bytes,
        steps: vec![
            step("first_sign", seen.first_sign),
            step("down", noticed_at),
            step("dead_agreed", see.now),
        ],
        ranking: election.ranking,
        ..see.new_history(Kind::Failover, String::new())
    };
    describe_failure(see, seen.death, election.note.as_deref(), &mut history);
    history
}

/// Sets the cause and the reason of a failover to what is wrong with the master now.
fn describe_failure(see: &See<'_>, death: Death, note: Option<&str>, history: &mut HistoryEntry) {
    // The diagnosis that is shown may be from before the death, or be about the replicas.
    history.cause = Diagnosis::of_death(death).name().to_owned();
    history.reason = see.describe_death(death);
    if let Some(note) = note {
        history.add_reason(note);
    }
}
