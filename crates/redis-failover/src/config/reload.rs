//! Applies settings that were read again to a running node, and finds those that need a restart.

use failover_core::addr::Addr;
use secrecy::{ExposeSecret, SecretString};

use super::{
    Config, Credentials, EtcdConfig, GroupConfig, LogConfig, RaftConfig, SavedState, WebhookConfig,
    ZkConfig,
};

/// The addresses of the registered group with a name.
type ServersOf<'a> = &'a dyn Fn(&str) -> Option<Vec<Addr>>;

impl Config {
    /// Whether the configured groups replace all others. An empty list replaces nothing.
    pub(crate) fn replaces_groups(&self) -> bool {
        self.masters_state == SavedState::New && self.all_groups().next().is_some()
    }

    /// Applies all settings that can change while a node runs: groups, their rules and passwords, and the level of the
    /// log. Returns the names of other settings that differ. They do not change.
    pub(crate) fn apply_reload(&mut self, new: Self, servers_of: ServersOf<'_>) -> Vec<String> {
        let mut needs_restart = self.changes_that_need_restart(&new);
        let replaces_all = new.replaces_groups();
        if !self.credentials.apply_reload(new.credentials) {
            needs_restart.push("the login of the servers".to_owned());
        }
        let mut groups: Vec<GroupConfig> = new
            .groups
            .into_iter()
            .map(|group| self.merged(group, servers_of, replaces_all, &mut needs_restart))
            .collect();
        for old in std::mem::take(&mut self.groups) {
            // A group whose section was deleted or renamed stays registered, and still needs its rules and its login.
            let stays = !replaces_all || groups.iter().any(|new| new.master == old.master);
            let is_registered = servers_of(&old.name).is_some();
            if stays && is_registered && groups.iter().all(|new| new.name != old.name) {
                needs_restart.push(format!(
                    "the settings of the group {}, which is still monitored",
                    old.name
                ));
                groups.push(old);
            }
        }
        self.groups = groups;
        self.masters = new.masters;
        self.masters_state = new.masters_state;
        self.policy = new.policy;
        self.log = LogConfig { level: new.log.level, ..self.log };
        // Some rules depend on the times of the broker, which have not changed.
        self.derive_values();
        needs_restart
    }

    /// The names of the settings of the node that differ, and are only read at the start.
    fn changes_that_need_restart(&self, new: &Self) -> Vec<String> {
        // Without `..`, so that a new setting cannot be forgotten here.
        let Self {
            addr,
            tls,
            operate_tokens_file,
            read_tokens_file,
            http_names,
            sentinel_addr,
            sentinel_password_file,
            sentinel_users,
            sentinel_more_addrs,
            sentinel_announce_addr,
            fronts,
            scripts,
            script_limits,
            webhooks,
            xcodis,
            codis,
            broker,
            cluster_secret,
            cluster_open,
            raft,
            zk,
            etcd,
            log,
            log_file,
            reload_on_hup,
            journal,
            // `apply_reload` applies these.
            masters: _,
            masters_state: _,
            groups: _,
            policy: _,
            credentials: _,
            // This value is made from `raft`.
            node: _,
            // These are not settings.
            notes: _,
        } = new;
        let restart_only = [
            ("addr", self.addr == *addr),
            ("the certificate for clients", self.tls == *tls),
            ("operate_tokens_file", self.operate_tokens_file == *operate_tokens_file),
            ("read_tokens_file", self.read_tokens_file == *read_tokens_file),
            ("http_names", self.http_names == *http_names),
            ("sentinel_addr", self.sentinel_addr == *sentinel_addr),
            ("sentinel_password_file", self.sentinel_password_file == *sentinel_password_file),
            ("the users of Sentinel clients", self.sentinel_users == *sentinel_users),
            (
                "more addresses for Sentinel clients",
                self.sentinel_more_addrs == *sentinel_more_addrs,
            ),
            ("sentinel_announce_addr", self.sentinel_announce_addr == *sentinel_announce_addr),
            ("[[front]]", self.fronts == *fronts),
            ("scripts", self.scripts == *scripts && self.script_limits == *script_limits),
            ("[[webhook]]", webhooks_are_same(&self.webhooks, webhooks)),
            ("[xcodis]", self.xcodis == *xcodis),
            ("[codis]", self.codis == *codis),
            ("broker", self.broker == *broker),
            ("cluster_secret", exposed(&self.cluster_secret) == exposed(cluster_secret)),
            ("cluster_open", self.cluster_open == *cluster_open),
            ("node_addr", self.raft.addr == raft.addr),
            ("[raft]", self.raft == RaftConfig { addr: self.raft.addr.clone(), ..raft.clone() }),
            ("[zk]", zk_parts(&self.zk) == zk_parts(zk)),
            ("[etcd]", etcd_parts(&self.etcd) == etcd_parts(etcd)),
            ("log_format", self.log.format == log.format),
            ("log_file", self.log_file == *log_file),
            ("reload_on_hup", self.reload_on_hup == *reload_on_hup),
            ("journal_file", self.journal == *journal),
        ];
        let differs = restart_only.into_iter().filter(|(_, is_same)| !is_same);
        differs.map(|(name, _)| name.to_owned()).collect()
    }

    /// The new settings of a group, without those that need a restart.
    fn merged(
        &self,
        mut new: GroupConfig,
        servers_of: ServersOf<'_>,
        replaces_all: bool,
        needs_restart: &mut Vec<String>,
    ) -> GroupConfig {
        let old = self.groups.iter().find(|old| old.name == new.name);
        let scripts = old.and_then(|old| old.scripts.clone());
        if new.scripts != scripts {
            needs_restart.push(format!("the scripts of the group {}", new.name));
            new.scripts = scripts;
        }
        let Some((old, servers)) = old.zip(servers_of(&new.name)) else { return new };
        if !replaces_all && new.master != old.master && !servers.contains(&new.master) {
            needs_restart.push(format!(
                "the master of the group {}, which keeps its servers until it is removed",
                new.name
            ));
            new.master = old.master.clone();
        }
        if let Some(mut login) = old.credentials.clone() {
            if !new.credentials.take().is_some_and(|new| login.apply_reload(new)) {
                needs_restart.push(format!("the login of the group {}", new.name));
            }
            new.credentials = Some(login);
        }
        new
    }
}

impl Credentials {
    /// Applies a new password. Returns false and changes nothing if anything else differs.
    fn apply_reload(&mut self, new: Self) -> bool {
        let is_same =
            self.user == new.user && self.password_file == new.password_file && self.tls == new.tls;
        if is_same {
            self.password = new.password;
        }
        is_same
    }
}

fn exposed(secret: &Option<SecretString>) -> Option<&str> {
    secret.as_ref().map(ExposeSecret::expose_secret)
}

fn zk_parts(zk: &ZkConfig) -> impl PartialEq {
    let ZkConfig { addr, tls, base_dir, session_timeout, user, password } = zk;
    (addr, tls, base_dir, session_timeout, user, exposed(password))
}

fn etcd_parts(etcd: &EtcdConfig) -> impl PartialEq {
    let EtcdConfig { addr, tls, prefix, lease_ttl, user, password } = etcd;
    (addr, tls, prefix, lease_ttl, user, exposed(password))
}

fn webhook_parts(webhook: &WebhookConfig) -> impl PartialEq {
    let WebhookConfig { name, url, events, groups, secret, timeout } = webhook;
    (name, url.expose_secret(), events, groups, exposed(secret), timeout)
}

fn webhooks_are_same(old: &[WebhookConfig], new: &[WebhookConfig]) -> bool {
    old.iter().map(webhook_parts).eq(new.iter().map(webhook_parts))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{Draft, LogLevel, file};
    use super::*;

    fn read(text: &str) -> Config {
        let mut draft = Draft::default();
        draft.add_file(file::parse(Path::new("f.toml"), text).expect("TOML")).expect("values");
        draft.finish().expect("they fit together")
    }

    /// Reloads `old` with `new`. Returns the settings that need a restart, and the resulting configuration.
    fn reload(old: &str, new: &str) -> (Vec<String>, Config) {
        let mut config = read(old);
        let needs_restart = config.apply_reload(read(new), &|_| Some(Vec::new()));
        (needs_restart, config)
    }

    #[test]
    fn groups_rules_passwords_and_the_log_level_are_reloaded() {
        let old = "redis_password = \"old\"\n[[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_password = \"x\"\n";
        let new = "redis_password = \"new\"\nmasters = [\"c:1\"]\nlog_level = \"debug\"\nquorum = 1\n\
                   [[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_password = \"y\"\nmax_down_time = 9\n\
                   [[group]]\nname = \"b\"\nmaster = \"b:1\"\nredis_user = \"u\"\n";
        let (needs_restart, config) = reload(old, new);
        assert_eq!(needs_restart, Vec::<String>::new());
        assert_eq!((config.policy.quorum, config.log.level), (1, LogLevel::Debug));
        assert_eq!(config.policy_of("a").max_down_time.as_secs(), 9);
        assert_eq!(config.all_groups().count(), 3);
        let password = |group| exposed(&config.credentials_of(group).password).map(str::to_owned);
        assert_eq!([password("a"), password("c:1")].map(Option::unwrap), ["y", "new"]);
        assert_eq!(config.credentials_of("b").user.as_deref(), Some("u"));
    }

    #[test]
    fn a_group_that_is_not_registered_gets_any_login_and_master() {
        let group =
            |name| format!("[[group]]\nname = 'a'\nmaster = '{name}:1'\nredis_user = '{name}'");
        let mut config = read(&group("old"));
        assert_eq!(config.apply_reload(read(&group("new")), &|_| None), Vec::<String>::new());
        assert_eq!(config.credentials_of("a").user.as_deref(), Some("new"));
    }

    #[test]
    fn the_present_master_can_be_written_into_the_file() {
        let group = |master| read(&format!("[[group]]\nname = 'a'\nmaster = '{master}'"));
        let servers = |_: &str| Some(vec!["b:1".parse().expect("an address")]);
        assert_eq!(group("a:1").apply_reload(group("b:1"), &servers), Vec::<String>::new());
    }

    #[test]
    fn settings_that_need_a_restart_are_named_and_keep_their_values() {
        let raft =
            "broker = \"raft\"\ncluster_secret = \"s\"\n[raft]\naddr = \"a:1\"\ndata_dir = \"d\"\n";
        for (old, new, name) in [
            ("", "addr = \":1\"", "addr"),
            ("", "redis_user = \"u\"\nredis_password = \"p\"", "the login of the servers"),
            ("", "notification_script = \"/bin/true\"", "scripts"),
            ("", "[[webhook]]\nurl = \"http://a/\"", "[[webhook]]"),
            ("[zk]\npassword = \"a\"", "[zk]\npassword = \"b\"", "[zk]"),
            ("[etcd]\npassword = \"a\"", "[etcd]\npassword = \"b\"", "[etcd]"),
            (raft, &raft.replace("\"d\"", "\"e\""), "[raft]"),
            (raft, &raft.replace("\"s\"", "\"t\""), "cluster_secret"),
            (raft, &raft.replace("a:1", "a:2"), "node_addr"),
            (
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_user = \"t\"",
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_user = \"u\"",
                "the login of the group a",
            ),
            (
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"",
                "[[group]]\nname = \"a\"\nmaster = \"b:1\"",
                "the master of the group a, which keeps its servers until it is removed",
            ),
            (
                "",
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"\nnotification_script = \"/bin/true\"",
                "the scripts of the group a",
            ),
        ] {
            let (needs_restart, mut config) = reload(old, new);
            assert_eq!(needs_restart, [name], "{new}");
            assert_eq!(
                config.apply_reload(read(new), &|_| Some(Vec::new())),
                [name],
                "it is named until the next start: {new}"
            );
        }
    }
}
