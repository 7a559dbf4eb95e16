//! Sends a command from a node to a server.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event};
use failover_core::node::Token;

use crate::SERVERS;
use crate::invariants::Observation;
use crate::shell::{DriverMistake, SentCommand};
use crate::world::{NodeInput, World};

impl World {
    pub(in crate::world) fn route_command(
        &mut self,
        node: usize,
        via: Option<usize>,
        addr: &Addr,
        order: SentCommand,
    ) {
        let Some(target) = self.nodes[node].shell.target(addr).or_else(|| self.resolve(addr))
        else {
            return;
        };
        if self.broker.allows(node, order.token, self.now) {
            let SentCommand { command, token, .. } = &order;
            self.observe(&Observation::Commanded { node, addr, command, token: *token });
        }
        let refused = self.wrong == Some(DriverMistake::RefuseFollow)
            && matches!(*order.command, Command::Follow { .. });
        if refused {
            let result = CommandResult::Refused("-NOPERM".to_owned());
            let event = Event::Commanded { group: self.group.clone(), id: order.id, result };
            self.schedule_for_node(node, Duration::from_micros(200), NodeInput::Event(event));
            return;
        }
        if self.wrong == Some(DriverMistake::PromoteTwice)
            && matches!(*order.command, Command::Promote { .. })
        {
            let other = (0..SERVERS).find(|index| *index != target && *index != self.recorded());
            if let Some(other) = other {
                let command = Command::Promote { run_id: None, at_least: None, fence: None };
                let command = Box::new(command);
                let id = u64::MAX - order.id;
                let twin = SentCommand { id, run_id: None, command, ..order.clone() };
                self.send_command(node, other, twin);
            }
        }
        match via {
            None => self.send_command(node, target, order),
            Some(via) => {
                let sent_at = self.local(node);
                self.nodes[node].relayed.insert(order.id, sent_at);
                let id = order.id;
                let wait = order.deadline.since(sent_at);
                self.schedule_for_node(node, wait, NodeInput::Unanswered { id });
                let by = Some((node, self.nodes[node].life));
                let order = SentCommand { by, deadline: self.local(via) + wait, ..order };
                self.send_between_nodes(node, via, NodeInput::Relay { order, target });
            }
        }
    }

    pub(super) fn send_command(&mut self, node: usize, target: usize, order: SentCommand) {
        let local = self.local(node);
        let wait = order.deadline.since(local);
        self.schedule_for_node(node, wait, NodeInput::Overdue { target, id: order.id });
        let outputs = self.nodes[node].shell.send_command(local, target, order);
        self.handle_shell_outputs(node, target, outputs);
    }

    /// Checks the deadline and the lease right before the write. Returns the token and the command if it may be sent.
    pub(super) fn command_if_allowed(
        &self,
        node: usize,
        target: usize,
        id: CommandId,
    ) -> Option<(Token, Box<Command>)> {
        let order = self.nodes[node].shell.command_in_flight(target, id)?;
        if self.wrong == Some(DriverMistake::IgnoreLease) {
            return Some((order.token, order.command.clone()));
        }
        if self.local(node) >= order.deadline {
            return None;
        }
        let may = match order.by {
            None => self.broker.allows(node, order.token, self.now),
            // A node that relays the command must not know of a newer leader.
            Some(_) => self.nodes[node].token == order.token,
        };
        may.then(|| (order.token, order.command.clone()))
    }
}
