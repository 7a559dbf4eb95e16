//! Mistakes in the settings with which a node still starts.

use secrecy::ExposeSecret as _;

use super::{BrokerKind, Config};

impl Config {
    /// One sentence for each mistake.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.unused_cluster_warning().into_iter().chain(self.port_warnings()).collect()
    }

    /// A warning if this node runs alone although it has settings for a cluster.
    fn unused_cluster_warning(&self) -> Option<String> {
        let (key, fix) = match self.broker {
            BrokerKind::Raft | BrokerKind::Zk | BrokerKind::Etcd => return None,
            _ if !self.raft.cluster.is_empty() => {
                ("raft_cluster", "raft_addr and broker = \"raft\"")
            }
            _ if !self.zk.addr.is_empty() => ("zk_addr", "broker = \"zk\""),
            _ if !self.etcd.addr.is_empty() => ("etcd_addr", "broker = \"etcd\""),
            BrokerKind::None => return None,
        };
        Some(format!(
            "{key} is not used, and this node acts alone; several such nodes may promote different replicas: set {fix}"
        ))
    }

    /// They do not quote the address, because the text after its colon may be a password.
    fn port_warnings(&self) -> impl Iterator<Item = String> {
        let stores = [
            ("zk_addr", &self.zk.addr),
            ("etcd_addr", &self.etcd.addr),
            ("xcodis_addr", &self.xcodis.addr),
        ];
        let servers = stores.into_iter().flat_map(|(key, addrs)| {
            let wrong = (1..).zip(addrs).filter(|(_, addr)| has_invalid_port(addr));
            wrong.map(move |(number, _)| format!("address {number} of {key}"))
        });
        let webhooks = self
            .webhooks
            .iter()
            .filter(|webhook| has_invalid_port(webhook.url.expose_secret()))
            .map(|webhook| format!("the url of the webhook \"{}\"", webhook.name));
        servers
            .chain(webhooks)
            .map(|what| format!("{what} has an invalid port: write a number from 1 to 65535"))
    }
}

/// For `host:port` or a URL. The port may be left out.
fn has_invalid_port(addr: &str) -> bool {
    let Some(authority) =
        addr.parse::<hyper::Uri>().ok().and_then(|url| url.into_parts().authority)
    else {
        return false;
    };
    authority.as_str() != authority.host() && authority.port_u16().unwrap_or(0) == 0
}
