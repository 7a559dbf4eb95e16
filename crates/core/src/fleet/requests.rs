//! Requests from operators and programs: register, remove, replace, resume. A request is answered after its commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Fleet, Purpose};
use crate::addr::Addr;
use crate::event::{Answer, GroupSpec, Refusal, RefusalCode, Request, RequestId, Tunable};
use crate::group::Group;
use crate::limits::{GROUPS_MAX, INSTANCES_PER_GROUP_MIN};
use crate::node::{GroupName, Leadership};
use crate::plan::proposals::Uncommitted;
use crate::procedures::request::{ChangeKind, RequestedChange};
use crate::record::{Change, GivenRule, GroupEntry, Known, Status};
use crate::time::Time;

/// How often a request is retried when a group changes concurrently.
const TRIES_MAX: u32 = 5;

impl Fleet {
    pub(super) fn try_request(&mut self, now: Time, id: RequestId, request: Request, tries: u32) {
        let Some(token) = self.leadership.token() else {
            let why = match self.leadership == Leadership::None {
                true => "no leader is known",
                false => "this node is not the leader",
            };
            let message = format!("{why}; nothing was done");
            self.answer(id, Answer::Refused { code: RefusalCode::NoLeader, message });
            return;
        };
        let changes = match &request {
            Request::Add(specs) => self.add(specs, &BTreeSet::new()),
            Request::AddPaused { groups, paused, reason } => self
                .add(groups, &BTreeSet::new())
                .map(|changes| self.pause_new_groups(now, changes, paused, reason.as_ref())),
            Request::Replace(specs) => self.replace(now, specs),
            Request::Remove(which) => self.remove(now, which),
            Request::Switchover { group, to, timeout, dry_run, by } => {
                let kind = ChangeKind::Switchover { timeout: *timeout };
                let change =
                    RequestedChange { kind, to: to.clone(), by: by.clone(), dry_run: *dry_run };
                return self.replace_master(now, id, group, change);
            }
            Request::Failover { group, to, force, dry_run, by } => {
                let kind = ChangeKind::Failover { force: *force };
                let change =
                    RequestedChange { kind, to: to.clone(), by: by.clone(), dry_run: *dry_run };
                return self.replace_master(now, id, group, change);
            }
            Request::Resume(name) => self.resume(Some(name)),
            Request::ResumeAll => self.resume(None),
            Request::Rule { group, addr, rule } => self.rule(group, addr, *rule),
            Request::Tune { group, changes } => self.tune(group, changes),
            Request::Forget { group, addr } => self.forget(now, group, addr),
            Request::Pause { group, reason, until } => {
                self.pause(now, group.as_ref(), reason.as_ref(), *until, false)
            }
            Request::LeaveToOthers { group, reason } => {
                self.pause(now, Some(group), reason.as_ref(), None, true)
            }
        };
        match changes {
            Err((code, message)) => self.answer(id, Answer::Refused { code, message }),
            Ok(changes) if changes.is_empty() => self.answer(id, Answer::Done),
            Ok(changes) => self.propose(token, Purpose::Request { id, request, tries }, changes),
        }
    }

    /// The group itself answers the request when the operation has ended.
    fn replace_master(
        &mut self,
        now: Time,
        id: RequestId,
        name: &GroupName,
        change: RequestedChange,
    ) {
        if let Err((code, message)) = self.require_group(name) {
            return self.answer(id, Answer::Refused { code, message });
        }
        self.with_group(now, name, |group, ctx| group.accept_request(ctx, id, change));
    }

    pub(super) fn request_committed(&mut self, proposal: u64) {
        match self.proposals.close(proposal) {
            Some(Purpose::Request { id, .. }) => self.answer(id, Answer::Done),
            Some(Purpose::Merge(_)) | None => {}
        }
    }

    pub(super) fn request_lost(&mut self, now: Time, proposal: u64, lost: Uncommitted, why: &str) {
        let Some(purpose) = self.proposals.close(proposal) else { return };
        match (purpose, lost) {
            (Purpose::Request { id, request, tries }, Uncommitted::Certainly)
                if tries < TRIES_MAX =>
            {
                self.try_request(now, id, request, tries + 1);
            }
            (Purpose::Request { id, .. }, Uncommitted::Certainly) => {
                let message =
                    format!("nothing was done, because the change was not committed: {why}");
                self.answer(id, Answer::Refused { code: RefusalCode::NoQuorum, message });
            }
            (Purpose::Request { id, .. }, Uncommitted::Possibly) => {
                let message = format!(
                    "the outcome is unknown ({why}), and the change may still happen: check the group and its history"
                );
                self.answer(id, Answer::unknown(message));
            }
            (Purpose::Merge(name), _) => self.not_merged(now, &name),
        }
    }

    /// The changes that guard these groups too; `going` are removed in the same proposal.
    fn add(
        &self,
        specs: &[GroupSpec],
        going: &BTreeSet<GroupName>,
    ) -> Result<Vec<Change>, Refusal> {
        let mut changes: Vec<Change> = Vec::new();
        let mut named: BTreeSet<GroupName> = BTreeSet::new();
        let mut taken: BTreeSet<Addr> = BTreeSet::new();
        for spec in specs {
            if let Some(owner) = self.owner_of(&spec.master, going) {
                if let Some(stays) = self.cancel_removal(&owner).filter(|_| !named.contains(&owner))
                {
                    named.insert(owner);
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
            named.insert(name.clone());
            changes.push(Change {
                expect: self.record.revision(&name),
                what: format!("{} is monitored from now on", spec.master),
                group: name,
                entry: Some(entry.into()),
                history: None,
            });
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
    fn pause_new_groups(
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
                 beside the {kept} that this node has to hold already, and it can hold {}: {}; nothing was added",
                new.len(),
                room.instances_max,
                room.why
            ),
        ))
    }

    fn replace(&self, now: Time, specs: &[GroupSpec]) -> Result<Vec<Change>, Refusal> {
        let none = BTreeSet::new();
        let kept: BTreeSet<GroupName> = specs
            .iter()
            .flat_map(|spec| std::iter::once(&spec.master).chain(&spec.replicas))
            .filter_map(|addr| self.owner_of(addr, &none))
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

    fn remove(&self, now: Time, which: &[String]) -> Result<Vec<Change>, Refusal> {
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
        let group = self.group(name)?;
        let entry = group.staying_entry()?;
        let what =
            format!("{name} is monitored again, before the settings of its servers were restored");
        Some(changed(name, group, what, entry))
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
        Ok(going
            .iter()
            .filter_map(|name| {
                let group = self.group(name);
                if group.is_some_and(|group| group.entry().leaving.is_some()) {
                    return None;
                }
                Some(Change {
                    group: name.clone(),
                    expect: self.record.revision(name),
                    what: format!("{name} is no longer monitored"),
                    entry: group.and_then(|group| group.leaving_entry(now)).map(Arc::new),
                    history: None,
                })
            })
            .collect())
    }

    fn resume(&self, name: Option<&GroupName>) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for (name, group) in self.selected(name)? {
            let Some(entry) = group.resumed_entry() else { continue };
            changes.push(changed(name, group, format!("{name} is resumed"), entry));
        }
        Ok(changes)
    }

    fn pause(
        &self,
        now: Time,
        name: Option<&GroupName>,
        reason: Option<&String>,
        until: Option<Time>,
        others_act: bool,
    ) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for (which, group) in self.selected(name)? {
            let halted = matches!(group.entry().status, Status::Halted { .. });
            if name.is_none() && halted {
                continue;
            }
            let entry = group.paused_entry(now, reason.cloned(), until, others_act)?;
            changes.push(changed(which, group, format!("{which} is paused"), entry));
        }
        Ok(changes)
    }

    fn forget(&self, now: Time, name: &GroupName, addr: &Addr) -> Result<Vec<Change>, Refusal> {
        let group = self.require_group(name)?;
        let (entry, history) = group.forgotten_entry(now, &self.me, addr)?;
        let what = history.reason.clone();
        Ok(vec![Change { history: Some(history.into()), ..changed(name, group, what, entry) }])
    }

    fn rule(
        &self,
        name: &GroupName,
        addr: &Addr,
        rule: Option<GivenRule>,
    ) -> Result<Vec<Change>, Refusal> {
        let group = self.require_group(name)?;
        let entry = group.ruled_entry(addr, rule)?;
        let what = match rule {
            Some(given) => format!("{addr} has the rule {}", given.rule.name()),
            None => format!("{addr} has no rule set on request"),
        };
        Ok(if_changed(name, group, what, entry))
    }

    fn tune(
        &self,
        name: &GroupName,
        settings: &[(Tunable, Option<u64>)],
    ) -> Result<Vec<Change>, Refusal> {
        let group = self.require_group(name)?;
        let entry = group.tuned_entry(self.voters.len(), settings)?;
        let set = |(setting, value): &(Tunable, Option<u64>)| match value {
            Some(value) => format!("{} is {value}", setting.name()),
            None => format!("{} is as configured", setting.name()),
        };
        let what = settings.iter().map(set).collect::<Vec<_>>().join(", ");
        Ok(if_changed(name, group, format!("{what} in {name}"), entry))
    }

    /// The group of that name, or all but those on which another program acts: two programs must not act by accident.
    fn selected<'a>(
        &'a self,
        name: Option<&'a GroupName>,
    ) -> Result<Vec<(&'a GroupName, &'a Group)>, Refusal> {
        match name {
            Some(name) => Ok(vec![(name, self.require_group(name)?)]),
            None => {
                Ok(self.all_guarded().filter(|(_, group)| !group.is_left_to_others()).collect())
            }
        }
    }

    fn require_group(&self, name: &GroupName) -> Result<&Group, Refusal> {
        let unknown = || (RefusalCode::UnknownGroup, format!("there is no group named {name}"));
        self.guarded(name).ok_or_else(unknown)
    }

    fn owner_of(&self, addr: &Addr, going: &BTreeSet<GroupName>) -> Option<GroupName> {
        self.owners.of(addr).filter(|name| !going.contains(*name)).cloned()
    }
}

fn if_changed(name: &GroupName, group: &Group, what: String, entry: GroupEntry) -> Vec<Change> {
    if entry == *group.entry() { Vec::new() } else { vec![changed(name, group, what, entry)] }
}

fn changed(name: &GroupName, group: &Group, what: String, entry: GroupEntry) -> Change {
    Change {
        group: name.clone(),
        expect: group.revision(),
        what,
        entry: Some(entry.into()),
        history: None,
    }
}
