//! No server is told to follow a dead master, and the last server with the data is not told to follow an emptied master.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::record::Kind;

use super::{Observation, Truth};
use crate::model_redis::{ModelRole, ProcessState};

/// The maximum age of the leader's view of the recorded master when a command is written. It
/// includes the time to commit the decision.
const VIEW_AGE_MAX: Duration = Duration::from_secs(2);
/// If every node has reached a server for this long, they read it before any command that can still be in flight.
const SEEN_AFTER: Duration = Duration::from_millis(350);
/// How long an emptied master gets no replicas, to protect servers that may still have the data: `empty_wait`.
const EMPTY_WAIT: Duration = Duration::from_secs(60);

/// A master counts as empty if another server holds more than this many times its data.
const EMPTY_RATIO: usize = 100;

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let Observation::Sent { node, addr, command, .. } = seen else { return Ok(()) };
    // The operator who requests a failover is responsible for its target.
    let asked = truth.entry.and_then(|entry| entry.saga.as_ref());
    if asked.is_some_and(|saga| saga.history.kind == Kind::ManualFailover) {
        return Ok(());
    }
    let master = match command {
        Command::Follow { master, .. } | Command::Demote { master, .. } => master,
        Command::Promote { .. }
        | Command::Part
        | Command::Relink
        | Command::Snapshot
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Fence { .. } => return Ok(()),
    };
    let (Some(server), Some(of)) = (truth.index(addr), truth.index(master)) else {
        return Err(format!("{addr} is told to follow {master}, which is not in this group"));
    };
    let takes_it_over = truth.servers[server].is_syncing()
        && truth.servers[server].role() == ModelRole::Replica(of);
    let (server, of) = (&truth.servers[server], &truth.servers[of]);
    let gone = match of.running() {
        ProcessState::Dead => truth.now.since(of.state_since()),
        ProcessState::Up | ProcessState::Hung => Duration::ZERO,
    };
    // A node that was paused continues with its old state until it has probed again.
    if gone.min(truth.reachability.awake_for(*node, truth.now)) > VIEW_AGE_MAX {
        return Err(format!(
            "{addr} is told to follow {master}, which died {} ms ago",
            gone.as_millis()
        ));
    }
    let kept = server.data().len();
    // A master with more than this may hold the group's current data. The nodes' counts are older and less exact than these.
    let lost = of.data().len() + 1 < kept / EMPTY_RATIO;
    let spare = truth
        .servers
        .iter()
        .any(|other| other.addr() != *addr && other.addr() != master && other.data().len() >= kept);
    let waited = truth.now.since(of.state_since()) >= EMPTY_WAIT;
    // The nodes cannot act on a state that they have not been able to see.
    let seen = truth
        .index(master)
        .and_then(|index| truth.reachability.reached_by_all_for(index, truth.now))
        .is_some_and(|long| long > SEEN_AFTER);
    if lost && seen && !spare && !waited && !takes_it_over && of.life() > 0 {
        return Err(format!(
            "{addr} has {kept} writes and is told to follow {master}, which has {}",
            of.data().len()
        ));
    }
    Ok(())
}
