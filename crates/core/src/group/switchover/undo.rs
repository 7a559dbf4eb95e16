//! Undoing a switchover: the old master is the master again, and accepts writes.

use super::{Outcome, Phase, Status, SwitchStep, Switching};
use crate::group::{Group, Leading};
use crate::view::How;

impl Group {
    /// Decides that the old master is made a master again. The candidate has certainly not become one. If a promotion may
    /// still be queued in its socket, it is demoted as soon as it is seen.
    pub(super) fn begin_undoing(&mut self, ctx: &Leading<'_>, s: &mut Switching, why: String) {
        let Some(target) = self.record.target().cloned() else { return };
        self.record.note_step(ctx, "failed", Some(&target), Some(why.clone()));
        let Some(mut saga) = self.record.saga_so_far() else { return };
        saga.phase = Phase::Undoing;
        saga.history.reason = format!("{}; {why}", saga.history.reason);
        let mut entry = self.record.draft();
        if s.may_promote {
            // Under one epoch there is one promotion at most, and the candidate's may happen yet.
            entry.epoch += 1;
            saga.history.epoch = entry.epoch;
            s.continue_under(entry.epoch);
            // If this proposal is lost, the result of the commands under the old epoch has to be read again.
            self.lead.candidate.note_told();
            if let Some(known) = entry.instances.get_mut(&target) {
                known.abandoned = Some(self.record.epoch);
            }
        }
        entry.saga = Some(saga);
        let what = format!("the switchover of {} is undone", self.name);
        self.propose(ctx, what, entry, None);
    }

    /// Makes the old master a master again, whatever its role: a demotion may still be in flight.
    pub(super) fn drive_undoing(&mut self, ctx: &Leading<'_>, s: &mut Switching) {
        let old = self.record.master.clone();
        if self.is_gone(&old) {
            s.abort(format!("{old} died as well"));
            self.close_undone(ctx, s, Outcome::Failed);
            return;
        }
        if s.restored {
            if self.ensure_released(ctx, s) {
                self.close_undone(ctx, s, Outcome::Undone);
            }
            return;
        }
        // A loading server accepts no commands. Its next answer shows whether it is still loading.
        let loads = self.watches.get(&old).is_some_and(|watch| watch.how() == How::Loading);
        if ctx.now < s.retry_at || loads && ctx.now < s.deadline + self.policy.failover_timeout {
            return;
        }
        if ctx.now >= s.deadline + self.policy.failover_timeout {
            s.abort(format!("{old} could not be made a master again"));
            self.close_undone(ctx, s, Outcome::Failed);
            return;
        }
        let promote = self.promote(&old, None, None);
        self.order(ctx, (&old, SwitchStep::Restore), promote);
    }

    /// Closes the switchover with the old master still the recorded one.
    pub(super) fn close_undone(&mut self, ctx: &Leading<'_>, s: &Switching, outcome: Outcome) {
        let undone_as_decided = outcome == Outcome::Undone;
        let name = if undone_as_decided { "undone" } else { "failed" };
        let old = self.record.master.clone();
        self.record.note_step(ctx, name, Some(&old), s.abort_reason.clone());
        let Some((mut entry, mut history)) = self.record.close_saga(ctx.now, outcome) else {
            return;
        };
        if let Some(why) =
            s.abort_reason.as_ref().filter(|why| !history.reason.contains(why.as_str()))
        {
            history.reason = format!("{}; {why}", history.reason);
        }
        history.new_master = None;
        history.bytes_possibly_lost = undone_as_decided.then_some(0);
        // A dead master is replaced in the ordinary way. If it is alive but not a master, an operator has to act.
        if !undone_as_decided && !self.is_gone(&old) {
            entry.status = Status::Halted {
                reason: format!(
                    "a switchover failed half-way ({}); check which instance is master, then resume the group",
                    history.reason
                ),
                at: ctx.now,
            };
        }
        let what = format!("the switchover of {} ended without a new master", self.name);
        self.propose(ctx, what, entry, Some(history));
    }
}
