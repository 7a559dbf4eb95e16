//! Mistakes in the settings with which a node still starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read as _;
use std::net::IpAddr;
use std::path::Path;

use secrecy::ExposeSecret as _;

use super::{BrokerKind, Config};

/// Linux reads no more of a script to find its interpreter.
const FIRST_LINE_BYTES_MAX: u64 = 256;

impl Config {
    /// One sentence for each mistake.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_cluster = self.unused_cluster_warning().into_iter().chain(self.name_warning());
        let of_hooks = self.script_warnings().chain(self.webhook_warnings());
        of_cluster.chain(self.port_warnings()).chain(self.user_warnings()).chain(of_hooks).collect()
    }

    /// Groups inherit the user, and some of them may need no login. So only a user that has no password anywhere is a mistake.
    fn user_warnings(&self) -> impl Iterator<Item = String> {
        let own = self.groups.iter().filter_map(|group| group.credentials.as_ref());
        let mut has_password = BTreeMap::<_, bool>::new();
        for login in own.chain([&self.credentials]) {
            if let Some(user) = login.user.as_deref().filter(|user| *user != "default") {
                *has_password.entry(user).or_default() |= login.password.is_some();
            }
        }
        has_password.into_iter().filter(|(_, has)| !has).map(|(user, _)| {
            format!(
                "redis_user {user} is not used without a password, so this node is the default user of the servers: set \
                 redis_password_file; a user with nopass accepts any password"
            )
        })
    }

    /// With a store, a node without `node_addr` is named by its HTTP address, and each name stays a member.
    fn name_warning(&self) -> Option<String> {
        let has_store = matches!(self.broker, BrokerKind::Zk | BrokerKind::Etcd);
        let addr = self.addr.as_ref().filter(|_| has_store && self.raft.addr.is_none())?;
        let host = addr.host()?;
        let is_resolved = !addr.is_tls() && host != "localhost" && host.parse::<IpAddr>().is_err();
        let when = match addr.port() {
            0 => "at each start".to_owned(),
            _ if is_resolved => format!("whenever {host} gets another IP address"),
            _ => return None,
        };
        Some(format!(
            "addr is {addr}, so this node joins under a new name {when}, and the old names count as dead members: set node_addr"
        ))
    }

    fn script_warnings(&self) -> impl Iterator<Item = String> {
        let own = self.groups.iter().filter_map(|group| group.scripts.as_ref());
        let scripts: BTreeSet<_> = own.chain([&self.scripts]).flat_map(|all| all.paths()).collect();
        scripts.into_iter().filter(|(_, path)| has_windows_line_ends(path)).map(|(key, path)| {
            format!(
                "{key} {} has Windows line ends, so it probably cannot be started: save it with LF",
                path.display()
            )
        })
    }

    /// `[xcodis]` and `[codis]` have that word, and here it would be the name of a group.
    fn webhook_warnings(&self) -> impl Iterator<Item = String> {
        let is_mistake = self.group("all").is_none();
        let wrong = self
            .webhooks
            .iter()
            .filter(move |webhook| is_mistake && webhook.groups.contains("all"));
        wrong.map(|webhook| {
            format!(
                "the webhook \"{}\" asks for a group with the name \"all\": leave out groups to get the events of all groups",
                webhook.name
            )
        })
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

fn has_windows_line_ends(script: &Path) -> bool {
    let mut start = Vec::new();
    let read =
        File::open(script).and_then(|file| file.take(FIRST_LINE_BYTES_MAX).read_to_end(&mut start));
    let first_line = start.split(|byte| *byte == b'\n').next().unwrap_or_default();
    read.is_ok() && first_line.starts_with(b"#!") && first_line.ends_with(b"\r")
}
