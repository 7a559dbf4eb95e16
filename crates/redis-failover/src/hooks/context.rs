//! What hooks need from the rest of the program.

use std::sync::Arc;

use failover_core::node::NodeId;
use tokio::sync::watch;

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
