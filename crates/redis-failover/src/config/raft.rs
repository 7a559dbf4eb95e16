//! Settings of the built-in Raft, and their checks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use failover_core::addr::Addr;

use super::{InvalidSetting, SavedState};

/// Minimum and maximum time between two heartbeats of the leader.
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
const HEARTBEAT_MAX: Duration = Duration::from_secs(10);
/// Maximum time until another leader is elected.
const ELECTION_MAX: Duration = Duration::from_secs(60);
/// Maximum number of nodes in a cluster, with any broker. Each one makes every decision slower.
pub(crate) const MEMBERS_MAX: usize = 31;

/// Settings of the broker `raft`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// The address of this node for other nodes. It listens there.
    pub addr: Option<Addr>,
    /// The directory for the record.
    pub data_dir: Option<PathBuf>,
    /// The directory for the log of Raft; `None`: there is none, and its errors are in the log of the program at the
    /// levels `debug` and `trace`.
    pub log_dir: Option<PathBuf>,
    /// The addresses of all nodes that start the cluster together. This node need not be among them. If there are no
    /// others, this is a single node that stores its record.
    pub cluster: Vec<Addr>,
    /// Whether to keep the members that an earlier run has stored.
    pub cluster_state: SavedState,
    /// How often the leader sends a heartbeat.
    pub heartbeat: Duration,
    /// Minimum silence of the leader before another one is elected.
    pub election_min: Duration,
    /// Maximum silence.
    pub election_max: Duration,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            addr: None,
            data_dir: None,
            log_dir: None,
            cluster: Vec::new(),
            cluster_state: SavedState::default(),
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
        }
    }
}

impl RaftConfig {
    /// The number of voters at the beginning, if it is configured.
    pub(super) fn voters(&self) -> Option<usize> {
        let all: BTreeSet<_> = self.cluster.iter().chain(&self.addr).collect();
        (!self.cluster.is_empty()).then_some(all.len())
    }

    /// `allows_remote_addr`: other hosts may reach the address, because the nodes have a secret or need none.
    pub(super) fn check(&self, allows_remote_addr: bool) -> Result<(), InvalidSetting> {
        let Some(addr) = &self.addr else {
            return Err(InvalidSetting::new(
                &["raft_addr", "broker"],
                "the broker \"raft\" needs raft_addr, the address of this node for the others",
            ));
        };
        if self.data_dir.is_none() {
            return Err(InvalidSetting::new(
                &["raft_data_dir", "raft_addr", "broker"],
                "the broker \"raft\" needs raft_data_dir, the directory for the persistent state of this \
                 node; there is no default, because a start from another directory would not find it",
            ));
        }
        if is_unspecified(addr) {
            return Err(InvalidSetting::new(
                &["raft_addr", "node_addr"],
                format!(
                    "raft_addr is {addr}, but the other nodes cannot connect to that \
                     address: write the address or name under which they reach this one"
                ),
            ));
        }
        if !allows_remote_addr && !addr.is_loopback() {
            return Err(InvalidSetting::new(
                &["raft_addr", "node_addr"],
                format!(
                    "raft_addr is {addr}, which others may reach: any of them could join the \
                     cluster and lead it; give all nodes the same cluster_secret, or set \
                     cluster_open = true where the network is trusted"
                ),
            ));
        }
        self.check_cluster()?;
        self.check_times()
    }

    fn check_cluster(&self) -> Result<(), InvalidSetting> {
        let refuse = |why| Err(InvalidSetting::new(&["raft_cluster"], why));
        let mut seen = BTreeSet::new();
        for member in &self.cluster {
            if !seen.insert(member) {
                return refuse(format!("raft_cluster has {member} twice"));
            }
            if is_unspecified(member) {
                return refuse(format!("raft_cluster has {member}, which no node can connect to"));
            }
        }
        if let Some(nodes) = self.voters().filter(|nodes| *nodes > MEMBERS_MAX) {
            return refuse(format!(
                "raft_cluster and raft_addr name {nodes} nodes, but a cluster has at most {MEMBERS_MAX}: leave some out; a \
                 node that replaces a member needs only one other in its list"
            ));
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), InvalidSetting> {
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        let (heartbeat, min, max) =
            (ms(self.heartbeat), ms(self.election_min), ms(self.election_max));
        if !(HEARTBEAT_MIN..=HEARTBEAT_MAX).contains(&self.heartbeat) {
            return Err(InvalidSetting::new(
                &["raft_heartbeat_ms"],
                format!(
                    "raft_heartbeat_ms is {heartbeat}, but must be between {} and {}",
                    ms(HEARTBEAT_MIN),
                    ms(HEARTBEAT_MAX)
                ),
            ));
        }
        if self.heartbeat * 2 > self.election_min {
            return Err(InvalidSetting::new(
                &["raft_election_min_ms", "raft_heartbeat_ms"],
                format!(
                    "raft_election_min_ms ({min}) must be at least twice raft_heartbeat_ms \
                     ({heartbeat}): one late heartbeat must not cause an election"
                ),
            ));
        }
        if self.election_min >= self.election_max {
            return Err(InvalidSetting::new(
                &["raft_election_max_ms", "raft_election_min_ms"],
                format!(
                    "raft_election_max_ms ({max}) must be more than raft_election_min_ms ({min}): \
                     each node waits a random time between them, so that they do not all start an election at once"
                ),
            ));
        }
        if self.election_max > ELECTION_MAX {
            return Err(InvalidSetting::new(
                &["raft_election_max_ms"],
                format!("raft_election_max_ms must be at most {}", ms(ELECTION_MAX)),
            ));
        }
        Ok(())
    }
}

pub(super) fn is_unspecified(addr: &Addr) -> bool {
    addr.socket().is_some_and(|socket| socket.ip().is_unspecified())
}
