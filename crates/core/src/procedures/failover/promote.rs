//! Promoting the elected candidate, and giving it up: a time-out is *unknown*, never *failed*.

use std::time::Duration;

use super::{Candidate, Failover, Stage};
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::contest::Contest;
use crate::knowledge::elect::{IS_FLUSHED, elect, elect_successor, is_ahead};
use crate::mutation::Mutation;
use crate::plan::commands::Owner;
use crate::plan::{Orders, Plan};
use crate::policy::{OnFailedFailover, Policy};
use crate::record::{Attempt, GroupEntry, Outcome, Saga, Status};
use crate::time::Time;
use crate::view::Death;
use crate::watch::Watch;

/// How long a candidate may be silent because of its promotion. It saves its role on a disk that can be slow, and Valkey needs up
/// to 10 s to give up a stalled copy.
const BLOCKED_MAX: Duration = Duration::from_secs(11);

/// How far the promotion of a candidate is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Promotion {
    /// The promotion was found half done, and the role of the candidate is being read.
    Unread { since: Time },
    /// The candidate was told to become the master; since `unknown_at` it may be one.
    Sent { since: Time, unknown_at: Option<Time> },
}

impl Promotion {
    /// The deadline for a candidate. A command in flight completes or times out shortly, and may still succeed until then.
    fn deadline(self, policy: &Policy, orders: &Orders) -> Time {
        let (Self::Unread { since } | Self::Sent { since, .. }) = self;
        let grace = if is_in_flight(orders) { policy.result_timeout() } else { Duration::ZERO };
        since + policy.promote_timeout + grace
    }

    pub(super) fn exclude_stall(&mut self, now: Time, stalled: Duration) {
        let (Self::Unread { since } | Self::Sent { since, .. }) = self;
        *since = (*since + stalled).min(now);
    }
}

impl Failover {
    /// The failover is committed: sends the promotion, reads its outcome, and sends it again while that is safe.
    pub(crate) fn promote(&mut self, plan: &mut Plan<'_>, saga: &Saga) {
        self.advance_promotion(plan, saga);
        if let Stage::Promoting(promotion) = self.stage {
            let deadline = promotion.deadline(&plan.see.policy, plan);
            // The key count of a candidate that has obeyed is awaited beyond the deadline.
            plan.waits_until(deadline);
        }
    }

    fn advance_promotion(&mut self, plan: &mut Plan<'_>, saga: &Saga) {
        let (see, target) = (plan.see, &saga.target);
        let Stage::Promoting(sent @ Promotion::Sent { since, unknown_at }) = self.stage else {
            if self.resolve_earlier_promotion(plan, saga)
                && !plan.awaits_relayed_follow(target)
                && self.confirm_death(plan, saga)
                && self.confirm_data(plan, saga)
            {
                plan.note_step("promote_sent", target, None);
                self.send_promotion(
                    plan,
                    target,
                    Promotion::Sent { since: see.now, unknown_at: None },
                );
            }
            return;
        };
        let may_repeat = !is_in_flight(plan)
            && see.now < since + see.policy.promote_timeout
            && (saga.forced || needs_successor(see));
        // A candidate that stays a replica would otherwise be told as fast as it answers.
        let repeat_at = unknown_at.unwrap_or(since) + see.policy.resend_pause();
        match unknown_at.and_then(|at| plan.read_anywhere(target, at)) {
            Some(facts) if facts.takes_writes() => self.promoted(plan, target, facts),
            Some(_) if may_repeat && see.now < repeat_at => plan.wake_at(repeat_at),
            // The candidate was still a replica after the command, so resending is safe and necessary.
            Some(_) if may_repeat => {
                self.send_promotion(
                    plan,
                    target,
                    Promotion::Sent { since, unknown_at: Some(see.now) },
                );
            }
            _ if see.now < sent.deadline(&see.policy, plan) => {}
            // Only the wait begins again, and the command in flight is still awaited.
            _ if is_worth_waiting(see, saga) => self.change_sent(|since, _| *since = see.now),
            _ => {
                self.abandon(
                    plan,
                    true,
                    "it did not confirm in time that it is the master".to_owned(),
                );
            }
        }
    }

    /// A promotion that this leadership did not begin may have happened already, or may be about to. So the candidate is read
    /// first, and recorded if it is the master, or given up if it stays silent. Returns whether it is certainly a replica.
    fn resolve_earlier_promotion(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> bool {
        let (see, target) = (plan.see, &saga.target);
        if self.candidate != Candidate::Unknown {
            return true;
        }
        let since = self.reading_since().unwrap_or_else(|| {
            self.read_candidate_again(plan);
            plan.ask_replicas(see.now);
            see.now
        });
        match plan.read_anywhere(target, since) {
            Some(facts) if facts.takes_writes() || see.policy.has(Mutation::ResumedBlindly) => {
                self.promoted(plan, target, facts);
            }
            Some(_) => {
                self.candidate.note_replica();
                self.stop(plan);
                return true;
            }
            None if see.now < since + see.policy.promote_timeout => {}
            None if is_worth_waiting(see, saga) => self.read_candidate_again(plan),
            None => {
                let ms = see.policy.promote_timeout.as_millis();
                let why = format!(
                    "another leader may have promoted it, and it did not answer within {ms} ms"
                );
                self.abandon(plan, true, why);
            }
        }
        false
    }

    /// Since when the role of the candidate is being read.
    fn reading_since(&self) -> Option<Time> {
        if let Stage::Promoting(Promotion::Unread { since }) = self.stage {
            Some(since)
        } else {
            None
        }
    }

    fn read_candidate_again(&mut self, plan: &mut Plan<'_>) {
        let since = plan.see.now;
        self.enter(plan, Stage::Promoting(Promotion::Unread { since }));
    }

    fn send_promotion(&mut self, plan: &mut Plan<'_>, target: &Addr, sent: Promotion) {
        let see = plan.see;
        self.enter(plan, Stage::Promoting(sent));
        let run_id = see.record.target_process().filter(|_| !see.policy.has(Mutation::AnyProcess));
        let promote =
            see.promote_command(target, run_id.cloned(), see.record.offset_elected(target));
        plan.command(target, promote, Owner::Failover);
    }

    fn change_sent(&mut self, change: impl FnOnce(&mut Time, &mut Option<Time>)) {
        if let Stage::Promoting(Promotion::Sent { since, unknown_at }) = &mut self.stage {
            change(since, unknown_at);
        }
    }

    /// The command of a promotion ended.
    pub(crate) fn promotion_ended(&mut self, plan: &mut Plan<'_>, result: CommandResult) {
        let see = plan.see;
        let Some(target) = see.record.target() else { return };
        match result {
            CommandResult::Done { facts, warnings } => {
                self.note_maybe_promoted(see.now);
                plan.publish_warnings(target, &warnings);
                // Facts from before this node stalled are outdated, so the candidate is read again.
                if facts.takes_writes()
                    && see.now.since(facts.asked_at) <= see.policy.testimony_age_max
                {
                    self.promoted(plan, target, &facts);
                }
            }
            CommandResult::Unknown(why) if see.policy.has(Mutation::UnknownIsRefused) => {
                self.abandon(plan, false, why);
            }
            CommandResult::Unknown(_) if see.policy.has(Mutation::UnknownIsDone) => {
                if let Some(facts) = see.facts_of(target) {
                    self.promoted(plan, target, facts);
                }
            }
            CommandResult::Unknown(_) => self.note_maybe_promoted(see.now),
            CommandResult::NotSent(why) => {
                // The candidate is not at fault, so keep it: another candidate may have less data.
                self.candidate.note_unsent();
                plan.block_after_unsent(&why);
                self.stop(plan);
            }
            // This command changed nothing, but an earlier command of the same promotion may have happened: unknown, or done
            // and not recorded, or sent by another leader.
            CommandResult::Refused(why) => {
                self.abandon(plan, self.candidate.may_be_promoted(), why);
            }
        }
    }

    /// The candidate may be the master from now on: its role has to be read.
    fn note_maybe_promoted(&mut self, now: Time) {
        self.candidate.forget();
        self.change_sent(|_, unknown_at| *unknown_at = Some(now));
    }

    /// The candidate was seen to be master: records it, or gives it up.
    fn promoted(&mut self, plan: &mut Plan<'_>, target: &Addr, facts: &Facts) {
        let result = match has_deleted_data(plan, target, facts) {
            None => return,
            Some(true) => Err(format!("it {IS_FLUSHED}")),
            Some(false) => plan.propose_new_master(target, facts),
        };
        if let Err(why) = result {
            self.abandon(plan, true, why);
        }
    }

    /// Gives the candidate up, and decides for the next one under a new epoch, or ends the failover.
    pub(super) fn abandon(&mut self, plan: &mut Plan<'_>, may_be_master: bool, why: String) {
        let see = plan.see;
        let Some(open) = &see.record.saga else { return };
        let (target, mut saga, mut entry) = (&open.target, open.clone(), see.record.draft());
        note_attempt(&mut entry, &mut saga, may_be_master, why.clone());
        // By this node's own clock, because the record's times may be another leader's. If the master is not dead but has
        // become a replica, the time of the last probe is the earliest reference.
        let first_sign =
            see.sees_dead().map(|seen| seen.first_sign).or(self.reading_since()).unwrap_or(see.now);
        let untried = Contest { tried: &saga.attempts, ..see.contest(Some(first_sign)) };
        let election = elect_successor(&Contest { read_after: Some(first_sign), ..untried });
        // A master that has never answered may have a successor already, so only the operator can choose.
        let goes_on = see.record.confirmed && !is_master_back(see);
        let has_unasked = || elect_successor(&untried).chosen.is_some();
        if goes_on && election.chosen.is_none() && has_unasked() {
            // Another replica may be able to take over, and was not asked since the master died, as far as this node knows:
            // this node has just become the leader, or has stalled. The candidate is tried once more meanwhile.
            if may_be_master {
                self.candidate.forget();
                self.read_candidate_again(plan);
            } else {
                self.stop(plan);
            }
            plan.ask_replicas(see.now);
            // A candidate that refuses does so at once, and would keep refusing until the others have answered.
            return plan.block_briefly(format!(
                "{target} was not promoted ({why}); asking the other replicas"
            ));
        }
        plan.note_step("failed", target, Some(why.clone()));
        saga.history = plan.saga().map_or(saga.history, |saga| saga.history);
        let Some(next) = election.chosen.filter(|_| goes_on) else {
            return self.fail(plan, entry, saga, &format!("{target}: {why}"));
        };
        entry.epoch += u64::from(!see.policy.has(Mutation::EpochKept));
        let what =
            format!("{next} instead of {target} in {} under epoch {}", see.name, entry.epoch);
        saga.history.epoch = entry.epoch;
        saga.history.ranking = election.ranking;
        saga.history.bytes_possibly_lost = election.behind_bytes.max(lost_with(see, open, &next));
        (saga.target_run_id, saga.target) = (see.run_id_of(&next), next);
        plan.propose(what, GroupEntry { saga: Some(saga), ..entry }, None);
    }

    /// Every candidate was tried: the group is halted when anything may have been changed.
    pub(super) fn fail(
        &mut self,
        plan: &mut Plan<'_>,
        mut entry: GroupEntry,
        saga: Saga,
        why: &str,
    ) {
        let see = plan.see;
        let changed = may_have_changed(&saga);
        let mut history = saga.history.ended(see.now, Outcome::Failed);
        history.add_reason(&format!("no candidate could be verified as the new master: {why}"));
        entry.saga = None;
        if changed
            && see.policy.on_failed_failover == OnFailedFailover::Halt
            && !is_master_back(see)
        {
            let reason = format!(
                "the failover of {} failed, and may have changed a server ({why}); check which instance is the master, then \
                 resume the group",
                entry.master
            );
            entry.status = Status::Halted { reason, at: see.now };
        } else {
            let wait = self.hold.wait_after_failure(changed, see);
            if see.record.confirmed && !is_master_back(see) {
                history.add_reason(&format!("next attempt in {} s", wait.as_secs_f64()));
            }
            let next = see.now + wait;
            let why = format!(
                "the last failover failed ({why}); the next attempt is at {next}, when another replica can be promoted, or \
                 when a failover is requested"
            );
            self.hold.begin(next, why, saga.attempts);
        }
        plan.propose(format!("the failover of {} failed", see.name), entry, Some(history));
    }
}

/// Records that the candidate was abandoned. If it may have become a master, it is demoted as soon as it is seen.
pub(super) fn note_attempt(
    entry: &mut GroupEntry,
    saga: &mut Saga,
    may_be_master: bool,
    reason: String,
) {
    let (addr, epoch) = (saga.target.clone(), entry.epoch);
    if may_be_master {
        entry.edit(&addr, |known| known.abandoned = Some(epoch));
    }
    saga.attempts.push(Attempt { addr, epoch, changed: may_be_master, reason });
}

/// Whether a candidate that was abandoned may have become a master.
pub(super) fn may_have_changed(saga: &Saga) -> bool {
    saga.attempts.iter().any(|attempt| attempt.changed)
}

/// Whether the candidate with these facts is empty; `None` while its keys are counted. A full copy that its master began right
/// before it died can empty it after it was read for the election.
pub(super) fn has_deleted_data(plan: &mut Plan<'_>, target: &Addr, facts: &Facts) -> Option<bool> {
    let see = plan.see;
    let is_suspect = facts.lacks_backlog()
        && facts.run_id.as_ref() == see.record.target_process()
        && see.record.promotion().is_some_and(|saga| !saga.forced)
        && see.watches.keys_counted_at(target).is_some()
        && see.watches.keys_now(&see.record.master) != Some(0);
    if is_suspect && facts.keys.is_none() && plan.awaits_count(target, Time::ZERO) {
        return None;
    }
    Some(is_suspect && facts.keys.or(see.watches.keys_now(target)) == Some(0))
}

fn is_in_flight(orders: &Orders) -> bool {
    orders.commands.is_pending(|owner| owner == Owner::Failover)
}

/// Whether a slow candidate is kept. A failover that ends without a master needs a person, and one to a replica with less data
/// loses writes: both cost more than the wait.
fn is_worth_waiting(see: &See<'_>, saga: &Saga) -> bool {
    if !(needs_successor(see) && see.has_time_left()) {
        return false;
    }
    let (target, watch) = (&saga.target, see.watches.get(&saga.target));
    let rest =
        Contest { tried: &saga.attempts, left_out: &[target], ..see.contest_since_trouble() };
    let silence = see.now.since(watch.and_then(Watch::last_reply).unwrap_or(Time::ZERO));
    let may_be_blocked = (see.policy.promote_timeout / 2..BLOCKED_MAX).contains(&silence);
    match elect(&rest).chosen {
        // The next one copies a master without data within seconds.
        Some(_) if see.unsettled_restart().is_some() => false,
        // The next one would block too.
        _ if may_be_blocked && watch.is_some_and(Watch::may_be_ending_copy) => true,
        Some(next) => may_be_blocked && see.is_up(target) && is_ahead(&rest, target, &next),
        None => {
            see.is_up(target) || may_be_blocked && watch.and_then(Watch::death) == Some(Death::Hung)
        }
    }
}

/// How many bytes are lost if `next` replaces the candidate, which has at least as many; `None` if no loss is known.
fn lost_with(see: &See<'_>, saga: &Saga, next: &Addr) -> Option<u64> {
    let (had, has) = (see.facts_of(&saga.target)?, see.facts_of(next)?);
    let lead = see.manners().possibly_written(had.offset.checked_sub(has.offset)?);
    let lost = lead + saga.history.bytes_possibly_lost.unwrap_or(0);
    (had.replication_id == has.replication_id && lost > 0).then_some(lost)
}

/// Whether the recorded master still has to be replaced. If it is back with its data, a promotion would discard its new writes.
fn needs_successor(see: &See<'_>) -> bool {
    !is_master_back(see) || see.unsettled_restart().is_some()
}

/// Whether the recorded master came back with its data while its candidates failed. Then no other instance is promoted, and
/// any that was already promoted is demoted.
pub(super) fn is_master_back(see: &See<'_>) -> bool {
    let serves_here = see.watches.current_master(&see.record.master).is_some()
        && see.reign.isolated_since().is_none();
    !see.reign.is_emptied() && (serves_here || see.master_serves_others(see.decided_at()))
}
