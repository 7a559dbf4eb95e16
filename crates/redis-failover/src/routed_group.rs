//! Which servers of a group clients are sent to, by fronts, load balancers and the answers to Sentinel clients.

use std::borrow::Cow;
use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::view::{GroupView, State, StatusView};
use serde::Deserialize;

/// The part of a group that determines the route. The fields are those of the HTTP API.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RoutedGroup {
    pub(crate) master: Arc<str>,
    pub(crate) status: ChangeStatus,
    instances: Vec<RoutedInstance>,
}

/// Whether a change of master is in progress, including the reconfiguration of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ChangeStatus {
    FailingOver,
    SwitchingOver,
    #[serde(other)]
    Settled,
}

#[derive(Clone, Debug, Deserialize)]
struct RoutedInstance {
    addr: Arc<str>,
    role: Cow<'static, str>,
    state: State,
    link: Option<Cow<'static, str>>,
    lag_bytes: Option<u64>,
    /// Nodes of older releases do not send this.
    follows: Option<Arc<str>>,
    run_id: Option<String>,
    replication_id: Option<String>,
    #[serde(default)]
    eligible: bool,
}

/// What changes when a server restarts. LedisDB has no run id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerProcess {
    pub(crate) run_id: Option<String>,
    pub(crate) state: State,
}

impl From<&GroupView> for RoutedGroup {
    fn from(group: &GroupView) -> Self {
        let instances = group.instances.iter().map(|instance| RoutedInstance {
            addr: instance.addr.to_string().into(),
            role: instance.role.into(),
            state: instance.state,
            link: instance.link.map(Cow::from),
            lag_bytes: instance.lag_bytes,
            follows: instance.follows.as_ref().map(|addr| addr.to_string().into()),
            run_id: instance.run_id.clone(),
            replication_id: instance.replication_id.clone(),
            eligible: instance.eligible,
        });
        Self {
            master: group.master.to_string().into(),
            status: match group.status {
                StatusView::FailingOver => ChangeStatus::FailingOver,
                StatusView::SwitchingOver => ChangeStatus::SwitchingOver,
                StatusView::Active | StatusView::Paused | StatusView::Halted => {
                    ChangeStatus::Settled
                }
            },
            instances: instances.collect(),
        }
    }
}

impl RoutedGroup {
    /// The process of each instance.
    pub(crate) fn processes(&self) -> impl Iterator<Item = (Addr, ServerProcess)> {
        self.instances.iter().filter_map(|RoutedInstance { addr, run_id, state, .. }| {
            Some((addr.parse().ok()?, ServerProcess { run_id: run_id.clone(), state: *state }))
        })
    }

    /// The replicas that clients may read from. A `max_lag_bytes` of 0 is no limit.
    pub(crate) fn readable(&self, max_lag_bytes: u64) -> impl Iterator<Item = Arc<str>> {
        let is_readable = move |instance: &&RoutedInstance| {
            instance.role == "replica"
                && instance.state == State::Up
                && instance.link.as_deref() == Some("up")
                && (max_lag_bytes == 0
                    || instance.lag_bytes.is_some_and(|lag| lag <= max_lag_bytes))
                && !self.follows_stranger(&instance.addr)
        };
        self.instances.iter().filter(is_readable).map(|instance| Arc::clone(&instance.addr))
    }

    /// Whether a replica has its data from a server outside the group. An unknown address alone does not show that, because it may
    /// be another name of the master, or of the one before. A known host name does not exclude it, because it may have been
    /// outdated when the replica connected. Neither does the address of a second master, which may be another server now.
    pub(crate) fn follows_stranger(&self, addr: &str) -> bool {
        let find = |addr: &str| self.instances.iter().find(|instance| *instance.addr == *addr);
        let Some((replica, master)) = find(addr).zip(find(&self.master)) else { return false };
        let Some(of) = replica.follows.as_deref() else { return false };
        let is_linked = replica.link.as_deref() == Some("up");
        let is_second_master = |one: &RoutedInstance| {
            one.role == "master" && one.state == State::Up && one.addr != self.master
        };
        let copies_second_master = is_linked && find(of).is_some_and(is_second_master);
        let is_linked_name = is_linked && of.parse::<Addr>().is_ok_and(|of| of.is_name());
        let is_own =
            |one: &&RoutedInstance| one.eligible || one.role == "master" && !copies_second_master;
        let mut own = self.instances.iter().filter(is_own).chain([master]);
        (find(of).is_none() || is_linked_name || copies_second_master)
            && master.replication_id.is_some()
            && own.all(|one| one.replication_id != replica.replication_id)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_is_not_read_if_neither_its_master_nor_its_history_is_of_the_group() {
        for case @ (of_master, follows, history, is_read) in [
            (Some("new"), Some("other:1"), "theirs", false),
            (Some("new"), Some("alias:1"), "new", true),
            (Some("new"), Some("alias:1"), "old", true),
            (Some("new"), Some("10.0.0.1:1"), "newer", true),
            (Some("new"), Some("old:1"), "old", true),
            (Some("new"), Some("old:1"), "theirs", false),
            (Some("new"), None, "theirs", true),
            (None, Some("alias:1"), "new", true),
        ] {
            let group = json!({ "master": "10.0.0.1:1", "status": "active", "instances": [
                { "addr": "10.0.0.1:1", "role": "master", "state": "up", "replication_id": of_master },
                { "addr": "old:1", "role": "master", "state": "down", "replication_id": "old" },
                { "addr": "r:1", "role": "replica", "state": "up", "link": "up", "follows": follows, "replication_id": history },
            ] });
            let group: RoutedGroup = serde_json::from_value(group).expect("it is a group");
            assert_eq!(group.readable(0).count(), usize::from(is_read), "{case:?}");
        }
    }

    #[test]
    fn a_replica_of_a_second_master_is_not_read_unless_it_has_the_data_of_the_group() {
        for case @ (history, is_eligible, is_master_eligible, is_read) in [
            ("second", false, false, false),
            ("ours", false, false, true),
            // It has missed a failover, and follows the old master.
            ("second", true, false, true),
            // Another program has promoted its master, and its own priority is 0.
            ("second", false, true, true),
        ] {
            let group = json!({ "master": "10.0.0.1:1", "status": "active", "instances": [
                { "addr": "10.0.0.1:1", "role": "master", "state": "up", "replication_id": "ours" },
                { "addr": "10.0.0.2:1", "role": "master", "state": "up", "replication_id": "second", "eligible": is_master_eligible },
                { "addr": "10.0.0.3:1", "role": "replica", "state": "up", "link": "up", "follows": "10.0.0.2:1",
                  "replication_id": history, "eligible": is_eligible },
            ] });
            let group: RoutedGroup = serde_json::from_value(group).expect("it is a group");
            assert_eq!(group.readable(0).count(), usize::from(is_read), "{case:?}");
        }
    }
}
