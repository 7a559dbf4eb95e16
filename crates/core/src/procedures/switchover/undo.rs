//! Undoing a switchover: the old master is the master again, and accepts writes.

use super::{SwitchoverState, command_old_master, is_down, is_old_master_gone};
use crate::addr::Addr;
use crate::plan::Plan;
use crate::plan::commands::SwitchStep;
use crate::record::{GroupEntry, Outcome, Phase, Status};
use crate::view::How;

impl SwitchoverState {
    /// Decides that the old master is made a master again. The candidate has certainly not become one. If a promotion may
    /// still be queued in its socket, it is demoted as soon as it is seen.
    pub(super) fn begin_undoing(&mut self, plan: &mut Plan<'_>, target: &Addr, why: String) {
        let see = plan.see;
        plan.step("failed", target, Some(why.clone()));
        let Some(mut saga) = plan.saga() else { return };
        saga.phase = Phase::Undoing;
        saga.history.add_reason(&why);
        let mut entry = see.record.draft();
        if self.may_promote {
            // Under one epoch there is one promotion at most, and the candidate's may happen yet.
            entry.edit(target, |known| known.abandoned = Some(see.record.epoch));
            entry.epoch += 1;
            saga.history.epoch = entry.epoch;
            self.continue_under(entry.epoch);
        }
        let what = format!("the switchover of {} is undone", see.name);
        plan.propose(what, GroupEntry { saga: Some(saga), ..entry }, None);
    }

    /// Makes the old master a master again, whatever its role: a demotion may still be in flight.
    pub(super) fn undo(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let old = &see.record.master;
        // A loading server accepts no commands, and is awaited: it may be the old master with all its data.
        let loads = see.master().is_some_and(|watch| watch.how() == How::Loading);
        if is_down(see, old) || see.is_unrelated(old) && !loads {
            self.abort(format!("{old} died as well"));
            self.close(plan, Outcome::Failed);
        } else if self.restored {
            if self.ensure_released(plan) {
                self.close(plan, Outcome::Undone);
            }
        } else if see.now >= self.retry_at.max(self.deadline + see.policy.failover_timeout) {
            self.abort(format!("{old} could not be made a master again"));
            self.close(plan, Outcome::Failed);
        } else if see.now >= self.retry_at && !loads {
            command_old_master(plan, SwitchStep::Restore, see.promote_command(old, None, None));
        }
    }

    /// Closes the switchover with the old master still the recorded one. A dead master is then replaced in the ordinary way.
    /// If it is alive but not a master, an operator has to act.
    pub(super) fn close(&self, plan: &mut Plan<'_>, outcome: Outcome) {
        let halts = outcome != Outcome::Undone && !is_old_master_gone(plan.see);
        self.propose_end(plan, outcome, halts);
    }

    /// Closes the switchover as failed, and halts the group.
    pub(super) fn halt(&self, plan: &mut Plan<'_>) {
        self.propose_end(plan, Outcome::Failed, true);
    }

    fn propose_end(&self, plan: &mut Plan<'_>, outcome: Outcome, halts: bool) {
        let see = plan.see;
        let (old, is_undone) = (&see.record.master, outcome == Outcome::Undone);
        plan.step(if is_undone { "undone" } else { "failed" }, old, self.abort_reason.clone());
        let Some((mut entry, mut history)) = plan.close_saga(outcome) else { return };
        if let Some(why) = self.abort_reason.as_deref().filter(|why| !history.reason.contains(why))
        {
            history.add_reason(why);
        }
        history.new_master = None;
        history.bytes_possibly_lost = is_undone.then_some(0);
        if halts {
            let reason = format!(
                "a switchover failed half-way ({}); check which instance is master, then resume the group",
                history.reason
            );
            entry.status = Status::Halted { reason, at: see.now };
        }
        plan.propose(
            format!("the switchover of {} ended without a new master", see.name),
            entry,
            Some(history),
        );
    }
}
