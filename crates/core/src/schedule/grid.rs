//! The moments of regular probes. Instances share a few slots of each interval, so that many probes are sent at once.

use std::time::Duration;

use crate::addr::Addr;
use crate::policy::Policy;
use crate::time::Time;

/// The slots of one `check_interval`.
const SLOTS: u32 = 20;

/// The moments at which one instance is probed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grid {
    interval_us: u64,
    phase_us: u64,
}

impl Grid {
    pub(super) fn new(interval: Duration, phase: Duration) -> Self {
        Self { interval_us: micros(interval).max(1), phase_us: micros(phase) }
    }

    pub(super) fn interval(self) -> Duration {
        Duration::from_micros(self.interval_us)
    }

    /// The next moment that is at least half an interval away.
    pub(super) fn next(self, now: Time) -> Time {
        let from = now.as_micros() + self.interval_us / 2;
        let past = (from + self.interval_us - self.phase_us % self.interval_us) % self.interval_us;
        Time::from_micros(from + self.interval_us - past)
    }
}

/// The slot of an instance. It only spreads the load, so any even function of the address will do.
pub(super) fn phase_of(addr: &Addr, policy: &Policy) -> Duration {
    let bytes = addr.host().bytes().chain(addr.port().to_be_bytes());
    let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    policy.check_interval * ((bytes.fold(0x811c_9dc5, mix) >> 8) % SLOTS) / SLOTS
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
