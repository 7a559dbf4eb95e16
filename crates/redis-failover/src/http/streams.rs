//! How many clients may listen to events.
//!
//! A stream keeps its connection, so streams must leave room for requests. Hundreds of fronts listen to one group each, and
//! must leave room for the people who watch all groups.

use std::sync::Arc;

/// Maximum number of streams of all groups. Their snapshots are expensive.
const OF_ALL_GROUPS_MAX: usize = 64;
/// One in this many connections is kept for requests, and as many for streams of all groups.
const KEPT_SHARE: usize = 8;

/// Counts the streams. Each holds a clone of the counter for its kind.
#[derive(Debug, Default)]
pub(super) struct OpenStreams {
    of_one_group: Arc<()>,
    of_all_groups: Arc<()>,
}

impl OpenStreams {
    /// Counts a new stream until the result is dropped; `None` if there is no room for it.
    pub(super) fn admit(&self, is_of_one_group: bool, connections_max: usize) -> Option<Arc<()>> {
        let kept = connections_max / KEPT_SHARE;
        let (kind, kind_max) = match is_of_one_group {
            true => (&self.of_one_group, connections_max - 2 * kept),
            false => (&self.of_all_groups, OF_ALL_GROUPS_MAX),
        };
        let counted = Arc::clone(kind);
        let count = |kind| Arc::strong_count(kind) - 1;
        let total = count(&self.of_one_group) + count(&self.of_all_groups);
        (count(kind) <= kind_max && total <= connections_max - kept).then_some(counted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fronts_leave_room_for_people_and_both_for_requests() {
        let streams = OpenStreams::default();
        for (connections, of_one, of_all) in [(16, 12, 2), (312, 234, 39), (1024, 768, 64)] {
            let fill = |is_of_one| -> Vec<_> {
                (0..connections).filter_map(|_| streams.admit(is_of_one, connections)).collect()
            };
            let (fronts, people) = (fill(true), fill(false));
            assert_eq!((fronts.len(), people.len()), (of_one, of_all));
        }
    }
}
