//! The log lines about the nodes of a cluster.

use failover_core::event::Event;
use failover_core::node::{Leadership, NodeId};

/// Logs who leads and who votes. `before` is the leadership until this event.
pub(super) fn log_cluster_event(event: &Event, before: &Leadership) {
    let list =
        |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if let Event::Leadership(leadership) = event {
        match leadership {
            Leadership::Leader(token) => {
                tracing::info!("this node leads the cluster in term {}", token.0);
            }
            Leadership::Follower { leader } => tracing::info!("{leader} leads the cluster"),
            Leadership::None => {
                tracing::warn!("no leader is known; no node acts until there is one");
            }
        }
    } else if let Event::Voters(voters) = event {
        tracing::info!("the cluster's voters are {}", list(voters));
    } else if let Event::Absent(absent) = event {
        if !absent.is_empty() {
            tracing::warn!(
                "not running or not reachable: {}; if too few nodes are left to agree, a dead master is not replaced",
                list(absent)
            );
        } else if before.token().is_some() {
            // A node that stops leading reports nobody as missing, because it no longer knows.
            tracing::info!("all nodes of the cluster are running");
        }
    }
}
