//! The facts that an instance reported of itself.
//!
//! Facts are what the server reported at one moment. `watch.rs` interprets them, and their absence.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
pub use crate::flavor::Flavor;
use crate::time::Time;

/// Identifies one history of writes (`master_replid`): two data sets with the same id and offset are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplicationId(pub Arc<str>);

/// What one reading of an instance said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// When the question was sent: the answer is at least as new as this.
    pub asked_at: Time,
    /// Redis, Valkey or LedisDB.
    pub flavor: Flavor,
    /// The server's own version text.
    pub version: Arc<str>,
    /// Random per start of the server; `None` where the flavor has none. For LedisDB, the answer to a probe may have
    /// a mark here that is unique to the process. Only that reveals one server under two addresses.
    pub run_id: Option<Arc<str>>,
    /// Master or replica, with what belongs to it.
    pub role: Role,
    /// The history it is on.
    pub replication_id: Option<ReplicationId>,
    /// The history it was on before its last promotion.
    pub second_replication_id: Option<ReplicationId>,
    /// The offset at which it left the previous history; `None` if not reported. For servers without replication ids: the
    /// offset right before its last commanded role change, if it was read then.
    #[serde(default)]
    pub second_offset: Option<u64>,
    /// Its offset in that history, in bytes (LedisDB: log entries).
    pub offset: u64,
    /// Lower is preferred, 0 is never promoted.
    pub priority: u32,
    /// How often it sends its replicas a ping when there are no writes (`repl-ping-replica-period`), in whole seconds;
    /// `None` where it does not say.
    #[serde(default)]
    pub ping_period_secs: Option<u32>,
    /// Whether it can hold back all writes for a while and go on serving everything else.
    #[serde(default)]
    pub can_pause_writes: bool,
    /// How many keys it holds in all its databases; `None` in a reading that did not ask for it, and where it does not
    /// say. It is asked on every new connection, and now and then.
    #[serde(default)]
    pub keys: Option<u64>,
    /// Its `min-replicas` state; `None` if the server does not support it or denies access.
    #[serde(default)]
    pub fence: Option<Fence>,
    /// A master that refuses every write until it is told otherwise; meaningless for a replica.
    #[serde(default)]
    pub read_only: bool,
    /// It has no log of its writes. For LedisDB: its data were copied and not written to since, so a replica that follows it
    /// before its next write needs a full copy. For a Redis or Valkey master: it keeps no append-only file.
    #[serde(default)]
    pub log_is_empty: bool,
    /// Its memory use and limit; `None` if not reported.
    #[serde(default)]
    pub memory: Option<Memory>,
    /// It runs in cluster mode, in which a server refuses REPLICAOF.
    #[serde(default)]
    pub is_clustered: bool,
    /// The lowest offset from which it can serve a replica without a full copy; `None` if not reported.
    #[serde(default)]
    pub backlog_from: Option<u64>,
}

/// How much memory a server uses, and what it does when it reaches its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// Used memory in bytes, without the replication and AOF buffers, which do not count against the limit.
    pub used: u64,
    /// The limit (`maxmemory`); 0 is no limit. A replica ignores it until it becomes a master.
    pub max: u64,
    /// At the limit it drops keys; else it refuses writes.
    pub evicts: bool,
}

impl Memory {
    /// Rounds the used memory, which changes with every write but matters only when it has grown substantially.
    const fn roughly(self) -> Self {
        // Keep the three most significant bits.
        let small = (u64::BITS - self.used.leading_zeros()).saturating_sub(3);
        Self { used: self.used >> small << small, ..self }
    }

    /// Whether this many bytes exceed the limit.
    pub const fn is_exceeded_by(self, used: u64) -> bool {
        self.max > 0 && used > self.max
    }
}

/// How the writes of a server depend on its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// What it is set to.
    pub set: MinReplicas,
    /// Replicas that are attached to it, have all of its data and acknowledged it a moment ago.
    pub online: u32,
}

/// The setting of a server by which it refuses writes while too few replicas acknowledge them. A replica has it too, and
/// enforces it once it is a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinReplicas {
    /// The minimum number of replicas (`min-replicas-to-write`); 0 is no limit.
    pub to_write: u32,
    /// A replica that is silent for longer than this does not count (`min-replicas-max-lag`); 0 is no limit.
    pub max_lag_secs: u32,
}

impl MinReplicas {
    /// Whether it can make the server refuse a write.
    pub const fn is_on(self) -> bool {
        self.to_write > 0 && self.max_lag_secs > 0
    }
}

/// The role that an instance reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It takes writes.
    Master {
        /// Replicas attached to it right now, as it names them.
        replicas: Vec<Addr>,
    },
    /// It follows another server.
    Replica {
        /// The master that it was told to follow, by the name that it has for it.
        master: Addr,
        /// The state of its link to that master.
        link: Link,
    },
}

/// A replica's link to its master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Link {
    /// Established, as far as the replica knows: a silent master keeps it `up` for a minute.
    Up {
        /// Whole seconds since it last heard from its master (`master_last_io_seconds_ago`); 0 where that is not said.
        last_io_secs: u64,
    },
    /// Not established.
    Down {
        /// Whole seconds since it was lost; `None` when the replica has not finished a sync since it became one.
        since_secs: Option<u64>,
    },
    /// A full copy is in progress: its data is old, partial or gone.
    Syncing,
}

impl Facts {
    /// Its flavor and version, for sentences.
    pub(crate) fn describe_version(&self) -> String {
        format!("{} {}", self.flavor.title(), self.version)
    }

    /// Whether it answers as a master.
    pub fn is_master(&self) -> bool {
        matches!(self.role, Role::Master { .. })
    }

    /// Whether it is a master that clients can write to.
    pub fn takes_writes(&self) -> bool {
        self.is_master() && !self.read_only
    }

    /// The replicas that it lists as a master.
    pub(crate) fn replicas(&self) -> &[Addr] {
        match &self.role {
            Role::Master { replicas } => replicas,
            Role::Replica { .. } => &[],
        }
    }

    /// The master that it follows, when it is a replica.
    pub fn follows(&self) -> Option<&Addr> {
        match &self.role {
            Role::Master { .. } => None,
            Role::Replica { master, .. } => Some(master),
        }
    }

    /// Whole seconds since it last heard from its master, when it is a replica with an established link that says so.
    pub fn link_last_io_secs(&self) -> Option<u64> {
        match self.role {
            Role::Replica { link: Link::Up { last_io_secs }, .. } => {
                self.flavor.manners().tells_last_io.then_some(last_io_secs)
            }
            Role::Replica { .. } | Role::Master { .. } => None,
        }
    }

    /// Whether its link is up, and has been silent for longer than the default pause between the pings of a master.
    pub(crate) fn has_silent_link(&self) -> bool {
        const SILENT_SECS: u64 = 12;
        self.link_last_io_secs().is_some_and(|secs| secs >= SILENT_SECS)
    }

    /// Whether it is a master that refuses writes because it has no memory left for them.
    pub fn is_full(&self) -> bool {
        let full = |memory: Memory| !memory.evicts && memory.is_exceeded_by(memory.used);
        self.is_master() && self.memory.is_some_and(full)
    }

    /// Whether the instance certainly needs a full copy from this master: it has writes that the master lacks, or is behind
    /// the start of the master's backlog.
    pub fn needs_full_copy(&self, master: &Self) -> bool {
        let Some(own) = &self.replication_id else { return false };
        let common = if Some(own) == master.replication_id.as_ref() {
            Some(master.offset)
        } else {
            master.second_offset.filter(|_| Some(own) == master.second_replication_id.as_ref())
        };
        let remembers = master.backlog_from.is_none_or(|from| self.offset >= from);
        common.is_none_or(|until| self.offset > until) || !remembers
    }

    /// Whether it is a replica with an established link.
    pub fn link_up(&self) -> bool {
        matches!(self.role, Role::Replica { link: Link::Up { .. }, .. })
    }

    /// Whether it is a replica in the middle of a full synchronisation.
    pub(crate) fn is_syncing(&self) -> bool {
        matches!(self.role, Role::Replica { link: Link::Syncing, .. })
    }

    /// Whether it is an empty replica that is loading a full copy or waiting for its first one, and whose process would exit
    /// if it received a command now.
    pub fn reads_copy(&self) -> bool {
        self.is_syncing() && self.offset == 0 && self.flavor.manners().dies_copying
    }

    /// Whether it is a replica that may have deleted its data for a full copy, and then failed to load that. It still reports
    /// their history and offset, but no backlog. Only a key count is proof: Redis 6 drops the backlog before the data.
    pub(crate) fn may_have_failed_to_load(&self) -> bool {
        matches!(self.role, Role::Replica { link: Link::Down { .. }, .. }) && self.lacks_backlog()
    }

    /// Whether it reports a replication history, but no backlog. A replica keeps its backlog when it is promoted.
    pub(crate) fn lacks_backlog(&self) -> bool {
        self.replication_id.is_some() && self.backlog_from.is_none()
    }

    /// Whether it is a replica that had a link since it was started, and has the data received over that link.
    pub fn was_linked(&self) -> bool {
        let Role::Replica { link, .. } = &self.role else { return false };
        matches!(link, Link::Up { .. } | Link::Down { since_secs: Some(_) })
    }

    /// Whether its offset has grown since it left its previous history.
    pub(crate) fn has_grown_since_branch(&self) -> bool {
        self.second_offset.is_some_and(|left_at| self.offset > left_at)
    }

    /// Whether it has less data than before, for servers that have no run id to reveal a restart.
    pub fn lacks_writes_of(&self, before: &Self) -> bool {
        let lacks_run_id = self.run_id.is_none() && before.run_id.is_none();
        lacks_run_id && self.offset < before.offset
    }

    /// The number of writes it holds, for servers that count every write and include the count in a full copy.
    pub fn writes_counted(&self) -> Option<u64> {
        (self.flavor.manners().counts_alone && !self.is_syncing()).then_some(self.offset)
    }

    /// Whether the earlier data was replaced, and not merely extended.
    pub fn is_other_data(&self, before: &Self) -> bool {
        self.replication_id != before.replication_id
            && self.second_replication_id != before.replication_id
    }

    /// Whether a later reading differs in nothing but ages, counts and offsets that grow.
    pub fn same_standing(&self, other: &Self) -> bool {
        self.same_replication(other)
            && self.priority == other.priority
            && self.fence == other.fence
            && self.is_full() == other.is_full()
            && self.memory.map(Memory::roughly) == other.memory.map(Memory::roughly)
    }

    /// Whether a later reading shows the same process in the same role, with the same links and data.
    pub(crate) fn same_replication(&self, other: &Self) -> bool {
        self.role.same_standing(&other.role)
            && self.run_id == other.run_id
            && self.replication_id == other.replication_id
            && self.flavor == other.flavor
            && self.read_only == other.read_only
            && self.log_is_empty == other.log_is_empty
            && self.is_clustered == other.is_clustered
            && !other.lacks_writes_of(self)
    }

    /// Whether it is a replica that cannot be promoted in any case, because it has no data until its full copy is complete. Its
    /// master would wait for it during the copy.
    pub(crate) fn has_no_data(&self) -> bool {
        !self.is_master() && !self.was_linked()
    }
}

impl Role {
    fn same_standing(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Master { replicas: a }, Self::Master { replicas: b }) => a == b,
            (
                Self::Replica { master: a, link: link_a },
                Self::Replica { master: b, link: link_b },
            ) => a == b && std::mem::discriminant(link_a) == std::mem::discriminant(link_b),
            (Self::Master { .. } | Self::Replica { .. }, _) => false,
        }
    }
}
