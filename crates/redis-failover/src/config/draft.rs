//! Combines the sources of the settings, and remembers where each value was written, so that an error can name the
//! place.

use std::collections::BTreeMap;

use super::deferred::{DeferredValues, DraftLogin};
use super::given::{Given, GivenFile, GivenFront, GivenGroup, GivenWebhook};
use super::sentinel::SentinelFile;
use super::settings::Set;
use super::value::ValueError;
use super::{BrokerKind, Config, ConfigError, GroupConfig, InvalidSetting, Origin, RepeatedTable};

/// Where the settings of a table were written, and where it begins.
type TableOrigins = BTreeMap<RepeatedTable, (BTreeMap<&'static str, Origin>, Origin)>;

/// The settings while the sources are read.
#[derive(Default)]
pub(crate) struct Draft {
    config: Config,
    login: DraftLogin,
    deferred: DeferredValues,
    origins: BTreeMap<&'static str, Origin>,
    tables: TableOrigins,
    groups: Vec<GivenGroup>,
    webhooks: Vec<GivenWebhook>,
    sentinel: Option<SentinelFile>,
}

impl Draft {
    /// Adds a `sentinel.conf`. All other sources override it.
    pub(crate) fn add_sentinel_file(&mut self, file: SentinelFile) -> Result<(), ConfigError> {
        self.add(file.given())?;
        self.sentinel = Some(file);
        Ok(())
    }

    /// Adds a file, which overrides the present values.
    pub(crate) fn add_file(&mut self, file: GivenFile) -> Result<(), ConfigError> {
        self.add(file.given)?;
        self.groups.extend(file.groups);
        self.webhooks.extend(file.webhooks);
        for GivenFront { origin, front } in file.fronts {
            self.tables
                .insert(RepeatedTable::Front(self.config.fronts.len()), (BTreeMap::new(), origin));
            self.config.fronts.push(front);
        }
        Ok(())
    }

    /// Adds the values of a source, which override the present ones. An empty text does not change a setting, as in the
    /// original. The exceptions are those of `Setting::takes_empty`.
    pub(crate) fn add(&mut self, mut source: Vec<Given>) -> Result<(), ConfigError> {
        source.retain(|given| !given.value.is_empty_text() || given.setting.takes_empty());
        refuse_two_passwords(&source)?;
        for Given { setting, value, origin } in source {
            match setting.set {
                Set::Config(set) => set(&mut self.config, &value),
                Set::Policy(set) => set(&mut self.config.policy, &value),
                Set::Login(set) => set(&mut self.login, &value),
                Set::Scripts(set) => set(&mut self.config.scripts, &value),
                Set::Deferred(set) => set(&mut self.deferred, &value),
            }
            .map_err(|fault| fault.into_config_error(setting.name, &origin))?;
            self.origins.insert(setting.key, origin);
        }
        Ok(())
    }

    /// Completes values that depend on several settings, and checks everything.
    pub(crate) fn finish(mut self) -> Result<Config, ConfigError> {
        self.config.policy.max_loading_time = self.config.policy.max_down_time;
        self.infer_broker()?;
        self.merge_node_addr()?;
        if let Some(file) = self.sentinel.take() {
            self.groups.extend(file.apply(&mut self.config, &self.origins)?);
        }
        self.config.credentials = self.login.read(&self.origins, None)?;
        let origin = self.origins.get("cluster_secret_file");
        self.config.cluster_secret = self.deferred.secret.read("secret", origin)?;
        for GivenWebhook { origin, mut webhook, secret } in std::mem::take(&mut self.webhooks) {
            webhook.secret = secret.read("secret", Some(&origin))?;
            self.tables.insert(
                RepeatedTable::Webhook(self.config.webhooks.len()),
                (BTreeMap::new(), origin),
            );
            self.config.webhooks.push(webhook);
        }
        let origin = |key| self.origins.get(key);
        self.config.zk.password =
            self.deferred.zk_password.read("password", origin("zk_password_file"))?;
        self.config.zk.tls = self.deferred.zk_tls(origin("zk_tls"))?;
        self.config.etcd.password =
            self.deferred.etcd_password.read("password", origin("etcd_password_file"))?;
        for group in std::mem::take(&mut self.groups) {
            let (group, its_origins, origin) =
                group.build(&self.config, &self.login, &self.origins)?;
            self.tables
                .insert(RepeatedTable::Group(self.config.groups.len()), (its_origins, origin));
            self.config.groups.push(group);
        }
        match self.config.check().and_then(|()| self.config.check_command_timeouts()) {
            Ok(()) => {
                self.config.derive_values();
                Ok(self.config)
            }
            Err(problem) => Err(locate(problem, &self.origins, &self.tables)),
        }
    }

    /// The original starts Raft without a setting for the broker. If the settings of two brokers are given, one must be
    /// chosen: a node must never run alone by mistake.
    fn infer_broker(&mut self) -> Result<(), ConfigError> {
        if self.origins.contains_key("broker") {
            return Ok(());
        }
        let given = [
            (self.config.raft.addr.is_some(), BrokerKind::Raft, "raft_addr"),
            (!self.config.zk.addr.is_empty(), BrokerKind::Zk, "zk_addr"),
            (!self.config.etcd.addr.is_empty(), BrokerKind::Etcd, "etcd_addr"),
        ];
        let mut given = given.into_iter().filter(|(is_given, _, _)| *is_given);
        let Some((_, kind, key)) = given.next() else {
            // Nodes have an address with every broker. It selects Raft only if no other broker is configured.
            let is_node = self.deferred.node_addr.is_some();
            self.config.broker = if is_node { BrokerKind::Raft } else { BrokerKind::None };
            return Ok(());
        };
        self.config.broker = kind;
        if let Some((_, other, other_key)) = given.next() {
            let message = format!(
                "{key} and {other_key} are both given, but broker is not set: set it to \"{kind}\" or \"{other}\""
            );
            return Err(match self.origins.get(other_key) {
                Some(origin) => origin.error(message),
                None => ConfigError::Invalid(message),
            });
        }
        Ok(())
    }

    /// `node_addr` and `raft_addr` are the same setting. If both are given, they must be equal.
    fn merge_node_addr(&mut self) -> Result<(), ConfigError> {
        let Some(node_addr) = self.deferred.node_addr.take() else {
            return Ok(());
        };
        match &self.config.raft.addr {
            Some(raft_addr) if *raft_addr != node_addr => {
                let message = format!(
                    "node_addr is {node_addr} and raft_addr is {raft_addr}, but they are two names of one address"
                );
                Err(match self.origins.get("node_addr") {
                    Some(origin) => origin.error(message),
                    None => ConfigError::Invalid(message),
                })
            }
            Some(_) | None => {
                self.config.raft.addr = Some(node_addr);
                Ok(())
            }
        }
    }
}

impl GivenGroup {
    /// Combines the settings of the group with those of the node.
    fn build(
        mut self,
        whole: &Config,
        login: &DraftLogin,
        outer: &BTreeMap<&'static str, Origin>,
    ) -> Result<(GroupConfig, BTreeMap<&'static str, Origin>, Origin), ConfigError> {
        refuse_two_passwords(&self.given)?;
        // An empty password removes the inherited one, but not another one of the same group.
        self.given.sort_by_key(|given| !given.value.is_empty_text());
        let mut origins = self.origins;
        let mut own_policy = None;
        let mut own_login = None;
        let mut own_scripts = None;
        let policy = &whole.policy;
        for given in self.given {
            let value = &given.value;
            match given.setting.set {
                Set::Policy(set) => set(own_policy.get_or_insert_with(|| policy.clone()), value),
                Set::Login(set) => set(own_login.get_or_insert_with(|| login.clone()), value),
                Set::Scripts(set) => {
                    set(own_scripts.get_or_insert_with(|| whole.scripts.clone()), value)
                }
                Set::Config(_) | Set::Deferred(_) => {
                    Err(ValueError::new("this is set for the whole node, not a group"))
                }
            }
            .map_err(|fault| fault.into_config_error(given.setting.name, &given.origin))?;
            origins.insert(given.setting.key, given.origin);
        }
        if !self.instances.is_empty() {
            own_policy.get_or_insert_with(|| policy.clone()).instances = self.instances;
        }
        if let Some(policy) = &mut own_policy {
            policy.max_loading_time = policy.max_down_time;
        }
        let group = GroupConfig {
            name: self.name.unwrap_or_else(|| self.master.to_string()),
            master: self.master,
            replicas: self.replicas,
            credentials: own_login.map(|login| login.read(outer, Some(&origins))).transpose()?,
            policy: own_policy,
            scripts: own_scripts,
            paused: self.paused,
        };
        Ok((group, origins, self.origin))
    }
}

/// Refuses two passwords in one source. A later source overrides an earlier one in any case.
fn refuse_two_passwords(source: &[Given]) -> Result<(), ConfigError> {
    let has =
        |key| source.iter().find(|given| given.setting.key == key && !given.value.is_empty_text());
    for (text, file) in [
        ("redis_password", "redis_password_file"),
        ("cluster_secret", "cluster_secret_file"),
        ("zk_password", "zk_password_file"),
        ("etcd_password", "etcd_password_file"),
    ] {
        if let (Some(_), Some(given)) = (has(text), has(file)) {
            return Err(given.origin.error(format!("{text} and {file} are both given")));
        }
    }
    Ok(())
}

/// The place of a problem: the first of its settings that was written somewhere. A default value has no place.
fn locate(
    problem: InvalidSetting,
    outer: &BTreeMap<&'static str, Origin>,
    tables: &TableOrigins,
) -> ConfigError {
    let table = problem.table.and_then(|table| tables.get(&table));
    let find = |origins: &BTreeMap<_, Origin>| {
        problem.keys.iter().find_map(|key| origins.get(key).cloned())
    };
    let origin = table
        .and_then(|(own, _)| find(own))
        .or_else(|| table.map(|(_, header)| header.clone()))
        .or_else(|| find(outer));
    match origin {
        Some(origin) => origin.error(problem.message),
        None => ConfigError::Invalid(problem.message),
    }
}
