//! Finds the place of the dump that a restarted master has loaded among the histories of its group.

use crate::instance::{Facts, ReplicationId};
use crate::knowledge::See;
use crate::knowledge::lineage::{extent_in, history_age};
use crate::time::Time;
use crate::watch::Watch;

impl See<'_> {
    /// Whether the restarted master continued the history of an instance. If it restarted as a replica, it is still on that
    /// history.
    pub(super) fn is_one_history(&self, master: &Facts, other: &Facts) -> bool {
        let newest = self.record.lineage.first();
        newest.is_some()
            && loaded_history(master) == newest
            && other.replication_id.as_ref() == newest
    }

    /// Whether an instance is further along the group's histories than the point from which the restarted master continued.
    /// A server reads the file that it finds, which may be of a history that ended several masters ago.
    /// `heard_at`: when the instance last heard from its master, if this node knows.
    pub(super) fn is_ahead(
        &self,
        restarted: &Watch,
        other: &Facts,
        heard_at: Option<Time>,
    ) -> bool {
        let Some(master) = restarted.facts() else { return false };
        let Some(origin) = loaded_history(master) else { return false };
        let lineage: Vec<&ReplicationId> = self.record.lineage.iter().collect();
        let ids = [&other.replication_id, &other.second_replication_id];
        if master.is_master() && ids.contains(&&master.replication_id) {
            // Its data are a copy of the restarted master's.
            return false;
        }
        // A history that continues another one counts on from its end, whether or not that end was ever read.
        if ids.into_iter().flatten().any(|id| id == origin) {
            return extent_in(&lineage, other) > master.offset;
        }
        let is_newer = match lineage.iter().position(|id| *id == origin) {
            Some(began) => history_age(&lineage, other) < began,
            None => {
                other.replication_id.as_ref() == self.record.lineage.first()
                    && self.unknown_dump_is_older(restarted, other.offset, heard_at)
            }
        };
        is_newer && other.replication_id.is_some()
    }

    /// Whether a dump of a history that is not in the record is older than the newest history, which reached `offset` and was
    /// still being written at `alive_at`.
    ///
    /// Usually it is: the record keeps only a few histories, and a server that saves nothing keeps the dump of its last full
    /// copy. But the master may also have begun that history while no node was watching, which takes time and adds to its offset.
    pub(super) fn unknown_dump_is_older(
        &self,
        master: &Watch,
        offset: u64,
        alive_at: Option<Time>,
    ) -> bool {
        // A server that starts as a replica invents a history if it has loaded none, and still names it after a promotion.
        let is_of_dump = |facts: &&Facts| {
            facts.is_master() && master.began_as_master() && facts.second_offset != Some(0)
        };
        let Some(facts) = master.facts().filter(is_of_dump) else { return false };
        if master
            .previous_position()
            .is_some_and(|before| before.history.as_ref() == loaded_history(facts))
        {
            return false;
        }
        let is_recent = |at| master.process_since().since(at) <= self.policy.max_link_down;
        offset > facts.offset || alive_at.is_some_and(is_recent)
    }
}

/// The history of the data that a restarted master loaded, if its file named one. If it restarted as a replica, it is still
/// on that history.
pub(super) fn loaded_history(master: &Facts) -> Option<&ReplicationId> {
    match master.is_master() {
        true => master.second_replication_id.as_ref(),
        false => master.replication_id.as_ref(),
    }
}
