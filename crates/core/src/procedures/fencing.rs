//! Fencing: keeps an old master from accepting writes that would be lost, with `min-replicas-to-write` on every instance.
//!
//! A fenced master accepts writes only while a replica acknowledges them. So a master that was replaced without knowing it
//! stops by itself, and one that restarts does not begin. A healthy master must never be stopped: the setting is raised on
//! a master that has a replica, lowered on an instance that is about to be promoted, and lowered on a master that has
//! certainly lost its last replica.
//!
//! The setting of each instance is decided in the record, together with the value from before. The leader compares it with
//! what the instance reports, and commands the difference. So nothing is lost when a leader dies between the two, and
//! nothing is done twice.

use std::time::Duration;

use crate::instance::{Fence, MinReplicas};
use crate::knowledge::See;
use crate::limits::FENCE_REPLICAS;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::record::{Fenced, GroupEntry, HistoryEntry, Kept, Kind, Known, Outcome};

mod leaving;
mod lost_replicas;
mod send;

use leaving::Removal;
use lost_replicas::{LostReplicas, are_all_copying};
use send::FenceRetries;

/// More replicas than any server has: a master with this setting accepts no writes.
const NEVER_ENOUGH: u32 = 1_000_000;

/// The fences of one group. They are set beside the other procedures, one command at a time.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    /// When each instance may get its setting again.
    retries: FenceRetries,
    /// The wait before the fence of a master without replicas is lowered.
    lost_replicas: LostReplicas,
    /// The restoring of the settings before the group is removed.
    removal: Removal,
}

impl Fences {
    /// Forgets what no longer applies.
    pub(crate) fn expire(&mut self, see: &See<'_>) {
        self.retries.expire(see);
        self.lost_replicas.expire(see);
        if see.record.leaving.is_none() {
            self.removal = Removal::default();
        }
    }

    /// This node stalled: that time does not count.
    pub(crate) fn exclude_stall(&mut self, stalled: Duration) {
        self.removal.exclude_stall(stalled);
    }

    /// Brings the instances' settings to what they should be.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let is_on = see.policy.fence().is_some();
        let is_concerned = || {
            is_on
                || see.record.instances.values().any(|known| known.fenced.is_some())
                || see.watches.keys().any(|addr| see.is_stranded(addr))
        };
        let is_busy = plan.is_proposing() || self.poll_command(plan);
        if is_busy || !is_concerned() || see.policy.has(Mutation::FenceForgotten) {
            return;
        }
        // The state of the replicas is unknown until it is known which instances belong to the master.
        let Some(facts) = see.watches.current_master(&see.record.master) else { return };
        let may_be_lost = see.is_stopped_by_fence(facts) && !see.policy.has(Mutation::FenceKept);
        let lost = if may_be_lost { self.lost_replicas.confirm(plan) } else { None };
        let entry = fenced_entry(see, lost.is_some());
        if entry == *see.record {
            self.retries.send_next(plan);
        } else {
            propose(plan, entry, lost);
        }
    }
}

/// The entry with the target setting of every instance that answers. `is_lost`: the master has lost its last replica.
fn fenced_entry(see: &See<'_>, is_lost: bool) -> GroupEntry {
    let fence = see.policy.fence();
    let mut entry = see.record.draft();
    for (addr, known) in &mut entry.instances {
        let Some(actual) = see.fence_of(addr) else { continue };
        let is_master = *addr == see.record.master;
        // An instance that was never seen attached may belong to another group.
        if known.fenced.is_none() && !(known.attached || is_master) {
            continue;
        }
        let is_stranded = see.is_stranded(addr);
        let set = match fence {
            // A second master that cannot be made a replica.
            _ if is_stranded => Some(MinReplicas {
                to_write: NEVER_ENOUGH,
                max_lag_secs: actual.set.max_lag_secs.max(1),
            }),
            None => known.fenced.as_ref().map(|fenced| fenced.former),
            Some(on) if !is_master => Some(on),
            Some(on) if actual.online >= FENCE_REPLICAS && !are_all_copying(see) => Some(on),
            Some(on) => without_replica(on, known, &actual, is_lost),
        };
        let Some(set) = set else { continue };
        match &mut known.fenced {
            None if actual.set == set => {}
            None => known.fenced = Some(Fenced { former: actual.set, set, kept: Kept::Unknown }),
            Some(fenced) if fenced.set != set => (fenced.set, fenced.kept) = (set, Kept::Unknown),
            Some(fenced) => {
                let is_back = fence.is_none() && !is_stranded && actual.set == fenced.former;
                if is_back && fenced.kept != Kept::Unknown {
                    known.fenced = None;
                }
            }
        }
    }
    entry
}

/// The setting for a master that has no replica with its data; `None` when it is left as it is.
fn without_replica(
    on: MinReplicas,
    known: &Known,
    actual: &Fence,
    is_lost: bool,
) -> Option<MinReplicas> {
    match &known.fenced {
        None if !actual.set.is_on() => None,
        Some(decided) if !actual.set.is_on() || decided.set.to_write == 0 => Some(on.lowered()),
        Some(_) | None => Some(if is_lost { on.lowered() } else { on }),
    }
}

/// Proposes the settings. The history says when the fence of the master is lowered, because of `lost`, and raised again.
fn propose(plan: &mut Plan<'_>, entry: GroupEntry, lost: Option<String>) {
    let see = plan.see;
    let master = &see.record.master;
    let to_write = |entry: &GroupEntry| entry.fence_for(master).map(|set| set.to_write);
    let reason = match (to_write(&see.record), to_write(&entry)) {
        (None | Some(1..), Some(0)) => lost,
        (Some(0), Some(1..)) => Some(format!(
            "min-replicas-to-write of {master} is raised to {FENCE_REPLICAS} again, since a replica acknowledges"
        )),
        (_, _) => None,
    };
    // The change is complete as soon as it is decided.
    let history =
        reason.map(|reason| see.new_history(Kind::Repair, reason).ended(see.now, Outcome::Done));
    let history =
        history.map(|history| HistoryEntry { new_master: Some(master.clone()), ..history });
    plan.propose(
        format!("min-replicas-to-write is decided for the instances of {}", see.name),
        entry,
        history,
    );
}
