//! Roles that were changed by hand: when they are due to be undone, and how often.
//!
//! A change counts as made by hand if the same process changed its role without being away. A server that was away and now
//! has another role has returned, or is another server that was given the address.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::plan::Plan;
use crate::policy::Policy;
use crate::record::GroupEntry;
use crate::time::Time;

/// How many changes by hand are undone in one group within [`DRIFT_WINDOW`]. Further changes are intentional, or another
/// monitor makes them.
const DRIFTS_MAX: usize = 3;
const DRIFT_WINDOW: Duration = Duration::from_secs(3600);

/// Since when the role of an instance, changed by hand, is not what it should be.
#[derive(Debug, Default)]
pub(super) struct Drifts(BTreeMap<Addr, Time>);

impl Drifts {
    /// Decides how to handle a manual change: leave it for a while, or permanently if it was undone too often.
    /// Returns why it is undone now, or as the error why it is left.
    pub(super) fn judge(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        why: String,
    ) -> Result<String, String> {
        let now = plan.see.now;
        // These times are by the clock of the leader of that time. A time that is in the future for this clock cannot be
        // dated, and is ignored.
        let mut undone = plan.see.record.drifts_undone.iter().rev().filter(|at| **at <= now);
        let limit = undone.nth(DRIFTS_MAX - 1).map(|at| *at + DRIFT_WINDOW);
        let Some(until) = limit.filter(|until| now < *until) else {
            return self.tolerate(plan, addr, why);
        };
        self.0.entry(addr.clone()).or_insert(now);
        plan.wake_at(until);
        Err(format!(
            "{why}; manual changes were undone {DRIFTS_MAX} times within an hour, and are only reported until {until}: stop \
             the program or person that makes them, or pause the group"
        ))
    }

    /// Leaves a possibly intentional change in place for a while.
    pub(super) fn tolerate(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        why: String,
    ) -> Result<String, String> {
        let now = plan.see.now;
        let since = *self.0.entry(addr.clone()).or_insert(now);
        let at = since + plan.see.policy.drift_wait;
        if plan.waits_until(at) {
            return Err(format!("{why}; this is undone at {at}, unless it has changed by then"));
        }
        Ok(format!("{why}; this lasted {} s", now.since(since).as_secs()))
    }

    /// The time from which a manual change is old enough to be undone. Earlier readings may show an incomplete change.
    pub(super) fn due_at(&self, policy: &Policy, addr: &Addr) -> Time {
        self.0.get(addr).map_or(Time::ZERO, |since| *since + policy.drift_wait)
    }

    /// Whether an instance has a manual change that is still in effect.
    pub(super) fn contains(&self, addr: &Addr) -> bool {
        self.0.contains_key(addr)
    }

    /// Forgets the changes that are over.
    pub(super) fn retain(&mut self, stands: impl Fn(&Addr) -> bool) {
        self.0.retain(|addr, _| stands(addr));
    }
}

/// Notes in the record that one more change by hand is undone.
pub(super) fn count_undone(entry: &mut GroupEntry, now: Time) {
    entry.drifts_undone.push(now);
    entry.drifts_undone.drain(..entry.drifts_undone.len().saturating_sub(DRIFTS_MAX));
}
