//! Applies and ends the faults of servers, nodes and paths.

use std::time::Duration;

use super::World;
use crate::SERVERS;
use crate::deed::Deed;
use crate::faults::{Clock, Fault};
use crate::model_redis::{Disk, ModelRole, ProcessState};
use crate::network::Place;

impl World {
    /// The node that leads, as a target for faults.
    pub fn leader(&self) -> Option<usize> {
        self.broker.leader()
    }

    /// Begins or ends a fault.
    pub fn inject(&mut self, fault: Fault) {
        let possible = match fault {
            Fault::Kill(index) => self.servers[index].running() != ProcessState::Dead,
            Fault::Hang(index) => self.servers[index].running() == ProcessState::Up,
            Fault::Wake(index) => self.servers[index].running() == ProcessState::Hung,
            Fault::Return(index) | Fault::ReturnEmpty(index) => {
                self.servers[index].running() == ProcessState::Dead
            }
            Fault::KillNode(node) => self.nodes[node].running != ProcessState::Dead,
            Fault::StopNode(node) => self.nodes[node].running == ProcessState::Up,
            Fault::ResumeNode(node) => self.nodes[node].running == ProcessState::Hung,
            Fault::StartNode(node) | Fault::StartNodeAt(node, _) => {
                self.nodes[node].running == ProcessState::Dead
            }
            Fault::GiveAway(index, _) => {
                self.servers[index].running() == ProcessState::Dead && self.can_give_away(index)
            }
            Fault::SlowNode(..) => true,
            Fault::Ail(whom, ailment) => self.can_apply_ailment(whom, ailment),
            Fault::MoveName(server) => self.can_move_name(server),
            Fault::Move(server, address) => self.can_move(server, address),
            Fault::RefreshNames(host) => self.outdated_hosts().any(|other| other == host),
            Fault::Cut(from, to) => !self.network.is_cut(from, to),
            Fault::Heal(from, to) => self.network.is_cut(from, to),
        };
        if !possible {
            return;
        }
        self.counts.faults += 1;
        self.note_deed(Deed::Fault(fault));
        self.journal.note(self.now, || format!("!! {fault:?}"));
        self.invariants.note_disturbance(self.now);
        match fault {
            Fault::Kill(server) => {
                let mut out = Vec::new();
                self.servers[server].kill(self.now, &mut out);
                self.apply_effects(server, out);
            }
            Fault::Hang(server) => self.servers[server].hang(self.now),
            Fault::Wake(server) => {
                let mut out = Vec::new();
                let rng = &mut self.rng;
                self.servers[server].wake(self.now, || rng.u64(..), &mut out);
                self.apply_effects(server, out);
            }
            Fault::Return(server) => self.start_server(server, Disk::Log, Duration::ZERO),
            Fault::ReturnEmpty(server) => self.start_server(server, Disk::Nothing, Duration::ZERO),
            Fault::GiveAway(server, guise) => self.give_away(server, guise),
            Fault::KillNode(node) => self.kill_node(node),
            Fault::StopNode(node) => self.nodes[node].running = ProcessState::Hung,
            Fault::ResumeNode(node) => self.resume_node(node),
            Fault::StartNode(node) => self.start_node(node, Clock::default()),
            Fault::StartNodeAt(node, clock) => self.start_node(node, clock),
            Fault::SlowNode(node, micros) => {
                self.nodes[node].pace.set_step(Duration::from_micros(micros.into()));
            }
            Fault::Ail(whom, ailment) => self.apply_ailment(whom, ailment),
            Fault::MoveName(server) => self.move_name(server),
            Fault::Move(server, address) => self.move_server(server, address),
            Fault::RefreshNames(host) => self.refresh_names(host),
            Fault::Cut(from, to) => self.network.cut(from, to),
            Fault::Heal(from, to) => {
                self.network.heal(from, to);
                self.deliver_stuck();
            }
        }
        self.update_reachability();
    }

    pub(super) fn start_server(&mut self, index: usize, disk: Disk, loads_for: Duration) {
        self.take_back(index);
        self.changed_by_hand[index] = false;
        let read = self.servers[index].probed_writes_min();
        let mut out = Vec::new();
        let id = self.rng.u64(..);
        self.servers[index].start(self.now, disk, loads_for, id, &mut out);
        if disk != Disk::Log && index == self.recorded() {
            // The loss is detectable only if the server has less than at its last reading. It is not detectable if the
            // server's flags make it follow a server that refills it before the next probe.
            let fills_up = match self.servers[index].role() {
                ModelRole::Replica(of) => self.servers[of].offset() >= read,
                ModelRole::Master => false,
            };
            let shows = self.servers[index].offset() < read && !fills_up;
            self.reachability.note_loss(index, shows);
        }
        self.schedule_cron(index);
        self.apply_effects(index, out);
    }

    /// Delivers the messages that were stuck on restored paths, in order and before any later message.
    fn deliver_stuck(&mut self) {
        for world_event in std::mem::take(&mut self.stuck) {
            // Messages on paths that are still cut get stuck again.
            self.handle(world_event);
        }
    }

    /// Updates which nodes reach which servers.
    pub(super) fn update_reachability(&mut self) {
        let up = |node: usize| self.nodes[node].running == ProcessState::Up;
        self.reachability
            .note_nodes(self.now, self.nodes.iter().map(|node| node.running == ProcessState::Up));
        let joined = |node: usize, server: usize| {
            let (node, server) = (Place::Node(node), Place::Server(server));
            !self.network.is_cut(node, server) && !self.network.is_cut(server, node)
        };
        for server in 0..SERVERS {
            let runs = self.servers[server].is_serving();
            let seen: Vec<bool> = (0..self.nodes.len())
                .map(|node| {
                    runs && up(node)
                        && joined(node, server)
                        && !self.has_outdated_name(Place::Node(node), server)
                })
                .collect();
            self.reachability.note_server(server, self.now, &seen);
        }
    }

    /// The faults that end all current failures.
    pub(super) fn recoveries(&self) -> Vec<Fault> {
        let mut remedies: Vec<Fault> =
            self.network.cuts().map(|(from, to)| Fault::Heal(from, to)).collect();
        remedies.extend(self.ailment_recoveries());
        remedies.extend(self.name_recovery());
        remedies.extend(self.outdated_hosts().map(Fault::RefreshNames));
        for (index, server) in self.servers.iter().enumerate() {
            match server.running() {
                ProcessState::Up => {}
                ProcessState::Hung => remedies.push(Fault::Wake(index)),
                ProcessState::Dead => remedies.push(Fault::Return(index)),
            }
        }
        for (index, node) in self.nodes.iter().enumerate() {
            if node.pace.is_slow() {
                remedies.push(Fault::SlowNode(index, 0));
            }
            match node.running {
                ProcessState::Up => {}
                ProcessState::Hung => remedies.push(Fault::ResumeNode(index)),
                ProcessState::Dead => remedies.push(Fault::StartNode(index)),
            }
        }
        remedies
    }
}
