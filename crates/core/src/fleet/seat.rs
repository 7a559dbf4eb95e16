//! A group with the fleet's bookkeeping for it.

use std::collections::BTreeSet;

use crate::group::Group;
use crate::node::GroupName;
use crate::schedule::Crowd;
use crate::time::Time;

/// The next timeout of each group, earliest first.
pub(super) type Timers = BTreeSet<(Time, GroupName)>;

/// One group of the fleet.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) group: Group,
    /// When the timer of the group fires next.
    armed: Option<Time>,
    /// How many of its instances were in trouble when they were counted last.
    in_trouble: usize,
}

impl Seat {
    pub(super) fn new(group: Group) -> Self {
        Self { group, armed: None, in_trouble: 0 }
    }

    /// Sets the timer to the next timeout of the group.
    pub(super) fn rearm(&mut self, now: Time, name: &GroupName, timers: &mut Timers) {
        let at = self.group.poll_timeout();
        // A timer that is due may have been taken from the set.
        if self.armed != at || self.armed <= Some(now) {
            self.arm(at, name, timers);
        }
    }

    fn arm(&mut self, at: Option<Time>, name: &GroupName, timers: &mut Timers) {
        if let Some(before) = std::mem::replace(&mut self.armed, at) {
            timers.remove(&(before, name.clone()));
        }
        timers.extend(at.map(|at| (at, name.clone())));
    }

    /// Updates the number of failing instances.
    pub(super) fn recount(&mut self, now: Time, crowd: &mut Crowd) {
        let counted = std::mem::replace(&mut self.in_trouble, self.group.in_trouble());
        crowd.recount(now, counted, self.in_trouble);
    }

    /// Takes a removed group out of the timers and the count of failing instances.
    pub(super) fn vacate(
        mut self,
        now: Time,
        name: &GroupName,
        crowd: &mut Crowd,
        timers: &mut Timers,
    ) -> Group {
        self.arm(None, name, timers);
        crowd.recount(now, self.in_trouble, 0);
        self.group
    }
}
