//! Hook events: their kinds, and an occurrence that still has to be delivered.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
use crate::named::named_enum;
use crate::node::NodeId;
use crate::time::Time;

named_enum! {
    /// What a hook can be run on.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "snake_case")]
    pub enum HookEvent {
        /// A failover is about to be decided, and may be vetoed. It is a question, and never recorded.
        BeforeFailover = "before_failover",
        /// The leading node sees the master down. It is seen and not agreed, so that it is not recorded.
        MasterDown = "master_down",
        /// The leading node sees the master up again, which was not replaced meanwhile. Not recorded either.
        MasterUp = "master_up",
        /// A failover was decided.
        FailoverStarted = "failover_started",
        /// A dead master was replaced: the new one is verified and recorded.
        AfterFailover = "after_failover",
        /// A failover or switchover failed after something had been changed.
        FailoverFailed = "failover_failed",
        /// A before-failover hook said no.
        FailoverVetoed = "failover_vetoed",
        /// A healthy master was replaced, on request or by hand.
        Switchover = "switchover",
        /// An old master came back as one and was made a replica.
        MasterReturned = "master_returned",
        /// A replica went down, or lost its link to the master for long.
        ReplicaDown = "replica_down",
        /// A replica is back and follows the master.
        ReplicaUp = "replica_up",
        /// The program stopped acting on the group after a failed failover.
        Halted = "halted",
        /// The program stopped acting on the group on request.
        Paused = "paused",
        /// The program acts on the group again.
        Resumed = "resumed",
        /// This node no longer knows a leader. Each node reports this for itself.
        QuorumLost = "quorum_lost",
        /// This node knows a leader again.
        QuorumBack = "quorum_back",
    }

    /// The name as it is written in settings and payloads.
    pub const fn name;
    pub const ALL;
}

impl HookEvent {
    /// By its name.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|event| event.name() == name)
    }
}

/// Something that happened to a group, as it is delivered to hooks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occurrence {
    /// Counts the occurrences of the group.
    pub number: u64,
    /// The kind of event.
    pub event: HookEvent,
    /// When it was proposed, by the clock of the node that did.
    pub at: Time,
    /// The proposing node.
    pub leader: NodeId,
    /// The last epoch that the group had taken by then.
    pub epoch: u64,
    /// The entry of history that it belongs to.
    pub history_id: Option<String>,
    /// The previous master, if the master changed or was about to change.
    pub old_master: Option<Addr>,
    /// The new or intended master.
    pub new_master: Option<Addr>,
    /// The instance concerned, where it is not the group as a whole.
    pub addr: Option<Addr>,
    /// A sentence that says what happened and why.
    pub reason: String,
    /// The hooks for which delivery succeeded or was abandoned, while it is still pending for others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub told: BTreeSet<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_same_in_settings_payloads_and_the_record() {
        for event in HookEvent::ALL {
            assert_eq!(HookEvent::by_name(event.name()), Some(event));
            let written = serde_json::to_string(&event).expect("to text");
            assert_eq!(written, format!("\"{}\"", event.name()));
        }
    }
}
