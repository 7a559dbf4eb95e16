//! What is known of an instance if the other nodes count too.
//!
//! `see.watches` has only what this node has read itself. The functions here give the same, unless the instance is out of this
//! node's reach: then they use the report of a node that reaches it.

use std::sync::Arc;

use super::See;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::node::NodeId;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

impl See<'_> {
    /// The newest facts of an instance, from this node or from one that reaches it.
    pub(crate) fn facts_of(&self, addr: &Addr) -> Option<&Facts> {
        self.facts_from_other_node(addr)
            .map(|(_, facts)| facts)
            .or_else(|| self.watches.facts(addr))
    }

    /// The same, if they were asked for at `since` or later.
    pub(crate) fn facts_since(&self, addr: &Addr, since: Time) -> Option<&Facts> {
        self.facts_of(addr).filter(|facts| facts.asked_at >= since)
    }

    /// The same, if the instance still [serves](Self::serves).
    pub(crate) fn current_since(&self, addr: &Addr, since: Time) -> Option<&Facts> {
        self.facts_since(addr, since).filter(|_| self.serves(addr))
    }

    /// The newest facts of an instance that still [serves](Self::serves).
    pub(crate) fn current(&self, addr: &Addr) -> Option<&Facts> {
        self.current_since(addr, Time::ZERO)
    }

    /// The node that reaches an instance which this node does not reach, or which refuses its login; `None` when this node
    /// reaches it itself, or no node does.
    pub(crate) fn reached_by(&self, addr: &Addr) -> Option<&NodeId> {
        self.facts_from_other_node(addr).map(|(node, _)| node)
    }

    /// What another node read of an instance that is out of this node's reach, and which node.
    pub(crate) fn facts_from_other_node(&self, addr: &Addr) -> Option<(&NodeId, &Facts)> {
        self.watches.get(addr).filter(|watch| watch.is_out_of_reach())?;
        self.peer_facts(addr)
    }

    /// Whether an instance answers this node, or one that reaches it.
    pub(crate) fn serves(&self, addr: &Addr) -> bool {
        self.watches.serving(addr).is_some() || self.reached_by(addr).is_some()
    }

    /// Whether an instance is up for this node or for another one, although it may not answer at the moment.
    pub(crate) fn is_up(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_some_and(|watch| watch.state() == State::Up)
            || self.peer_sights(addr).any(|(_, sight)| sight.state == State::Up)
    }

    /// Whether an instance is away for this node, and no other node is known to reach it.
    pub(crate) fn is_away(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_some_and(Watch::away) && self.reached_by(addr).is_none()
    }

    /// The process at an address, as it was last read here or by the node that reaches it.
    pub(crate) fn run_id_of(&self, addr: &Addr) -> Option<Arc<str>> {
        self.facts_of(addr)?.run_id.clone()
    }

    /// The process that this node itself read at an address. Another node may reach a different one there.
    pub(crate) fn run_id_here(&self, addr: &Addr) -> Option<Arc<str>> {
        self.watches.facts(addr)?.run_id.clone()
    }
}
