//! A model of the cluster: the leader, the commits on each node, and the messages between nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::event::{Event, ProposalId};
use failover_core::node::{Leadership, NodeId, Token};
use failover_core::record::{GroupEntry, Kind, Status};

use super::node::ModelNode;
use super::{NodeInput, World, WorldEvent};
use crate::invariants::Observation;
use crate::model_broker::{ModelProposal, ProposalOutcome};
use crate::model_redis::ProcessState;
use crate::names::server_by_name;
use crate::network::Place;
use crate::shell::{DriverMistake, SentCommand};

/// A node that misses more changes than this receives the whole record instead.
const CHANGES_MAX: usize = 5;

/// How often the leader hears from its followers.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

impl World {
    /// Gives the committed record to a node that starts or restarts.
    pub(super) fn restore_record(&mut self, node: usize) {
        self.nodes[node].applied = self.broker.log_len();
        let voters = self.nodes.iter().map(|node| node.id.clone()).collect();
        let record = self.broker.record().clone();
        self.pass_to_core(node, Event::Restored(record));
        self.pass_to_core(node, Event::Voters(voters));
        self.nodes[node].token = Token(0);
    }

    /// Whether two nodes can reach each other.
    fn are_connected(&self, one: usize, other: usize) -> bool {
        let runs = |node: usize| self.nodes[node].running == ProcessState::Up;
        runs(one)
            && runs(other)
            && (one == other
                || !self.network.is_cut(Place::Node(one), Place::Node(other))
                    && !self.network.is_cut(Place::Node(other), Place::Node(one)))
    }

    fn has_majority(&self, node: usize) -> bool {
        let heard = (0..self.nodes.len()).filter(|other| self.are_connected(node, *other)).count();
        heard > self.nodes.len() / 2
    }

    fn can_lead(&self, node: usize) -> bool {
        self.has_majority(node) && !self.broker.has_given_way(node)
    }

    /// From now on a leader gives way if a repair needs a server that only other nodes reach. Otherwise it stays, as a real one
    /// does while another node is down, which is the harder case.
    pub fn allow_giving_way(&mut self) {
        self.broker.allow_giving_way();
    }

    fn should_give_way(&self, node: usize) -> bool {
        self.nodes[node].shell.fleet.missed_for_repair(self.local(node), &self.group).is_some()
    }

    /// The leader renews its lease, or a new leader is elected. All reachable nodes learn the result.
    pub(super) fn heartbeat(&mut self) {
        if self.nodes.len() > 1 {
            self.schedule_after(HEARTBEAT_INTERVAL, WorldEvent::Heartbeat);
        }
        let leader = self.broker.leader();
        if leader.is_some_and(|leader| self.should_give_way(leader)) {
            self.broker.give_way();
        }
        let leads_on = leader.is_some_and(|leader| self.can_lead(leader));
        if leads_on && !self.broker.is_vacant(self.now) {
            self.broker.renew(self.now);
        } else if self.broker.is_vacant(self.now) {
            // An election does not succeed at every heartbeat: it takes time, and may fail.
            let possible: Vec<usize> =
                (0..self.nodes.len()).filter(|node| self.can_lead(*node)).collect();
            if possible.is_empty() {
                self.broker.depose();
                // Without a leader, the leader's work does not count as overdue.
                self.reachability.leader_changed(self.now);
            } else if leader.is_none() || self.rng.u8(..3) == 0 {
                let next = possible[self.rng.usize(..possible.len())];
                let token = self.broker.elect(next, self.now);
                self.reachability.leader_changed(self.now);
                self.apply(next);
                self.nodes[next].token = token;
                self.journal.note(self.now, || format!("!! node {next} leads, term {}", token.0));
                self.pass_to_core(next, Event::Leadership(Leadership::Leader(token)));
            }
        }
        for node in 0..self.nodes.len() {
            self.learn_leader(node);
        }
    }

    /// A node learns who leads after a short delay. A deposed leader learns it later still.
    fn learn_leader(&mut self, node: usize) {
        let Some(leader) = self.broker.leader() else {
            if self.rng.u8(..10) == 0 {
                self.set_leadership(node, Leadership::None);
            }
            return;
        };
        if node == leader || self.nodes[node].running != ProcessState::Up {
            return;
        }
        if self.are_connected(node, leader) {
            self.nodes[node].token = self.broker.token();
            let leader_id = self.nodes[leader].id.clone();
            self.set_leadership(node, Leadership::Follower { leader: leader_id });
            if self.nodes[node].applied < self.broker.log_len() {
                self.apply(node);
            }
        } else if self.rng.u8(..10) == 0 {
            self.set_leadership(node, Leadership::None);
        }
    }

    fn set_leadership(&mut self, node: usize, leadership: Leadership) {
        if self.nodes[node].running == ProcessState::Up
            && *self.nodes[node].shell.fleet.leadership() != leadership
        {
            self.pass_to_core(node, Event::Leadership(leadership));
        }
    }

    /// Gives a node all commits that it has not applied yet.
    pub(super) fn apply(&mut self, node: usize) {
        if self.nodes[node].running != ProcessState::Up {
            return;
        }
        let missing = self.broker.log_from(self.nodes[node].applied);
        let is_foreign = |proposal: &ModelProposal| proposal.node != node;
        let (missing, record) = match missing.len() {
            _ if self.reads_newest_only && missing.iter().all(is_foreign) => {
                (with_newest_entries(missing), None)
            }
            ..=CHANGES_MAX => (missing.to_vec(), None),
            _ => (Vec::new(), Some(self.broker.record().clone())),
        };
        self.nodes[node].applied = self.broker.log_len();
        if let Some(record) = record {
            self.pass_to_core(node, Event::Restored(record));
        }
        for ModelProposal { node: by, life, id, changes, is_late, .. } in missing {
            let own = by == node && life == self.nodes[node].life && !is_late;
            self.pass_to_core(node, Event::Committed { id: own.then_some(id), changes });
        }
    }

    /// Commits or rejects a proposal that is due.
    pub(super) fn settle(&mut self, proposal: ModelProposal, outcome: ProposalOutcome) {
        let ModelProposal { node, life, ref id, ref changes, .. } = proposal;
        let is_failover = |entry: &GroupEntry| {
            entry.saga.as_ref().is_some_and(|saga| saga.history.kind == Kind::Failover)
        };
        if self.wrong == Some(DriverMistake::SkipCommit)
            && changes.iter().any(|change| change.entry.as_deref().is_some_and(is_failover))
        {
            let event = Event::Committed { id: Some(id.clone()), changes: changes.clone() };
            self.at_node(node, life, NodeInput::Event(event));
            return;
        }
        let before = self.broker.entry(&self.group).cloned();
        let leads = self.broker.leader() == Some(node) && self.nodes[node].life == life;
        // An entry that a leader appended without a majority may be committed by the next leader, or be lost.
        let reached =
            leads && self.has_majority(node) || !self.broker.is_vacant(self.now) && self.rng.bool();
        let outcome = match outcome {
            ProposalOutcome::Committed if self.nodes.len() == 1 || reached => {
                self.broker.commit(&proposal)
            }
            ProposalOutcome::Committed => {
                ProposalOutcome::NotCommitted("the majority cannot be reached")
            }
            ProposalOutcome::NotCommitted(_) => outcome,
        };
        match outcome {
            ProposalOutcome::NotCommitted(why) => {
                let (id, why) = (id.clone(), why.to_owned());
                // Raft often cannot tell whether the proposal was committed.
                let event = match self.nodes.len() > 1 && self.rng.bool() {
                    true => Event::Unsettled { id, why },
                    false => Event::NotCommitted { id, why },
                };
                self.at_node(node, life, NodeInput::Event(event));
            }
            ProposalOutcome::Committed => {
                self.rename_servers();
                let master_before = self.recorded;
                self.recorded = self.committed_entry().and_then(|entry| {
                    self.index(&entry.master).or_else(|| server_by_name(&entry.master))
                });
                self.trace.extend(changes.iter().map(|change| change.what.clone()));
                self.observe(&Observation::Committed { before: before.as_ref() });
                self.run_script(master_before);
                self.note_halt(before.as_ref());
                self.draw_fault_after_decision(before.as_ref());
                if self.broker.leader() == Some(node) {
                    self.apply(node);
                }
                for other in 0..self.nodes.len() {
                    let leader = self.broker.leader().unwrap_or(node);
                    if self.are_connected(other, leader) {
                        let wait = Duration::from_micros(self.rng.u64(100..60_000));
                        self.schedule_after(wait, WorldEvent::Apply { node: other });
                    }
                }
            }
        }
    }

    /// If the group was just halted, counts the halt and schedules an operator for later.
    fn note_halt(&mut self, before: Option<&GroupEntry>) {
        let halted = |entry: &GroupEntry| matches!(entry.status, Status::Halted { .. });
        if self.committed_entry().is_some_and(halted) && !before.is_some_and(halted) {
            self.counts.halts += 1;
            self.command_a_halted_group();
            if self.in_fault_phase {
                let wait = Duration::from_millis(self.rng.u64(100..60_000));
                self.schedule_after(wait, WorldEvent::Operator);
            }
        }
    }

    /// For the test that a halted group is not commanded.
    fn command_a_halted_group(&mut self) {
        if self.wrong == Some(DriverMistake::CommandHalted) {
            let addr = self.addrs[0].clone();
            let leader = self.broker.leader().unwrap_or(0);
            let deadline = self.local(leader) + Duration::from_secs(1);
            let command = Command::Promote { run_id: None, at_least: None, fence: None };
            let token = self.broker.token();
            let epoch = self.committed_entry().map_or(0, |entry| entry.epoch);
            let command = Box::new(command);
            let run_id = None;
            let order =
                SentCommand { id: u64::MAX, run_id, command, token, epoch, by: None, deadline };
            self.route_command(leader, None, &addr, order);
        }
    }

    /// A node sends a proposal.
    pub(super) fn propose(
        &mut self,
        node: usize,
        id: ProposalId,
        token: Token,
        changes: Vec<failover_core::record::Change>,
    ) {
        self.observe(&Observation::Proposed { changes: &changes });
        let is_late = self.broker.draw_is_late(&mut self.rng);
        let (at, outcome) = self.broker.propose(&mut self.rng, self.now, is_late);
        let life = self.nodes[node].life;
        if is_late {
            let event = Event::Unsettled {
                id: id.clone(),
                why: "there was no agreement in time".to_owned(),
            };
            self.schedule_after(
                Duration::from_millis(1),
                WorldEvent::AtNode { node, life, what: NodeInput::Event(event) },
            );
        }
        let proposal = ModelProposal { node, life, id, token, changes, is_late };
        self.schedule_at(at, WorldEvent::Settle { proposal, outcome });
    }

    pub(super) fn node_index(&self, id: &NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == *id)
    }

    /// Sends a message from one node to another, unless their path is cut.
    pub(super) fn send_between_nodes(&mut self, from: usize, to: usize, what: NodeInput) {
        if self.network.is_cut(Place::Node(from), Place::Node(to)) {
            return;
        }
        let ModelNode { life, .. } = self.nodes[to];
        let wait = Duration::from_micros(self.rng.u64(40..1_500));
        self.schedule_after(wait, WorldEvent::AtNode { node: to, life, what });
    }

    /// Passes an event to the leader, if there is one.
    pub(super) fn tell_leader(&mut self, event: Event) {
        if let Some(leader) = self.broker.leader() {
            let life = self.nodes[leader].life;
            self.at_node(leader, life, NodeInput::Event(event));
        }
    }
}

/// The proposals as a node learns them that reads the store only now: it finds each entry of the history, but only the newest
/// state of a group. A removal is not skipped.
fn with_newest_entries(proposals: &[ModelProposal]) -> Vec<ModelProposal> {
    let (mut proposals, mut newest) = (proposals.to_vec(), BTreeMap::new());
    for change in proposals.iter_mut().flat_map(|proposal| &mut proposal.changes).rev() {
        match &mut change.entry {
            Some(entry) => {
                *entry = newest.entry(change.group.clone()).or_insert(entry.clone()).clone();
            }
            None => drop(newest.remove(&change.group)),
        }
    }
    proposals
}
