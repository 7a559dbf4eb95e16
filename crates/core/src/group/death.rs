//! Whether the master is dead. Everything that depends on it asks here, and in this order:
//!
//! 1. What does this node see itself? [`Group::sees_dead`] is all that it tells other nodes when they ask.
//! 2. Do enough voters see the same? [`Group::agreement`] counts them, and asks those that did not say so yet.
//! 3. Do the replicas know better? [`corroborate`](super::corroborate::corroborate) judges what they say of their links.
//!
//! A failover is decided after all three (`failover/doubt.rs`). Right before the promotion is sent the first two are asked
//! again (`failover/due.rs`), as they are when a master falls silent in the middle of a switchover.

use super::Group;
use crate::time::Time;
use crate::watch::{Death, Watch};

/// How the master has failed, as this node sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeenDeath {
    pub(super) death: Death,
    /// The first sign of it.
    pub(super) sign: Time,
    /// Since when it counts as down.
    pub(super) down: Time,
}

impl Group {
    /// Whether the recorded master is dead for this node.
    pub(super) fn sees_dead(&self, now: Time) -> Option<SeenDeath> {
        let watch = self.master()?;
        let policy = &self.policy;
        if let Some(death) = watch.death() {
            let sign = watch.trouble_since().unwrap_or(watch.since());
            let down = match death {
                Death::Refusing => sign + policy.crash_down_time,
                Death::Hung | Death::Unreachable | Death::Loading => sign + policy.max_down_time,
                Death::Emptied => sign,
            };
            return Some(SeenDeath { death, sign, down: down.min(now) });
        }
        if let Some(sign) = watch.loading_since() {
            let down = sign + policy.max_loading_time;
            return (now >= down).then_some(SeenDeath { death: Death::Loading, sign, down });
        }
        let sign = watch.process_since();
        let emptied = SeenDeath { death: Death::Emptied, sign, down: sign };
        self.reign.is_emptied().then_some(emptied)
    }

    /// Whether the state of the master is unknown until its next answer, because this node was paused.
    pub(super) fn master_is_asked_again(&self) -> bool {
        self.master().is_some_and(Watch::is_asked_anew)
    }
}
