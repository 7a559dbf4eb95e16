//! Applies settings that were read again to a running node, and finds those that need a restart.

use secrecy::{ExposeSecret, SecretString};

use super::{
    Config, Credentials, EtcdConfig, GroupConfig, LogConfig, RaftConfig, SavedState, WebhookConfig,
    ZkConfig,
};

impl Config {
    /// Applies all settings that can change while a node runs: groups, their rules and passwords, and the level of the
    /// log. Returns the names of other settings that differ. They do not change.
    pub(crate) fn apply_reload(
        &mut self,
        new: Self,
        is_registered: &dyn Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut needs_restart = self.changes_that_need_restart(&new);
        if !self.credentials.apply_reload(new.credentials) {
            needs_restart.push("the login of the servers".to_owned());
        }
        // An empty list replaces nothing.
        let replaces_all = new.masters_state == SavedState::New
            && !(new.masters.is_empty() && new.groups.is_empty());
        let mut groups: Vec<GroupConfig> = new
            .groups
            .into_iter()
            .map(|group| self.merged(group, is_registered, &mut needs_restart))
            .collect();
        for old in std::mem::take(&mut self.groups) {
            // A group whose section was deleted or renamed stays registered, and still needs its rules and its login.
            let stays = !replaces_all || groups.iter().any(|new| new.master == old.master);
            if stays && is_registered(&old.name) && groups.iter().all(|new| new.name != old.name) {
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
        is_registered: &dyn Fn(&str) -> bool,
        needs_restart: &mut Vec<String>,
    ) -> GroupConfig {
        let old = self.groups.iter().find(|old| old.name == new.name);
        let scripts = old.and_then(|old| old.scripts.clone());
        if new.scripts != scripts {
            needs_restart.push(format!("the scripts of the group {}", new.name));
            new.scripts = scripts;
        }
        if old.is_none() && !is_registered(&new.name) {
            return new;
        }
        let mut login = old.and_then(|old| old.credentials.clone());
        let is_taken = match (&mut login, new.credentials.take()) {
            (Some(login), Some(new)) => login.apply_reload(new),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if !is_taken {
            needs_restart.push(format!("the login of the group {}", new.name));
        }
        new.credentials = login;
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
        let needs_restart = config.apply_reload(read(new), &|_| false);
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
    fn a_login_for_a_group_that_was_registered_without_one_needs_a_restart() {
        let new = read("[[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_password = \"x\"");
        assert_eq!(read("").apply_reload(new, &|_| true), ["the login of the group a"]);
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
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"",
                "[[group]]\nname = \"a\"\nmaster = \"a:1\"\nredis_user = \"u\"",
                "the login of the group a",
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
                config.apply_reload(read(new), &|_| false),
                [name],
                "it is named until the next start: {new}"
            );
        }
    }
}
