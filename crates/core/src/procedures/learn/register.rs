//! Finds out what a registered address is: a master, or a replica that leads to one.

use std::collections::BTreeSet;

use crate::addr::Addr;
use crate::instance::ReplicationId;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::record::{GroupEntry, Known};
use crate::view::How;
use crate::watch::Watch;

/// Confirms the recorded master of a new group, or records the server that it follows in its place.
pub(crate) fn register(plan: &mut Plan<'_>) {
    let see = plan.see;
    let master = &see.record.master;
    if see.ctx.owners.claimants_of_master(&see.record).next().is_some() {
        // The fleet removes one of the groups.
        return plan.wake_at(see.now + see.policy.check_interval);
    }
    if let Some(watch) = see.master().filter(|_| see.watches.is_down(master)) {
        if see.watches.keys().any(|addr| see.reached_by(addr).is_some()) {
            // The diagnosis depends on the reports of the other nodes, which would expire between two of their hints.
            plan.keep_asking_voters(watch.since());
        }
        register_dead(plan);
        return start_again(plan);
    }
    // The server may belong to another group under another name. Its answer reveals that, and only a leader can merge two
    // groups.
    let Some(facts) = see.watches.current(master).and_then(|_| plan.read(master, see.term.since()))
    else {
        return;
    };
    if see.ctx.merging.contains(&see.name) {
        return;
    }
    let mut entry = see.record.draft();
    let Some(of) = facts.follows() else {
        (entry.confirmed, entry.flavor) = (true, Some(facts.flavor));
        entry.attach(master);
        return plan.propose(format!("{master} is a master"), entry, None);
    };
    entry.master = match see.record.instance_called(of) {
        _ if see.is_foreign(of) => return,
        // A ring of replicas must not be followed for ever.
        Some(known) if !may_be_master(see, known) => return,
        Some(known) => known.clone(),
        None => {
            entry.instances.insert(of.clone(), Known::default());
            of.clone()
        }
    };
    plan.propose(format!("{master} leads to {}", entry.master), entry, None);
}

/// Why nothing is done for a new group, and what an operator can do.
pub(crate) fn why_unconfirmed(see: &See<'_>) -> String {
    let why = "the master has never answered as a master, so the members of the group are unknown";
    if see.master().is_some_and(|watch| matches!(watch.how(), How::Auth | How::Loading | How::Busy))
    {
        // The diagnosis has the cause.
        return why.to_owned();
    }
    let force = match see.other_addrs().any(|addr| see.serves(addr)) {
        true => ", or force a failover to an instance",
        false => "",
    };
    format!(
        "{why}: start it as a master{force}; if a server outside the group is the master now, remove the group, and \
         register it with that one"
    )
}

/// Whether an instance answers as a master, or is dead and all others follow it. One that does not may be a later master.
fn may_be_master(see: &See<'_>, addr: &Addr) -> bool {
    let follows =
        |watch: &Watch| watch.current().and_then(|it| see.record.followed_by(it)) == Some(addr);
    see.watches.current_master(addr).is_some()
        || see.watches.is_down(addr) && see.watches.except(addr).all(|(_, watch)| follows(watch))
}

/// Whether the replicas of a dead master, which have these histories, may have a later master that an election would not find.
fn may_have_later_master(see: &See<'_>, histories: &BTreeSet<&ReplicationId>) -> bool {
    see.others().any(|(_, watch)| {
        let Some(facts) = watch.current() else { return watch.is_unheard() };
        let ids = [&facts.replication_id, &facts.second_replication_id];
        let is_related = ids.into_iter().flatten().any(|id| histories.contains(id));
        if facts.is_master() {
            // It may have restarted since its promotion, or have no history.
            return !is_related && watch.keys_now() != Some(0);
        }
        let has_live_link = facts.link_up() && !facts.has_silent_link();
        is_related && has_live_link && see.record.followed_by(facts).is_none()
    })
}

/// A master that was dead before it was ever asked is confirmed by a replica that follows it, if the operator listed the master or
/// that replica. Otherwise it may be the middle of a chain below a living master.
fn register_dead(plan: &mut Plan<'_>) {
    let see = plan.see;
    let mut entry = see.record.draft();
    let mut histories = BTreeSet::new();
    let is_listed = see.record.instances.get(&see.record.master).is_some_and(|it| it.listed);
    let is_witness = |known: &Known| (known.listed || is_listed) && !known.attached;
    for (addr, _) in see.record.instances.iter().filter(|(_, known)| is_witness(known)) {
        if let Some(facts) =
            see.watches.current(addr).filter(|facts| see.record.follows_master(facts))
        {
            entry.confirmed = true;
            entry.attach(addr);
            histories.extend(facts.replication_id.as_ref().filter(|_| facts.was_linked()));
        }
    }
    if !entry.confirmed || may_have_later_master(see, &histories) {
        return;
    }
    // Replicas with another name for the master are recognised by its history.
    if let (Some(id), 1) = (histories.first(), histories.len()) {
        entry.begin_history(id);
    }
    entry.attach(&see.record.master);
    plan.propose(
        format!("{} is the dead master of its listed replicas", see.record.master),
        entry,
        None,
    );
}

/// A replica that led to the dead master may have been promoted or repointed since. Then the search starts from it again.
fn start_again(plan: &mut Plan<'_>) {
    let see = plan.see;
    let has_left = |of| match see.record.instance_called(of) {
        Some(known) => see.watches.current_master(known).is_some(),
        None => true,
    };
    let moved = see.record.instances.iter().filter(|(_, known)| !known.listed).find(|(addr, _)| {
        see.watches.current(addr).is_some_and(|facts| facts.follows().is_none_or(has_left))
    });
    if let Some((addr, _)) = moved.filter(|_| !plan.is_proposing()) {
        let what = format!("{addr} no longer leads to {}", see.record.master);
        plan.propose(what, GroupEntry { master: addr.clone(), ..see.record.draft() }, None);
    }
}
