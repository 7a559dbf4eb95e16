//! Whether a fenced master waits in vain: none of its replicas can acknowledge a write soon.

use std::time::Duration;

use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::sentence::list;
use crate::time::Time;
use crate::view::{How, State};
use crate::watch::Watch;

/// When all replicas were first lost, since the fence stopped the master. A replica that keeps crashing, or keeps beginning a
/// copy, must not restart the wait each time.
#[derive(Debug, Default)]
pub(super) struct LostReplicas(Option<Time>);

impl LostReplicas {
    /// Ends the wait when the master accepts writes again.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0.take_if(|_| !see.facts_as_master().is_some_and(|it| see.is_stopped_by_fence(it)));
    }

    /// Why the fence is lowered, once the wait is over and the voters agree that all replicas are lost.
    pub(super) fn confirm(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        let (master, since) = (&see.record.master, all_lost_since(see)?);
        let max_lag = Duration::from_secs(see.policy.fence()?.max_lag_secs.into());
        let at = (*self.0.get_or_insert(since) + max_lag).max(since);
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
            [one] => format!("its last replica {one} is down, blocked or without data"),
            all => format!("its replicas {} are down, blocked or without data", list(all, ", ")?),
        };
        Some(format!(
            "min-replicas-to-write of {master} is lowered to 0, because {lost}, and otherwise all writes would be refused"
        ))
    }
}

/// Whether each replica that the master lists says that it does not have the data yet. The master counts a replica as soon as
/// the copy is sent, and would be stopped each time that one dies of loading it.
pub(super) fn are_all_copying(see: &See<'_>) -> bool {
    let Some(master) = see.master_facts() else { return false };
    let is_copying = |watch: &Watch| {
        let is_known = match watch.trouble_since() {
            // If the master goes on counting it, only this node has lost it.
            Some(since) => master.asked_at < since + see.policy.max_down_time,
            None => watch.serves() || watch.how() == How::Loading,
        };
        is_known
            && (watch.loading_began_at().is_some() || watch.facts().is_some_and(Facts::has_no_data))
    };
    let watch_of = |addr| see.watches.get(see.record.instance_of(addr)?);
    let listed = master.replicas();
    !listed.is_empty() && listed.iter().all(|addr| watch_of(addr).is_some_and(is_copying))
}

/// Since when every replica is down, blocked or without data; `None` if one is not, or that is unknown.
fn all_lost_since(see: &See<'_>) -> Option<Time> {
    if see.facts_as_master()?.replicas().iter().any(|addr| see.record.instance_of(addr).is_none()) {
        return None;
    }
    let mut since = Time::ZERO;
    for (addr, watch) in see.others() {
        let awaits_data = watch.current().is_some_and(|facts| see.awaits_data(addr, facts));
        since = since.max(match watch.state() {
            State::Down => watch.since(),
            State::Up if !may_be_replica(see, addr) || awaits_data => watch.standing_since(),
            State::Up => watch.blocked_since()?,
            State::Unknown => return None,
        });
    }
    Some(since)
}

/// Whether an instance belongs to the group, and is not an old master that cannot copy the data of the new one.
fn may_be_replica(see: &See<'_>, addr: &Addr) -> bool {
    see.is_ours(addr) && !see.is_stranded(addr)
}
