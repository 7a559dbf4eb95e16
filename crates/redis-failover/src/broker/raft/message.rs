//! Messages between members, and from nodes that want to become members.

use failover_core::addr::Addr;
use serde::{Deserialize, Serialize};

use super::network::{self, RaftReply};
use super::store::StoredCluster;
use super::types::MemberId;

/// A message to another node.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberCall {
    /// A message of openraft.
    Raft(network::RaftCall),
    /// Asks for the state of the node.
    Hello,
    /// From the leader: join this cluster.
    Invite(StoredCluster),
    /// To the leader of this cluster: let this node vote, instead of the old member at its address.
    Join { cluster: u64, id: MemberId, addr: Addr },
}

/// The answer to a message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MemberAnswer {
    /// An answer of openraft.
    Raft(RaftReply),
    /// The node is not a member of a cluster.
    Fresh(Fresh),
    /// The node is a member, or is about to become one.
    Member(About),
    /// The node joins, under this number.
    Joined(MemberId),
    /// The request is being handled.
    Noted,
    /// The leader is at this address.
    Elsewhere(Addr),
    /// The request was refused, for this reason.
    Refused(String),
}

/// A node that is not a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fresh {
    /// The number of its store.
    pub(crate) nonce: u64,
    /// The configured first members of the cluster, including itself.
    pub(crate) list: Vec<Addr>,
}

/// A member, and what it knows about its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) id: MemberId,
    pub(crate) cluster: StoredCluster,
    /// The members that it knows. A founder may not know any yet.
    pub(crate) members: Vec<(MemberId, Addr)>,
}
