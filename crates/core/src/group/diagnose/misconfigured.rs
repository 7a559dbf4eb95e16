//! Detects a master whose own configuration makes it unusable for a group.

use crate::group::elect::{IN_CLUSTER_MODE, size};
use crate::record::{GroupEntry, Kind, Saga};
use crate::watch::Watch;

/// Why a master that answers is unusable for a group.
pub(super) fn misconfigured(entry: &GroupEntry, watch: &Watch) -> Option<String> {
    let master = &entry.master;
    let facts = watch.facts().filter(|facts| facts.is_master())?;
    let switches = |saga: &Saga| saga.history.kind == Kind::Switchover;
    if facts.read_only && !entry.saga.as_ref().is_some_and(switches) {
        return Some(format!(
            "the master {master} refuses all writes: it was made read-only, by hand or by its start options"
        ));
    }
    if facts.is_clustered {
        return Some(format!(
            "the master {master} {IN_CLUSTER_MODE}: it cannot be replaced from here; leave failovers to the cluster itself, \
             or start the servers with cluster-enabled no"
        ));
    }
    if let Some(memory) = facts.memory.filter(|_| facts.is_full()) {
        return Some(format!(
            "the master {master} refuses writes: it uses {} of memory and may use {} (maxmemory)",
            size(memory.used),
            size(memory.max)
        ));
    }
    facts.flavor.unfit_port(master.port()).map(|why| format!("the master {master} {why}"))
}
