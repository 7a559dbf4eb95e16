//! `SENTINEL REMOVE`: hides a group at once, and removes it from the record after 5 s.
//!
//! Sentinels are independent, so playbooks and codis remove a group from one Sentinel after the other and add it again. Here
//! all nodes share one record. If a group left it at once, it would disappear from every node each time and lose its history.
//! It therefore stays in the record if it is added again in time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use failover_core::event::{Answer, Request};
use failover_core::node::GroupName;
use failover_core::view::GroupView;
use tokio::time::{Instant, sleep};

use super::{ANSWER_TIMEOUT, SentinelState};
use crate::mutex::lock;

/// Time in which a removed group can be added again and keeps its history.
const GRACE: Duration = Duration::from_secs(5);
/// Pause after a removal that was refused, and maximum number of attempts.
const RETRY: Duration = Duration::from_secs(1);
const TRIES_MAX: u32 = 60;
/// If a group that was added less than this ago is missing, another node is probably replacing it.
const ADDED_LATELY: Duration = Duration::from_secs(10);
/// Maximum time to wait for such a group, and the pause between two checks.
const REAPPEAR_TIMEOUT: Duration = Duration::from_secs(2);
const REAPPEAR_POLL: Duration = Duration::from_millis(20);

/// Groups that were removed or added through this node.
#[derive(Debug, Default)]
pub(super) struct Removals {
    changes: AtomicU64,
    recent: Mutex<RecentChanges>,
}

#[derive(Debug, Default)]
struct RecentChanges {
    hidden: BTreeMap<GroupName, Hidden>,
    added: BTreeMap<GroupName, Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Hidden {
    /// The number of the request that hid it.
    number: u64,
    /// The leader was asked to remove it. That cannot be taken back.
    is_final: bool,
}

impl Removals {
    /// Increases whenever a group is hidden or shown again.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn is_hidden(&self, name: &GroupName) -> bool {
        self.recent().hidden.contains_key(name)
    }

    /// Removes hidden groups from a list.
    pub(super) fn filter(&self, mut groups: Vec<Arc<GroupView>>) -> Vec<Arc<GroupView>> {
        let recent = self.recent();
        if !recent.hidden.is_empty() {
            groups.retain(|group| !recent.hidden.contains_key(&group.name));
        }
        groups
    }

    /// Hides a group and returns the number of the request; `None` if it is hidden already.
    fn hide(&self, name: &GroupName) -> Option<u64> {
        let mut recent = self.recent();
        if recent.hidden.contains_key(name) {
            return None;
        }
        let number = self.changes.fetch_add(1, Ordering::AcqRel);
        recent.hidden.insert(name.clone(), Hidden { number, is_final: false });
        Some(number)
    }

    /// Shows a group again that was added again in time; `false` if it is too late.
    pub(super) fn cancel(&self, name: &GroupName) -> bool {
        let is_in_time = self.recent().hidden.get(name).is_some_and(|hidden| !hidden.is_final);
        if is_in_time {
            self.unhide(name);
        }
        is_in_time
    }

    /// Stops hiding a group, because it was added again or has left the record.
    pub(super) fn unhide(&self, name: &GroupName) {
        if self.recent().hidden.remove(name).is_some() {
            self.changes.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Marks the removal as final before it is sent to the leader; `false` if the group was added again.
    fn mark_final(&self, name: &GroupName, number: u64) -> bool {
        match self.recent().hidden.get_mut(name) {
            Some(hidden) if hidden.number == number => {
                hidden.is_final = true;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Remembers that a group was added through this node.
    pub(super) fn mark_added(&self, name: &GroupName) {
        let mut recent = self.recent();
        let now = Instant::now();
        recent.added.retain(|_, at| now.duration_since(*at) < ADDED_LATELY);
        recent.added.insert(name.clone(), now);
    }

    fn was_added_lately(&self, name: &str) -> bool {
        let recent = self.recent();
        let mut added = recent.added.iter();
        added.any(|(added, at)| added.as_str() == name && at.elapsed() < ADDED_LATELY)
    }

    fn recent(&self) -> MutexGuard<'_, RecentChanges> {
        lock(&self.recent)
    }
}

/// Hides a group, and removes it from the record after [`GRACE`] unless it is added again.
pub(super) fn begin(context: &Arc<SentinelState>, name: &GroupName) {
    let Some(number) = context.removals.hide(name) else { return };
    let (context, name) = (Arc::clone(context), name.clone());
    tokio::spawn(async move {
        sleep(GRACE).await;
        for _ in 0..TRIES_MAX {
            if !context.removals.mark_final(&name, number) {
                return;
            }
            if context.published.named(name.as_str()).is_none() {
                // The request would take the name for the address of another group's master.
                return context.removals.unhide(&name);
            }
            let request = Request::Remove(vec![name.to_string()]);
            match context.requests.ask_within(request, ANSWER_TIMEOUT).await {
                Some(Answer::Done | Answer::Replaced(_)) => {
                    return context.removals.unhide(&name);
                }
                Some(Answer::Refused { .. }) | None => sleep(RETRY).await,
            }
        }
        tracing::error!(group = %name, "SENTINEL REMOVE failed, because no leader accepted it for 60 s; the group is still monitored");
        context.removals.unhide(&name);
    });
}

/// A group by its name. Waits for one that another node is replacing.
pub(super) async fn wait_for_group(context: &SentinelState, name: &str) -> Option<Arc<GroupView>> {
    let until = Instant::now() + REAPPEAR_TIMEOUT;
    loop {
        let group = context.group(name);
        let may_come = context.removals.was_added_lately(name) && Instant::now() < until;
        if group.is_some() || !may_come {
            return group;
        }
        sleep(REAPPEAR_POLL).await;
    }
}
