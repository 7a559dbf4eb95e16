//! Lets time pass for the fleet of a test.

use std::time::Duration;

use failover_core::fleet::Fleet;
use failover_core::time::Time;

/// A test's model of the world around one fleet.
pub(crate) trait Timers {
    /// The fleet, and the present time.
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time);

    /// Carries out the actions of the fleet until it has none left.
    fn drain(&mut self);

    /// Fires every timer of the next `ms` milliseconds at its time.
    fn pass(&mut self, ms: u64) {
        let end = *self.fleet_and_now().1 + Duration::from_millis(ms);
        let mut rounds = 0;
        while let Some(at) = self.fleet_and_now().0.poll_timeout().filter(|at| *at <= end) {
            rounds += 1;
            assert!(rounds < 100_000, "a busy loop at {at}");
            let (fleet, now) = self.fleet_and_now();
            *now = at.max(*now);
            fleet.handle_timeout(*now);
            self.drain();
        }
        *self.fleet_and_now().1 = end;
    }
}
