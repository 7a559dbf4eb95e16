//! Detects data that would be lost if an instance followed the recorded master. Such an instance is not repointed.

use crate::addr::Addr;
use crate::formats::refuses_copy;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::amounts::{EMPTY_SHARE, KEYS_MIN, NOTHING_SHARE, is_less};
use crate::mutation::Mutation;

impl See<'_> {
    /// What would be lost if an instance followed the recorded master, and what a person can do, in one sentence.
    pub(crate) fn data_at_risk(&self, addr: &Addr) -> Option<String> {
        if self.cannot_copy(addr) {
            return self.describe_unreadable(addr);
        }
        let (master, keys) = (&self.record.master, self.keys_at_risk(addr)?);
        Some(format!(
            "{addr} has {}, but {master}, the recorded master, never had more than {}: it is not told to follow, \
             which would delete its data; a forced failover to it keeps the data, and forgetting it gives them up",
            self.manners().amount(keys),
            self.most_keys_of_master()
        ))
    }

    /// The key count of an instance, if most keys would be lost when it follows the recorded master. If the master's
    /// current process once held as many keys, its users deleted them, and copies on other instances are outdated.
    pub(crate) fn keys_at_risk(&self, addr: &Addr) -> Option<u64> {
        let master = self.master()?;
        let other = self.watches.get(addr)?;
        // A server that is busy with a full copy reports no count, but has at least what it has loaded.
        let loaded =
            other.facts().filter(|_| self.manners().counts_alone).map(|facts| facts.offset);
        let elsewhere = |addr| self.facts_from_other_node(addr)?.1.keys;
        let held = master.keys_now().or_else(|| elsewhere(&self.record.master))?;
        let keys = elsewhere(addr).or(other.keys_now()).or(loaded)?;
        // A count of writes does not fall when keys expire or are deleted, so a smaller difference shows a loss.
        let share = if self.manners().counts_alone { EMPTY_SHARE } else { NOTHING_SHARE };
        let missed = is_less(held.max(self.most_keys_of_master()), keys, share)
            && !self.policy.has(Mutation::EmptyIsFollowed);
        (missed && keys >= KEYS_MIN).then_some(keys)
    }

    /// Whether an instance needs a full copy of what the recorded master has, and runs a version that cannot read it. An
    /// instance that is in sync needs no full copy.
    fn cannot_copy(&self, addr: &Addr) -> bool {
        let master = self.facts_as_master();
        master.zip(self.watches.facts(addr)).is_some_and(|(master, other)| {
            refuses_copy(other, master) && other.needs_full_copy(master)
        })
    }

    /// Whether an instance is a second master, and stays one because it cannot copy the data of the recorded master: its
    /// writes have to be stopped in another way.
    pub(crate) fn is_stranded(&self, addr: &Addr) -> bool {
        let is_second = *addr != self.record.master
            && self.watches.current(addr).is_some_and(Facts::is_master)
            && self.record.is_attached(addr);
        is_second && self.cannot_copy(addr)
    }

    fn describe_unreadable(&self, addr: &Addr) -> Option<String> {
        let version = |facts: &Facts| format!("{} {}", facts.flavor.title(), facts.version);
        let facts = self.watches.facts(addr)?;
        let writes = match (self.is_stranded(addr), facts.fence) {
            (true, Some(_)) => " and its writes are stopped (min-replicas-to-write)",
            (true, None) => {
                " and it still accepts writes, because min-replicas-to-write cannot be set"
            }
            (false, _) => "",
        };
        Some(format!(
            "{addr} ({}) cannot read a full copy of {} ({}), and would delete its own data first: it is not told to \
             follow{writes}; upgrade it",
            version(facts),
            self.record.master,
            version(self.master_facts()?)
        ))
    }

    /// An instance of the group that has so many keys that the intended master has less than this fraction of them.
    pub(crate) fn holder_of_more(&self, master: &Addr, share: u64) -> Option<(&Addr, u64)> {
        let held = self.watches.serving(master)?.keys_now()?;
        self.watches.except(master).find_map(|(addr, watch)| {
            let keys = watch.keys_now().filter(|keys| is_less(held, *keys, share))?;
            (self.record.is_attached(addr) && watch.serves()).then_some((addr, keys))
        })
    }
}
