//! What the fleet asks of one group. Most requests of operators only need the entry that the fleet then proposes.

use std::sync::Arc;

use super::{Context, Group};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode, RequestId, Tunable};
use crate::node::NodeId;
use crate::policy::Policy;
use crate::procedures::request::RequestedChange;
use crate::record::{GivenRule, GroupEntry, HistoryEntry, Kept, Status};
use crate::time::Time;

impl Group {
    /// Takes a request to change the master. Its answer comes as an action.
    pub(crate) fn accept_request(
        &mut self,
        ctx: &Context<'_>,
        id: RequestId,
        change: RequestedChange,
    ) {
        if self.lead.request.accept(&self.knowledge.see(ctx), &mut self.orders, id, change) {
            self.knowledge.watches.iter_mut().for_each(|(_, watch)| watch.ask(ctx.now, ctx.now));
            self.standing_changed(ctx);
        }
    }

    /// The group is not guarded any more.
    pub(crate) fn request_removed(&mut self) {
        let why = format!("the group {} was removed; nothing was done", self.knowledge.name);
        self.lead.request.refuse(&mut self.orders, RefusalCode::UnknownGroup, why);
    }

    /// The entry with which an operator's resume would be committed, when there is something to resume.
    pub fn resumed_entry(&self) -> Option<GroupEntry> {
        let status = match self.entry().status {
            Status::Halted { .. } => Status::Active,
            Status::Paused { .. } => Status::Resuming,
            Status::Active | Status::Resuming => return None,
        };
        Some(GroupEntry { status, ..self.knowledge.record.draft() })
    }

    /// The entry with which an operator's pause would be committed.
    ///
    /// # Errors
    /// A sentence that says why it cannot be paused, when something is being done to it or it is halted.
    pub fn paused_entry(
        &self,
        at: Time,
        reason: Option<String>,
        until: Option<Time>,
        others_act: bool,
    ) -> Result<GroupEntry, Refusal> {
        let name = &self.knowledge.name;
        if self.entry().saga.is_some() {
            let why =
                format!("another change of the group {name} must finish first; try again later");
            return Err((RefusalCode::Busy, why));
        }
        let others_act = others_act || self.is_left_to_others();
        if others_act && until.is_some() {
            let why = format!(
                "another program acts on the group {name}, so its pause cannot end by itself; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        let at = match self.entry().status {
            Status::Halted { .. } => {
                let why = format!(
                    "the group {name} is halted, so nothing is done to it until you resume it"
                );
                return Err((RefusalCode::Refused, why));
            }
            Status::Paused { at, .. } => at,
            Status::Active | Status::Resuming => at,
        };
        Ok(GroupEntry {
            status: Status::Paused { reason, until, at, others_act },
            ..self.knowledge.record.draft()
        })
    }

    /// Whether the group is paused because another program acts on it.
    pub(crate) fn is_left_to_others(&self) -> bool {
        matches!(self.entry().status, Status::Paused { others_act: true, .. })
    }

    /// The entry with the rule of an instance set or removed.
    ///
    /// # Errors
    /// When the group has no such instance.
    pub fn ruled_entry(&self, addr: &Addr, rule: Option<GivenRule>) -> Result<GroupEntry, Refusal> {
        let mut entry = self.knowledge.record.draft();
        entry.edit(self.knowledge.instance_named(addr)?, |known| known.rule = rule);
        Ok(entry)
    }

    /// The entry with these settings, or why the group could not be guarded with them by so many voters.
    pub(crate) fn tuned_entry(
        &self,
        voters: usize,
        changes: &[(Tunable, Option<u64>)],
    ) -> Result<GroupEntry, Refusal> {
        self.knowledge.policy.tune(self.knowledge.record.draft(), voters, changes)
    }

    /// Replaces the configured rules. Run-time settings still override them.
    pub(crate) fn configure(&mut self, ctx: &Context<'_>, policy: Arc<Policy>) {
        if self.knowledge.policy.configure(policy, &self.knowledge.record) {
            for (addr, watch) in self.knowledge.watches.iter_mut() {
                watch.reschedule(ctx.now, addr, &self.knowledge.policy);
            }
            self.standing_changed(ctx);
        }
    }

    /// The entry without a replica that is permanently gone, and the history entry for its removal.
    ///
    /// # Errors
    /// A sentence that says why it cannot be forgotten.
    pub fn forgotten_entry(
        &self,
        now: Time,
        me: &NodeId,
        addr: &Addr,
    ) -> Result<(GroupEntry, HistoryEntry), Refusal> {
        let (name, watches) = (&self.knowledge.name, &self.knowledge.watches);
        let (addr, master) = (self.knowledge.instance_named(addr)?, &self.entry().master);
        let entry = self.entry();
        if addr == master {
            let why = format!(
                "{addr} is the recorded master of the group {name}, not a replica; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        if entry.saga.is_some() {
            let why = format!(
                "another change of the group {name} is in progress; try again when it has finished"
            );
            return Err((RefusalCode::Busy, why));
        }
        let is_listed = watches.current(master).is_some_and(|of| entry.is_listed_by(of, addr));
        if is_listed
            || watches
                .current(addr)
                .is_some_and(|facts| facts.link_up() && entry.follows_master(facts))
        {
            let why = format!(
                "{addr} is attached to the master {master} and would be found again at once: shut it down or point it \
                 elsewhere first; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        let reason = match entry.fenced(addr) {
            None => format!("{addr} was forgotten on request"),
            Some(fenced) => format!(
                "{addr} was forgotten on request; its min-replicas-to-write remains {}, and was {} before redis-failover set it",
                fenced.set.to_write, fenced.former.to_write
            ),
        };
        Ok(self.forget(now, me, addr, reason))
    }

    /// The entry without an instance, and the history entry that gives the reason.
    pub(super) fn forget(
        &self,
        now: Time,
        me: &NodeId,
        addr: &Addr,
        reason: String,
    ) -> (GroupEntry, HistoryEntry) {
        let mut entry = self.knowledge.record.draft();
        entry.instances.remove(addr);
        entry.history_next += 1;
        (entry, self.knowledge.replica_event(now, me, addr, reason))
    }

    /// The entry to commit for a request to remove the group; `None`: it is removed at once, because no setting has to be
    /// restored.
    pub(crate) fn leaving_entry(&self, now: Time) -> Option<GroupEntry> {
        let mut entry = GroupEntry { leaving: Some(now), ..self.knowledge.record.draft() };
        for fenced in entry.instances.values_mut().filter_map(|known| known.fenced.as_mut()) {
            (fenced.set, fenced.kept) = (fenced.former, Kept::Unknown);
        }
        entry.instances.values().any(|known| known.fenced.is_some()).then_some(entry)
    }

    /// The entry that cancels a pending removal of the group.
    pub(crate) fn staying_entry(&self) -> Option<GroupEntry> {
        self.entry().leaving.map(|_| GroupEntry { leaving: None, ..self.knowledge.record.draft() })
    }
}
