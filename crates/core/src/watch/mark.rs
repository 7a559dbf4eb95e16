//! Which process answers. Redis reports a run id. LedisDB has none, but the driver can leave a mark in its process.
//!
//! A mark may be missing on any connection, and nodes of older releases read none. So it is kept out of the facts, the record
//! and all messages to other nodes.

use std::sync::Arc;

use super::Watch;
use crate::instance::Facts;
use crate::time::Time;

/// The mark in the last answer of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Mark {
    text: Option<Arc<str>>,
    /// When it was read first.
    since: Time,
    /// The last mark that was read, also if later answers had none.
    last: Option<Arc<str>>,
    replaced_at: Option<Time>,
}

impl Mark {
    /// Takes the mark out of the answer to a probe. Returns whether it has changed.
    pub(super) fn take_from(&mut self, now: Time, facts: &mut Facts) -> bool {
        let text = if facts.has_run_id() { None } else { facts.run_id.take() };
        if text == self.text {
            return false;
        }
        if let Some(new) = &text
            && self.last.replace(Arc::clone(new)).is_some_and(|last| last != *new)
        {
            self.replaced_at = Some(facts.asked_at);
        }
        (self.text, self.since) = (text, now);
        true
    }
}

impl Facts {
    /// Whether the server reports a run id of its own, and not a mark.
    pub(crate) fn has_run_id(&self) -> bool {
        self.run_id.is_some() && !self.flavor.is_marked()
    }
}

impl Watch {
    /// The mark of the process that was read last.
    pub(crate) fn mark(&self) -> Option<&Arc<str>> {
        self.mark.text.as_ref()
    }

    /// The run id or the mark of the process that was read last.
    pub(crate) fn process_id(&self) -> Option<&Arc<str>> {
        self.facts()?.run_id.as_ref().or(self.mark())
    }

    /// Since when it is certain that the same process answers. Without an id, each broken connection may hide a restart.
    pub(crate) fn same_process_since(&self) -> Time {
        match (self.mark(), self.process_id()) {
            (Some(_), _) => self.mark.since,
            (None, Some(_)) => self.process_since,
            (None, None) => self.process_since.max(self.doubted_at),
        }
    }

    /// Whether the same process was read last at both addresses.
    pub(crate) fn is_twin_of(&self, other: &Self) -> bool {
        self.process_id().is_some() && self.process_id() == other.process_id()
    }

    /// Whether two watches of one address have read the same process. If it has no id, both connections must still work.
    pub(crate) fn has_process_of(&self, other: &Self) -> bool {
        let is_connected =
            |watch: &Self| watch.serves() && watch.facts().is_some_and(|facts| !facts.has_run_id());
        match self.process_id().zip(other.process_id()) {
            Some((one, two)) => one == two,
            None => is_connected(self) && is_connected(other),
        }
    }

    /// Whether a process with another mark has answered since then.
    pub(crate) fn has_new_mark_since(&self, since: Time) -> bool {
        self.mark.replaced_at >= Some(since)
    }
}
