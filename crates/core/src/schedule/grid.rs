//! The moments of regular probes. Instances share a few slots of each interval, so that many probes are sent at once.

use std::time::Duration;

use crate::addr::Addr;
use crate::policy::Policy;
use crate::time::{Time, micros};

/// The slots of one `check_interval`.
const SLOTS: u32 = 20;

/// The next moment at `phase` of an interval that is at least half an interval away.
pub(super) fn next(now: Time, interval: Duration, phase: Duration) -> Time {
    let interval = micros(interval).max(1);
    let from = now.as_micros() + interval / 2;
    let past = (from + interval - micros(phase) % interval) % interval;
    Time::from_micros(from + interval - past)
}

/// The slot of an instance. It only spreads the load, so any even function of the address will do.
pub(super) fn phase_of(addr: &Addr, policy: &Policy) -> Duration {
    let bytes = addr.host().bytes().chain(addr.port().to_be_bytes());
    let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    policy.check_interval * ((bytes.fold(0x811c_9dc5, mix) >> 8) % SLOTS) / SLOTS
}
