//! The simulated nodes: delivers their events and carries out their actions.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Action;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event, Probed};
use failover_core::fleet::Policies;
use failover_core::node::{GroupName, NodeId, Token};
use failover_core::own_names::OwnNames;
use failover_core::time::Time;

use super::pace::Pace;
use super::routes::NameState;
use super::{NodeInput, World, WorldEvent};
use crate::SERVERS;
use crate::faults::Clock;
use crate::invariants::Observation;
use crate::journal;
use crate::model_redis::{ProcessState, conn_base};
use crate::network::Place;
use crate::shell::{DriverMistake, SentCommand, Shell};
use crate::twin::{divergence, twinned};

mod commands;
mod connections;

/// How often in a row the core may ask to be woken at once before that counts as a loop.
const WAKES_AT_ONCE_MAX: u32 = 20;

/// A server whose answers take longer is in doubt again and again.
const SLOW: Duration = Duration::from_millis(200);

/// One node: the core under test and the shell around it.
#[derive(Debug)]
pub(super) struct ModelNode {
    pub(super) id: NodeId,
    pub(super) running: ProcessState,
    /// The process number, which grows with each restart.
    pub(super) life: u32,
    pub(super) shell: Shell,
    pub(super) own_names: OwnNames,
    pub(super) name_states: [NameState; SERVERS + 1],
    /// The node's clock and the speed of its loop.
    pub(super) pace: Pace,
    /// The next timeout of the core, cached because every step of the world reads it.
    pub(super) due_at: Option<Time>,
    /// The token of the newest leadership that the node knows of.
    pub(super) token: Token,
    /// How many committed proposals the node has applied.
    pub(super) applied: usize,
    /// What happened while it was stopped.
    waiting: Vec<NodeInput>,
    /// Commands that another node is to send for it, and when they were sent to that node.
    relayed: BTreeMap<CommandId, Time>,
    /// Until when the lane for routine events has a backlog.
    routine_until: Time,
    /// When the node was last woken, and how often at that moment.
    woken_at: Time,
    wakes_at_once: u32,
    policies: Policies,
    group: GroupName,
    addrs: Vec<Addr>,
    has_twin: bool,
}

impl ModelNode {
    pub(super) fn new(
        index: usize,
        policies: &Policies,
        has_twin: bool,
        group: &GroupName,
        addrs: &[Addr],
        now: Time,
    ) -> Self {
        let id = NodeId::new(&format!("node {index}"));
        Self {
            running: ProcessState::Up,
            life: 0,
            own_names: OwnNames::default(),
            name_states: Default::default(),
            shell: shell(&id, policies, has_twin, group, addrs, conn_base(index, 0)),
            pace: Pace::new(now, Clock::default()),
            due_at: None,
            id,
            token: Token(0),
            applied: 0,
            waiting: Vec::new(),
            relayed: BTreeMap::new(),
            routine_until: now,
            woken_at: now,
            wakes_at_once: 0,
            policies: policies.clone(),
            has_twin,
            group: group.clone(),
            addrs: addrs.to_vec(),
        }
    }

    /// When the core's next timeout is due and the loop is free.
    pub(super) fn timer(&self) -> Option<Time> {
        Some(self.due_at?.max(self.pace.busy_until()))
    }

    /// Reads the core's next timeout again after an event.
    pub(super) fn update_due_at(&mut self) {
        self.due_at = self.shell.fleet.poll_timeout().map(|local| self.pace.world_time(local));
    }
}

fn shell(
    id: &NodeId,
    policies: &Policies,
    has_twin: bool,
    group: &GroupName,
    addrs: &[Addr],
    base: u64,
) -> Shell {
    let fleet = twinned(id.clone(), policies.clone(), has_twin);
    Shell::new(fleet, group.clone(), addrs, base)
}

impl World {
    /// An event reaches the host of a node, unless its path is cut. A later cut does not take it from a stopped node.
    pub(super) fn at_host(&mut self, node: usize, life: u32, what: NodeInput) {
        if let NodeInput::Reply { server, .. } = what
            && self.network.is_cut(Place::Server(server), Place::Node(node))
        {
            return self.stuck.push(WorldEvent::AtNode { node, life, what });
        }
        self.at_node(node, life, what);
    }

    /// Delivers an event to a node, unless the node has restarted since.
    pub(super) fn at_node(&mut self, node: usize, life: u32, what: NodeInput) {
        if self.nodes[node].life != life {
            return;
        }
        match self.nodes[node].running {
            ProcessState::Dead => return,
            ProcessState::Hung => {
                self.nodes[node].waiting.push(what);
                return;
            }
            ProcessState::Up => {}
        }
        let busy_until = self.nodes[node].pace.busy_until();
        if self.now < busy_until {
            self.schedule_at(busy_until, WorldEvent::AtNode { node, life, what });
            return;
        }
        self.nodes[node].pace.mark_busy(self.now);
        match what {
            NodeInput::Event(event) => {
                if let Event::Testified { node: voter, asked_at, .. } = &event
                    && let Some(voter) = self.node_index(voter)
                {
                    let took = self.local(node).since(*asked_at);
                    self.observe(&Observation::TestimonyArrived { node: voter, took });
                }
                if let Event::Probed { outcome: Probed::Replied { .. }, .. } = event {
                    // After a hang many replies arrive at once, and each may set a timer. That is no loop.
                    self.nodes[node].wakes_at_once = 0;
                }
                self.pass_to_core(node, event);
            }
            NodeInput::Reply { server, reply } => self.handle_reply(node, server, reply),
            NodeInput::Overdue { target, id } => {
                let local = self.local(node);
                let outputs = self.nodes[node].shell.handle_deadline(local, target, id);
                self.handle_shell_outputs(node, target, outputs);
            }
            NodeInput::Unanswered { id } => {
                let why = "the other node did not answer".to_owned();
                self.finish_relayed_command(node, id, CommandResult::Unknown(why));
            }
            NodeInput::Answered { id, result } => self.finish_relayed_command(node, id, result),
            NodeInput::PeerQuery { by, token, asked_at } => {
                self.answer_peer(node, by, token, asked_at);
            }
            NodeInput::Relay { order, target } => self.send_command(node, target, order),
        }
    }

    fn finish_relayed_command(&mut self, node: usize, id: CommandId, mut result: CommandResult) {
        if let Some(sent_at) = self.nodes[node].relayed.remove(&id) {
            if let CommandResult::Done { facts, .. } = &mut result {
                // A timestamp from the other node's clock is meaningless here.
                facts.asked_at = sent_at;
            }
            let group = self.group.clone();
            self.pass_to_core(node, Event::Commanded { group, id, result });
        }
    }

    /// Another node asks what this one sees.
    fn answer_peer(&mut self, node: usize, by: usize, token: Token, asked_at: Time) {
        let group = self.group.clone();
        let local = self.local(node);
        let testimony = self.nodes[node].shell.fleet.testify(local, &group);
        self.drain(node);
        if let Some(testimony) = testimony {
            let dead = testimony.dead.map(|_| &testimony.master);
            self.observe(&Observation::Testified { node, dead });
            let id = self.nodes[node].id.clone();
            let testimony = Box::new(testimony);
            let event = Event::Testified { node: id, token, group, asked_at, testimony };
            self.send_between_nodes(node, by, NodeInput::Event(event));
        }
    }

    pub(super) fn kill_node(&mut self, node: usize) {
        let ModelNode { running, life, waiting, .. } = &mut self.nodes[node];
        *running = ProcessState::Dead;
        *life += 1;
        waiting.clear();
        if self.broker.leader() == Some(node) {
            self.broker.depose();
        }
    }

    pub(super) fn resume_node(&mut self, node: usize) {
        self.nodes[node].running = ProcessState::Up;
        let life = self.nodes[node].life;
        // A resumed node may handle either its timers or its queued events first.
        if self.rng.bool() {
            let local = self.local(node);
            self.nodes[node].shell.fleet.handle_timeout(local);
            self.drain(node);
        }
        for what in std::mem::take(&mut self.nodes[node].waiting) {
            self.at_node(node, life, what);
        }
        if self.broker.leader() == Some(node) {
            self.apply(node);
        }
    }

    pub(super) fn start_node(&mut self, node: usize, clock: Clock) {
        let now = self.now;
        let old = &self.nodes[node];
        let base = conn_base(node, old.life);
        let shell = shell(&old.id, &old.policies, old.has_twin, &old.group, &old.addrs, base);
        let new = &mut self.nodes[node];
        new.shell = shell;
        (new.own_names, new.name_states) = Default::default();
        new.running = ProcessState::Up;
        new.pace = Pace::new(now, clock);
        new.due_at = None;
        new.relayed.clear();
        new.routine_until = now;
        self.restore_record(node);
        if self.nodes.len() == 1 {
            // A single node needs no election.
            self.heartbeat();
        }
    }

    /// A node's timer is due.
    pub(super) fn wake(&mut self, node: usize, timer: Time) {
        let now = self.now.max(timer);
        let ModelNode { woken_at, wakes_at_once, .. } = &mut self.nodes[node];
        *wakes_at_once = if *woken_at == now { *wakes_at_once + 1 } else { 0 };
        *woken_at = now;
        if *wakes_at_once > WAKES_AT_ONCE_MAX {
            let late = self.now.since(timer).as_micros();
            self.record_violation(
                "bounded-work",
                format!("the core keeps setting a timer that was due {late} µs ago"),
            );
        }
        self.now = now;
        self.nodes[node].pace.mark_busy(now);
        let local = self.local(node);
        self.nodes[node].shell.fleet.handle_timeout(local);
        self.drain(node);
    }

    /// Passes an event to the core, and carries out the resulting actions.
    pub(super) fn pass_to_core(&mut self, node: usize, event: Event) {
        if self.wrong == Some(DriverMistake::TurnDeaf) && self.round > 0 {
            return;
        }
        self.journal.note(self.now, || format!("{node} {}", journal::event(&event)));
        self.counts.events += 1;
        let local = self.local(node);
        self.nodes[node].own_names.note_event(&event);
        self.nodes[node].shell.fleet.handle(local, event);
        self.drain(node);
    }

    fn drain(&mut self, node: usize) {
        let mut actions = 0;
        while let Some(action) = self.nodes[node].shell.fleet.poll() {
            actions += 1;
            self.act(node, action);
        }
        if actions > 0 {
            self.observe(&Observation::Emitted { actions });
        }
        self.nodes[node].update_due_at();
        let changed = self.nodes[node].shell.fleet.take_changed();
        if !changed.is_empty() {
            let ModelNode { shell, pace, .. } = &self.nodes[node];
            self.journal.add_to_digest(|| shell.fleet.view(pace.local(self.now), &self.group));
        }
        if let Some(why) = divergence(&self.nodes[node].shell.fleet) {
            let why = format!("the journal of node {node} replays to different actions: {why}");
            self.record_violation("replayed", why);
        }
    }

    fn act(&mut self, node: usize, action: Action) {
        self.journal.note(self.now, || format!("{node} {}", journal::action(&action)));
        self.journal.add_to_digest(|| (node, self.now, &action));
        match action {
            Action::Probe { addr, seq, fresh, .. } => {
                let Some(target) = self.nodes[node].shell.target(&addr) else {
                    self.probe_by_name(node, &addr, seq);
                    return;
                };
                let times = if self.wrong == Some(DriverMistake::RepeatProbes) { 500 } else { 1 };
                for _ in 0..times {
                    if let Err((invariant, sentence)) =
                        self.invariants.observe_probe(self.now, node, target)
                    {
                        self.record_violation(invariant, sentence);
                    }
                }
                let local = self.local(node);
                let mut outputs = std::mem::take(&mut self.spare_outputs);
                self.nodes[node].shell.probe(local, target, seq, fresh, &mut outputs);
                self.handle_shell_outputs(node, target, outputs);
            }
            Action::Forget { addr } => {
                self.nodes[node].own_names.remove(&addr);
                if let Some(target) = self.nodes[node].shell.target(&addr) {
                    self.nodes[node].shell.forget(target);
                }
            }
            Action::Propose { id, token, changes } => self.propose(node, id, token, changes),
            // The shells and the invariants model one group. Another one has its servers only until it is added again.
            Action::Command { group, id, .. } if group != self.group => {
                let result = CommandResult::NotSent("this group is not modelled".to_owned());
                let event = Event::Commanded { group, id, result };
                self.schedule_for_node(node, Duration::ZERO, NodeInput::Event(event));
            }
            Action::Command { id, addr, run_id, command, token, via, deadline, .. } => {
                let via = via.and_then(|via| self.node_index(&via));
                let epoch = self.committed_entry().map_or(0, |entry| entry.epoch);
                let order = SentCommand { id, run_id, command, token, epoch, by: None, deadline };
                self.route_command(node, via, &addr, order);
            }
            Action::AskPeer { node: whom, token, .. } => {
                if let Some(to) = self.node_index(&whom) {
                    self.send_between_nodes(
                        node,
                        to,
                        NodeInput::PeerQuery { by: node, token, asked_at: self.local(node) },
                    );
                }
            }
            Action::Hint { leader, group } => {
                if let Some(to) = self.node_index(&leader) {
                    self.send_between_nodes(node, to, NodeInput::Event(Event::Hinted { group }));
                }
            }
            Action::Vet { group, id, candidate, .. } => {
                // A deposed leader may hold an election, but the lease check blocks all its effects.
                if self.broker.allows(node, self.nodes[node].token, self.now) {
                    self.observe(&Observation::Vetted { node, candidate: &candidate });
                }
                let Some((takes, veto)) = self.ask_hooks() else { return };
                let vetted = NodeInput::Event(Event::Vetted { group, id, veto });
                self.schedule_for_node(node, takes, vetted);
            }
            Action::Tell { group, occurrence, .. } => {
                // Each hook takes time to notify, and each delivery is reported separately.
                let number = occurrence.number;
                for (hook, ms) in
                    [(Some("slow".to_owned()), 40 + number % 97), (None, 60 + number % 97)]
                {
                    let told = Event::Told { group: group.clone(), number, hook };
                    self.schedule_for_node(node, Duration::from_millis(ms), NodeInput::Event(told));
                }
            }
            // What is known of a slow server really changes with every answer.
            Action::Publish(_) if self.servers.iter().any(|one| one.slow_by() > SLOW) => {}
            Action::Publish(_) => {
                if let Err((invariant, sentence)) = self.invariants.observe_notice(self.now, node) {
                    self.record_violation(invariant, sentence);
                }
            }
            Action::Answer { .. } => {}
        }
    }

    pub(super) fn schedule_for_node(&mut self, node: usize, wait: Duration, what: NodeInput) {
        let life = self.nodes[node].life;
        self.schedule_after(wait, WorldEvent::AtNode { node, life, what });
    }
}
