//! Which answers are awaited, or asked for once more, before a master is replaced.

use std::time::Duration;

use crate::group::death::SeenDeath;
use crate::group::elect::Election;
use crate::group::{Group, Leading};
use crate::time::Time;
use crate::watch::{Death, Watch};

/// The offset that distinguishes a later probe from one sent at the moment the master was found dead.
const LATER: Duration = Duration::from_micros(1);

impl Group {
    /// The longest response time among the last probes of all instances except the master.
    pub(super) fn slowest_answer(&self) -> Duration {
        let others = self.others();
        let took = others.filter_map(|(_, watch)| {
            let facts = watch.current()?;
            Some(watch.last_reply()?.since(facts.asked_at))
        });
        took.max().unwrap_or_default()
    }

    /// Which answers are still missing when there is a candidate: when to look again, and what is being asked.
    pub(super) fn recheck(
        &mut self,
        ctx: &Leading<'_>,
        seen: &SeenDeath,
        election: &Election,
    ) -> Option<(Time, &'static str)> {
        let SeenDeath { death, sign, .. } = *seen;
        if death == Death::Loading && self.recheck_loading(ctx.now) {
            let again_at = ctx.now + self.policy.corroboration_timeout;
            return Some((again_at, "asking the master whether it is still loading its data"));
        }
        if let Some(again_at) = self.recheck_copies(ctx.now, death, election) {
            return Some((again_at, "asking the replicas of the master how much data they have"));
        }
        let again_at = self.renew_old_votes(ctx, death, sign)?;
        Some((again_at, "asking the other nodes whether the master is still down"))
    }

    /// Whether a master that last answered LOADING is probed again first, because it may have finished. If it does not
    /// answer, that is a separate failure with its own timeout.
    fn recheck_loading(&mut self, now: Time) -> bool {
        let since = now - self.policy.corroboration_timeout;
        let Some(watch) = self.watches.get_mut(&self.record.master) else { return false };
        let old = watch.trouble_since().is_none() && watch.last_reply() < Some(since);
        if old {
            watch.ask(now, since);
        }
        old
    }

    /// Whether an instance was copying its master's data when it was read, and may have finished. Until when its next
    /// answer is awaited.
    ///
    /// This matters for an instance with more data than the candidate that was not asked since the master was found dead: a
    /// copy ends with its master, and leaves the data from before. It also matters for one that was read before the quorum
    /// agreed, because data that a hung master had sent still arrives.
    fn recheck_copies(&mut self, now: Time, death: Death, election: &Election) -> Option<Time> {
        if death == Death::Emptied {
            return None;
        }
        let chosen =
            election.ranking.iter().find(|place| Some(&place.addr) == election.chosen.as_ref())?;
        let refused = self.master().and_then(Watch::refused_since);
        let read = self.watches.facts(&chosen.addr).map(|facts| facts.asked_at);
        let found_dead = refused.or(read)?;
        let timeout = self.policy.corroboration_timeout;
        let mut waits = None;
        for watch in self.watches.values_mut().filter(|watch| watch.serves()) {
            let Some(facts) = watch.facts().filter(|facts| facts.is_syncing()) else { continue };
            let asked_at = facts.asked_at;
            let (since, until) = if Some(facts.offset) > chosen.offset && asked_at <= found_dead {
                (found_dead + LATER, found_dead + timeout)
            } else if now >= asked_at + timeout / 4 {
                (asked_at + timeout / 4, asked_at + timeout * 2)
            } else {
                continue;
            };
            if now < until {
                watch.ask(now.max(since), since);
                waits = waits.max(Some(until));
            }
        }
        waits
    }
}
