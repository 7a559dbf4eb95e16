//! Replacing a healthy master: pause its writes, wait until the candidate has everything, demote the old master, promote
//! the candidate.
//!
//! The demotion comes first and is the fence: from then on no server accepts writes until the candidate does. The pause
//! only bridges the time, so that clients wait instead of being refused, and so that the candidate can catch up. Before the
//! demotion is sent, every doubt undoes the switchover. After it the switchover is completed, and undone only when the
//! candidate certainly did not become the master. The promotion waits for the reply to the demotion, since two connections
//! are read in any order.
//!
//! What is decided is in the record ([`Phase`]). The next leader finds out the rest again: it repeats the pause, and reads
//! the roles before it changes one.

use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::knowledge::See;
use crate::mutation::Mutation;
use crate::plan::commands::{Owner, Sent, SwitchStep};
use crate::plan::{Orders, Plan};
use crate::record::{GroupEntry, Phase, Saga};
use crate::time::Time;

mod catch_up;
mod takeover;
mod undo;

use catch_up::WritePause;
use undo::End;

/// How often the pause between two attempts to give the old master its clients back doubles: 50 ms become 1.6 s.
const UNDO_DOUBLINGS_MAX: u32 = 5;

/// The replacement of a healthy master. Its state lasts through all its proposals.
#[derive(Debug, Default)]
pub(crate) struct Switchover {
    /// This leader decided the present epoch, so no other node has sent anything in it.
    decided_here: bool,
    open: Option<Box<SwitchoverState>>,
}

impl Switchover {
    /// The record has a new epoch, which this leader or another one decided.
    pub(crate) fn decided(&mut self, here: bool) {
        self.decided_here = here;
    }

    /// The record has no open change any more.
    pub(crate) fn end(&mut self, orders: &mut Orders) {
        self.open = None;
        orders.commands.forget(is_for_switchover);
    }

    /// This node stalled, and could not read any role meanwhile.
    pub(crate) fn exclude_stall(&mut self, stalled: Duration) {
        if let Some(state) = &mut self.open {
            state.gives_up_at = state.gives_up_at + stalled;
        }
    }

    /// Continues an open switchover, including one that another leader began.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>, saga: &Saga) {
        let see = plan.see;
        let epoch = see.record.epoch;
        self.open.take_if(|state| state.epoch != epoch);
        let state = self.open.get_or_insert_with(|| {
            plan.commands.forget(is_for_switchover);
            Box::new(SwitchoverState::new(see, saga, self.decided_here))
        });
        if let Some(sent) = plan.take_overdue(is_for_switchover) {
            state.command_ended(
                plan,
                &sent,
                &CommandResult::Unknown("the command did not finish".to_owned()),
            );
        }
        match saga.phase {
            // First wait for the result of the pending command.
            _ if plan.commands.is_pending(is_for_switchover) => {}
            Phase::Decided => state.pause(plan, &saga.target),
            Phase::Demoting => state.demote(plan, &saga.target),
            Phase::Promoted => state.release(plan, &saga.history.old_master),
            Phase::Undoing => state.undo(plan),
        }
        if state.epoch != epoch {
            // It is undone under a new epoch. If that proposal is lost, the results of the commands have to be read again.
            self.decided_here = false;
        }
        plan.wake_at(see.now + see.policy.promote_timeout / 10);
        if state.retry_at > see.now {
            plan.wake_at(state.retry_at);
        }
    }

    /// A command of the switchover ended.
    pub(crate) fn command_ended(
        &mut self,
        plan: &mut Plan<'_>,
        sent: &Sent,
        result: &CommandResult,
    ) {
        if let Some(state) = &mut self.open {
            state.command_ended(plan, sent, result);
        }
    }
}

/// What the leader that drives a switchover knows of it.
#[derive(Debug, Default)]
struct SwitchoverState {
    epoch: u64,
    /// Decided here, under this leadership, so that no other node sent anything.
    is_decided_here: bool,
    /// Roles that were read before this time are ignored.
    since: Time,
    /// When the pause must be over.
    deadline: Time,
    /// The end of the wait for a role that cannot be read, or of the attempts to restore the old master.
    gives_up_at: Time,
    /// These attempts have begun.
    is_undoing: bool,
    /// Nothing is sent before this moment, after something did not work.
    retry_at: Time,
    /// The number of consecutive failed commands to put the old master back into service.
    failures: u32,
    pause: WritePause,
    /// Why it is undone.
    abort_reason: Option<String>,
    /// No demotion has reached the old master, and none can still reach it.
    is_untouched: bool,
    /// Since when the demotion may have happened. Only a role that was read later tells.
    demotion_unknown: Option<Time>,
    /// The time and offset at which the old master was demoted.
    demoted: Option<(Time, u64)>,
    /// Since when the promotion may have happened.
    promotion_unknown: Option<Time>,
    /// A promotion of the candidate may still happen.
    may_promote: bool,
    /// The old master was made a master again.
    restored: bool,
}

impl SwitchoverState {
    fn new(see: &See<'_>, saga: &Saga, is_decided_here: bool) -> Self {
        // The record's times may be from another leader's clock, so only their difference is used.
        let span = saga.deadline.map_or(Duration::ZERO, |at| at.since(saga.history.started_at));
        let deadline = see.now + span.saturating_sub(see.record.saga_age(see.now));
        Self {
            epoch: see.record.epoch,
            is_decided_here,
            since: see.now,
            deadline,
            gives_up_at: deadline + see.policy.failover_timeout,
            is_untouched: is_decided_here,
            may_promote: !is_decided_here,
            ..Self::default()
        }
    }

    /// Marks the switchover to be undone. The first reason is kept.
    fn abort(&mut self, why: String) {
        self.abort_reason.get_or_insert(why);
    }

    /// Keeps this state valid when the undoing takes a new epoch.
    fn continue_under(&mut self, epoch: u64) {
        self.epoch = epoch;
    }

    /// No server accepts writes, so the undoing gets its full time, however long the steps before have taken.
    fn note_undoing(&mut self, see: &See<'_>) {
        if !std::mem::replace(&mut self.is_undoing, true) {
            self.gives_up_at = self.gives_up_at.max(see.now + see.policy.failover_timeout);
        }
    }

    /// Writes are paused and the candidate is waited for; nothing else was changed.
    fn pause(&mut self, plan: &mut Plan<'_>, target: &Addr) {
        let see = plan.see;
        if self.abort_reason.is_none() && see.now < self.retry_at {
            return;
        }
        match self.catch_up(plan, target) {
            Ok(false) => {}
            Ok(true) => {
                let saga = plan.saga().map(|saga| Saga { phase: Phase::Demoting, ..saga });
                let what = format!("{} is demoted for {target}", see.record.master);
                plan.propose(what, GroupEntry { saga, ..see.record.draft() }, None);
            }
            Err(why) => {
                self.abort(why);
                if self.ensure_released(plan) {
                    self.close(plan, End::Undone);
                }
            }
        }
    }

    /// Demotes the old master, and when that is known promotes the candidate.
    fn demote(&mut self, plan: &mut Plan<'_>, target: &Addr) {
        let see = plan.see;
        if let Some(why) = self.abort_reason.clone() {
            return self.begin_undoing(plan, target, why);
        }
        if see.now < self.retry_at {
            return;
        }
        // This leader or another one may have promoted it already.
        if let Some(since) =
            self.promotion_unknown.or((!self.is_decided_here).then_some(self.since))
        {
            match plan.read(target, since) {
                Some(facts) if facts.takes_writes() => {
                    return self.record_new_master(plan, target, facts);
                }
                // The candidate was still a replica after the command, so resending is safe and necessary.
                Some(_) if self.promotion_unknown.take().is_some() => return self.retry_soon(see),
                Some(_) => {}
                None if is_down(see, target) => {
                    let why =
                        format!("{target} became unreachable before it answered as the master");
                    return self.begin_undoing(plan, target, why);
                }
                None => return self.give_up_when_due(plan, target),
            }
        }
        if self.confirm_demotion(plan) {
            self.promote(plan, target);
        } else if self.may_demote(see) {
            match self.catch_up(plan, target) {
                Ok(false) => {}
                Ok(true) => send_demotion(plan, target),
                Err(why) => self.begin_undoing(plan, target, why),
            }
        } else if self.demotion_unknown.is_some() {
            self.give_up_when_due(plan, &see.record.master);
        }
    }

    /// Ends the wait for the role of an instance. Either of the two may be the master, so a person has to look.
    fn give_up_when_due(&self, plan: &mut Plan<'_>, unread: &Addr) {
        if plan.see.now >= self.gives_up_at {
            self.close(plan, End::Halted(format!("the role of {unread} could not be read")));
        }
    }

    /// No demotion is sent while the role of the old master is unknown.
    fn may_demote(&self, see: &See<'_>) -> bool {
        self.demotion_unknown.is_none() && see.now >= self.retry_at
    }

    fn retry_soon(&mut self, see: &See<'_>) {
        self.retry_at = see.now + see.policy.resend_pause();
    }

    /// Whether the old master has certainly stopped accepting writes. Reads its role after a demotion with an unknown
    /// outcome, or one that another leader may have sent.
    fn confirm_demotion(&mut self, plan: &mut Plan<'_>) -> bool {
        let see = plan.see;
        if see.policy.has(Mutation::SwitchoverUnfenced) {
            self.demoted.get_or_insert((see.now, self.pause.offset()));
        }
        let since = self.demotion_unknown.or((!self.is_decided_here).then_some(self.since));
        let Some(since) = since.filter(|_| self.demoted.is_none()) else {
            return self.demoted.is_some();
        };
        match plan.read_anywhere(&see.record.master, since) {
            Some(facts) if !facts.takes_writes() => self.note_demoted(plan, facts.offset),
            Some(_) if self.demotion_unknown.take().is_some() => self.retry_soon(see),
            Some(_) => {}
            None => {
                self.demotion_unknown = Some(since);
                let Some(seen) = see.sees_dead() else { return false };
                let votes = plan.count_votes(seen.first_sign);
                self.retry_at = votes.again_at.unwrap_or(self.retry_at);
                // The old master is dead, demoted or not. The candidate caught up with it while writes were paused.
                self.demoted =
                    votes.why_no_quorum.is_none().then_some((see.now, self.pause.offset()));
            }
        }
        self.demoted.is_some()
    }

    fn note_demoted(&mut self, plan: &mut Plan<'_>, offset: u64) {
        plan.note_step("demoted", &plan.see.record.master, Some(format!("at offset {offset}")));
        self.demoted = Some((plan.see.now, offset));
    }

    fn command_ended(&mut self, plan: &mut Plan<'_>, sent: &Sent, result: &CommandResult) {
        use CommandResult::{Done, NotSent, Refused, Unknown};
        use SwitchStep::{Demote, Pause, Promote, Restore, Unpause};
        let Sent { to: addr, owner: Owner::Switchover(step), .. } = sent else { return };
        let (now, pause) = (plan.see.now, plan.see.policy.corroboration_interval * 50);
        self.is_untouched &= !matches!((step, result), (Demote, Done { .. } | Unknown(_)));
        match (step, result) {
            (Pause, _) => self.pause_ended(plan, addr, result),
            (Demote, Done { facts, .. }) if !facts.takes_writes() => {
                self.note_demoted(plan, facts.offset);
            }
            (Demote, Done { .. } | Unknown(_)) => self.demotion_unknown = Some(now),
            (Demote, Refused(why)) => self.abort(format!("{addr} could not be demoted: {why}")),
            (Promote, Done { warnings, .. }) => {
                // Use the role that was read with the command, unless this node stalled since.
                let since = sent.at.max(now - plan.see.policy.testimony_age_max);
                (self.promotion_unknown, self.may_promote) = (Some(since), true);
                plan.publish_warnings(addr, warnings);
            }
            (Promote, Unknown(_)) => (self.promotion_unknown, self.may_promote) = (Some(now), true),
            (Promote, Refused(why)) => self.abort(format!("{addr} could not be promoted: {why}")),
            (Demote | Promote, NotSent(_)) => {}
            (Restore, Done { facts, .. }) if facts.takes_writes() => {
                (self.restored, self.failures) = (true, 0);
            }
            // It refuses every change of role, for example by an ACL.
            (Restore, Refused(_))
                if self.is_untouched && plan.see.watches.current_master(addr).is_some() =>
            {
                self.restored = true;
            }
            (Unpause, Done { .. }) => {
                self.pause.note_released();
                plan.note_step("write_resumed", addr, None);
            }
            // The replicas wait too, or the change could be closed before the next attempt.
            (Unpause, NotSent(why)) if plan.see.record.promoted().is_some() => {
                self.pause.note_unreleased();
                plan.block_after_unsent(why);
            }
            (Restore | Unpause, _) => {
                if let (Restore, Refused(why) | Unknown(why), 0) = (step, result, self.failures) {
                    let sentence = format!(
                        "the switchover is being undone, but {addr} could not be made a master again: {why}; this is retried"
                    );
                    plan.warn(addr, sentence);
                }
                // Writes wait, so the first attempts follow each other quickly. Later ones need longer pauses.
                self.retry_at = now + pause * 2_u32.pow(self.failures.min(UNDO_DOUBLINGS_MAX));
                self.failures += 1;
            }
        }
        if let (Pause | Demote | Promote, NotSent(_)) = (step, result) {
            self.retry_at = now + pause;
        }
    }
}

fn is_for_switchover(owner: Owner) -> bool {
    matches!(owner, Owner::Switchover(_))
}

/// Sends a command to the old master, but never to another server that has got its address.
fn command_old_master(plan: &mut Plan<'_>, step: SwitchStep, command: Command) {
    let see = plan.see;
    if let Some(old) = see.record.switched_from().filter(|old| !see.is_unrelated(old)) {
        plan.command(old, command, Owner::Switchover(step));
    }
}

fn send_demotion(plan: &mut Plan<'_>, target: &Addr) {
    let (record, master_run_id) = (&plan.see.record, plan.see.run_id_of(target));
    let master = record.address_for(&record.master, target).unwrap_or_else(|| target.clone());
    command_old_master(plan, SwitchStep::Demote, Command::Demote { master, master_run_id });
}

fn ask_soon(plan: &mut Plan<'_>, addr: &Addr) {
    plan.ask_at(addr, plan.see.now + plan.see.policy.corroboration_interval, plan.see.now);
}

/// Whether the process of the old master has ended. The server that has its address now may belong to others.
fn is_old_master_gone(see: &See<'_>) -> bool {
    is_down(see, &see.record.master) || see.is_unrelated(&see.record.master)
}

/// Whether an instance is down for this node.
fn is_down(see: &See<'_>, addr: &Addr) -> bool {
    see.watches.get(addr).is_none_or(|watch| watch.death().is_some())
}
