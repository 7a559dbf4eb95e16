//! The master or the replicas that a server had last, while it has nothing in common with the group.
//!
//! Such a server may be a stranger, or an old master that has loaded an append-only file. Its partners tell the two apart, but it
//! can lose them: it is promoted, or its replica restarts. So they are remembered for [`super::strangers`].

use std::sync::Arc;

use crate::addr::Addr;
use crate::instance::{Facts, ReplicationId};

/// The last partners of one server.
#[derive(Debug, Default)]
pub(super) struct Partners {
    addrs: Vec<Addr>,
    run_id: Option<Arc<str>>,
    history: Option<ReplicationId>,
}

impl Partners {
    /// Takes in a reading, which may be of another server than the last one.
    pub(super) fn update(&mut self, facts: &Facts) {
        let addrs = facts.follows().map_or(facts.replicas(), std::slice::from_ref);
        if !addrs.is_empty() || !self.is_same_server(facts) {
            addrs.clone_into(&mut self.addrs);
        }
        (self.run_id, self.history) = (facts.run_id.clone(), facts.replication_id.clone());
    }

    /// The partners, if these facts are of the same server.
    pub(super) fn of(&self, facts: &Facts) -> &[Addr] {
        if self.is_same_server(facts) { &self.addrs } else { &[] }
    }

    /// Whether these facts are of the same process, or of one that has loaded its dump.
    fn is_same_server(&self, facts: &Facts) -> bool {
        let histories = [&facts.replication_id, &facts.second_replication_id];
        facts.run_id == self.run_id || histories.contains(&&self.history)
    }
}
