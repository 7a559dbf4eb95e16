//! The types that openraft is used with: members, and batches of proposals.
//!
//! They are stored and sent, so changing them changes a format. The payload of the log includes its version; the store
//! has the version of everything else.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::node::{NodeId, Token};
use failover_core::record::Change;
use openraft::type_config::alias;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use sha2::{Digest, Sha256};

openraft::declare_raft_types!(
    /// The types for openraft.
    ///
    /// It tells leaders apart by term *and* member (its default), so that two candidates of one term need not both
    /// lose. A term can have two leaders one after the other, but only the last one can have committed anything. Here a
    /// leader acts only after a commit, so the term can still be used as a fencing token.
    pub(crate) Types:
        D = Batch,
        R = (),
        NodeId = MemberId,
        Node = RaftMember,
);

/// One entry of the log.
pub(crate) type LogEntry = alias::EntryOf<Types>;
/// A term, and the member that leads it or wants to.
pub(crate) type LeaderId = alias::LeaderIdOf<Types>;
/// The position of an entry in the log.
pub(crate) type LogId = alias::LogIdOf<Types>;
/// The member that another one voted for, or follows.
pub(crate) type Vote = alias::VoteOf<Types>;
/// The members.
pub(crate) type Membership = alias::MembershipOf<Types>;
/// The members, and the position of their entry in the log.
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
/// The state of Raft on this member.
pub(super) type MemberMetrics = openraft::RaftMetrics<Types>;
/// A request for a vote.
pub(crate) type VoteRequest = openraft::raft::VoteRequest<Types>;
/// The record as JSON, up to an entry of the log.
pub(crate) type RaftSnapshot = alias::SnapshotOf<Types, Arc<[u8]>>;
/// The last entry and the members in a snapshot.
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;

/// A [`SnapshotMeta`] as it is stored and sent, with an id.
///
/// A receiver puts chunks with the same id together. Earlier releases send the id that they find in their store, so two stored
/// snapshots must differ in it too.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotLabel {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    snapshot_id: String,
}

impl SnapshotLabel {
    pub(super) fn new(meta: &SnapshotMeta, id: u64) -> Self {
        let SnapshotMeta { last_log_id, last_membership } = meta.clone();
        Self { last_log_id, last_membership, snapshot_id: format!("{id:016x}") }
    }

    pub(super) fn into_meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_log_id, last_membership: self.last_membership }
    }
}

/// The position of the entry with this index, which this member wrote as the leader of this term.
pub(crate) fn log_id(term: u64, leader: MemberId, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}

/// The number of a member: made from its address, or random if it was invited or lost its store.
///
/// A member that lost its store does not know its votes, so it must not continue under the same number. People see its
/// [`name`] instead.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct MemberId(u64);

impl MemberId {
    /// The first number of a member with this address. It is the same on every node.
    pub(crate) fn first(addr: &Addr) -> Self {
        let digest = Sha256::digest(addr.to_string());
        Self(digest.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// A random number, for a member that was invited or that lost its store.
    ///
    /// # Errors
    /// A sentence, if this host has no random numbers.
    pub(crate) fn random() -> Result<Self, String> {
        random().map(Self)
    }
}

/// The name of a member: its address, which stays the same when it gets another number.
pub(crate) fn name(member: &RaftMember) -> NodeId {
    NodeId::new(&member.addr.to_string())
}

/// Addresses as text.
pub(crate) fn format_addrs<'a>(addrs: impl IntoIterator<Item = &'a Addr>) -> String {
    let texts: Vec<String> = addrs.into_iter().map(ToString::to_string).collect();
    texts.join(", ")
}

/// A random number.
///
/// # Errors
/// A sentence, if this host has no random numbers.
pub(crate) fn random() -> Result<u64, String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot generate random numbers: {error}"))?;
    Ok(u64::from_be_bytes(bytes))
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<MemberId> for String {
    fn from(id: MemberId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for MemberId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        u64::from_str_radix(&text, 16)
            .map(Self)
            .map_err(|_| format!("\"{text}\" is not the number of a member"))
    }
}

/// The conformance suite numbers its members.
#[cfg(test)]
impl From<u64> for MemberId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

/// What is known of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftMember {
    /// Where the other nodes reach it.
    pub(crate) addr: Addr,
}

/// openraft requires a default value, which stands for no member.
impl Default for RaftMember {
    fn default() -> Self {
        Self { addr: Addr::from(SocketAddr::from(([0, 0, 0, 0], 1))) }
    }
}

/// One run of one process. Only the run that made a proposal knows its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ProcessRun(pub(crate) u64);

/// Changes that are to be agreed, all or none of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Which run of which process proposed them.
    pub(crate) origin: ProcessRun,
    /// The sequence number within that run.
    pub(crate) number: u64,
    /// Under which leadership they were decided.
    pub(crate) token: Token,
    /// What is to be changed.
    pub(crate) changes: Changes,
}

/// Changes with their JSON encoding, so that they are encoded only once for all logs and followers.
#[derive(Clone, Debug)]
pub(crate) struct Changes {
    list: Vec<Change>,
    text: Box<RawValue>,
}

impl Changes {
    /// # Errors
    /// When something in them cannot be written as JSON.
    pub(crate) fn new(list: Vec<Change>) -> serde_json::Result<Self> {
        Ok(Self { text: to_raw_value(&list)?, list })
    }

    /// Their encoded length, in the log and on the network.
    pub(crate) fn bytes(&self) -> usize {
        self.text.get().len()
    }
}

impl Deref for Changes {
    type Target = [Change];

    fn deref(&self) -> &[Change] {
        &self.list
    }
}

impl PartialEq for Changes {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl Serialize for Changes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Changes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        let list = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        Ok(Self { list, text })
    }
}

/// What one entry of the log holds: the proposals that waited when it was made, in their order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredBatch", into = "StoredBatch")]
pub(crate) struct Batch {
    /// Shared, since an entry is read once per follower.
    pub(crate) proposals: Arc<[Proposal]>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} proposals", self.proposals.len())
    }
}

/// The version is a field and not an enum tag. To find a tag, serde would first buffer all other fields, for every entry
/// that a follower receives.
#[derive(Serialize, Deserialize)]
struct StoredBatch {
    version: BatchVersion,
    proposals: Arc<[Proposal]>,
}

#[derive(Serialize, Deserialize)]
enum BatchVersion {
    #[serde(rename = "1")]
    V1,
}

impl From<StoredBatch> for Batch {
    fn from(stored: StoredBatch) -> Self {
        match stored.version {
            BatchVersion::V1 => Self { proposals: stored.proposals },
        }
    }
}

impl From<Batch> for StoredBatch {
    fn from(batch: Batch) -> Self {
        Self { version: BatchVersion::V1, proposals: batch.proposals }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_lost_its_store_gets_another_number() {
        let addr: Addr = "127.0.0.1:12000".parse().expect("address");
        let first = MemberId::first(&addr);
        assert_eq!(first, MemberId::first(&addr), "every node finds the same");
        let another = MemberId::random().expect("random");
        assert_ne!(another, first);
        assert_ne!(another, MemberId::random().expect("random"));
    }

    #[test]
    fn a_number_is_stored_as_text() {
        let id = MemberId(u64::MAX);
        let text = serde_json::to_string(&id).expect("to text");
        assert_eq!(text, r#""ffffffffffffffff""#);
        assert_eq!(serde_json::from_str::<MemberId>(&text).expect("from text"), id);
        assert!(serde_json::from_str::<MemberId>(r#""x""#).is_err());
    }

    #[test]
    fn a_batch_names_its_version() {
        let changes = Changes::new(Vec::new()).expect("as JSON");
        let proposal =
            Proposal { origin: ProcessRun(u64::MAX), number: 7, token: Token(3), changes };
        let batch = Batch { proposals: [proposal].into() };
        let text = serde_json::to_string(&batch).expect("to text");
        assert!(text.starts_with(r#"{"version":"1","proposals":["#), "{text}");
        assert_eq!(serde_json::from_str::<Batch>(&text).expect("from text"), batch);
        assert!(serde_json::from_str::<Batch>(r#"{"version":"9","proposals":[]}"#).is_err());
    }
}
