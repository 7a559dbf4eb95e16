//! The limits that no setting changes.

use std::time::Duration;

/// Maximum number of groups that one node guards.
pub const GROUPS_MAX: usize = 20_000;
/// Maximum number of groups whose first probes run at the same time.
pub const FIRST_PROBES_MAX: usize = 256;
/// How long such a group delays the next one if it does not answer.
pub const FIRST_PROBE_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of probes per second, across all groups, of instances that are down or not back yet. Each is a failed
/// connection. Without a limit, the outage of a whole site would keep the node too busy to notice the recovery.
pub const LOST_PROBES_PER_SECOND_MAX: u32 = 2000;
/// Maximum number of instances of one group.
pub const INSTANCES_PER_GROUP_MAX: usize = 256;
/// Minimum number of instances that a group reserves capacity for. The replicas of a new group are not known yet, and a
/// failover needs at least one.
pub const INSTANCES_PER_GROUP_MIN: usize = 2;
/// Longest name of a group, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 128;
/// Entries of history kept per group, not counting events of replicas.
pub const HISTORY_PER_GROUP_MAX: usize = 32;
/// Events of replicas kept per group in its history.
pub const REPLICA_EVENTS_PER_GROUP_MAX: usize = 32;
/// Maximum number of undelivered hook events per group. The oldest is dropped first.
pub const UNTOLD_PER_GROUP_MAX: usize = 64;
/// Longest sentence that is kept for a hook, in characters.
pub const HOOK_REASON_CHARS_MAX: usize = 1000;
/// Histories (`master_replid`) of a group that are remembered.
pub const LINEAGE_MAX: usize = 4;
/// How many replicas have to acknowledge a fenced master's writes. With 1, the old master is fenced as soon as the last of
/// its replicas was promoted or repointed, and a healthy one keeps accepting writes until it has lost all of them. Each
/// additional replica would fence one repointing earlier, and block a healthy master one lost replica earlier.
pub const FENCE_REPLICAS: u32 = 1;
/// The shortest time after which a replica that is silent does not count. Replicas acknowledge once a second and servers
/// count in whole seconds, so that with 1 an acknowledgement that is 0.2 s late stops the writes of a healthy master.
pub const FENCE_LAG_SECS_MIN: u32 = 2;
/// Up to this many failing instances are reconnected at the full rate. With more, each is retried less often.
pub const DENSE_INSTANCES_MAX: usize = 16;
/// Steps recorded of one failover.
pub const STEPS_MAX: usize = 256;

/// How long a host name may still lead to an address that its server has left. Name servers of Kubernetes need 30 s.
pub const NAME_OUTDATED_MAX: Duration = Duration::from_secs(300);
