//! Delivers the messages that servers send to each other, to nodes and to clients.

use std::time::Duration;

use super::{NodeInput, World, WorldEvent};
use crate::invariants::Observation;
use crate::model_redis::{Effect, Message, Value, opener};
use crate::network::{NetworkChannel, Place};

impl World {
    /// Each client writes to the server that it considers the master.
    pub(super) fn write(&mut self) {
        let recorded = self.recorded();
        for server in 0..self.servers.len() {
            let is = &self.servers[server];
            let Some(value) = self.clients.next_write(self.now, server == recorded, is) else {
                continue;
            };
            let wait = Duration::from_micros(self.rng.u64(50..500));
            let message = Message::Write { value };
            self.schedule_after(
                wait,
                WorldEvent::AtServer { from: Place::Clients, server, message },
            );
        }
    }

    /// Delivers the effects of a server.
    pub(super) fn apply_effects(&mut self, server: usize, mut effects: Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Send { to, message } => self.send_between_servers(server, to, message),
                Effect::Reply(reply) => {
                    let conn = reply.conn();
                    let way = NetworkChannel::ToNode(conn);
                    let at = self.network.arrival(&mut self.rng, self.now, way, Duration::ZERO);
                    let (node, life) = opener(conn);
                    let what = NodeInput::Reply { server, reply };
                    self.schedule_at(at, WorldEvent::AtNode { node, life, what });
                }
                Effect::Copy { to, link } => {
                    self.check(|invariants, truth| {
                        invariants.note_copy(truth);
                        Ok(())
                    });
                    let micros = match self.rng.u8(..20) {
                        0 => self.rng.u64(500_000..5_000_000),
                        1.. => self.rng.u64(3_000..500_000),
                    };
                    let message = Message::Copied { to, link };
                    self.send_to_self(server, Duration::from_micros(micros), message);
                }
                Effect::Timer { after, message } => self.send_to_self(server, after, message),
                Effect::Acknowledge { value } => self.acknowledge(server, value),
                Effect::Deny { value, .. } => {
                    self.clients.refuse(self.now, value);
                }
                Effect::Died => {
                    let addr = &self.addrs[server];
                    self.journal.note(self.now, || format!("** {addr} exits"));
                    self.update_reachability();
                    self.schedule_restart(server);
                }
                Effect::Ready => {
                    let addr = &self.addrs[server];
                    self.journal.note(self.now, || format!("** {addr} serves"));
                    self.update_reachability();
                }
                Effect::Promoted { epoch, synced } => {
                    self.counts.promotions += 1;
                    let addr = self.addrs[server].clone();
                    self.trace.push(format!("{addr} becomes a master"));
                    self.journal.note(self.now, || format!("** {addr} becomes a master"));
                    self.observe(&Observation::Promoted { server, epoch, synced });
                }
            }
        }
        self.spare_effects = effects;
    }

    pub(super) fn acknowledge(&mut self, server: usize, value: Value) {
        self.observe(&Observation::Acknowledged { server });
        if server == self.recorded() && self.clients.acknowledge(self.now, value) {
            self.counts.acknowledged += 1;
        }
    }

    pub(super) fn send_between_servers(&mut self, from: usize, to: usize, message: Message) {
        if let Message::Psync { link, .. } = message
            && self.has_outdated_name(Place::Server(from), to)
        {
            return self.send_to_self(from, Duration::from_micros(200), Message::Rejected { link });
        }
        let at = match &message {
            // The end of a connection overtakes the data that was not sent yet, so that data is
            // lost.
            Message::LinkLost { .. } => {
                self.now + Duration::from_micros(self.rng.u64(1_000..5_000))
            }
            Message::Probe { .. }
            | Message::Command { .. }
            | Message::Write { .. }
            | Message::Psync { .. }
            | Message::Ack { .. }
            | Message::Detach { .. }
            | Message::Copied { .. }
            | Message::Loaded { .. }
            | Message::Quick { .. }
            | Message::DelayedReply { .. }
            | Message::PauseOver
            | Message::Snapshot { .. }
            | Message::Continue { .. }
            | Message::FullSync { .. }
            | Message::Ahead { .. }
            | Message::Retry { .. }
            | Message::CopyLoaded { .. }
            | Message::Rejected { .. }
            | Message::Stream { .. } => {
                let way = NetworkChannel::Servers(from, to);
                self.network.arrival(&mut self.rng, self.now, way, Duration::ZERO)
            }
        };
        self.schedule_at(
            at,
            WorldEvent::AtServer { from: Place::Server(from), server: to, message },
        );
    }

    /// Schedules a message from a server to itself. No cut path affects it.
    fn send_to_self(&mut self, server: usize, after: Duration, message: Message) {
        self.schedule_after(
            after,
            WorldEvent::AtServer { from: Place::Server(server), server, message },
        );
    }
}
