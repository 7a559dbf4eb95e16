//! Which nodes belong to the cluster that the user named.
//!
//! A node names its leader by an address that may mean something else where the command runs. Through an SSH tunnel,
//! `127.0.0.1:11000` leads to the node on the user's own host.

use std::cell::RefCell;

use serde::Deserialize;

use crate::http_addr::HttpAddr;

/// The nodes that the user named, and the members that they report.
#[derive(Clone, Debug)]
pub(super) struct KnownMembers {
    named: Vec<HttpAddr>,
    /// The ids in the last report.
    ids: RefCell<Vec<String>>,
}

/// The answer to `GET /v1/cluster`.
#[derive(Deserialize)]
struct MembersReport {
    node: String,
    members: Vec<ReportedMember>,
}

#[derive(Deserialize)]
struct ReportedMember {
    id: String,
}

impl KnownMembers {
    pub(super) fn of(named: &[HttpAddr]) -> Self {
        Self { named: named.to_vec(), ids: RefCell::default() }
    }

    /// Whether a node with this answer to `GET /v1/cluster` may be asked. An error proves nothing, and is left to the request.
    pub(super) fn admits(&self, addr: &HttpAddr, answer: &[u8]) -> bool {
        let Ok(MembersReport { node, members }) = serde_json::from_slice(answer) else {
            return true;
        };
        let is_member = self.named.contains(addr) || self.ids.borrow().contains(&node);
        if is_member {
            self.ids.replace(members.into_iter().map(|member| member.id).collect());
        }
        is_member
    }
}
