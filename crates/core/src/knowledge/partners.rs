//! The unknown master or replicas of a server that has nothing in common with the group.
//!
//! Such a server may be a stranger, or an old master that has loaded an append-only file. Its partners tell the two apart, but that
//! sign can pass: it is promoted, its replica restarts, or an outdated replica of the group connects to it. So they are remembered
//! for [`super::strangers`].

use std::sync::Arc;

use crate::addr::Addr;
use crate::instance::{Facts, ReplicationId};
use crate::record::GroupEntry;

/// The partners that one server had when the group last knew none of them.
#[derive(Debug, Default)]
pub(super) struct Partners {
    addrs: Vec<Addr>,
    run_id: Option<Arc<str>>,
    history: Option<ReplicationId>,
}

impl Partners {
    /// Takes in a reading, which may be of another server than the last one.
    pub(super) fn update(&mut self, entry: &GroupEntry, facts: &Facts) {
        let addrs = facts.follows().map_or(facts.replicas(), std::slice::from_ref);
        if first_if_all_unknown(entry, addrs).is_some() {
            addrs.clone_into(&mut self.addrs);
        } else if self.unknown(entry, facts).is_none() {
            // A member may leave that address again, and the record keeps no trace of it.
            self.addrs.clear();
        }
        (self.run_id, self.history) = (facts.run_id.clone(), facts.replication_id.clone());
    }

    /// One of the partners of the server with these facts, unless the group has learned since that it or one of them is a member.
    pub(super) fn unknown(&self, entry: &GroupEntry, facts: &Facts) -> Option<&Addr> {
        first_if_all_unknown(entry, &self.addrs)
            .filter(|_| self.is_same_server(facts) && entry.is_unrelated(facts))
    }

    /// Whether these facts are of the same process, or of one that has loaded its dump.
    fn is_same_server(&self, facts: &Facts) -> bool {
        let histories = [&facts.replication_id, &facts.second_replication_id];
        facts.run_id == self.run_id || histories.contains(&&self.history)
    }
}

fn first_if_all_unknown<'a>(entry: &GroupEntry, addrs: &'a [Addr]) -> Option<&'a Addr> {
    addrs.first().filter(|_| addrs.iter().all(|addr| entry.instance_called(addr).is_none()))
}
