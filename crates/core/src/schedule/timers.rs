//! The timers of all groups. Only a few of those that are due fire at once.

use std::collections::BTreeSet;

use crate::node::GroupName;
use crate::time::{Time, first};

/// How many calm groups are woken at once, and how many urgent ones. Each takes about twenty microseconds with its probes.
const DUE_AT_ONCE_MAX: usize = 32;

/// When a group is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) at: Time,
    /// The group is in trouble or is being changed, so it does not wait behind calm groups.
    pub(crate) is_urgent: bool,
}

/// The next timeout of each group, the earliest first.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    calm: BTreeSet<(Time, GroupName)>,
    urgent: BTreeSet<(Time, GroupName)>,
}

impl Timers {
    /// Replaces the timer of a group.
    pub(crate) fn replace(&mut self, name: &GroupName, old: Option<Timer>, new: Option<Timer>) {
        if let Some(old) = old {
            self.queue_of(old).remove(&(old.at, name.clone()));
        }
        if let Some(new) = new {
            self.queue_of(new).insert((new.at, name.clone()));
        }
    }

    /// When the first timer is due.
    pub(crate) fn next_at(&self) -> Option<Time> {
        first([&self.calm, &self.urgent].map(|queue| queue.first().map(|(at, _)| *at)))
    }

    /// Takes the first timers that are due, in the order of their times.
    pub(crate) fn take_due(&mut self, now: Time) -> Vec<(Time, GroupName)> {
        let mut due = Vec::new();
        for queue in [&mut self.calm, &mut self.urgent] {
            let full = due.len() + DUE_AT_ONCE_MAX;
            while due.len() < full && queue.first().is_some_and(|(at, _)| *at <= now) {
                due.extend(queue.pop_first());
            }
        }
        due.sort_unstable();
        due
    }

    fn queue_of(&mut self, timer: Timer) -> &mut BTreeSet<(Time, GroupName)> {
        if timer.is_urgent { &mut self.urgent } else { &mut self.calm }
    }
}
