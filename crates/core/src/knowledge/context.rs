//! What a group needs to know about the rest of the node when it decides.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::node::{GroupName, Leadership, NodeId};
use crate::owners::Owners;
use crate::policy::Policy;
use crate::schedule::rush_pause;
use crate::time::Time;

/// The state of the fleet that a group needs to handle an event.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// What time it is.
    pub now: Time,
    /// This node.
    pub me: &'a NodeId,
    /// Which node is the leader.
    pub leadership: &'a Leadership,
    /// Whether a leader is known, or was a moment ago.
    pub led: bool,
    /// The voters of the committed membership.
    pub voters: &'a [NodeId],
    /// The voters that are known to be absent.
    pub absent: &'a [NodeId],
    /// Which group an address or a history belongs to.
    pub owners: &'a Owners,
    /// How many instances of all groups are in trouble.
    pub crowd: usize,
    /// Whether many instances have just failed, so that work that is not urgent must wait.
    pub rushes: bool,
    /// The groups that are about to be removed because their server belongs to another group.
    pub merging: &'a BTreeSet<GroupName>,
}

impl Context<'_> {
    pub(crate) fn leads(&self) -> bool {
        self.leadership.token().is_some()
    }

    /// How long probes that can wait are delayed.
    pub(crate) fn rush_pause(&self, policy: &Policy) -> Duration {
        if self.rushes { rush_pause(policy.check_interval) } else { Duration::ZERO }
    }
}
