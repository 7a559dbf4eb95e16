//! Sends a command from a node to a server.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event};
use failover_core::node::Token;

use crate::SERVERS;
use crate::invariants::Seen;
use crate::shell::{SentCommand, Wrong};
use crate::world::{ForNode, World};

impl World {
    pub(in crate::world) fn command(
        &mut self,
        node: usize,
        via: Option<usize>,
        addr: &Addr,
        order: SentCommand,
    ) {
        let Some(server) = self.index(addr).or_else(|| self.led_to(addr)) else { return };
        if self.broker.allows(node, order.token, self.now) {
            let SentCommand { command, token, .. } = &order;
            self.observe(&Seen::Commanded { node, addr, command, token: *token });
        }
        let refused = self.wrong == Some(Wrong::RefuseFollow)
            && matches!(*order.command, Command::Follow { .. });
        if refused {
            let result = CommandResult::Refused("-NOPERM".to_owned());
            let event = Event::Commanded { group: self.group.clone(), id: order.id, result };
            self.later(node, Duration::from_micros(200), ForNode::Tell(event));
            return;
        }
        if self.wrong == Some(Wrong::PromoteTwice)
            && matches!(*order.command, Command::Promote { .. })
        {
            let other = (0..SERVERS).find(|index| *index != server && *index != self.recorded());
            if let Some(other) = other {
                let command = Command::Promote { run_id: None, at_least: None, fence: None };
                let command = Box::new(command);
                let id = u64::MAX - order.id;
                let twin = SentCommand { id, run_id: None, command, ..order.clone() };
                self.order(node, other, twin);
            }
        }
        match via {
            None => self.order(node, server, order),
            Some(via) => {
                let sent_at = self.local(node);
                self.nodes[node].relayed.insert(order.id, sent_at);
                let id = order.id;
                let wait = order.deadline.since(sent_at);
                self.later(node, wait, ForNode::Unanswered { id });
                let by = Some((node, self.nodes[node].life));
                let order = SentCommand { by, deadline: self.local(via) + wait, ..order };
                self.between(node, via, ForNode::Relay { order, server });
            }
        }
    }

    pub(super) fn order(&mut self, node: usize, server: usize, order: SentCommand) {
        let local = self.local(node);
        let wait = order.deadline.since(local);
        self.later(node, wait, ForNode::Overdue { server, id: order.id });
        let wishes = self.nodes[node].shell.order(local, server, order);
        self.grant(node, server, wishes);
    }

    /// Checks the lease right before the write. Returns the token and the command if the command may be sent.
    pub(super) fn may_send(
        &self,
        node: usize,
        server: usize,
        id: CommandId,
    ) -> Option<(Token, Box<Command>)> {
        let order = self.nodes[node].shell.on_its_way(server, id)?;
        if self.wrong == Some(Wrong::IgnoreLease) {
            return Some((order.token, order.command.clone()));
        }
        let may = match order.by {
            None => self.broker.allows(node, order.token, self.now),
            // A node that relays the command must not know of a newer leader.
            Some(_) => self.nodes[node].token == order.token,
        };
        may.then(|| (order.token, order.command.clone()))
    }
}
