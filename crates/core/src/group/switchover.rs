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
use crate::group::commands::{Owner, Sent, SwitchStep};
use crate::group::death::SeenDeath;
use crate::group::{Context, Group, Leading};
use crate::mutation::Mutation;
use crate::record::{GroupEntry, Outcome, Phase, Saga, Status};
use crate::time::Time;

mod catch_up;
mod takeover;
mod undo;

use catch_up::{CatchUp, WritePause};

/// How often the pause between two attempts to give the old master its clients back doubles: 50 ms become 1.6 s.
const UNDO_DOUBLINGS_MAX: u32 = 5;

/// A switchover that this node drives, if there is one.
#[derive(Debug, Default)]
pub(super) struct Switchover(Option<Box<Switching>>);

impl Switchover {
    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// The next timeout of the switchover.
    pub(super) fn wake(&self) -> Option<Time> {
        self.0.as_ref().map(|switching| switching.wake)
    }
}

/// What the leader that drives a switchover knows of it.
#[derive(Debug, Default)]
struct Switching {
    epoch: u64,
    /// Decided here, under this leadership, so that no other node sent anything.
    mine: bool,
    /// Roles that were read before this time are ignored.
    since: Time,
    /// When the pause must be over.
    deadline: Time,
    /// Nothing is sent before this moment, after something did not work.
    retry_at: Time,
    /// The number of consecutive failed commands to put the old master back into service.
    failures: u32,
    /// When to look again without a new event.
    wake: Time,
    pause: WritePause,
    /// Why it is undone.
    abort_reason: Option<String>,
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

impl Switching {
    fn new(now: Time, age: Duration, epoch: u64, mine: bool, saga: &Saga) -> Self {
        // The record's times may be from another leader's clock, so only their difference is used.
        let deadline = saga.deadline.unwrap_or(saga.history.started_at);
        let span = deadline.since(saga.history.started_at);
        Self {
            epoch,
            mine,
            since: now,
            deadline: now + span.saturating_sub(age),
            retry_at: now,
            wake: now,
            may_promote: !mine,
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
}

impl Group {
    /// How long to wait after a proposal that was lost; clients wait meanwhile when there is a switchover.
    pub(super) fn pause_after_loss(&self) -> Duration {
        match self.lead.switchover.is_open() {
            true => self.policy.corroboration_timeout / 4,
            false => self.policy.check_interval,
        }
    }

    /// Nothing more is to be done for a switchover.
    pub(super) fn end_switchover(&mut self) {
        self.lead.switchover.0 = None;
        self.commands.forget(Owner::is_switchover);
    }

    /// Continues an open switchover, including one that another leader began.
    pub(super) fn drive_switchover(&mut self, ctx: &Leading<'_>) {
        let Some(saga) = &self.record.saga else { return };
        let (phase, target, epoch) = (saga.phase, saga.target.clone(), self.record.epoch);
        let known = self.lead.switchover.0.take().filter(|known| known.epoch == epoch);
        let mut switching = known.unwrap_or_else(|| {
            self.commands.forget(Owner::is_switchover);
            let mine = self.lead.candidate.is_untold(epoch);
            Box::new(Switching::new(ctx.now, self.record.saga_age(ctx.now), epoch, mine, saga))
        });
        let s = &mut *switching;
        let patience = self.policy.command_timeout * 2;
        if let Some(sent) = self.commands.take_overdue(ctx.now, patience, Owner::is_switchover) {
            let unknown = CommandResult::Unknown("the command did not finish".to_owned());
            self.switched(ctx, s, &sent, &unknown);
        }
        match phase {
            Phase::Promoted => self.release(ctx, s),
            // First wait for the result of the pending command.
            Phase::Decided | Phase::Demoting | Phase::Undoing if self.awaits_switchover() => {}
            Phase::Decided => self.drive_pause(ctx, s, &target),
            Phase::Demoting => self.drive_demotion(ctx, s, &target),
            Phase::Undoing => self.drive_undoing(ctx, s),
        }
        let heartbeat = ctx.now + self.policy.promote_timeout / 10;
        s.wake = [s.retry_at, heartbeat]
            .into_iter()
            .filter(|at| *at > ctx.now)
            .min()
            .unwrap_or(heartbeat);
        self.lead.switchover.0 = Some(switching);
    }

    /// Whether a command of the switchover is in flight.
    fn awaits_switchover(&self) -> bool {
        self.commands.sent_at(Owner::is_switchover).is_some()
    }

    /// Writes are paused and the candidate is waited for; nothing else was changed.
    fn drive_pause(&mut self, ctx: &Leading<'_>, s: &mut Switching, target: &Addr) {
        if s.abort_reason.is_none() && ctx.now < s.retry_at {
            return;
        }
        match self.catch_up(ctx, s, target) {
            CatchUp::Wait => {}
            CatchUp::Ready => {
                let Some(mut saga) = self.record.saga_so_far() else { return };
                saga.phase = Phase::Demoting;
                let what = format!("{} is demoted for {target}", self.record.master);
                let entry = GroupEntry { saga: Some(saga), ..self.record.draft() };
                self.propose(ctx, what, entry, None);
            }
            CatchUp::Abort(why) => {
                s.abort(why);
                if self.ensure_released(ctx, s) {
                    self.close_undone(ctx, s, Outcome::Undone);
                }
            }
        }
    }

    /// Demotes the old master, and when that is known promotes the candidate.
    fn drive_demotion(&mut self, ctx: &Leading<'_>, s: &mut Switching, target: &Addr) {
        if let Some(why) = s.abort_reason.clone() {
            self.begin_undoing(ctx, s, why);
            return;
        }
        if ctx.now < s.retry_at {
            return;
        }
        let old = self.record.master.clone();
        if !s.mine || s.promotion_unknown.is_some() {
            // Another leader may have promoted it already.
            let since = s.promotion_unknown.unwrap_or(s.since);
            match self.watches.read_or_ask(target, ctx.now, since).cloned() {
                Some(facts) if facts.takes_writes() => {
                    self.take_over(ctx, s, (&old, target), &facts);
                    return;
                }
                Some(_) if s.promotion_unknown.is_none() => {}
                Some(_) => {
                    // The candidate was still a replica after the command, so resending is safe and necessary.
                    s.promotion_unknown = None;
                    s.retry_at = ctx.now + self.policy.corroboration_interval * 10;
                    return;
                }
                None => {
                    if self.is_gone(target) {
                        let why = format!(
                            "{target} became unreachable before it reported to be the master"
                        );
                        self.begin_undoing(ctx, s, why);
                    }
                    return;
                }
            }
        }
        if s.demoted.is_none() && !self.confirm_demotion(ctx, s, &old) {
            if s.demotion_unknown.is_none() && ctx.now >= s.retry_at {
                match self.catch_up(ctx, s, target) {
                    CatchUp::Wait => {}
                    CatchUp::Ready => self.send_demotion(ctx, target),
                    CatchUp::Abort(why) => self.begin_undoing(ctx, s, why),
                }
            }
            return;
        }
        self.drive_takeover(ctx, s, target);
    }

    fn send_demotion(&mut self, ctx: &Leading<'_>, target: &Addr) {
        let old = self.record.master.clone();
        let command = Command::Demote {
            master: target.clone(),
            master_run_id: self.run_id_of(ctx.now, target),
        };
        self.order(ctx, (&old, SwitchStep::Demote), command);
    }

    /// Whether the old master has certainly stopped accepting writes. Reads its role after a demotion with an unknown
    /// outcome, or one that another leader may have sent.
    fn confirm_demotion(&mut self, ctx: &Leading<'_>, s: &mut Switching, old: &Addr) -> bool {
        if self.policy.has(Mutation::SwitchoverUnfenced) {
            s.demoted.get_or_insert((ctx.now, s.pause.offset()));
            return true;
        }
        if s.mine && s.demotion_unknown.is_none() {
            return false;
        }
        let since = s.demotion_unknown.unwrap_or(s.since);
        match self.watches.read_or_ask(old, ctx.now, since).cloned() {
            Some(facts) => {
                if facts.takes_writes() {
                    if s.demotion_unknown.is_some() {
                        s.retry_at = ctx.now + self.policy.corroboration_interval * 10;
                    }
                    s.demotion_unknown = None;
                    return false;
                }
                self.note_demoted(ctx, s, old, facts.offset);
                true
            }
            None => {
                // No command is sent until the role of the old master is known.
                s.demotion_unknown = Some(since);
                let Some(SeenDeath { sign, .. }) = self.sees_dead(ctx.now) else { return false };
                let agreement = self.agreement(ctx, sign);
                if let Some(at) = agreement.again_at {
                    s.retry_at = at;
                }
                if agreement.missing.is_none() {
                    // The old master is dead, demoted or not. The candidate caught up with it while writes were paused.
                    s.demoted = Some((ctx.now, s.pause.offset()));
                }
                s.demoted.is_some()
            }
        }
    }

    fn note_demoted(&mut self, ctx: &Context<'_>, s: &mut Switching, old: &Addr, offset: u64) {
        self.record.note_step(ctx, "demoted", Some(old), Some(format!("at offset {offset}")));
        s.demoted = Some((ctx.now, offset));
    }

    /// A command of the switchover ended.
    pub(super) fn switchover_ended(
        &mut self,
        ctx: &Context<'_>,
        sent: &Sent,
        result: &CommandResult,
    ) {
        let Some(mut switching) = self.lead.switchover.0.take() else { return };
        self.switched(ctx, &mut switching, sent, result);
        self.lead.switchover.0 = Some(switching);
    }

    fn switched(
        &mut self,
        ctx: &Context<'_>,
        s: &mut Switching,
        sent: &Sent,
        result: &CommandResult,
    ) {
        let Sent { to: addr, owner: Owner::Switchover(order), .. } = sent else { return };
        let pause = self.policy.corroboration_interval * 50;
        let later = ctx.now + pause;
        match (order, result) {
            (SwitchStep::Pause, _) => {
                self.pause_ended(ctx, s, addr, result);
                if let CommandResult::NotSent(_) = result {
                    s.retry_at = later;
                }
            }
            (SwitchStep::Demote, CommandResult::Done { facts, .. }) if !facts.takes_writes() => {
                self.note_demoted(ctx, s, addr, facts.offset);
            }
            (SwitchStep::Demote, CommandResult::Done { .. } | CommandResult::Unknown(_)) => {
                s.demotion_unknown = Some(ctx.now);
            }
            (SwitchStep::Demote, CommandResult::Refused(why)) => {
                s.abort(format!("{addr} could not be demoted: {why}"));
            }
            (SwitchStep::Promote, CommandResult::Done { warnings, .. }) => {
                // Use the role that was read with the command, unless this node was paused since.
                let lately = ctx.now - self.policy.testimony_age_max;
                s.promotion_unknown = Some(sent.at.max(lately));
                s.may_promote = true;
                self.warn(ctx.now, addr, warnings);
            }
            (SwitchStep::Promote, CommandResult::Unknown(_)) => {
                s.promotion_unknown = Some(ctx.now);
                s.may_promote = true;
            }
            (SwitchStep::Promote, CommandResult::Refused(why)) => {
                s.abort(format!("{addr} could not be promoted: {why}"));
            }
            (SwitchStep::Restore, CommandResult::Done { facts, .. }) if facts.takes_writes() => {
                s.restored = true;
                s.failures = 0;
            }
            (SwitchStep::Unpause, CommandResult::Done { .. }) => {
                s.pause.note_released();
                self.record.note_step(ctx, "write_resumed", Some(addr), None);
            }
            (SwitchStep::Demote | SwitchStep::Promote, CommandResult::NotSent(_)) => {
                s.retry_at = later;
            }
            (SwitchStep::Restore | SwitchStep::Unpause, _) => {
                // Writes wait, so the first attempts follow each other quickly. Later ones need longer pauses.
                s.retry_at = ctx.now + pause * 2_u32.pow(s.failures.min(UNDO_DOUBLINGS_MAX));
                s.failures += 1;
            }
        }
    }

    fn order(&mut self, ctx: &Leading<'_>, (addr, order): (&Addr, SwitchStep), command: Command) {
        self.command(ctx, addr, command, Owner::Switchover(order));
    }

    fn ask_soon(&mut self, ctx: &Context<'_>, addr: &Addr) {
        let at = ctx.now + self.policy.corroboration_interval;
        self.watches.ask(addr, at, ctx.now);
    }

    /// Whether an instance is down for this node.
    fn is_gone(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_none_or(|watch| watch.death().is_some())
    }
}
