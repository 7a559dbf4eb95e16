//! When the group is evaluated without a new event.

use crate::time::{Time, first};

/// What decides when the group is evaluated next.
#[derive(Debug)]
pub(super) struct Timing {
    /// Whether its instances are asked yet: in a fleet that begins with many groups, each waits for its turn.
    is_asking: bool,
    /// When the last decision must be re-evaluated, regardless of events.
    wake: Option<Time>,
    /// The time of the last event that brought new information.
    news_at: Time,
    /// The time of the last decision.
    decided_at: Time,
}

impl Timing {
    pub(super) fn new(now: Time) -> Self {
        Self { is_asking: false, wake: None, news_at: now, decided_at: now }
    }

    /// The group's turn has come: its instances are asked from now on.
    pub(super) fn begin_asking(&mut self) {
        self.is_asking = true;
    }

    pub(super) fn is_asking(&self) -> bool {
        self.is_asking
    }

    /// Records that new information arrived.
    pub(super) fn note_news(&mut self, now: Time) {
        self.news_at = now;
    }

    /// The time of the last event that brought new information.
    pub(super) fn news_at(&self) -> Time {
        self.news_at
    }

    /// Records that a decision is about to be made.
    pub(super) fn note_decision(&mut self, now: Time) {
        self.decided_at = now;
    }

    /// The time of the last decision.
    pub(super) fn decided_at(&self) -> Time {
        self.decided_at
    }

    /// Cancels the scheduled re-evaluation.
    pub(super) fn sleep(&mut self) {
        self.wake = None;
    }

    /// Schedules a re-evaluation at `at`.
    pub(super) fn wake_at(&mut self, at: Time) {
        self.wake = first([self.wake, Some(at)]);
    }

    /// The time of the scheduled re-evaluation.
    pub(super) fn wake(&self) -> Option<Time> {
        self.wake
    }
}
