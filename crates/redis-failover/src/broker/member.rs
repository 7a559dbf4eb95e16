//! A member of the cluster as it is shown, and why members were not changed.

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use failover_core::node::NodeId;
use serde::Serialize;

use crate::http_addr::HttpAddr;

/// What is shown of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct MemberView {
    pub(crate) id: NodeId,
    /// Its address for the other nodes.
    pub(crate) addr: Option<Addr>,
    /// The address of its HTTP API, if this node knows it.
    pub(crate) http: Option<HttpAddr>,
    pub(crate) role: MemberRole,
    /// Time since the leader, or else this node, last heard from it.
    pub(crate) last_contact_ms: Option<u64>,
    /// The index of its newest log entry.
    pub(crate) log_index: Option<u64>,
    /// Whether it answers and can take part in decisions.
    pub(crate) reachable: bool,
    /// Why it cannot take part although it answers. Missing otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<&'static str>,
}

impl MemberView {
    /// It answers, but cannot take part in decisions for this reason.
    pub(crate) fn set_problem(&mut self, problem: &'static str) {
        (self.reachable, self.problem) = (false, Some(problem));
    }

    /// Its name, and why it is not reachable.
    pub(crate) fn describe_absence(&self) -> String {
        match self.problem {
            Some(problem) => format!("{} answers, but {problem}", self.id),
            None => format!("{} does not answer", self.id),
        }
    }
}

/// The role of a member in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum MemberRole {
    Leader,
    Follower,
    /// It receives the log and cannot vote yet.
    Learner,
}

/// Why the members were not changed, or that the outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct NotChanged {
    pub(crate) code: RefusalCode,
    pub(crate) message: String,
}

impl NotChanged {
    pub(crate) fn alone() -> Self {
        Self {
            code: RefusalCode::Refused,
            message: "this node is alone (broker none) and has no members to change; start it with raft_addr and \
                      raft_data_dir, or with zk_addr or etcd_addr, to make it part of a cluster"
                .to_owned(),
        }
    }
}
