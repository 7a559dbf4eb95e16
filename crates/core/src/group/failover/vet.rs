//! Deciding for a candidate: the election, the hooks that may veto it, and the proposal.

use std::time::Duration;

use crate::action::Action;
use crate::addr::Addr;
use crate::event::CommandId;
use crate::group::contest::Contest;
use crate::group::death::SeenDeath;
use crate::group::diagnose::describe_death;
use crate::group::elect::{Election, elect};
use crate::group::work::Work;
use crate::group::{Context, Diagnosis, Group, Leading};
use crate::record::{
    Attempt, GroupEntry, HistoryEntry, Kind, Outcome, RankedCandidate, Revision, Step,
};
use crate::time::{Time, millis};
use crate::watch::Death;

/// A failover that hooks are asked about.
#[derive(Debug)]
pub(in crate::group) struct Vetting {
    id: CommandId,
    /// The entry that decides it.
    plan: Box<GroupEntry>,
    /// The revision that the plan was made from.
    made_from: Revision,
    deadline: Time,
}

impl Vetting {
    /// The deadline for the hooks.
    pub(in crate::group) fn deadline(&self) -> Time {
        self.deadline
    }

    pub(in crate::group) fn exclude_pause(&mut self, stalled: Duration) {
        self.deadline = self.deadline + stalled;
    }
}

impl Group {
    /// The master is dead, and nothing forbids its replacement: chooses a candidate, and asks the hooks. The sentence says why
    /// that is not done yet.
    pub(super) fn elect_and_vet(
        &mut self,
        ctx: &Leading<'_>,
        seen: &SeenDeath,
        noticed_at: Time,
        asked_at: Time,
    ) -> Option<String> {
        let SeenDeath { death, sign, .. } = *seen;
        let election = self.elect(ctx, sign, Some(asked_at), self.brakes.tried());
        if let Some(why) = self.brakes.forbids(election.chosen.is_some()) {
            return Some(why.to_owned());
        }
        let Some(candidate) = election.chosen.clone() else {
            return Some(self.describe_no_candidate(&election));
        };
        if let Some((again_at, why)) = self.recheck(ctx, seen, &election) {
            self.lead.work_mut().doubt_until(again_at);
            return Some(why.to_owned());
        }
        self.brakes.end_hold();
        let plan = self.plan(ctx, death, election, &candidate, (sign, noticed_at));
        let deadline = ctx.now + self.policy.before_failover_timeout;
        let id = self.output.take_id();
        let reason = plan.saga.as_ref().map(|saga| saga.history.reason.clone()).unwrap_or_default();
        self.output.push(Action::Vet {
            group: self.name.clone(),
            id,
            old_master: self.record.master.clone(),
            candidate,
            reason: reason.into(),
            deadline,
        });
        self.turn_to(Work::Vetting(Vetting {
            id,
            plan: Box::new(plan),
            made_from: self.record.revision(),
            // The shell enforces the deadline. If it does not, the failover must not wait for ever.
            deadline: deadline + self.policy.command_timeout,
        }));
        None
    }

    /// Why no replica can be promoted, and what a person can do about it.
    fn describe_no_candidate(&self, election: &Election) -> String {
        let refused = |place: &RankedCandidate| {
            place.refused.as_ref().map(|why| format!("{} {why}", place.addr))
        };
        let reasons: Vec<String> = election.ranking.iter().filter_map(refused).collect();
        if reasons.is_empty() {
            return "no other instance of the group is known, so none can be promoted".to_owned();
        }
        format!(
            "no replica can be promoted: {}; the failover starts as soon as that changes{}",
            reasons.join("; "),
            self.manual_advice(election)
        )
    }

    /// What a person can do when no replica can be promoted, but one of them serves.
    fn manual_advice(&self, election: &Election) -> String {
        let serving = election.ranking.iter().find(|place| self.could_serve(&place.addr));
        let Some(place) = serving else { return String::new() };
        format!(
            "; if you know that this loses nothing, or that it does not matter, promote {addr} with POST \
             /v1/groups/{}/failover {{\"to\":\"{addr}\",\"force\":true}}",
            self.name,
            addr = place.addr
        )
    }

    pub(super) fn elect(
        &self,
        ctx: &Context<'_>,
        sign: Time,
        read_after: Option<Time>,
        tried: &[Attempt],
    ) -> Election {
        let all =
            Contest { tried, dead_since: sign, read_after, ..self.contest_if_dead_now(ctx.now) };
        let is_ours = |addr: &Addr| self.not_ours_because(ctx, addr).is_none();
        if self.record.instances.keys().all(is_ours) {
            return elect(&all);
        }
        // A server that left the group with a copy of its data has the same history. It is elected only when there is no
        // other candidate.
        let mut entry = self.record.draft();
        entry.instances.retain(|addr, _| is_ours(addr));
        let election = elect(&Contest { entry: &entry, ..all });
        if election.chosen.is_some() { election } else { elect(&all) }
    }

    /// The entry that decides this failover.
    fn plan(
        &self,
        ctx: &Context<'_>,
        death: Death,
        election: Election,
        candidate: &Addr,
        (sign, seen): (Time, Time),
    ) -> GroupEntry {
        let master = &self.record.master;
        let reason = match self.watches.get(master) {
            Some(watch) => describe_death(master, death, watch, ctx.now),
            None => format!("the master {master} is down"),
        };
        let reason = match election.note {
            Some(note) => format!("{reason}; {note}"),
            None => reason,
        };
        let at = |name: &str, when: Time| {
            let at_ms = millis(when.since(sign));
            Step { at_ms, ..Step::first(name, master, ctx.me) }
        };
        let history = HistoryEntry {
            epoch: self.record.epoch + 1,
            // The diagnosis that is shown may be from before the death, or be about the replicas.
            cause: Diagnosis::of_death(death).name().to_owned(),
            started_at: sign,
            bytes_possibly_lost: election.behind_bytes,
            steps: vec![at("first_sign", sign), at("down", seen), at("dead_agreed", ctx.now)],
            ranking: election.ranking,
            ..self.new_history((ctx.now, ctx.me), Kind::Failover, reason)
        };
        let process = self.run_id_of(ctx.now, candidate);
        let mut entry = self.record.open_saga(candidate.clone(), process, history);
        if death == Death::Emptied {
            self.owe_copies_of_new_data(&mut entry, candidate);
        }
        entry
    }

    /// The hooks were asked.
    pub fn vetted(&mut self, ctx: &Context<'_>, id: CommandId, veto: Option<String>) {
        self.vetting_ended(ctx, id, veto);
        self.react(ctx);
    }

    /// Whether the broker or the hooks have to answer before anything else is done.
    pub(in crate::group) fn wait_for_answer(&mut self, ctx: &Context<'_>) -> bool {
        if let Work::Vetting(Vetting { id, deadline, .. }) = self.lead.work() {
            let overdue = Some(*id).filter(|_| ctx.now >= *deadline);
            if let Some(id) = overdue {
                // Hooks that time out are ignored.
                self.vetting_ended(ctx, id, None);
            }
            return true;
        }
        self.lead.work().is_proposing()
    }

    /// The hooks answered: propose the failover, or record their veto.
    fn vetting_ended(&mut self, ctx: &Context<'_>, id: CommandId, veto: Option<String>) {
        let Some(ctx) = &ctx.leading() else { return };
        let is_asked = |vetting: &Vetting| vetting.id == id;
        let Some(Vetting { plan, made_from, .. }) = self.lead.take_vetting(is_asked) else {
            return;
        };
        let mut plan = *plan;
        let target = plan.saga.as_ref().map(|saga| (&saga.target, &saga.target_run_id));
        let fits = target.is_some_and(|(target, run_id)| {
            self.sees_dead(ctx.now).is_some()
                && made_from == self.record.revision()
                && self.run_id_of(ctx.now, target) == *run_id
        });
        if !fits {
            // The master came back, the group changed, or the candidate did, while the hooks were asked.
            self.vet_again_later(ctx.now);
            return;
        }
        let Some(saga) = &mut plan.saga else { return };
        let serves = self.watches.serving(&saga.target).is_some()
            || self.reached_by(ctx.now, &saga.target).is_some();
        if !serves || self.eligible(ctx.now, &saga.target).is_err() {
            // The candidate is no longer eligible: another election finds the next one.
            self.vet_again_later(ctx.now);
            return;
        }
        saga.history.steps.push(Step {
            name: "vetted".to_owned(),
            addr: None,
            at_ms: millis(ctx.now.since(saga.history.started_at)),
            node: ctx.me.clone(),
            note: veto.clone(),
        });
        match veto {
            None => {
                let what = format!(
                    "failover of {} from {} to {} under epoch {}",
                    self.name, self.record.master, saga.target, plan.epoch
                );
                self.propose(ctx, what, plan, None);
            }
            Some(reason) => {
                let mut history = saga.history.clone();
                history.outcome = Outcome::Vetoed;
                history.finished_at = Some(ctx.now);
                history.epoch = self.record.epoch;
                history.reason = format!("a before-failover hook refused: {reason}");
                let wait = self.policy.failover_timeout;
                let why = format!(
                    "a before-failover hook vetoed the failover: {reason}; it is asked again after {} s",
                    wait.as_secs_f64()
                );
                self.brakes.hold(ctx.now + wait, why, Vec::new());
                let entry = GroupEntry { history_next: plan.history_next, ..self.record.draft() };
                self.propose(ctx, format!("veto in {}", self.name), entry, Some(history));
            }
        }
    }

    /// Delays the next attempt, so that hooks are not called in a tight loop whatever they answer.
    fn vet_again_later(&mut self, now: Time) {
        let why = "asking the hooks again, because the group changed meanwhile".to_owned();
        self.lead.block(now + self.policy.corroboration_timeout / 4, why);
    }
}
