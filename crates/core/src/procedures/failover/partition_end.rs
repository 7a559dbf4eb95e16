//! The pause at the end of a partition.
//!
//! All paths come back at once, but each is noticed at another moment. Without a pause, the first votes and replicas that are
//! back would replace a master that is back too, and the writes that it accepted meanwhile would be lost.

use std::time::Duration;

use crate::knowledge::See;
use crate::knowledge::death::SeenDeath;
use crate::time::Time;

/// Votes may be missing for this long without a partition: the voters count the silence from their own probes.
const GAP_MAX: Duration = Duration::from_secs(2);
/// A connection attempt that was lost is repeated after this time.
const ATTEMPT_GAP: Duration = Duration::from_secs(1);
/// The time that a master gets to accept the next connection.
const ACCEPTS_WITHIN: Duration = Duration::from_millis(500);

/// Whether this leader has lacked the votes or the replicas to replace a master that it does not reach.
#[derive(Debug, Default)]
pub(super) struct PartitionEnd {
    /// The failure of the master, by its first sign, during which it lacks them now.
    apart_during: Option<Time>,
    /// When it last had both.
    complete_at: Time,
    pause_until: Time,
}

impl PartitionEnd {
    /// Notes what this leader has now. Returns the end of the pause while it lasts.
    pub(super) fn update(
        &mut self,
        see: &See<'_>,
        seen: SeenDeath,
        has_votes: bool,
    ) -> Option<Time> {
        let master = see
            .master()
            .filter(|_| see.may_be_only_cut_off(seen.death) && !see.is_crash_reported())?;
        let has_replica = see.other_addrs().any(|addr| see.serves(addr)) || replicas_only_hang(see);
        if has_votes && has_replica {
            self.complete_at = see.now;
            if self.apart_during.take() == Some(seen.first_sign) {
                self.pause_until =
                    see.now + master.probe_gap(&see.policy).max(ATTEMPT_GAP) + ACCEPTS_WITHIN;
            }
        } else if see.now >= self.complete_at + GAP_MAX
            && (!has_replica || see.now >= seen.down + GAP_MAX)
        {
            self.apart_during = Some(seen.first_sign);
        }
        Some(self.pause_until).filter(|until| see.now < *until)
    }
}

/// Whether the hosts of all replicas answer, and some replica hangs. Replicas that wait for a name server do so again and again,
/// and answer for less time than the pause takes.
fn replicas_only_hang(see: &See<'_>) -> bool {
    see.others().any(|(_, watch)| watch.hangs())
        && see.others().all(|(_, watch)| watch.hangs() || watch.refused_since().is_some())
}
