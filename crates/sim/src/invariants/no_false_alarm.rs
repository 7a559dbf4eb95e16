//! A master is not replaced automatically while it serves, or before its silence reaches the limit.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::policy::Policy;
use failover_core::time::Time;

use super::{Observation, Truth};
use crate::faults::CLOCK_DRIFT_PERCENT_MAX;
use crate::model_redis::{ModelRole, ProcessState, Server, Values};

/// The nodes know that a master is healthy once it has served for this long.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);
/// The maximum age of the core's view of a replica that receives a full copy.
const OWN_VIEW_AGE_MAX: Duration = Duration::from_millis(300);
/// The same for a node that relies on other nodes: their probe interval plus the age of their reports.
const PEER_VIEW_AGE_MAX: Duration = Duration::from_secs(2);
/// The transit time of probes and answers.
const TRANSIT_MAX: Duration = Duration::from_millis(25);

/// The nodes have compared a restarted master with the other servers by then, unless they await a hook.
const RESTART_JUDGED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct NoFalseAlarm {
    policy: Policy,
    /// The last time at which the recorded master was seen to have lost its data.
    emptied_at: Option<Time>,
    /// The process number of each server when it was last healthy. A server may become the recorded master after it died.
    last_healthy_life: Vec<u32>,
}

impl NoFalseAlarm {
    pub(crate) fn new(policy: Policy) -> Self {
        Self { policy, emptied_at: None, last_healthy_life: Vec::new() }
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some(entry) = truth.entry else { return Ok(()) };
        let Some(recorded) = truth.recorded else { return Ok(()) };
        if truth.has_master_lost_data {
            self.emptied_at = Some(truth.now);
        }
        self.last_healthy_life.resize(truth.servers.len(), 0);
        for (index, server) in truth.servers.iter().enumerate() {
            if truth.reachability.lost_for(index, truth.now).is_zero() {
                self.last_healthy_life[index] = server.life();
            }
        }
        let Observation::Vetted { node, candidate } = seen else { return Ok(()) };
        // The server with more data may be wiped between its last probe and the election.
        let sees = truth.index(candidate).is_some_and(|index| truth.is_reached_by_all(index));
        let news = if sees { OWN_VIEW_AGE_MAX } else { PEER_VIEW_AGE_MAX };
        if self.emptied_at.is_some_and(|at| truth.now.since(at) < news) {
            return Ok(());
        }
        let master = &truth.servers[recorded];
        if truth
            .index(candidate)
            .is_some_and(|index| saves_writes(truth, master, &truth.servers[index]))
        {
            return Ok(());
        }
        // LedisDB answers nothing while a promotion waits for its connection to another server.
        let was_blocked =
            master.unlocked_at().is_some_and(|at| truth.now.since(at) <= HEALTHY_AFTER);
        if master.is_blocked() || was_blocked {
            return Ok(());
        }
        let serves = master.role() == ModelRole::Master && master.is_serving();
        let seen_for = truth.reachability.reached_by_majority_for(recorded, truth.now);
        if serves && seen_for.is_some_and(|long| long > HEALTHY_AFTER) {
            return Err(format!("{candidate} was elected, but {} serves", entry.master));
        }
        // A node that has just started cannot distinguish a dead master from a master that refuses new connections and has
        // no linked replica that a node reaches.
        let linked = |(index, server): (usize, &Server)| {
            server.role() == ModelRole::Replica(recorded)
                && server.is_link_up()
                && truth.reachability.is_reached(index)
        };
        let refuses = master.is_refusing()
            || master.listens_since().is_some_and(|at| truth.now.since(at) <= TRANSIT_MAX);
        let seems_gone = refuses && !truth.servers.iter().enumerate().any(linked);
        // If the process is dead or has restarted, no minimum silence is required.
        let ended = master.running() == ProcessState::Dead
            || master.life() != self.last_healthy_life[recorded]
            || seems_gone;
        if ended || master.role() != ModelRole::Master {
            return Ok(());
        }
        self.check_silence(truth, *node, recorded, &entry.master)
            .map_err(|why| format!("{candidate} was elected, but {why}"))
    }

    /// Checks that a master whose process runs was silent for long enough, while the electing node was awake.
    fn check_silence(
        &self,
        truth: &Truth<'_>,
        node: usize,
        recorded: usize,
        master: &Addr,
    ) -> Result<(), String> {
        let silent = truth.reachability.lost_for(recorded, truth.now);
        // Measured by the fastest possible clock.
        let silence = self.policy.max_down_time * 100 / (100 + CLOCK_DRIFT_PERCENT_MAX);
        if silent + TRANSIT_MAX < silence {
            return Err(format!("{master} was healthy {} ms ago", silent.as_millis()));
        }
        // A node that was cut off from the master has heard nothing for longer than the others.
        let silent = silent.max(truth.reachability.lost_by_node_for(node, recorded, truth.now));
        // A node detects its own pause by the timers that it missed.
        let untold = self.policy.check_interval + self.policy.stall_limit;
        let still = truth.reachability.paused_for(node, (truth.now - silent, truth.now), untold);
        if silent.saturating_sub(still) + TRANSIT_MAX < silence {
            return Err(format!(
                "during the {} ms of silence from {master}, node {node} was paused for {} ms",
                silent.as_millis(),
                still.as_millis()
            ));
        }
        Ok(())
    }
}

/// A master that restarted empty, or as a replica, has only the data that it copied since. Promoting a server with more saves
/// writes. If both have taken as many different writes since, either choice loses as many.
fn saves_writes(truth: &Truth<'_>, master: &Server, candidate: &Server) -> bool {
    let judged_within = RESTART_JUDGED_WITHIN + truth.hook_delay;
    let has_restarted = master.life() > 0 && truth.now.since(master.state_since()) < judged_within;
    let (kept, its) = (Values::of(master), candidate.data());
    (master.started_empty_at().is_some() || has_restarted)
        && its.len() >= master.data().len()
        && its.iter().any(|write| !kept.contains(write.value))
}
