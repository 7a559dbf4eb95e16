//! Roles that were changed by hand: when they are due to be undone, and how often.
//!
//! A change counts as made by hand if the same process changed its role without being away. A server that was away and now
//! has another role has returned (see `repair.rs`), or is another server that was given the address.

use std::collections::BTreeMap;

use super::Group;
use crate::addr::Addr;
use crate::time::Time;

/// How many changes by hand are undone in one group within [`DRIFT_WINDOW`]. Further changes are intentional, or another
/// monitor makes them.
pub(super) const DRIFTS_MAX: usize = 3;
const DRIFT_WINDOW: std::time::Duration = std::time::Duration::from_secs(3600);

/// Since when the role of an instance, changed by hand, is not what it should be.
#[derive(Debug, Default)]
pub(super) struct Drifts(BTreeMap<Addr, Time>);

impl Drifts {
    /// Notes a change, if it is new. Returns when it was first seen.
    fn note(&mut self, addr: &Addr, now: Time) -> Time {
        *self.0.entry(addr.clone()).or_insert(now)
    }

    /// Whether an instance has a manual change that is still in effect.
    pub(super) fn stands(&self, addr: &Addr) -> bool {
        self.0.contains_key(addr)
    }

    /// Forgets the changes that are over.
    pub(super) fn retain(&mut self, stands: impl Fn(&Addr) -> bool) {
        self.0.retain(|addr, _| stands(addr));
    }

    /// Forgets all changes, so that later ones count as new.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Group {
    /// Decides how to handle a manual change: leave it for a while, or permanently if it was undone too often.
    /// Returns why it is undone now, or as the error why it is left.
    pub(super) fn judge_drift(
        &mut self,
        now: Time,
        addr: &Addr,
        why: String,
    ) -> Result<String, String> {
        // Record the start of the change, even while nothing is undone.
        self.lead.drifts.note(addr, now);
        if let Some(until) = self.drift_limit(now) {
            self.alarm.wake_at(until);
            return Err(format!(
                "{why}; manual changes were undone {DRIFTS_MAX} times within an hour, and are only reported until {until}: \
                 stop the program or person that makes them, or pause the group"
            ));
        }
        self.tolerate_drift(now, addr, why)
    }

    /// Leaves a possibly intentional change in place for a while.
    pub(super) fn tolerate_drift(
        &mut self,
        now: Time,
        addr: &Addr,
        why: String,
    ) -> Result<String, String> {
        let since = self.lead.drifts.note(addr, now);
        let at = since + self.policy.drift_wait;
        if now < at {
            self.alarm.wake_at(at);
            return Err(format!("{why}; this is undone at {at}, unless it has changed by then"));
        }
        Ok(format!("{why}; this lasted {} s", now.since(since).as_secs()))
    }

    /// Until when manual changes are no longer undone.
    fn drift_limit(&self, now: Time) -> Option<Time> {
        // These times are by the clock of the leader of that time. A time that is in the future for this clock cannot be
        // dated, and is ignored.
        let mut undone = self.record.drifts_undone.iter().rev().filter(|at| **at <= now);
        let until = *undone.nth(DRIFTS_MAX - 1)? + DRIFT_WINDOW;
        (now < until).then_some(until)
    }

    /// The changes by hand that were undone, with one more, as the record keeps them.
    pub(super) fn drifts_with(&self, now: Time) -> Vec<Time> {
        let undone = self.record.drifts_undone.iter().copied().chain([now]);
        let excess = (self.record.drifts_undone.len() + 1).saturating_sub(DRIFTS_MAX);
        undone.skip(excess).collect()
    }

    /// The time from which a manual change is old enough to be undone. Earlier readings may show an incomplete change.
    pub(super) fn undo_due_at(&self, addr: &Addr) -> Time {
        let since = self.lead.drifts.0.get(addr);
        since.map_or(Time::ZERO, |since| *since + self.policy.drift_wait)
    }
}
