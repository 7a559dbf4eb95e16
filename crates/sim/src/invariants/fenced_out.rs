//! In fenced groups, a replaced master acknowledges no write after the bound, and a healthy master is not blocked for long.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::policy::Policy;
use failover_core::record::Status;
use failover_core::time::Time;

use super::{Observation, Truth};
use crate::faults::CLOCK_DRIFT_PERCENT_MAX;
use crate::model_redis::{ModelRole, ProcessState, Server};

/// Servers check their replicas once a second, and count whole seconds.
const REPLICA_COUNT_DELAY: Duration = Duration::from_millis(2_100);
/// How long a master may be blocked after all its replicas are gone. This covers detection, max-lag, the quorum, the
/// decision, the command, and retries with backoff.
const UNBLOCKED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) struct FencedOut {
    /// How long a replica's acknowledgement stays valid.
    max_lag: Option<Duration>,
    /// For each server: when it was replaced as master while fenced, and its process number at that time.
    replaced: Vec<Option<(Time, u32)>>,
    /// Since when the healthy recorded master has waited for replicas while none is running.
    blocked_since: Option<Time>,
}

impl FencedOut {
    pub(crate) fn new(policy: &Policy, servers: usize) -> Self {
        let max_lag = policy.fence().map(|fence| Duration::from_secs(fence.max_lag_secs.into()));
        Self { max_lag, replaced: vec![None; servers], blocked_since: None }
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some(max_lag) = self.max_lag else { return Ok(()) };
        let Some(entry) = truth.entry else {
            self.replaced.fill(None);
            return Ok(());
        };
        let Some(recorded) = truth.recorded else { return Ok(()) };
        self.replaced[recorded] = None;
        self.note_followers(truth);
        match seen {
            Observation::Committed { before: Some(before) } if before.master != entry.master => {
                let fenced = before
                    .instances
                    .get(&before.master)
                    .and_then(|known| known.fenced.as_ref().filter(|fenced| fenced.set.is_on()));
                // A replica that receives a full copy counts as online once the copy is sent, even
                // if it never arrives.
                let copied = |old| {
                    let is = |other: &Server| {
                        other.role() == ModelRole::Replica(old) && other.is_syncing()
                    };
                    truth.servers.iter().any(is)
                };
                if let (Some(old), Some(_)) = (truth.index(&before.master), fenced)
                    && truth.servers[old].settings().min_replicas.is_on()
                    && !copied(old)
                {
                    self.replaced[old] = Some((truth.now, truth.servers[old].life()));
                }
            }
            // A promotion lifts the fence, even on a server that is still a master.
            Observation::Sent { addr, command: Command::Promote { .. }, .. } => {
                if let Some(server) = truth.index(addr) {
                    self.replaced[server] = None;
                }
            }
            Observation::Promoted { server, .. } => self.replaced[*server] = None,
            Observation::Acknowledged { server } => {
                return self.check_acknowledgement(*server, max_lag, truth);
            }
            Observation::Emitted { .. } => return self.check_not_blocked(recorded, max_lag, truth),
            Observation::Committed { .. }
            | Observation::Vetted { .. }
            | Observation::Proposed { .. }
            | Observation::Commanded { .. }
            | Observation::Sent { .. }
            | Observation::Testified { .. }
            | Observation::TestimonyArrived { .. } => {}
        }
        Ok(())
    }

    /// While any server follows a replaced master, its writes are replicated. The time counts from the end of that.
    fn note_followers(&mut self, truth: &Truth<'_>) {
        for (server, replaced) in self.replaced.iter_mut().enumerate() {
            if let Some((since, _)) = replaced
                && truth.servers.iter().any(|other| other.role() == ModelRole::Replica(server))
            {
                *since = truth.now;
            }
        }
    }

    /// A server acknowledged a write.
    fn check_acknowledgement(
        &mut self,
        server: usize,
        max_lag: Duration,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some((since, life)) = self.replaced[server] else { return Ok(()) };
        let is = &truth.servers[server];
        let forgot = is.life() != life && !is.settings().rewrites;
        if forgot || truth.changed_by_hand[server] {
            self.replaced[server] = None;
            return Ok(());
        }
        let since = truth.now.since(since);
        // A server that hung finds old acknowledgements in its sockets, and treats them as new.
        let awake = truth.now.since(is.state_since());
        if since.min(awake) > max_lag + REPLICA_COUNT_DELAY {
            return Err(format!(
                "{} acknowledges writes {} ms after {} was recorded in its place",
                truth.addrs[server],
                since.as_millis(),
                truth.entry.map(|entry| entry.master.to_string()).unwrap_or_default()
            ));
        }
        Ok(())
    }

    /// Checks that the recorded master does not wait too long for replicas that are gone.
    fn check_not_blocked(
        &mut self,
        recorded: usize,
        max_lag: Duration,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let master = &truth.servers[recorded];
        let gone = |(index, server): (usize, &Server)| {
            index == recorded || server.running() == ProcessState::Dead
        };
        let waits = master.waits_for_replicas()
            && master.is_serving()
            && truth.servers.iter().enumerate().all(gone)
            && truth.is_reached_by_all(recorded)
            && !truth.changed_by_hand[recorded]
            && !truth.may_be_held(recorded)
            && truth.entry.is_some_and(|entry| entry.status == Status::Active);
        if !waits {
            self.blocked_since = None;
            return Ok(());
        }
        let since = *self.blocked_since.get_or_insert(truth.now);
        // The time starts again with each new leader.
        let led = truth.reachability.reached_by_all_for(recorded, truth.now).unwrap_or_default();
        let bound = (max_lag + UNBLOCKED_WITHIN) * (100 + CLOCK_DRIFT_PERCENT_MAX) / 100;
        if truth.now.since(since).min(led) > bound {
            return Err(format!(
                "{} has refused writes for {} s, waiting for replicas that are all dead",
                truth.addrs[recorded],
                truth.now.since(since).as_secs()
            ));
        }
        Ok(())
    }
}
