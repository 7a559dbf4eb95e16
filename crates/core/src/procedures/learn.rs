//! Learns about a group from its servers, and proposes that: its replicas, its history of writes, other names of an instance.

use std::time::Duration;

use crate::addr::Addr;
use crate::instance::{Facts, Role};
use crate::knowledge::See;
use crate::knowledge::death::SeenDeath;
use crate::knowledge::identity::{is_unlisted, twins};
use crate::knowledge::lineage::{is_emptied_copy, is_foreign_history, newest_since};
use crate::knowledge::virtual_address::VirtualAddress;
use crate::limits::LINEAGE_MAX;
use crate::plan::Plan;
use crate::record::{FullCopy, GroupEntry};
use crate::watch::Watch;

mod copies;
mod moved_name;
mod register;

use copies::{CopiedAfterLoss, CopyReceivers};
use moved_name::MovedName;
pub(crate) use register::{register, why_unconfirmed};

/// What is remembered between two looks. It outlives a change of leader.
#[derive(Debug, Default)]
pub(crate) struct Learning {
    /// The master lists a replica that another group owns, perhaps not for long.
    lists_foreign_replica: bool,
    copied_after_loss: CopiedAfterLoss,
    copy_receivers: CopyReceivers,
    moved_name: MovedName,
}

impl Learning {
    /// Proposes what was learned since the last time. Returns whether there was anything.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) -> bool {
        let see = plan.see;
        let mut entry = see.record.draft();
        while let Some((one, other)) = twins(&entry, &see.watches, |a, b| see.must_stay_apart(a, b))
        {
            see.join(&mut entry, &one, &other);
        }
        see.join_dead_twins(&mut entry);
        let what = || format!("what was learned about {}", see.name);
        if entry.instances.keys().any(|addr| see.watches.get(addr).is_none()) {
            // A name has left an address. The server there may be the master, so nothing else is learned before it is asked.
            plan.propose(what(), entry, None);
            return true;
        }
        see.drop_foreign_replicas(&mut entry);
        self.lists_foreign_replica = see.replicas_owned_by_others().next().is_some();
        learn_from_master(see, &mut entry);
        learn_names(see, &mut entry);
        learn_from_replicas(plan, &mut entry);
        copies::learn_of_own_data(plan, &mut entry);
        self.copied_after_loss.learn(plan, &mut entry);
        self.copy_receivers.learn(see, &mut entry);
        copies::learn_of_busy_replicas(plan, &mut entry);
        let history = see.record_of_loss();
        // The restart of a server without a run id changes nothing in the entry.
        let has_run_id = see.record.master_run_id.is_some();
        if entry == *see.record && (history.is_none() || has_run_id) {
            return false;
        }
        plan.propose(what(), entry, history);
        true
    }

    /// Begins to search for a master that seems dead, if its name may have been moved. Returns whether that was proposed.
    pub(crate) fn begin_search_for_master(&self, plan: &mut Plan<'_>, seen: SeenDeath) -> bool {
        self.moved_name.begin(plan, Some(seen))
    }

    /// Handles a virtual address that has moved, and continues a search for the master. Returns whether everything else has to
    /// wait.
    pub(crate) fn learn_moved_address(&mut self, plan: &mut Plan<'_>) -> bool {
        self.moved_name.look(plan) || learn_virtual_address(plan)
    }

    /// Whether the same answer of the master may teach something later: another group may give up the replica that it lists.
    pub(crate) fn is_waiting(&self) -> bool {
        self.lists_foreign_replica
    }
}

/// An instance that is known by a name was reached at this address. Returns whether that is new, and was proposed.
pub(crate) fn learn_socket(plan: &mut Plan<'_>, name: &Addr, socket: &Addr) -> bool {
    if plan.see.record.searched_address().is_some() {
        // The master's name may be dropped, and with it an instance that it has been joined with.
        return false;
    }
    let Some(entry) = plan.see.entry_with_socket(name, socket) else { return false };
    plan.propose(format!("{name} leads to {socket}"), entry, None);
    true
}

/// Replaces a virtual address that has moved on by the server that was behind it. Returns whether that was proposed.
fn learn_virtual_address(plan: &mut Plan<'_>) -> bool {
    let see = plan.see;
    let Some(VirtualAddress { addr, leads_to, former }) = see.moved_address() else { return false };
    let mut entry = see.record.draft();
    let result = if let Some(former) = former {
        entry.split_moved_name(addr, see.watches.last_address(addr), former);
        format!("is monitored as {former}")
    } else {
        entry.instances.remove(addr);
        entry.role_names.insert(addr.clone());
        let master = &entry.master;
        plan.warn(addr, format!("the old master behind {addr} could return as a second master: start it only as a replica of {master}"));
        "has no known address, and is no longer monitored".to_owned()
    };
    let what = format!("{addr} leads to {leads_to} now");
    let reason = format!("{what}; the server that was behind it {result}");
    plan.propose(what, entry, Some(see.replica_event(see.now, see.ctx.me, addr, reason)));
    true
}

fn learn_from_master(see: &See<'_>, entry: &mut GroupEntry) {
    let master = entry.master.clone();
    let Some(facts) = see.watches.current(&master) else { return };
    let Role::Master { replicas } = &facts.role else { return };
    entry.flavor = Some(facts.flavor);
    // The history of a master that may have lost its data is not recorded until that is settled.
    if see.unsettled_restart().is_none() {
        entry.master_run_id.clone_from(&facts.run_id);
        // A replica's later report of the history that it replicates takes precedence.
        if let Some(id) = &facts.replication_id
            && entry.lineage.first() != Some(id)
            && (!entry.lineage.contains(id)
                || newest_since(entry, &see.watches) <= Some(facts.asked_at))
        {
            entry.begin_history(id);
        }
    }
    entry.edit(&master, |known| (known.attached, known.trouble) = (true, None));
    for addr in replicas {
        if let Some(from) =
            entry.instance_of(addr).filter(|from| entry.has_moved(facts, from, addr))
        {
            // The port is probed as a new instance, and replaces the other one if the same process answers.
            entry.edit(&from.clone(), |known| known.aliases.retain(|alias| alias != addr));
        }
        if entry.instance_of(addr).is_none() && !see.is_foreign(addr) {
            entry.add_instance(addr);
        }
        if let Some(addr) = entry.instance_of(addr).filter(|it| is_listed_rightly(see, facts, it)) {
            entry.attach(&addr.clone());
        }
    }
}

/// Whether an instance that the master lists may be its replica. A master that hung also lists the one that has replaced it.
/// Without histories nothing would protect the data of that one, so it has to answer first.
fn is_listed_rightly(see: &See<'_>, master: &Facts, addr: &Addr) -> bool {
    let Some(facts) = see.facts_of(addr) else { return master.replication_id.is_some() };
    !facts.is_master() && see.record.followed_by(facts).is_none_or(|of| *of == see.record.master)
}

/// A replica that the master lists follows it by some name. That may be a host name from a configuration file, which leads to
/// the same server long after another one has become the master.
fn learn_names(see: &See<'_>, entry: &mut GroupEntry) {
    let Some(master) = see.watches.current_master(&entry.master) else { return };
    let listed_since = see.watches.get(&entry.master).map(Watch::standing_since);
    for (addr, watch) in see.watches.iter() {
        let Some(facts) = watch.current().filter(|facts| facts.link_up()) else { continue };
        let Some(name) = facts.follows().filter(|of| entry.instance_of(of).is_none()) else {
            continue;
        };
        if entry.is_listed_by(master, addr) {
            // Without histories, an old answer or an old entry in the list can give it the name of the previous master.
            let is_stale = see.members.has_stale_listing(addr);
            let may_take = match entry.instance_called(name) {
                Some(_) => !is_stale,
                // It may be a stranger's name, unless the list is newer than the link.
                None if is_stale || see.members.followed(addr).is_some() => {
                    see.watches.keeps_pace(master, addr, facts)
                }
                None => true,
            };
            let is_current =
                facts.replication_id.is_some() || may_take && Some(facts.asked_at) >= listed_since;
            // Its previous master may still list it for a moment.
            if is_current
                && master.asked_at >= watch.standing_since()
                && facts.replication_id == master.replication_id
                && entry.other_group_followed_by(see.ctx.owners, addr, facts).is_none()
            {
                entry.add_master_name(name);
            }
        } else if entry.instance_called(name) == Some(&entry.master)
            && is_unlisted(entry, &see.watches, addr)
            // A link that has carried nothing since the list changed may be a dead one to the master itself.
            && watch.heard_master() > listed_since
        {
            // It was listed for a link that had ended, which a master that was cut off does not know.
            entry.forget_name(name);
        }
    }
}

fn learn_from_replicas(plan: &mut Plan<'_>, entry: &mut GroupEntry) {
    let see = plan.see;
    let master = entry.master.clone();
    let master_says = see.watches.current(&master);
    // A replica of a process that was never checked may have copied an empty data set. A master that came back as a replica
    // passes on the history of another server.
    let is_checked = see.unsettled_restart().is_none()
        && see.watches.facts(&master).is_none_or(|facts| {
            facts.is_master()
                && (facts.run_id == entry.master_run_id || see.reign.has_kept_data(&facts.run_id))
        });
    for (addr, watch) in see.watches.except(&master) {
        let Some(facts) = watch.current().filter(|facts| entry.follows_master(facts)) else {
            continue;
        };
        // A master that restarted begins another history when its first replica connects, and may die before it is read
        // again: every replica with a link has the history of its master. But a replica that hung first answers old probes,
        // and reports a link whose loss it has not detected yet.
        let is_back = facts.asked_at >= watch.answers_since();
        if let Some(id) =
            facts.replication_id.as_ref().filter(|_| is_checked && is_back && facts.link_up())
            && see.record.is_new_history(id)
            && !entry.lineage.contains(id)
            && !is_foreign_history(see, watch, id)
            && !needs_confirmation(see, facts)
            && confirm_complete_copy(plan, watch)
        {
            // The newest history is what the master reports, or what a replica that just heard of it reported since then. A
            // replica that is cut off still reports its link as up.
            let is_newest = has_heard_lately(see, watch)
                && master_says.is_none_or(|of| watch.history_since() > of.asked_at);
            entry
                .lineage
                .insert(if is_newest { 0 } else { entry.lineage.len().min(1) }, id.clone());
            entry.lineage.truncate(LINEAGE_MAX);
        }
        // Its role was read: a promotion that was given up did not happen, or was undone.
        let is_replica = is_back && facts.asked_at >= see.term.since().max(see.record.gave_up_at());
        entry.edit(addr, |known| {
            known.attached = true;
            if is_replica && see.manners().finds_common {
                known.abandoned = None;
            } else if is_replica
                && master_says.is_some()
                && is_checked
                && known.abandoned.take().is_some()
            {
                // The instance may have been a master for a while and then restarted. While there is no master to copy from,
                // its data is all that is left.
                known.copy = Some(FullCopy::Owed);
            }
        });
    }
}

/// Whether only an answer of the master can show that a replica has its history, because its name may have led elsewhere.
/// Once recorded, a stranger's history would make the master itself look outdated.
fn needs_confirmation(see: &See<'_>, replica: &Facts) -> bool {
    let master = &see.record.master;
    let is_confirmed =
        see.facts_of(master).is_some_and(|facts| facts.replication_id == replica.replication_id);
    see.may_be_misled(replica)
        && !is_confirmed
        && (see.serves(master) || !see.record.shares_history(replica))
}

/// Whether a replica with a new history was compared with all other instances, and is not the copy of an emptied master.
fn confirm_complete_copy(plan: &mut Plan<'_>, replica: &Watch) -> bool {
    !plan.see.watches.values().any(Watch::is_unheard)
        && !plan.awaits_all_counts(replica.history_since())
        && !is_emptied_copy(plan.see, replica)
}

fn has_heard_lately(see: &See<'_>, replica: &Watch) -> bool {
    let secs = replica.facts().and_then(Facts::link_last_io_secs);
    secs.is_some_and(|secs| Duration::from_secs(secs) <= see.policy.ping_period)
}
