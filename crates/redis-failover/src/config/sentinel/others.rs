//! Nodes that were given the files of several Sentinels must form one cluster. Otherwise each of them would fail over on
//! its own, which Sentinels never do.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::SentinelFile;
use crate::config::{BrokerKind, Config, ConfigError, Origin};
use crate::resolve::own_ip_towards;

/// The port for other nodes in the advice.
const NODE_PORT: u16 = 12000;

impl SentinelFile {
    /// Refuses a start without cluster settings, unless the file is that of a single Sentinel or somebody chose a single
    /// node.
    pub(super) fn check_others(
        &self,
        config: &Config,
        origins: &BTreeMap<&'static str, Origin>,
    ) -> Result<(), ConfigError> {
        let is_decided = match config.broker {
            BrokerKind::None => origins.contains_key("broker"),
            BrokerKind::Raft => !config.raft.cluster.is_empty(),
            BrokerKind::Zk | BrokerKind::Etcd => true,
        };
        if is_decided {
            return Ok(());
        }
        let (at, why) = if let Some(((host, port), at)) = self.group_directives.others.iter().next()
        {
            (at, format!("this file names other Sentinels, such as {host}:{port}"))
        } else if let Some((name, quorum, at)) = self.group_directives.group_needing_others() {
            (
                at,
                format!("the quorum of the group {name} is {quorum}, so there are other Sentinels"),
            )
        } else if self.group_directives.is_empty() {
            (&self.start, "this file has no group yet, and there may be other Sentinels".to_owned())
        } else {
            return Ok(());
        };
        Err(at.error(format!(
            "{why}. Nodes that guard the same groups must agree, or each of them would fail over on its own. Start this \
             node with\n  {}\nwhere -raft_cluster and the secret are the same on all nodes, and names in capitals stand for your hosts. If this is the only node, start \
             it with -broker=none",
            self.flags().join("\n  ")
        )))
    }

    /// The address from which this host reaches the others, which is how Sentinels find their own.
    fn own_address(&self) -> Option<String> {
        self.group_directives.others.keys().find_map(|(host, port)| {
            let other = SocketAddr::new(host.parse().ok()?, *port);
            Some(own_ip_towards(other)?.to_string())
        })
    }

    /// The flags to add, with the hosts that the file names. All nodes are told the same cluster.
    fn flags(&self) -> [String; 4] {
        let written = self.group_directives.announce_host.as_deref().or_else(|| self.node.host());
        let host = written.map(str::to_owned).or_else(|| self.own_address());
        let me = (host.unwrap_or_else(|| "THIS-HOST".to_owned()), self.node.port());
        let mut all: Vec<_> =
            self.group_directives.others.keys().cloned().chain([me.clone()]).collect();
        if all.len() == 1 {
            all.extend(["SECOND-HOST", "THIRD-HOST"].map(|host| (host.to_owned(), 0)));
        }
        all.sort();
        all.dedup();
        let mut next: BTreeMap<&str, u16> = BTreeMap::new();
        let mut addrs = BTreeMap::new();
        for sentinel @ (host, _) in &all {
            let port = next.entry(host).or_insert(NODE_PORT);
            let is_v6 = host.contains(':');
            let host = if is_v6 { format!("[{host}]") } else { host.clone() };
            addrs.insert(sentinel, format!("{host}:{port}"));
            *port += 1;
        }
        let cluster: Vec<&str> = addrs.values().map(String::as_str).collect();
        [
            format!("-node_addr={}", addrs[&me]),
            format!("-raft_cluster={}", cluster.join(",")),
            "-raft_data_dir=/var/lib/redis-failover".to_owned(),
            "-cluster_secret_file=/etc/redis-failover/secret".to_owned(),
        ]
    }
}
