//! Reads the replies to `INFO`.
//!
//! Five sections are used: `server` and `persistence` once for each connection, `replication` with every probe, and
//! `keyspace` and `memory` from time to time. A text without the identity or the master of the server is an error. Other
//! missing values are replaced by the safe assumption. Conclusions are not made here.

use std::str;
use std::sync::Arc;
use std::time::Duration;

use failover_core::instance::Flavor;
use memchr::{memchr, memchr_iter};

use super::flavor::{CommandSet, Version};

mod replication;
mod usage;

pub(crate) use replication::{FenceStatus, Replication, apply_role_reply, replication};
pub(crate) use usage::{keys, memory};

/// Maximum length of a version, run id or replication id. Servers send at most 40 bytes.
const WORD_BYTES_MAX: usize = 64;

/// The version of a server that names none.
const VERSION_UNKNOWN: &str = "unknown";

/// The identity of a server. It does not change during a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    /// Redis, Valkey or LedisDB.
    pub(crate) flavor: Flavor,
    /// The server's own version text.
    pub(crate) version: Arc<str>,
    /// Random per start of the server; `None` where the flavor has none.
    pub(crate) run_id: Option<Arc<str>>,
    /// Whether the server was set to refuse writes, if it reports that here. This can change while it runs.
    pub(crate) read_only: bool,
    /// It runs in cluster mode.
    pub(crate) is_clustered: bool,
    /// For how long it had been running when it was asked; zero if it does not say.
    pub(crate) uptime: Duration,
    /// Its commands.
    pub(crate) commands: CommandSet,
}

/// Why a text is not sufficient.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InfoError {
    /// The text names no known server.
    #[error("INFO names no version that can be read")]
    NoVersion,
    /// A Sentinel keeps no data.
    #[error("this is a Redis Sentinel, not a server with data")]
    Sentinel,
    /// The replication section has no role.
    #[error("INFO names no role")]
    NoRole,
    /// The role is neither of the two.
    #[error("INFO names the role \"{0}\", which is neither master nor slave")]
    UnknownRole(Box<str>),
    /// The text does not name the master of a replica.
    #[error("INFO says slave but names no master")]
    NoMaster,
    /// The text names a master without a valid address.
    #[error("INFO names the master \"{0}\", which is not an address")]
    BadMaster(Box<str>),
    /// The text has no offset, so the server cannot be compared with others.
    #[error("INFO names no replication offset")]
    NoOffset,
    /// The offset is not a number.
    #[error("INFO names the replication offset \"{0}\", which is not a number")]
    BadOffset(Box<str>),
}

impl ServerInfo {
    /// Reads the reply to `INFO server`.
    ///
    /// # Errors
    /// If it is not from a server that this program can monitor.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, InfoError> {
        let (mut redis, mut valkey, mut ledisdb, mut run_id) = (None, None, None, None);
        let (mut read_only, mut is_clustered, mut anything) = (false, false, false);
        let mut uptime = Duration::ZERO;
        for (key, value) in fields(text) {
            anything = true;
            match key {
                "redis_version" => redis = Some(value),
                "valkey_version" => valkey = Some(value),
                "ledisdb_version" => ledisdb = Some(value),
                "run_id" => run_id = word(value),
                "uptime_in_seconds" => uptime = Duration::from_secs(value.parse().unwrap_or(0)),
                "readonly" => read_only = value == "true",
                "redis_mode" | "server_mode" | "redict_mode" => match value {
                    "sentinel" => return Err(InfoError::Sentinel),
                    mode => is_clustered |= mode == "cluster",
                },
                _ => {}
            }
        }
        // Valkey also reports the Redis version that it is compatible with.
        let (flavor, version) = match (ledisdb, valkey, redis) {
            (Some(version), _, _) => (Flavor::Ledisdb, version),
            (None, Some(version), _) => (Flavor::Valkey, version),
            (None, None, Some(version)) => (Flavor::Redis, version),
            // An unknown server with the same fields as Redis gets the commands of the oldest Redis.
            (None, None, None) if anything => (Flavor::Redis, VERSION_UNKNOWN),
            (None, None, None) => return Err(InfoError::NoVersion),
        };
        let version = word(version).ok_or(InfoError::NoVersion)?;
        Ok(Self {
            flavor,
            version: version.into(),
            // For LedisDB the core takes this for a mark.
            run_id: run_id.filter(|_| ledisdb.is_none()).map(Into::into),
            read_only,
            is_clustered,
            uptime,
            commands: CommandSet::of(flavor, Version::parse(version)),
        })
    }

    /// The version as a number that can be compared.
    #[must_use]
    pub(crate) fn parsed_version(&self) -> Version {
        Version::parse(&self.version)
    }
}

/// Whether the reply to `INFO persistence` says that the server keeps no append-only file. `None` while it loads its data: it
/// turns that file off to replay it.
pub(crate) fn has_no_log(text: &[u8]) -> Option<bool> {
    let says = |wanted| fields(text).any(|field| field == wanted);
    (!says(("loading", "1"))).then(|| says(("aof_enabled", "0")))
}

/// Whether the reply to `INFO persistence` says that the server loads data, also if it serves its old data meanwhile.
pub(crate) fn is_loading(text: &[u8]) -> bool {
    fields(text).any(|field| matches!(field, ("loading" | "async_loading", "1")))
}

/// The `key:value` lines of a text. Lines that are not UTF-8 are skipped.
pub(crate) fn fields(text: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    // Usually the whole text is UTF-8, and one check is faster than one for each line.
    let whole = str::from_utf8(text).ok();
    let mut from = 0;
    memchr_iter(b'\n', text).chain([text.len()]).filter_map(move |end| {
        let line = from..end;
        from = end + 1;
        let bytes = &text[line.clone()];
        let (colon, is_cut) = (memchr(b':', bytes)?, bytes.ends_with(b"\r"));
        let line = match whole {
            Some(whole) => &whole[line],
            None => str::from_utf8(bytes).ok()?,
        };
        Some((&line[..colon], &line[colon + 1..line.len() - usize::from(is_cut)]))
    })
}

/// A value that is one short word, such as a version or an id.
pub(super) fn word(value: &str) -> Option<&str> {
    let fits = (1..=WORD_BYTES_MAX).contains(&value.len());
    (fits && value.bytes().all(|byte| byte.is_ascii_graphic())).then_some(value)
}

#[cfg(test)]
mod tests;
