//! Detects data that would be lost if an instance followed the recorded master. Such an instance is not repointed.

use crate::addr::Addr;
use crate::formats::refuses_copy;
use crate::group::Group;
use crate::group::amounts::is_negligible;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::watch::Watch;

/// Fewer keys than this are ignored: they may all have been written in a moment.
const MISSED_KEYS_MIN: u64 = 100;

/// Why an instance is not told to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum AtRisk {
    /// It holds this many keys, and almost all of them would be lost.
    Keys(u64),
    /// It would delete everything for a full copy that it cannot read.
    Everything,
}

impl Group {
    /// What would be lost if an instance followed the recorded master.
    pub(in crate::group) fn data_at_risk(&self, addr: &Addr) -> Option<AtRisk> {
        match self.cannot_copy(addr) {
            true => Some(AtRisk::Everything),
            false => self.keys_at_risk(addr).map(AtRisk::Keys),
        }
    }

    /// The key count of an instance, if almost all keys would be lost when it follows the recorded master. If the master's
    /// current process once held as many keys, its users deleted them, and copies on other instances are outdated.
    pub(super) fn keys_at_risk(&self, addr: &Addr) -> Option<u64> {
        let master = self.master()?;
        let other = self.watches.get(addr)?;
        let (held, keys) = (master.keys_now()?, other.keys_now()?);
        let missed = is_negligible(held.max(master.keys_most()), keys)
            && !self.policy.has(Mutation::EmptyIsFollowed);
        (missed && keys >= MISSED_KEYS_MIN).then_some(keys)
    }

    /// Whether an instance needs a full copy of what the recorded master has, and runs a version that cannot read it. An
    /// instance that is in sync needs no full copy.
    pub(in crate::group) fn cannot_copy(&self, addr: &Addr) -> bool {
        let facts = |addr: &Addr| self.watches.facts(addr);
        let master = facts(&self.record.master).filter(|facts| facts.is_master());
        master.zip(facts(addr)).is_some_and(|(master, other)| {
            refuses_copy(other, master) && other.needs_full_copy(master)
        })
    }

    /// Whether an instance is a second master, and stays one because it cannot copy the data of the recorded master: its
    /// writes have to be stopped in another way.
    pub(in crate::group) fn is_stranded(&self, addr: &Addr) -> bool {
        let is_second = *addr != self.record.master
            && self.watches.current(addr).is_some_and(Facts::is_master)
            && self.record.is_attached(addr);
        is_second && self.cannot_copy(addr)
    }

    /// Why such an instance is left alone, a sentence.
    pub(in crate::group) fn describe_risk(&self, addr: &Addr, missed: AtRisk) -> String {
        let master = &self.record.master;
        let keys = match missed {
            AtRisk::Keys(keys) => keys,
            AtRisk::Everything => {
                let version = |addr: &Addr| {
                    let facts = self.watches.facts(addr);
                    facts.map_or_else(String::new, |facts| {
                        format!("{} {}", facts.flavor.title(), facts.version)
                    })
                };
                let fence = self.watches.facts(addr).and_then(|facts| facts.fence);
                let writes = match (self.is_stranded(addr), fence) {
                    (true, Some(_)) => " and its writes are stopped (min-replicas-to-write)",
                    (true, None) => {
                        " and it still accepts writes, because min-replicas-to-write cannot be set"
                    }
                    (false, _) => "",
                };
                return format!(
                    "{addr} ({}) cannot read a full copy of {master} ({}), and would delete its own data first: it is not \
                     told to follow{writes}; upgrade it",
                    version(addr),
                    version(master)
                );
            }
        };
        format!(
            "{addr} has {keys} {}, but {master}, the recorded master, never had more than {}: it is not told to follow, \
             which would delete its data; a forced failover makes it the master, and forgetting it gives up its data",
            self.manners().holds,
            self.watches.get(master).map(Watch::keys_most).unwrap_or_default()
        )
    }
}
