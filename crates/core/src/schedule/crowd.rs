//! Counts the instances of all groups that are in trouble, and detects a rush: many that get into trouble at once.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::DENSE_INSTANCES_MAX;
use crate::time::Time;

/// More than `DENSE_INSTANCES_MAX` instances that get into trouble within this time are a rush.
const RUSH_SPAN: Duration = Duration::from_secs(1);
/// The longest pause between two probes in a rush. A hang is noticed that much later.
const RUSH_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The pause between two probes in a rush, for an instance with this regular interval.
pub(crate) fn rush_pause(interval: Duration) -> Duration {
    (interval * 4).min(RUSH_PAUSE_MAX)
}

/// The instances that are in trouble.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    size: usize,
    /// When the last ones got into trouble, the earliest first.
    joined_at: VecDeque<Time>,
}

impl Crowd {
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The number of instances in trouble has changed in one group.
    pub(crate) fn recount(&mut self, now: Time, before: usize, after: usize) {
        self.size = self.size + after - before;
        for _ in before..after {
            if self.joined_at.len() > DENSE_INSTANCES_MAX {
                self.joined_at.pop_front();
            }
            self.joined_at.push_back(now);
        }
    }

    /// Whether there is a rush. A few instances that fail again and again are none.
    pub(crate) fn rushes(&self, now: Time) -> bool {
        self.size.min(self.joined_at.len()) > DENSE_INSTANCES_MAX
            && self.joined_at.front().is_some_and(|first| now.since(*first) < RUSH_SPAN)
    }
}
