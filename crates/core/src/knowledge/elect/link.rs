//! Whether a replica lost its link so long before the death of its master that its data are too old.
//!
//! A node that was down or stalled finds the master dead long after its death. The first sign would then make every replica too
//! old, so the last sign of life counts instead.

use std::time::Duration;

use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::knowledge::contest::Contest;
use crate::time::Time;

pub(super) const IS_SYNCING: &str =
    "is in the middle of a full synchronisation: its data is old or partial";

/// Whether the link of an instance allows its promotion, or why not.
pub(super) fn judge_link(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    let Role::Replica { link, .. } = &facts.role else { return Ok(()) };
    let (what, secs) = match *link {
        Link::Up { .. } => return Ok(()),
        Link::Syncing => return Err(IS_SYNCING.into()),
        Link::Down { .. } if is_outdated(contest, addr, facts) => {
            return Err("has missed writes of the master while it was down or had no link".into());
        }
        Link::Down { since_secs: Some(secs) } => ("lost its link", secs),
        Link::Down { since_secs: None } => match replaced_at(contest, addr, facts) {
            Some(at) => {
                ("has had no link since it was replaced", facts.asked_at.since(at).as_secs())
            }
            None => {
                return Err("has not completed a synchronisation since it became a replica".into());
            }
        },
    };
    let is_old_at = |died_at| is_too_old(contest, facts, secs, died_at);
    if !is_old_at(contest.dead_since)
        || last_sign_of_life(contest, addr, facts).is_some_and(|at| !is_old_at(at))
    {
        return Ok(());
    }
    let dead = contest.now.since(contest.dead_since);
    let why = match contest.dead_since < contest.now {
        true => format!("long before the master died ({} s ago)", dead.as_secs()),
        false => "so its data is too old".to_owned(),
    };
    Err(format!("{what} {secs} s ago, {why}"))
}

/// For a replica that reports neither a restart nor the age of its link, what the nodes have seen of it counts. It is not passed
/// over for one that has even less.
fn is_outdated(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let is_worse = |other: &Addr| {
        let its = contest.watches.current(other).filter(|its| its.offset < facts.offset);
        its.is_some_and(|its| {
            contest.needs_no_copy(other)
                && contest.record.follows_master(its)
                && !has_missed_writes(contest, other, its)
        })
    };
    !facts.flavor.manners().tells_last_io
        && has_missed_writes(contest, addr, facts)
        && !contest.other_addrs().any(is_worse)
}

/// Whether the master took writes while a replica was away, which it has not received since.
fn has_missed_writes(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let Some(watch) = contest.watches.serving(addr) else { return false };
    let Some(since) = watch.unlinked_since() else { return false };
    let Some(master) = contest.facts_as_master() else {
        return contest.record.instances.get(addr).is_some_and(|known| known.trouble.is_some());
    };
    let may_have_restarted = watch.doubted_at() >= since;
    let is_long = since + contest.policy.max_link_down < contest.dead_since;
    since < master.asked_at && facts.offset < master.offset && (may_have_restarted || is_long)
}

/// A warning if an elected replica is recent enough only on the assumption that the master died unseen.
pub(super) fn describe_unseen_death(
    contest: &Contest<'_>,
    addr: &Addr,
    facts: &Facts,
) -> Option<String> {
    let secs = link_down_secs(facts).filter(|_| !contest.emptied)?;
    is_too_old(contest, facts, secs, contest.dead_since).then(|| {
        format!(
            "this node did not see when the master died, and {addr} lost its link {secs} s ago: any later writes are lost"
        )
    })
}

/// Both ages are taken at the time of the reading, or the verdict would change while that gets older.
fn is_too_old(contest: &Contest<'_>, facts: &Facts, secs: u64, died_at: Time) -> bool {
    secs > (facts.asked_at.since(died_at) + contest.policy.max_link_down).as_secs()
}

/// The last sign of life of a master that does not serve. `None` if it may have outlived the link of this replica: the history
/// says so, or would not mention this replica.
fn last_sign_of_life(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Option<Time> {
    let entry = &contest.record;
    let is_follower =
        |facts: &Facts| entry.follows_master(facts) && entry.is_on_newest_history(facts);
    let master = contest.master().filter(|watch| watch.lost_since().is_some())?;
    if !is_follower(facts) || entry.instances.get(addr)?.trouble.is_some() {
        return None;
    }
    let contacts = contest.other_addrs().filter_map(|other| {
        // A replica that was frozen notices the loss late. Only more data prove that it heard the master for longer.
        let its = contest
            .facts_of(other)
            .filter(|its| is_follower(its) && (other == addr || its.offset > facts.offset))?;
        let lost_at = link_down_secs(its).map(|secs| its.asked_at - Duration::from_secs(secs));
        lost_at.max(contest.heard_master_at(other))
    });
    contacts.chain(master.served_at()).max()
}

/// When the recorded master took over from this process. Until its first link, a demoted master reports the same as a server
/// that restarted with an old dump, but its data are as new as those of a replica that lost its link at that time.
fn replaced_at(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Option<Time> {
    let was_master_at = contest.watches.get(addr)?.was_master_at(facts)?;
    let id = facts.replication_id.as_ref()?;
    let is_predecessor = contest.record.lineage.iter().take(2).any(|recent| recent == id);
    is_predecessor.then(|| was_master_at.min(contest.reign.since()))
}

fn link_down_secs(facts: &Facts) -> Option<u64> {
    let Role::Replica { link: Link::Down { since_secs }, .. } = facts.role else { return None };
    since_secs
}
