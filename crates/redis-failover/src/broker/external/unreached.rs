//! Members that are registered in the store, and that this node cannot reach.
//!
//! The store elects the leader without them, so all looks well until their votes on a dead master are needed.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::node::{Leadership, NodeId};
use failover_core::time::Time;

use super::{ExternalBroker, lock};

/// How long calls must have failed. It is longer than the default session of a node that died.
const GRACE: Duration = Duration::from_secs(5);

/// For each member whose last call failed: since when calls fail, and why.
pub(super) type FailedCalls = BTreeMap<NodeId, (Time, String)>;

impl ExternalBroker {
    /// Notes the result of a regular call to a member.
    pub(crate) fn note_call(&self, node: &NodeId, failure: Option<String>) {
        let failure = failure.filter(|_| self.address_of(node).is_some());
        let mut failed = lock(&self.0.failed_calls);
        let since = failed.remove(node).map_or_else(|| self.0.clock.now(), |(since, _)| since);
        failed.extend(failure.map(|why| (node.clone(), (since, why))));
    }

    /// The members that are not reached, each with the reason.
    pub(crate) fn unreached(&self) -> BTreeMap<NodeId, String> {
        let now = self.0.clock.now();
        let failed = lock(&self.0.failed_calls).clone();
        let state = self.cluster_state();
        let counts = |id: &NodeId| state.node(id).is_some() && state.members().contains_key(id);
        let lasting =
            failed.into_iter().filter(|(id, (since, _))| now.since(*since) >= GRACE && counts(id));
        lasting.map(|(id, (_, why))| (id, why)).collect()
    }

    /// The members whose votes would be missing, sorted; `None` while the store is not read completely.
    pub(super) fn missing_voters(&self, leadership: &Leadership) -> Option<Vec<NodeId>> {
        let mut missing = self.cluster_state().absent()?;
        // Only the leader asks for votes.
        if leadership.token().is_some() {
            missing.extend(self.unreached().into_keys());
            missing.sort();
        }
        Some(missing)
    }

    /// A sentence about the first member that is not reached.
    pub(super) fn unreached_problem(&self) -> Option<String> {
        let (node, why) = self.unreached().pop_first()?;
        let addr = self.address_of(&node)?;
        Some(format!(
            "{node} is registered in {}, but this node cannot reach it at {addr} ({why}): set node_addr on every node to \
             an address and port that the others can reach",
            self.name()
        ))
    }
}
