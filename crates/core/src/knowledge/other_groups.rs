//! Where this group overlaps with another one: they have the same master, or an address has gone from one to the other.

use std::sync::Arc;

use super::{Knowledge, See};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::identity::is_of_another_host;
use crate::node::GroupName;
use crate::owners::Owners;
use crate::record::GroupEntry;
use crate::view::How;

impl Knowledge {
    /// The run id or the mark of the master. The record comes first, because the address may lead to a stranger now.
    pub(crate) fn master_process(&self) -> Option<&Arc<str>> {
        self.record.master_run_id.as_ref().or_else(|| self.master()?.process_id())
    }

    /// The other groups that have an address or the process of this group's master.
    pub(crate) fn rivals<'a>(&'a self, owners: &'a Owners) -> impl Iterator<Item = &'a GroupName> {
        let by_process =
            self.master_process().into_iter().flat_map(|id| owners.claimants_of_process(id));
        owners
            .claimants_of_master(&self.record)
            .chain(by_process)
            .filter(|name| **name != self.name)
    }
}

impl See<'_> {
    /// Whether an address belongs to another group.
    pub(crate) fn is_foreign(&self, addr: &Addr) -> bool {
        self.ctx.owners.other_than(&self.name, addr).is_some()
    }

    /// The replicas that the master lists at addresses of other groups, with these groups.
    pub(crate) fn replicas_owned_by_others(&self) -> impl Iterator<Item = (&Addr, &GroupName)> {
        let listed =
            self.watches.current(&self.record.master).into_iter().flat_map(Facts::replicas);
        listed.filter_map(|addr| Some((addr, self.ctx.owners.other_than(&self.name, addr)?)))
    }

    /// Whether the server at an address of this group is a replica of the `other` group, whose master lists it. The list alone
    /// does not show that: it can be outdated, and the address can mean another server there.
    pub(crate) fn has_lost_address_to(&self, addr: &Addr, other: &GroupEntry) -> bool {
        let Some((known, watch)) = self.record.instances.get(addr).zip(self.watches.get(addr))
        else {
            return false;
        };
        // A replica that still follows the address is only recognised while the group has it.
        let is_followed =
            self.watches.values().any(|it| it.current().and_then(Facts::follows) == Some(addr));
        // Requests give a group by its name or its master, so that must not be two different groups.
        let is_name = self.name == GroupName::from(addr);
        let is_needed = known.listed || *addr == self.record.master || is_followed || is_name;
        if is_needed || is_of_another_host(addr, &other.master) {
            return false;
        }
        if watch.how() == How::Auth {
            // Groups can have passwords of their own.
            let master = self.watches.current_master(&self.record.master);
            return master.is_some_and(|master| !self.record.is_listed_by(master, addr));
        }
        let Some(facts) = watch.current().filter(|facts| facts.link_up()) else { return false };
        let Some(of) = facts.follows() else { return false };
        let is_theirs = match &facts.replication_id {
            Some(id) => other.lineage.contains(id) && !self.record.lineage.contains(id),
            None => other.follows_master(facts),
        };
        // A replica that an outdated name has misled, or that was pointed away by hand, is brought back.
        let is_misled = self.record.instance_called(of).is_some() && !self.is_foreign(of);
        let was_pointed_away = self.members.followed(addr).is_some_and(|before| before != of);
        is_theirs && !is_misled && !was_pointed_away
    }

    /// Two groups can record an address at the same time, and only its owner gets the answers. Groups with the same master keep
    /// what they know, because either may be the one that stays.
    pub(crate) fn drop_foreign_replicas(&self, entry: &mut GroupEntry) {
        if self.rivals(self.ctx.owners).next().is_none() {
            entry.instances.retain(|addr, known| {
                *addr == entry.master || known.listed || !self.is_foreign(addr)
            });
        }
    }

    /// Says so if another group has the same master.
    pub(super) fn describe_shared_master(&self) -> Option<String> {
        let rival = self.rivals(self.ctx.owners).next().filter(|_| self.record.confirmed)?;
        Some(format!(
            "the master {} also belongs to the group {rival}, and each group could promote another replica; remove one of \
             them, unless the address leads to the wrong server",
            self.record.master
        ))
    }

    /// Says so if a replica cannot join the group.
    pub(super) fn describe_replica_owned_by_other(&self) -> Option<String> {
        let (addr, owner) = self.replicas_owned_by_others().next()?;
        Some(format!(
            "the master lists {addr}, which cannot be promoted while that address belongs to the group {owner}"
        ))
    }
}
