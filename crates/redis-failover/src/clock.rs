//! The only place that reads a clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use failover_core::time::Time;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, sleep};

/// How often the node checks whether the wall clock was set.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Smaller differences are ignored.
const JUMP_MIN: Duration = Duration::from_secs(10);
/// A jump of the wall clock is followed only if two checks in a row measure the same gap, within this tolerance.
const GAP_TOLERANCE: Duration = Duration::from_secs(1);

/// The time for the core. It starts with the wall clock, and is monotonic from then on.
///
/// If the wall clock was behind at the start and is corrected later, this time jumps forward, as after a suspension of
/// the system. It never goes back.
///
/// Unlike the usual monotonic clock, it continues while the system is suspended. Otherwise a leader that wakes up would
/// believe that its lease is still valid, long after another one was elected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started: Duration,
    anchor: Time,
    /// The sum of all corrections in microseconds. All copies share it until the process ends.
    forward: &'static AtomicU64,
}

impl Clock {
    /// Starts the clock.
    pub(crate) fn start() -> Self {
        Self { started: since_boot(), anchor: wall(), forward: Box::leak(Box::default()) }
    }

    /// The present time.
    pub(crate) fn now(&self) -> Time {
        let forward = Duration::from_micros(self.forward.load(Ordering::Relaxed));
        self.anchor + forward + since_boot().saturating_sub(self.started)
    }

    /// Follows corrections of the wall clock.
    pub(crate) async fn follow(self) {
        let mut ahead = Duration::ZERO;
        let mut is_said = false;
        loop {
            sleep(CHECK_INTERVAL).await;
            ahead = self.measure_gap(wall(), ahead);
            let early = self.now().since(wall());
            if early >= JUMP_MIN && !is_said {
                tracing::warn!(
                    "the clock of this system was set back by {} s since this node started; pauses and rules will end that \
                     much too early until you restart the node",
                    early.as_secs()
                );
            }
            is_said = early >= JUMP_MIN;
        }
    }

    /// Returns how far the wall clock is ahead. If the gap is large and was the same `before`, moves this clock forward
    /// and returns zero.
    fn measure_gap(&self, wall: Time, before: Duration) -> Duration {
        let ahead = wall.since(self.now());
        if ahead < JUMP_MIN || ahead.abs_diff(before) > GAP_TOLERANCE {
            return ahead;
        }
        tracing::warn!(
            "the clock of this system was set forward by {} s since this node started; the node follows it",
            ahead.as_secs()
        );
        let micros = u64::try_from(ahead.as_micros()).unwrap_or_default();
        self.forward.fetch_add(micros, Ordering::Relaxed);
        Duration::ZERO
    }

    /// The instant of the runtime for a time, to sleep until it. The runtime's clock stops while the system is
    /// suspended, so the sleep may be too long by that time. Check the time after it.
    pub(crate) fn instant(&self, time: Time) -> Instant {
        let (now, instant) = (self.now(), Instant::now());
        let past = instant.checked_sub(now.since(time)).unwrap_or(instant);
        past + time.since(now)
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the one place that reads a clock")]
fn wall() -> Time {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Time::ZERO + since_epoch.unwrap_or_default()
}

/// The time since the start of the system, including suspensions.
fn since_boot() -> Duration {
    // This clock is always available, and never negative.
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_jump_of_the_wall_clock_is_accepted_when_it_persists() {
        let clock = Clock::start();
        let hours = Duration::from_secs(7200);
        let right = || clock.now() + hours;
        let ahead = clock.measure_gap(right(), Duration::ZERO);
        assert!(clock.now().since(wall()) < JUMP_MIN, "it may be a mistake");
        let ahead = clock.measure_gap(clock.now(), ahead);
        assert!(ahead < JUMP_MIN && clock.now().since(wall()) < JUMP_MIN, "it was one");
        let ahead = clock.measure_gap(right(), ahead);
        clock.measure_gap(right(), ahead);
        let forward = clock.now().since(wall());
        assert!(forward.abs_diff(hours) < GAP_TOLERANCE, "{forward:?}");
        clock.measure_gap(wall(), Duration::ZERO);
        assert!(clock.now().since(wall()) >= hours - GAP_TOLERANCE, "it never goes back");
    }

    #[test]
    fn a_moment_is_the_same_instant_by_both_clocks() {
        let clock = Clock::start();
        let (now, instant) = (clock.now(), Instant::now());
        let off = |one: Instant, other: Instant| {
            one.checked_duration_since(other).unwrap_or_else(|| other - one)
        };
        for ms in [0, 1, 1000, 60_000] {
            let away = Duration::from_millis(ms);
            assert!(off(clock.instant(now + away), instant + away) < Duration::from_millis(50));
        }
        let past = clock.instant(now - Duration::from_millis(10));
        assert!(off(past + Duration::from_millis(10), instant) < Duration::from_millis(50));
        assert!(clock.now() >= now);
    }
}
