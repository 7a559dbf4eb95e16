//! A snapshot may take long. The daemon awaits it on a connection of its own, so probes and other commands go on meanwhile.
//! The model writes it to the main connection, and then awaits it apart from everything else.

use failover_core::event::CommandResult;
use failover_core::time::Time;

use super::in_flight::CommandInFlight;
use crate::model_redis::{Conn, ServerMessage};

/// A request for a snapshot that was written and has not ended.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) conn: Conn,
    pub(super) command: CommandInFlight,
}

impl Snapshot {
    /// Its result, if this reply ends it.
    pub(super) fn result(&self, now: Time, reply: &ServerMessage) -> Option<CommandResult> {
        match reply {
            ServerMessage::Done { id, done, .. } if *id == self.command.order.id => {
                Some(self.command.result(now, done.clone(), false))
            }
            ServerMessage::Lost { conn } if *conn == self.conn => Some(self.command.broken()),
            ServerMessage::Done { .. }
            | ServerMessage::Lost { .. }
            | ServerMessage::Accepted { .. }
            | ServerMessage::Answer { .. }
            | ServerMessage::Refused { .. } => None,
        }
    }
}
