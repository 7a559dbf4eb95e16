//! Pausing a group on request, and what follows when the pause ends.
//!
//! A pause is in the record, so that it survives restarts and changes of leader. The current leader ends it when its time is
//! over. Before a pause ends every instance is asked once more: a master that was made by hand meanwhile is adopted when
//! there is no doubt, and otherwise reported as usual. Where another program acts on the group, a new master that lasts is
//! adopted during the pause already, because clients ask here as well.

use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::plan::adoption::Adoption;
use crate::record::{GroupEntry, Status};
use crate::time::Time;

/// The pause of a group.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// When the final probes began, if the pause is ending.
    ending_since: Option<Time>,
}

impl Pause {
    /// Why nothing is done, if the group is paused.
    pub(crate) fn reason(plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        match see.record.status {
            Status::Paused { until, .. } if !see.policy.has(Mutation::PauseIgnored) => {
                if let Some(until) = until.filter(|until| *until > see.now) {
                    plan.wake_at(until);
                }
                see.record.describe_pause()
            }
            Status::Resuming => Some("the pause of the group ends".to_owned()),
            Status::Active | Status::Halted { .. } | Status::Paused { .. } => None,
        }
    }

    /// Ends the pause when its time is over, and follows what another program does until then. Returns whether it is busy
    /// with either.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) -> bool {
        if let Status::Paused { until, others_act, .. } = plan.see.record.status
            && until.is_none_or(|until| until > plan.see.now)
        {
            self.ending_since = None;
            if others_act {
                adopt_meanwhile(plan);
            }
            return plan.is_proposing();
        }
        self.end(plan);
        true
    }

    /// Reads the current role of all instances, and then activates the group with its current master.
    fn end(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let since = *self.ending_since.get_or_insert(see.now);
        let (entry, history) = match plan.seek_adoption(since) {
            Adoption::Asking => return,
            Adoption::None | Adoption::Outweighed { .. } => None,
            Adoption::Found(master) => Some(see.adopt(master, see.conclusion.diagnosis())),
        }
        .unzip();
        self.ending_since = None;
        let entry =
            GroupEntry { status: Status::Active, ..entry.unwrap_or_else(|| see.record.draft()) };
        plan.propose(format!("the pause of {} ends", see.name), entry, history);
    }
}

/// Adopts a master that another program made, when it has been one for a while.
fn adopt_meanwhile(plan: &mut Plan<'_>) {
    let see = plan.see;
    let recorded = see.watches.serving(&see.record.master).filter(|watch| !watch.is_master());
    // This node may not reach the new master.
    let deposed_at = recorded.map(|watch| watch.standing_since().max(see.term.since()));
    let Some(since) = see.other_master_since().or(deposed_at) else { return };
    let due = since + see.policy.check_interval;
    if see.now < due {
        plan.wake_at(due);
    } else if let Adoption::Found(master) = plan.seek_adoption(due) {
        let (entry, history) = see.adopt(master, see.conclusion.diagnosis());
        plan.propose(format!("{master} is the master during the pause"), entry, Some(history));
    }
}
