//! After the last fault, within a bound: exactly one master, the recorded one; every replica follows it with its link
//! up; the group is healthy, or halted and waits for a person.
//!
//! Four more cases are reported and left to the operator: a chain of replicas that existed before the group was registered,
//! a group without a master that was registered with a replica's address, a LedisDB master whose data loss only some nodes
//! could see, and rules that forbid every successor.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::record::{GroupEntry, Status};
use failover_core::view::GroupView;

use crate::model_redis::{ModelRole, Server};

/// Covers the work left when all servers are back: the retry of a failed failover after `failover_timeout` (60 s), a link
/// that is dropped after `repl-timeout` (60 s), and the repairs that follow.
pub(crate) const BOUND: Duration = Duration::from_secs(180);

/// Describes the remaining fault, with the leader's reason for not acting.
pub(crate) fn describe(why: &str, leader: Option<GroupView>) -> String {
    let says = leader.and_then(|view| view.diagnosis.not_acting_because);
    let says = says.map(|why| format!("; the leader says: {why}")).unwrap_or_default();
    format!("{} s after the last fault {why}{says}", BOUND.as_secs())
}

/// Checks that the group has settled. The error text continues "after the last fault".
pub(crate) fn check_settled(
    servers: &[Server],
    entry: &GroupEntry,
    recorded: Option<usize>,
    views: impl FnOnce() -> Result<Vec<GroupView>, String>,
    fenced: bool,
    forgot: bool,
    alone: bool,
) -> Result<(), String> {
    if let Some(server) = servers.iter().find(|server| !server.is_serving()) {
        return Err(format!("{} is not back", server.addr()));
    }
    if let Status::Halted { .. } = entry.status {
        return views().map(|_| ());
    }
    if let Some(saga) = &entry.saga {
        return Err(format!("a {:?} is not finished", saga.history.kind));
    }
    if !entry.untold.is_empty() {
        return Err(format!("hooks were not notified of {} events", entry.untold.len()));
    }
    // Build the views last, because they cost more than all other checks.
    let views = &views()?;
    let says = |name: &str| views.iter().any(|view| view.diagnosis.name == name);
    // Either the other nodes see a healthy master, so that a failover has no majority, or the servers with the data may not
    // be promoted.
    if (forgot || alone) && says("MasterRestartedEmpty") {
        return Ok(());
    }
    let Some(master) = recorded else {
        return Err(format!("the recorded master {} does not exist", entry.master));
    };
    // There is no failover for a master that was already a replica when it was registered.
    if !entry.confirmed && servers[master].role() != ModelRole::Master {
        return Ok(());
    }
    let chained = check_roles(servers, entry, master, says("ReplicaOfWrongMaster"))?;
    let mut repaired = entry.instances.iter().filter(|(addr, _)| !chained.contains(addr));
    if let Some((addr, _)) = repaired.find(|(_, known)| known.copy.is_some()) {
        return Err(format!("{addr} does not have its full copy yet"));
    }
    // A server that loses the setting at every restart is fenced again with a growing delay.
    let open = |server: &&Server| {
        let settings = server.settings();
        fenced && settings.rewrites && !settings.min_replicas.is_on()
    };
    if let Some(open) = servers.iter().find(open) {
        return Err(format!("{} is not fenced", open.addr()));
    }
    let forgetful = fenced && servers.iter().any(|server| !server.settings().rewrites);
    for view in views {
        if view.master != entry.master {
            return Err(format!("a node shows {} as the master", view.master));
        }
        let reported = !chained.is_empty() && view.diagnosis.name == "ReplicaOfWrongMaster"
            || forgetful && view.diagnosis.name == "FencingNotDurable"
            || alone && view.diagnosis.name == "NoEligibleReplica";
        if view.diagnosis.name != "Healthy" && !reported {
            return Err(format!("a node says {}: {}", view.diagnosis.name, view.diagnosis.reason));
        }
    }
    Ok(())
}

/// Checks that `master` accepts writes, and that all other servers follow it. Returns those that follow it through another
/// replica, which is allowed if a node reports it.
fn check_roles<'a>(
    servers: &'a [Server],
    entry: &GroupEntry,
    master: usize,
    is_chain_reported: bool,
) -> Result<Vec<&'a Addr>, String> {
    let is_chained = |server: &Server, of: usize| {
        let attached = entry.instances.get(server.addr()).is_some_and(|known| known.attached);
        let middle = &servers[of];
        let below = middle.role() == ModelRole::Replica(master) && middle.is_link_up();
        !attached && below && server.is_link_up() && is_chain_reported
    };
    let mut chained = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let addr = server.addr();
        match (server.role(), index == master) {
            (ModelRole::Master, true) if server.waits_for_replicas() => {
                return Err(format!("{addr} refuses writes: too few replicas"));
            }
            (ModelRole::Master, true) if !server.takes_writes() => {
                return Err(format!("{addr} refuses every write"));
            }
            (ModelRole::Master, true) => {}
            (ModelRole::Master, false) => {
                return Err(format!("{addr} is a second master; {} is recorded", entry.master));
            }
            (ModelRole::Replica(_), true) => {
                return Err(format!("the recorded master {addr} is a replica"));
            }
            (ModelRole::Replica(of), false) if is_chained(server, of) => chained.push(addr),
            (ModelRole::Replica(of), false) if of != master => {
                return Err(format!("{addr} does not follow {}", entry.master));
            }
            (ModelRole::Replica(_), false) if !server.is_link_up() => {
                return Err(format!("the link of {addr} is down"));
            }
            (ModelRole::Replica(_), false) => {}
        }
    }
    Ok(chained)
}
