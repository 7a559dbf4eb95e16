//! Examines all groups from time to time, so that problems of the next failover are reported before it.
//!
//! A group is examined when it is new, when its instances have changed, and regularly after that, one group at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::group::Diagnosis;
use failover_core::node::GroupName;
use failover_core::time::Time;
use failover_core::view::{GroupView, StatusView};

use super::Examiner;
use super::finding::{Code, Finding};
use crate::cluster::Cluster;
use crate::published::Published;

/// How often the next group is chosen.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Time between a change of a group and its examination.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Regular interval, because somebody may change the servers directly.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// The interval while a group has a problem, so that its warning ends soon after the problem.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Examines one group after the other.
#[derive(Clone, Debug)]
pub(crate) struct Rounds {
    doctor: Examiner,
    published: Arc<Published>,
    cluster: Cluster,
}

/// The last examination of a group.
struct LastExamination {
    master: Addr,
    instances: usize,
    due_at: Time,
    /// Whether a server that answered the probes accepted no new connection.
    was_refused: bool,
}

impl Rounds {
    pub(crate) fn new(doctor: Examiner, published: Arc<Published>, cluster: Cluster) -> Self {
        Self { doctor, published, cluster }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut seen: BTreeMap<GroupName, LastExamination> = BTreeMap::new();
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            let due = next_due(&mut seen, &self.published.groups(), self.published.now());
            let Some(group) = due else { continue };
            let Some(last) = seen.get_mut(&group.name) else { continue };
            let errors = self.examine_after(&group, &mut last.was_refused).await;
            if last.was_refused || !errors.is_empty() {
                last.due_at = self.published.now() + RECHECK_INTERVAL;
            }
        }
    }

    /// The reasons why the next failover of a group would fail, a sentence each. They are shown with the group, and
    /// logged when they are new.
    pub(crate) async fn examine(&self, group: &GroupView) -> Vec<String> {
        self.examine_after(group, &mut false).await
    }

    /// A server that died a moment ago also accepts no connection, so that counts only the second time in a row.
    async fn examine_after(&self, group: &GroupView, was_refused: &mut bool) -> Vec<String> {
        let found = self.doctor.run_rules(group, &self.cluster.view(), false).await;
        let Some(mut found) = found else { return self.published.errors(&group.name) };
        let is_refusal = |finding: &Finding| finding.code == Code::NoNewConnections;
        if !std::mem::replace(was_refused, found.iter().any(is_refusal)) {
            found.retain(|finding| !is_refusal(finding));
        }
        let errors = found.iter().filter(|finding| finding.is_hidden_error());
        let errors: Vec<String> =
            errors.map(|error| format!("{}. To fix it: {}.", error.message, error.fix)).collect();
        for error in self.published.set_errors(&group.name, &errors) {
            tracing::warn!(group = %group.name, "the next failover would fail: {error}");
        }
        errors
    }
}

/// The next group to examine, if one is due.
fn next_due(
    seen: &mut BTreeMap<GroupName, LastExamination>,
    groups: &[Arc<GroupView>],
    now: Time,
) -> Option<Arc<GroupView>> {
    seen.retain(|name, _| groups.binary_search_by(|group| group.name.cmp(name)).is_ok());
    let mut first: Option<(Time, &Arc<GroupView>)> = None;
    for group in groups.iter().filter(|group| is_calm(group)) {
        let due_at = match seen.get(&group.name) {
            Some(known)
                if known.master == group.master && known.instances == group.instances.len() =>
            {
                known.due_at
            }
            Some(_) | None => {
                let due_at = now + SETTLE_TIME;
                let (master, instances) = (group.master.clone(), group.instances.len());
                let last = LastExamination { master, instances, due_at, was_refused: false };
                seen.insert(group.name.clone(), last);
                due_at
            }
        };
        if due_at <= now && first.is_none_or(|(at, _)| due_at < at) {
            first = Some((due_at, group));
        }
    }
    let group = Arc::clone(first?.1);
    if let Some(known) = seen.get_mut(&group.name) {
        known.due_at = now + REPEAT_INTERVAL;
    }
    Some(group)
}

/// Whether a group can be examined now: no change is in progress, and its master has answered.
fn is_calm(group: &GroupView) -> bool {
    matches!(group.status, StatusView::Active | StatusView::Paused)
        && group.diagnosis.name != Diagnosis::NotYetSeen.name()
}
