//! Finds the place of the dump that a restarted master has loaded among the histories of its group.

use std::time::Duration;

use crate::instance::{Facts, ReplicationId};
use crate::knowledge::See;
use crate::knowledge::lineage::{extent_in, history_age};
use crate::record::Status;
use crate::time::Time;
use crate::watch::Watch;

/// For how long a master is replaced because its dump is old or may be, whatever was written to it since.
const DUMP_DOUBT: Duration = Duration::from_secs(5);

impl See<'_> {
    /// Whether the restarted master continued the history of an instance. If it restarted as a replica, it is still on that
    /// history.
    pub(super) fn is_one_history(&self, master: &Facts, other: &Facts) -> bool {
        self.record.is_on_newest_history(other)
            && loaded_history(master) == self.record.lineage.first()
    }

    /// Whether an instance is further along the group's histories than the point from which the restarted master continued.
    /// A server reads the file that it finds, which may be of a history that ended several masters ago.
    /// `watch`: that of the instance, if this node has read it itself.
    pub(super) fn is_ahead(&self, restarted: &Watch, other: &Facts, watch: Option<&Watch>) -> bool {
        let Some(master) = restarted.facts() else { return false };
        let lineage: Vec<&ReplicationId> = self.record.lineage.iter().collect();
        let ids = [&other.replication_id, &other.second_replication_id];
        let is_masters = |id| Some(id) == master.replication_id.as_ref();
        if master.is_master() && ids.into_iter().flatten().any(is_masters) {
            // Its data are a copy of the restarted master's.
            return false;
        }
        let Some(origin) = loaded_history(master) else {
            let heard_at = watch.and_then(Watch::process_heard_master);
            return self.doubts_undated_dump(restarted)
                && self.has_newest_data(other)
                && heard_at.is_some_and(|at| self.is_just_before_start(restarted, at));
        };
        // A history that continues another one counts on from its end, whether or not that end was ever read.
        if ids.into_iter().flatten().any(|id| id == origin) {
            return extent_in(&lineage, other) > master.offset;
        }
        let is_newer = match lineage.iter().position(|id| *id == origin) {
            Some(began) => history_age(&lineage, other) < began,
            None => {
                let heard_at = watch.and_then(Watch::heard_master);
                self.has_newest_data(other)
                    && self.unknown_dump_is_older(restarted, other.offset, heard_at)
            }
        };
        is_newer && other.replication_id.is_some() && !self.has_outgrown(restarted, master, other)
    }

    /// Whether more was written to the master since its restart than an instance has beyond its dump. A pause of the group can
    /// delay the verdict for that long, and so can a partition.
    fn has_outgrown(&self, restarted: &Watch, master: &Facts, other: &Facts) -> bool {
        let Some(loaded) = master.second_offset.filter(|_| master.is_master()) else {
            return false;
        };
        // A history that does not continue the dump's has counted from zero.
        let lacks = other.offset.checked_sub(loaded).unwrap_or(other.offset);
        self.now >= restarted.process_may_serve_since() + DUMP_DOUBT
            && master.offset.saturating_sub(loaded) > lacks
    }

    /// Whether the master has just started from a dump whose age it does not report. Redis before 7 never does. After a
    /// crash such a dump lacks minutes of writes. A restart in a paused group is taken as planned, with a complete dump.
    pub(in crate::knowledge) fn doubts_undated_dump(&self, restarted: &Watch) -> bool {
        let is_undated = |facts: &Facts| {
            facts.flavor.manners().finds_common
                && facts.log_is_empty
                && loaded_history(facts).is_none()
        };
        let ran_until = restarted.previous_position().map(|before| before.read_at);
        let is_planned =
            self.record.status != Status::Active || self.reign.resumed_at() > ran_until;
        restarted.facts().is_some_and(is_undated)
            && !is_planned
            && self.now < restarted.process_since() + DUMP_DOUBT
    }

    fn has_newest_data(&self, facts: &Facts) -> bool {
        self.record.is_on_newest_history(facts) || self.record.awaits_master_without_id(facts)
    }

    fn is_just_before_start(&self, restarted: &Watch, at: Time) -> bool {
        restarted.process_since().since(at) <= self.policy.max_link_down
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
        offset > facts.offset || alive_at.is_some_and(|at| self.is_just_before_start(master, at))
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
