//! Orders the replication histories of the group's masters, based on what the servers report.

use std::time::Duration;

use super::See;
use super::amounts::{EMPTY_SHARE, is_less};
use super::contest::Contest;
use super::watches::Watches;
use crate::instance::{Facts, Link, ReplicationId, Role};
use crate::record::GroupEntry;
use crate::time::Time;
use crate::view::Death;
use crate::watch::Watch;

/// No server can restart and sync a replica within this time.
const NOT_BACK_WITHIN: Duration = Duration::from_millis(50);
/// How long a second of a server's clock may last by this node's clock.
const SERVER_SECOND_MAX_MS: u64 = 1_100;

/// The histories of the group's masters, newest first. The last report of the recorded master counts even before it is in
/// the record: a restarted master is on a new history, and so is every replica that has followed it since.
pub(crate) fn lineage<'a>(contest: &'a Contest<'_>) -> Vec<&'a ReplicationId> {
    let own = contest
        .facts_as_master()
        .and_then(|facts| facts.replication_id.as_ref())
        // If the record lists the id as an older one, the reading predates the last update of the record.
        .filter(|id| !contest.emptied && contest.record.is_new_history(id));
    let recorded = contest.record.lineage.iter();
    if has_unchecked_restart(contest) {
        // The master may have lost everything, and so may its replicas, unless one of them shows otherwise.
        let own = own.filter(|id| {
            !contest
                .others()
                .any(|(_, copy)| is_on_history(copy, id) && is_emptied_copy(contest, copy))
        });
        return history_of_complete_copy(contest).into_iter().chain(recorded).chain(own).collect();
    }
    let copy = history_of_first_copy(contest).or_else(|| history_of_complete_copy(contest));
    let after_copy = copy.and_then(|id| first_seen(&contest.watches, id)).and_then(|seen| {
        contest
            .facts_as_master()
            .filter(|facts| is_newer_than(facts, seen))?
            .replication_id
            .as_ref()
    });
    after_copy.into_iter().chain(copy).chain(own).chain(recorded).collect()
}

/// Whether the history that a master reported is newer than another one, which a replica had at `seen`. A master with a backlog
/// needs a restart to begin a new history, so its report still holds a moment later.
fn is_newer_than(master: &Facts, seen: Time) -> bool {
    let holds_for = if master.lacks_backlog() { Duration::ZERO } else { NOT_BACK_WITHIN };
    master.asked_at + holds_for > seen
}

/// The history that the recorded master began for its first replica, when it died before it was read again: a replica that
/// completed a copy has its id. This node must have seen the master go down, and must have seen the copy arrive or found it
/// complete at that time. Another process of the master, which was never read, might have been empty.
fn history_of_first_copy<'a>(contest: &'a Contest<'_>) -> Option<&'a ReplicationId> {
    let (master, watches) = (&contest.record.master, &contest.watches);
    let watch = watches.get(master)?;
    // A history that it received as a replica of another master, and passed on, does not belong to the group.
    let facts = watch.facts().filter(|facts| facts.is_master())?;
    let seen_to_go = watch.death() == Some(Death::Refusing);
    if contest.emptied || !seen_to_go {
        return None;
    }
    let (copy, newest) = watches
        .values()
        .filter(|copy| !is_emptied_copy(contest, copy) && !contest.has_copied_stranger(copy))
        .filter_map(|copy| Some((copy, copy.copied()?)))
        .filter(|(_, copied)| contest.record.instance_called(&copied.of) == Some(master))
        .filter(|(_, copied)| {
            let in_time = copied.at <= contest.dead_since + NOT_BACK_WITHIN;
            facts.asked_at < copied.at && (copied.was_seen || in_time)
        })
        .max_by_key(|(_, copied)| copied.at)?;
    let fits =
        contest.record.is_new_history(&newest.id) && !is_foreign_history(contest, copy, &newest.id);
    fits.then_some(&newest.id)
}

/// The history that the recorded master began after it restarted, when it died or fell silent before it reported its data:
/// its replicas have a copy of that. A copy with as many keys as the others have, and had until the master was read last, is
/// not a copy of an empty master.
fn history_of_complete_copy<'a>(contest: &'a Contest<'_>) -> Option<&'a ReplicationId> {
    let (entry, watches) = (&contest.record, &contest.watches);
    // As a replica it passes on what another master began.
    let read_at = contest.facts_as_master()?.asked_at;
    let counted = |watch: &Watch| watch.keys_since(Time::ZERO).max(watch.keys_before(read_at));
    let most = watches.values().filter_map(counted).max()?;
    let of_copy = |watch: &'a Watch| {
        let facts = watch.facts().filter(|facts| !facts.is_master())?;
        let follows = entry.follows_master(facts);
        let id = facts.replication_id.as_ref().filter(|id| entry.is_new_history(id))?;
        let is_other = !entry.has_history(&facts.second_replication_id);
        let is_whole = !is_less(watch.keys_now()?, most, EMPTY_SHARE);
        let fits = follows && facts.was_linked() && is_other && is_whole;
        let is_its = was_fed(watch, facts) && !is_foreign_history(contest, watch, id);
        // An instance that was down during several failovers may come back with a history that left the record before this
        // node started.
        let is_newer =
            || newest_since(entry, watches).is_none_or(|since| watch.history_since() >= since);
        (fits && is_its && is_newer()).then_some((watch.history_since(), id))
    };
    let copies = watches.values().filter_map(of_copy).filter(|_| !contest.emptied);
    copies.max_by_key(|(since, _)| *since).map(|(_, id)| id)
}

/// Whether a replica with a new history has far fewer keys than another replica. Then it has copied a master that restarted
/// empty, and that history must not replace the group's.
pub(crate) fn is_emptied_copy(see: &See<'_>, copy: &Watch) -> bool {
    let Some(keys) = copy.keys_now() else { return false };
    let has_far_more =
        |watch: &Watch| watch.keys_now().is_some_and(|held| is_less(keys, held, EMPTY_SHARE));
    // Only a master without a backlog begins a history without a restart, and it may have had this little.
    let is_first_copy = see.facts_as_master().is_some_and(|facts| facts.backlog_from.is_none())
        && !has_unchecked_restart(see)
        && !see.master().is_some_and(has_far_more);
    !is_first_copy
        && see.others().any(|(addr, other)| has_far_more(other) && see.may_hold_group_data(addr))
}

/// When any instance was first read on the newest history that the record knows.
pub(crate) fn newest_since(entry: &GroupEntry, watches: &Watches) -> Option<Time> {
    first_seen(watches, entry.lineage.first()?)
}

/// When any instance that has a history now was first read with it.
fn first_seen(watches: &Watches, id: &ReplicationId) -> Option<Time> {
    watches.values().filter(|watch| is_on_history(watch, id)).map(Watch::history_since).min()
}

fn is_on_history(watch: &Watch, id: &ReplicationId) -> bool {
    watch.facts().is_some_and(|facts| facts.replication_id.as_ref() == Some(id))
}

/// Whether a replica's history was begun by another server than the recorded master: by a stranger, or by another instance.
/// The latter reaches it through the recorded master, which is a replica by now and does not say so.
pub(crate) fn is_foreign_history(see: &See<'_>, replica: &Watch, id: &ReplicationId) -> bool {
    see.is_misled(replica)
        || see.is_fed_by_unseen(replica)
        || see.has_copied_stranger(replica)
        || see.others().any(|(_, watch)| watch.is_master() && is_on_history(watch, id))
}

/// Whether a replica received its data from the master that it follows. A replica that was just repointed also reports a
/// link down time, but that refers to its previous master.
fn was_fed(watch: &Watch, facts: &Facts) -> bool {
    let copied =
        watch.copied().is_some_and(|copied| Some(&copied.id) == facts.replication_id.as_ref());
    copied
        || match &facts.role {
            Role::Replica { link: Link::Up { .. }, .. } => true,
            Role::Replica { link: Link::Down { since_secs: Some(secs) }, .. } => {
                // It counts whole seconds.
                let ms = secs.saturating_add(1).saturating_mul(SERVER_SECOND_MAX_MS);
                facts.asked_at - Duration::from_millis(ms) >= watch.follows_since()
            }
            Role::Replica { link: Link::Down { since_secs: None } | Link::Syncing, .. }
            | Role::Master { .. } => false,
        }
}

/// Whether the recorded master was another process when it was read last, and it is not known yet what that one had.
pub(crate) fn has_unchecked_restart(see: &See<'_>) -> bool {
    let Some(Facts { run_id: run_id @ Some(_), .. }) = see.master_facts() else { return false };
    let recorded = &see.record.master_run_id;
    // The result of the check may not be in the record yet.
    recorded.is_some() && run_id != recorded && !see.reign.has_kept_data(run_id)
}

/// How many masters ago its history was the group's: 0 is the newest.
pub(crate) fn history_age(lineage: &[&ReplicationId], facts: &Facts) -> usize {
    let age = |id| lineage.iter().position(|known| *known == id);
    match &facts.replication_id {
        None => 0,
        Some(own) => age(own)
            .or_else(|| facts.second_replication_id.as_ref().and_then(age))
            .unwrap_or(lineage.len()),
    }
}

/// How far an instance is in the group's history. If it was promoted outside this program, its own later writes do not
/// count, because the group's master did not acknowledge them.
pub(crate) fn extent_in(lineage: &[&ReplicationId], facts: &Facts) -> u64 {
    let ours = |id: &ReplicationId| lineage.contains(&id);
    let left = facts.replication_id.as_ref().is_some_and(|own| !ours(own))
        && facts.second_replication_id.as_ref().is_some_and(ours);
    facts.second_offset.filter(|_| left).map_or(facts.offset, |at| at.min(facts.offset))
}
