//! Adds hook events to outgoing proposals.

use std::sync::Arc;

use super::Fleet;
use crate::addr::Addr;
use crate::node::GroupName;
use crate::record::{Change, outbox};

impl Fleet {
    /// Adds the hook events that the change causes, and removes those that were already delivered.
    pub(super) fn add_hook_events(&self, change: &mut Change) {
        if let (Some(group), Some(entry)) = (self.group(&change.group), &mut change.entry) {
            group.put_told_into(Arc::make_mut(entry));
        }
        let before = self.record.entry(&change.group);
        outbox::note(change, before.map(Arc::as_ref), &self.policies.told, (self.awake, &self.me));
    }

    /// The recorded masters that this node sees down, each with the reason.
    pub fn masters_down(&self) -> impl Iterator<Item = (&GroupName, &Addr, &str)> {
        self.all_guarded().filter_map(|(name, group)| {
            let (master, reason) = group.master_down()?;
            Some((name, master, reason))
        })
    }
}
