//! How the task of a server carries out an order: on a connection that has just answered, and before the deadline.

use failover_core::action::Command;
use failover_core::event::{CommandResult, Event};
use tokio::time::{Instant, sleep_until};

use super::Task;
use crate::fault;
use crate::redis::command::{ProbeReplies, REPLY_AGE_MAX, fault_before, run_command};
use crate::redis::connection::ServerConnection;
use crate::redis::dial::{ConnectError, connect};
use crate::redis::dialogue::{Broken, ReplyMeaning};
use crate::redis::order::Order;

impl Task {
    pub(super) async fn handle_order(&mut self, order: Order) {
        let deadline = self.probe_context.clock.instant(order.deadline);
        let mut answered = ProbeReplies::new();
        let mut written = false;
        let result =
            tokio::time::timeout_at(deadline, self.execute(&order, &mut answered, &mut written))
                .await;
        let result = match (result, written) {
            (Ok(result), _) => result,
            (Err(_), true) => {
                CommandResult::Unknown("no reply came before the deadline".to_owned())
            }
            (Err(_), false) => CommandResult::Refused(
                "the instance did not answer before the deadline; the command was not sent"
                    .to_owned(),
            ),
        };
        let has_ended = self.main.as_ref().is_some_and(ServerConnection::has_ended);
        if has_ended || matches!(result, CommandResult::Unknown(_)) {
            // Late replies would be mistaken for answers to newer questions.
            self.main = None;
        }
        for taken in answered {
            if let ReplyMeaning::Probe(seq, outcome) = taken {
                self.report_probe(seq, outcome).await;
            }
        }
        order.by.send_result(&self.probe_context.events, result).await;
        if has_ended {
            self.send(Event::Ended { addr: self.addr.clone() }).await;
        }
    }

    async fn execute(
        &mut self,
        order: &Order,
        answered: &mut ProbeReplies,
        written: &mut bool,
    ) -> CommandResult {
        let late = || CommandResult::NotSent("its deadline had passed".to_owned());
        if self.probe_context.clock.now() >= order.deadline {
            // The command waited too long here, or this node was paused. Nothing was sent to the server.
            return late();
        }
        if let Err(why) = self.ensure_responsive(answered).await {
            // The remaining replies cannot be told from others, so the connection is closed. The caller reports one that
            // has ended.
            self.main.take_if(|main| !main.has_ended());
            return CommandResult::Refused(format!("{why}; the command was not sent"));
        }
        let point = fault_before(&order.command);
        if let Err(why) = fault::point(point).await {
            return CommandResult::Refused(why);
        }
        let broker = self.probe_context.broker.clone();
        let allowed = || order.by.allows(&broker, order.token);
        if !allowed() {
            let why = "the leader that decided it no longer leads, or its lease has expired";
            return CommandResult::NotSent(why.to_owned());
        }
        if self.probe_context.clock.now() >= order.deadline {
            return late();
        }
        let Some(main) = &mut self.main else {
            let why = "the connection ended; the command was not sent";
            return CommandResult::Refused(why.to_owned());
        };
        *written = true;
        let promotes = matches!(order.command, Command::Promote { .. });
        let later = if promotes {
            self.probe_context.rewrite_schedule.reserve(Instant::now())
        } else {
            None
        };
        let command = (order.run_id.as_ref(), &order.command, later.is_none());
        let result =
            run_command(main, command, &self.probe_context.clock, &allowed, answered).await;
        if let (Some(turn), CommandResult::Done { .. }) = (later, &result) {
            self.rewrite_timer = Some(Box::pin(sleep_until(turn)));
        }
        if point != "before-repoint" {
            return result;
        }
        match fault::point("after-first-repoint").await {
            Ok(()) => result,
            Err(why) => CommandResult::Unknown(why),
        }
    }

    /// Makes sure that the connection has answered a moment ago.
    async fn ensure_responsive(&mut self, answered: &mut ProbeReplies) -> Result<(), String> {
        let now = self.probe_context.clock.now();
        let last_reply = self.main.as_ref().and_then(|main| main.dialogue.last_reply());
        if last_reply.is_some_and(|at| now.since(at) <= REPLY_AGE_MAX) {
            return Ok(());
        }
        let broken = |broken| match broken {
            Broken::Ended => "the connection ended".to_owned(),
            Broken::Garbage(what) => what,
            Broken::Rejected(_) => "the server refuses all clients".to_owned(),
        };
        let is_new = self.main.is_none();
        if is_new {
            let opened = connect(self.addr.clone(), self.probe_context.resolver.clone()).await;
            let mut connection = opened.map_err(|error| match error {
                ConnectError::Refused => "connection refused".to_owned(),
                ConnectError::Local(why)
                | ConnectError::Unreachable(why)
                | ConnectError::Unresolved(why) => why,
            })?;
            connection.dialogue.report_to(self.probe_context.unannounced.of(&self.addr));
            connection.greet(&self.addr, &self.login, 0, now).await.map_err(broken)?;
            self.main = Some(connection);
        } else if let Some(main) = &mut self.main {
            main.send_probe(0, now).await.map_err(broken)?;
        }
        while let Some(main) = &mut self.main {
            let frame = main.receive().await.map_err(broken)?;
            let mut taken = main
                .dialogue
                .handle_reply(frame, self.probe_context.clock.now())
                .map_err(broken)?;
            let asked_here = matches!(taken, ReplyMeaning::Probe(0, _));
            if is_new && let ReplyMeaning::Probe(0, first) = &mut taken {
                self.name_check.admit(&self.addr, &main.dialogue, &self.probe_context)?;
                main.mark(first, self.probe_context.clock.now()).await.map_err(broken)?;
            }
            answered.push(taken);
            if asked_here {
                return if is_new { main.set_client_name().await.map_err(broken) } else { Ok(()) };
            }
        }
        Err("the connection ended".to_owned())
    }
}
