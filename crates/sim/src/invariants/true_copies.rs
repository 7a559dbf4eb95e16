//! At the end, every replica has its master's writes in the same order. LedisDB does not detect divergence, so the program
//! must track which servers may hold different data.
//!
//! That is impossible if a LedisDB master lost its data and received new writes before every node probed it. It has no run
//! id, so the loss is undetectable once it has more writes than before.

use super::Truth;
use crate::model_redis::{ModelRole, Value};

/// Checks the data of the recorded master's replicas after the group has recovered.
pub(crate) fn check(truth: &Truth<'_>) -> Result<(), String> {
    let Some(entry) = truth.entry.filter(|_| !truth.has_undetected_loss()) else { return Ok(()) };
    let Some(index) = truth.index(&entry.master) else { return Ok(()) };
    let held = |server: usize| -> Vec<Value> {
        truth.servers[server].data().iter().map(|kept| kept.value).collect()
    };
    let master = held(index);
    for (other, server) in truth.servers.iter().enumerate() {
        let addr = server.addr();
        let owes = entry.instances.get(addr).is_some_and(|known| known.copy.is_some());
        if server.role() != ModelRole::Replica(index) || !server.is_link_up() || owes {
            continue;
        }
        let held = held(other);
        // Writes that are still in transit can only be missing at the end.
        let common = held.iter().zip(&master).take_while(|(one, another)| one == another);
        let common = common.count();
        if common < held.len() {
            return Err(format!(
                "{addr} has {} writes, of which only the first {common} are those of {}",
                held.len(),
                entry.master
            ));
        }
    }
    Ok(())
}
