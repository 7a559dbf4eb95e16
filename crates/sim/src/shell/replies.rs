//! Turns the replies of a server into events.

use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::event::{CommandResult, Event, Health, ProbeSeq, Probed};
use failover_core::instance::Facts;
use failover_core::time::Time;

use super::{MainConnection, Shell, ShellOutput, WARM_UP_SEQ};
use crate::model_redis::ServerMessage;

impl Shell {
    /// Something arrives on the connection that carries the command.
    pub(super) fn handle_reply_during_command(
        &mut self,
        now: Time,
        target: usize,
        reply: ServerMessage,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        let Some(busy) = &line.in_flight else { return };
        let written = busy.written;
        match reply {
            ServerMessage::Accepted { .. } => {}
            ServerMessage::Refused { .. } => {
                line.main = None;
                let why = "its host refuses connections; the command was not sent";
                self.finish_command(now, target, CommandResult::Refused(why.to_owned()), outputs);
            }
            ServerMessage::Lost { .. } => {
                let (result, addr) = (busy.broken(), line.addr.clone());
                line.main = None;
                self.finish_command(now, target, result, outputs);
                outputs.push(ShellOutput::Event(Event::Ended { addr }));
            }
            ServerMessage::Answer { seq, health, facts, socket, .. } => {
                let facts = reported_facts(&health, facts);
                if let Some(main) = &mut line.main {
                    main.last_reply = Some(now);
                    main.note_run_id(facts.as_deref());
                }
                outputs.push(replied(&line.addr, seq, health, facts, socket));
                if seq == WARM_UP_SEQ && written.is_none() {
                    self.write(now, target, outputs);
                }
            }
            ServerMessage::Done { id, done, unwritten, .. } => {
                if let Some(main) = &mut line.main {
                    main.last_reply = Some(now);
                }
                if busy.order.id == id {
                    let result = busy.result(now, done, unwritten);
                    self.finish_command(now, target, result, outputs);
                }
            }
        }
    }

    /// Handles a reply while no command is in flight.
    pub(super) fn handle_reply(
        &mut self,
        now: Time,
        target: usize,
        reply: ServerMessage,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        let conn = reply.conn();
        let addr = line.addr.clone();
        let told =
            |seq, outcome| ShellOutput::Event(Event::Probed { addr: addr.clone(), seq, outcome });
        if let Some(main) = line.main.as_mut().filter(|main| main.conn == conn) {
            match reply {
                ServerMessage::Answer { seq, health, facts, socket, .. } => {
                    main.last_reply = Some(now);
                    line.fresh = None;
                    let facts = reported_facts(&health, facts);
                    if is_authenticated(&health) {
                        main.note_run_id(facts.as_deref());
                    } else {
                        line.main = None;
                    }
                    outputs.push(replied(&line.addr, seq, health, facts, socket));
                }
                ServerMessage::Lost { .. } | ServerMessage::Refused { .. } => {
                    line.main = None;
                    outputs.push(ShellOutput::Event(Event::Ended { addr: line.addr.clone() }));
                }
                ServerMessage::Accepted { .. } | ServerMessage::Done { .. } => {}
            }
            return;
        }
        let Some(fresh) = line.fresh.as_mut().filter(|fresh| fresh.conn == conn) else { return };
        let newest = fresh.newest;
        match reply {
            ServerMessage::Accepted { .. } => {
                fresh.accepted = true;
                outputs.push(ShellOutput::Event(Event::Accepted { addr: line.addr.clone() }));
            }
            ServerMessage::Refused { .. } => {
                line.fresh = None;
                let outcome = match line.main {
                    Some(_) => Probed::Unreachable("the old connection has not ended".to_owned()),
                    None => Probed::Refused,
                };
                outputs.push(told(newest, outcome));
            }
            ServerMessage::Lost { .. } => {
                line.fresh = None;
                outputs.push(told(newest, Probed::Ended));
            }
            ServerMessage::Answer { health, facts, socket, .. } => {
                line.fresh = None;
                let facts = reported_facts(&health, facts);
                let mut main = MainConnection { conn, last_reply: Some(now), run_id: None };
                main.note_run_id(facts.as_deref());
                line.main = is_authenticated(&health).then_some(main);
                outputs.push(replied(&line.addr, newest, health, facts, socket));
                if line.newest_probe > newest {
                    // It was sent on the connection that is closed now. The daemon repeats it, too.
                    line.probe.get_or_insert((line.newest_probe, false));
                }
            }
            ServerMessage::Done { .. } => {}
        }
    }
}

/// A server that is busy or refuses the login reports no facts.
fn reported_facts(health: &Health, facts: Box<Facts>) -> Option<Box<Facts>> {
    let wordless = matches!(health, Health::Busy(_) | Health::Auth(_));
    (!wordless).then_some(facts)
}

/// A login applies to one connection, so a failed login is retried on a new connection.
fn is_authenticated(health: &Health) -> bool {
    !matches!(health, Health::Auth(_))
}

fn replied(
    addr: &Addr,
    seq: ProbeSeq,
    health: Health,
    facts: Option<Box<Facts>>,
    socket: Option<Arc<Addr>>,
) -> ShellOutput {
    let outcome = Probed::Replied { health, facts, socket };
    ShellOutput::Event(Event::Probed { addr: addr.clone(), seq, outcome })
}
