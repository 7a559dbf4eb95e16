//! The simulated world: virtual time, three servers, their clients, a broker and its nodes. All
//! randomness comes from the seed.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event};
use failover_core::node::{GroupName, Token};
use failover_core::record::GroupEntry;
use failover_core::time::Time;
use failover_core::view::GroupView;
use fastrand::Rng;

use crate::clients::ModelClients;
use crate::deed::{Deed, Timed};
use crate::invariants::{Invariants, Reachability, Violation, liveness};
use crate::journal::RunLog;
use crate::model_broker::{ModelBroker, ModelProposal, ProposalOutcome};
use crate::model_redis::{Effect, Message, ProcessState, Server, ServerMessage, changes_role};
use crate::names::fixed_server;
use crate::network::{ModelNetwork, Place};
use crate::shell::{DriverMistake, SentCommand, ShellOutput};

mod agenda;
mod ailments;
mod checks;
mod cluster;
mod delivery;
mod drawn;
mod fault_phase;
mod faults;
mod hooks;
mod names;
mod node;
mod operators;
mod pace;
mod role_name;
mod routes;
mod script;
mod setup;
mod strangers;
mod timed_faults;

use agenda::Agenda;
use node::ModelNode;
use role_name::RoleName;
use routes::Routes;
use strangers::Strangers;

/// How long the group must have been healthy to count as settled.
const SETTLED_FOR: Duration = Duration::from_secs(3);

/// Something that will happen.
#[derive(Debug)]
enum WorldEvent {
    /// An event for one process of a node.
    AtNode { node: usize, life: u32, what: NodeInput },
    /// A message reaches a server.
    AtServer { from: Place, server: usize, message: Message },
    /// A proposal ends.
    Settle { proposal: ModelProposal, outcome: ProposalOutcome },
    /// A node gets what was committed.
    Apply { node: usize },
    /// A heartbeat between the nodes.
    Heartbeat,
    /// The periodic tasks of one process of a server.
    Cron { server: usize, life: u32 },
    /// Clients write.
    Write,
    /// A deed is due, unless the faults of its round have ended. A drawn deed is preceded by some writes.
    Due { deed: Deed, round: u32, drawn: bool },
    /// The next incident is drawn.
    Incident,
    /// An operator looks at the group, and resumes it when it is halted.
    Operator,
    /// Adds the group again after it has been removed.
    Add { master: usize, by_names: bool, gone: bool },
}

/// An event for one node. A stopped node receives it when it resumes.
#[derive(Clone, Debug)]
enum NodeInput {
    /// An event for the core.
    Event(Event),
    /// A reply of a server.
    Reply { server: usize, reply: ServerMessage },
    /// A command's deadline passes.
    Overdue { target: usize, id: CommandId },
    /// A command that was relayed through another node got no answer.
    Unanswered { id: CommandId },
    /// Another node answered for a command.
    Answered { id: CommandId, result: CommandResult },
    /// Another node asks what this one sees.
    PeerQuery { by: usize, token: Token, asked_at: Time },
    /// The leader wants a command sent.
    Relay { order: SentCommand, target: usize },
}

/// The counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Faults that happened.
    pub faults: u64,
    /// Operator actions.
    pub operations: u64,
    /// Promotions that happened.
    pub promotions: u64,
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Times that the group was halted.
    pub halts: u64,
    /// Events that the core was given.
    pub events: u64,
}

/// One run.
#[derive(Debug)]
pub struct World {
    started: Time,
    now: Time,
    rng: Rng,
    /// The only generator for faults, so that replaying the same faults without drawing them gives the same run.
    fault_rng: Rng,
    /// The generator for rare deeds.
    rare_rng: Rng,
    /// The generator for the rarest deeds.
    rarest_rng: Rng,
    /// The generator for the way in which all faults end.
    recovery_rng: Rng,
    /// Fixed deeds to use instead of drawn ones.
    plan: Option<Vec<Timed>>,
    /// Whether the run uses fixed deeds.
    has_fixed_deeds: bool,
    /// What was done.
    deeds: Vec<Timed>,
    manual_changes: u32,
    /// For each server: whether its last role change was manual.
    changed_by_hand: Vec<bool>,
    /// For each server: whether an operator asked to forget it.
    forgotten: Vec<bool>,
    requests: u64,
    agenda: Agenda<WorldEvent>,
    group: GroupName,
    addrs: Vec<Addr>,
    servers: Vec<Server>,
    /// The unrelated servers that have the addresses of dead servers.
    strangers: Strangers,
    role_name: RoleName,
    /// Set if the servers are known by names.
    routes: Option<Routes>,
    /// See [`Options::newest_only`].
    reads_newest_only: bool,
    /// See [`Options::role_name`].
    has_script: bool,
    /// The generator for the cuts of [`Options::cut_leader`], if the run has them.
    cut_rng: Option<Rng>,
    network: ModelNetwork,
    broker: ModelBroker,
    /// The recorded master, while there is one.
    recorded: Option<usize>,
    clients: ModelClients,
    nodes: Vec<ModelNode>,
    /// The messages in transit on a path that is cut. They arrive when the path is restored.
    stuck: Vec<WorldEvent>,
    /// Reused buffers for the output of servers and shells, which is often a single item.
    spare_effects: Vec<Effect>,
    spare_outputs: Vec<ShellOutput>,
    wrong: Option<DriverMistake>,
    /// Whether masters are fenced.
    fenced: bool,
    hooks: hooks::ModelHooks,
    journal: RunLog,
    trace: Vec<String>,
    invariants: Invariants,
    reachability: Reachability,
    violation: Option<Violation>,
    counts: Counts,
    in_fault_phase: bool,
    /// The current round of faults. Faults that were planned in an earlier round are dropped.
    round: u32,
}

impl World {
    /// The committed entry of the group.
    ///
    /// # Panics
    /// Before the group was committed, which takes a few milliseconds.
    pub fn entry(&self) -> &GroupEntry {
        self.committed_entry().unwrap_or_else(|| panic!("the group is not committed yet"))
    }

    /// The committed entry of the group, or `None` if the group is not guarded.
    fn committed_entry(&self) -> Option<&GroupEntry> {
        self.broker.entry(&self.group)
    }

    /// The group as the leader shows it.
    pub fn view(&self) -> Option<GroupView> {
        let leader = self.broker.leader().unwrap_or(0);
        self.nodes[leader].shell.fleet.view(self.local(leader), &self.group)
    }

    /// One server.
    pub fn server(&self, index: usize) -> &Server {
        &self.servers[index]
    }

    /// The index of the recorded master.
    pub fn recorded(&self) -> usize {
        self.recorded.unwrap_or(0)
    }

    /// The first invariant that did not hold.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The counters so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// How long the world has existed.
    pub fn age(&self) -> Duration {
        self.now.since(self.started)
    }

    /// What changed in the record and on the servers, without times.
    pub fn trace(&self) -> &[String] {
        &self.trace
    }

    /// The readable lines, if they were kept, and the digest of all actions and views of the nodes.
    pub fn into_journal(self) -> (Vec<String>, Option<u64>) {
        self.journal.into_parts()
    }

    /// Runs for `duration`, or until an invariant is violated.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Runs until the condition holds, for at most `limit`. Returns whether it holds.
    pub fn run_until(&mut self, limit: Duration, so: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + limit;
        while self.violation.is_none() {
            if so(self) {
                return true;
            }
            if !self.advance(end) {
                self.now = end;
                return so(self);
            }
        }
        false
    }

    /// Requires that the group recovers within the bound.
    pub fn require_settled(&mut self) {
        let bound = liveness::BOUND;
        let end = self.now + bound;
        let mut settled_since = None;
        while self.now < end && self.violation.is_none() {
            self.run_for(Duration::from_millis(250));
            match self.check_settled() {
                Ok(()) => {
                    let since = *settled_since.get_or_insert(self.now);
                    if self.now.since(since) >= SETTLED_FOR {
                        self.check(Invariants::finish);
                        return;
                    }
                }
                Err(_) => settled_since = None,
            }
        }
        let why =
            self.check_settled().err().unwrap_or_else(|| "it never stayed healthy".to_owned());
        let leader = self.broker.leader().map(|index| &self.nodes[index]);
        let view =
            leader.and_then(|node| node.shell.fleet.view(node.pace.local(self.now), &self.group));
        self.record_violation("liveness", liveness::describe(&why, view));
    }

    /// Handles the next event, unless it is later than `end`. Returns whether there was one.
    fn advance(&mut self, end: Time) -> bool {
        let next = self.agenda.next_at();
        // A node's timer comes before what happens at the same moment.
        let mut until = next.map_or(end, |next| next.min(end));
        let mut timer = None;
        for (index, node) in self.nodes.iter().enumerate() {
            if node.running == ProcessState::Up
                && let Some(at) = node.timer()
                && (at < until || at == until && timer.is_none())
            {
                until = at;
                timer = Some(index);
            }
        }
        if let Some(node) = timer {
            self.wake(node, until);
            return true;
        }
        let Some(next) = next.filter(|next| *next <= end) else { return false };
        self.now = self.now.max(next);
        if let Some(world_event) = self.agenda.pop() {
            self.handle(world_event);
        }
        true
    }

    fn handle(&mut self, world_event: WorldEvent) {
        match world_event {
            WorldEvent::AtNode { node, life, what } => self.at_host(node, life, what),
            WorldEvent::AtServer { from, server, message } => {
                if self.network.is_cut(from, Place::Server(server)) {
                    self.stuck.push(WorldEvent::AtServer { from, server, message });
                    return;
                }
                // A connection attempt fails if its answer is lost.
                if let Message::Probe { connect: true, conn, .. } = message
                    && (self.network.is_cut(Place::Server(server), from)
                        || self.has_left(server, conn))
                {
                    return;
                }
                // Only a command that changes the role, and is not refused, overrides a manual role change.
                if let Message::Command { command, .. } = &message
                    && changes_role(command)
                    && self.servers[server].probe_fault().is_none()
                {
                    self.changed_by_hand[server] = false;
                }
                let mut out = std::mem::take(&mut self.spare_effects);
                if let Some(stranger) = &mut self.strangers.at[server] {
                    stranger.receive(&message, &mut out);
                    self.apply_effects(server, out);
                    return;
                }
                let fresh_id = self.rng.u64(..);
                self.servers[server].receive(self.now, message, fresh_id, &mut out);
                self.apply_effects(server, out);
            }
            WorldEvent::Settle { proposal, outcome } => self.settle(proposal, outcome),
            WorldEvent::Apply { node } => self.apply(node),
            WorldEvent::Heartbeat => self.heartbeat(),
            WorldEvent::Cron { server, life } => {
                if self.servers[server].life() == life {
                    let mut out = Vec::new();
                    self.servers[server].cron(self.now, &mut out);
                    self.apply_effects(server, out);
                    self.schedule_after(Duration::from_secs(1), WorldEvent::Cron { server, life });
                }
            }
            WorldEvent::Write => {
                self.write();
                let pause = ModelClients::pause_us(&mut self.rng);
                self.schedule_after(Duration::from_micros(pause), WorldEvent::Write);
            }
            WorldEvent::Due { deed, round, drawn } => self.handle_due_deed(deed, round, drawn),
            WorldEvent::Incident => self.draw_incident(),
            WorldEvent::Operator => self.run_operator(),
            WorldEvent::Add { master, by_names, gone } => self.add_again(master, by_names, gone),
        }
    }

    fn index(&self, addr: &Addr) -> Option<usize> {
        self.addrs
            .iter()
            .position(|known| known == addr)
            .or_else(|| self.has_script.then(|| fixed_server(addr))?)
            .or_else(|| self.name_service()?.holder_of(addr))
    }

    fn schedule_cron(&mut self, server: usize) {
        let life = self.servers[server].life();
        let wait = Duration::from_micros(self.rng.u64(..1_000_000));
        self.schedule_after(wait, WorldEvent::Cron { server, life });
    }

    fn schedule_after(&mut self, wait: Duration, world_event: WorldEvent) {
        self.schedule_at(self.now + wait, world_event);
    }

    fn schedule_at(&mut self, at: Time, world_event: WorldEvent) {
        if let WorldEvent::Due { .. } = world_event {
            // A deed has the same position in the order of events, whether it was drawn or read from a scenario.
            self.agenda.plan_first(at.max(self.now + Duration::from_micros(1)), world_event);
        } else {
            self.agenda.plan(at, world_event);
        }
    }
}
