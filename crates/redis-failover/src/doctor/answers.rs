//! The answers of one server, as plain data. Any item may be missing, because a server may refuse or not support the
//! command. A rule that needs a missing item reports nothing.
//!
//! Passwords are kept only to be compared, and nothing here prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use failover_core::event::Health;
use failover_core::instance::Facts;
use secrecy::{ExposeSecret, SecretString};
use sha2::{Digest as _, Sha256};

use super::parameter::Parameter;
use super::users::AclUser;
use crate::redis::{self, CommandSet, ErrorKind, Frame, ServerInfo, Version, fields};
use crate::tls::NearEnds;

/// Maximum stored length of a setting. The longest that a rule reads has about a hundred characters.
const SETTING_CHARS_MAX: usize = 1000;

/// A permission that the user of this program needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right {
    Ping,
    Info,
    Follow,
    Rewrite,
    Transaction,
    Execute,
    KillClients,
    PauseWrites,
    ResumeWrites,
    /// Needed only if the program fences by changing settings.
    Configure,
}

impl Right {
    pub(super) const ALL: [Self; 10] = [
        Self::Ping,
        Self::Info,
        Self::Follow,
        Self::Rewrite,
        Self::Transaction,
        Self::Execute,
        Self::KillClients,
        Self::PauseWrites,
        Self::ResumeWrites,
        Self::Configure,
    ];

    /// A command that needs this right, as this server names it.
    pub(super) fn command(self, words: &CommandSet) -> Vec<&'static str> {
        match self {
            Self::Ping => vec!["PING"],
            Self::Info => vec!["INFO", "replication"],
            Self::Follow => vec![words.replicaof, "NO", "ONE"],
            Self::Rewrite => vec!["CONFIG", "REWRITE"],
            Self::Transaction => vec!["MULTI"],
            Self::Execute => vec!["EXEC"],
            Self::KillClients => vec!["CLIENT", "KILL", "TYPE", "normal"],
            Self::PauseWrites => vec!["CLIENT", "PAUSE", "1", "WRITE"],
            Self::ResumeWrites => vec!["CLIENT", "UNPAUSE"],
            Self::Configure => vec!["CONFIG", "SET", "min-replicas-to-write", "0"],
        }
    }

    /// The ACL rule that grants this right.
    pub(super) fn grant(self, words: &CommandSet) -> String {
        match self {
            Self::Ping => "+ping".to_owned(),
            Self::Info => "+info".to_owned(),
            Self::Follow => format!("+{}", words.replicaof.to_ascii_lowercase()),
            Self::Rewrite => "+config|rewrite".to_owned(),
            Self::Transaction => "+multi".to_owned(),
            Self::Execute => "+exec".to_owned(),
            Self::KillClients => "+client|kill".to_owned(),
            Self::PauseWrites => "+client|pause".to_owned(),
            Self::ResumeWrites => "+client|unpause".to_owned(),
            Self::Configure => "+config|set".to_owned(),
        }
    }
}

/// Whether the program may send a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowed {
    Yes,
    No,
    /// The server has no command of that name: it was renamed.
    NoSuchCommand,
}

/// The subject of a query, used to report missing answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Info,
    Settings,
    Subscribers,
    Rights,
    Accounts,
    Users,
}

impl Topic {
    /// The query, and the right that it requires.
    pub(super) fn command_and_grant(self) -> (&'static str, &'static str) {
        match self {
            Self::Info => ("INFO", "+info"),
            Self::Settings => ("CONFIG GET", "+config|get"),
            Self::Subscribers => ("PUBSUB NUMSUB", "+pubsub|numsub"),
            Self::Rights => ("ACL DRYRUN", "+acl|dryrun"),
            Self::Accounts => ("ACL GETUSER", "+acl|getuser"),
            Self::Users => ("ACL LIST", "+acl|list"),
        }
    }
}

/// The login data of a user of the server. It has no `Debug`, because hashes of passwords are secrets too.
#[derive(Clone)]
pub(super) struct Account {
    enabled: bool,
    without_password: bool,
    /// In hexadecimal digits.
    sha256: Vec<SecretString>,
}

impl Account {
    /// Reads the answer to `ACL GETUSER`; `None` when there is no such user, or when it cannot be read.
    pub(super) fn read(frame: &Frame) -> Option<Self> {
        let Frame::Array(items) = frame else { return None };
        let list = |name: &[u8]| {
            let at = items.iter().step_by(2).position(|item| item.text() == Some(name))?;
            match items.get(at * 2 + 1) {
                Some(Frame::Array(values) | Frame::Set(values)) => {
                    Some(values.iter().filter_map(text).collect::<Vec<_>>())
                }
                Some(_) | None => None,
            }
        };
        let flags = list(b"flags")?;
        let has = |flag: &str| flags.iter().any(|known| known == flag);
        Some(Self {
            enabled: has("on"),
            without_password: has("nopass"),
            sha256: list(b"passwords")?.into_iter().map(SecretString::from).collect(),
        })
    }

    /// Whether a client is authenticated as this user without a login.
    pub(super) fn needs_no_password(&self) -> bool {
        self.enabled && self.without_password
    }

    /// Whether the user accepts this password. A user without a password accepts any, but the default user refuses a
    /// password that is sent without a name.
    pub(super) fn accepts_password(&self, password: &SecretString, named: bool) -> bool {
        if !self.enabled {
            return false;
        }
        if self.without_password {
            return named;
        }
        let hash = Sha256::digest(password.expose_secret());
        let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        self.sha256.iter().any(|known| known.expose_secret().eq_ignore_ascii_case(&hex))
    }
}

/// The growth of a master's replication offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Growth {
    pub(super) bytes: u64,
    pub(super) within: Duration,
}

impl Growth {
    pub(super) fn bytes_per_sec(self) -> f64 {
        // Values above 2^53 are rounded; real traffic is far below that.
        self.bytes as f64 / self.within.as_secs_f64().max(0.001)
    }
}

/// What a server answered.
pub(super) struct Answers {
    pub(super) health: Health,
    pub(super) facts: Option<Facts>,
    pub(super) server: Option<ServerInfo>,
    /// Where it was reached.
    pub(super) socket: Option<SocketAddr>,
    /// The further addresses of its host name.
    pub(super) other_sockets: Vec<SocketAddr>,
    /// The time of its quickest answer.
    pub(super) round_trip: Duration,
    pub(super) near_ends: NearEnds,
    pub(super) info: BTreeMap<String, String>,
    pub(super) settings: BTreeMap<Parameter, String>,
    pub(super) passwords: BTreeMap<Parameter, SecretString>,
    pub(super) hello_subscribers: Option<u64>,
    pub(super) rights: BTreeMap<Right, Allowed>,
    /// By name; `None`: it has no such user.
    pub(super) accounts: BTreeMap<String, Option<Account>>,
    /// The users that may not replicate.
    pub(super) cannot_copy: BTreeSet<String>,
    /// All enabled users, by name.
    pub(super) users: Option<BTreeMap<String, AclUser>>,
    /// The names of the loaded modules. Servers before Redis 6 do not report them.
    pub(super) modules: Option<BTreeSet<String>>,
    /// Set for a master whose offset was read twice.
    pub(super) growth: Option<Growth>,
    /// The unanswered queries, each with the reason as a sentence.
    pub(super) unanswered: BTreeMap<Topic, String>,
}

impl Answers {
    /// Empty answers for a server that has only completed the handshake.
    pub(super) fn new(health: Health, facts: Option<Facts>, server: Option<ServerInfo>) -> Self {
        Self {
            health,
            facts,
            server,
            socket: None,
            other_sockets: Vec::new(),
            round_trip: Duration::ZERO,
            near_ends: NearEnds::default(),
            info: BTreeMap::new(),
            settings: BTreeMap::new(),
            passwords: BTreeMap::new(),
            hello_subscribers: None,
            rights: BTreeMap::new(),
            accounts: BTreeMap::new(),
            cannot_copy: BTreeSet::new(),
            users: None,
            modules: None,
            growth: None,
            unanswered: BTreeMap::new(),
        }
    }

    /// The command and parameter names that the server uses. A server of unknown version is treated as a recent one.
    pub(super) fn words(&self) -> CommandSet {
        let newest = Version::new(u16::MAX, 0, 0);
        let of_newest = || CommandSet::of(failover_core::instance::Flavor::Redis, newest);
        self.server.as_ref().map_or_else(of_newest, |server| server.commands)
    }

    pub(super) fn is_replica(&self) -> bool {
        self.facts.as_ref().is_some_and(|facts| !facts.is_master())
    }

    pub(super) fn text(&self, parameter: Parameter) -> Option<&str> {
        self.settings.get(&parameter).map(String::as_str)
    }

    pub(super) fn number(&self, parameter: Parameter) -> Option<u64> {
        self.text(parameter)?.parse().ok()
    }

    pub(super) fn is(&self, parameter: Parameter, value: &str) -> bool {
        self.text(parameter).is_some_and(|set| set.eq_ignore_ascii_case(value))
    }

    /// The name of the parameter on this server.
    pub(super) fn name(&self, parameter: Parameter) -> String {
        parameter.name(&self.words())
    }

    pub(super) fn info_text(&self, field: &str) -> Option<&str> {
        self.info.get(field).map(String::as_str)
    }

    pub(super) fn info_number(&self, field: &str) -> Option<u64> {
        self.info_text(field)?.parse().ok()
    }

    /// Whether the default user needs no password; `None` when that is not known. An empty `requirepass` alone does
    /// not tell, since the user may have been given a password otherwise.
    pub(super) fn is_open(&self) -> Option<bool> {
        if let Some(Some(account)) = self.accounts.get("default") {
            return Some(account.needs_no_password());
        }
        let set = self.passwords.get(&Parameter::RequirePass)?;
        if !set.expose_secret().is_empty() {
            return Some(false);
        }
        // Before Redis 6 there was no other way to set a password.
        let old = self.server.as_ref().is_some_and(|server| !has_users(server));
        old.then_some(true)
    }

    pub(super) fn read_info(&mut self, frame: &Frame) {
        match (frame.text(), frame.refusal()) {
            (Some(text), _) => {
                let pairs = fields(text).map(|(key, value)| (key.to_owned(), value.to_owned()));
                self.info = pairs.collect();
                let is_recent = |server| is_at_least(server, Version::new(6, 0, 0));
                self.modules =
                    self.server.as_ref().is_some_and(is_recent).then(|| module_names(text));
            }
            (None, Some(refusal)) => {
                self.unanswered.insert(Topic::Info, refusal.to_string());
            }
            (None, None) => {}
        }
    }

    /// The answer to `CONFIG GET` of one parameter. The answer is empty if the server does not have the parameter.
    pub(super) fn read_setting(&mut self, parameter: Parameter, frame: &Frame) {
        if let Some(refusal) = frame.refusal() {
            self.unanswered.insert(Topic::Settings, refusal.to_string());
            return;
        }
        let value = match frame {
            Frame::Array(pair) => pair.get(1).and_then(text),
            Frame::Map(pairs) => pairs.first().and_then(|(_, value)| text(value)),
            Frame::Simple(_)
            | Frame::Error(_)
            | Frame::Integer(_)
            | Frame::Bulk(_)
            | Frame::Verbatim { .. }
            | Frame::Null
            | Frame::Boolean(_)
            | Frame::Double(_)
            | Frame::BigNumber(_)
            | Frame::Set(_)
            | Frame::Push(_) => None,
        };
        let Some(value) = value else { return };
        if parameter.is_password() {
            self.passwords.insert(parameter, SecretString::from(value));
        } else {
            // The value is printed to terminals, which interpret control characters.
            let shown = value.chars().filter(|c| !c.is_control()).take(SETTING_CHARS_MAX);
            self.settings.insert(parameter, shown.collect());
        }
    }

    pub(super) fn read_subscribers(&mut self, frame: &Frame) {
        if let Some(refusal) = frame.refusal() {
            self.unanswered.insert(Topic::Subscribers, refusal.to_string());
        } else if let Frame::Array(pair) = frame
            && let Some(Frame::Integer(count)) = pair.get(1)
        {
            self.hello_subscribers = u64::try_from(*count).ok();
        }
    }

    /// The answer to `ACL DRYRUN`: `OK`, the reason for the denial as text, or an error when there is no such command.
    pub(super) fn read_right(&mut self, right: Right, frame: &Frame) {
        let allowed = match (frame.text(), frame.refusal()) {
            (Some(b"OK"), _) => Allowed::Yes,
            (Some(_), _) => Allowed::No,
            // An unknown user also gives `ERR`, so the text of the error is checked.
            (None, Some(refusal)) if refusal.sentence().starts_with("ERR Command ") => {
                Allowed::NoSuchCommand
            }
            (None, Some(refusal)) => {
                self.unanswered.insert(Topic::Rights, refusal.to_string());
                return;
            }
            (None, None) => return,
        };
        self.rights.insert(right, allowed);
    }

    /// The answers to `ACL DRYRUN` of the commands with which a replica asks for data. A denial is a text, not an error.
    pub(super) fn read_may_copy(&mut self, user: &str, frames: &[Frame]) {
        if frames.iter().all(|frame| frame.text().is_some_and(|text| text != b"OK")) {
            self.cannot_copy.insert(user.to_owned());
        }
    }

    /// The answer to `ACL DRYRUN` of `SLAVEOF`, the older name of `REPLICAOF`.
    pub(super) fn read_older_right(&mut self, frame: &Frame) {
        if frame.text() == Some(b"OK") {
            self.rights.insert(Right::Follow, Allowed::Yes);
        }
    }

    /// The answer to `REPLICAOF` or `SLAVEOF` with an invalid port.
    pub(super) fn read_follow_attempt(&mut self, frame: &Frame) {
        let Some(refusal) = frame.refusal() else { return };
        let sentence = refusal.sentence();
        let allowed = if refusal.kind() == ErrorKind::Auth {
            Allowed::No
        } else if sentence.starts_with("ERR unknown command") {
            Allowed::NoSuchCommand
        } else {
            Allowed::Yes
        };
        self.rights.insert(Right::Follow, allowed);
    }

    /// The answer to `COMMAND INFO` for the command of one right; empty if the command does not exist. `ACL DRYRUN` gives
    /// more information and takes precedence.
    pub(super) fn read_command(&mut self, right: Right, frame: &Frame) {
        if let Frame::Array(items) = frame
            && matches!(items.as_slice(), [Frame::Null] | [])
        {
            self.rights.entry(right).or_insert(Allowed::NoSuchCommand);
        }
    }

    /// The answer to `ACL LIST`.
    pub(super) fn read_users(&mut self, frame: &Frame) {
        if let Some(refusal) = frame.refusal() {
            self.unanswered.insert(Topic::Users, refusal.to_string());
        } else if let Frame::Array(lines) = frame {
            self.users = Some(AclUser::read_all(lines));
        }
    }

    pub(super) fn read_account(&mut self, name: &str, frame: &Frame) {
        if let Some(refusal) = frame.refusal() {
            self.unanswered.insert(Topic::Accounts, refusal.to_string());
        } else if *frame == Frame::Null || Account::read(frame).is_some() {
            self.accounts.insert(name.to_owned(), Account::read(frame));
        }
    }
}

/// Whether the server supports ACL users.
pub(super) fn has_users(server: &ServerInfo) -> bool {
    is_at_least(server, Version::new(6, 0, 0))
}

/// Whether the server is Valkey, or Redis of at least this version.
pub(super) fn is_at_least(server: &ServerInfo, version: Version) -> bool {
    redis::is_at_least(server.flavor, server.parsed_version(), version)
}

fn module_names(info: &[u8]) -> BTreeSet<String> {
    let modules = fields(info).filter(|(key, _)| *key == "module");
    modules
        .filter_map(|(_, value)| value.strip_prefix("name=")?.split(',').next())
        .map(str::to_owned)
        .collect()
}

fn text(frame: &Frame) -> Option<String> {
    Some(String::from_utf8_lossy(frame.text()?).into_owned())
}
