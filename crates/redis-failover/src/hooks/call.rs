//! The data of an event for handlers, scripts and webhooks.

use failover_core::addr::Addr;
use failover_core::node::{GroupName, NodeId};
use failover_core::record::{HookEvent, Occurrence};
use failover_core::time::{Time, rfc3339};
use serde::Serialize;

use super::{FailoverPlan, MasterChange};

/// An event. Scripts and webhooks receive it as JSON with these keys. All keys are always present; unknown values are
/// null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HookCall {
    /// Repeated calls for the same event have the same id, also from another node.
    pub id: String,
    /// What happened.
    pub event: HookEvent,
    /// The group; `None` for an event of the node itself.
    pub group: Option<GroupName>,
    /// The time, by the clock of the node that noticed or decided it.
    #[serde(serialize_with = "rfc3339::serialize")]
    pub happened_at: Time,
    /// The node that noticed or decided it.
    pub node: NodeId,
    /// The last epoch of the group. Later changes of a master have higher epochs.
    pub epoch: Option<u64>,
    /// The entry of the history with more details.
    pub history_id: Option<String>,
    /// The master before the change.
    pub old_master: Option<Addr>,
    /// The master after the change. Before the end of a failover this is the candidate.
    pub new_master: Option<Addr>,
    /// The server concerned: a replica that failed or came back, or a master that is down or has returned.
    pub addr: Option<Addr>,
    /// What happened and why, as a sentence.
    pub reason: String,
}

impl HookCall {
    /// An event from the record of a group.
    pub(super) fn of_record(group: &GroupName, told: &Occurrence) -> Self {
        Self {
            id: format!("{}-{}-{}", encoded(group.as_str()), told.number, told.at.as_micros()),
            event: told.event,
            group: Some(group.clone()),
            happened_at: told.at,
            node: told.leader.clone(),
            epoch: Some(told.epoch),
            history_id: told.history_id.clone(),
            old_master: told.old_master.clone(),
            new_master: told.new_master.clone(),
            addr: told.addr.clone(),
            reason: told.reason.clone(),
        }
    }

    /// An event that this node noticed itself.
    pub(crate) fn local(
        event: HookEvent,
        (at, node): (Time, &NodeId),
        group: Option<&GroupName>,
        reason: String,
    ) -> Self {
        let of = group.map_or_else(|| node.to_string(), ToString::to_string);
        Self {
            id: format!("{}-{}-{}", encoded(&of), event.name(), at.as_micros()),
            event,
            group: group.cloned(),
            happened_at: at,
            node: node.clone(),
            epoch: None,
            history_id: None,
            old_master: None,
            new_master: None,
            addr: None,
            reason,
        }
    }

    /// A failover that is about to be decided.
    pub(super) fn of_plan(plan: &FailoverPlan, at: (Time, &NodeId)) -> Self {
        Self {
            old_master: Some(plan.old_master.clone()),
            new_master: Some(plan.candidate.clone()),
            ..Self::local(HookEvent::BeforeFailover, at, Some(&plan.group), plan.reason.clone())
        }
    }

    /// The change of master, if this event is one.
    pub fn master_change(&self) -> Option<MasterChange> {
        match self.event {
            HookEvent::AfterFailover | HookEvent::Switchover => Some(MasterChange {
                group: self.group.clone()?,
                old_master: self.old_master.clone()?,
                new_master: self.new_master.clone()?,
                epoch: self.epoch?,
            }),
            HookEvent::BeforeFailover
            | HookEvent::MasterDown
            | HookEvent::MasterUp
            | HookEvent::FailoverStarted
            | HookEvent::FailoverFailed
            | HookEvent::FailoverVetoed
            | HookEvent::MasterReturned
            | HookEvent::ReplicaDown
            | HookEvent::ReplicaUp
            | HookEvent::Halted
            | HookEvent::Paused
            | HookEvent::Resumed
            | HookEvent::QuorumLost
            | HookEvent::QuorumBack => None,
        }
    }

    /// The JSON for scripts and webhooks.
    pub(super) fn json(&self) -> String {
        serde_json::to_string(self).expect("its keys are strings")
    }
}

/// A name in a form that is valid in an HTTP header.
fn encoded(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_there_and_the_id_fits_into_a_header() {
        let group = GroupName::new("sitzungen-ü").expect("a name");
        let node = NodeId::new("127.0.0.1:12000");
        let at = (Time::from_millis(1_764_000_000_123), &node);
        let call =
            HookCall::local(HookEvent::MasterDown, at, Some(&group), "it is down".to_owned());
        assert!(call.id.is_ascii(), "{}", call.id);
        let json: serde_json::Value = serde_json::from_str(&call.json()).expect("JSON");
        let keys: Vec<&str> =
            json.as_object().expect("an object").keys().map(String::as_str).collect();
        assert_eq!(
            keys,
            [
                "addr",
                "epoch",
                "event",
                "group",
                "happened_at",
                "history_id",
                "id",
                "new_master",
                "node",
                "old_master",
                "reason"
            ]
        );
        assert_eq!(json["event"], "master_down");
        assert_eq!(json["happened_at"], "2025-11-24T16:00:00.123Z");
        assert_eq!(json["new_master"], serde_json::Value::Null);
    }
}
