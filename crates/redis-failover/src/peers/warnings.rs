//! Limits warnings to one a minute for each node or host, because a refused node retries many times a second.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use failover_core::time::Time;

use crate::clock::Clock;
use crate::mutex::lock;

/// Minimum time between two warnings about the same node or host.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of tracked nodes or hosts. Warnings about further ones are dropped until an entry expires.
const REMEMBERED_MAX: usize = 256;

/// Warnings about nodes or hosts.
#[derive(Debug)]
pub(super) struct Warnings<K> {
    clock: Clock,
    last_logged: Mutex<BTreeMap<K, Time>>,
}

impl<K: Ord> Warnings<K> {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, last_logged: Mutex::default() }
    }

    /// Logs the warning, unless one was logged for the same key within the last minute.
    pub(super) fn warn(&self, about: K, sentence: &str) {
        if self.record_if_due(about, self.clock.now()) {
            tracing::warn!("{sentence}");
        }
    }

    fn record_if_due(&self, about: K, now: Time) -> bool {
        let mut said = lock(&self.last_logged);
        if said.get(&about).is_some_and(|at| now.since(*at) < WARN_INTERVAL) {
            return false;
        }
        if said.len() >= REMEMBERED_MAX {
            said.retain(|_, at| now.since(*at) < WARN_INTERVAL);
        }
        if said.len() >= REMEMBERED_MAX {
            return false;
        }
        said.insert(about, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_logged_once_a_minute_and_memory_is_bounded() {
        let warnings = Warnings::new(Clock::start());
        let at = Time::from_millis;
        assert!(warnings.record_if_due(1, at(0)));
        assert!(!warnings.record_if_due(1, at(59_999)));
        assert!(warnings.record_if_due(2, at(59_999)));
        assert!(warnings.record_if_due(1, at(60_000)));
        let heard = (10..10_000).filter(|about| warnings.record_if_due(*about, at(60_001))).count();
        assert_eq!(heard, REMEMBERED_MAX - 2);
        assert!(warnings.record_if_due(9_999, at(130_000)), "there is room again");
    }
}
