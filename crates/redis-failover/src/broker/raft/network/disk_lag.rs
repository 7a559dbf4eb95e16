//! Notices that the leader's disk is far behind those of its followers.
//!
//! Nothing is committed before the leader has stored it, but heartbeats need no disk. So a leader whose disk hangs would lead
//! for ever, and decide nothing. It has to fall silent, so that the others elect another one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::time::Time;

use crate::broker::raft::lock;
use crate::broker::raft::types::{LogId, MemberId};

/// The leader may need this long for an entry, and this many times as long as a follower. If all disks are slow, an election
/// would not help, and might not succeed.
const WRITE_MAX: Duration = Duration::from_secs(1);
const SLOWER_MAX: u32 = 10;

/// For each follower, the first entry that it stored before the leader, and by when the leader should have it too. Clones
/// share their state.
#[derive(Clone, Default)]
pub(crate) struct DiskLag(Arc<Mutex<BTreeMap<MemberId, (LogId, Time)>>>);

impl DiskLag {
    /// A follower has stored an entry between these times. `written` is the last entry on the leader's disk.
    pub(super) fn record_stored(
        &self,
        member: MemberId,
        entry: LogId,
        (sent, now): (Time, Time),
        written: Option<LogId>,
    ) {
        let due = sent + WRITE_MAX.max(now.since(sent) * SLOWER_MAX);
        let mut ahead = lock(&self.0);
        ahead.retain(|_, (entry, _)| Some(*entry) > written);
        ahead.entry(member).or_insert((entry, due));
    }

    /// The followers that the leader has been behind for too long.
    pub(super) fn far_ahead(&self, now: Time, written: Option<LogId>) -> Vec<MemberId> {
        let ahead = lock(&self.0);
        let late = ahead.iter().filter(|(_, (entry, due))| Some(*entry) > written && now >= *due);
        late.map(|(member, _)| *member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::raft::types::log_id;

    #[test]
    fn a_follower_is_far_ahead_if_it_was_much_faster_and_until_the_leader_has_the_entry() {
        let (at, entry) = (Time::from_millis, |index| log_id(1, 7.into(), index));
        let (lag, quick, slow) = (DiskLag::default(), MemberId::from(1), MemberId::from(2));
        let written = Some(entry(4));
        lag.record_stored(quick, entry(4), (at(0), at(0)), written);
        lag.record_stored(quick, entry(5), (at(0), at(2)), written);
        lag.record_stored(slow, entry(5), (at(0), at(800)), written);
        lag.record_stored(quick, entry(6), (at(900), at(902)), written);
        assert_eq!(lag.far_ahead(at(999), written), []);
        assert_eq!(lag.far_ahead(at(1000), written), [quick]);
        assert_eq!(lag.far_ahead(at(8000), written), [quick, slow]);
        assert_eq!(lag.far_ahead(at(8000), Some(entry(5))), []);
    }
}
