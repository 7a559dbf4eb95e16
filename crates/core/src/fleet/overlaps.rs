//! Keeps each server in one group: merges groups that have the same servers, and passes on addresses that were reused.

use std::cmp::Reverse;

use super::{Fleet, Purpose};
use crate::addr::Addr;
use crate::event::Probed;
use crate::group::Group;
use crate::node::GroupName;
use crate::record::{Change, Status};
use crate::time::Time;

impl Fleet {
    /// Removes a new group before it gets an answer that comes from an instance of another group.
    pub(super) fn merge_by_answer(&mut self, name: &GroupName, addr: &Addr, outcome: &Probed) {
        let Probed::Replied { socket, facts, .. } = outcome else { return };
        let Some(entry) = self.group(name).map(Group::entry).filter(|entry| !entry.confirmed)
        else {
            return;
        };
        let (socket, facts) = (socket.as_deref().unwrap_or(addr), facts.as_deref());
        // A replica that is listed by mistake says nothing about the master.
        let is_listed = entry.instances.get(addr).is_some_and(|known| known.listed);
        if is_listed && *addr != entry.master && !facts.is_some_and(|it| entry.follows_master(it)) {
            return;
        }
        let owner = if let Some(owner) = self.owners.other_than(name, socket) {
            self.group(owner).is_some_and(|group| !group.disowns(socket, facts)).then_some(owner)
        } else {
            let process =
                facts.filter(|_| *addr == entry.master).and_then(|facts| facts.run_id.as_ref());
            let owner = process.and_then(|process| self.owners.of_master(process));
            owner.filter(|owner| {
                *owner != name && (self.is_expendable(name) || !self.is_expendable(owner))
            })
        };
        if let Some(owner) = owner.cloned() {
            self.remove_for(name, &owner);
        }
    }

    /// Proposes what ends an overlap of this group with another one, if anything does.
    pub(super) fn settle_overlaps(&mut self, now: Time, name: &GroupName) {
        if self.record.entry(name).is_some_and(|entry| !entry.confirmed) {
            return self.merge_new(name);
        }
        self.merge_confirmed(name);
        if let Some(token) = self.leadership.token().filter(|_| self.proposals.may_transfer(now))
            && let Some(changes) = self.transfer_to(now, name)
        {
            self.propose(token, Purpose::Transfer { at: now }, changes.into());
        }
    }

    /// The changes that give a group the address of one of its replicas. They are committed together, because another master
    /// may still list that address, and its group would take it first.
    fn transfer_to(&self, now: Time, name: &GroupName) -> Option<[Change; 2]> {
        let (ctx, group) = (self.context(now), self.guarded(name)?);
        group.wanted_addresses(&ctx).into_iter().find_map(|(addr, owner)| {
            // It may not have received its part of the last commit yet.
            let from = self
                .guarded(&owner)
                .filter(|from| from.revision() == self.record.revision(&owner))?;
            let (without, history) = from.entry_without(&ctx, &addr, group)?;
            let removal = self.change(&owner, history.reason.clone(), Some(without));
            let mut with = group.entry().clone();
            with.add_instance(&addr);
            with.attach(&addr);
            let addition = self.change(name, format!("{addr} is a replica of {name}"), Some(with));
            Some([Change { history: Some(history.into()), ..removal }, addition])
        })
    }

    /// Removes an unconfirmed group that turns out to be part of another group.
    fn merge_new(&mut self, name: &GroupName) {
        let Some(group) = self.group(name) else { return };
        // Another group may now own the registered master, or the server that it leads to.
        let master = Some(&group.entry().master);
        let owner = [master, group.leads_to()]
            .into_iter()
            .flatten()
            .find_map(|addr| self.owners.other_than(name, addr));
        let rival = self.owners.claimants_of_master(group.entry()).find(|other| {
            *other < name || self.record.entry(other).is_some_and(|entry| entry.confirmed)
        });
        if let Some(owner) = owner.or(rival).cloned() {
            self.remove_for(name, &owner);
        }
    }

    /// Removes one of two groups that have both found the same master, if nothing is lost by that.
    fn merge_confirmed(&mut self, name: &GroupName) {
        let Some(group) = self.group(name) else { return };
        let rival = group
            .rivals(&self.owners)
            .filter_map(|name| Some((name, self.group(name)?)))
            .find(|(_, rival)| rival.has_master_of(group));
        let Some(rival) = rival else { return };
        let mut pair = [(name, group), rival];
        pair.sort_by_key(|(name, group)| {
            (is_chosen(name), group.entry().epoch, group.entry().instances.len(), Reverse(*name))
        });
        let [(goes, worse), (stays, better)] = pair;
        if self.is_expendable(goes)
            && !worse.has_replica_unknown_to(better)
            && !better.has_replica_unknown_to(worse)
        {
            self.remove_for(&goes.clone(), &stays.clone());
        }
    }

    /// Whether a group was given neither a name nor a pause, and has had no change of master.
    fn is_expendable(&self, name: &GroupName) -> bool {
        !is_chosen(name)
            && self
                .record
                .entry(name)
                .is_some_and(|entry| entry.status == Status::Active && entry.epoch == 0)
    }

    fn remove_for(&mut self, name: &GroupName, owner: &GroupName) {
        let idle = self.record.entry(name).is_some_and(|entry| entry.saga.is_none());
        let Some(token) = self.leadership.token().filter(|_| idle) else { return };
        // Two groups may each find that they belong to the other.
        if [name, owner].iter().any(|group| self.proposals.merging().contains(*group)) {
            return;
        }
        let what = format!("{name} belongs to the group {owner}, which is already monitored");
        let change = self.change(name, what, None);
        self.propose(token, Purpose::Merge(name.clone()), vec![change]);
    }

    /// Ends a merge that failed. The next answer of the server shows again which group owns it.
    pub(super) fn not_merged(&mut self, now: Time, name: &GroupName) {
        self.proposals.end_merge(name);
        if let Some(group) = self.group_mut(name) {
            group.outdate_readings(now);
        }
    }
}

/// Whether a person has chosen the name. Otherwise it is the registered address.
fn is_chosen(name: &GroupName) -> bool {
    name.as_str().parse::<Addr>().is_err()
}
