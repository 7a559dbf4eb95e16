//! The changes that add groups to the record, and remove them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Fleet;
use crate::addr::Addr;
use crate::event::{GroupSpec, Refusal, RefusalCode};
use crate::limits::{GROUPS_MAX, INSTANCES_PER_GROUP_MIN};
use crate::node::GroupName;
use crate::record::{Change, GroupEntry, Known, Status};
use crate::time::Time;

impl Fleet {
    /// The changes that guard these groups too; `going` are removed in the same proposal.
    pub(super) fn add(
        &self,
        specs: &[GroupSpec],
        going: &BTreeSet<GroupName>,
    ) -> Result<Vec<Change>, Refusal> {
        let mut changes: Vec<Change> = Vec::new();
        let mut named: BTreeSet<GroupName> = BTreeSet::new();
        let mut taken: BTreeSet<Addr> = BTreeSet::new();
        for spec in specs {
            if let Some(owner) = self.owner_of(&spec.master, going) {
                let Some(stays) = self.cancel_removal(&owner) else { continue };
                if spec.name.as_ref().is_some_and(|name| *name != owner) {
                    return Err((
                        RefusalCode::Busy,
                        format!(
                            "{} belongs to the group {owner}, which is being removed: try again when the settings of its \
                             servers are restored; nothing was added",
                            spec.master
                        ),
                    ));
                }
                if named.insert(owner) {
                    changes.push(stays);
                }
                continue;
            }
            if taken.contains(&spec.master) {
                continue;
            }
            let name = spec.name.clone().unwrap_or_else(|| GroupName::from(&spec.master));
            let exists = self.record.entry(&name).is_some() && !going.contains(&name);
            if exists || named.contains(&name) {
                return Err((
                    RefusalCode::Refused,
                    format!(
                        "a group named {name} is already monitored, with other instances than {}",
                        spec.master
                    ),
                ));
            }
            let mut entry = GroupEntry::new(spec.master.clone());
            if let Some(replaced) = self.record.entry(&name) {
                // The history stays with the name, and its ids and epochs are never used twice.
                (entry.epoch, entry.history_next) = (replaced.epoch, replaced.history_next);
                (entry.untold, entry.untold_next) = (replaced.untold.clone(), replaced.untold_next);
            }
            taken.insert(spec.master.clone());
            for replica in &spec.replicas {
                if self.owner_of(replica, going).is_none() && taken.insert(replica.clone()) {
                    let known = Known { listed: true, ..Known::default() };
                    entry.instances.insert(replica.clone(), known);
                }
            }
            let what = format!("{} is monitored from now on", spec.master);
            changes.push(self.change(&name, what, Some(entry)));
            named.insert(name);
        }
        if self.record.len() + changes.len() > GROUPS_MAX + going.len() {
            return Err((
                RefusalCode::Refused,
                format!("one node monitors at most {GROUPS_MAX} groups; nothing was added"),
            ));
        }
        self.check_capacity(&changes, going)?;
        Ok(changes)
    }

    /// Adds a pause to the changes for the groups in `paused` that are new.
    pub(super) fn pause_new_groups(
        &self,
        now: Time,
        mut changes: Vec<Change>,
        paused: &BTreeSet<GroupName>,
        reason: Option<&String>,
    ) -> Vec<Change> {
        for change in changes.iter_mut().filter(|change| paused.contains(&change.group)) {
            if self.record.entry(&change.group).is_none()
                && let Some(entry) = &mut change.entry
            {
                let reason = reason.cloned();
                Arc::make_mut(entry).status =
                    Status::Paused { reason, until: None, at: now, others_act: true };
            }
        }
        changes
    }

    /// Whether this node can be connected to the instances of these groups as well.
    fn check_capacity(
        &self,
        changes: &[Change],
        going: &BTreeSet<GroupName>,
    ) -> Result<(), Refusal> {
        let Some(room) = &self.policies.room else { return Ok(()) };
        let is_new = |name: &GroupName| going.contains(name) || self.record.entry(name).is_none();
        let needs = |entry: &GroupEntry| entry.instances.len().max(INSTANCES_PER_GROUP_MIN);
        let new = changes.iter().filter(|change| is_new(&change.group));
        let new: Vec<usize> = new.filter_map(|change| change.entry.as_deref()).map(needs).collect();
        let wanted: usize = new.iter().sum();
        let kept = self.record.entries().filter(|(name, _)| !going.contains(*name));
        let kept: usize = kept.map(|(_, entry)| needs(entry)).sum();
        if wanted == 0 || kept + wanted <= room.instances_max {
            return Ok(());
        }
        let groups = if new.len() == 1 { "group" } else { "groups" };
        Err((
            RefusalCode::Refused,
            format!(
                "{} new {groups} would need connections to {wanted} instances (a master and at least one replica each), \
                 in addition to the {kept} that this node already needs, but its limit is {}: {}; nothing was added",
                new.len(),
                room.instances_max,
                room.why
            ),
        ))
    }

    pub(super) fn replace(&self, now: Time, specs: &[GroupSpec]) -> Result<Vec<Change>, Refusal> {
        let none = BTreeSet::new();
        // The configured address of a group may have gone to another one.
        let known = specs.iter().filter(|spec| self.owners.of(&spec.master).is_some());
        let kept: BTreeSet<GroupName> = specs
            .iter()
            .flat_map(|spec| std::iter::once(&spec.master).chain(&spec.replicas))
            .filter_map(|addr| self.owner_of(addr, &none))
            .chain(known.filter_map(|spec| spec.name.clone()))
            .collect();
        let going: BTreeSet<GroupName> = self
            .record
            .entries()
            .map(|(name, _)| name)
            .filter(|name| !kept.contains(name))
            .cloned()
            .collect();
        let mut changes = self.removals(now, &going)?;
        // A name that is removed and added in one request gets a new entry in place of its old one.
        let added = self.add(specs, &going)?;
        let fenced = |name: &&GroupName| {
            self.group(name).is_some_and(|group| group.leaving_entry(now).is_some())
        };
        let mut taken =
            added.iter().map(|change| &change.group).filter(|name| going.contains(*name));
        if let Some(name) = taken.find(fenced) {
            return Err((
                RefusalCode::Busy,
                format!(
                    "the settings of the servers of the group {name} must be restored before another group can use its \
                     name: remove it, and try again when it is gone; nothing was done"
                ),
            ));
        }
        let replaced: BTreeSet<&GroupName> = added.iter().map(|change| &change.group).collect();
        changes.retain(|gone| !replaced.contains(&gone.group));
        changes.extend(added);
        Ok(changes)
    }

    pub(super) fn remove(&self, now: Time, which: &[String]) -> Result<Vec<Change>, Refusal> {
        let mut going = BTreeSet::new();
        for text in which {
            if let Ok(name) = GroupName::new(text)
                && self.record.entry(&name).is_some()
            {
                going.insert(name);
            } else if let Ok(addr) = text.parse::<Addr>() {
                let owner = self.owners.of(&addr).filter(|name| {
                    self.record
                        .entry(name)
                        .is_some_and(|entry| entry.instance_of(&addr) == Some(&entry.master))
                });
                going.extend(owner.cloned());
            }
        }
        self.removals(now, &going)
    }

    /// The change that cancels the pending removal of a group.
    fn cancel_removal(&self, name: &GroupName) -> Option<Change> {
        let entry = self.group(name)?.staying_entry()?;
        let what =
            format!("{name} is monitored again, before the settings of its servers were restored");
        Some(self.change(name, what, Some(entry)))
    }

    fn removals(&self, now: Time, going: &BTreeSet<GroupName>) -> Result<Vec<Change>, Refusal> {
        let busy = going
            .iter()
            .find(|name| self.record.entry(name).is_some_and(|entry| entry.saga.is_some()));
        if let Some(name) = busy {
            return Err((
                RefusalCode::Busy,
                format!(
                    "another change of the group {name} is in progress; try again when it has finished"
                ),
            ));
        }
        let removal = |name| {
            let entry = self.guarded(name)?.leaving_entry(now);
            Some(self.change(name, format!("{name} is no longer monitored"), entry))
        };
        Ok(going.iter().filter_map(removal).collect())
    }

    fn owner_of(&self, addr: &Addr, going: &BTreeSet<GroupName>) -> Option<GroupName> {
        self.owners.of(addr).filter(|name| !going.contains(*name)).cloned()
    }
}
