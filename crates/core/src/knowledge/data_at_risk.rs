//! Detects data that would be lost if an instance followed the recorded master. Such an instance is not repointed.

use crate::addr::Addr;
use crate::formats::refuses_copy;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::amounts::{
    EMPTY_SHARE, KEYS_MIN, NOTHING_SHARE, describe_keys, is_less, is_negligible,
};
use crate::mutation::Mutation;

/// The key counts of the process that is the recorded master now.
struct MasterKeys {
    /// See [`Watch::keys_inherited`](crate::watch::Watch::keys_inherited).
    inherited: u64,
    most: u64,
}

impl See<'_> {
    /// What would be lost if an instance followed the recorded master, and what a person can do, in one sentence.
    pub(crate) fn data_at_risk(&self, addr: &Addr) -> Option<String> {
        if self.cannot_copy(addr) {
            return self.describe_unreadable(addr);
        }
        let (master, keys) = (&self.record.master, self.keys_at_risk(addr)?);
        Some(format!(
            "{addr} has {}, but {master}, the recorded master, was never seen with more than {}: it is not made a replica, \
             because that would delete its data. Keep the data with a forced failover to it, or discard the data by pointing \
             it at {master} or forgetting it. {}",
            self.manners().amount(keys),
            self.keys_of_master()?.most,
            self.describe_end_of_protection(keys)
        ))
    }

    /// The warning about an instance that is protected only because its `keys` are far more than the master has. That must end,
    /// or an old master that has accepted many writes would stay a second one.
    pub(super) fn describe_end_of_protection(&self, keys: u64) -> String {
        let (master, half) = (&self.record.master, self.manners().amount(keys / EMPTY_SHARE));
        format!(
            "Decide soon, or pause the group: this server will be made a replica, and lose its data, when {master} has {half}"
        )
    }

    /// The key count of an instance, if most keys would be lost when it follows the recorded master. If the master's
    /// current process once held as many keys, its users deleted them, and copies on other instances are outdated.
    pub(crate) fn keys_at_risk(&self, addr: &Addr) -> Option<u64> {
        let (master, other) = (self.keys_of_master()?, self.watches.get(addr)?);
        let counts_writes = self.manners().counts_alone;
        // A server that is busy with a full copy reports no count, but has at least what it has loaded.
        let loaded = other.facts().filter(|_| counts_writes).map(|facts| facts.offset);
        let elsewhere = self.facts_from_other_node(addr).and_then(|(_, facts)| facts.keys);
        let keys = elsewhere.or(other.keys_now().max(loaded))?;
        // A promotion gives up what the replica lacked, unless that is almost everything. Where writes are counted, a replica
        // with less than half is only promoted by force.
        let was_given_up =
            !counts_writes && !is_negligible(master.inherited.min(master.most), keys);
        let is_missed = is_less(master.most, keys, EMPTY_SHARE) && !was_given_up;
        (is_missed && keys >= KEYS_MIN && !self.policy.has(Mutation::EmptyIsFollowed))
            .then_some(keys)
    }

    /// `None` if this node has read the process, and no node has counted its keys.
    fn keys_of_master(&self) -> Option<MasterKeys> {
        let (addr, watch) = (&self.record.master, self.master()?);
        let elsewhere = self.facts_from_other_node(addr).map(|(_, facts)| facts);
        if let Some(unread) = elsewhere.filter(|facts| facts.run_id != self.run_id_here(addr)) {
            // The counts of this node are those of another process.
            return Some(MasterKeys { inherited: 0, most: unread.keys.unwrap_or(0) });
        }
        let most = watch.keys_now().or_else(|| elsewhere?.keys)?.max(self.most_keys_of_master());
        Some(MasterKeys { inherited: watch.keys_inherited(), most })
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

    /// Says so if the version of an instance cannot read a full copy of the recorded master.
    pub(super) fn describe_old_version(&self, addr: &Addr) -> Option<String> {
        let (facts, master) = (self.watches.facts(addr)?, self.master_facts()?);
        refuses_copy(facts, master).then(|| {
            let (old, new) = (facts.describe_version(), master.describe_version());
            format!("{addr} ({old}) cannot read a full copy of {} ({new})", self.record.master)
        })
    }

    fn describe_unreadable(&self, addr: &Addr) -> Option<String> {
        let writes = match (self.is_stranded(addr), self.watches.facts(addr)?.fence) {
            (true, Some(_)) => " and its writes are stopped (min-replicas-to-write)",
            (true, None) => {
                " and it still accepts writes, because min-replicas-to-write cannot be set"
            }
            (false, _) => "",
        };
        let why = self.describe_old_version(addr)?;
        Some(format!(
            "{why}, and would delete its own data first: it is not told to follow{writes}; upgrade it"
        ))
    }

    /// The warning before a forced failover to an instance that others would not be told to follow.
    pub(crate) fn describe_empty_successor(&self, target: &Addr) -> Option<String> {
        let holder = self.holder_of_more(target, NOTHING_SHARE);
        let (addr, keys) = holder.filter(|(_, keys)| *keys >= KEYS_MIN)?;
        Some(format!(
            "{target} had {} at its last count, and {addr} had {}: clients will not find their data, and servers that \
             have them are not told to follow",
            describe_keys(self.watches.get(target)?),
            self.manners().amount(keys)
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
