//! The hooks that are asked before a failover: what they answer, and when.

use std::time::Duration;

use failover_core::time::Time;
use fastrand::Rng;

use super::World;
use super::drawn::draw_objections;

#[derive(Debug)]
pub(super) struct ModelHooks {
    /// The generator for a hook's objections, if the run has such a hook.
    objections: Option<Rng>,
    /// How much longer than usual they need.
    delay: Duration,
    /// When their last answer arrives.
    answer_at: Time,
}

impl ModelHooks {
    pub(super) fn new(seed: u64, draw: bool) -> Self {
        Self {
            objections: draw_objections(seed, draw),
            delay: Duration::ZERO,
            answer_at: Time::ZERO,
        }
    }

    pub(super) fn delay(&self) -> Duration {
        self.delay
    }
}

impl World {
    /// From now on hooks need this much longer to answer before a failover.
    pub fn delay_hooks(&mut self, delay: Duration) {
        self.hooks.delay = delay;
    }

    /// Whether the answer of the hooks is on its way.
    pub fn awaits_hooks(&self) -> bool {
        self.now < self.hooks.answer_at
    }

    /// How long the hooks need, and their veto. While faults are active they may be slow, or give no answer: `None`.
    pub(super) fn ask_hooks(&mut self) -> Option<(Duration, Option<String>)> {
        let is_slow = self.in_fault_phase && self.rng.u8(..20) == 0;
        let micros = self.rng.u64(5..if is_slow { 400_000 } else { 200 });
        let objections = self.hooks.objections.as_mut().filter(|_| self.in_fault_phase);
        let veto = match objections.map(|rng| rng.u8(..6)) {
            Some(0) => Some("not on a Sunday".to_owned()),
            Some(1) => return None,
            Some(_) | None => None,
        };
        let takes = Duration::from_micros(micros) + self.hooks.delay;
        self.hooks.answer_at = self.now + takes;
        Some((takes, veto))
    }
}
