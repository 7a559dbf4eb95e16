//! The clock of a node, and the time that its loop takes per event.

use std::time::Duration;

use failover_core::time::Time;

use super::World;
use crate::faults::Clock;

/// Weeks of microseconds multiplied by this still fit into an `i64`.
const MILLION: i64 = 1_000_000;

/// A clock, how fast the loop is, and until when it is busy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    clock: Clock,
    /// When the clock was set, which is when the process started.
    set_at: Time,
    /// The time per event.
    step: Duration,
    busy_until: Time,
}

impl Pace {
    /// The pace of a process that starts now.
    pub(super) fn new(now: Time, clock: Clock) -> Self {
        Self { clock, set_at: now, step: Duration::ZERO, busy_until: now }
    }

    /// Sets the time per event.
    pub(super) fn set_step(&mut self, step: Duration) {
        self.step = step;
    }

    /// Whether events take longer than they should.
    pub(super) fn is_slow(&self) -> bool {
        !self.step.is_zero()
    }

    /// Until when the loop does something else.
    pub(super) fn busy_until(&self) -> Time {
        self.busy_until
    }

    /// Marks the loop as busy with one event.
    pub(super) fn mark_busy(&mut self, now: Time) {
        self.busy_until = now + self.step;
    }

    /// What the clock says.
    pub(super) fn local(&self, now: Time) -> Time {
        if self.clock == Clock::default() {
            return now;
        }
        let ran = self.since_set(now);
        self.after_set(
            self.ahead_micros().saturating_add(ran.saturating_mul(self.rate()) / MILLION),
        )
    }

    /// The first moment at which the clock says this, or more.
    pub(super) fn world_time(&self, local: Time) -> Time {
        if self.clock == Clock::default() {
            return local;
        }
        let ran = self.since_set(local).saturating_sub(self.ahead_micros());
        // Round up, because a timer that fires too early would fire again and again.
        let rounded = ran.saturating_mul(MILLION).saturating_add(self.rate() - 1);
        self.after_set(rounded.div_euclid(self.rate()))
    }

    /// Microseconds from when the clock was set.
    fn since_set(&self, moment: Time) -> i64 {
        signed(moment) - signed(self.set_at)
    }

    fn after_set(&self, micros: i64) -> Time {
        Time::from_micros(
            u64::try_from(signed(self.set_at).saturating_add(micros)).unwrap_or_default(),
        )
    }

    fn ahead_micros(&self) -> i64 {
        self.clock.ahead_ms.saturating_mul(1000)
    }

    /// Microseconds that the clock counts in a second.
    fn rate(&self) -> i64 {
        MILLION + i64::from(self.clock.fast_ppm.max(-500_000))
    }
}

fn signed(moment: Time) -> i64 {
    i64::try_from(moment.as_micros()).unwrap_or(i64::MAX)
}

impl World {
    /// What a node's clock says.
    pub(super) fn local(&self, node: usize) -> Time {
        self.nodes[node].pace.local(self.now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_of_a_skewed_clock_converts_back_to_world_time() {
        let start = Time::from_millis(1_000_000_000);
        for (ahead_ms, fast_ppm) in [(0, 0), (-90_000, 30_001), (300_000, -50_000), (17, 199)] {
            let pace = Pace::new(start, Clock { ahead_ms, fast_ppm });
            for micros in [0, 1, 7, 999_999, 1_000_000, 123_456_789] {
                let now = start + Duration::from_micros(micros);
                let local = pace.local(now);
                let when = pace.world_time(local);
                assert!(when <= now && pace.local(when) >= local, "{ahead_ms} {fast_ppm} {micros}");
            }
        }
        let fast = Pace::new(start, Clock { ahead_ms: 2_000, fast_ppm: 50_000 });
        let later = start + Duration::from_secs(10);
        assert_eq!(fast.local(later), start + Duration::from_millis(12_500));
    }
}
