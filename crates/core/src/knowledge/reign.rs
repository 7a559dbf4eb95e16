//! What this node knows of the recorded master, since it heard that this is the master.

use std::sync::Arc;

use crate::addr::Addr;
use crate::time::Time;

/// What is known of a recorded master that runs as another process than the recorded one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Restarted {
    /// The master and the other instances are being asked how much data they have.
    Asking {
        /// Instances that have not answered by then are ignored.
        until: Time,
    },
    /// The master came back empty, and the instances that may have its data do not answer.
    Waiting {
        /// The end of the wait.
        until: Time,
        /// What is known, a sentence.
        why: String,
    },
    /// An instance has more data, and cannot be promoted: a sentence.
    Held(String),
    /// An instance that can be promoted has more data.
    Emptied,
    /// It has the same data as the others, or no instance has more: it stays the master.
    Kept,
}

impl Restarted {
    /// Why no instance is pointed at it for now; `None` when it stays the master.
    pub(crate) fn describe(&self, master: &Addr) -> Option<String> {
        match self {
            Self::Asking { .. } => {
                Some(format!("{master} restarted; checking whether it still has its data"))
            }
            Self::Waiting { why, .. } | Self::Held(why) => Some(why.clone()),
            Self::Emptied => Some(format!("{master} restarted without its data")),
            Self::Kept => None,
        }
    }
}

/// The state that is kept while one instance is the recorded master.
#[derive(Debug)]
pub(crate) struct Reign {
    /// When this node learned who the recorded master is. What that server said before is from before its promotion.
    since: Time,
    /// Set if the master's run id differs from the recorded one.
    restarted: Option<Restarted>,
    /// The run id of the master process that was found to have its data, or at least as much as any other instance.
    kept_process: Option<Arc<str>>,
    /// Set if the master came back empty. Until then instances that may have its data are awaited, even while the master is
    /// silent itself for a while.
    wait_ends_at: Option<Time>,
    /// Set while a loss of data is not settled. Another restart, with what clients wrote since, does not undo that loss.
    was_empty: bool,
    /// The history has the loss of data of any restart that was noticed up to this time.
    loss_recorded_until: Option<Time>,
    isolated_since: Option<Time>,
    /// When the last pause or halt of the group ended.
    resumed_at: Option<Time>,
    switchover_failed_at: Option<Time>,
    /// When this node last learned of the end of a change of roles.
    change_ended_at: Time,
}

impl Reign {
    pub(crate) fn begin(now: Time) -> Self {
        Self {
            since: now,
            restarted: None,
            kept_process: None,
            wait_ends_at: None,
            was_empty: false,
            loss_recorded_until: None,
            isolated_since: None,
            resumed_at: None,
            switchover_failed_at: None,
            change_ended_at: now,
        }
    }

    /// Another instance is the recorded master.
    pub(crate) fn succeed(&mut self, now: Time) {
        self.since = now;
        self.wait_ends_at = None;
        self.isolated_since = None;
        self.switchover_failed_at = None;
    }

    /// The record names another process as the master, so the leader has settled the restarts so far.
    pub(crate) fn note_new_process(&mut self) {
        self.was_empty = false;
    }

    /// This node has missed changes of the record, so earlier readings may be about a different master.
    pub(crate) fn note_missed_changes(&mut self, now: Time) {
        self.since = now;
    }

    /// When this node learned who the recorded master is.
    pub(crate) fn since(&self) -> Time {
        self.since
    }

    /// What is known of its restart, when it runs as another process than the recorded one.
    pub(crate) fn restarted(&self) -> Option<&Restarted> {
        self.restarted.as_ref()
    }

    /// Whether it restarted, and the instances are still being asked how much data they have.
    pub(crate) fn is_being_checked(&self) -> bool {
        matches!(self.restarted, Some(Restarted::Asking { .. }))
    }

    /// Whether it restarted without its data, and an instance that can be promoted has them.
    pub(crate) fn is_emptied(&self) -> bool {
        self.restarted == Some(Restarted::Emptied)
    }

    /// The same, whether or not that instance can be promoted.
    pub(crate) fn lacks_data(&self) -> bool {
        matches!(self.restarted, Some(Restarted::Emptied | Restarted::Held(_)))
    }

    /// Whether the verdict was [`Restarted::Waiting`] or [`Restarted::Held`] for any process since the recorded one.
    pub(crate) fn was_empty(&self) -> bool {
        self.was_empty
    }

    /// Whether this process of the master was found to have its data, or no instance has more.
    pub(crate) fn has_kept_data(&self, process: &Option<Arc<str>>) -> bool {
        self.kept_process == *process
    }

    /// Since when it is [isolated](super::isolation). Only the leader can know that.
    pub(crate) fn isolated_since(&self) -> Option<Time> {
        self.isolated_since
    }

    pub(super) fn note_isolation(&mut self, since: Option<Time>) {
        self.isolated_since = since;
    }

    pub(super) fn note_resumed(&mut self, now: Time) {
        self.resumed_at = Some(now);
    }

    /// When the last pause or halt of the group ended, if this node saw that.
    pub(super) fn resumed_at(&self) -> Option<Time> {
        self.resumed_at
    }

    pub(crate) fn note_change_ended(&mut self, now: Time) {
        self.change_ended_at = now;
    }

    /// When this node last learned that roles were changed. An earlier reading may show a role from before.
    pub(crate) fn roles_changed_at(&self) -> Time {
        self.since.max(self.change_ended_at)
    }

    pub(crate) fn note_switchover_failed(&mut self, now: Time) {
        self.switchover_failed_at = Some(now);
    }

    /// When this node last learned that a switchover has ended without replacing it.
    pub(crate) fn switchover_failed_at(&self) -> Option<Time> {
        self.switchover_failed_at
    }

    pub(crate) fn note_loss_recorded(&mut self, until: Time) {
        self.loss_recorded_until = Some(until);
    }

    /// Whether the history has the loss of the process that was first read at this time.
    pub(crate) fn is_loss_recorded(&self, process_since: Time) -> bool {
        Some(process_since) <= self.loss_recorded_until
    }

    /// Until when instances that may have its data are awaited.
    pub(crate) fn wait_ends_at(&self) -> Option<Time> {
        self.wait_ends_at
    }

    /// Stores the verdict on the master's restart and the process it applies to. Returns whether it changed.
    pub(crate) fn judge(
        &mut self,
        restarted: Option<Restarted>,
        process: Option<&Arc<str>>,
    ) -> bool {
        match restarted {
            Some(Restarted::Kept) => self.kept_process = process.cloned(),
            Some(Restarted::Waiting { until, .. }) => {
                (self.wait_ends_at, self.was_empty) = (Some(until), true);
            }
            Some(Restarted::Held(_)) => (self.kept_process, self.was_empty) = (None, true),
            Some(Restarted::Emptied) => self.kept_process = None,
            Some(Restarted::Asking { .. }) | None => {}
        }
        let is_news = restarted != self.restarted;
        self.restarted = restarted;
        is_news
    }

    /// When the verdict on a restart changes without a new event.
    pub(crate) fn timeout(&self) -> Option<Time> {
        match self.restarted {
            Some(Restarted::Asking { until } | Restarted::Waiting { until, .. }) => Some(until),
            Some(Restarted::Held(_) | Restarted::Emptied | Restarted::Kept) | None => None,
        }
    }
}
