//! Which group an address, a history of writes or a master's process belongs to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::addr::Addr;
use crate::instance::ReplicationId;
use crate::node::GroupName;
use crate::record::{GroupEntry, Record};

/// The group that owns each address and history, according to the record.
#[derive(Debug, Default)]
pub struct Owners {
    addrs: Claims<Addr>,
    histories: Claims<ReplicationId>,
    /// By run id or mark. The record has neither marks nor the process of a new group, so these are what this node has read.
    masters: Claims<Arc<str>>,
}

/// Each key has one owner. In the rare case that several groups claim a key, the first by name owns it, so that all nodes
/// agree regardless of the order of events.
#[derive(Debug)]
struct Claims<K> {
    owner: BTreeMap<K, GroupName>,
    others: BTreeMap<K, BTreeSet<GroupName>>,
}

impl<K> Default for Claims<K> {
    fn default() -> Self {
        Self { owner: BTreeMap::new(), others: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Claims<K> {
    fn claim(&mut self, thing: &K, name: &GroupName) {
        match self.owner.get_mut(thing) {
            None => {
                self.owner.insert(thing.clone(), name.clone());
            }
            Some(owner) if owner == name => {}
            Some(owner) => {
                let second = owner.clone().max(name.clone());
                *owner = owner.clone().min(name.clone());
                self.others.entry(thing.clone()).or_default().insert(second);
            }
        }
    }

    /// The groups that claim a key, when there are several.
    fn rivals(&self, thing: &K) -> impl Iterator<Item = &GroupName> {
        let others = self.others.get(thing);
        others.into_iter().flat_map(|others| others.iter().chain(self.owner.get(thing)))
    }

    fn give_up(&mut self, thing: &K, name: &GroupName) {
        let others = self.others.get_mut(thing);
        if self.owner.get(thing) != Some(name) {
            if let Some(others) = others {
                others.remove(name);
            }
        } else if let Some(next) = others.and_then(BTreeSet::pop_first) {
            self.owner.insert(thing.clone(), next);
        } else {
            self.owner.remove(thing);
        }
        if self.others.get(thing).is_some_and(BTreeSet::is_empty) {
            self.others.remove(thing);
        }
    }
}

impl Owners {
    /// Takes the addresses and histories of a whole record, in place of the present ones.
    pub(crate) fn restore(&mut self, record: &Record) {
        (self.addrs, self.histories) = Default::default();
        for (name, entry) in record.entries() {
            self.note(name, None, Some(entry));
        }
    }

    /// One group's master is another process.
    pub(crate) fn note_master(
        &mut self,
        name: &GroupName,
        before: Option<&Arc<str>>,
        after: Option<&Arc<str>>,
    ) {
        if let Some(process) = before {
            self.masters.give_up(process, name);
        }
        if let Some(process) = after {
            self.masters.claim(process, name);
        }
    }

    /// One group's entry changed.
    pub(crate) fn note(
        &mut self,
        name: &GroupName,
        before: Option<&GroupEntry>,
        after: Option<&GroupEntry>,
    ) {
        for addr in before.into_iter().flat_map(addresses) {
            self.addrs.give_up(addr, name);
        }
        for id in before.into_iter().flat_map(|entry| &entry.lineage) {
            self.histories.give_up(id, name);
        }
        for addr in after.into_iter().flat_map(addresses) {
            self.addrs.claim(addr, name);
        }
        for id in after.into_iter().flat_map(|entry| &entry.lineage) {
            self.histories.claim(id, name);
        }
    }

    /// The group of an address, aliases included.
    pub fn of(&self, addr: &Addr) -> Option<&GroupName> {
        self.addrs.owner.get(addr)
    }

    /// The group of an address, unless that is the group `own`.
    pub(crate) fn other_than(&self, own: &GroupName, addr: &Addr) -> Option<&GroupName> {
        self.of(addr).filter(|owner| *owner != own)
    }

    /// The groups that have an address of this master, when there are several. They have recorded it at the same time.
    pub(crate) fn claimants_of_master<'a>(
        &'a self,
        entry: &'a GroupEntry,
    ) -> impl Iterator<Item = &'a GroupName> {
        // This is asked after every event, and hardly any address is disputed.
        let master = (!self.addrs.others.is_empty()).then_some(&entry.master);
        let known = master.and_then(|master| entry.instances.get(master));
        let aliases = known.into_iter().flat_map(|known| &known.aliases);
        aliases.chain(master).flat_map(|addr| self.addrs.rivals(addr))
    }

    /// The group whose master is this process.
    pub(crate) fn of_master(&self, process: &str) -> Option<&GroupName> {
        self.masters.owner.get(process)
    }

    /// The groups whose master is this process, when there are several.
    pub(crate) fn claimants_of_process(
        &self,
        process: &Arc<str>,
    ) -> impl Iterator<Item = &GroupName> {
        self.masters.rivals(process)
    }

    /// The group whose masters had this history, if there is exactly one such group.
    pub fn of_history(&self, id: &ReplicationId) -> Option<&GroupName> {
        self.histories.owner.get(id).filter(|_| !self.histories.others.contains_key(id))
    }
}

/// All addresses that an entry owns, aliases and names of its master included.
fn addresses(entry: &GroupEntry) -> impl Iterator<Item = &Addr> {
    let instances = entry.instances.iter();
    instances
        .flat_map(|(addr, known)| std::iter::once(addr).chain(&known.aliases))
        .chain(&entry.role_names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{addr, id};

    #[test]
    fn a_shared_address_belongs_to_the_first_group_by_name_until_it_is_removed() {
        let entry = |history: &str| {
            let mut entry = GroupEntry::new(addr(1));
            entry.lineage = vec![id(history)];
            entry
        };
        let name = |text: &str| GroupName::new(text).expect("a name");
        let (a, b) = (name("a"), name("b"));
        let mut owners = Owners::default();
        owners.note(&b, None, Some(&entry("of b")));
        assert_eq!(owners.of(&addr(1)), Some(&b));
        owners.note(&a, None, Some(&entry("of a")));
        assert_eq!(owners.of(&addr(1)), Some(&a), "whatever was heard first");
        assert_eq!(owners.of_history(&id("of b")), Some(&b));
        owners.note(&a, Some(&entry("of a")), Some(&entry("of b")));
        assert_eq!(owners.of_history(&id("of b")), None, "both have it");
        assert_eq!(owners.of_history(&id("of a")), None);
        owners.note(&a, Some(&entry("of b")), None);
        assert_eq!(owners.of(&addr(1)), Some(&b));
        assert_eq!(owners.of_history(&id("of b")), Some(&b));
        owners.note(&b, Some(&entry("of b")), None);
        assert_eq!((owners.of(&addr(1)), owners.of_history(&id("of b"))), (None, None));
    }
}
