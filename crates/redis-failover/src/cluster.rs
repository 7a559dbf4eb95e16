//! The cluster as it is shown and changed at run time: its members, and how to add or remove one.

mod listener;
mod multi_node;

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Request;
use failover_core::node::NodeId;
use serde::Serialize;

pub(crate) use self::listener::NodeListener;
pub(crate) use self::multi_node::MultiNodeCluster;
use crate::broker::{MemberRole, MemberView, NotChanged};
use crate::http_addr::HttpAddr;
use crate::node_calls::MemberChange;

/// After its start, a node names no masters until it has caught up with the leader, for at most this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster of this node. A clone is the same one.
#[derive(Clone, Debug)]
pub(crate) enum Cluster {
    /// A single node without a broker.
    Alone {
        node: NodeId,
        /// The address of its HTTP API, if the API listens on one specific address.
        http: Option<HttpAddr>,
    },
    /// One of several nodes, or a node that others can join.
    MultiNode(MultiNodeCluster),
    /// The cluster of a test.
    #[cfg(test)]
    Fake(std::sync::Arc<fake::FakeCluster>),
}

/// What is shown of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ClusterView {
    pub(crate) broker: &'static str,
    /// The fencing token's number, when the broker has terms and knows one.
    pub(crate) term: Option<u64>,
    pub(crate) members: Vec<MemberView>,
    /// Why this node cannot work as a member, or what is wrong with etcd or ZooKeeper. Missing if all is well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<String>,
    #[serde(skip)]
    pub(crate) timing: Timing,
}

impl ClusterView {
    /// The members that count for a quorum.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.role != MemberRole::Learner)
    }

    /// The voters that cannot take part in decisions.
    pub(crate) fn absent_voters(&self) -> impl Iterator<Item = &MemberView> {
        self.voters().filter(|member| !member.reachable)
    }
}

/// How long the other members take to answer, and how long they may.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timing {
    /// The quickest of the recent answers of each member that answers.
    pub(crate) round_trips: Vec<(NodeId, Duration)>,
    /// `raft_election_max_ms`, if the broker is Raft.
    pub(crate) election_max: Option<Duration>,
}

/// Another member that answers Sentinel clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Neighbour {
    pub(crate) id: NodeId,
    /// The address for these clients.
    pub(crate) sentinel: Addr,
    /// Time since this node last heard from it.
    pub(crate) since_contact: Duration,
}

impl Cluster {
    /// The current state of the cluster.
    pub(crate) fn view(&self) -> ClusterView {
        match self {
            Self::Alone { node, http } => ClusterView {
                broker: "none",
                term: None,
                members: vec![MemberView {
                    id: node.clone(),
                    addr: None,
                    http: http.clone(),
                    role: MemberRole::Leader,
                    last_contact_ms: Some(0),
                    log_index: None,
                    reachable: true,
                    problem: None,
                }],
                problem: None,
                timing: Timing::default(),
            },
            Self::MultiNode(several) => several.view(),
            #[cfg(test)]
            Self::Fake(fake) => fake.view.clone(),
        }
    }

    /// Waits until this node shows everything that the leader had when it was asked. The caller limits the time.
    pub(crate) async fn wait_caught_up(&self) {
        match self {
            Self::Alone { .. } => {}
            Self::MultiNode(several) => several.wait_caught_up().await,
            #[cfg(test)]
            Self::Fake(_) => {}
        }
    }

    /// Waits until this node may send clients to masters. Those that it stored may have been replaced while it was down.
    pub(crate) async fn wait_after_start(&self) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, self.wait_caught_up()).await;
    }

    /// The other members that answer Sentinel clients, if this node has heard from them since its start; sorted by id.
    pub(crate) fn neighbours(&self) -> Vec<Neighbour> {
        match self {
            Self::Alone { .. } => Vec::new(),
            Self::MultiNode(several) => several.neighbours(),
            #[cfg(test)]
            Self::Fake(_) => Vec::new(),
        }
    }

    /// Why a request cannot be carried out yet: its result needs fields of the record that a member of an older release would
    /// drop, or a member that did not answer yet may be one.
    pub(crate) async fn refusal_reason(&self, request: &Request) -> Option<String> {
        let needs_new_fields = matches!(
            request,
            Request::Tune { .. } | Request::LeaveToOthers { .. } | Request::AddPaused { .. }
        );
        let why = match self {
            Self::MultiNode(several) if needs_new_fields => {
                several.why_fields_may_be_dropped().await
            }
            Self::Alone { .. } | Self::MultiNode(_) => None,
            #[cfg(test)]
            Self::Fake(_) => None,
        }?;
        Some(format!("{why}; nothing was changed"))
    }

    /// The leader's HTTP address, for clients that were refused here; `None` for a single node.
    pub(crate) fn leader_http(&self) -> Option<HttpAddr> {
        match self {
            Self::Alone { .. } => None,
            Self::MultiNode(several) => several.leader_http(),
            #[cfg(test)]
            Self::Fake(fake) => fake.leader_http.clone(),
        }
    }

    /// Adds a node, replacing the named member if there is one, and returns when the node is a voter. Call this in a
    /// separate task, so that the change completes even if the client disconnects.
    pub(crate) async fn add(&self, addr: Addr, replaces: Option<Addr>) -> Result<(), NotChanged> {
        match self {
            Self::Alone { .. } => Err(NotChanged::alone()),
            Self::MultiNode(several) => several.change(MemberChange::Add(addr, replaces)).await,
            #[cfg(test)]
            Self::Fake(fake) => fake.change(format!("add {addr} {replaces:?}")).await,
        }
    }

    /// Removes a member, and returns when it is no longer a voter.
    pub(crate) async fn remove(&self, member: Addr) -> Result<(), NotChanged> {
        match self {
            Self::Alone { .. } => Err(NotChanged::alone()),
            Self::MultiNode(several) => several.change(MemberChange::Remove(member)).await,
            #[cfg(test)]
            Self::Fake(fake) => fake.change(format!("remove {member}")).await,
        }
    }
}

#[cfg(test)]
pub(crate) mod fake {
    use std::sync::Mutex;

    use super::*;

    /// A fake cluster that returns preset results and records its calls.
    #[derive(Debug)]
    pub(crate) struct FakeCluster {
        pub(crate) view: ClusterView,
        pub(crate) leader_http: Option<HttpAddr>,
        /// `None`: it never answers.
        pub(crate) result: Option<Result<(), NotChanged>>,
        pub(crate) asked: Mutex<Vec<String>>,
    }

    impl FakeCluster {
        pub(super) async fn change(&self, what: String) -> Result<(), NotChanged> {
            self.asked.lock().expect("not poisoned").push(what);
            match &self.result {
                Some(result) => result.clone(),
                None => std::future::pending().await,
            }
        }
    }
}
