//! Instances with the field names of Sentinel, in its order, because some clients read fields by position.
//!
//! Fields that have no meaning here, such as `link-refcount`, have the value of a healthy Sentinel.

use std::fmt::Display;
use std::time::Duration;

use bytes::BytesMut;
use failover_core::addr::Addr;
use failover_core::group::Diagnosis;
use failover_core::policy::Policy;
use failover_core::record::Outcome;
use failover_core::time::Time;
use failover_core::view::{GroupView, How, InstanceView, State, StatusView};

use super::reply::{Fields, Proto};
use crate::cluster::Neighbour;

/// What is the same for all instances in an answer.
#[derive(Clone, Copy)]
pub(super) struct SharedFields {
    pub(super) proto: Proto,
    pub(super) now: Time,
    /// The number of other nodes that answer Sentinel clients.
    pub(super) others: usize,
}

/// The master of a group.
pub(super) fn master(common: SharedFields, group: &GroupView, policy: &Policy, out: &mut BytesMut) {
    let master = group.instances.first().filter(|instance| instance.addr == group.master);
    let mut fields = Fields::new();
    identity(&mut fields, &group.name, &group.master);
    fields.put("runid", master.and_then(|master| master.run_id.as_deref()).unwrap_or_default());
    fields.put("flags", master_flags(group));
    link(&mut fields, common, master, || {
        is_being_replaced(group).then_some(("failover-state", "wait_promotion"))
    });
    if is_objectively_down(group) {
        let since = master.map_or(common.now, |master| master.since_at);
        fields.put("o-down-time", common.now.since(since).as_millis());
    }
    fields.put("down-after-milliseconds", policy.max_down_time.as_millis());
    role(&mut fields, common, master, "master");
    fields.put("config-epoch", group.epoch);
    fields.put("num-slaves", group.instances.len().saturating_sub(1));
    fields.put("num-other-sentinels", common.others);
    fields.put("quorum", group.quorum);
    fields.put("failover-timeout", policy.failover_timeout.as_millis());
    fields.put("parallel-syncs", policy.parallel_syncs);
    fields.finish(common.proto, out);
}

/// A replica.
pub(super) fn replica(
    common: SharedFields,
    replica: &InstanceView,
    policy: &Policy,
    out: &mut BytesMut,
) {
    let mut fields = Fields::new();
    identity(&mut fields, &replica.addr, &replica.addr);
    fields.put("runid", replica.run_id.as_deref().unwrap_or_default());
    fields.put("flags", flags(replica, false, "slave"));
    link(&mut fields, common, Some(replica), || None);
    fields.put("down-after-milliseconds", policy.max_down_time.as_millis());
    role(&mut fields, common, Some(replica), "slave");
    fields.put("master-link-down-time", replica.link_down_ms.unwrap_or_default());
    fields.put("master-link-status", if replica.link == Some("up") { "ok" } else { "err" });
    fields.put("master-host", replica.follows.as_ref().map_or("?", Addr::host));
    fields.put("master-port", replica.follows.as_ref().map_or(0, Addr::port));
    fields.put("slave-priority", replica.priority.unwrap_or(100));
    fields.put("slave-repl-offset", replica.offset.unwrap_or_default());
    fields.put("replica-announced", 1);
    fields.finish(common.proto, out);
}

/// Another node.
pub(super) fn sentinel(
    common: SharedFields,
    node: &Neighbour,
    policy: &Policy,
    out: &mut BytesMut,
) {
    let mut fields = Fields::new();
    let (id, since_contact) = (super::id_of(&node.id), node.since_contact.as_millis());
    identity(&mut fields, &id, &node.sentinel);
    fields.put("runid", &id);
    let is_down = node.since_contact > policy.max_down_time;
    fields.put("flags", if is_down { "s_down,sentinel,disconnected" } else { "sentinel" });
    fields.put("link-pending-commands", 0);
    fields.put("link-refcount", 1);
    fields.put("last-ping-sent", if is_down { since_contact } else { 0 });
    fields.put("last-ok-ping-reply", since_contact);
    fields.put("last-ping-reply", since_contact);
    if is_down {
        fields.put("s-down-time", since_contact.saturating_sub(policy.max_down_time.as_millis()));
    }
    fields.put("down-after-milliseconds", policy.max_down_time.as_millis());
    fields.put("last-hello-message", since_contact);
    fields.put("voted-leader", "?");
    fields.put("voted-leader-epoch", 0);
    fields.finish(common.proto, out);
}

fn identity(fields: &mut Fields, name: impl Display, addr: &Addr) {
    fields.put("name", name);
    fields.put("ip", addr.host());
    fields.put("port", addr.port());
}

/// The fields about the connection to an instance.
fn link(
    fields: &mut Fields,
    common: SharedFields,
    instance: Option<&InstanceView>,
    before_pings: impl FnOnce() -> Option<(&'static str, &'static str)>,
) {
    let since_contact =
        instance.and_then(|instance| instance.views.first()).map_or(0, |view| view.age_ms);
    let down = instance.filter(|instance| instance.state == State::Down);
    fields.put("link-pending-commands", 0);
    fields.put("link-refcount", 1);
    if let Some((name, value)) = before_pings() {
        fields.put(name, value);
    }
    fields.put("last-ping-sent", if down.is_some() { since_contact } else { 0 });
    fields.put("last-ok-ping-reply", since_contact);
    fields.put("last-ping-reply", since_contact);
    // rueidis takes an instance that has this field as down, whatever its value.
    if let Some(down) = down {
        fields.put("s-down-time", common.now.since(down.since_at).as_millis());
    }
}

/// The fields about the role of an instance.
fn role(
    fields: &mut Fields,
    common: SharedFields,
    instance: Option<&InstanceView>,
    expected: &str,
) {
    let since_contact =
        instance.and_then(|instance| instance.views.first()).map_or(0, |view| view.age_ms);
    fields.put("info-refresh", since_contact);
    let reported = match instance.map(|instance| instance.role) {
        Some("master") => "master",
        Some("replica") => "slave",
        Some(_) | None => expected,
    };
    fields.put("role-reported", reported);
    let since = instance.map_or(Duration::ZERO, |instance| common.now.since(instance.since_at));
    fields.put("role-reported-time", since.as_millis());
}

/// The flags of a master. A healthy master has exactly `master`, and programs compare the whole text.
pub(super) fn master_flags(group: &GroupView) -> String {
    let Some(master) = group.instances.first() else { return "master".to_owned() };
    let mut flags = flags(master, is_objectively_down(group), "master");
    if master.state != State::Down && may_be_replaced(group) {
        flags.insert_str(0, "s_down,");
    }
    if is_being_replaced(group) {
        flags.push_str(",failover_in_progress");
    }
    flags
}

fn flags(instance: &InstanceView, is_objectively_down: bool, kind: &str) -> String {
    let mut flags = String::new();
    if instance.state == State::Down {
        flags.push_str("s_down,");
    }
    if is_objectively_down {
        flags.push_str("o_down,");
    }
    flags.push_str(kind);
    let never_heard = instance.state == State::Unknown && instance.how == How::Silent;
    if never_heard || matches!(instance.how, How::Refusing | How::Unresolved) {
        flags.push_str(",disconnected");
    }
    flags
}

/// Whether this node and enough other nodes see the master down. Only the leader knows the views of the others, so a failover
/// that was started counts as agreement.
pub(super) fn is_objectively_down(group: &GroupView) -> bool {
    group.quorum_sees_master_down() || group.master_if_down().is_some() && is_being_replaced(group)
}

/// Whether this node is without a quorum, and the servers show a change of master that it was not told of. Clients stay with
/// the first node that names a master, so this one must send them on.
pub(super) fn may_be_replaced(group: &GroupView) -> bool {
    let Some((master, others)) = group.instances.split_first() else { return false };
    let serves = |other: &InstanceView| other.state == State::Up && other.role == "master";
    group.diagnosis.name == Diagnosis::QuorumLost.name()
        && (master.role == "replica" || master.state == State::Down && others.iter().any(serves))
}

/// Whether the master is being replaced. This ends with the promotion, not when the last replica follows: node-redis waits
/// for 1 s when it reads `failover_in_progress`.
pub(super) fn is_being_replaced(group: &GroupView) -> bool {
    let is_under_way = match group.status {
        StatusView::FailingOver | StatusView::SwitchingOver => true,
        StatusView::Active | StatusView::Paused | StatusView::Halted => false,
    };
    let newest = group.history.first();
    let is_done = newest
        .is_some_and(|entry| entry.outcome == Outcome::Running && entry.old_master != group.master);
    is_under_way && !is_done
}
