//! The paths and values of a product in ZooKeeper, and what a change of master changes there. This module does no I/O.
//!
//! The format is that of xcodis' own programs. Unknown fields are kept.

use std::collections::BTreeMap;

use failover_core::addr::Addr;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub(super) const MASTER: &str = "master";
pub(super) const OFFLINE: &str = "offline";
pub(super) const GROUP_CHANGED: &str = "group_changed";
/// States of a proxy.
pub(super) const ONLINE: &str = "online";
pub(super) const MARK_OFFLINE: &str = "mark_offline";
const GROUP: &str = "group_";
const ACTION: &str = "action_";

/// The paths of a product.
#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) base: String,
}

impl Paths {
    pub(super) fn new(base: String) -> Self {
        Self { base }
    }

    pub(super) fn servers(&self) -> String {
        format!("{}/servers", self.base)
    }

    pub(super) fn group(&self, id: i64) -> String {
        format!("{}/servers/{GROUP}{id}", self.base)
    }

    pub(super) fn proxies(&self) -> String {
        format!("{}/proxy", self.base)
    }

    pub(super) fn proxy(&self, id: &str) -> String {
        format!("{}/proxy/{id}", self.base)
    }

    pub(super) fn actions(&self) -> String {
        format!("{}/actions", self.base)
    }

    /// The beginning of the names of actions. ZooKeeper appends a number.
    pub(super) fn action_prefix(&self) -> String {
        format!("{}/actions/{ACTION}", self.base)
    }

    pub(super) fn locks(&self) -> String {
        format!("{}/LOCK", self.base)
    }

    /// The programs that may hold the lock and are running.
    pub(super) fn live_owners(&self) -> String {
        format!("{}/living-codis-config", self.base)
    }
}

/// A server of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct XcodisServer {
    /// `master`, `slave` or `offline`.
    #[serde(rename = "type")]
    pub(super) kind: String,
    group_id: i64,
    pub(super) addr: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// An action for the proxies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProxyAction {
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) desc: String,
    pub(super) target: ActionTarget,
    /// Seconds since 1970, as a text.
    #[serde(default)]
    pub(super) ts: String,
    /// The proxies that have to confirm it. Older programs write the key with a capital letter, and null for an empty
    /// list.
    #[serde(default, alias = "Receivers", deserialize_with = "or_none")]
    pub(super) receivers: Vec<String>,
}

/// The group after the action.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ActionTarget {
    pub(super) id: i64,
    #[serde(default)]
    pub(super) product_name: String,
    #[serde(default, deserialize_with = "or_none")]
    pub(super) servers: Vec<XcodisServer>,
}

/// An action that was written.
#[derive(Clone, Debug)]
pub(super) struct WrittenAction {
    pub(super) path: String,
    pub(super) receivers: Vec<String>,
}

impl ActionTarget {
    /// Whether this server is the only master.
    pub(super) fn has_only_master(&self, master: &Addr) -> bool {
        let mut masters = self.servers.iter().filter(|server| server.kind == MASTER);
        masters.next().is_some_and(|server| is_same_addr(&server.addr, master))
            && masters.next().is_none()
    }
}

/// What has to be changed in a group.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum XcodisPlan {
    /// Nothing: the group already has this master and no other.
    Done,
    /// Set these values, and create missing nodes.
    Change(BTreeMap<String, XcodisServer>),
}

/// The changes when one server replaces another as the master. Other masters of the group are set offline, because a
/// proxy uses the first master that it finds.
pub(super) fn plan(
    servers: BTreeMap<&str, &XcodisServer>,
    group_id: i64,
    (old, new): (&Addr, &Addr),
) -> XcodisPlan {
    let is_new = |node: &str| is_same_addr(node, new);
    let mut masters = servers.iter().filter(|(_, server)| server.kind == MASTER);
    if masters.next().is_some_and(|(node, _)| is_new(node)) && masters.next().is_none() {
        return XcodisPlan::Done;
    }
    let mut set = BTreeMap::new();
    let mut to = |node: &str, server: &XcodisServer, kind: &str| {
        if server.kind != kind {
            set.insert(node.to_owned(), XcodisServer { kind: kind.to_owned(), ..server.clone() });
        }
    };
    let mut has_new = false;
    for (node, server) in &servers {
        if is_new(node) {
            has_new = true;
            to(node, server, MASTER);
        } else if server.kind == MASTER || is_same_addr(node, old) {
            to(node, server, OFFLINE);
        }
    }
    if !has_new {
        // A replica that xcodis does not know. It is added, because the group would have no master otherwise.
        let (kind, addr, rest) = (MASTER.to_owned(), new.to_string(), Map::new());
        set.insert(addr.clone(), XcodisServer { kind, group_id, addr, rest });
    }
    XcodisPlan::Change(set)
}

/// Whether a written address is this server.
pub(super) fn is_same_addr(written: &str, addr: &Addr) -> bool {
    written.parse::<Addr>().is_ok_and(|written| written == *addr)
}

/// The number of a group, from the name of its node.
pub(super) fn group_id(name: &str) -> Option<i64> {
    name.strip_prefix(GROUP)?.parse().ok()
}

pub(super) fn is_action(name: &str) -> bool {
    name.strip_prefix(ACTION).is_some_and(|number| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Parses the value of a node.
///
/// # Errors
/// A sentence with the path of the node.
pub(super) fn parse<T: DeserializeOwned>(value: &[u8], path: &str) -> Result<T, String> {
    serde_json::from_slice(value)
        .map_err(|error| format!("{path} in ZooKeeper is not what xcodis writes: {error}"))
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("its keys are strings")
}

fn or_none<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::<Vec<T>>::deserialize(from)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> Addr {
        format!("127.0.0.1:{port}").parse().expect("an address")
    }

    fn server(port: u16, kind: &str) -> (String, XcodisServer) {
        let text = format!(r#"{{"type":"{kind}","group_id":1,"addr":"127.0.0.1:{port}"}}"#);
        (format!("127.0.0.1:{port}"), parse(text.as_bytes(), "here").expect("a server"))
    }

    /// The kinds of the servers that change.
    fn changed(servers: &[(u16, &str)], old: u16, new: u16) -> Option<Vec<(String, String)>> {
        let servers: BTreeMap<String, XcodisServer> =
            servers.iter().map(|(port, kind)| server(*port, kind)).collect();
        let servers = servers.iter().map(|(node, server)| (node.as_str(), server)).collect();
        match plan(servers, 1, (&addr(old), &addr(new))) {
            XcodisPlan::Done => None,
            XcodisPlan::Change(set) => Some(
                set.into_iter()
                    .map(|(node, server)| {
                        (node.rsplit(':').next().unwrap_or("").to_owned(), server.kind)
                    })
                    .collect(),
            ),
        }
    }

    #[test]
    fn exactly_one_master_is_left() {
        let set = |pairs: &[(&str, &str)]| {
            Some(pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect())
        };
        let (m, s, o) = ("master", "slave", "offline");
        // A normal change, and its repetition.
        assert_eq!(changed(&[(1, m), (2, s), (3, s)], 1, 2), set(&[("1", o), ("2", m)]));
        assert_eq!(changed(&[(1, o), (2, m), (3, s)], 1, 2), None);
        // The old master was added back as a replica before the change was repeated.
        assert_eq!(changed(&[(1, s), (2, m)], 1, 2), None);
        // xcodis missed an earlier change.
        assert_eq!(changed(&[(1, m), (2, s), (3, s)], 2, 3), set(&[("1", o), ("2", o), ("3", m)]));
        // A change back to a server that was set offline.
        assert_eq!(changed(&[(1, o), (2, m)], 2, 1), set(&[("1", m), ("2", o)]));
        // A replica that was never added, and a group whose master is gone.
        assert_eq!(changed(&[(1, m)], 1, 2), set(&[("1", o), ("2", m)]));
        assert_eq!(changed(&[(2, s)], 1, 2), set(&[("2", m)]));
        assert_eq!(changed(&[(1, m), (2, m)], 1, 2), set(&[("1", o)]));
    }

    #[test]
    fn values_are_those_of_xcodis() {
        let text = r#"{"type":"slave","group_id":7,"addr":"127.0.0.1:6381","note":"mine"}"#;
        let server: XcodisServer = parse(text.as_bytes(), "x").expect("a server");
        assert_eq!(to_json(&server), text.as_bytes(), "what else is there is kept");
        let target = r#"{"id":1,"product_name":"test","servers":null}"#;
        for (receivers, count) in [
            (r#""receivers":["proxy_1"]"#, 1),
            (r#""Receivers":["a","b"]"#, 2),
            (r#""receivers":null"#, 0),
        ] {
            let text = format!(
                r#"{{"type":"group_changed","desc":"","target":{target},"ts":"1",{receivers}}}"#
            );
            let action: ProxyAction = parse(text.as_bytes(), "x").expect("an action");
            assert_eq!(action.receivers.len(), count, "{text}");
        }
        let why = parse::<XcodisServer>(b"{", "/zk/codis/x").expect_err("it is cut");
        assert!(why.starts_with("/zk/codis/x in ZooKeeper is not what xcodis writes"), "{why}");
    }

    #[test]
    fn group_names_action_names_and_addresses_are_recognized() {
        assert_eq!(
            (group_id("group_12"), group_id("group_x"), group_id("12")),
            (Some(12), None, None)
        );
        assert!(is_action("action_0000000003"));
        assert!(!is_action("action_") && !is_action("action_1x") && !is_action("lock-1"));
        assert!(
            is_same_addr("127.0.0.1:1", &addr(1))
                && !is_same_addr("127.0.0.1:2", &addr(1))
                && !is_same_addr("", &addr(1))
        );
    }
}
