//! What the fleet asks of groups that may have the same servers or addresses.

use std::sync::Arc;

use super::{Context, Group};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::node::GroupName;
use crate::owners::Owners;
use crate::record::{GroupEntry, HistoryEntry};
use crate::time::Time;

impl Group {
    /// Whether the fleet has to compare it with other groups. This is asked after every event.
    pub(crate) fn may_overlap(&self, owners: &Owners) -> bool {
        !self.entry().confirmed
            || self.lead.learning.is_waiting()
            || self.rivals(owners).next().is_some()
    }

    /// The server that a registered address leads to, when it is a replica.
    pub(crate) fn leads_to(&self) -> Option<&Addr> {
        self.knowledge.watches.current(&self.entry().master)?.follows()
    }

    /// Whether the master of another group is this one's: it has the same address, or answers as a master to both.
    pub(crate) fn has_master_of(&self, other: &Self) -> bool {
        // An outdated name leads to the same mark, too. Only replicas can show that.
        let is_comparable = |facts: &Facts| {
            facts.is_master() && (facts.has_run_id() || !facts.replicas().is_empty())
        };
        let [ours, theirs] = [self, other].map(|group| {
            group.knowledge.master().filter(|it| it.current().is_some_and(is_comparable))
        });
        self.entry().master == other.entry().master
            || ours.zip(theirs).is_some_and(|(a, b)| a.is_twin_of(b))
    }

    /// Whether it has a replica that neither its master nor the other group knows. Then the address of its master may only lead
    /// to the wrong server. A run id in the record rules that out.
    pub(crate) fn has_replica_unknown_to(&self, other: &Self) -> bool {
        let (entry, master) = (self.entry(), self.knowledge.master_facts());
        entry.instances.keys().any(|addr| {
            *addr != entry.master
                && other.entry().instance_of(addr).is_none()
                && master
                    .is_some_and(|master| !master.has_run_id() && !entry.is_listed_by(master, addr))
        })
    }

    /// The process that it has, or is about to record, as its master.
    pub(crate) fn claimed_process(&self, ctx: &Context<'_>) -> Option<&Arc<str>> {
        let may_confirm = || ctx.leads() && !ctx.merging.contains(&self.knowledge.name);
        self.knowledge.master_process().filter(|_| self.entry().confirmed || may_confirm())
    }

    /// The other groups that have an address or the process of its master.
    pub(crate) fn rivals<'a>(&'a self, owners: &'a Owners) -> impl Iterator<Item = &'a GroupName> {
        self.knowledge.rivals(owners)
    }

    /// The replicas of its master whose addresses other groups own, with these groups; none while it is busy.
    pub(crate) fn wanted_addresses(&self, ctx: &Context<'_>) -> Vec<(Addr, GroupName)> {
        let see = self.knowledge.see(ctx);
        let wanted = see.replicas_owned_by_others().filter(|_| self.is_idle());
        wanted.map(|(addr, owner)| (addr.clone(), owner.clone())).collect()
    }

    /// The entry without an address that the master of `to` lists, and the history entry for that; `None` unless a replica of
    /// that group has the address now.
    pub(crate) fn entry_without(
        &self,
        ctx: &Context<'_>,
        addr: &Addr,
        to: &Self,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        if !self.is_idle() || !self.knowledge.see(ctx).has_lost_address_to(addr, to.entry()) {
            return None;
        }
        let to = &to.knowledge.name;
        let reason = format!(
            "{addr} was forgotten, because a replica of the group {to} has that address now"
        );
        Some(self.forget(ctx.now, ctx.me, addr, reason))
    }

    /// Whether the server that answered at one of this group's addresses is known not to be its instance.
    pub(crate) fn disowns(&self, socket: &Addr, facts: Option<&Facts>) -> bool {
        self.knowledge.disowns(socket, facts)
    }

    /// Ignores earlier answers from an unconfirmed address until it has answered again.
    pub(crate) fn outdate_readings(&mut self, now: Time) {
        if !self.entry().confirmed {
            self.knowledge.term.outdate_readings(now);
        }
    }
}
