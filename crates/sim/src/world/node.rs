//! The simulated nodes: delivers their events and carries out their actions.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Action;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event, Probed};
use failover_core::fleet::Policies;
use failover_core::node::{GroupName, NodeId, Token};
use failover_core::time::Time;

use super::drawn::Objection;
use super::pace::Pace;
use super::{ForNode, Happening, WAKES_AT_ONCE_MAX, World};
use crate::faults::Clock;
use crate::invariants::Seen;
use crate::journal;
use crate::model_redis::{Message, Running, ServerMessage};
use crate::network::{Place, Way};
use crate::shell::{SentCommand, Shell, Wish, Wrong, conn_base};
use crate::twin::{departed, twinned};

mod commands;

/// One node: the core under test and the shell around it.
#[derive(Debug)]
pub(super) struct ModelNode {
    pub(super) id: NodeId,
    pub(super) running: Running,
    /// The process number, which grows with each restart.
    pub(super) life: u32,
    pub(super) shell: Shell,
    /// The node's clock and the speed of its loop.
    pub(super) pace: Pace,
    /// The next timeout of the core, cached because every step of the world reads it.
    pub(super) due_at: Option<Time>,
    /// The token of the newest leadership that the node knows of.
    pub(super) token: Token,
    /// How many committed proposals the node has applied.
    pub(super) applied: usize,
    /// What happened while it was stopped.
    waiting: Vec<ForNode>,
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
            running: Running::Up,
            life: 0,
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
    pub(super) fn note_due(&mut self) {
        self.due_at = self.shell.fleet.poll_timeout().map(|local| self.pace.when(local));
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
    /// Delivers an event to a node, unless the node has restarted since.
    pub(super) fn at_node(&mut self, node: usize, life: u32, what: ForNode) {
        if self.nodes[node].life != life {
            return;
        }
        match self.nodes[node].running {
            Running::Dead => return,
            Running::Hung => {
                self.nodes[node].waiting.push(what);
                return;
            }
            Running::Up => {}
        }
        let busy_until = self.nodes[node].pace.busy_until();
        if self.now < busy_until {
            self.at(busy_until, Happening::At { node, life, what });
            return;
        }
        self.nodes[node].pace.take(self.now);
        match what {
            ForNode::Tell(event) => self.tell(node, event),
            ForNode::Hear { server, reply } => {
                if self.network.is_cut(Place::Server(server), Place::Node(node)) {
                    let what = ForNode::Hear { server, reply };
                    self.stuck.push(Happening::At { node, life, what });
                } else {
                    self.hear(node, server, reply);
                }
            }
            ForNode::Overdue { server, id } => {
                let local = self.local(node);
                let wishes = self.nodes[node].shell.overdue(local, server, id);
                self.grant(node, server, wishes);
            }
            ForNode::Unanswered { id } => {
                let why = "the other node did not answer".to_owned();
                self.answered(node, id, CommandResult::Unknown(why));
            }
            ForNode::Answered { id, result } => self.answered(node, id, result),
            ForNode::Asked { by, token, asked_at } => self.asked(node, by, token, asked_at),
            ForNode::Relay { order, server } => self.order(node, server, order),
        }
    }

    fn answered(&mut self, node: usize, id: CommandId, mut result: CommandResult) {
        if let Some(sent_at) = self.nodes[node].relayed.remove(&id) {
            if let CommandResult::Done { facts, .. } = &mut result {
                // A timestamp from the other node's clock is meaningless here.
                facts.asked_at = sent_at;
            }
            let group = self.group.clone();
            self.tell(node, Event::Commanded { group, id, result });
        }
    }

    /// Another node asks what this one sees.
    fn asked(&mut self, node: usize, by: usize, token: Token, asked_at: Time) {
        let group = self.group.clone();
        let local = self.local(node);
        let testimony = self.nodes[node].shell.fleet.testify(local, &group);
        self.drain(node);
        if let Some(testimony) = testimony {
            let dead = testimony.dead.map(|_| &testimony.master);
            self.observe(&Seen::Testified { node, dead });
            let id = self.nodes[node].id.clone();
            let testimony = Box::new(testimony);
            let event = Event::Testified { node: id, token, group, asked_at, testimony };
            self.between(node, by, ForNode::Tell(event));
        }
    }

    pub(super) fn kill_node(&mut self, node: usize) {
        let ModelNode { running, life, waiting, .. } = &mut self.nodes[node];
        *running = Running::Dead;
        *life += 1;
        waiting.clear();
        if self.broker.leader() == Some(node) {
            self.broker.depose();
        }
    }

    pub(super) fn resume_node(&mut self, node: usize) {
        self.nodes[node].running = Running::Up;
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
        new.running = Running::Up;
        new.pace = Pace::new(now, clock);
        new.due_at = None;
        new.relayed.clear();
        new.routine_until = now;
        self.introduce(node);
        if self.nodes.len() == 1 {
            // A single node needs no election.
            self.beat();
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
            self.violate(
                "bounded-work",
                format!("the core keeps setting a timer that was due {late} µs ago"),
            );
        }
        self.now = now;
        self.nodes[node].pace.take(now);
        let local = self.local(node);
        self.nodes[node].shell.fleet.handle_timeout(local);
        self.drain(node);
    }

    /// Passes an event to the core, and carries out the resulting actions.
    pub(super) fn tell(&mut self, node: usize, event: Event) {
        if self.wrong == Some(Wrong::TurnDeaf) && self.round > 0 {
            return;
        }
        self.journal.note(self.now, || format!("{node} {}", journal::event(&event)));
        self.counts.events += 1;
        let local = self.local(node);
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
            self.observe(&Seen::Did { actions });
        }
        self.nodes[node].note_due();
        let changed = self.nodes[node].shell.fleet.take_changed();
        if !changed.is_empty() {
            let ModelNode { shell, pace, .. } = &self.nodes[node];
            self.journal.sum(|| shell.fleet.view(pace.local(self.now), &self.group));
        }
        if let Some(why) = departed(&self.nodes[node].shell.fleet) {
            let why = format!("the journal of node {node} replays to different actions: {why}");
            self.violate("replayed", why);
        }
    }

    fn act(&mut self, node: usize, action: Action) {
        self.journal.note(self.now, || format!("{node} {}", journal::action(&action)));
        self.journal.sum(|| (node, self.now, &action));
        match action {
            Action::Probe { addr, seq, fresh, .. } => {
                let Some(server) = self.index(&addr) else {
                    self.ask_by_name(node, &addr, seq);
                    return;
                };
                let times = if self.wrong == Some(Wrong::RepeatProbes) { 500 } else { 1 };
                for _ in 0..times {
                    if let Err((invariant, sentence)) =
                        self.invariants.asked(self.now, node, server)
                    {
                        self.violate(invariant, sentence);
                    }
                }
                let local = self.local(node);
                let mut wishes = std::mem::take(&mut self.spare_wishes);
                self.nodes[node].shell.probe(local, server, seq, fresh, &mut wishes);
                self.grant(node, server, wishes);
            }
            Action::Forget { addr } => {
                if let Some(server) = self.index(&addr) {
                    self.nodes[node].shell.forget(server);
                }
            }
            Action::Propose { id, token, changes } => self.propose(node, id, token, changes),
            Action::Command { id, addr, run_id, command, token, via, deadline, .. } => {
                let via = via.and_then(|via| self.number_of(&via));
                let epoch = self.agreed().map_or(0, |entry| entry.epoch);
                let order = SentCommand { id, run_id, command, token, epoch, by: None, deadline };
                self.command(node, via, &addr, order);
            }
            Action::AskPeer { node: whom, token, .. } => {
                if let Some(to) = self.number_of(&whom) {
                    self.between(
                        node,
                        to,
                        ForNode::Asked { by: node, token, asked_at: self.local(node) },
                    );
                }
            }
            Action::Hint { leader, group } => {
                if let Some(to) = self.number_of(&leader) {
                    self.between(node, to, ForNode::Tell(Event::Hinted { group }));
                }
            }
            Action::Vet { group, id, candidate, .. } => {
                // A deposed leader may hold an election, but the lease check blocks all its effects.
                if self.broker.allows(node, self.nodes[node].token, self.now) {
                    self.observe(&Seen::Vetted { node, candidate: &candidate });
                }
                let slow = self.troubles && self.rng.u8(..20) == 0;
                let micros = self.rng.u64(5..if slow { 400_000 } else { 200 });
                let veto = match self.objection() {
                    Objection::Silence => return,
                    Objection::Veto => Some("not on a Sunday".to_owned()),
                    Objection::None => None,
                };
                let vetted = ForNode::Tell(Event::Vetted { group, id, veto });
                self.later(node, Duration::from_micros(micros), vetted);
            }
            Action::Tell { group, occurrence, .. } => {
                // Each hook takes time to notify, and each delivery is reported separately.
                let number = occurrence.number;
                for (hook, ms) in
                    [(Some("slow".to_owned()), 40 + number % 97), (None, 60 + number % 97)]
                {
                    let told = Event::Told { group: group.clone(), number, hook };
                    self.later(node, Duration::from_millis(ms), ForNode::Tell(told));
                }
            }
            Action::Publish(_) | Action::Answer { .. } => {}
        }
    }

    pub(super) fn later(&mut self, node: usize, wait: Duration, what: ForNode) {
        let life = self.nodes[node].life;
        self.after(wait, Happening::At { node, life, what });
    }

    /// Carries out the shell's requests.
    fn grant(&mut self, node: usize, server: usize, mut wishes: Vec<Wish>) {
        let local = self.local(node);
        for wish in wishes.drain(..) {
            match wish {
                Wish::Send { conn, message } => {
                    if let Message::Order { id, .. } = &message {
                        let Some((token, command)) = self.may_send(node, server, *id) else {
                            let more = self.nodes[node].shell.not_sent(local, server, *id);
                            self.grant(node, server, more);
                            continue;
                        };
                        let addr = self.addrs[server].clone();
                        self.observe(&Seen::Sent { node, addr: &addr, command: &command, token });
                    }
                    let way = Way::Out(conn);
                    let at = self.network.arrival(&mut self.rng, self.now, way, Duration::ZERO);
                    self.at(at, Happening::Reach { from: Place::Node(node), server, message });
                }
                Wish::Abort(conn) => self.stuck.retain(|stuck| {
                    let Happening::Reach { message, .. } = stuck else { return true };
                    !matches!(message, Message::Order { conn: on, .. } if *on == conn)
                }),
                Wish::Tell(mut event) => {
                    let at = self.heard(node, server, &mut event);
                    let life = self.nodes[node].life;
                    self.at(at, Happening::At { node, life, what: ForNode::Tell(event) });
                }
                Wish::Answer { to, life, id, result } => {
                    if self.nodes[to].life == life {
                        self.between(node, to, ForNode::Answered { id, result });
                    }
                }
            }
        }
        self.spare_wishes = wishes;
    }

    /// Returns when a node receives an event about a server. Urgent events have their own lane, and overtake routine ones.
    fn heard(&mut self, node: usize, server: usize, event: &mut Event) -> Time {
        self.distort(server, event);
        let routine = matches!(
            event,
            Event::Accepted { .. } | Event::Probed { outcome: Probed::Replied { .. }, .. }
        );
        let mut at = self.now;
        if routine {
            if self.rng.u8(..20) == 0 {
                at = at + Duration::from_micros(self.rng.u64(1..500));
            }
            at = at.max(self.nodes[node].routine_until);
            self.nodes[node].routine_until = at;
        }
        at
    }

    fn hear(&mut self, node: usize, server: usize, mut reply: ServerMessage) {
        if self.wrong == Some(Wrong::TurnOffsets)
            && let ServerMessage::Answer { facts, .. } = &mut reply
            && !facts.is_master()
        {
            facts.offset = 1_000_000_000 - facts.offset;
        }
        let local = self.local(node);
        let mut wishes = std::mem::take(&mut self.spare_wishes);
        self.nodes[node].shell.hear(local, server, reply, &mut wishes);
        let last = wishes.pop_if(|wish| matches!(wish, Wish::Tell(_)));
        self.grant(node, server, wishes);
        if let Some(Wish::Tell(mut event)) = last {
            let at = self.heard(node, server, &mut event);
            let life = self.nodes[node].life;
            // Usually no other event comes first, so this one need not be queued.
            if at > self.now || self.agenda.next_at().is_some_and(|next| next <= at) {
                self.at(at, Happening::At { node, life, what: ForNode::Tell(event) });
            } else if self.nodes[node].pace.is_slow() {
                self.at_node(node, life, ForNode::Tell(event));
            } else {
                self.tell(node, event);
            }
        }
    }
}
