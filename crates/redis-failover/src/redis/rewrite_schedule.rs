//! Decides when promoted servers save their configuration files.
//!
//! A server waits for its disk while it saves. If many masters die at once, the new masters often share a disk with
//! each other and with the log of the nodes. Groups without a master would then wait for the files of those that
//! already have one.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

/// Minimum time between the `CONFIG REWRITE` commands of two servers.
const GAP: Duration = Duration::from_millis(5);

/// Minimum delay if another server was promoted a moment ago: more masters may be dying, and saving files takes
/// processor time that their failovers need.
const DELAY_MIN: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct RewriteSchedule {
    /// When the next server may save.
    free_at: Mutex<Option<Instant>>,
}

impl RewriteSchedule {
    /// Reserves the next time, and returns it; `None` if the server may save now.
    pub(super) fn reserve(&self, now: Instant) -> Option<Instant> {
        let mut free_at = lock(&self.free_at);
        let taken = free_at.filter(|free_at| *free_at > now);
        let turn = taken.map_or(now, |free_at| free_at.max(now + DELAY_MIN));
        *free_at = Some(turn + GAP);
        (turn > now).then_some(turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_turn_is_immediate_and_the_others_are_spaced_out() {
        let (turns, now) = (RewriteSchedule::default(), Instant::now());
        assert_eq!(turns.reserve(now), None);
        assert_eq!(turns.reserve(now), Some(now + DELAY_MIN));
        assert_eq!(turns.reserve(now + GAP), Some(now + DELAY_MIN + GAP));
        assert_eq!(turns.reserve(now + DELAY_MIN + GAP * 2), None);
    }
}
