//! A healthy master is never replaced by a server with too little memory for the data, which would refuse writes at once.

use std::time::Duration;

use failover_core::record::{GroupEntry, Kind, Saga};

use super::reachability::READ_AFTER;
use super::{Observation, Truth};
use crate::model_redis::ProcessState;

/// The last write sent to a replica arrives within this time.
const TRANSIT_MAX: Duration = Duration::from_millis(25);

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let Observation::Proposed { changes } = seen else { return Ok(()) };
    let entries = changes.iter().filter_map(|change| change.entry.as_ref());
    let begun = |entry: &GroupEntry| truth.entry.is_none_or(|before| before.epoch != entry.epoch);
    let mut sagas = entries.filter(|entry| begun(entry)).filter_map(|entry| entry.saga.as_ref());
    let is_planned = |saga: &&Saga| saga.history.kind == Kind::Switchover;
    let Some(saga) = sagas.find(is_planned) else { return Ok(()) };
    let (Some(target), Some(master)) = (truth.index(&saga.target), truth.recorded) else {
        return Ok(());
    };
    let read =
        |server: usize| truth.reachability.reached_by_all_for(server, truth.now) > Some(READ_AFTER);
    if !read(target) || !read(master) {
        return Ok(());
    }
    // The successor is only a worse master if it has less memory than the old one.
    let [successor, old] = [target, master].map(|index| &truth.servers[index]);
    let has_less = successor.writes_max() < old.writes_max();
    match has_less && successor.cannot_hold(known_writes_min(truth, master)) {
        true => Err(format!(
            "{} was chosen for a switchover, but has too little memory for the master's data",
            saga.target
        )),
        false => Ok(()),
    }
}

/// Whether `chosen` was elected to replace a dead master although `other` has exactly the same data, and enough memory.
pub(super) fn was_passed_over(
    truth: &Truth<'_>,
    master: usize,
    chosen: usize,
    other: usize,
) -> bool {
    let [dead, chosen, other] = [master, chosen, other].map(|index| &truth.servers[index]);
    let gone_for = truth.now.since(dead.state_since());
    // A node that started later does not know how much memory the master used.
    let was_read = truth.reachability.was_read_by_all(master)
        && truth.reachability.all_awake_for(truth.now) > gone_for + READ_AFTER;
    let as_good = (chosen.replid(), chosen.offset()) == (other.replid(), other.offset());
    let has_room = other.settings().writes_max == Some(0);
    dead.running() == ProcessState::Dead
        && gone_for > TRANSIT_MAX
        && was_read
        && as_good
        && has_room
        && chosen.cannot_hold(known_writes_min(truth, master))
}

/// A lower bound for the writes of a server that the nodes know of. They only notice memory use after substantial growth.
fn known_writes_min(truth: &Truth<'_>, server: usize) -> usize {
    let before = |at| at + READ_AFTER + Duration::from_secs(1) < truth.now;
    truth.servers[server].data().partition_point(|kept| before(kept.at)) * 3 / 4
}
