//! The reply to `INFO replication`: role, link, history and offset of a server.

use std::collections::BTreeSet;

use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::{Facts, Flavor, Link, ReplicationId, Role};
use failover_core::time::Time;

use super::{InfoError, ServerInfo, fields, word};
use crate::redis::flavor::{PauseCommands, shortened};
use crate::redis::resp::Frame;

/// Maximum number of attached replicas that are read.
pub(super) const REPLICAS_MAX: usize = 1024;

/// A replica with an older acknowledgement does not count.
const LAG_SECS_MAX: i64 = 1;

/// Maximum length of an unreadable text in a message.
const EXCERPT_BYTES_MAX: usize = 64;

/// The default priority of replicas. Lower ones are preferred.
const PRIORITY_DEFAULT: u32 = 100;

/// Older servers report the time since 1970 for a link that was never up. No link is down for 30 years.
const DOWN_SECS_MAX: u64 = 1_000_000_000;

/// A master sends something every second while it prepares a full copy, and then its data. Servers count whole seconds.
const COPY_SILENCE_SECS_MIN: u64 = 3;

/// What one reply says.
#[derive(Debug)]
pub(crate) struct Replication {
    /// The facts, without those that other questions bring.
    pub(crate) facts: Facts,
    pub(crate) fence: FenceStatus,
    /// Its health, if it answers `PING` normally.
    pub(crate) health: Health,
    /// Whether clients may be told of it. Only a replica can be hidden.
    pub(crate) is_announced: bool,
    /// Set if a full copy has received nothing for a while. That is its real link, unless it is loading what it has received.
    pub(crate) stalled_link: Option<Link>,
}

/// The fields of the replication section as text.
#[derive(Default)]
struct ReplicationFields<'a> {
    role: Option<&'a str>,
    master_host: Option<&'a str>,
    master_port: Option<&'a str>,
    master_link_status: Option<&'a str>,
    master_last_io_seconds_ago: Option<&'a str>,
    master_sync_in_progress: Option<&'a str>,
    master_sync_last_io_seconds_ago: Option<&'a str>,
    master_link_down_since_seconds: Option<&'a str>,
    slave_priority: Option<&'a str>,
    master_replid: Option<&'a str>,
    master_replid2: Option<&'a str>,
    second_repl_offset: Option<&'a str>,
    master_repl_offset: Option<&'a str>,
    slave_repl_offset: Option<&'a str>,
    repl_backlog_active: Option<&'a str>,
    repl_backlog_first_byte_offset: Option<&'a str>,
    master_failover_state: Option<&'a str>,
    replica_announced: Option<&'a str>,
    // The following fields exist only in LedisDB.
    slaveof: Option<&'a str>,
    slaves: Option<&'a str>,
    last_log_id: Option<&'a str>,
    commit_log_id: Option<&'a str>,
    /// The attached replicas in their order, and whether each acknowledges its data.
    attached: Vec<(Addr, bool)>,
    /// Whether the server counts the good replicas.
    reports_good_replicas: bool,
}

impl<'a> ReplicationFields<'a> {
    fn parse(text: &'a [u8]) -> Self {
        let mut all = Self::default();
        for (key, value) in fields(text) {
            let slot = match key {
                "role" => &mut all.role,
                "master_host" | "primary_host" => &mut all.master_host,
                "master_port" | "primary_port" => &mut all.master_port,
                "master_link_status" | "primary_link_status" => &mut all.master_link_status,
                "master_last_io_seconds_ago" | "primary_last_io_seconds_ago" => {
                    &mut all.master_last_io_seconds_ago
                }
                "master_sync_in_progress" | "primary_sync_in_progress" => {
                    &mut all.master_sync_in_progress
                }
                "master_sync_last_io_seconds_ago" | "primary_sync_last_io_seconds_ago" => {
                    &mut all.master_sync_last_io_seconds_ago
                }
                "master_link_down_since_seconds" | "primary_link_down_since_seconds" => {
                    &mut all.master_link_down_since_seconds
                }
                "slave_priority" | "replica_priority" => &mut all.slave_priority,
                "master_replid" | "primary_replid" => &mut all.master_replid,
                "master_replid2" | "primary_replid2" => &mut all.master_replid2,
                "second_repl_offset" => &mut all.second_repl_offset,
                "master_repl_offset" | "primary_repl_offset" => &mut all.master_repl_offset,
                "slave_repl_offset" | "replica_repl_offset" => &mut all.slave_repl_offset,
                "repl_backlog_active" => &mut all.repl_backlog_active,
                "repl_backlog_first_byte_offset" => &mut all.repl_backlog_first_byte_offset,
                "master_failover_state" | "primary_failover_state" => {
                    &mut all.master_failover_state
                }
                "replica_announced" => &mut all.replica_announced,
                "slaveof" => &mut all.slaveof,
                "slaves" => &mut all.slaves,
                "last_log_id" => &mut all.last_log_id,
                "commit_log_id" => &mut all.commit_log_id,
                "min_slaves_good_slaves" | "min_replicas_good_replicas" => {
                    all.reports_good_replicas = true;
                    continue;
                }
                // Valkey 8 lists this connection without the address that its replica announces. But a replica that waits for its
                // copy has no other, and a fence, which is reported first, is lowered for that.
                _ if value.ends_with("type=rdb-channel") && !all.reports_good_replicas => continue,
                _ if is_replica_field(key) => {
                    all.attached.extend(attached_replica(value));
                    continue;
                }
                _ => continue,
            };
            *slot = Some(value);
        }
        all
    }

    fn is_master(&self) -> Result<bool, InfoError> {
        match self.role {
            Some("master" | "primary") => Ok(true),
            Some("slave" | "replica") => Ok(false),
            Some(other) => Err(InfoError::UnknownRole(excerpt(other))),
            None => Err(InfoError::NoRole),
        }
    }

    fn link_is_up(&self) -> bool {
        self.master_link_status == Some("up")
    }

    fn health(&self) -> Health {
        if self.master_failover_state != Some("waiting-for-sync") {
            return Health::Fine;
        }
        let why = "its own FAILOVER command has paused writes, and is waiting for a replica; FAILOVER ABORT ends that";
        Health::Misconfigured(why.to_owned())
    }

    fn fence_status(&self) -> FenceStatus {
        let online = self.attached.iter().filter(|(_, acknowledges)| *acknowledges).count();
        FenceStatus {
            is_on: self.reports_good_replicas,
            online: u32::try_from(online).unwrap_or(u32::MAX),
        }
    }
}

/// Reads the reply to `INFO replication` of a known server. `before` is its last replication history, which is used again
/// if it has not changed.
///
/// # Errors
/// If the text does not contain the role, the master or the offset.
pub(crate) fn replication(
    text: &[u8],
    server: &ServerInfo,
    before: Option<&ReplicationId>,
    asked_at: Time,
) -> Result<Replication, InfoError> {
    let fields = ReplicationFields::parse(text);
    let is_master = fields.is_master()?;
    let (role, offset) = match server.flavor {
        Flavor::Redis | Flavor::Valkey => {
            (redis_role(&fields, is_master)?, redis_offset(&fields, is_master)?)
        }
        Flavor::Ledisdb => (ledisdb_role(&fields, is_master)?, ledisdb_offset(&fields)?),
    };
    let facts = Facts {
        // This value is not in this section. The connection reads it once.
        ping_period_secs: None,
        can_pause_writes: server.commands.write_pause != PauseCommands::None,
        read_only: is_master && server.read_only,
        log_is_empty: server.flavor == Flavor::Ledisdb && is_zero(fields.last_log_id) && offset > 0,
        keys: None,
        memory: None,
        fence: None,
        is_clustered: server.is_clustered,
        // The server reports the first byte that it has. A replica asks for the one after its last.
        backlog_from: fields
            .repl_backlog_first_byte_offset
            .filter(|_| fields.repl_backlog_active == Some("1"))
            .and_then(|text| text.parse::<u64>().ok())
            .map(|first| first.saturating_sub(1)),
        asked_at,
        flavor: server.flavor,
        version: server.version.clone(),
        run_id: server.run_id.clone(),
        role,
        replication_id: replication_id(fields.master_replid, before),
        second_replication_id: replication_id(fields.master_replid2, None),
        // The first byte after the common history; -1 if there is none.
        second_offset: fields
            .second_repl_offset
            .and_then(|text| text.parse::<u64>().ok())
            .and_then(|next| next.checked_sub(1)),
        offset,
        priority: fields
            .slave_priority
            .and_then(|text| text.parse().ok())
            .unwrap_or(PRIORITY_DEFAULT),
    };
    Ok(Replication {
        facts,
        fence: fields.fence_status(),
        health: fields.health(),
        is_announced: fields.replica_announced != Some("0"),
        stalled_link: stalled_link(&fields),
    })
}

/// How the writes of a server depend on its replicas, according to `INFO replication`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FenceStatus {
    /// Writes may be refused if there are too few replicas.
    pub(crate) is_on: bool,
    /// The number of replicas that have all data and acknowledged them a moment ago.
    pub(crate) online: u32,
}

fn redis_role(fields: &ReplicationFields<'_>, is_master: bool) -> Result<Role, InfoError> {
    if is_master {
        let attached = fields.attached.iter().map(|(addr, _)| addr.clone());
        return Ok(Role::Master { replicas: distinct(attached) });
    }
    let (Some(host), Some(port)) = (fields.master_host, fields.master_port) else {
        return Err(InfoError::NoMaster);
    };
    let master =
        addr(host, port).ok_or_else(|| InfoError::BadMaster(excerpt(&format!("{host}:{port}"))))?;
    Ok(Role::Replica { master, link: redis_link(fields) })
}

fn redis_link(fields: &ReplicationFields<'_>) -> Link {
    if fields.master_sync_in_progress == Some("1") {
        Link::Syncing
    } else if fields.link_is_up() {
        // -1 means that the link was established just now.
        Link::Up { last_io_secs: seconds(fields.master_last_io_seconds_ago).unwrap_or(0) }
    } else {
        lost_link(fields)
    }
}

fn lost_link(fields: &ReplicationFields<'_>) -> Link {
    let since_secs = seconds(fields.master_link_down_since_seconds);
    Link::Down { since_secs: since_secs.filter(|secs| *secs < DOWN_SECS_MAX) }
}

/// A replica gives up the copy of a master that hangs only after `repl-timeout`. It has its previous data all that time.
fn stalled_link(fields: &ReplicationFields<'_>) -> Option<Link> {
    let silence = seconds(fields.master_sync_last_io_seconds_ago)?;
    (silence >= COPY_SILENCE_SECS_MIN).then(|| lost_link(fields))
}

fn seconds(text: Option<&str>) -> Option<u64> {
    text?.parse().ok()
}

/// Since Redis 4, `master_repl_offset` is the offset of the server in both roles. Before that, a replica reported there
/// what it had sent to its own replicas. Such servers have no replication id.
fn redis_offset(fields: &ReplicationFields<'_>, is_master: bool) -> Result<u64, InfoError> {
    let text = if is_master || fields.master_replid.is_some() {
        fields.master_repl_offset
    } else {
        fields.slave_repl_offset.or(fields.master_repl_offset)
    };
    let text = text.ok_or(InfoError::NoOffset)?;
    let offset = text.parse::<i64>().map_err(|_| InfoError::BadOffset(excerpt(text)))?;
    // Old replicas send -1 if they never had an offset.
    Ok(offset.max(0).unsigned_abs())
}

fn ledisdb_role(fields: &ReplicationFields<'_>, is_master: bool) -> Result<Role, InfoError> {
    if is_master {
        let attached = fields.slaves.unwrap_or("").split(',').filter_map(joined_addr);
        return Ok(Role::Master { replicas: distinct(attached) });
    }
    let master = match fields.slaveof {
        None | Some("") => return Err(InfoError::NoMaster),
        Some(text) => joined_addr(text).ok_or_else(|| InfoError::BadMaster(excerpt(text)))?,
    };
    // During a full copy, `INFO` reports that the link is up, and all ids are 0. Only `ROLE` tells this from a pair
    // without any writes (see `apply_role_reply`), so it counts as a copy until then. If the link is down, an id means
    // that a copy was completed before. `INFO` does not say when the link was lost.
    let has_data = ledisdb_offset(fields)? > 0;
    let link = match (fields.link_is_up(), has_data) {
        (true, true) => Link::Up { last_io_secs: 0 },
        (true, false) => Link::Syncing,
        (false, true) => Link::Down { since_secs: Some(0) },
        (false, false) => Link::Down { since_secs: None },
    };
    Ok(Role::Replica { master, link })
}

/// LedisDB counts batches of writes. After a full copy, its last log id is 0 until the next write, and its position is
/// the commit id.
fn ledisdb_offset(fields: &ReplicationFields<'_>) -> Result<u64, InfoError> {
    let mut offset = None;
    for text in
        [fields.last_log_id, fields.commit_log_id, fields.slave_repl_offset].into_iter().flatten()
    {
        let id = text.parse::<u64>().map_err(|_| InfoError::BadOffset(excerpt(text)))?;
        offset = offset.max(Some(id));
    }
    offset.ok_or(InfoError::NoOffset)
}

fn is_zero(text: Option<&str>) -> bool {
    text.and_then(|text| text.parse::<u64>().ok()) == Some(0)
}

/// Corrects the link of a LedisDB replica with its reply to `ROLE`, which shows whether a full copy is in progress.
/// Does not change facts of masters or of other flavors.
pub(crate) fn apply_role_reply(facts: &mut Facts, role: &Frame) {
    let (Flavor::Ledisdb, Role::Replica { link, .. }) = (facts.flavor, &mut facts.role) else {
        return;
    };
    let Frame::Array(items) = role else {
        return;
    };
    match items.get(3).and_then(Frame::text) {
        Some(b"sync") => *link = Link::Syncing,
        Some(b"connected") => *link = Link::Up { last_io_secs: 0 },
        Some(_) | None => {}
    }
}

/// Whether a field describes an attached replica: `slave0`, `slave1` and so on.
fn is_replica_field(key: &str) -> bool {
    let index = key.strip_prefix("slave").or_else(|| key.strip_prefix("replica"));
    index.is_some_and(|index| !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit()))
}

/// `slave0:ip=10.0.0.1,port=6379,state=online,…`, or `slave0:10.0.0.1,6379,online` from old servers. A client that only
/// copies the data has port 0 and is not a replica.
///
/// The replica acknowledges its data if it is online and was heard within the last two seconds. It sends its offset
/// once a second.
fn attached_replica(value: &str) -> Option<(Addr, bool)> {
    let mut parts = value.split(',');
    if !value.contains('=') {
        let addr = addr(parts.next()?, parts.next()?)?;
        return Some((addr, parts.next() == Some("online")));
    }
    let (mut host, mut port, mut is_online, mut is_late) = (None, None, false, false);
    for part in parts {
        let Some((key, value)) = part.split_once('=') else { continue };
        match key {
            "ip" => host = Some(value),
            "port" => port = Some(value),
            "state" => is_online = value == "online",
            "lag" => {
                is_late = value.parse::<i64>().is_ok_and(|lag| !(0..=LAG_SECS_MAX).contains(&lag));
            }
            _ => {}
        }
    }
    Some((addr(host?, port?)?, is_online && !is_late))
}

/// A replica can be listed with two connections.
fn distinct(replicas: impl Iterator<Item = Addr>) -> Vec<Addr> {
    let mut all: Vec<Addr> = replicas.collect();
    if all.len() > 1 {
        let mut seen = BTreeSet::new();
        all.retain(|replica| seen.insert(replica.clone()));
        all.truncate(REPLICAS_MAX);
    }
    all
}

fn addr(host: &str, port: &str) -> Option<Addr> {
    Addr::new(host, port.parse().ok()?).ok()
}

/// An address whose IPv6 part may lack its brackets.
fn joined_addr(text: &str) -> Option<Addr> {
    let (host, port) = text.rsplit_once(':')?;
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    addr(bare.unwrap_or(host), port)
}

/// Zeros mean that there is no history.
fn replication_id(text: Option<&str>, before: Option<&ReplicationId>) -> Option<ReplicationId> {
    let text = text?;
    if let Some(before) = before.filter(|before| *before.0 == *text) {
        return Some(before.clone());
    }
    word(text).filter(|id| id.bytes().any(|byte| byte != b'0')).map(|id| ReplicationId(id.into()))
}

/// The part of an unreadable value that is shown in an error.
fn excerpt(value: &str) -> Box<str> {
    shortened(value, EXCERPT_BYTES_MAX).replace(char::is_control, " ").into()
}
