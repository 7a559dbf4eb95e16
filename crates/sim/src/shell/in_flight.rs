//! A command on its way to a server, and how it can end.

use failover_core::event::{CommandResult, Event};
use failover_core::instance::Facts;
use failover_core::node::GroupName;
use failover_core::time::Time;

use super::{SentCommand, ShellOutput};
use crate::model_redis::{Conn, Message};

/// The command on its way.
#[derive(Debug)]
pub(super) struct CommandInFlight {
    pub(super) order: SentCommand,
    /// When the command was written. A failure before that is a refusal; after that, the result is unknown.
    pub(super) written: Option<Time>,
}

impl CommandInFlight {
    pub(super) fn write(&mut self, now: Time, conn: Conn) -> ShellOutput {
        self.written = Some(now);
        let SentCommand { id, command, epoch, .. } = self.order.clone();
        ShellOutput::Send { conn, message: Message::Command { conn, id, command, epoch } }
    }

    /// The result for the server's reply. `is_unsaved`: it could not rewrite its configuration file.
    pub(super) fn result(
        &self,
        now: Time,
        reply: Result<Box<Facts>, &str>,
        is_unsaved: bool,
    ) -> CommandResult {
        match reply {
            Ok(mut facts) => {
                facts.asked_at = self.written.unwrap_or(now);
                let why = "CONFIG REWRITE failed: it has no configuration file";
                let warnings = is_unsaved.then(|| why.to_owned()).into_iter().collect();
                CommandResult::Done { facts, warnings }
            }
            Err(why) => CommandResult::Refused(why.to_owned()),
        }
    }

    /// The result when the connection ends before the reply.
    pub(super) fn broken(&self) -> CommandResult {
        self.failed(
            "the connection ended; the command was not sent",
            "the connection ended after the command was sent",
        )
    }

    /// The result when the deadline passes before the reply.
    pub(super) fn overdue(&self) -> CommandResult {
        self.failed(
            "the instance did not answer before the deadline; the command was not sent",
            "no reply came before the deadline",
        )
    }

    fn failed(&self, before_write: &str, after_write: &str) -> CommandResult {
        match self.written {
            None => CommandResult::Refused(before_write.to_owned()),
            Some(_) => CommandResult::Unknown(after_write.to_owned()),
        }
    }

    /// Gives the result to the node that sent the command.
    pub(super) fn report(&self, group: &GroupName, result: CommandResult) -> ShellOutput {
        let id = self.order.id;
        match self.order.by {
            Some((to, life)) => ShellOutput::Answer { to, life, id, result },
            None => ShellOutput::Event(Event::Commanded { group: group.clone(), id, result }),
        }
    }
}
