//! How many instances this process can connect to. Each connection needs a file descriptor.
//!
//! The limit is only read here. The program raises it at its start; a host program does that itself.

use failover_core::policy::Room;
use rustix::process::{Resource, getrlimit};

/// Minimum number of descriptors for everything else: HTTP clients, other nodes, the store, files.
const KEPT_DESCRIPTORS_MIN: u64 = 64;
/// One in this many descriptors is also reserved, because an instance in doubt needs a second connection.
const KEPT_DESCRIPTORS_SHARE: u64 = 16;

/// What fits below the present limit of open files. Fronts get half of it, if there are any; `None` if there is no
/// limit.
pub(crate) fn instance_capacity(has_fronts: bool) -> Option<Room> {
    getrlimit(Resource::Nofile).current.map(|limit| capacity_for_limit(limit, has_fronts))
}

/// Maximum number of clients of all fronts, up to `wanted`. Each needs two descriptors. In a node the instances need
/// the other half.
pub(crate) fn front_clients_max(wanted: usize, is_node: bool) -> usize {
    let clients = |limit: u64| {
        let theirs = if is_node { limit / 2 } else { limit.saturating_sub(KEPT_DESCRIPTORS_MIN) };
        usize::try_from(theirs / 2).unwrap_or(usize::MAX)
    };
    getrlimit(Resource::Nofile).current.map_or(wanted, |limit| clients(limit).min(wanted))
}

/// Maximum number of clients of one kind beside the instances, up to `wanted`.
pub(crate) fn clients_max(wanted: usize) -> usize {
    getrlimit(Resource::Nofile).current.map_or(wanted, |limit| clients_for_limit(limit).min(wanted))
}

/// Like [`clients_max`], plus half of what these instances leave unused. The other half is for groups that are added.
pub(crate) fn clients_max_beside(instances: usize, has_fronts: bool, wanted: usize) -> usize {
    let Some(room) = instance_capacity(has_fronts) else { return wanted };
    // An instance in doubt has two connections.
    let unused = room.instances_max.saturating_sub(instances * 2);
    (clients_max(wanted) + unused / 2).min(wanted)
}

/// A quarter of the reserve for HTTP clients, and a quarter for Sentinel clients. Nodes, the store and files need the
/// rest.
fn clients_for_limit(limit: u64) -> usize {
    usize::try_from(reserved_for_limit(limit) / 4).unwrap_or(usize::MAX)
}

fn reserved_for_limit(limit: u64) -> u64 {
    (limit / KEPT_DESCRIPTORS_SHARE).max(KEPT_DESCRIPTORS_MIN)
}

fn capacity_for_limit(limit: u64, has_fronts: bool) -> Room {
    let kept = reserved_for_limit(limit) + if has_fronts { limit / 2 } else { 0 };
    let instances_max = usize::try_from(limit.saturating_sub(kept)).unwrap_or(usize::MAX);
    let why = format!(
        "it may have {limit} files and connections open and keeps {kept} for itself; raise that limit (LimitNOFILE= of its \
         systemd unit, --ulimit nofile= of its container, ulimit -n before it is started) and restart it, or let another \
         cluster guard some of the groups"
    );
    Room { instances_max, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_is_subtracted_from_every_open_files_limit() {
        assert_eq!(capacity_for_limit(20_000, false).instances_max, 18_750);
        assert_eq!(capacity_for_limit(20_000, true).instances_max, 8_750);
        assert_eq!(capacity_for_limit(256, false).instances_max, 192);
        assert_eq!(capacity_for_limit(10, false).instances_max, 0);
    }

    #[test]
    fn clients_leave_room_for_the_instances() {
        assert_eq!((clients_for_limit(256), clients_for_limit(20_000)), (16, 312));
        assert_eq!(clients_max(1), 1);
    }
}
