//! Calls between nodes, beside those of their broker: what a node sees of a group, suspicions, forwarded requests, and
//! commands to a server that the leader cannot reach.
//!
//! Each call runs in a task of its own, and its result becomes an event, so that the loop never waits.
//! `cluster::NodeListener` answers the calls of other nodes.

use std::sync::Arc;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{
    Answer, CommandId, CommandResult, Event, RefusalCode, Request, Testimony,
};
use failover_core::node::{GroupName, NodeId, Token};
use failover_core::time::Time;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::broker::Broker;
use crate::clock::Clock;
use crate::events::Events;
use crate::http_addr::HttpAddr;
use crate::peers::{CallError, Lane, Peers};
use crate::requests::extra_timeout;

/// Maximum number of questions from other nodes that wait for the loop. Further ones are refused.
const INBOX_MAX: usize = 1024;
/// Maximum time to wait for what another node sees. The core asks again sooner, but a distant or busy node is late every time.
pub(crate) const SIGHT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of groups in one question or hint, so that the answer fits into a frame and comes in time.
const GROUPS_AT_ONCE_MAX: usize = 64;
/// Maximum time to wait for the leader when a request is forwarded.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time until this node has what the leader committed for a forwarded request.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// A call from another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// What do you see of these groups?
    Sight {
        /// The token of the leader that asks.
        token: Token,
        /// The groups.
        groups: Vec<GroupName>,
    },
    /// The sender suspects that the masters of these groups are down.
    Hint(Vec<GroupName>),
    /// A request that the sender received, for the leader.
    Request(Request),
    /// The leader cannot reach this server: send it this command.
    Command {
        /// The group, which has the login.
        group: GroupName,
        /// The server.
        addr: Addr,
        /// The process that the command is for, if it is known.
        #[serde(default)]
        run_id: Option<Arc<str>>,
        /// The command.
        command: Command,
        /// The token under which it was decided.
        token: Token,
        /// Maximum time for the command in milliseconds.
        limit_ms: u64,
    },
    /// Asks for the [`NodeStatus`].
    Status,
    /// A change of the members that the sender was asked for, for the leader.
    Change(MemberChange),
}

/// The answer to an [`Ask`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// What this node sees of each group that it knows.
    Sights(Vec<(GroupName, Testimony)>),
    /// The hint was received.
    Noted,
    /// The result of a request, and the log index that a node must have applied to show it.
    Answered(Answer, u64),
    /// The result of a command.
    Commanded(CommandResult),
    /// The state of the node.
    Status(NodeStatus),
    /// The result of a change of the members.
    Changed(Result<(), (RefusalCode, String)>),
    /// Nothing was done, for this reason.
    Refused(String),
}

/// The state that a member reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    /// The address of its HTTP API.
    pub(crate) http: Option<Addr>,
    /// Whether its HTTP API uses TLS. Older releases do not send this, and do not use it.
    #[serde(default)]
    pub(crate) https: bool,
    /// The address for Sentinel clients. Older releases do not send this.
    #[serde(default)]
    pub(crate) sentinel: Option<Addr>,
    /// The index of its newest log entry.
    pub(crate) log_index: u64,
    /// Whether it keeps everything that requests put into the record: settings that were changed at run time, and that another
    /// program acts on a group. Older releases do not send this, and drop both.
    #[serde(default)]
    pub(crate) keeps_settings: bool,
    /// Whether its disk hangs, so that it takes no part in decisions. Older releases do not send this.
    #[serde(default)]
    pub(crate) disk_hangs: bool,
}

impl NodeStatus {
    pub(crate) fn http(&self) -> Option<HttpAddr> {
        self.http.clone().map(|addr| HttpAddr { addr, is_tls: self.https })
    }
}

/// A change of the members.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MemberChange {
    /// Add this node, in the place of a member if one is named.
    Add(Addr, Option<Addr>),
    /// Remove this member.
    Remove(Addr),
}

/// A question of another node that only the loop can answer.
#[derive(Debug)]
pub(crate) enum Inbound {
    /// What does this node see of these groups?
    Sight(Vec<GroupName>, oneshot::Sender<Vec<(GroupName, Testimony)>>),
    /// A follower suspects that the masters of these groups are down.
    Hint(Vec<GroupName>),
    /// Answered when the loop has handled everything that the broker sent before.
    CaughtUp(oneshot::Sender<()>),
    /// A command for a server, on behalf of the leader.
    Command {
        group: GroupName,
        addr: Addr,
        run_id: Option<Arc<str>>,
        command: Command,
        token: Token,
        deadline: Time,
        reply: oneshot::Sender<CommandResult>,
    },
}

/// Calls other nodes.
#[derive(Clone, Debug)]
pub(crate) struct NodeCalls {
    peers: Peers,
    clock: Clock,
    events: Events,
    broker: Broker,
    inbox: mpsc::Sender<Inbound>,
}

impl NodeCalls {
    pub(crate) fn new(
        peers: Peers,
        clock: Clock,
        events: Events,
        broker: Broker,
        inbox: mpsc::Sender<Inbound>,
    ) -> Self {
        Self { peers, clock, events, broker, inbox }
    }

    /// Connects to other nodes in advance, so that the first question about a dead master does not have to wait for a
    /// connection.
    pub(crate) fn preconnect<'a>(&self, nodes: impl Iterator<Item = &'a NodeId>) {
        for node in nodes {
            let (this, node) = (self.clone(), node.clone());
            tokio::spawn(async move {
                // If the node is not running, `cluster` calls it again soon.
                let _ = this.call(&node, &Ask::Status, SIGHT_TIMEOUT).await;
            });
        }
    }

    /// Asks a node what it sees. The answers come as events; without an answer there are none.
    pub(crate) fn ask_sight(&self, node: &NodeId, token: Token, groups: &[GroupName]) {
        for some in groups.chunks(GROUPS_AT_ONCE_MAX) {
            self.ask_sight_once(node.clone(), token, some.to_vec());
        }
    }

    fn ask_sight_once(&self, node: NodeId, token: Token, groups: Vec<GroupName>) {
        let this = self.clone();
        tokio::spawn(async move {
            let asked_at = this.clock.now();
            let ask = Ask::Sight { token, groups };
            let Ok(Reply::Sights(sights)) = this.call(&node, &ask, SIGHT_TIMEOUT).await else {
                return;
            };
            for (group, testimony) in sights {
                let node = node.clone();
                let event = Event::Testified {
                    node,
                    token,
                    group,
                    asked_at,
                    testimony: Box::new(testimony),
                };
                this.events.send(event).await;
            }
        });
    }

    /// Tells the leader about suspicions. If a hint is lost, the leader notices the failure itself.
    pub(crate) fn hint(&self, leader: &NodeId, groups: &[GroupName]) {
        for some in groups.chunks(GROUPS_AT_ONCE_MAX) {
            let (this, leader, hint) = (self.clone(), leader.clone(), Ask::Hint(some.to_vec()));
            tokio::spawn(async move {
                let _ = this.call(&leader, &hint, SIGHT_TIMEOUT).await;
            });
        }
    }

    /// Asks another node to send a command to a server. The result comes as an event.
    pub(crate) fn command(
        &self,
        via: NodeId,
        (group, id): (GroupName, CommandId),
        (addr, run_id, command): (Addr, Option<Arc<str>>, Command),
        token: Token,
        deadline: Time,
    ) {
        let this = self.clone();
        tokio::spawn(async move {
            let sent_at = this.clock.now();
            let limit = deadline.since(sent_at);
            let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
            let group_name = group.clone();
            let ask = Ask::Command { group: group_name, addr, run_id, command, token, limit_ms };
            let result = match this.call(&via, &ask, limit).await {
                Ok(Reply::Commanded(CommandResult::Done { mut facts, warnings })) => {
                    // The clock of the other node cannot be compared with this one. The facts are newer than the
                    // question.
                    facts.asked_at = sent_at;
                    CommandResult::Done { facts, warnings }
                }
                Ok(Reply::Commanded(result)) => result,
                Ok(Reply::Refused(why)) | Err(CallError::NotSent(why)) => {
                    CommandResult::NotSent(format!("{via} was asked to send the command: {why}"))
                }
                Ok(
                    Reply::Sights(_)
                    | Reply::Noted
                    | Reply::Answered(..)
                    | Reply::Status(_)
                    | Reply::Changed(_),
                ) => CommandResult::Unknown(format!("{via} sent an unexpected answer")),
                Err(CallError::Unknown(why)) => {
                    CommandResult::Unknown(format!("{via} was asked to send the command: {why}"))
                }
            };
            this.events.send(Event::Commanded { group, id, result }).await;
        });
    }

    /// Forwards a request to the leader. When it is done or conflicts with the record, this node has that record as well.
    pub(crate) fn forward(
        &self,
        leader: NodeId,
        request: Request,
        answer: oneshot::Sender<Answer>,
    ) {
        let this = self.clone();
        tokio::spawn(async move {
            let limit = FORWARD_TIMEOUT + extra_timeout(&request);
            let reply = this.call(&leader, &Ask::Request(request), limit).await;
            let end = match reply {
                Ok(Reply::Answered(end, index)) => {
                    if matches!(
                        end,
                        Answer::Done
                            | Answer::Replaced(_)
                            | Answer::Refused { code: RefusalCode::Refused, .. }
                    ) {
                        let _ = timeout(CATCH_UP_TIMEOUT, this.catch_up(index)).await;
                    }
                    end
                }
                Ok(Reply::Refused(why)) | Err(CallError::NotSent(why)) => Answer::Refused {
                    code: RefusalCode::NoLeader,
                    message: format!(
                        "the leader {leader} cannot be asked ({why}); nothing was done"
                    ),
                },
                Ok(
                    Reply::Sights(_)
                    | Reply::Noted
                    | Reply::Commanded(_)
                    | Reply::Status(_)
                    | Reply::Changed(_),
                ) => Answer::unknown(format!("the leader {leader} sent an unexpected answer")),
                Err(CallError::Unknown(why)) => Answer::unknown(format!(
                    "the leader {leader} was asked and did not answer ({why}); it may still be done: read the groups and the history"
                )),
            };
            let _ = answer.send(end);
        });
    }

    /// Waits until this node shows everything up to a log entry.
    pub(crate) async fn catch_up(&self, index: u64) {
        self.broker.wait_applied(index).await;
        let (reply, caught_up) = oneshot::channel();
        if self.inbox.send(Inbound::CaughtUp(reply)).await.is_ok() {
            let _ = caught_up.await;
        }
    }

    /// Calls another node, and waits for the answer for at most this time.
    pub(crate) async fn call(
        &self,
        node: &NodeId,
        ask: &Ask,
        limit: Duration,
    ) -> Result<Reply, CallError> {
        let addr = self.broker.address_of(node).ok_or_else(|| {
            CallError::NotSent(format!("the address of the node {node} is not known"))
        })?;
        let body = serde_json::to_vec(ask)
            .map_err(|error| CallError::NotSent(format!("it cannot be written: {error}")))?;
        let reply = self.peers.call(&addr, Lane::NodeCalls, body, limit).await?;
        serde_json::from_slice(&reply)
            .map_err(|error| CallError::Unknown(format!("its answer cannot be read: {error}")))
    }
}

/// The queue of questions from other nodes for the loop.
pub(crate) fn inbox() -> (mpsc::Sender<Inbound>, mpsc::Receiver<Inbound>) {
    mpsc::channel(INBOX_MAX)
}

#[cfg(test)]
mod tests {
    use failover_core::policy::Policy;

    use super::*;

    #[test]
    fn a_vote_is_awaited_for_as_long_as_it_would_count() {
        assert_eq!(SIGHT_TIMEOUT, Policy::default().testimony_age_max);
    }
}
