//! An automatic promotion requires that a majority of the nodes recently reported the recorded master down.
//!
//! Votes are observed at the node that casts them, not where they are counted. The leader's own vote is assumed.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::record::{Kind, Phase};
use failover_core::time::Time;

use super::{Observation, Truth};
use crate::faults::CLOCK_DRIFT_PERCENT_MAX;

/// `vote_age_max`. The vote of a node whose last two answers were slow lasts for two of its round trips.
const VOTE_AGE_MAX: Duration = Duration::from_millis(200);

/// `testimony_age_max`, the limit for any vote. It is the only one if the master also refuses the leader's connections.
const TESTIMONY_AGE_MAX: Duration = Duration::from_secs(1);

/// The delay until the leader learns that a vote was withdrawn. A slow loop handles all earlier events first.
const TRANSIT_MAX: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct Quorum {
    nodes: usize,
    /// The last vote of each node: its time, the master, and when it was withdrawn.
    votes: BTreeMap<usize, (Time, Addr, Option<Time>)>,
    /// How long the last two answers of each node took.
    round_trips: BTreeMap<usize, [Duration; 2]>,
    /// The last decision for which a promotion was sent, and the token of that promotion.
    sent: Option<(u64, u64)>,
}

impl Quorum {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { nodes, votes: BTreeMap::new(), round_trips: BTreeMap::new(), sent: None }
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        match seen {
            Observation::Testified { node, dead: Some(master) } => {
                self.votes.insert(*node, (truth.now, (*master).clone(), None));
                Ok(())
            }
            Observation::Testified { node, dead: None } => {
                if let Some((.., taken_back)) = self.votes.get_mut(node) {
                    taken_back.get_or_insert(truth.now);
                }
                Ok(())
            }
            Observation::TestimonyArrived { node, took } => {
                let last = self.round_trips.entry(*node).or_default();
                *last = [last[1], *took];
                Ok(())
            }
            Observation::Commanded { node, addr, command: Command::Promote { .. }, token } => {
                self.check_promotion(*node, addr, token.0, truth)
            }
            Observation::Vetted { .. }
            | Observation::Proposed { .. }
            | Observation::Committed { .. }
            | Observation::Commanded { .. }
            | Observation::Sent { .. }
            | Observation::Promoted { .. }
            | Observation::Acknowledged { .. }
            | Observation::Emitted { .. } => Ok(()),
        }
    }

    /// How long the vote of a node counts, by the slowest possible clock.
    fn vote_age_max(&self, node: usize, crashed: bool) -> Duration {
        let [before, last] = self.round_trips.get(&node).copied().unwrap_or_default();
        let age_max = match crashed {
            true => TESTIMONY_AGE_MAX,
            false => (before.min(last) * 2).clamp(VOTE_AGE_MAX, TESTIMONY_AGE_MAX),
        };
        age_max * (100 + CLOCK_DRIFT_PERCENT_MAX) / 100
    }

    fn check_promotion(
        &mut self,
        leader: usize,
        addr: &Addr,
        token: u64,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some(entry) = truth.entry else { return Ok(()) };
        let Some(saga) = &entry.saga else { return Ok(()) };
        if saga.history.kind != Kind::Failover || saga.phase != Phase::Decided || saga.forced {
            return Ok(());
        }
        // A promotion that was sent may be repeated until its outcome is known.
        let first = self.sent.replace((entry.epoch, token)) != Some((entry.epoch, token));
        let crashed = saga.history.cause == "MasterCrashed";
        let votes = self
            .votes
            .iter()
            .filter(|(node, (at, of, taken_back))| {
                let stands = taken_back.is_none_or(|at| truth.now.since(at) <= TRANSIT_MAX);
                let says = **node != leader && *of == entry.master;
                says && stands && truth.now.since(*at) <= self.vote_age_max(**node, crashed)
            })
            .count();
        let needed = self.nodes / 2 + 1;
        // The agreement for the first candidate also covers later candidates.
        if !first || !saga.attempts.is_empty() || votes + 1 >= needed {
            return Ok(());
        }
        Err(format!(
            "{addr} is promoted with the votes of {} of {} nodes, but {needed} are needed",
            votes + 1,
            self.nodes
        ))
    }
}
