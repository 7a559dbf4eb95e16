//! When a probe also reads the number of keys.
//!
//! After a crash, the last count is all that shows how much a server had. So it must not be much too low, and yet most probes
//! should do without it.

use std::time::Duration;

use failover_core::time::Time;

/// The longest time between two counts on one connection.
const INTERVAL: Duration = Duration::from_secs(30);
/// A new key adds at least this much to the replication offset, as in `MSET`.
const BYTES_PER_KEY_MIN: u64 = 14;
/// A server with fewer keys is treated as if it had this many, or the pings of an idle master would cause counts.
const KEYS_MIN: u64 = 10;

/// The key count of the server at one connection.
#[derive(Debug, Default)]
pub(super) struct KeyCount {
    due_at: Time,
    /// The reply, until the end of its probe.
    reply: Option<u64>,
    /// The replication offset at which the keys may have doubled since the last count.
    doubled_at: Option<u64>,
}

impl KeyCount {
    /// From when on a probe has to ask for it.
    pub(super) fn due_at(&self) -> Time {
        self.due_at
    }

    pub(super) fn note_question(&mut self, now: Time) {
        (self.due_at, self.doubled_at) = (now + INTERVAL, None);
    }

    pub(super) fn note_reply(&mut self, keys: Option<u64>) {
        self.reply = keys;
    }

    /// A probe has ended and read this replication offset. Returns the count, if the probe brought one.
    pub(super) fn end_probe(&mut self, offset: u64) -> Option<u64> {
        if let Some(keys) = self.reply {
            let bytes = keys.max(KEYS_MIN).saturating_mul(BYTES_PER_KEY_MIN);
            self.doubled_at = Some(offset.saturating_add(bytes));
        } else if self.doubled_at.is_some_and(|at| offset >= at) {
            self.due_at = Time::ZERO;
        }
        self.reply.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which the keys are asked for, with one probe a second for a minute.
    fn asked_in(keys: Option<u64>, bytes_per_second: u64) -> Vec<u64> {
        let mut count = KeyCount::default();
        let asks = |second: &u64| {
            let now = Time::from_millis(second * 1_000);
            let is_due = now >= count.due_at();
            if is_due {
                count.note_question(now);
                count.note_reply(keys);
            }
            assert_eq!(count.end_probe(second * bytes_per_second), keys.filter(|_| is_due));
            is_due
        };
        (0..60).filter(asks).collect()
    }

    #[test]
    fn keys_are_counted_early_if_they_may_have_doubled() {
        assert_eq!(asked_in(Some(1_000), 1_000), [0, 15, 30, 45]);
        assert_eq!(asked_in(Some(0), 1_000_000).len(), 30, "with every second probe at most");
    }

    #[test]
    fn a_server_that_is_idle_or_large_or_gives_no_count_is_asked_twice_a_minute() {
        for (keys, bytes_per_second) in
            [(Some(0), 2), (Some(u64::MAX), 1_000_000), (None, 1_000_000)]
        {
            assert_eq!(asked_in(keys, bytes_per_second), [0, 30], "{keys:?}");
        }
    }
}
