//! The commands of each kind and version of server, and the meaning of their errors.
//!
//! The rest of the program only says promote or follow. This module sends nothing and decides nothing.

use std::str;

use bytes::Bytes;
use failover_core::action::Keep;
use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::{Flavor, MinReplicas};

use super::resp::Frame;

/// The version of a server, as far as its commands depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    /// The first number.
    pub(crate) major: u16,
    /// The second.
    pub(crate) minor: u16,
    /// The third.
    pub(crate) patch: u16,
}

impl Version {
    /// A version with these three numbers.
    #[must_use]
    pub(crate) const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self { major, minor, patch }
    }

    /// Reads the numbers at the beginning of a text (`8.0.1`, `8.0.0-rc1`, `0.5`). Missing numbers are 0: newer servers
    /// also understand old commands.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Self {
        let mut numbers = text.splitn(3, '.').map(|part| {
            let digits = part.bytes().take_while(u8::is_ascii_digit).count();
            part[..digits].parse().unwrap_or(0)
        });
        let mut next = || numbers.next().unwrap_or(0);
        Self::new(next(), next(), next())
    }
}

/// The names of the command that changes the master of a server. Newer servers know both.
pub(crate) const REPLICAOF: &str = "REPLICAOF";
pub(crate) const SLAVEOF: &str = "SLAVEOF";

/// The commands of one kind and version of server. The fields are those that not all servers have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandSet {
    /// The command that changes the master of a server.
    pub(crate) replicaof: &'static str,
    /// `MULTI` and `EXEC`.
    pub(crate) multi: bool,
    /// The types of clients that are disconnected with `CLIENT KILL TYPE` after a change of role; empty if this is not
    /// supported.
    pub(crate) client_kill_types: &'static [&'static str],
    /// `CONFIG REWRITE` saves a change for the next restart.
    pub(crate) config_rewrite: bool,
    /// `CLIENT SETNAME` sets the name of a connection.
    pub(crate) client_name: bool,
    /// How writes can be paused without pausing reads.
    pub(crate) write_pause: PauseCommands,
    /// The two settings with which a server refuses writes if too few replicas acknowledge them: the number of
    /// replicas, and the maximum age of their acknowledgement in seconds. `None` if it has no such settings.
    pub(crate) min_replicas: Option<[&'static str; 2]>,
    /// The state needs three answers: `INFO server` shows whether a master accepts writes, and only `ROLE` shows
    /// whether a full copy is in progress.
    pub(crate) has_split_state: bool,
    /// The command to follow a master has an option to discard the data and copy everything.
    pub(crate) has_restart_option: bool,
    /// It reports no run id, but a script can leave a mark in its process.
    pub(crate) needs_mark: bool,
    /// `CONFIG GET`, `ACL` and `PUBSUB` show settings, rights and subscribers.
    pub(crate) reports_settings: bool,
    /// The word for a replica in the names of settings.
    pub(crate) replica_term: &'static str,
}

/// How writes can be paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseCommands {
    /// Only together with reads.
    None,
    /// `CLIENT PAUSE … WRITE` for a time, or until `CLIENT UNPAUSE`.
    Timed,
    /// The master is set to read-only until it is changed back. Its replicas stay connected.
    ReadOnly,
}

/// Makes a replica discard its data and copy everything, now and after each lost connection.
const RESTART: &str = "RESTART";
/// Makes a server a master that refuses writes.
const READ_ONLY: [&str; 3] = ["NO", "ONE", "READONLY"];

const MARK_SCRIPT: &str =
    "redis_failover_mark = redis_failover_mark or ARGV[1] return redis_failover_mark";

const ALL_REDIS: CommandSet = CommandSet {
    replicaof: REPLICAOF,
    multi: true,
    client_kill_types: &["normal", "pubsub"],
    config_rewrite: true,
    client_name: true,
    write_pause: PauseCommands::Timed,
    min_replicas: Some(["min-replicas-to-write", "min-replicas-max-lag"]),
    has_split_state: false,
    has_restart_option: false,
    needs_mark: false,
    reports_settings: true,
    replica_term: "replica",
};

const LEDISDB: CommandSet = CommandSet {
    replicaof: SLAVEOF,
    multi: false,
    client_kill_types: &[],
    // It has the command, but does not save the role.
    config_rewrite: false,
    client_name: false,
    write_pause: PauseCommands::ReadOnly,
    min_replicas: None,
    has_split_state: true,
    has_restart_option: true,
    needs_mark: true,
    reports_settings: false,
    replica_term: "slave",
};

impl CommandSet {
    /// The commands of a server with this version.
    #[must_use]
    pub(crate) fn of(flavor: Flavor, version: Version) -> Self {
        match flavor {
            Flavor::Valkey => ALL_REDIS,
            Flavor::Redis => Self::of_redis(version),
            Flavor::Ledisdb => LEDISDB,
        }
    }

    /// Makes a server a master.
    #[must_use]
    pub(crate) fn promote(&self) -> Vec<Bytes> {
        command(&[self.replicaof, "NO", "ONE"])
    }

    /// Makes a server follow `master`, and keep this part of its data.
    #[must_use]
    pub(crate) fn follow(&self, master: &Addr, keep: Keep) -> Vec<Bytes> {
        let port = master.port().to_string();
        let mut parts = vec![self.replicaof, master.host(), &port];
        if self.has_restart_option && keep == Keep::Nothing {
            parts.push(RESTART);
        }
        command(&parts)
    }

    /// Makes a master refuse writes, as a replica of `master` or without a change of role.
    #[must_use]
    pub(crate) fn demote(&self, master: &Addr) -> Vec<Bytes> {
        self.make_read_only().unwrap_or_else(|| self.follow(master, Keep::Common))
    }

    /// Makes a server refuse writes without following another one, if it has such a state.
    #[must_use]
    pub(crate) fn make_read_only(&self) -> Option<Vec<Bytes>> {
        let is_supported = self.write_pause == PauseCommands::ReadOnly;
        is_supported.then(|| command(&[&[self.replicaof][..], &READ_ONLY].concat()))
    }

    /// Closes the connection to its master. A replica opens it again at once.
    #[must_use]
    pub(crate) fn relink(&self) -> Option<Vec<Bytes>> {
        let is_supported = !self.client_kill_types.is_empty();
        is_supported.then(|| command(&["CLIENT", "KILL", "TYPE", "master"]))
    }

    /// Pauses all writes for at most this time. `None` if writes cannot be paused alone.
    #[must_use]
    pub(crate) fn pause_writes(&self, ms: u64) -> Option<Vec<Bytes>> {
        match self.write_pause {
            PauseCommands::None => None,
            PauseCommands::Timed => Some(command(&["CLIENT", "PAUSE", &ms.to_string(), "WRITE"])),
            PauseCommands::ReadOnly => self.make_read_only(),
        }
    }

    /// Makes a new copy of all data for the next full copy, if the server would use an old one otherwise.
    #[must_use]
    pub(crate) fn snapshot(&self) -> Option<Vec<Bytes>> {
        self.has_restart_option.then(|| command(&["FULLSYNC", "NEW"]))
    }

    /// Returns the mark of a process that needs one. It keeps the first one that it is `offered`.
    #[must_use]
    pub(crate) fn mark(&self, offered: u64) -> Option<Vec<Bytes>> {
        self.needs_mark.then(|| command(&["EVAL", MARK_SCRIPT, "0", &format!("{offered:016x}")]))
    }

    /// The questions whose answers show the state of a server.
    #[must_use]
    pub(crate) fn state_queries(&self) -> Vec<Vec<Bytes>> {
        let replication = command(&["INFO", "replication"]);
        match self.has_split_state {
            true => vec![command(&["INFO", "server"]), replication, command(&["ROLE"])],
            false => vec![replication],
        }
    }

    /// Makes writes depend on replicas. The settings are in an order in which no intermediate state is stricter than
    /// both the old and the new one. Empty if there are no such settings.
    #[must_use]
    pub(crate) fn fence(&self, set: MinReplicas) -> Vec<Vec<Bytes>> {
        let Some([to_write, max_lag]) = self.min_replicas else { return Vec::new() };
        let mut commands = vec![
            command(&["CONFIG", "SET", max_lag, &set.max_lag_secs.to_string()]),
            command(&["CONFIG", "SET", to_write, &set.to_write.to_string()]),
        ];
        if !set.is_on() {
            commands.reverse();
        }
        commands
    }

    /// Ends a pause of writes.
    #[must_use]
    pub(crate) fn resume_writes(&self) -> Option<Vec<Bytes>> {
        match self.write_pause {
            PauseCommands::None => None,
            PauseCommands::Timed => Some(command(&["CLIENT", "UNPAUSE"])),
            PauseCommands::ReadOnly => Some(self.promote()),
        }
    }

    /// The same commands with the older name of the refused one. ACLs allow commands by name, and Sentinel's
    /// documentation lists the older one. `None` if there is no older name, or the reason was different.
    #[must_use]
    pub(crate) fn fallback_for(&self, refusal: &str) -> Option<Self> {
        let has_other = self.replicaof == REPLICAOF && self.is_refused(refusal);
        has_other.then_some(Self { replicaof: SLAVEOF, ..*self })
    }

    /// Whether the server does not know a command, or does not allow it.
    #[must_use]
    pub(crate) fn is_refused(&self, refusal: &str) -> bool {
        let refusal = refusal.to_ascii_lowercase();
        let is_refused = refusal.contains("noperm") || refusal.contains("unknown command");
        is_refused && refusal.contains(&self.replicaof.to_ascii_lowercase())
    }

    fn of_redis(version: Version) -> Self {
        let mut set = ALL_REDIS;
        if version < Version::new(5, 0, 0) {
            set.replicaof = SLAVEOF;
            set.replica_term = "slave";
            set.min_replicas = Some(["min-slaves-to-write", "min-slaves-max-lag"]);
        }
        // `CLIENT PAUSE` of older servers has no `WRITE`, and would also pause this program.
        if version < Version::new(6, 2, 0) {
            set.write_pause = PauseCommands::None;
        }
        if version < Version::new(2, 8, 12) {
            set.client_kill_types = &[];
        }
        set
    }
}

/// Whether a server is Valkey, or a Redis whose version `number` is at least `version`.
#[must_use]
pub(crate) fn is_at_least(flavor: Flavor, number: Version, version: Version) -> bool {
    match flavor {
        Flavor::Valkey => true,
        Flavor::Redis => number >= version,
        Flavor::Ledisdb => false,
    }
}

/// A command from its words.
pub(super) fn command(words: &[&str]) -> Vec<Bytes> {
    words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// Reads the settings of [`CommandSet::min_replicas`] under all of their names. Newer servers have both.
pub(crate) const MIN_REPLICAS_NAMES: &str = "min-*";

/// Parses the reply to `CONFIG GET` with [`MIN_REPLICAS_NAMES`].
pub(crate) fn min_replicas(pairs: &[Frame]) -> Option<MinReplicas> {
    let text =
        |frame: &Frame| frame.text().and_then(|text| str::from_utf8(text).ok().map(str::to_owned));
    let value = |ending: &str| {
        let pair = pairs.as_chunks::<2>().0.iter().find(|pair| {
            text(&pair[0]).is_some_and(|name| {
                ["min-replicas-", "min-slaves-"]
                    .iter()
                    .any(|kind| name == format!("{kind}{ending}"))
            })
        })?;
        text(&pair[1])?.parse().ok()
    };
    Some(MinReplicas { to_write: value("to-write")?, max_lag_secs: value("max-lag")? })
}

/// What an error says about the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// It is running, and reads its data from disk.
    Loading,
    /// It is running, and is a replica that has lost the link to its master and is set not to serve stale data.
    /// This includes `PING`.
    MasterDown,
    /// It is running, and refuses writes because it cannot save.
    Misconf,
    /// It is running a long script.
    Busy,
    /// It is running, and refuses this login or this command.
    Auth,
    /// It is running, and has its maximum number of clients.
    TooManyClients,
    /// Anything else.
    Other,
}

/// Maximum length of a server's message in bytes.
pub(crate) const SENTENCE_BYTES_MAX: usize = 200;

impl Frame {
    /// The server's refusal, when it is one.
    #[must_use]
    pub(crate) fn refusal(&self) -> Option<ServerError> {
        if let Self::Error(text) = self { Some(ServerError::new(text)) } else { None }
    }
}

/// An error of a server: its kind, and its text in a form that can be shown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server answered \"{sentence}\"")]
pub(crate) struct ServerError {
    kind: ErrorKind,
    sentence: Box<str>,
}

impl ServerError {
    /// From the text of an error reply.
    #[must_use]
    pub(crate) fn new(error: &[u8]) -> Self {
        Self { kind: classify(error), sentence: sentence(error) }
    }

    /// What it means.
    #[must_use]
    pub(crate) const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The text of the server, shortened.
    #[must_use]
    pub(crate) fn sentence(&self) -> &str {
        &self.sentence
    }

    /// The health of the server according to this error. `login_error` is the reason why the login failed, if it did.
    /// An error that no running server sends is returned as text.
    pub(crate) fn health(&self, login_error: Option<&str>) -> Result<Health, String> {
        let sentence = || self.to_string();
        match self.kind {
            ErrorKind::Loading => Ok(Health::Loading),
            ErrorKind::MasterDown => Ok(Health::Fine),
            ErrorKind::Misconf => Ok(Health::Misconfigured(sentence())),
            ErrorKind::Busy | ErrorKind::TooManyClients => Ok(Health::Busy(sentence())),
            ErrorKind::Auth => Ok(Health::Auth(match login_error {
                Some(login) => format!("the login failed: {login}"),
                None => sentence(),
            })),
            ErrorKind::Other => Err(sentence()),
        }
    }
}

/// The kind of an error, from its text.
#[must_use]
pub(crate) fn classify(error: &[u8]) -> ErrorKind {
    let code = error.split(|byte| *byte == b' ').next().unwrap_or(error);
    match code {
        b"LOADING" => return ErrorKind::Loading,
        b"MASTERDOWN" | b"PRIMARYDOWN" => return ErrorKind::MasterDown,
        b"MISCONF" => return ErrorKind::Misconf,
        b"BUSY" => return ErrorKind::Busy,
        b"NOAUTH" | b"WRONGPASS" | b"NOPERM" | b"DENIED" => return ErrorKind::Auth,
        _ => {}
    }
    PHRASES
        .iter()
        .find(|(phrase, _)| error.starts_with(phrase.as_bytes()))
        .map_or(ErrorKind::Other, |(_, kind)| *kind)
}

/// Errors without a code of their own. The first two have several endings.
const PHRASES: [(&str, ErrorKind); 7] = [
    ("ERR max number of clients", ErrorKind::TooManyClients),
    ("ERR AUTH <password> called without any password", ErrorKind::Auth),
    ("ERR Client sent AUTH, but no password is set", ErrorKind::Auth),
    ("ERR invalid password", ErrorKind::Auth),
    ("ERR operation not permitted", ErrorKind::Auth),
    ("not authenticated", ErrorKind::Auth),
    ("authentication failure", ErrorKind::Auth),
];

/// Servers repeat the arguments of an unknown command. If `AUTH` was renamed, these contain the password.
const REPEATS_ARGUMENTS: &[u8] = b", with args beginning with";

/// An error of a server as one line of limited length, without the arguments that it may repeat.
pub(super) fn sentence(error: &[u8]) -> Box<str> {
    let looked_at = &error[..error.len().min(SENTENCE_BYTES_MAX)];
    let cut =
        looked_at.windows(REPEATS_ARGUMENTS.len()).position(|window| window == REPEATS_ARGUMENTS);
    let text = String::from_utf8_lossy(&looked_at[..cut.unwrap_or(looked_at.len())])
        .replace(char::is_control, " ");
    // Each invalid byte was replaced by three bytes.
    shortened(text.trim(), SENTENCE_BYTES_MAX).into()
}

/// The beginning of a text, cut between characters.
pub(super) fn shortened(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests;
