//! Which process answers. Redis reports a run id. LedisDB has none, but the driver can leave a mark in its process.
//!
//! A mark only shows that two addresses lead to one server. It may be missing on any connection, and nodes of older releases
//! read none. So it is kept out of the facts, the record and the answers to other nodes.

use std::sync::Arc;

use super::Watch;
use crate::instance::Facts;
use crate::time::Time;

/// The mark in the last answer of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Mark {
    text: Option<Arc<str>>,
    replaced_at: Option<Time>,
}

impl Mark {
    /// Takes the mark out of the answer to a probe. Returns whether it has changed.
    pub(super) fn take_from(&mut self, facts: &mut Facts) -> bool {
        let text = if facts.has_run_id() { None } else { facts.run_id.take() };
        let has_changed = text != self.text;
        if has_changed && text.is_some() && self.text.is_some() {
            self.replaced_at = Some(facts.asked_at);
        }
        self.text = text;
        has_changed
    }
}

impl Facts {
    /// Whether the server reports a run id of its own, and not a mark.
    pub(crate) fn has_run_id(&self) -> bool {
        self.run_id.is_some() && !self.flavor.is_marked()
    }
}

impl Watch {
    /// The run id or the mark of the process that was read last.
    pub(crate) fn process_id(&self) -> Option<&Arc<str>> {
        self.facts()?.run_id.as_ref().or(self.mark.text.as_ref())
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
