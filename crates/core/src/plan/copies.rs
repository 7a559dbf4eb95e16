//! When this leader told instances to load a [full copy](crate::knowledge::copies).

use std::collections::BTreeMap;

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
