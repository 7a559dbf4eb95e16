//! Which group an address or a history of writes belongs to.

use std::collections::BTreeMap;

use crate::addr::Addr;
use crate::instance::ReplicationId;
use crate::node::GroupName;
use crate::record::{GroupEntry, Record};

/// The group that owns each address and history, according to the record.
#[derive(Debug, Default)]
pub struct Owners {
    addrs: Claims<Addr>,
    histories: Claims<ReplicationId>,
}

/// The groups that claim each key, sorted by name. In the rare case that there are several, the first owns the key, so that
/// all nodes agree regardless of the order of events.
type Claims<K> = BTreeMap<K, Vec<GroupName>>;

/// Replaces the claims of one group.
fn reclaim<'a, K: Ord + Clone + 'a>(
    claims: &mut Claims<K>,
    name: &GroupName,
    before: impl Iterator<Item = &'a K>,
    after: impl Iterator<Item = &'a K>,
) {
    for key in before {
        let Some(names) = claims.get_mut(key) else { continue };
        names.retain(|other| other != name);
        if names.is_empty() {
            claims.remove(key);
        }
    }
    for key in after {
        let names = claims.entry(key.clone()).or_insert_with(|| vec![name.clone()]);
        if let Err(at) = names.binary_search(name) {
            names.insert(at, name.clone());
        }
    }
}

impl Owners {
    /// Builds the index from a whole record.
    pub(crate) fn of_record(record: &Record) -> Self {
        let mut owners = Self::default();
        for (name, entry) in record.entries() {
            owners.note(name, None, Some(entry));
        }
        owners
    }

    /// One group's entry changed.
    pub(crate) fn note(
        &mut self,
        name: &GroupName,
        before: Option<&GroupEntry>,
        after: Option<&GroupEntry>,
    ) {
        let [before, after] = [before, after].map(Option::into_iter);
        let (old, new) = (before.clone().flat_map(addresses), after.clone().flat_map(addresses));
        reclaim(&mut self.addrs, name, old, new);
        let [old, new] = [before, after].map(|entry| entry.flat_map(|entry| &entry.lineage));
        reclaim(&mut self.histories, name, old, new);
    }

    /// The group of an address, aliases included.
    pub fn of(&self, addr: &Addr) -> Option<&GroupName> {
        self.addrs.get(addr)?.first()
    }

    /// The groups whose masters had this history.
    pub(crate) fn sharers(&self, id: &ReplicationId) -> &[GroupName] {
        self.histories.get(id).map_or(&[], Vec::as_slice)
    }

    /// The group whose masters had this history, if there is exactly one such group.
    pub fn of_history(&self, id: &ReplicationId) -> Option<&GroupName> {
        if let [only] = self.sharers(id) { Some(only) } else { None }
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
    fn of_two_groups_the_first_by_name_owns_and_the_other_inherits() {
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
