//! A command on its way to the task of a server, and who gets its result.

use std::sync::Arc;

use failover_core::action::Command;
use failover_core::event::{CommandId, CommandResult, Event};
use failover_core::node::{GroupName, Token};
use failover_core::time::Time;
use tokio::sync::oneshot;

use crate::broker::Broker;
use crate::events::Events;

/// A command for a server.
#[derive(Debug)]
pub(crate) struct Order {
    /// The process that the command is for, if it is known.
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) command: Command,
    pub(crate) token: Token,
    pub(crate) deadline: Time,
    pub(crate) by: OrderedBy,
}

/// The sender of a command, which receives the result.
#[derive(Debug)]
pub(crate) enum OrderedBy {
    /// The loop of this node, with the group and the number of the command.
    Loop(GroupName, CommandId),
    /// The leader, which cannot reach the server itself.
    Leader(oneshot::Sender<CommandResult>),
}

impl OrderedBy {
    /// Whether the command may be sent now, under the token with which it was decided.
    pub(super) fn allows(&self, broker: &Broker, token: Token) -> bool {
        match self {
            Self::Loop(..) => broker.allows(token),
            Self::Leader(_) => broker.allows_relayed_command(token),
        }
    }

    /// Sends the result of the command.
    pub(super) async fn send_result(self, events: &Events, result: CommandResult) {
        match self {
            Self::Loop(group, id) => events.send(Event::Commanded { group, id, result }).await,
            // If the leader no longer waits, it has recorded the result as unknown.
            Self::Leader(waiting) => drop(waiting.send(result)),
        }
    }
}
