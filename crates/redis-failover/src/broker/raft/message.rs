//! Messages between members, and from nodes that want to become members.

use failover_core::addr::Addr;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteResponse};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::store::StoredCluster;
use super::types::{MemberId, SnapshotLabel, Types, Vote, VoteRequest};

/// A message to another node.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberCall {
    /// A message of openraft.
    Raft(RaftCall),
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
    Fresh(FreshNode),
    /// The node is a member, or is about to become one.
    Member(MemberStatus),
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
pub(crate) struct FreshNode {
    /// The number of its store.
    pub(crate) nonce: u64,
    /// The configured first members of the cluster, including itself.
    pub(crate) list: Vec<Addr>,
    /// Its `raft_addr`. Older releases do not send it.
    #[serde(default)]
    pub(crate) addr: Option<Addr>,
}

/// A member, and what it knows about its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberStatus {
    pub(crate) id: MemberId,
    pub(crate) cluster: StoredCluster,
    /// The members that it knows. A founder may not know any yet.
    pub(crate) members: Vec<(MemberId, Addr)>,
    /// Its `raft_addr`. Older releases do not send it.
    #[serde(default)]
    pub(crate) addr: Option<Addr>,
}

/// A message of Raft.
#[derive(Serialize, Deserialize)]
pub(crate) struct RaftCall {
    pub(super) from: MemberId,
    pub(super) to: MemberId,
    pub(super) cluster: u64,
    /// Whether a majority has acknowledged the sender as the leader a moment ago. A leader that is cut off with a
    /// minority keeps sending to it.
    pub(super) leads: bool,
    pub(super) rpc: Rpc,
}

impl RaftCall {
    /// Whether it is from a leader, and has nothing to store.
    pub(super) fn is_heartbeat(&self) -> bool {
        matches!(&self.rpc, Rpc::Append(request) if request.entries.is_empty())
    }

    /// A message from a candidate.
    #[cfg(test)]
    pub(super) fn candidate(
        from: MemberId,
        to: MemberId,
        cluster: u64,
        request: VoteRequest,
    ) -> Self {
        Self { from, to, cluster, leads: false, rpc: Rpc::Vote(request) }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Rpc {
    Append(AppendEntriesRequest<Types>),
    /// Asks whether the member has a leader.
    PreVote,
    Vote(VoteRequest),
    Snapshot(SnapshotChunk),
}

/// The reply to a Raft message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftReply {
    Append {
        reply: AppendReply,
        /// How long the member will not vote for another node, if it follows the sender.
        keeps_ms: u64,
    },
    PreVote {
        has_leader: bool,
    },
    Vote(VoteResponse<Types>),
    /// Older releases send an error if they lack the chunks before this one. Newer ones refuse the chunk.
    Snapshot(Result<SnapshotResponse<Types>, serde_json::Value>),
    /// The message was for another recipient, or the recipient cannot answer; contains the reason.
    Refused(String),
}

/// What a member did with entries or a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    /// It has them on its disk.
    Success,
    /// It lacks the entry before them.
    Conflict,
    /// It has voted for a later leader than the sender.
    HigherVote(Vote),
}

impl AppendReply {
    /// Whether the member accepts the sender as its leader, even if their logs differ.
    pub(super) fn accepts_leader(self) -> bool {
        match self {
            Self::Success | Self::Conflict => true,
            Self::HigherVote(_) => false,
        }
    }
}

/// A part of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotLabel,
    /// The number of bytes before this part.
    pub(super) offset: usize,
    #[serde(serialize_with = "write_hex", deserialize_with = "read_hex")]
    pub(super) data: Vec<u8>,
    /// Whether it is the last part.
    pub(super) done: bool,
}

fn write_hex<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&to_hex(bytes))
}

fn read_hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    from_hex(&String::deserialize(deserializer)?)
        .ok_or_else(|| D::Error::custom("a part of a snapshot is not valid hexadecimal"))
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";

fn to_hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(DIGITS[usize::from(nibble & 15)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(*byte)]).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_round_trip_through_hex_digits() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(from_hex(&to_hex(&bytes)), Some(bytes));
        for wrong in ["0", "0g", "é"] {
            assert_eq!(from_hex(wrong), None, "{wrong}");
        }
    }
}
