//! The stored state and the number of actions per event are bounded.

use failover_core::policy::{
    HISTORY_PER_GROUP_MAX, INSTANCES_PER_GROUP_MAX, LINEAGE_MAX, REPLICA_EVENTS_PER_GROUP_MAX,
    STEPS_MAX,
};

use super::{Observation, Truth};

/// The most actions that one event may cause for one group.
const ACTIONS_MAX: usize = 64;

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    match seen {
        Observation::Emitted { actions } => {
            check_limit("actions of one event", *actions, ACTIONS_MAX)
        }
        Observation::Committed { .. } => {
            let history = HISTORY_PER_GROUP_MAX + REPLICA_EVENTS_PER_GROUP_MAX;
            check_limit("entries of history", truth.history, history)?;
            let Some(entry) = truth.entry else { return Ok(()) };
            check_limit("instances", entry.instances.len(), INSTANCES_PER_GROUP_MAX)?;
            check_limit("known histories", entry.lineage.len(), LINEAGE_MAX)?;
            let Some(saga) = &entry.saga else { return Ok(()) };
            check_limit("attempts", saga.attempts.len(), entry.instances.len())?;
            check_limit("steps", saga.history.steps.len(), STEPS_MAX)
        }
        Observation::Testified { .. }
        | Observation::TestimonyArrived { .. }
        | Observation::Vetted { .. }
        | Observation::Proposed { .. }
        | Observation::Commanded { .. }
        | Observation::Sent { .. }
        | Observation::Acknowledged { .. }
        | Observation::Promoted { .. } => Ok(()),
    }
}

fn check_limit(what: &str, count: usize, max: usize) -> Result<(), String> {
    if count > max {
        return Err(format!("{count} {what}, but the limit is {max}"));
    }
    Ok(())
}
