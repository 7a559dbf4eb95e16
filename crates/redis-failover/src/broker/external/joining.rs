//! The warning of a node that joins a cluster with other groups. Two installations with the same path in a store are
//! one cluster, and neither has a majority when the other one is stopped.

use failover_core::addr::Addr;
use failover_core::node::{GroupName, NodeId};
use failover_core::record::Record;

use super::ExternalBroker;

/// Maximum number of groups in the message.
const NAMED_MAX: usize = 3;

impl ExternalBroker {
    /// Logs which cluster this node joins, unless it is the first member.
    pub(super) fn log_joined_cluster(&self, record: &Record) {
        let settings = &self.0.settings;
        let others: Vec<String> =
            self.cluster_state().voters().iter().map(NodeId::to_string).collect();
        if others.is_empty() {
            return;
        }
        let others = others.join(", ");
        let (setting, root) = settings.place.root();
        match unrelated_groups(record, &settings.masters) {
            None => tracing::info!(
                "this node joins the cluster of {others}, because {setting} is {root} there too"
            ),
            Some(groups) => tracing::warn!(
                "this node joins the cluster of {others}, because {setting} is {root} there too. That cluster monitors {groups}, \
                 and none of the masters that are configured here. From now on it needs this node for its majority. If this \
                 is another installation, stop this node, call DELETE /v1/cluster/members/{} on {others}, and choose another \
                 {setting} here",
                settings.own_node.node
            ),
        }
    }
}

/// The monitored groups as text, if there are any and none of them has one of these masters.
fn unrelated_groups(record: &Record, masters: &[Addr]) -> Option<String> {
    let is_known = |addr: &Addr| {
        record
            .entries()
            .any(|(_, entry)| entry.master == *addr || entry.instances.contains_key(addr))
    };
    if masters.is_empty() || record.is_empty() || masters.iter().any(is_known) {
        return None;
    }
    let names = record.entries().map(|(name, _)| name);
    let named: Vec<&str> = names.take(NAMED_MAX).map(GroupName::as_str).collect();
    let more = match record.len() - named.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!("{}{more}", named.join(", ")))
}
