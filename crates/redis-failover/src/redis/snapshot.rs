//! Tells a LedisDB server to make a new copy of all its data. Otherwise a replica gets the last copy, which may be days old.
//!
//! The reply is the copy itself. It is not read: this only waits until it begins, on a connection of its own, because
//! writing all data to disk may take long.

use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::event::CommandResult;
use tokio::task::JoinSet;

use super::context::ProbeContext;
use super::interview::{Interview, InterviewError};
use super::login::Login;
use super::order::Order;

/// How many requests may wait for one server. Each holds a connection, and makes the server write all its data.
pub(super) const RUNNING_MAX: usize = 8;

/// The running requests to one server. Dropping this ends them. Most servers never get one, and need no set.
#[derive(Debug, Default)]
pub(super) struct Snapshots(Option<JoinSet<()>>);

impl Snapshots {
    /// Starts a request, or refuses it if too many run. Earlier ones go on, because their senders wait for a result.
    pub(super) async fn start(
        &mut self,
        addr: &Addr,
        login: &Login,
        probe_context: &Arc<ProbeContext>,
        order: Order,
    ) {
        let running = self.0.get_or_insert_default();
        while running.try_join_next().is_some() {}
        if running.len() < RUNNING_MAX {
            running.spawn(make(addr.clone(), login.clone(), Arc::clone(probe_context), order));
        } else {
            let why = format!(
                "it has not answered {RUNNING_MAX} earlier requests for a copy; the command was not sent"
            );
            order.by.send_result(&probe_context.events, CommandResult::Refused(why)).await;
        }
    }
}

/// Carries out the order, and reports the result to its sender.
async fn make(addr: Addr, login: Login, probe_context: Arc<ProbeContext>, order: Order) {
    let deadline = probe_context.clock.instant(order.deadline);
    let made =
        tokio::time::timeout_at(deadline, request_snapshot(&addr, &login, &probe_context, &order))
            .await;
    let late = || CommandResult::Unknown("no reply came before the deadline".to_owned());
    order.by.send_result(&probe_context.events, made.unwrap_or_else(|_| late())).await;
}

async fn request_snapshot(
    addr: &Addr,
    login: &Login,
    probe_context: &ProbeContext,
    order: &Order,
) -> CommandResult {
    let begun = Interview::begin(addr, login, &probe_context.resolver, probe_context.clock).await;
    let mut interview = match begun {
        Ok(interview) => interview,
        Err(error) => {
            let why = describe(error);
            return CommandResult::Refused(format!("{why}; the command was not sent"));
        }
    };
    let command = interview.server().and_then(|server| server.commands.snapshot());
    let (Some(command), Some(facts)) = (command, interview.facts.take()) else {
        return CommandResult::Refused("it has no command to make a copy".to_owned());
    };
    if !order.by.allows(&probe_context.broker, order.token) {
        let why = "the leader that decided it no longer leads, or its lease has expired";
        return CommandResult::NotSent(why.to_owned());
    }
    match interview.start_long_command(command).await {
        Ok(None) => CommandResult::Done { facts: Box::new(facts), warnings: Vec::new() },
        Ok(Some(refusal)) => CommandResult::Refused(refusal),
        Err(error) => CommandResult::Unknown(describe(error)),
    }
}

fn describe(error: InterviewError) -> String {
    match error {
        InterviewError::Refused => "connection refused".to_owned(),
        InterviewError::Unreachable(why)
        | InterviewError::Rejected(why)
        | InterviewError::Broken(why)
        | InterviewError::Local(why) => why,
    }
}
