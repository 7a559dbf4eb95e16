//! Answers that are made from a picture of many groups, without any server.

use failover_core::addr::Addr;
use failover_core::group::Diagnosis;
use failover_core::node::GroupName;
use failover_core::notice::What;
use failover_core::view::{
    DiagnosisView, FencingView, GroupView, How, InstanceView, NodeView, Severity, State, StatusView,
};

use super::reply::{ClientReply, Proto};
use super::*;
use crate::broker::Broker;
use crate::clock::Clock;

fn addr(text: &str) -> Addr {
    text.parse().expect("an address")
}

fn instance(at: &str, role: &'static str, state: State, how: How) -> InstanceView {
    InstanceView {
        addr: addr(at),
        role,
        state,
        how,
        since_at: Time::from_millis(1),
        follows: None,
        offset: Some(1),
        lag_bytes: Some(0),
        link: None,
        link_down_ms: None,
        priority: Some(100),
        run_id: Some("run".to_owned()),
        replication_id: None,
        version: None,
        rule: None,
        location: None,
        eligible: role == "replica",
        not_eligible_because: None,
        views: vec![NodeView { node: NodeId::new("n"), state, how, age_ms: 7 }],
    }
}

/// A group with the master 10.0.0.1:6379 in this state, and the replica 10.0.0.2:6379.
pub(super) fn group(name: &str, state: State, how: How) -> GroupView {
    let master = instance("10.0.0.1:6379", "master", state, how);
    GroupView {
        name: GroupName::new(name).expect("a name"),
        flavor: None,
        epoch: 3,
        master: master.addr.clone(),
        successor: None,
        status: StatusView::Active,
        status_reason: None,
        severity: Severity::Ok,
        diagnosis: DiagnosisView {
            name: Diagnosis::Healthy.name(),
            reason: String::new(),
            since_at: Time::ZERO,
            not_acting_because: None,
        },
        quorum: 1,
        instances: vec![master, instance("10.0.0.2:6379", "replica", State::Up, How::Replied)],
        fencing: FencingView { mode: "none", min_replicas: None },
        settings: failover_core::record::GivenSettings::default(),
        last_history_id: None,
        history: Vec::new(),
    }
}

fn context() -> Arc<SentinelState> {
    let node = NodeId::new("n");
    let broker = Broker::Solo { node: node.clone() };
    let published = Arc::new(Published::new(node.clone(), broker, Clock::start()));
    let (requests, _) = Requests::channel();
    let cluster = Cluster::Alone { node, http: None };
    let rules = (Arc::default(), Logins::default());
    let hooks = hooks::HookViews::default();
    let (resolver, password) = (Resolver::new(), ClientLogins::default());
    Arc::new(SentinelState::new(published, requests, cluster, rules, resolver, password, hooks))
}

#[test]
fn master_flags_reflect_the_state_of_the_master() {
    for (state, how, flags) in [
        (State::Up, How::Replied, "master"),
        (State::Down, How::Refusing, "s_down,o_down,master,disconnected"),
        (State::Down, How::Silent, "s_down,o_down,master"),
        (State::Unknown, How::Silent, "master,disconnected"),
    ] {
        assert_eq!(maps::master_flags(&group("a", state, how)), flags);
    }
    let replaced = GroupView {
        status: StatusView::FailingOver,
        quorum: 2,
        ..group("a", State::Down, How::Silent)
    };
    assert_eq!(maps::master_flags(&replaced), "s_down,o_down,master,failover_in_progress");
}

#[test]
fn only_a_node_without_quorum_that_sees_other_roles_has_missed_a_change() {
    // (the diagnosis, state and role of the recorded master, role of the other server, whether it was missed)
    for (diagnosis, state, role, other, is_missed) in [
        (Diagnosis::QuorumLost, State::Up, "replica", "master", true),
        (Diagnosis::QuorumLost, State::Down, "master", "master", true),
        (Diagnosis::QuorumLost, State::Down, "master", "replica", false),
        // A replica may have restarted with an old role.
        (Diagnosis::QuorumLost, State::Up, "master", "master", false),
        (Diagnosis::MasterBecameReplica, State::Up, "replica", "master", false),
    ] {
        let mut group = group("a", state, How::Replied);
        group.diagnosis.name = diagnosis.name();
        (group.instances[0].role, group.instances[1].role) = (role, other);
        assert_eq!(maps::may_be_replaced(&group), is_missed, "{group:?}");
        let is_down = maps::master_flags(&group).starts_with("s_down,");
        assert_eq!(is_down, is_missed || state == State::Down);
    }
}

/// Clients ask for all masters at every connection, thousands of them after a failover.
#[tokio::test]
async fn the_list_of_masters_is_written_once_and_again_only_where_it_changed() {
    const GROUPS: usize = 5_000;
    let context = context();
    let groups = (0..GROUPS).map(|number| group(&format!("g{number:04}"), State::Up, How::Replied));
    context.published.publish(groups.map(|group| (group.name.clone(), Some(group))));
    let masters = async |proto| {
        let reply = lists::masters(&context, proto).await;
        let ClientReply::Encoded(bytes) = reply else { panic!("{reply:?}") };
        bytes
    };
    let all = masters(Proto::Resp2).await;
    assert!(all.starts_with(b"*5000\r\n*40\r\n$4\r\nname\r\n$5\r\ng0000\r\n"));
    let again = masters(Proto::Resp2).await;
    assert_eq!(again.as_ptr(), all.as_ptr(), "it is the same memory");

    let down = group("g2500", State::Down, How::Silent);
    context.published.publish([(down.name.clone(), Some(down))]);
    let changed = masters(Proto::Resp2).await;
    let text = String::from_utf8(changed.to_vec()).expect("it is text");
    assert_eq!(text.matches("s_down").count(), 1);
    let first = text.find("g2499").expect("it is listed");
    assert_eq!(changed[..first], all[..first]);

    let gone = GroupName::new("g0000").expect("a name");
    context.published.publish([(gone, None)]);
    let fewer = masters(Proto::Resp3).await;
    assert!(fewer.starts_with(b"*4999\r\n%20\r\n$4\r\nname\r\n$5\r\ng0001\r\n"));
}

/// Some clients ask for the master as soon as they get `+sdown`, and wait for a second if there is no new one yet.
#[tokio::test]
async fn sdown_of_a_master_is_published_with_the_new_master_or_after_a_delay() {
    let context = context();
    let published = Arc::clone(&context.published);
    let (notices, _) = broadcast::channel(16);
    for name in ["replaced", "left"] {
        let group = group(name, State::Up, How::Replied);
        published.publish([(group.name.clone(), Some(group))]);
    }
    let mut told = context.events.subscribe();
    let feed = Feed::open(Arc::clone(&published), &notices);
    let teller = tokio::spawn(async move { events::broadcast_events(feed, &context).await });
    let tell = |name: &str, what: What| {
        let group = GroupName::new(name).expect("a name");
        let notice = Notice { at: Time::ZERO, group, what, sentence: String::new() };
        notices.send(notice).expect("the teller listens");
    };
    let (old, new) = (addr("10.0.0.1:6379"), addr("10.0.0.2:6379"));
    tell("left", What::InstanceDown { addr: old.clone() });
    tell("replaced", What::InstanceDown { addr: old.clone() });
    tell("replaced", What::MasterChanged { old_master: old, new_master: new, epoch: 1 });
    let mut heard = Vec::new();
    while heard.last().is_none_or(|text: &String| !text.contains("left")) {
        let event = told.recv().await.expect("the teller lives");
        heard.push(format!("{} {}", event.channel, event.text));
    }
    assert_eq!(heard[0], "+sdown master replaced 10.0.0.1 6379");
    assert!(heard.contains(&"+switch-master replaced 10.0.0.1 6379 10.0.0.2 6379".to_owned()));
    assert_eq!(heard.last().expect("one"), "+sdown master left 10.0.0.1 6379");
    teller.abort();
}
