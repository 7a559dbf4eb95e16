//! Identifies servers, first by what they report and then by address, since names, NAT and announced addresses differ.

use std::collections::BTreeMap;
use std::time::Duration;

use super::See;
use crate::addr::Addr;
use crate::instance::{Facts, ReplicationId, Role};
use crate::knowledge::watches::Watches;
use crate::limits::INSTANCES_PER_GROUP_MAX;
use crate::node::GroupName;
use crate::owners::Owners;
use crate::record::{GroupEntry, Known};

/// A master lists a replica as soon as that acknowledged something, which it does each second.
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// Maximum number of replicas' names for one master that are kept.
const NAMES_MAX: usize = 8;

impl GroupEntry {
    /// Whether an instance was seen to belong to the group.
    pub(crate) fn is_attached(&self, addr: &Addr) -> bool {
        self.instances.get(addr).is_some_and(|known| known.attached)
    }

    /// The instance that a replica's configured master address refers to.
    pub(crate) fn instance_called(&self, of: &Addr) -> Option<&Addr> {
        let named = || self.instances.iter().find(|(_, known)| known.names.contains(of));
        self.instance_of(of).or_else(|| named().map(|(addr, _)| addr))
    }

    /// The instance that another one follows.
    pub(crate) fn followed_by(&self, facts: &Facts) -> Option<&Addr> {
        self.instance_called(facts.follows()?)
    }

    /// Whether a replica follows the recorded master, under a name that the record knows.
    pub(crate) fn follows_master(&self, facts: &Facts) -> bool {
        self.followed_by(facts) == Some(&self.master)
    }

    /// The other group that a replica follows, unless it has this group's history. Nothing else identifies a replica of LedisDB,
    /// or one that waits for its first copy.
    pub(crate) fn other_group_followed_by<'a>(
        &self,
        owners: &'a Owners,
        addr: &Addr,
        facts: &Facts,
    ) -> Option<&'a GroupName> {
        let of = facts.follows().filter(|_| !self.shares_history(facts))?;
        owners
            .of(of)
            .filter(|_| self.instance_called(of).is_none() && !is_of_another_host(of, addr))
    }

    /// The other addresses of an instance.
    pub(crate) fn aliases_of(&self, addr: &Addr) -> impl Iterator<Item = &Addr> + Clone {
        self.instances.get(addr).into_iter().flat_map(|known| &known.aliases)
    }

    /// Whether a server has reported this id, and it is a history of the group's masters.
    pub(crate) fn has_history(&self, id: &Option<ReplicationId>) -> bool {
        id.as_ref().is_some_and(|id| self.lineage.contains(id))
    }

    /// Whether an instance is on the newest history that the record knows.
    pub(crate) fn is_on_newest_history(&self, facts: &Facts) -> bool {
        facts.replication_id.is_some() && facts.replication_id.as_ref() == self.lineage.first()
    }

    /// Whether an instance is, or was, on a history of the group's masters.
    pub(crate) fn shares_history(&self, facts: &Facts) -> bool {
        self.has_history(&facts.replication_id) || self.has_history(&facts.second_replication_id)
    }

    /// Whether a replica that names no history, as Redis before 4, has no link to the master. After a restart of the master, that
    /// is the only sign that it still has the earlier data.
    pub(crate) fn awaits_master_without_id(&self, facts: &Facts) -> bool {
        facts.replication_id.is_none() && self.follows_master(facts) && !facts.link_up()
    }

    /// Whether a server has the group's history, or follows one of its members. An address that was only listed, or that a
    /// registration passed through, may be the master of another group.
    pub(crate) fn is_related(&self, facts: &Facts) -> bool {
        self.shares_history(facts) || self.followed_by(facts).is_some_and(|of| self.is_attached(of))
    }

    /// Whether a server that reports a history is neither related to the group nor the process of its master.
    pub(crate) fn is_unrelated(&self, facts: &Facts) -> bool {
        facts.replication_id.is_some()
            && facts.run_id != self.master_run_id
            && !self.is_related(facts)
    }

    /// Whether a master lists this instance among its replicas.
    pub(crate) fn is_listed_by(&self, master: &Facts, addr: &Addr) -> bool {
        master.replicas().iter().any(|replica| self.instance_of(replica) == Some(addr))
    }

    /// Whether a master lists a replica at `to`, another port of its host, and not at `from`. A replica announces the port
    /// that fits the way it replicates, with or without TLS, so that is where the others can follow it.
    pub(crate) fn has_moved(&self, master: &Facts, from: &Addr, to: &Addr) -> bool {
        let replicas = master.replicas();
        let aliases = self.aliases_of(from);
        let mut before = aliases.filter(|alias| alias.port() == from.port()).chain([from]);
        from.port() != to.port()
            && *from != self.master
            && replicas.contains(to)
            && before.clone().all(|addr| !replicas.contains(addr))
            && before.any(|addr| addr.host() == to.host())
    }

    /// Records that an instance belongs to the group.
    pub(crate) fn attach(&mut self, addr: &Addr) {
        self.edit(addr, |known| known.attached = true);
    }

    /// Adds an address to be probed, unless the group is full. It belongs to the group only once it is attached.
    pub(crate) fn add_instance(&mut self, addr: &Addr) {
        if self.instances.len() < INSTANCES_PER_GROUP_MAX {
            self.instances.entry(addr.clone()).or_default();
        }
    }

    /// The address by which one instance can be told of another. A loopback address leads to the host that uses it, so it
    /// is never told to an instance on another host; `None` when no other address is known.
    pub(crate) fn address_for(&self, told: &Addr, of: &Addr) -> Option<Addr> {
        if !is_of_another_host(of, told) {
            return Some(of.clone());
        }
        let known = self.instances.get(of)?;
        known.aliases.iter().chain(&known.names).find(|name| !name.is_loopback()).cloned()
    }

    /// Records a name that a replica uses for the recorded master, replacing any earlier meaning of the name.
    pub(crate) fn add_master_name(&mut self, name: &Addr) {
        if self.instance_called(name) == Some(&self.master) {
            return;
        }
        self.forget_name(name);
        if let Some(known) = self.instances.get_mut(&self.master)
            && known.names.len() < NAMES_MAX
        {
            known.names.insert(name.clone());
        }
    }

    /// Forgets a name, because it is unknown which server replicas mean by it.
    pub(crate) fn forget_name(&mut self, name: &Addr) {
        for known in self.instances.values_mut() {
            known.names.remove(name);
        }
    }
}

impl See<'_> {
    /// Whether a master lists a replica that can join the group.
    pub(crate) fn lists_new_replica(&self, master: &Facts) -> bool {
        let is_new = |addr| self.record.instance_of(addr).is_none() && !self.is_foreign(addr);
        self.record.instances.len() < INSTANCES_PER_GROUP_MAX
            && master.replicas().iter().any(is_new)
    }

    /// See [`follows_recorded`]. A master without a history may fail to list a replica. So a process that has followed it still
    /// counts after it was given an unknown address, if that has the master's port and delivers its data.
    pub(crate) fn follows_recorded(&self, addr: &Addr, facts: &Facts) -> bool {
        let may_be_another_name = |of: &Addr| {
            facts.replication_id.is_none()
                && self.members.followed(addr).is_some()
                && self.record.instance_called(of).is_none()
                && !self.is_foreign(of)
                && master_has_port(&self.record, of.port())
                && !self.watches.is_unfed(addr)
        };
        follows_recorded(&self.record, &self.watches, self.ctx.owners, addr, facts)
            || facts.follows().is_some_and(may_be_another_name)
    }
}

/// Whether an instance follows the recorded master, by whatever name it calls it.
///
/// A known address is decisive. An unknown address may be another name of the master. The master's list of replicas or a
/// shared history confirms that, unless the master identifies all its replicas and this instance is not among them.
pub(crate) fn follows_recorded(
    entry: &GroupEntry,
    watches: &Watches,
    owners: &Owners,
    addr: &Addr,
    facts: &Facts,
) -> bool {
    let Some(of) = facts.follows() else { return false };
    if let Some(of) = entry.instance_called(of) {
        return *of == entry.master;
    }
    if entry.other_group_followed_by(owners, addr, facts).is_some() {
        return false;
    }
    let master = watches.facts(&entry.master);
    let listed = master.is_some_and(|master| entry.is_listed_by(master, addr));
    let attached = entry.is_attached(addr);
    // A master keeps listing the address of a replica that was cut off, even when another server has it.
    let fits = facts.replication_id.as_ref().is_none_or(|id| {
        !facts.link_up()
            || entry.lineage.contains(id)
            || master.is_some_and(|master| master.replication_id.as_ref() == Some(id))
    });
    listed && fits
        || attached && entry.is_on_newest_history(facts) && !is_unlisted(entry, watches, addr)
}

/// Whether the recorded master lists only other replicas, each by an address at which a replica of it answers. Any other
/// instance with a link follows one of these.
pub(crate) fn is_unlisted(entry: &GroupEntry, watches: &Watches, addr: &Addr) -> bool {
    let Some(watch) = watches.get(addr).filter(|watch| watch.facts().is_some_and(Facts::link_up))
    else {
        return false;
    };
    let Some(master) = watches.serving(&entry.master) else { return false };
    let Some(facts) = master.facts().filter(|facts| facts.flavor.lists_all_replicas()) else {
        return false;
    };
    let Role::Master { replicas } = &facts.role else { return false };
    let answers = |replica: &Addr| {
        let other = entry.instance_of(replica).and_then(|addr| watches.get(addr));
        other.is_some_and(|other| other.serves() && !other.is_master())
    };
    // A replica may still report its link to the previous process of the master.
    let since = watch.standing_since().max(master.process_since());
    facts.asked_at >= since + LISTED_WITHIN && replicas.iter().all(answers)
}

/// Whether the recorded master is known by an address with this port.
fn master_has_port(entry: &GroupEntry, port: u16) -> bool {
    entry.aliases_of(&entry.master).chain([&entry.master]).any(|name| name.port() == port)
}

/// Whether `addr` is valid only on its own host, and `seen_from` shows that another host is involved.
pub(crate) fn is_of_another_host(addr: &Addr, seen_from: &Addr) -> bool {
    addr.is_loopback() && !seen_from.is_loopback()
}

/// Whether two instances are one process under two addresses: it has the same run id.
pub(crate) fn same_process(a: &Facts, b: &Facts) -> bool {
    a.run_id.is_some() && a.run_id == b.run_id
}

/// Two instances of a group that are one process. Pairs that `stay_apart` are skipped.
pub(crate) fn twins(
    entry: &GroupEntry,
    watches: &Watches,
    stay_apart: impl Fn(&Addr, &Addr) -> bool,
) -> Option<(Addr, Addr)> {
    let mut seen: BTreeMap<&str, &Addr> = BTreeMap::new();
    for (addr, watch) in watches.iter().filter(|(addr, _)| entry.instances.contains_key(*addr)) {
        let Some(process) = watch.current().and(watch.process_id()) else { continue };
        if let Some(other) = seen.insert(process, addr).filter(|other| !stay_apart(other, addr)) {
            return Some((other.clone(), addr.clone()));
        }
    }
    None
}

/// Merges two instances: `goes` becomes another name of `stays`, and of no other instance. If it was the master, `stays` is.
pub(crate) fn merge_instances(entry: &mut GroupEntry, stays: &Addr, goes: &Addr) {
    let twin = entry.instances.remove(goes).unwrap_or_default();
    for known in entry.instances.values_mut() {
        known.aliases.remove(goes);
    }
    if entry.master == *goes {
        entry.master = stays.clone();
    }
    let is_master = *stays == entry.master;
    entry.edit(stays, |known| {
        // Every field is named, so that a new one cannot be forgotten.
        *known = Known {
            aliases: known.aliases.union(&twin.aliases).chain([goes]).cloned().collect(),
            names: &known.names | &twin.names,
            attached: known.attached || twin.attached,
            was_master: known.was_master || twin.was_master,
            role_written: if known.was_master || !twin.was_master {
                known.role_written
            } else {
                twin.role_written
            },
            listed: known.listed || twin.listed,
            abandoned: known.abandoned.max(twin.abandoned),
            trouble: known.trouble.or(twin.trouble),
            rule: known.rule.or(twin.rule),
            fenced: known.fenced.take().or(twin.fenced),
            copy: if is_master { None } else { known.copy.or(twin.copy) },
        };
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::Link;
    use crate::record::{FullCopy, Trouble};
    use crate::sample::{addr, answered, at, id, master, replica};

    #[test]
    fn an_unknown_master_address_is_recognized_by_history_or_replica_list() {
        let mut entry = GroupEntry::new(addr(1));
        entry.lineage = vec![id("h"), id("before")];
        entry.instances.insert(addr(2), Known { attached: true, ..Known::default() });
        let watches = crate::sample::watches([(addr(1), answered(1, master(at(0))))]);
        let (owners, up) = (Owners::default(), Link::Up { last_io_secs: 0 });
        let facts = replica(at(0), &addr(99), up.clone());
        assert!(follows_recorded(&entry, &watches, &owners, &addr(2), &facts));
        let straggler = Facts { replication_id: Some(id("before")), ..facts.clone() };
        assert!(!follows_recorded(&entry, &watches, &owners, &addr(2), &straggler));
        let listing = Facts { role: Role::Master { replicas: vec![addr(2)] }, ..master(at(0)) };
        let watches = crate::sample::watches([(addr(1), answered(1, listing))]);
        assert!(follows_recorded(&entry, &watches, &owners, &addr(2), &straggler));
        entry.instances.insert(addr(3), Known::default());
        let sibling = replica(at(0), &addr(3), up);
        assert!(
            !follows_recorded(&entry, &watches, &owners, &addr(2), &sibling),
            "a known other one"
        );
    }

    #[test]
    fn a_server_on_another_host_is_never_given_a_loopback_address() {
        let elsewhere = Addr::new("10.0.0.3", 1).expect("an address");
        let mut entry = GroupEntry::new(addr(1));
        assert_eq!(entry.address_for(&addr(2), &addr(1)), Some(addr(1)), "it is on the same host");
        assert_eq!(entry.address_for(&elsewhere, &addr(1)), None);
        let name = Addr::new("10.0.0.1", 1).expect("an address");
        entry.add_master_name(&name);
        assert_eq!(entry.address_for(&elsewhere, &addr(1)), Some(name));
    }

    #[test]
    fn an_instance_keeps_its_past_under_a_new_name() {
        let (copy, trouble) = (Some(FullCopy::Owed), Some(Trouble::Link));
        let known =
            Known { was_master: true, role_written: true, copy, trouble, ..Known::default() };
        let mut entry = GroupEntry::new(addr(1));
        entry.instances.extend([(addr(2), known.clone()), (addr(3), Known::default())]);
        merge_instances(&mut entry, &addr(3), &addr(2));
        assert_eq!(entry.instances[&addr(3)], Known { aliases: [addr(2)].into(), ..known });
    }

    #[test]
    fn one_process_under_two_addresses_is_one_instance() {
        let mut entry = GroupEntry::new(addr(5));
        entry.instances.insert(addr(2), Known { attached: true, ..Known::default() });
        let watches = crate::sample::watches([
            (addr(2), answered(2, master(at(0)))),
            (addr(5), answered(5, master(at(0)))),
        ]);
        assert_eq!(twins(&entry, &watches, |_, _| false), Some((addr(2), addr(5))));
        merge_instances(&mut entry, &addr(5), &addr(2));
        assert_eq!(entry.instance_of(&addr(2)), Some(&addr(5)));
        assert!(entry.instances[&addr(5)].attached);
        assert_eq!(twins(&entry, &watches, |_, _| false), None);
    }
}
