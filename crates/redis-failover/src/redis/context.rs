//! What the tasks of all servers share.

use std::sync::Mutex;

use failover_core::own_names::OwnNames;

use super::rewrite_schedule::RewriteSchedule;
use super::unannounced::Unannounced;
use crate::broker::Broker;
use crate::clock::Clock;
use crate::events::Events;
use crate::resolve::Resolver;

#[derive(Debug)]
pub(crate) struct ProbeContext {
    pub(crate) clock: Clock,
    pub(crate) events: Events,
    pub(crate) broker: Broker,
    pub(crate) resolver: Resolver,
    pub(crate) own_names: Mutex<OwnNames>,
    pub(crate) rewrite_schedule: RewriteSchedule,
    pub(crate) unannounced: Unannounced,
}
