//! A decision is committed before its first command, and each command is one that the committed decision asks for.
//!
//! A LedisDB server that is not the recorded master may be made read-only (`Part`), which follows
//! from the decision that another server is the master. The source of a copy may be told to make a
//! new snapshot, which changes nothing.

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::record::{GroupEntry, Kind, Phase};

use super::{Observation, Truth};

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let Observation::Commanded { addr, command, .. } = seen else { return Ok(()) };
    let Some(entry) = truth.entry else {
        return Err(format!("{addr} was commanded, but no group is committed"));
    };
    if is_decided(entry, addr, command) {
        Ok(())
    } else {
        Err(format!("{addr} was commanded ({command:?}), which no committed decision asks for"))
    }
}

fn is_decided(entry: &GroupEntry, addr: &Addr, command: &Command) -> bool {
    if let Command::Fence { set } = command {
        let fenced = entry.instances.get(addr).and_then(|known| known.fenced.as_ref());
        return fenced.is_some_and(|fenced| fenced.set == *set);
    }
    match command {
        Command::Part => return *addr != entry.master,
        // These commands change nothing that the record stores.
        Command::Snapshot | Command::Relink => return true,
        Command::Promote { .. }
        | Command::Follow { .. }
        | Command::Demote { .. }
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Fence { .. } => {}
    }
    let Some(saga) = &entry.saga else { return false };
    match (saga.history.kind, saga.phase, command) {
        (Kind::Failover | Kind::ManualFailover, Phase::Decided, Command::Promote { .. })
        | (Kind::Switchover, Phase::Demoting, Command::Promote { .. }) => saga.target == *addr,
        (
            Kind::Failover | Kind::ManualFailover | Kind::Switchover,
            Phase::Promoted,
            Command::Follow { master, .. },
        ) => *master == entry.master && addr != master,
        (Kind::Switchover, Phase::Demoting, Command::Demote { master, .. }) => {
            *master == saga.target && *addr == entry.master
        }
        (Kind::Switchover, Phase::Undoing, Command::Promote { .. }) => *addr == entry.master,
        (Kind::Switchover, _, Command::Pause { .. } | Command::Unpause) => {
            *addr == saga.history.old_master
        }
        // A recorded master that was made a replica is made a master again.
        (Kind::Repair, _, Command::Promote { .. }) => saga.target == *addr && *addr == entry.master,
        (
            Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent,
            _,
            Command::Follow { master, .. },
        ) => saga.target == *addr && *master == entry.master && addr != master,
        (
            Kind::Failover
            | Kind::ManualFailover
            | Kind::Switchover
            | Kind::Demotion
            | Kind::Repair
            | Kind::Adoption
            | Kind::ReplicaEvent,
            _,
            Command::Promote { .. }
            | Command::Follow { .. }
            | Command::Demote { .. }
            | Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause
            | Command::Fence { .. },
        ) => false,
    }
}
