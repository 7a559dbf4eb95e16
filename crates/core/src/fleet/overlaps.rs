//! Merges groups when a registered name or address leads to a server of another group.

use std::cmp::Reverse;

use super::{Fleet, Purpose};
use crate::addr::Addr;
use crate::event::Probed;
use crate::node::GroupName;
use crate::record::Status;
use crate::time::Time;

impl Fleet {
    /// A registered name may resolve to an address that another group knows: it is that group's instance.
    pub(super) fn socket_seen(&mut self, addr: &Addr, outcome: &Probed) {
        let Probed::Replied { socket: Some(socket), facts, .. } = outcome else { return };
        let socket = &**socket;
        if socket == addr {
            return;
        }
        let (Some(name), Some(owner)) = (self.owners.of(addr), self.owners.of(socket)) else {
            return;
        };
        if name != owner
            && !self.group(owner).is_some_and(|it| it.disowns(socket, facts.as_deref()))
        {
            let (name, owner) = (name.clone(), owner.clone());
            self.merge(&name, &owner);
        }
    }

    /// Removes an unconfirmed group that turns out to be part of another group.
    pub(super) fn check_merge(&mut self, name: &GroupName) {
        let Some(group) = self.group(name).filter(|group| !group.entry().confirmed) else { return };
        // Another group may now own the registered master, or the server that it leads to.
        let master = Some(&group.entry().master);
        let owner = [master, group.leads_to()]
            .into_iter()
            .flatten()
            .find_map(|addr| self.owners.of(addr).filter(|owner| *owner != name));
        let rival = self.owners.claimants_of_master(group.entry()).find(|other| {
            *other < name || self.record.entry(other).is_some_and(|entry| entry.confirmed)
        });
        if let Some(owner) = owner.or(rival).cloned() {
            self.merge(name, &owner);
        }
    }

    /// A server that is registered under two addresses at once creates two groups, and both would fail it over. The group
    /// that has had no changes yet is removed, unless it was given a name or a pause.
    pub(super) fn check_twin(&mut self, name: &GroupName) {
        let Some(group) = self.group(name) else { return };
        let twin = group
            .possible_twins(&self.owners)
            .find(|other| self.group(other).is_some_and(|other| other.has_master_of(group)));
        let Some(twin) = twin.cloned() else { return };
        let worth = |name: &GroupName| {
            let entry = self.record.entry(name)?;
            let is_named = name.as_str().parse::<Addr>().is_err();
            Some((is_named, entry.epoch, entry.instances.len(), Reverse(name.clone())))
        };
        let (stays, goes) = if worth(&twin) > worth(name) { (&twin, name) } else { (name, &twin) };
        let is_active = self.record.entry(goes).is_some_and(|entry| entry.status == Status::Active);
        if is_active && worth(goes).is_some_and(|(is_named, epoch, ..)| !is_named && epoch == 0) {
            self.remove_for(goes, stays);
        }
    }

    fn merge(&mut self, name: &GroupName, owner: &GroupName) {
        if self.record.entry(name).is_some_and(|entry| !entry.confirmed) {
            self.remove_for(name, owner);
        }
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
            group.distrust(now);
        }
    }
}
