//! Promoting the elected candidate, and giving it up: a time-out is *unknown*, never *failed*.

use std::time::Duration;

use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::commands::Owner;
use crate::group::work::Work;
use crate::group::{Group, Leading};
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::policy::OnFailedFailover;
use crate::record::{Attempt, GroupEntry, Outcome, Saga, Status};
use crate::time::Time;
use crate::view::State;

/// How far the promotion of a candidate is.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) enum Promotion {
    /// The promotion was found half done, and the role of the candidate is being read.
    Found { since: Time },
    /// The candidate was told to become the master; since `unknown_at` it may be one.
    Told { since: Time, unknown_at: Option<Time> },
}

impl Promotion {
    /// Excludes the time during which this node was paused.
    pub(in crate::group) fn exclude_pause(&mut self, now: Time, stalled: Duration) {
        let (Self::Found { since } | Self::Told { since, .. }) = self;
        *since = (*since + stalled).min(now);
    }
}

impl Group {
    /// Sends the promotion, reads its outcome, and sends it again while that is safe.
    pub(in crate::group) fn drive_promotion(&mut self, ctx: &Leading<'_>) {
        let Some(target) = self.record.target().cloned() else { return };
        if !self.resume_promotion(ctx, &target) {
            return;
        }
        let Some(Promotion::Told { since, unknown_at }) = self.lead.work().promotion() else {
            if !self.confirm_death(ctx) {
                return;
            }
            self.record.note_step(ctx, "promote_sent", Some(&target), None);
            let promotion = Promotion::Told { since: ctx.now, unknown_at: None };
            self.turn_to(Work::Promoting(promotion));
            self.command_promote(ctx, &target);
            return;
        };
        let over = ctx.now >= since + self.policy.promote_timeout;
        if let Some(unknown_at) = unknown_at {
            match self.read_target(ctx, &target, unknown_at) {
                Some(facts) if facts.takes_writes() => {
                    self.promoted(ctx, &target, &facts);
                    return;
                }
                Some(_) if !self.promotion_is_sent() && !over => {
                    // The candidate was still a replica after the command, so resending is safe and necessary.
                    let promotion = Promotion::Told { since, unknown_at: Some(ctx.now) };
                    self.turn_to(Work::Promoting(promotion));
                    self.command_promote(ctx, &target);
                    return;
                }
                Some(_) | None => {}
            }
        }
        if ctx.now >= self.promotion_timeout(&Promotion::Told { since, unknown_at }) {
            if self.is_only_candidate(ctx.now, &target) {
                // Only the wait begins again: `turn_to` would forget the command in flight.
                if let Work::Promoting(Promotion::Told { since, .. }) = self.lead.work_mut() {
                    *since = ctx.now;
                }
                return;
            }
            let why = format!(
                "it did not confirm within {} ms that it is the master",
                self.policy.promote_timeout.as_millis()
            );
            self.abandon(ctx, &target, true, why);
        }
    }

    /// Whether it would be useless to give up a slow candidate: it is up, and there is no other one. A failover that ends
    /// without a master needs a person, and costs more than the wait.
    fn is_only_candidate(&self, now: Time, target: &Addr) -> bool {
        let up = |addr| self.watches.get(addr).is_some_and(|watch| watch.state() == State::Up);
        let is_other = |addr: &&Addr| **addr != *target && **addr != self.record.master;
        let alone = !self.watches.keys().filter(is_other).any(up);
        alone && up(target) && self.record.saga_age(now) < self.policy.failover_timeout
    }

    fn promotion_is_sent(&self) -> bool {
        self.commands.sent_at(|owner| *owner == Owner::Promotion).is_some()
    }

    /// The deadline for a candidate. A command in flight completes or times out shortly, and may still succeed until then.
    pub(in crate::group) fn promotion_timeout(&self, promotion: &Promotion) -> Time {
        match promotion {
            Promotion::Told { since, .. } if self.promotion_is_sent() => {
                *since + self.policy.promote_timeout + self.policy.command_timeout * 2
            }
            Promotion::Found { since } | Promotion::Told { since, .. } => {
                *since + self.policy.promote_timeout
            }
        }
    }

    /// A promotion that this leadership did not begin may have happened already, or may be about to: the role of the
    /// candidate is read before anything is sent. Returns whether that is settled.
    fn resume_promotion(&mut self, ctx: &Leading<'_>, target: &Addr) -> bool {
        let epoch = self.record.epoch;
        if self.lead.candidate.is_known_replica(epoch) {
            return true;
        }
        let since = match self.lead.work().promotion() {
            Some(Promotion::Told { .. }) => return true,
            Some(Promotion::Found { since }) => since,
            None => {
                self.turn_to(Work::Promoting(Promotion::Found { since: ctx.now }));
                self.ask_replicas(ctx.now, ctx.now);
                ctx.now
            }
        };
        match self.read_target(ctx, target, since) {
            Some(facts) if facts.takes_writes() || self.policy.has(Mutation::ResumedBlindly) => {
                self.promoted(ctx, target, &facts);
            }
            Some(_) => {
                self.lead.candidate.note_reread(Some(epoch));
                self.turn_to(Work::Idle);
                return true;
            }
            None if ctx.now < since + self.policy.promote_timeout => {}
            None if self.is_only_candidate(ctx.now, target) => {
                self.turn_to(Work::Promoting(Promotion::Found { since: ctx.now }));
            }
            None => {
                let why = format!(
                    "another leader may have promoted it, and it did not answer within {} ms",
                    self.policy.promote_timeout.as_millis()
                );
                self.abandon(ctx, target, true, why);
            }
        }
        false
    }

    fn command_promote(&mut self, ctx: &Leading<'_>, target: &Addr) {
        let elected = self.record.target_process().cloned();
        let run_id = elected.filter(|_| !self.policy.has(Mutation::AnyProcess));
        let promote = self.promote(target, run_id, self.record.offset_elected(target));
        self.command(ctx, target, promote, Owner::Promotion);
    }

    /// The command of a promotion ended.
    pub(in crate::group) fn promotion_ended(&mut self, ctx: &Leading<'_>, result: CommandResult) {
        let Some(target) = self.record.target().cloned() else { return };
        match result {
            CommandResult::Done { facts, warnings } => {
                self.promotion_may_be_done(ctx.now);
                self.warn(ctx.now, &target, &warnings);
                // Facts from before this node was paused are outdated, so the candidate is read again.
                let is_news = ctx.now.since(facts.asked_at) <= self.policy.testimony_age_max;
                if facts.takes_writes() && is_news {
                    self.promoted(ctx, &target, &facts);
                }
            }
            CommandResult::Unknown(why) if self.policy.has(Mutation::UnknownIsRefused) => {
                self.abandon(ctx, &target, false, why);
            }
            CommandResult::Unknown(_) if self.policy.has(Mutation::UnknownIsDone) => {
                if let Some(facts) = self.facts_of(ctx.now, &target).cloned() {
                    self.promoted(ctx, &target, &facts);
                }
            }
            CommandResult::Unknown(_) => self.promotion_may_be_done(ctx.now),
            CommandResult::NotSent(why) => {
                // The candidate is not at fault, so keep it: another candidate may have less data.
                self.lead.candidate.note_reread(None);
                self.block_after_unsent(ctx.now, &why);
                self.turn_to(Work::Idle);
            }
            CommandResult::Refused(why) => {
                // This command changed nothing, but an earlier command of the same promotion may have happened: unknown, or
                // done and not recorded, or sent by another leader.
                let changed = !self.lead.candidate.is_untold(self.record.epoch);
                self.abandon(ctx, &target, changed, why);
            }
        }
    }

    /// The candidate may be the master from now on: its role has to be read.
    fn promotion_may_be_done(&mut self, now: Time) {
        self.lead.candidate.note_told();
        if let Work::Promoting(Promotion::Told { unknown_at, .. }) = self.lead.work_mut() {
            *unknown_at = Some(now);
        }
    }

    /// The candidate was seen to be master: records it, or gives it up.
    fn promoted(&mut self, ctx: &Leading<'_>, target: &Addr, facts: &Facts) {
        if let Err(why) = self.propose_new_master(ctx, target, facts) {
            self.abandon(ctx, target, true, why);
        }
    }

    /// Gives the candidate up, and decides for the next one under a new epoch, or ends the failover.
    fn abandon(&mut self, ctx: &Leading<'_>, target: &Addr, changed: bool, why: String) {
        let Some(mut saga) = self.record.saga.clone() else { return };
        let mut entry = self.record.draft();
        self.note_attempt(&mut entry, &mut saga, changed, why.clone());
        // If the master is not dead but has become a replica, the time of this probe is the earliest reference.
        let asked = match self.lead.work().promotion() {
            Some(Promotion::Found { since }) => since,
            Some(Promotion::Told { .. }) | None => ctx.now,
        };
        // Judged by this node's own clock; the record's times may be another leader's.
        let sign = self.sees_dead(ctx.now).map_or(asked, |seen| seen.sign);
        let election = self.elect(ctx, sign, Some(sign), &saga.attempts);
        if election.chosen.is_none()
            && self.elect(ctx, sign, None, &saga.attempts).chosen.is_some()
            && !self.recorded_serves()
        {
            // Another replica may be able to take over, and was not asked since the master died, as far as this node knows:
            // this node has just become the leader, or was paused. The candidate is asked once more meanwhile.
            self.lead.candidate.forget();
            self.turn_to(Work::Promoting(Promotion::Found { since: ctx.now }));
            self.ask_replicas(ctx.now, ctx.now);
            // A candidate that refuses does so at once, and would keep refusing until the others have answered.
            let why = format!("{target} was not promoted ({why}); asking the other replicas");
            self.lead.block(ctx.now + self.policy.corroboration_timeout / 4, why);
            return;
        }
        self.record.note_step(ctx, "failed", Some(target), Some(why.clone()));
        self.record.add_steps(&mut saga.history);
        if let Some(next) = election.chosen.filter(|_| !self.recorded_serves()) {
            entry.epoch += u64::from(!self.policy.has(Mutation::EpochKept));
            saga.history.epoch = entry.epoch;
            saga.history.ranking = election.ranking;
            saga.history.bytes_possibly_lost = election.behind_bytes;
            saga.target_run_id = self.run_id_of(ctx.now, &next);
            saga.target = next.clone();
            entry.saga = Some(saga);
            let what =
                format!("{next} instead of {target} in {} under epoch {}", self.name, entry.epoch);
            self.propose(ctx, what, entry, None);
            return;
        }
        self.fail(ctx, entry, saga, &format!("{target}: {why}"));
    }

    /// Records that the candidate was abandoned. If it may have become a master, it is demoted as soon as it is seen.
    pub(super) fn note_attempt(
        &self,
        entry: &mut GroupEntry,
        saga: &mut Saga,
        changed: bool,
        reason: String,
    ) {
        let (addr, epoch) = (saga.target.clone(), self.record.epoch);
        if changed && let Some(known) = entry.instances.get_mut(&addr) {
            known.abandoned = Some(epoch);
        }
        saga.attempts.push(Attempt { addr, epoch, changed, reason });
    }

    /// A recorded master that came back while its candidates failed is verified: no other instance is promoted, and any that
    /// was already promoted is demoted.
    fn recorded_serves(&self) -> bool {
        !self.reign.is_emptied() && self.watches.current_master(&self.record.master).is_some()
    }

    /// Every candidate was tried: the group is halted when anything may have been changed.
    pub(super) fn fail(&mut self, ctx: &Leading<'_>, mut entry: GroupEntry, saga: Saga, why: &str) {
        let changed = saga.attempts.iter().any(|attempt| attempt.changed);
        let mut history = saga.history;
        history.outcome = Outcome::Failed;
        history.finished_at = Some(ctx.now);
        let master = self.record.master.clone();
        history.reason =
            format!("{}; no candidate could be verified as the new master: {why}", history.reason);
        entry.saga = None;
        let retry = match self.policy.on_failed_failover {
            OnFailedFailover::Halt => false,
            OnFailedFailover::Retry => true,
        };
        if changed && !retry && !self.recorded_serves() {
            entry.status = Status::Halted {
                reason: format!(
                    "the failover of {master} failed, and may have changed a server ({why}); check which instance is the \
                     master, then resume the group"
                ),
                at: ctx.now,
            };
        } else {
            let wait = self.brakes.wait_after_failure(changed, &self.policy);
            let next = format!("next attempt in {} s", wait.as_secs_f64());
            if !self.recorded_serves() {
                history.reason += &format!("; {next}");
            }
            let why = format!(
                "the last failover failed ({why}); {next}, or when another replica can be promoted"
            );
            self.brakes.hold(ctx.now + wait, why, saga.attempts);
        }
        self.propose(ctx, format!("the failover of {} failed", self.name), entry, Some(history));
    }
}
