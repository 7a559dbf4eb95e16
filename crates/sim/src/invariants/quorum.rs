//! An automatic promotion requires that a majority of the nodes recently reported the recorded master down.
//!
//! Votes are observed at the node that casts them, not where they are counted. The leader's own vote is assumed.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::record::{Kind, Phase};
use failover_core::time::Time;

use super::{Seen, Truth};
use crate::faults::FAST_PERCENT_MAX;

/// `vote_age_max`.
const FRESH: Duration = Duration::from_millis(200);

/// `testimony_age_max`: if the master also refuses the leader's connections, a vote may take longer to reach a slow leader.
const FRESH_OF_CRASH: Duration = Duration::from_secs(1);

/// The delay until the leader learns that a vote was withdrawn. A slow loop handles all earlier events first.
const ON_THE_WAY: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct Quorum {
    nodes: usize,
    /// The last vote of each node: its time, the master, and when it was withdrawn.
    said_dead: BTreeMap<usize, (Time, Addr, Option<Time>)>,
    /// The last decision for which a promotion was sent, and the token of that promotion.
    sent: Option<(u64, u64)>,
}

impl Quorum {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { nodes, said_dead: BTreeMap::new(), sent: None }
    }

    pub(crate) fn observe(&mut self, seen: &Seen<'_>, truth: &Truth<'_>) -> Result<(), String> {
        match seen {
            Seen::Testified { node, dead: Some(master) } => {
                self.said_dead.insert(*node, (truth.now, (*master).clone(), None));
                Ok(())
            }
            Seen::Testified { node, dead: None } => {
                if let Some((.., taken_back)) = self.said_dead.get_mut(node) {
                    taken_back.get_or_insert(truth.now);
                }
                Ok(())
            }
            Seen::Commanded { node, addr, command: Command::Promote { .. }, token } => {
                self.promoted(*node, addr, token.0, truth)
            }
            Seen::Vetted { .. }
            | Seen::Proposed { .. }
            | Seen::Committed { .. }
            | Seen::Commanded { .. }
            | Seen::Sent { .. }
            | Seen::Promoted { .. }
            | Seen::Took { .. }
            | Seen::Did { .. } => Ok(()),
        }
    }

    fn promoted(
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
        // Measured by the slowest possible clock.
        let crashed = saga.history.cause == "MasterCrashed";
        let fresh = if crashed { FRESH_OF_CRASH } else { FRESH };
        let fresh = fresh * (100 + FAST_PERCENT_MAX) / 100;
        let votes = self
            .said_dead
            .iter()
            .filter(|(node, (at, of, taken_back))| {
                let stands = taken_back.is_none_or(|at| truth.now.since(at) <= ON_THE_WAY);
                let says = **node != leader && *of == entry.master;
                says && stands && truth.now.since(*at) <= fresh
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
