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

/// A node that gives way is registered again within this time. It is still not reached then.
const REGISTERS_WITHIN: Duration = Duration::from_secs(3);

/// The members whose last call failed.
#[derive(Debug, Default)]
pub(super) struct FailedCalls(BTreeMap<NodeId, FailedMember>);

#[derive(Debug)]
struct FailedMember {
    since: Time,
    /// When a call last failed while the member was registered, and why.
    last: Time,
    why: String,
}

impl FailedCalls {
    fn note(&mut self, now: Time, node: &NodeId, is_registered: bool, failure: Option<String>) {
        let before = self.0.remove(node);
        let after = failure.and_then(|why| match is_registered {
            true => Some(FailedMember { since: before.map_or(now, |it| it.since), last: now, why }),
            false => before.filter(|it| now.since(it.last) < REGISTERS_WITHIN),
        });
        self.0.extend(after.map(|after| (node.clone(), after)));
    }

    /// The members that have failed for long, each with the reason.
    fn lasting(&self, now: Time) -> BTreeMap<NodeId, String> {
        let lasting = self.0.iter().filter(|(_, failed)| now.since(failed.since) >= GRACE);
        lasting.map(|(node, failed)| (node.clone(), failed.why.clone())).collect()
    }
}

impl ExternalBroker {
    /// Notes the result of a regular call to a member.
    pub(crate) fn note_call(&self, node: &NodeId, failure: Option<String>) {
        let is_registered = self.address_of(node).is_some();
        lock(&self.0.failed_calls).note(self.0.clock.now(), node, is_registered, failure);
    }

    /// The members that are not reached, each with the reason.
    pub(crate) fn unreached(&self) -> BTreeMap<NodeId, String> {
        let mut lasting = lock(&self.0.failed_calls).lasting(self.0.clock.now());
        let state = self.cluster_state();
        lasting.retain(|id, _| state.node(id).is_some() && state.members().contains_key(id));
        lasting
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_gives_way_stays_unreached_and_one_that_was_gone_gets_new_time() {
        for (unregistered, is_unreached) in [(9..10, true), (6..10, false)] {
            let mut calls = FailedCalls::default();
            for secs in 0..=10 {
                let (now, failure) = (Time::from_millis(secs * 1_000), Some("timeout".to_owned()));
                calls.note(now, &NodeId::new("b"), !unregistered.contains(&secs), failure);
            }
            assert_eq!(!calls.lasting(Time::from_millis(10_000)).is_empty(), is_unreached);
        }
    }
}
