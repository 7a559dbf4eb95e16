//! When this leader told instances to load a [full copy](crate::knowledge::copies), and whether they have it.

use std::collections::BTreeMap;

use super::Plan;
use crate::addr::Addr;
use crate::record::{FullCopy, GroupEntry};
use crate::time::Time;

/// The instances that load a full copy, and since when.
#[derive(Debug, Default)]
pub(crate) struct CopyOrders(BTreeMap<Addr, Time>);

impl CopyOrders {
    /// An instance follows as it was told to. Notes in the entry that its copy has begun, or is complete.
    pub(crate) fn note_followed(&mut self, now: Time, entry: &mut GroupEntry, addr: &Addr) {
        entry.edit(addr, |known| {
            known.copy = match known.copy {
                Some(FullCopy::Owed | FullCopy::Told) => {
                    self.0.insert(addr.clone(), now);
                    Some(FullCopy::Told)
                }
                Some(FullCopy::Parted) | None => None,
            };
        });
    }

    /// Follows the state of a copy. A copy that another leader ordered counts from now.
    pub(crate) fn follow(&mut self, now: Time, addr: &Addr, copy: Option<FullCopy>) {
        if copy == Some(FullCopy::Told) {
            self.0.entry(addr.clone()).or_insert(now);
        } else {
            self.0.remove(addr);
        }
    }

    pub(crate) fn told_at(&self, addr: &Addr) -> Option<Time> {
        self.0.get(addr).copied()
    }
}

/// What a replica does after its full copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterCopy {
    /// It receives no writes, so its order to copy can be ended.
    Idle,
    /// It receives writes. LedisDB freezes for good if it is told to stop replicating just as one arrives.
    Busy,
}

impl Plan<'_> {
    /// `None` unless a replica that was told to load a full copy has it, and was watched long enough since.
    pub(crate) fn copied(&self, addr: &Addr) -> Option<AfterCopy> {
        let see = self.see;
        let watch = see.watches.get(addr)?;
        let facts = watch.facts().filter(|facts| see.follows_recorded(addr, facts))?;
        let master = see.watches.current_master(&see.record.master)?;
        let since = watch.standing_since().max(self.told_to_copy_at(addr));
        if !see.is_linked_since(facts, since) || facts.offset > master.offset {
            return None;
        }
        if facts.offset < master.offset {
            return Some(AfterCopy::Busy);
        }
        // The last write arrived within one interval after this time.
        let Some(fed_at) = watch.heard_master() else { return Some(AfterCopy::Idle) };
        if fed_at + see.policy.check_interval + see.policy.copied_after <= facts.asked_at {
            return Some(AfterCopy::Idle);
        }
        // The first writes may be those that the master took during the copy.
        (fed_at >= since + see.policy.copied_after).then_some(AfterCopy::Busy)
    }

    pub(crate) fn told_to_copy_at(&self, addr: &Addr) -> Time {
        self.copies.told_at(addr).unwrap_or(self.see.term.since())
    }
}
