//! How the task of a server carries out an order: on a connection that has just answered, and before the deadline.

use failover_core::action::Command;
use failover_core::event::{CommandResult, Event, ProbeSeq, Probed};
use tokio::time::{Instant, sleep_until};

use super::Task;
use crate::clock::Clock;
use crate::fault;
use crate::redis::command::{ProbeReplies, REPLY_AGE_MAX, fault_before, run_command};
use crate::redis::connection::ServerConnection;
use crate::redis::dial::connect;
use crate::redis::dialogue::{Broken, ReplyMeaning};
use crate::redis::order::Order;

/// The number of a probe that the core has not asked for.
const OWN_PROBE: ProbeSeq = 0;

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
        for reply in answered {
            if let ReplyMeaning::Probe(seq, outcome) = reply {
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
        let clock = self.probe_context.clock;
        let Some(main) = &mut self.main else { return self.open_main(answered).await };
        if main.dialogue.last_reply().is_some_and(|at| clock.now().since(at) <= REPLY_AGE_MAX) {
            return Ok(());
        }
        main.send_probe(OWN_PROBE, clock.now()).await.map_err(explain)?;
        let outcome = own_answer(main, clock, answered).await.map_err(explain)?;
        answered.push(ReplyMeaning::Probe(OWN_PROBE, outcome));
        Ok(())
    }

    /// Opens a connection. It is stored last: if the deadline ends this earlier, its server is not identified.
    async fn open_main(&mut self, answered: &mut ProbeReplies) -> Result<(), String> {
        let (addr, context) = (&self.addr, &self.probe_context);
        let opened = connect(addr.clone(), context.resolver.clone()).await;
        let mut main = opened.map_err(|error| error.to_string())?;
        main.dialogue.belong_to(&self.group, addr, &context.unannounced);
        let identified = async {
            main.greet(addr, &self.login, OWN_PROBE, context.clock.now()).await.map_err(explain)?;
            let mut first =
                own_answer(&mut main, context.clock, answered).await.map_err(explain)?;
            self.name_check.admit(addr, &main.dialogue, context)?;
            main.mark(&mut first, context.clock.now()).await.map_err(explain)?;
            main.warn_if_unmarked(&self.group, addr);
            answered.push(ReplyMeaning::Probe(OWN_PROBE, first));
            main.set_client_name().await.map_err(explain)
        }
        .await;
        self.main = Some(main);
        identified
    }
}

/// Waits for the answer to [`OWN_PROBE`], and collects those before it.
async fn own_answer(
    connection: &mut ServerConnection,
    clock: Clock,
    answered: &mut ProbeReplies,
) -> Result<Probed, Broken> {
    loop {
        let frame = connection.receive().await?;
        let reply = connection.dialogue.handle_reply(frame, clock.now())?;
        if let ReplyMeaning::Probe(OWN_PROBE, outcome) = reply {
            // The core ignores this answer.
            if matches!(&outcome, Probed::Replied { facts: Some(facts), .. } if facts.keys.is_some())
            {
                connection.dialogue.repeat_key_count();
            }
            return Ok(outcome);
        }
        answered.push(reply);
    }
}

fn explain(broken: Broken) -> String {
    match broken {
        Broken::Ended => "the connection ended".to_owned(),
        Broken::Garbage(what) => what,
        Broken::Rejected(_) => "the server refuses all clients".to_owned(),
    }
}
