//! Answers calls of other nodes. Questions that only the loop can answer go through a queue with a limit.

use std::time::Duration;

use failover_core::event::{CommandResult, RefusalCode};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::MultiNodeCluster;
use crate::broker::Broker;
use crate::clock::Clock;
use crate::node_calls::{Ask, Inbound, Reply, SIGHT_TIMEOUT};
use crate::requests::Requests;

/// Answers calls of other nodes.
#[derive(Clone, Debug)]
pub(crate) struct NodeListener {
    inbox: mpsc::Sender<Inbound>,
    requests: Requests,
    clock: Clock,
    broker: Broker,
    cluster: MultiNodeCluster,
}

impl NodeListener {
    pub(crate) fn new(
        inbox: mpsc::Sender<Inbound>,
        requests: Requests,
        clock: Clock,
        broker: Broker,
        cluster: MultiNodeCluster,
    ) -> Self {
        Self { inbox, requests, clock, broker, cluster }
    }

    /// Answers one call.
    pub(crate) async fn answer(&self, ask: Ask) -> Reply {
        match ask {
            Ask::Sight { token: _, groups } => {
                let (reply, sights) = oneshot::channel();
                self.ask_loop(Inbound::Sight(groups, reply), sights, SIGHT_TIMEOUT)
                    .await
                    .map_or_else(Reply::Refused, Reply::Sights)
            }
            Ask::Hint(groups) => {
                let _ = self.inbox.try_send(Inbound::Hint(groups));
                Reply::Noted
            }
            Ask::Status => Reply::Status(self.cluster.status()),
            Ask::Change(change) => {
                let cluster = self.cluster.clone();
                // A separate task completes the change even if the caller stops waiting.
                let change = tokio::spawn(async move { cluster.change_as_leader(change).await });
                match change.await {
                    Ok(result) => {
                        Reply::Changed(result.map_err(|error| (error.code, error.message)))
                    }
                    Err(_) => Reply::Changed(Err((
                        RefusalCode::UnknownOutcome,
                        "the change was interrupted: check /v1/cluster".to_owned(),
                    ))),
                }
            }
            Ask::Request(request) => {
                let answer = self.requests.ask_as_leader(request).await;
                Reply::Answered(answer, self.broker.log_index())
            }
            Ask::Command { group, addr, run_id, command, token, limit_ms } => {
                let limit = Duration::from_millis(limit_ms);
                let deadline = self.clock.now() + limit;
                self.broker.confirm_leader().await;
                let (reply, end) = oneshot::channel();
                let order =
                    Inbound::Command { group, addr, run_id, command, token, deadline, reply };
                match self.ask_loop(order, end, limit * 2).await {
                    Ok(result) => Reply::Commanded(result),
                    Err(why) => Reply::Commanded(CommandResult::Unknown(why)),
                }
            }
        }
    }

    async fn ask_loop<T>(
        &self,
        inbound: Inbound,
        reply: oneshot::Receiver<T>,
        limit: Duration,
    ) -> Result<T, String> {
        self.inbox
            .try_send(inbound)
            .map_err(|_| "too many requests are waiting for its decision loop".to_owned())?;
        match timeout(limit, reply).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err("it is stopping".to_owned()),
            Err(_) => Err("its loop did not answer in time".to_owned()),
        }
    }
}
