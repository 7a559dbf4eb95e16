//! Which answers are awaited, or asked for once more, before a master is replaced.

use std::time::Duration;

use crate::knowledge::death::SeenDeath;
use crate::knowledge::elect::Election;
use crate::plan::Plan;
use crate::time::Time;
use crate::watch::Death;

/// The offset that distinguishes a later probe from one sent at the moment the master was found dead.
const LATER: Duration = Duration::from_micros(1);

/// What is still being asked although there is a candidate.
pub(super) fn recheck(
    plan: &mut Plan<'_>,
    seen: SeenDeath,
    election: &Election,
) -> Option<&'static str> {
    if seen.death == Death::Loading && recheck_loading(plan) {
        return Some("asking the master whether it is still loading its data");
    }
    if seen.death != Death::Emptied
        && let Some(until) = recheck_copies(plan, seen, election)
    {
        plan.wake_at(until);
        return Some("asking the replicas of the master how much data they have");
    }
    if seen.death != Death::Emptied && plan.awaits_counts_of_new_copy() {
        return Some("counting the keys of the replicas, because one has just copied the master");
    }
    plan.renews_old_votes(seen).then_some("asking the other nodes whether the master is still down")
}

/// Whether a master that last answered LOADING is probed again first, because it may have finished. If it does not answer,
/// that is a separate failure with its own timeout.
fn recheck_loading(plan: &mut Plan<'_>) -> bool {
    let see = plan.see;
    let since = see.now - see.policy.corroboration_timeout;
    let is_old = see
        .master()
        .is_some_and(|watch| watch.trouble_since().is_none() && watch.last_reply() < Some(since));
    if is_old {
        plan.ask(&see.record.master, since);
        plan.wake_at(see.now + see.policy.corroboration_timeout);
    }
    is_old
}

/// Whether an instance was copying its master's data when it was read, and may have finished. Until when its next answer is
/// awaited.
///
/// This matters for an instance with more data than the candidate that was not asked since the master was found dead, or not
/// recently: a copy ends with its master, and leaves the data from before. It also matters for one that was read before the quorum
/// agreed, because data that a hung master had sent still arrives.
fn recheck_copies(plan: &mut Plan<'_>, seen: SeenDeath, election: &Election) -> Option<Time> {
    let see = plan.see;
    let chosen =
        election.ranking.iter().find(|place| Some(&place.addr) == election.chosen.as_ref())?;
    let timeout = see.policy.corroboration_timeout;
    // Without the limit, a distant replica could never catch up with the readings of a near candidate.
    let chosen_at = see.watches.facts(&chosen.addr).map(|it| it.asked_at.min(seen.down + timeout));
    let found_dead = see.master_refused_since().or(chosen_at)?;
    let mut waits = None;
    for (addr, watch) in see.watches.iter() {
        let Some(facts) = watch.current().filter(|facts| facts.is_syncing()) else { continue };
        let asked_at = facts.asked_at;
        let is_outdated = asked_at <= found_dead || watch.last_reply() < Some(see.now - timeout);
        let (since, until) = if Some(facts.offset) > chosen.offset && is_outdated {
            // Its time to answer begins with the question. There may have been no candidate, and so no question, until now.
            let waits_since = watch.waits_since().unwrap_or(see.now).max(found_dead);
            (asked_at.max(found_dead) + LATER, waits_since + timeout)
        } else if see.now >= asked_at + watch.usual_answer_within(&see.policy) / 4 {
            (asked_at + timeout / 4, asked_at + timeout * 2)
        } else {
            continue;
        };
        if see.now < until {
            plan.ask_at(addr, see.now.max(since), since);
            waits = waits.max(Some(until));
        }
    }
    waits
}
