//! Undoing a switchover: the old master is the master again, and accepts writes.

use super::{SwitchoverState, command_old_master, is_down, is_old_master_gone};
use crate::addr::Addr;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::plan::commands::SwitchStep;
use crate::record::{GroupEntry, Outcome, Phase, Status};
use crate::view::How;

/// How a switchover ends without a new master. A failure has its cause.
pub(super) enum End {
    /// The old master accepts writes again.
    Undone,
    /// The old master is gone, and is replaced in the ordinary way; or it is the master again, and has lost data.
    Failed(String),
    /// It is unknown which server is the master, or none is, so an operator has to act.
    Halted(String),
}

impl SwitchoverState {
    /// Decides that the old master is made a master again. The candidate has certainly not become one. If a promotion may
    /// still be queued in its socket, it is demoted as soon as it is seen.
    pub(super) fn begin_undoing(&mut self, plan: &mut Plan<'_>, target: &Addr, why: String) {
        let see = plan.see;
        plan.note_step("failed", target, Some(why.clone()));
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
        self.note_undoing(see);
        let old = &see.record.master;
        // A loading server accepts no commands, and is awaited: it may be the old master with all its data.
        let loads = see.master().is_some_and(|watch| watch.how() == How::Loading);
        if is_down(see, old) || see.is_unrelated(old) && !loads {
            self.close(plan, End::Failed(format!("the old master {old} is down, or was replaced")));
        } else if self.restored {
            if self.ensure_released(plan) {
                self.close(plan, describe_loss(see).map_or(End::Undone, End::Failed));
            }
        } else if see.now >= self.retry_at.max(self.gives_up_at) {
            let end = if is_old_master_gone(see) { End::Failed } else { End::Halted };
            self.close(plan, end(format!("{old} could not be made a master again")));
        } else if see.now >= self.retry_at && !loads {
            command_old_master(plan, SwitchStep::Restore, see.promote_command(old, None, None));
        }
    }

    /// Closes the switchover with the old master still the recorded one.
    pub(super) fn close(&self, plan: &mut Plan<'_>, end: End) {
        let see = plan.see;
        let (step, outcome, failure) = match &end {
            End::Undone => ("undone", Outcome::Undone, None),
            End::Failed(why) | End::Halted(why) => ("failed", Outcome::Failed, Some(why)),
        };
        plan.note_step(step, &see.record.master, failure.or(self.abort_reason.as_ref()).cloned());
        let Some((mut entry, mut history)) = plan.draft_closed_saga(outcome) else { return };
        for why in self.abort_reason.iter().chain(failure) {
            if !history.reason.contains(why) {
                history.add_reason(why);
            }
        }
        history.new_master = None;
        history.bytes_possibly_lost = failure.is_none().then_some(0);
        if let End::Halted(_) = end {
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

/// Says so if the old master has lost data as a replica. It copies the candidate by itself, also one that has restarted empty.
fn describe_loss(see: &See<'_>) -> Option<String> {
    let (old, target, facts) = (&see.record.master, see.record.target()?, see.master_facts()?);
    let has_copied = facts.second_replication_id.is_some() && !see.record.shares_history(facts);
    (has_copied && Some(facts.offset) < see.record.offset_elected(target)).then(|| {
        format!(
            "{old} is the master again, but has copied {target} meanwhile, and may have lost data: check its keys, and restore \
             a backup if any are missing"
        )
    })
}
