//! The growing pause before a failed command is tried again.

use std::time::Duration;

use crate::policy::Policy;
use crate::time::Time;

/// Consecutive failures of one kind. The default has none, and allows an attempt at once.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    until: Time,
    failures: u32,
}

impl Backoff {
    /// Counts a failure. Returns the pause that begins now, which is `longest` at most.
    pub(crate) fn fail(&mut self, now: Time, policy: &Policy, longest: Duration) -> Duration {
        self.failures += 1;
        let pause = policy.pause_after(self.failures).min(longest);
        self.until = now + pause;
        pause
    }

    /// Allows no other attempt before `until`, because one is in progress.
    pub(crate) fn hold(&mut self, until: Time) {
        self.until = until;
    }

    /// The end of the pause, unless it is over.
    pub(crate) fn pause_end(self, now: Time) -> Option<Time> {
        Some(self.until).filter(|until| now < *until)
    }
}
