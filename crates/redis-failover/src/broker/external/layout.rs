//! Where everything is stored: the paths below the base, and the format of each value.
//!
//! `leader`, `masters` and `candidates` have the format of the original in ZooKeeper, so that its readers keep working.
//! In etcd they have the layout of etcd's own election. All other values include the version of their format.

use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::node::{GroupName, NodeId};
use failover_core::record::{GroupEntry, HistoryEntry, Revision};
use serde::{Deserialize, Serialize};

use super::OwnNode;
use crate::http_addr::HttpAddr;

/// The leader, for people and tools. It stays when the leader dies, and nothing depends on it.
pub(super) const LEADER: &str = "leader";
/// The masters of all groups, a JSON array.
pub(super) const MASTERS: &str = "masters";
/// A value that the leader writes to renew its session. Reading would not prove that the session still exists.
pub(super) const LEASE: &str = "lease";
/// The secret that the nodes share, if none was configured.
pub(super) const SECRET: &str = "secret";
/// Written last in every change of the record.
pub(super) const MARKER: &str = "groups";
/// The groups by name, and below each its history by revision.
pub(super) const GROUPS: &str = "groups";
/// The members, which stay until they are changed on request.
pub(super) const MEMBERS: &str = "members";
/// The running nodes. Each entry ends with its session.
pub(super) const NODES: &str = "nodes";
/// The candidates in the order of their arrival. Each entry ends with its session.
pub(super) const CANDIDATES: &str = "candidates";

/// A parsed path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ParsedPath {
    Masters,
    Secret,
    Marker,
    Group(GroupName),
    History(GroupName, Revision),
    Member(NodeId),
    Node(NodeId),
    Candidate,
    /// A path that is not read, or not from this program.
    Other,
}

impl ParsedPath {
    pub(super) fn of(path: &str) -> Self {
        let name = |text: &str| {
            let text = decode(text)?;
            GroupName::new(&text).ok()
        };
        let parts: Vec<&str> = path.split('/').collect();
        match parts.as_slice() {
            [MASTERS] => Self::Masters,
            [SECRET] => Self::Secret,
            [MARKER] => Self::Marker,
            [GROUPS, group] => name(group).map_or(Self::Other, Self::Group),
            [GROUPS, group, revision] => match (name(group), revision.parse()) {
                (Some(group), Ok(revision)) => Self::History(group, revision),
                (None, _) | (_, Err(_)) => Self::Other,
            },
            [MEMBERS, id] => decode(id).map_or(Self::Other, |id| Self::Member(NodeId::new(&id))),
            [NODES, id] => decode(id).map_or(Self::Other, |id| Self::Node(NodeId::new(&id))),
            [CANDIDATES, _] => Self::Candidate,
            _ => Self::Other,
        }
    }
}

pub(super) fn group(name: &GroupName) -> String {
    format!("{GROUPS}/{}", encode(name.as_str()))
}

/// A fixed width, so that they are sorted as numbers.
pub(super) fn history(name: &GroupName, revision: Revision) -> String {
    format!("{}/{revision:020}", group(name))
}

pub(super) fn member(id: &NodeId) -> String {
    format!("{MEMBERS}/{}", encode(&id.to_string()))
}

pub(super) fn node(id: &NodeId) -> String {
    format!("{NODES}/{}", encode(&id.to_string()))
}

/// A name as part of a path: ZooKeeper refuses some characters, and the names `.` and `..`.
fn encode(name: &str) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_:@[]".contains(byte);
    let is_dots = name.bytes().all(|byte| byte == b'.');
    let mut text = String::with_capacity(name.len());
    for byte in name.bytes() {
        if plain(&byte) || (byte == b'.' && !is_dots) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

fn decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        if *first == b'%' {
            let digits = std::str::from_utf8(after.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = &after[2..];
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    String::from_utf8(bytes).ok()
}

/// The value with data about all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "version")]
pub(super) enum StoredMarker {
    #[serde(rename = "1")]
    V1 {
        /// The highest revision of a group that was removed.
        removed: Revision,
    },
}

/// The value of one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "version")]
pub(super) enum StoredGroup {
    #[serde(rename = "1")]
    V1 {
        revision: Revision,
        /// The revision that added the newest entry of the history, which is a value of its own.
        history_at: Option<Revision>,
        /// The last change, as a sentence for logs.
        #[serde(default)]
        what: String,
        entry: Arc<GroupEntry>,
    },
}

/// One entry of a group's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "version")]
pub(super) enum StoredHistory {
    #[serde(rename = "1")]
    V1 { entry: Arc<HistoryEntry> },
}

/// What a running node says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeInfo {
    /// Where the other nodes reach it.
    pub(super) addr: Addr,
    /// The address of its HTTP API.
    pub(super) http: Option<Addr>,
    /// Whether its HTTP API uses TLS.
    #[serde(default)]
    pub(super) https: bool,
    pub(super) pid: u32,
    /// The run of the node. A candidate of an older run is dead, although its session has not expired yet.
    #[serde(default)]
    pub(super) run: u64,
}

impl NodeInfo {
    /// The entry for this process.
    pub(super) fn of(who: &OwnNode) -> Self {
        Self {
            addr: who.addr.clone(),
            http: who.http.as_ref().map(|http| http.addr.clone()),
            https: who.http.as_ref().is_some_and(|http| http.is_tls),
            pid: std::process::id(),
            run: who.run,
        }
    }

    pub(super) fn http(&self) -> Option<HttpAddr> {
        self.http.clone().map(|addr| HttpAddr { addr, is_tls: self.https })
    }
}

/// What is known of a member that may not be running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberInfo {
    /// Where the other nodes reached it last.
    pub(super) addr: Addr,
}

/// A candidate for leadership. The original writes the first three fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CandidateInfo {
    pub(super) addr: String,
    #[serde(default)]
    pub(super) desc: String,
    #[serde(default)]
    pub(super) pid: u32,
    /// The node's name; absent for a node of the original.
    #[serde(default)]
    pub(super) node: Option<NodeId>,
    #[serde(default)]
    pub(super) run: Option<u64>,
}

impl CandidateInfo {
    pub(super) fn name(&self) -> NodeId {
        self.node.clone().unwrap_or_else(|| NodeId::new(&self.addr))
    }
}

/// The leader, in the format of the original.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct LeaderInfo {
    pub(super) addr: String,
    pub(super) pid: u32,
    pub(super) node: NodeId,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_through_paths() {
        for name in
            ["a", "127.0.0.1:6379", "[::1]:6379", ".", "..", "a.b", "100%", "käse", "\u{ffff}"]
        {
            let name = GroupName::new(name).expect("a valid name");
            let path = group(&name);
            assert!(!path.contains("/."), "{path}");
            assert!(path.is_ascii(), "{path}");
            assert_eq!(ParsedPath::of(&path), ParsedPath::Group(name.clone()));
            assert_eq!(ParsedPath::of(&history(&name, 7)), ParsedPath::History(name, 7));
        }
        let id = NodeId::new("127.0.0.1:12000");
        assert_eq!(ParsedPath::of(&member(&id)), ParsedPath::Member(id.clone()));
        assert_eq!(ParsedPath::of(&node(&id)), ParsedPath::Node(id));
    }

    #[test]
    fn unknown_paths_are_parsed_as_other() {
        for path in [
            "",
            "x",
            "groups/%",
            "groups/%zz",
            "groups/a/b",
            "groups/a/1/2",
            "masters/a",
            "groups/a%2Fb",
        ] {
            assert_eq!(ParsedPath::of(path), ParsedPath::Other, "{path}");
        }
    }

    #[test]
    fn a_candidate_written_by_the_original_program_is_parsed() {
        let text = r#"{"addr":"127.0.0.1:11011","desc":"RunTask","pid":27626}"#;
        let info: CandidateInfo = serde_json::from_str(text).expect("the original's");
        assert_eq!(info.name(), NodeId::new("127.0.0.1:11011"));
    }
}
