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

use crate::addr::Addr;
use crate::instance::{Facts, Fence, MinReplicas, Role};
use crate::knowledge::See;
use crate::limits::FENCE_REPLICAS;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::record::{Fenced, GroupEntry, HistoryEntry, Kept, Kind, Known, Outcome};
use crate::sentence::list;
use crate::time::Time;
use crate::view::State;

mod leaving;
mod send;

use leaving::Removal;
use send::FenceRetries;

/// More replicas than any server has: a master with this setting accepts no writes.
const NEVER_ENOUGH: u32 = 1_000_000;

/// The fences of one group. They are set beside the other procedures, one command at a time.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    /// When each instance may get its setting again.
    retries: FenceRetries,
    /// The restoring of the settings before the group is removed.
    removal: Removal,
}

impl Fences {
    /// Forgets what no longer applies.
    pub(crate) fn expire(&mut self, see: &See<'_>) {
        self.retries.expire(see);
        if see.record.leaving.is_none() {
            self.removal = Removal::default();
        }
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
        let lost = if may_be_lost { confirm_replicas_lost(plan) } else { None };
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
            Some(on) if !is_master || actual.online >= FENCE_REPLICAS => Some(on),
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

/// The setting for a master whose writes would stop at once if it were raised; `None` when it is left as it is.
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

/// Whether the master waits for replicas that are all lost, so that it would wait for ever; the sentence says why.
fn confirm_replicas_lost(plan: &mut Plan<'_>) -> Option<String> {
    let see = plan.see;
    let master = &see.record.master;
    let at =
        replicas_lost_since(see)? + Duration::from_secs(see.policy.fence()?.max_lag_secs.into());
    if see.now < at {
        plan.wake_at(at);
        return None;
    }
    // An earlier report of the master may be about a replica that is only slow.
    plan.read(master, at)?;
    let lost: Vec<Addr> =
        see.other_addrs().filter(|addr| may_be_replica(see, addr)).cloned().collect();
    if !plan.voters_see_lost(at, &lost) {
        return None;
    }
    let lost = match lost.as_slice() {
        [] => "no replica is known".to_owned(),
        [one] => format!("its last replica {one} is down or needs a full copy"),
        all => format!("its replicas {} are down or need full copies", list(all, ", ")?),
    };
    Some(format!(
        "min-replicas-to-write of {master} is lowered to 0, because {lost} and otherwise all writes would be refused"
    ))
}

/// Whether an instance belongs to the group, and is not an old master that cannot copy the data of the new one.
fn may_be_replica(see: &See<'_>, addr: &Addr) -> bool {
    see.is_ours(addr) && !see.is_stranded(addr)
}

/// Since when no instance but the master could be promoted; `None` when one could, or may be able to.
fn replicas_lost_since(see: &See<'_>) -> Option<Time> {
    let Role::Master { replicas } = &see.master_facts()?.role else { return None };
    if replicas.iter().any(|addr| see.record.instance_of(addr).is_none()) {
        return None;
    }
    let mut since = Time::ZERO;
    for (addr, watch) in see.others() {
        since = since.max(match watch.state() {
            State::Down => watch.since(),
            State::Up
                if !may_be_replica(see, addr)
                    || watch.current().is_some_and(Facts::has_no_data) =>
            {
                watch.standing_since()
            }
            State::Up | State::Unknown => return None,
        });
    }
    Some(since)
}
