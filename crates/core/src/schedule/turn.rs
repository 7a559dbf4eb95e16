//! The schedule of an instance that only needs regular probes, in little memory.

use std::time::Duration;

use super::grid::{Grid, micros};
use super::{Schedule, rush_pause};
use crate::event::ProbeSeq;
use crate::time::Time;

/// The short form of a [`Schedule`], with at most one probe on its way.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    next_at: Time,
    last_sent: ProbeSeq,
    /// When the last probe was sent, while it has no answer.
    sent_at: Option<Time>,
    grid: Grid,
    reply_deadline_us: u64,
}

impl Turn {
    pub(super) fn of(schedule: &Schedule, grid: Grid, reply_deadline: Duration) -> Self {
        Self {
            next_at: schedule.next_at,
            last_sent: schedule.last_sent,
            sent_at: schedule.unanswered().next(),
            grid,
            reply_deadline_us: micros(reply_deadline),
        }
    }

    /// When the next probe is due, the last probe, and when that was sent if it has no answer.
    pub(super) fn position(&self) -> (Time, ProbeSeq, Option<Time>) {
        (self.next_at, self.last_sent, self.sent_at)
    }

    /// When the next probe is due, or the last one is overdue.
    pub(crate) fn timeout(&self) -> Time {
        let overdue = self.sent_at.map(|at| at + Duration::from_micros(self.reply_deadline_us));
        overdue.map_or(self.next_at, |at| at.min(self.next_at))
    }

    /// The probe that has no answer yet.
    pub(crate) fn unanswered(&self) -> Option<ProbeSeq> {
        self.sent_at.map(|_| self.last_sent)
    }

    /// Takes the next probe, if it is due and the last one was answered.
    pub(crate) fn take_due(&mut self, now: Time) -> Option<ProbeSeq> {
        if self.sent_at.is_some() || now < self.next_at {
            return None;
        }
        self.last_sent += 1;
        self.sent_at = Some(now);
        self.next_at = self.grid.next(now);
        Some(self.last_sent)
    }

    pub(crate) fn replied(&mut self, now: Time) {
        self.sent_at = None;
        if self.next_at <= now {
            self.next_at = self.grid.next(now);
        }
    }

    /// Delays the next probe in a rush.
    pub(super) fn put_off(&mut self, last_reply: Time) {
        self.next_at = self.next_at.max(last_reply + rush_pause(self.grid.interval()));
    }

    /// See [`Schedule::discard`].
    pub(super) fn discard(&mut self, now: Time, stalled: Duration) {
        self.sent_at = self.sent_at.map(|at| (at + stalled).min(now));
    }
}
