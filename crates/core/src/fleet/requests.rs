//! Requests from operators and programs: each becomes changes of the record, and is answered after their commit.

use std::collections::BTreeSet;

use super::{Fleet, Purpose};
use crate::addr::Addr;
use crate::event::{Answer, Refusal, RefusalCode, Request, RequestId, Tunable};
use crate::group::Group;
use crate::node::{GroupName, Leadership};
use crate::plan::proposals::Uncommitted;
use crate::procedures::request::{ChangeKind, RequestedChange};
use crate::record::{Change, GivenRule, GroupEntry, Status};
use crate::time::Time;

/// How often a request is retried when a group changes concurrently. A group that is being fenced commits twice for each
/// instance, and always comes first.
const TRIES_MAX: u32 = 32;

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
        if let Some(earlier) = self.proposals.obstacle_to(token, &request) {
            if !earlier.enqueue(id, request) {
                let message =
                    "too many registrations are waiting; nothing was done, try again".to_owned();
                self.answer(id, Answer::Refused { code: RefusalCode::Busy, message });
            }
            return;
        }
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

    pub(super) fn request_committed(&mut self, now: Time, proposal: u64) {
        let Some((purpose, waiting)) = self.proposals.close(proposal) else { return };
        match purpose {
            Purpose::Request { id, .. } => self.answer(id, Answer::Done),
            Purpose::Transfer { .. } => self.proposals.end_transfer(),
            Purpose::Merge(_) => {}
        }
        for (id, request) in waiting {
            self.try_request(now, id, request, 0);
        }
    }

    pub(super) fn request_lost(&mut self, now: Time, proposal: u64, lost: Uncommitted, why: &str) {
        let Some((purpose, waiting)) = self.proposals.close(proposal) else { return };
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
            (Purpose::Transfer { .. }, _) => {}
        }
        for (id, request) in waiting {
            match lost {
                Uncommitted::Certainly => self.try_request(now, id, request, 0),
                Uncommitted::Possibly => {
                    let message = format!(
                        "nothing was done, because the outcome of another registration is unknown ({why}); try again"
                    );
                    self.answer(id, Answer::Refused { code: RefusalCode::NoQuorum, message });
                }
            }
        }
    }

    fn resume(&self, name: Option<&GroupName>) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for (name, group) in self.selected(name)? {
            let Some(entry) = group.resumed_entry() else { continue };
            changes.push(self.change(name, format!("{name} is resumed"), Some(entry)));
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
            changes.push(self.change(which, format!("{which} is paused"), Some(entry)));
        }
        Ok(changes)
    }

    fn forget(&self, now: Time, name: &GroupName, addr: &Addr) -> Result<Vec<Change>, Refusal> {
        let group = self.require_group(name)?;
        let (entry, history) = group.forgotten_entry(now, &self.me, addr)?;
        let what = history.reason.clone();
        Ok(vec![Change { history: Some(history.into()), ..self.change(name, what, Some(entry)) }])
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
        Ok(self.if_changed(name, what, entry))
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
        Ok(self.if_changed(name, format!("{what} in {name}"), entry))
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

    fn if_changed(&self, name: &GroupName, what: String, entry: GroupEntry) -> Vec<Change> {
        let is_same = self.record.entry(name).is_some_and(|known| **known == entry);
        if is_same { Vec::new() } else { vec![self.change(name, what, Some(entry))] }
    }
}
