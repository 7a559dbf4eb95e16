//! A group with the fleet's bookkeeping for it.

use std::sync::Arc;

use crate::group::Group;
use crate::node::GroupName;
use crate::owners::Owners;
use crate::schedule::{Crowd, Timer, Timers};
use crate::time::Time;

/// One group of the fleet.
#[derive(Debug)]
pub(super) struct GroupSlot {
    pub(super) group: Group,
    /// When the timer of the group fires next.
    armed: Option<Timer>,
    /// How many of its instances were in trouble when they were counted last.
    in_trouble: usize,
    /// The process that `Owners` has as its master.
    claimed: Option<Arc<str>>,
}

impl GroupSlot {
    pub(super) fn new(group: Group) -> Self {
        Self { group, armed: None, in_trouble: 0, claimed: None }
    }

    /// Sets the timer to the next timeout of the group.
    pub(super) fn rearm(&mut self, now: Time, name: &GroupName, timers: &mut Timers) {
        let is_urgent = self.in_trouble > 0 || !self.group.is_idle();
        let timer = self.group.poll_timeout().map(|at| Timer { at, is_urgent });
        // A timer that is due may have been taken from its queue.
        if self.armed != timer || timer.is_some_and(|timer| timer.at <= now) {
            timers.replace(name, std::mem::replace(&mut self.armed, timer), timer);
        }
    }

    /// Updates the number of failing instances.
    pub(super) fn recount(&mut self, now: Time, crowd: &mut Crowd) {
        let counted = std::mem::replace(&mut self.in_trouble, self.group.trouble_count());
        crowd.recount(now, counted, self.in_trouble);
    }

    /// Tells `owners` which process is the master of the group.
    pub(super) fn claim(
        &mut self,
        name: &GroupName,
        process: Option<Arc<str>>,
        owners: &mut Owners,
    ) {
        if process != self.claimed {
            owners.note_master(name, self.claimed.as_ref(), process.as_ref());
            self.claimed = process;
        }
    }

    /// Takes a removed group out of the timers and the count of failing instances.
    pub(super) fn remove(
        self,
        now: Time,
        name: &GroupName,
        crowd: &mut Crowd,
        timers: &mut Timers,
    ) -> Group {
        timers.replace(name, self.armed, None);
        crowd.recount(now, self.in_trouble, 0);
        self.group
    }
}
