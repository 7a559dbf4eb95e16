//! Carries messages between the shell of a node and the servers.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::event::{Event, Probed};
use failover_core::time::Time;

use crate::invariants::Observation;
use crate::model_redis::{Message, ServerMessage};
use crate::network::{NetworkChannel, Place};
use crate::shell::{DriverMistake, ShellOutput};
use crate::world::{NodeInput, World, WorldEvent};

impl World {
    /// Carries out the shell's requests.
    pub(super) fn handle_shell_outputs(
        &mut self,
        node: usize,
        target: usize,
        mut outputs: Vec<ShellOutput>,
    ) {
        let local = self.local(node);
        for output in outputs.drain(..) {
            match output {
                ShellOutput::Send { conn, mut message } => {
                    let Some(server) = self.route(node, target, conn) else { continue };
                    if let Message::Command { id, command, .. } = &mut message {
                        self.resolve_role_name(server, command);
                        let Some((token, command)) = self.command_if_allowed(node, target, *id)
                        else {
                            let more = self.nodes[node].shell.not_sent(local, target, *id);
                            self.handle_shell_outputs(node, target, more);
                            continue;
                        };
                        let addr = self.addrs[server].clone();
                        self.observe(&Observation::Sent {
                            node,
                            addr: &addr,
                            command: &command,
                            token,
                        });
                    }
                    let way = NetworkChannel::ToServer(conn);
                    let at = self.network.arrival(&mut self.rng, self.now, way, Duration::ZERO);
                    self.schedule_at(
                        at,
                        WorldEvent::AtServer { from: Place::Node(node), server, message },
                    );
                }
                ShellOutput::Abort(conn) => self.stuck.retain(|stuck| {
                    let WorldEvent::AtServer { message, .. } = stuck else { return true };
                    // The daemon sends a snapshot on another connection.
                    !matches!(message, Message::Command { conn: on, command, .. }
                        if *on == conn && **command != Command::Snapshot)
                }),
                ShellOutput::Event(mut event) => {
                    let at = self.prepare_delivery(node, target, &mut event);
                    let life = self.nodes[node].life;
                    self.schedule_at(
                        at,
                        WorldEvent::AtNode { node, life, what: NodeInput::Event(event) },
                    );
                }
                ShellOutput::Answer { to, life, id, result } => {
                    if self.nodes[to].life == life {
                        self.send_between_nodes(node, to, NodeInput::Answered { id, result });
                    }
                }
            }
        }
        self.spare_outputs = outputs;
    }

    /// Returns when a node receives an event about a server. Urgent events have their own lane, and overtake routine ones.
    fn prepare_delivery(&mut self, node: usize, target: usize, event: &mut Event) -> Time {
        if let Some(server) = self.server_behind(node, target) {
            self.apply_probe_fault(server, event);
        }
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

    pub(super) fn handle_reply(&mut self, node: usize, server: usize, mut reply: ServerMessage) {
        let Some(target) = self.route_reply(node, server, &mut reply) else { return };
        if self.wrong == Some(DriverMistake::TurnOffsets)
            && let ServerMessage::Answer { facts, .. } = &mut reply
            && !facts.is_master()
        {
            facts.offset = 1_000_000_000 - facts.offset;
        }
        let local = self.local(node);
        let mut outputs = std::mem::take(&mut self.spare_outputs);
        self.nodes[node].shell.receive(local, target, reply, &mut outputs);
        let last = outputs.pop_if(|output| matches!(output, ShellOutput::Event(_)));
        self.handle_shell_outputs(node, target, outputs);
        if let Some(ShellOutput::Event(mut event)) = last {
            let at = self.prepare_delivery(node, target, &mut event);
            let life = self.nodes[node].life;
            // Usually no other event comes first, so this one need not be queued.
            if at > self.now || self.agenda.next_at().is_some_and(|next| next <= at) {
                self.schedule_at(
                    at,
                    WorldEvent::AtNode { node, life, what: NodeInput::Event(event) },
                );
            } else if self.nodes[node].pace.is_slow() {
                self.at_node(node, life, NodeInput::Event(event));
            } else {
                self.pass_to_core(node, event);
            }
        }
    }
}
