//! How nodes agree: one contract for all brokers.
//!
//! A broker says who leads and who votes, commits proposals under a fencing token, and checks that token right
//! before a server is changed. It stores the record of the core and decides nothing about it.

pub(crate) mod external;
mod member;
pub(crate) mod raft;
mod repeated_message;

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, ProposalId};
use failover_core::node::{Leadership, NodeId, Token};
use failover_core::record::Change;

use self::external::ExternalBroker;
pub(crate) use self::member::{MemberRole, MemberView, NotChanged};
use self::raft::RaftBroker;

/// The broker in use. A clone is the same one.
#[derive(Clone, Debug)]
pub(crate) enum Broker {
    /// A single node: its proposals are committed at once, and forgotten when it ends.
    Solo {
        /// The one member.
        node: NodeId,
    },
    /// The built-in Raft, for several nodes or for one that keeps its record.
    Raft(RaftBroker),
    /// An etcd or a ZooKeeper, for several nodes.
    External(ExternalBroker),
}

/// Why a broker no longer works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It was stopped.
    Stopped,
    /// It failed, with the reason as a sentence.
    Failed(String),
}

/// The only term of a single node.
pub(crate) const SOLO_TOKEN: Token = Token(1);

impl Broker {
    /// Its name in settings and answers.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Solo { .. } => "none",
            Self::Raft(_) => "raft",
            Self::External(external) => external.name(),
        }
    }

    /// The events that the core needs before all others: who votes, and who leads.
    pub(crate) fn first_events(&self) -> Vec<Event> {
        match self {
            Self::Solo { node } => vec![
                Event::Voters(vec![node.clone()]),
                Event::Leadership(Leadership::Leader(SOLO_TOKEN)),
            ],
            // Those brokers send them with their other events.
            Self::Raft(_) | Self::External(_) => Vec::new(),
        }
    }

    /// Proposes changes. The result comes as an event, and is returned at once if no other node has to agree.
    pub(crate) fn propose(
        &mut self,
        id: ProposalId,
        token: Token,
        changes: Vec<Change>,
    ) -> Option<Event> {
        match self {
            Self::Solo { .. } if token == SOLO_TOKEN => {
                Some(Event::Committed { id: Some(id), changes })
            }
            Self::Solo { .. } => Some(Event::NotCommitted {
                id,
                why: "it was decided in a term that has ended".to_owned(),
            }),
            Self::Raft(raft) => raft.propose(id, token, changes),
            Self::External(external) => external.propose(id, token, changes),
        }
    }

    /// The index of the newest log entry on this node. Everything that this node committed is at or before it.
    pub(crate) fn log_index(&self) -> u64 {
        match self {
            Self::Solo { .. } => 0,
            Self::Raft(raft) => raft.log_index(),
            Self::External(external) => external.log_index(),
        }
    }

    /// Waits until this node has applied the log up to an entry and sent the events for it.
    pub(crate) async fn wait_applied(&self, index: u64) {
        match self {
            Self::Solo { .. } => {}
            Self::Raft(raft) => raft.wait_applied(index).await,
            Self::External(external) => external.wait_applied(index).await,
        }
    }

    /// The maximum age of what this node shows; `None` if it has received nothing yet.
    pub(crate) fn age(&self) -> Option<Duration> {
        match self {
            Self::Solo { .. } => Some(Duration::ZERO),
            Self::Raft(raft) => raft.age(),
            Self::External(external) => external.age(),
        }
    }

    /// Why this node cannot work as a member, or what is wrong with etcd or ZooKeeper: a sentence.
    pub(crate) fn problem(&self) -> Option<String> {
        match self {
            Self::Solo { .. } => None,
            Self::Raft(raft) => raft.problem(),
            Self::External(external) => external.problem(),
        }
    }

    /// Whether a command that was decided under this token may be sent now. Checked right before each write to a
    /// server.
    pub(crate) fn allows(&self, token: Token) -> bool {
        match self {
            Self::Solo { .. } => token == SOLO_TOKEN,
            Self::Raft(raft) => raft.allows(token),
            Self::External(external) => external.allows(token),
        }
    }

    /// Whether this node may send a command on behalf of the leader with this token.
    pub(crate) fn allows_relayed_command(&self, token: Token) -> bool {
        match self {
            Self::Solo { .. } => false,
            Self::Raft(raft) => raft.follows(token),
            Self::External(external) => external.follows(token),
        }
    }

    /// Asks etcd or ZooKeeper who leads; other brokers do nothing. Called before a command is sent on behalf of a
    /// leader.
    pub(crate) async fn confirm_leader(&self) {
        match self {
            Self::Solo { .. } | Self::Raft(_) => {}
            Self::External(external) => external.confirm_leader().await,
        }
    }

    /// Ends the leadership with this token, so that the nodes choose again.
    pub(crate) fn give_way(&self, token: Token) {
        match self {
            Self::Solo { .. } => {}
            Self::Raft(raft) => raft.give_way(token),
            Self::External(external) => external.give_way(token),
        }
    }

    /// The newest fencing token that this node knows; `None` if the broker has no terms.
    pub(crate) fn term(&self) -> Option<u64> {
        match self {
            Self::Solo { .. } => None,
            Self::Raft(raft) => raft.term(),
            Self::External(external) => external.term(),
        }
    }

    /// The leader, which may be this node, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self {
            Self::Solo { node } => Some(node.clone()),
            Self::Raft(raft) => raft.leader_addr().map(|addr| NodeId::new(&addr.to_string())),
            Self::External(external) => external.leader(),
        }
    }

    /// The address of another node for calls; `None` if it is unknown or the node is not running.
    pub(crate) fn address_of(&self, node: &NodeId) -> Option<Addr> {
        match self {
            Self::Solo { .. } => None,
            // A Raft node is named by its address.
            Self::Raft(_) => node.to_string().parse().ok(),
            Self::External(external) => external.address_of(node),
        }
    }

    /// All members of the cluster.
    pub(crate) fn members(&self) -> Vec<MemberView> {
        match self {
            Self::Solo { .. } => Vec::new(),
            Self::Raft(raft) => raft.members(),
            Self::External(external) => external.members(),
        }
    }

    /// Adds a member, in the place of another one if that is named.
    ///
    /// # Errors
    /// If the member was not added, or the outcome is unknown.
    pub(crate) async fn add(&self, addr: &Addr, replaces: Option<&Addr>) -> Result<(), NotChanged> {
        match self {
            Self::Solo { .. } => Err(NotChanged::alone()),
            Self::Raft(raft) => raft.add(addr, replaces).await,
            Self::External(external) => external.add(addr, replaces).await,
        }
    }

    /// Removes a member.
    ///
    /// # Errors
    /// If the member was not removed, or the outcome is unknown.
    pub(crate) async fn remove(&self, addr: &Addr) -> Result<(), NotChanged> {
        match self {
            Self::Solo { .. } => Err(NotChanged::alone()),
            Self::Raft(raft) => raft.remove(addr).await,
            Self::External(external) => external.remove(addr).await,
        }
    }

    /// Completes when the broker no longer works.
    pub(crate) async fn ended(&self) -> Ended {
        let mut ended = match self {
            // A single node works as long as its process.
            Self::Solo { .. } => return std::future::pending().await,
            Self::Raft(raft) => raft.ended(),
            Self::External(external) => external.ended(),
        };
        match ended.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(end)) => end.clone(),
            Ok(None) | Err(_) => Ended::Stopped,
        }
    }

    /// Stops the broker and gives up the leadership, so that another node can lead at once.
    pub(crate) async fn stop(&self) {
        match self {
            Self::Solo { .. } => {}
            Self::Raft(raft) => raft.stop().await,
            Self::External(external) => external.stop().await,
        }
    }
}
