//! No probe storm, no repair loop and no flood in the log: the core's actions per second and per minute are bounded.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::record::Kind;
use failover_core::time::Time;

use super::{Observation, Truth};

const SECOND: Duration = Duration::from_secs(1);
/// Probes of one server in one second: enough for the frequent probes after two faults.
const PROBES_PER_SECOND_MAX: u32 = 600;
/// The same while clients wait for a switchover: its candidate is asked every millisecond.
const PROBES_OF_A_CANDIDATE_MAX: u32 = 1_200;
/// Commands to one group in one minute.
const COMMANDS_PER_MINUTE_MAX: u32 = 120;
/// How often hooks are asked about one group in one minute.
const VETS_PER_MINUTE_MAX: u32 = 100;
/// Proposals for one group in one minute.
const PROPOSALS_PER_MINUTE_MAX: u32 = 240;
/// Lines that one node logs in one minute in which no fault happens and no operator acts.
const CALM_NOTICES_PER_MINUTE_MAX: u32 = 24;
/// How long after a fault or an operation the log still reports its consequences.
const CALM_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct BoundedWork {
    started: Time,
    second: u64,
    minute: u64,
    /// By node and server.
    probes: BTreeMap<(usize, usize), u32>,
    nodes: u32,
    /// When a switchover was last in progress.
    last_switchover_at: Option<Time>,
    commands: u32,
    proposals: u32,
    vets: u32,
    /// When a fault happened or an operator acted last.
    disturbed_at: Time,
    /// The lines since then, by node.
    notices: BTreeMap<usize, u32>,
}

impl BoundedWork {
    pub(crate) fn new(started: Time, nodes: usize) -> Self {
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        Self {
            started,
            second: 0,
            minute: 0,
            probes: BTreeMap::new(),
            nodes,
            last_switchover_at: None,
            commands: 0,
            proposals: 0,
            vets: 0,
            disturbed_at: started,
            notices: BTreeMap::new(),
        }
    }

    /// Resets the counters when a new second or minute begins.
    fn advance_to(&mut self, now: Time) {
        let second = now.since(self.started).as_secs();
        if second != self.second {
            self.second = second;
            self.probes.clear();
        }
        if second / 60 != self.minute {
            self.minute = second / 60;
            self.commands = 0;
            self.proposals = 0;
            self.vets = 0;
            self.notices.clear();
        }
    }

    /// A fault happens, or an operator acts.
    pub(crate) fn note_disturbance(&mut self, now: Time) {
        self.disturbed_at = now;
        self.notices.clear();
    }

    /// A node logs a line.
    pub(crate) fn observe_notice(&mut self, now: Time, node: usize) -> Result<(), String> {
        self.advance_to(now);
        let notices = self.notices.entry(node).or_default();
        *notices += u32::from(now.since(self.disturbed_at) > CALM_AFTER);
        if *notices > CALM_NOTICES_PER_MINUTE_MAX {
            return Err(format!("node {node} logged {notices} lines in a minute without a fault"));
        }
        Ok(())
    }

    /// A node probes a server.
    pub(crate) fn observe_probe(
        &mut self,
        now: Time,
        node: usize,
        server: usize,
    ) -> Result<(), String> {
        self.advance_to(now);
        let probes = self.probes.entry((node, server)).or_default();
        *probes += 1;
        let switched = self.last_switchover_at.is_some_and(|at| now.since(at) < SECOND);
        let max = if switched { PROBES_OF_A_CANDIDATE_MAX } else { PROBES_PER_SECOND_MAX };
        if *probes > max {
            return Err(format!("server {server} was probed {probes} times within a second"));
        }
        Ok(())
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        self.advance_to(truth.now);
        let saga = truth.entry.and_then(|entry| entry.saga.as_ref());
        if saga.is_some_and(|saga| saga.history.kind == Kind::Switchover) {
            self.last_switchover_at = Some(truth.now);
        }
        match seen {
            Observation::Commanded { .. } => {
                self.commands += 1;
                if self.commands > COMMANDS_PER_MINUTE_MAX * self.nodes {
                    return Err(format!("{} commands were sent within a minute", self.commands));
                }
            }
            Observation::Proposed { .. } => {
                self.proposals += 1;
                if self.proposals > PROPOSALS_PER_MINUTE_MAX * self.nodes {
                    return Err(format!("{} proposals were made within a minute", self.proposals));
                }
            }
            Observation::Vetted { .. } => {
                self.vets += 1;
                if self.vets > VETS_PER_MINUTE_MAX {
                    return Err(format!("hooks were asked {} times within a minute", self.vets));
                }
            }
            Observation::Sent { .. }
            | Observation::Acknowledged { .. }
            | Observation::Testified { .. }
            | Observation::TestimonyArrived { .. }
            | Observation::Emitted { .. }
            | Observation::Committed { .. }
            | Observation::Promoted { .. } => {}
        }
        Ok(())
    }
}
