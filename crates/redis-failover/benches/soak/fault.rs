//! Faults of servers, nodes and the network between them.

use std::fmt;
use std::time::Duration;

use super::{NODES, Soak};
use crate::common::Server;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fault {
    /// A server is killed, and a supervisor may restart it at once. Server 0 is the initial master.
    Killed {
        server: usize,
        again_after_ms: Option<u64>,
    },
    Stopped {
        server: usize,
    },
    ServerCutOff {
        server: usize,
    },
    NodeKilled {
        node: usize,
    },
    NodeCutOff {
        node: usize,
    },
    /// An operator requests a switchover.
    Switched,
}

impl Fault {
    /// Draws a fault. Returns `None` if it conflicts with another fault, or targets an unknown
    /// master.
    pub(crate) fn make(soak: &mut Soak, others: &[Self]) -> Option<Self> {
        let servers = soak.group.servers().count();
        // Prefer the master, because its faults matter most.
        let master = soak.cluster.find_leader().and_then(|node| soak.cluster.masters(node).pop());
        let master = soak.group.servers().position(|server| Some(server.addr()) == master);
        let server = match soak.random.bool() {
            true => master?,
            false => soak.random.usize(..servers),
        };
        let node = soak.random.usize(..NODES);
        let fault = match soak.random.u8(..12) {
            0..=2 => Self::Killed { server, again_after_ms: None },
            3 | 4 => Self::Killed { server, again_after_ms: Some(soak.random.u64(..300)) },
            5 | 6 => Self::Stopped { server },
            7 | 8 => Self::ServerCutOff { server },
            9 => Self::NodeKilled { node },
            10 => Self::NodeCutOff { node },
            _ => Self::Switched,
        };
        let is_struck = |other: &Self| {
            other.server().is_some() && other.server() == fault.server()
                || other.node().is_some() && fault.node().is_some()
        };
        if others.iter().any(is_struck) {
            return None;
        }
        fault.strike(soak);
        Some(fault)
    }

    /// The server that it strikes.
    pub(crate) fn server(&self) -> Option<usize> {
        match self {
            Self::Killed { server, .. }
            | Self::Stopped { server }
            | Self::ServerCutOff { server } => Some(*server),
            Self::NodeKilled { .. } | Self::NodeCutOff { .. } | Self::Switched => None,
        }
    }

    fn node(&self) -> Option<usize> {
        match self {
            Self::NodeKilled { node } | Self::NodeCutOff { node } => Some(*node),
            Self::Killed { .. }
            | Self::Stopped { .. }
            | Self::ServerCutOff { .. }
            | Self::Switched => None,
        }
    }

    fn strike(&self, soak: &mut Soak) {
        match *self {
            Self::Killed { server, again_after_ms } => {
                let server = at(soak, server);
                server.kill9();
                if let Some(ms) = again_after_ms {
                    std::thread::sleep(Duration::from_millis(ms));
                    server.restart();
                }
            }
            Self::Stopped { server } => {
                at(soak, server).stop();
            }
            Self::ServerCutOff { server } => cut(soak, NODES + server, true),
            Self::NodeKilled { node } => {
                soak.cluster.kill9(node);
                soak.tell_client();
            }
            Self::NodeCutOff { node } => cut(soak, node, true),
            Self::Switched => {
                let path = format!("/v1/groups/{}/switchover", soak.name);
                if let Some(node) = soak.cluster.find_leader() {
                    // The request may be refused if another change is in progress.
                    soak.cluster.node(node).post(&path, "");
                }
            }
        }
    }

    pub(crate) fn end(self, soak: &mut Soak) {
        match self {
            Self::Killed { server, again_after_ms: None } => at(soak, server).restart(),
            Self::Killed { .. } | Self::Switched => {}
            Self::Stopped { server } => {
                at(soak, server).cont();
            }
            Self::ServerCutOff { server } => cut(soak, NODES + server, false),
            Self::NodeKilled { node } => soak.cluster.start(node),
            Self::NodeCutOff { node } => cut(soak, node, false),
        }
    }
}

fn at(soak: &mut Soak, server: usize) -> &mut Server {
    soak.group.servers_mut().nth(server).expect("it was counted")
}

/// Cuts one host off from all others, or reconnects it. The client and this program can still reach
/// it.
fn cut(soak: &Soak, host: usize, cuts: bool) {
    let this = soak.network.host(host);
    for (_, other) in soak.network.hosts().iter().enumerate().filter(|(number, _)| *number != host)
    {
        match cuts {
            true => soak.network.cut(this, other),
            false => soak.network.heal(this, other),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed { server, again_after_ms: Some(ms) } => {
                write!(f, "server {server} is killed and started again after {ms} ms")
            }
            Self::Killed { server, .. } => write!(f, "server {server} is killed"),
            Self::Stopped { server } => write!(f, "server {server} hangs"),
            Self::ServerCutOff { server } => write!(f, "server {server} is cut off"),
            Self::NodeKilled { node } => write!(f, "node {node} is killed"),
            Self::NodeCutOff { node } => write!(f, "node {node} is cut off"),
            Self::Switched => write!(f, "a switchover is asked for"),
        }
    }
}
