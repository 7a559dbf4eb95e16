//! What hooks need from the rest of the program.

use std::sync::Arc;

use failover_core::node::NodeId;
use tokio::sync::watch;

use super::HookCall;
use crate::broker::Broker;
use crate::clock::Clock;
use crate::events::Events;
use crate::published::Published;

/// The parts of this node that are used while hooks run.
#[derive(Clone)]
pub(crate) struct HookContext {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    pub(crate) broker: Broker,
    pub(crate) events: Events,
    /// The groups as they are now.
    pub(crate) groups: Arc<Published>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl HookContext {
    /// Whether the group has an even newer master than this event reports. Clients must not be led back to an older one.
    pub(super) fn is_outdated(&self, call: &HookCall) -> bool {
        let Some(change) = call.master_change() else { return false };
        // The shown group may be slightly older than the event, but a higher epoch is always newer.
        let group = self.groups.group(change.group.as_str());
        group.is_some_and(|now| now.epoch > change.epoch && now.master != change.new_master)
    }
}
