//! The single operation that the leader has in progress for a group.
//!
//! It is not in the record. The next leader simply does it again, or finds in the record how far it came.

use std::time::Duration;

use super::Group;
use super::failover::{Doubt, Promotion, Vetting};
use super::repair::Repairing;
use super::repoint::Repointing;
use crate::time::{Time, first};

/// The operation in progress.
#[derive(Debug, Default)]
pub(super) enum Work {
    /// Nothing.
    #[default]
    Idle,
    /// The master is down for this node: voters and replicas are asked whether it is dead.
    Doubting(Doubt),
    /// Hooks are asked about a failover.
    Vetting(Vetting),
    /// A proposal with this number is with the broker.
    Proposing(u64),
    /// A candidate is made the master.
    Promoting(Promotion),
    /// The other replicas are pointed at the new master.
    Repointing(Repointing),
    /// One instance is being repaired.
    Repairing(Repairing),
}

impl Work {
    pub(super) fn is_idle(&self) -> bool {
        matches!(self, Self::Idle)
    }

    pub(super) fn is_proposing(&self) -> bool {
        matches!(self, Self::Proposing(_))
    }

    pub(super) fn is_vetting(&self) -> bool {
        matches!(self, Self::Vetting(_))
    }

    pub(super) fn is_repairing(&self) -> bool {
        matches!(self, Self::Repairing(_))
    }

    /// What is known of a master that is down for this node.
    pub(super) fn doubt(&self) -> Option<Doubt> {
        if let Self::Doubting(doubt) = self { Some(*doubt) } else { None }
    }

    /// How far the promotion of a candidate is.
    pub(super) fn promotion(&self) -> Option<Promotion> {
        if let Self::Promoting(promotion) = self { Some(*promotion) } else { None }
    }

    /// This node was paused: that time does not count.
    fn exclude_pause(&mut self, now: Time, stalled: Duration) {
        match self {
            Self::Idle | Self::Proposing(_) | Self::Doubting(_) => {}
            Self::Vetting(vetting) => vetting.exclude_pause(stalled),
            Self::Promoting(promotion) => promotion.exclude_pause(now, stalled),
            Self::Repointing(repointing) => repointing.exclude_pause(now, stalled),
            Self::Repairing(repairing) => repairing.exclude_pause(stalled),
        }
    }
}

/// When the last decision must be evaluated again, regardless of events.
#[derive(Debug, Default)]
pub(super) struct Alarm(Option<Time>);

impl Alarm {
    /// Asks for an evaluation at `at` at the latest.
    pub(super) fn wake_at(&mut self, at: Time) {
        self.0 = first([self.0, Some(at)]);
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}

impl Group {
    /// Whether no operation is in progress, on this node or in the record.
    pub(crate) fn is_idle(&self) -> bool {
        self.lead.work().is_idle() && self.record.saga.is_none()
    }

    /// This node was paused. Silence during that time proves nothing.
    pub fn discard(&mut self, now: Time, stalled: Duration) {
        for watch in self.watches.values_mut() {
            watch.discard(stalled, now, &self.policy);
        }
        self.lead.work_mut().exclude_pause(now, stalled);
    }

    /// The next timeout of the group, apart from those of its instances.
    pub(super) fn work_timeout(&self) -> Option<Time> {
        let restart = self.restart_timeout();
        if let Some((until, _)) = self.lead.blocked() {
            // Nothing else is done before, whatever is due.
            return Some(restart.map_or(*until, |at| at.min(*until)));
        }
        let work = match self.lead.work() {
            Work::Idle | Work::Proposing(_) => None,
            Work::Doubting(doubt) => Some(doubt.again_at()),
            Work::Vetting(vetting) => Some(vetting.deadline()),
            Work::Promoting(promotion) => Some(self.promotion_timeout(promotion)),
            Work::Repointing(repointing) => Some(repointing.timeout(&self.policy)),
            Work::Repairing(repairing) => Some(repairing.deadline()),
        };
        let hold = self.brakes.hold_until();
        let fence = self.fence_timeout();
        first([hold, work, restart, self.alarm.0, self.request_timeout(), fence])
    }
}
