//! The settings of a node, and the check that they fit together.
//!
//! A host program builds a [`Config`] in code or reads it from a file ([`Config::from_file`]). The program reads flags,
//! environment and file (the feature `cli`). All of them result in the same validated struct.
//!
//! `settings` lists every setting for all sources, `file` reads TOML, `draft` combines the sources, and `error` says
//! where a wrong value was written. The rules of a group are in [`failover_core::policy`].

mod check;
mod codis;
mod command_timeout;
mod deferred;
mod draft;
mod error;
mod external;
mod file;
mod front;
mod given;
mod hooks;
mod invalid;
mod journal;
mod listen;
mod password;
mod raft;
mod reload;
mod sentinel;
mod settings;
#[cfg(test)]
mod tests;
mod tls;
mod value;
mod warnings;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::policy::{GROUP_NAME_BYTES_MAX, Policy};

pub use codis::{CodisConfig, GroupSet, XcodisConfig};
pub(crate) use command_timeout::COMMAND_TIMEOUT_MAX;
pub(crate) use draft::Draft;
pub use error::{ConfigError, Origin};
pub use external::{EtcdConfig, ZkConfig};
pub(crate) use file::read as read_file;
pub use front::FrontConfig;
pub(crate) use given::Given;
pub use hooks::{ScriptLimits, Scripts, WEBHOOKS_MAX, WebhookConfig};
use invalid::{InvalidSetting, RepeatedTable};
pub use journal::JournalConfig;
pub use listen::ListenAddr;
pub(crate) use password::{Password, password_in, read_password};
pub(crate) use raft::MEMBERS_MAX;
pub use raft::RaftConfig;
pub use secrecy::{ExposeSecret, SecretString};
#[cfg(feature = "cli")]
pub(crate) use sentinel::DISARMED;
pub use sentinel::SentinelUser;
#[cfg(feature = "cli")]
pub(crate) use sentinel::guarded::keep_own_replicas;
pub(crate) use sentinel::read as read_sentinel_file;
#[cfg(feature = "cli")]
pub(crate) use settings::SECTIONS;
pub(crate) use settings::Setting;
pub(crate) use value::{Value, parse_server, parse_servers};

pub use crate::tls::{ListenTlsConfig, TlsConfig};

/// Maximum `failover_timeout`. A longer timeout would never take effect.
const FAILOVER_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// The complete start-up configuration of one node.
///
/// The default is what runs without file, environment and flags. `Debug` shows no password.
///
/// ```
/// use redis_failover::config::Config;
///
/// let config = Config {
///     addr: None,
///     masters: vec!["redis-1.example:6379".parse()?],
///     ..Config::default()
/// };
/// config.validate()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    /// Where HTTP is served; `None`: not at all, which is the default without the feature `http`.
    pub addr: Option<ListenAddr>,
    /// TLS settings for the listeners whose addresses begin with `tls://`.
    pub tls: ListenTlsConfig,
    /// The file with the tokens that grant full access, a line for each: a name and the token. Without this file and the
    /// next one, all clients have full access.
    pub operate_tokens_file: Option<PathBuf>,
    /// The file with the read-only tokens; `None`: reading needs no token.
    pub read_tokens_file: Option<PathBuf>,
    /// Names by which browsers reach this node, if it is not by its address.
    pub http_names: Vec<String>,
    /// Where clients of Redis Sentinel are answered; `None`: nowhere. An address that is in use is tried again every second.
    pub sentinel_addr: Option<ListenAddr>,
    /// The file with the password of these clients, who may then only read; `None`: no login, and they may do everything.
    pub sentinel_password_file: Option<PathBuf>,
    /// The users of Sentinel clients if there is no password file; empty: full access without a login.
    pub sentinel_users: Vec<SentinelUser>,
    /// More addresses where these clients are answered, for a node that has one for each network.
    pub sentinel_more_addrs: Vec<ListenAddr>,
    /// The address announced to these clients, if it differs from the listen address. Without a host it overrides only the
    /// port, and with port 0 only the host.
    pub sentinel_announce_addr: Option<ListenAddr>,
    /// Addresses where clients of Redis are forwarded to the servers of a group.
    pub fronts: Vec<FrontConfig>,
    /// The name of this node in views, history and logs. With any other broker than `none` it is the address of the
    /// node, whatever is written here.
    pub node: String,
    /// Masters to guard under [`Config::policy`], each the first address of a group that is named
    /// after it.
    pub masters: Vec<Addr>,
    /// Whether the masters that an earlier run recorded are kept beside `masters`.
    pub masters_state: SavedState,
    /// Groups with a name, or with rules or credentials of their own.
    pub groups: Vec<GroupConfig>,
    /// The rules of every group that has none of its own.
    pub policy: Policy,
    /// The login for instances of groups without their own credentials.
    pub credentials: Credentials,
    /// The scripts for events of groups without their own scripts.
    pub scripts: Scripts,
    /// Settings that apply to all scripts.
    pub script_limits: ScriptLimits,
    /// Services that receive events over HTTP.
    pub webhooks: Vec<WebhookConfig>,
    /// xcodis, whose proxies are told of new masters.
    pub xcodis: XcodisConfig,
    /// codis, whose dashboard is told of new masters.
    pub codis: CodisConfig,
    /// How nodes agree.
    pub broker: BrokerKind,
    /// The secret that all nodes share; `None`: nodes do not authenticate each other.
    pub cluster_secret: Option<SecretString>,
    /// Whether nodes may run without a secret on addresses that other hosts can reach.
    pub cluster_open: bool,
    /// Settings of the broker `raft`. Other brokers use only its address.
    pub raft: RaftConfig,
    /// Settings of the broker `zk`. Other brokers ignore them.
    pub zk: ZkConfig,
    /// Settings of the broker `etcd`. Other brokers ignore them.
    pub etcd: EtcdConfig,
    /// What is logged, and how.
    pub log: LogConfig,
    /// The file for the log of the program; `None`: standard error.
    pub log_file: Option<PathBuf>,
    /// Whether the program reads its settings again at a SIGHUP, instead of stopping.
    pub reload_on_hup: bool,
    /// Notes for the operator about the sources of settings and about ignored settings. The program logs them once.
    pub notes: Vec<String>,
    /// The journal, which records all events for replay.
    pub journal: JournalConfig,
}

/// One group that was given more than its master's address.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// Stable name, see [`check_group_name`].
    pub name: String,
    /// The master, or any instance that leads to it.
    pub master: Addr,
    /// Replicas to know before the master is asked, so that a group whose master is already dead
    /// can be repaired.
    pub replicas: Vec<Addr>,
    /// Instead of [`Config::credentials`].
    pub credentials: Option<Credentials>,
    /// Instead of [`Config::policy`].
    pub policy: Option<Policy>,
    /// Instead of [`Config::scripts`].
    pub scripts: Option<Scripts>,
    /// Whether it is paused when it is registered for the first time: watched, and not acted on until it is resumed.
    pub paused: bool,
}

/// The login for an instance.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// ACL user; `None`: the default user.
    pub user: Option<String>,
    /// `None`: no login.
    pub password: Option<SecretString>,
    /// Where the password comes from: read again when a server refuses it, so that it can be changed without a restart.
    pub password_file: Option<PathBuf>,
    /// How connections are encrypted; `None`: not at all.
    pub tls: Option<TlsConfig>,
}

/// How the state saved by an earlier run is treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SavedState {
    /// It is kept, and what is configured is added.
    #[default]
    Existing,
    /// It is dropped, and what is configured replaces it.
    New,
}

/// How nodes agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrokerKind {
    /// One node decides alone, and no state is persisted.
    #[default]
    None,
    /// The Raft that is built in.
    Raft,
    /// A ZooKeeper ensemble.
    Zk,
    /// An etcd cluster.
    Etcd,
}

/// What is logged, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogConfig {
    /// The least important messages that are still logged.
    pub level: LogLevel,
    /// How a message is written.
    pub format: LogFormat,
}

/// How important a message must be to be logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogLevel {
    /// A person has to act.
    Error,
    /// Something is wrong that the program handles.
    Warn,
    /// What was seen, decided and done.
    #[default]
    Info,
    /// Why it was decided.
    Debug,
    /// Every event.
    Trace,
}

/// How a log message is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// A line for people.
    #[default]
    Text,
    /// One JSON object per line, for programs.
    Json,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            addr: cfg!(feature = "http").then(|| ListenAddr::any(11000)),
            tls: ListenTlsConfig::default(),
            operate_tokens_file: None,
            read_tokens_file: None,
            http_names: Vec::new(),
            sentinel_addr: None,
            sentinel_password_file: None,
            sentinel_users: Vec::new(),
            sentinel_more_addrs: Vec::new(),
            sentinel_announce_addr: None,
            fronts: Vec::new(),
            node: "local".to_owned(),
            masters: Vec::new(),
            masters_state: SavedState::default(),
            groups: Vec::new(),
            policy: Policy::default(),
            credentials: Credentials::default(),
            scripts: Scripts::default(),
            script_limits: ScriptLimits::default(),
            webhooks: Vec::new(),
            xcodis: XcodisConfig::default(),
            codis: CodisConfig::default(),
            broker: BrokerKind::default(),
            cluster_secret: None,
            cluster_open: false,
            raft: RaftConfig::default(),
            zk: ZkConfig::default(),
            etcd: EtcdConfig::default(),
            log: LogConfig::default(),
            log_file: None,
            reload_on_hup: false,
            notes: Vec::new(),
            journal: JournalConfig::default(),
        }
    }
}

impl Config {
    /// Reads a TOML file over the defaults, without looking at flags or environment.
    ///
    /// # Errors
    /// When the file cannot be read, or with the line and column of what is wrong in it.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let mut draft = Draft::default();
        draft.add_file(read_file(path)?)?;
        draft.finish()
    }

    /// Reads a `sentinel.conf` over the defaults, without looking at flags or environment.
    ///
    /// # Errors
    /// If the file cannot be read, or has an invalid or unsupported directive; the error has the position. A file that names
    /// other Sentinels is refused, because it does not say how the nodes that replace them form a cluster.
    pub fn from_sentinel_file(path: &Path) -> Result<Self, ConfigError> {
        let mut draft = Draft::default();
        draft.add_sentinel_file(read_sentinel_file(path)?)?;
        draft.finish()
    }

    /// Checks the settings against each other, and that scripts are there and executable.
    ///
    /// # Errors
    /// A sentence that names the setting, its value and what it must be.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check().map_err(|problem| ConfigError::Invalid(problem.message))
    }

    /// The rules of the group of that name.
    pub fn policy_of(&self, group: &str) -> &Policy {
        self.group(group).and_then(|group| group.policy.as_ref()).unwrap_or(&self.policy)
    }

    /// The login for the instances of the group with this name.
    pub fn credentials_of(&self, group: &str) -> &Credentials {
        self.group(group).and_then(|group| group.credentials.as_ref()).unwrap_or(&self.credentials)
    }

    /// Every group to register at the start: the bare masters, then the named groups.
    pub fn all_groups(&self) -> impl Iterator<Item = GroupConfig> + '_ {
        let bare = |master: &Addr| GroupConfig::new(&master.to_string(), master.clone());
        self.masters.iter().map(bare).chain(self.groups.iter().cloned())
    }

    fn group(&self, name: &str) -> Option<&GroupConfig> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Like [`Config::validate`], but the error names the settings, so that their position can be found.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.addr.is_some() && !cfg!(feature = "http") {
            return Err(InvalidSetting::new(
                &["addr"],
                "addr is set, but this build serves no HTTP: it lacks the feature http".to_owned(),
            ));
        }
        if let (Some(addr), Some(sentinel)) = (&self.addr, &self.sentinel_addr)
            && addr.overlaps(sentinel)
        {
            return Err(InvalidSetting::new(
                &["sentinel_addr", "addr"],
                format!(
                    "addr is {addr} and sentinel_addr is {sentinel}, but HTTP and Sentinel clients need different ports"
                ),
            ));
        }
        if let Some(path) = &self.sentinel_password_file
            && let Err(message) = read_password(path, "password")
        {
            return Err(InvalidSetting::new(&["sentinel_password_file"], message));
        }
        self.check_tls()?;
        self.check_build(cfg!(not(redis_failover_no_zookeeper)))?;
        self.check_broker()?;
        self.check_each_policy(|policy| self.check_policy(policy))?;
        self.check_hooks()?;
        self.check_codis()?;
        self.check_instances()?;
        self.check_fronts()
    }

    /// Computes the values that are derived from other settings. Idempotent.
    pub(crate) fn derive_values(&mut self) {
        let Some(lease) = self.lease() else { return };
        if let Some(addr) = &self.raft.addr {
            self.node = addr.to_string();
            let cluster = &mut self.raft.cluster;
            if !cluster.is_empty() && !cluster.contains(addr) {
                cluster.push(addr.clone());
            }
        }
        let own = self.groups.iter_mut().filter_map(|group| group.policy.as_mut());
        for policy in own.chain([&mut self.policy]) {
            policy.command_timeout = policy.command_timeout.min(lease.command_timeout_max());
        }
    }
}

impl GroupConfig {
    /// A group under the rules and credentials of the whole config, with no replica known.
    pub fn new(name: &str, master: Addr) -> Self {
        Self {
            name: name.to_owned(),
            master,
            replicas: Vec::new(),
            credentials: None,
            policy: None,
            scripts: None,
            paused: false,
        }
    }
}

impl fmt::Display for BrokerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Raft => "raft",
            Self::Zk => "zk",
            Self::Etcd => "etcd",
        })
    }
}

/// Whether a text can name a group: it is a path segment in HTTP and an item of comma-separated
/// lists.
///
/// # Errors
/// A sentence that says what the name must be.
pub fn check_group_name(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    if name.len() > GROUP_NAME_BYTES_MAX {
        return Err(format!("the name is longer than {GROUP_NAME_BYTES_MAX} bytes"));
    }
    let bad = |c: char| matches!(c, ',' | '/') || c.is_whitespace() || c.is_control();
    if name.chars().any(bad) {
        return Err("the name has a comma, a slash, a space or a control character".to_owned());
    }
    if matches!(name, "." | "..") {
        return Err("the name has a special meaning in a URL path".to_owned());
    }
    Ok(())
}
