//! One leadership, as every node knows it. It is replaced whole by the next.

use super::quorum::PeerViews;
use crate::time::Time;

/// The present leadership.
#[derive(Debug)]
pub(super) struct Term {
    since: Time,
    /// What the other nodes see.
    pub(super) peers: PeerViews,
}

impl Term {
    pub(super) fn begin(now: Time) -> Self {
        Self { since: now, peers: PeerViews::default() }
    }

    /// When the leadership began. Earlier readings must not be used to continue the work of another leader.
    pub(super) fn since(&self) -> Time {
        self.since
    }

    /// Marks all readings so far as outdated.
    pub(super) fn distrust(&mut self, now: Time) {
        self.since = now;
    }
}
