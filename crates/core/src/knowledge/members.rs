//! What each instance was seen to do in this group. A `Watch` knows one server; this compares it with the record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::copies::awaits_full_copy;
use super::identity::follows_recorded;
use super::partners::Partners;
use super::second_master::SecondMaster;
use super::watches::Watches;
use crate::addr::Addr;
use crate::instance::{Facts, ReplicationId};
use crate::owners::Owners;
use crate::record::{FullCopy, GroupEntry};
use crate::time::Time;
use crate::watch::Watch;

/// One member for each instance of the record.
#[derive(Debug, Default)]
pub(crate) struct Members(BTreeMap<Addr, Member>);

#[derive(Debug, Default)]
struct Member {
    /// Set if this process was seen to follow the recorded master. If it later has another role, that was changed by hand,
    /// even if this node had no contact with it then. Any other process missed a failover, or is a different server.
    followed: Option<Followed>,
    /// The writes that it accepts as a second master. Rarely set.
    second_master: Option<Box<SecondMaster>>,
    /// Set if it was made a master by hand, and was one while the recorded master was down. This lasts as long as its role,
    /// also through changes of the recorded master: none of these has its writes.
    interim: Option<Interim>,
    /// It accepted writes as a second master and has not loaded a full copy since, and servers of its kind do not detect that.
    has_diverged: bool,
    /// When this node learned that it needs its last full copy, and when of the last step of that copy.
    last_copy: Option<Range<Time>>,
    /// The master has listed it ever since it was down or refused a connection, so the list may show a link that has ended.
    has_stale_listing: bool,
    /// The key count of the last process at this address that belonged to the group and has ended. Other processes do not
    /// count, or a foreign server would vouch for itself by restarting.
    keys_left: u64,
    /// The last history of the group that was read at this address. The record forgets it after a few restarts or promotions.
    group_history: Option<ReplicationId>,
    /// Set while the server at this address has nothing in common with the group. Rarely set.
    partners: Option<Box<Partners>>,
    /// The last history that it copied from another server under the master's name. Only a live link shows that.
    stranger_history: Option<ReplicationId>,
}

/// The process that stood in for a master.
#[derive(Debug)]
struct Interim {
    of: Addr,
    process_since: Time,
}

/// How a process followed the recorded master.
#[derive(Debug)]
struct Followed {
    /// The address that it used for the master.
    of: Addr,
    run_id: Option<Arc<str>>,
    /// Since when it had answered.
    since: Time,
}

impl Members {
    pub(super) fn of(entry: &GroupEntry) -> Self {
        Self(entry.instances.keys().map(|addr| (addr.clone(), Member::default())).collect())
    }

    /// Follows a change of the record.
    pub(super) fn note_entry(&mut self, now: Time, before: &GroupEntry, entry: &GroupEntry) {
        self.0.retain(|addr, _| entry.instances.contains_key(addr));
        // This is how an operator keeps the writes of an interim master, and it can fail.
        let is_forced = entry.saga.as_ref().is_some_and(|saga| saga.forced);
        for (addr, known) in &entry.instances {
            let member = self.0.entry(addr.clone()).or_default();
            member.has_diverged &= !awaits_full_copy(known.copy);
            member.note_copy(now, before.instances.get(addr).and_then(|it| it.copy), known.copy);
            // A follower can see a promotion before it hears of the decision.
            let is_explained = entry.may_have_promoted(addr) && !before.may_have_promoted(addr);
            member.interim.take_if(|_| *addr == entry.master || is_explained && !is_forced);
            if entry.master != before.master {
                (member.followed, member.has_diverged) = (None, false);
            }
        }
    }

    /// No instance counts as having followed the recorded master, or an earlier one.
    pub(crate) fn forget_followers(&mut self) {
        self.0.values_mut().for_each(|member| (member.followed, member.interim) = (None, None));
    }

    /// Takes in the latest answers. This node has known the recorded master since `master_since`.
    pub(super) fn update(
        &mut self,
        entry: &GroupEntry,
        watches: &Watches,
        owners: &Owners,
        master_since: Time,
    ) {
        // The master's list can be outdated, so it vouches only for a replica whose history can be compared. Before the first
        // link, that history is only the one of a dump.
        let is_identified = |facts: &Facts| {
            entry.is_related(facts) && (facts.was_linked() || entry.follows_master(facts))
                || facts.link_up() && facts.replication_id.is_some()
        };
        for (addr, watch) in watches.iter() {
            let Some(member) = self.0.get_mut(addr) else { continue };
            member.followed.take_if(|followed| followed.has_restarted(watch));
            // What it said before the recorded master was promoted was about another master.
            let since = watch.answers_since().max(master_since);
            if let Some(facts) = watch.current().filter(|facts| facts.asked_at >= since)
                && (facts.link_up() || member.followed.is_none())
                && is_identified(facts)
                && follows_recorded(entry, watches, owners, addr, facts)
            {
                let of = facts.follows().unwrap_or(&entry.master).clone();
                let (run_id, since) = (facts.run_id.clone(), watch.answers_since());
                member.followed = Some(Followed { of, run_id, since });
            }
            if let Some(last) = watch.previous_position()
                && let Some(keys) = last.keys
                && last.history.as_ref().is_none_or(|id| entry.lineage.contains(id))
            {
                member.keys_left = keys;
            }
            if *addr != entry.master {
                SecondMaster::update(
                    &mut member.second_master,
                    watch,
                    master_since,
                    entry.saga.is_some(),
                );
            } else if watch.current().is_some() {
                member.second_master = None;
            }
            if member.has_stale_listing || watches.is_down(addr) || watch.refused_since().is_some()
            {
                let master = watches.facts(&entry.master);
                member.has_stale_listing = master.is_some_and(|it| entry.is_listed_by(it, addr));
            }
            member.update_interim(entry, watches, addr, watch);
            member.update_partners(entry, addr, watch);
        }
    }

    /// The address by which the present process of an instance followed the recorded master, if it ever did.
    pub(crate) fn followed(&self, addr: &Addr) -> Option<&Addr> {
        Some(&self.0.get(addr)?.followed.as_ref()?.of)
    }

    /// The master that was down when this instance was made a master by hand.
    pub(crate) fn stood_in_for(&self, addr: &Addr) -> Option<&Addr> {
        Some(&self.0.get(addr)?.interim.as_ref()?.of)
    }

    /// When this node learned of the first and the last step of an instance's last full copy.
    pub(crate) fn last_copy(&self, addr: &Addr) -> Option<&Range<Time>> {
        self.0.get(addr)?.last_copy.as_ref()
    }

    /// The writes that an instance accepts as a second master.
    pub(crate) fn second_master(&self, addr: &Addr) -> Option<&SecondMaster> {
        self.0.get(addr)?.second_master.as_deref()
    }

    pub(super) fn end_second_master(&mut self, addr: &Addr) {
        if let Some(member) = self.0.get_mut(addr) {
            member.second_master = None;
        }
    }

    pub(crate) fn has_stale_listing(&self, addr: &Addr) -> bool {
        self.0.get(addr).is_some_and(|member| member.has_stale_listing)
    }

    pub(crate) fn has_diverged(&self, addr: &Addr) -> bool {
        self.0.get(addr).is_some_and(|member| member.has_diverged)
    }

    pub(crate) fn note_diverged(&mut self, addr: &Addr) {
        if let Some(member) = self.0.get_mut(addr) {
            member.has_diverged = true;
        }
    }

    pub(super) fn note_stranger_history(&mut self, addr: &Addr, id: ReplicationId) {
        if let Some(member) = self.0.get_mut(addr) {
            member.stranger_history = Some(id);
        }
    }

    /// Whether an instance was seen to copy this history from a server outside the group.
    pub(super) fn is_stranger_history(&self, id: &ReplicationId) -> bool {
        self.0.values().any(|member| member.stranger_history.as_ref() == Some(id))
    }

    /// The unknown master or replicas that an unrelated server at this address has had.
    pub(super) fn partners(&self, addr: &Addr) -> Option<&Partners> {
        self.0.get(addr)?.partners.as_deref()
    }

    /// How many keys the group is known to have left at an address.
    pub(super) fn keys_left(&self, addr: &Addr) -> u64 {
        self.0.get(addr).map_or(0, |member| member.keys_left)
    }
}

impl Member {
    fn note_copy(&mut self, now: Time, before: Option<FullCopy>, after: Option<FullCopy>) {
        match &mut self.last_copy {
            _ if before == after => {}
            last if after == Some(FullCopy::Owed) => *last = Some(now..now),
            Some(last) if before.is_some() => *last = last.start..now,
            last => *last = None,
        }
    }

    fn update_partners(&mut self, entry: &GroupEntry, addr: &Addr, watch: &Watch) {
        let new = watch.facts().filter(|facts| facts.replication_id != self.group_history);
        if let Some(facts) = new.filter(|facts| entry.has_history(&facts.replication_id)) {
            self.group_history.clone_from(&facts.replication_id);
        }
        // The recorded master may only have restarted with an unknown name in its configuration file.
        match new.filter(|facts| *addr != entry.master && entry.is_unrelated(facts)) {
            Some(facts) => self.partners.get_or_insert_default().update(entry, facts),
            None => self.partners = None,
        }
    }

    fn update_interim(
        &mut self,
        entry: &GroupEntry,
        watches: &Watches,
        addr: &Addr,
        watch: &Watch,
    ) {
        let Some(facts) = watch.facts() else { return };
        let process_since = watch.process_since();
        self.interim
            .take_if(|interim| !facts.is_master() || interim.process_since != process_since);
        let is_by_hand =
            facts.takes_writes() && self.followed.is_some() && !entry.may_have_promoted(addr);
        let was_down = |master| watches.is_down(&entry.master) || has_outlived(watch, master);
        if is_by_hand && watches.get(&entry.master).is_some_and(was_down) {
            self.interim = Some(Interim { of: entry.master.clone(), process_since });
        }
    }
}

impl Followed {
    fn has_restarted(&self, watch: &Watch) -> bool {
        watch.facts().is_some_and(|facts| {
            // A server without a run id may have restarted whenever its connection ended.
            let may_have = facts.run_id.is_none() && watch.answers_since() > self.since;
            facts.run_id != self.run_id || may_have
        })
    }
}

/// Whether an instance has added writes of its own to the history of the master's previous process. This node may have missed
/// that the master was down.
fn has_outlived(watch: &Watch, master: &Watch) -> bool {
    let ended = master.previous_position().and_then(|last| last.history.as_ref());
    watch.current().zip(ended).is_some_and(|(facts, ended)| {
        facts.is_master()
            && facts.second_replication_id.as_ref() == Some(ended)
            && facts.has_grown_since_branch()
    })
}
