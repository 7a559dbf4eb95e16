use failover_core::view::How;

use super::*;
use crate::sentinel::tests::group;

fn addr(text: &str) -> Addr {
    text.parse().expect("an address")
}

/// The messages for these events, in a group with the master 10.0.0.1:1 and the replicas :2 and :3.
fn told(happened: &[What]) -> Vec<String> {
    told_in(("10.0.0.1:1", &["10.0.0.2:2", "10.0.0.3:3"]), None, happened)
}

/// The same, if subscribers know this master and these other servers, and the group is published as `view`.
fn told_in(
    (master, others): (&str, &[&str]),
    view: Option<&GroupView>,
    happened: &[What],
) -> Vec<String> {
    let name = GroupName::new("cache").expect("a name");
    let mut teller = EventTranslator::default();
    let mut known = AnnouncedGroup::new(addr(master));
    known.others = others.iter().copied().map(addr).collect();
    teller.groups.insert(name.clone(), known);
    for what in happened {
        teller.translate(&name, what, view, Some(&NodeId::new("n")));
    }
    teller.pending.into_iter().map(|event| format!("{} {}", event.channel, event.text)).collect()
}

#[test]
fn a_failover_publishes_sentinels_events_with_switch_master_before_the_repoints() {
    let (old, new, other) = (addr("10.0.0.1:1"), addr("10.0.0.2:2"), addr("10.0.0.3:3"));
    let said = told(&[
        What::InstanceDown { addr: old.clone() },
        What::FailoverDecided { old_master: old.clone(), candidate: new.clone(), epoch: 7 },
        What::MasterChanged { old_master: old.clone(), new_master: new.clone(), epoch: 7 },
        What::Repointed { addr: other },
        What::FailoverDone { new_master: new },
        What::InstanceUp { addr: old },
    ]);
    let id = super::super::id_of(&NodeId::new("n"));
    let (master, candidate) =
        ("master cache 10.0.0.1 1", "slave 10.0.0.2:2 10.0.0.2 2 @ cache 10.0.0.1 1");
    let (old, other) = (
        "slave 10.0.0.1:1 10.0.0.1 1 @ cache 10.0.0.2 2",
        "slave 10.0.0.3:3 10.0.0.3 3 @ cache 10.0.0.2 2",
    );
    assert_eq!(
        said,
        [
            format!("+sdown {master}"),
            format!("+odown {master}"),
            "+new-epoch 7".to_owned(),
            format!("+try-failover {master}"),
            format!("+vote-for-leader {id} 7"),
            format!("+elected-leader {master}"),
            format!("+failover-state-select-slave {master}"),
            format!("+selected-slave {candidate}"),
            format!("+failover-state-send-slaveof-noone {candidate}"),
            format!("+failover-state-wait-promotion {candidate}"),
            format!("+promoted-slave {candidate}"),
            format!("+failover-state-reconf-slaves {master}"),
            "+switch-master cache 10.0.0.1 1 10.0.0.2 2".to_owned(),
            format!("+slave {old}"),
            format!("+slave {other}"),
            format!("+sdown {old}"),
            format!("+slave-reconf-sent {other}"),
            format!("+slave-reconf-inprog {other}"),
            format!("+slave-reconf-done {other}"),
            "+failover-end master cache 10.0.0.2 2".to_owned(),
            format!("-sdown {old}"),
        ]
    );
}

#[test]
fn events_that_subscribers_already_know_are_not_repeated() {
    let (old, new) = (addr("10.0.0.1:1"), addr("10.0.0.2:2"));
    assert_eq!(
        told(&[What::InstanceUp { addr: old.clone() }, What::InstanceFound { addr: new }]),
        [""; 0]
    );
    let twice =
        [What::InstanceDown { addr: old.clone() }, What::InstanceDown { addr: old.clone() }];
    assert_eq!(told(&twice), ["+sdown master cache 10.0.0.1 1"]);
    assert_eq!(told(&[What::MasterFound { master: old }]), [""; 0]);
}

#[test]
fn a_dead_master_without_a_candidate_is_objectively_down_until_it_returns() {
    let master = addr("10.0.0.1:1");
    let said = told(&[
        What::InstanceDown { addr: master.clone() },
        What::Diagnosed { name: "NoEligibleReplica".to_owned(), healthy: false },
        What::InstanceUp { addr: master },
    ]);
    let channels = ["+sdown", "+odown", "-failover-abort-no-good-slave", "-sdown", "-odown"];
    assert_eq!(said, channels.map(|channel| format!("{channel} master cache 10.0.0.1 1")));
}

/// The messages when the master `db:6379` is found at its IP address, and subscribers know these other servers.
fn told_of_found_master(others: &[&str], view: &GroupView) -> Vec<String> {
    told_in(("db:6379", others), Some(view), &[What::MasterFound { master: view.master.clone() }])
}

#[test]
fn addresses_that_left_the_group_are_not_announced_as_replicas_of_a_new_master() {
    let view = group("cache", State::Up, How::Replied);
    assert_eq!(
        told_of_found_master(&["10.0.0.2:6379", "10.0.0.9:6379"], &view),
        [
            "+switch-master cache db 6379 10.0.0.1 6379",
            "+slave slave 10.0.0.2:6379 10.0.0.2 6379 @ cache 10.0.0.1 6379",
        ]
    );
}

/// node-redis reads the group again only then.
#[test]
fn a_new_master_without_replicas_is_still_followed_by_a_replica_event() {
    let mut view = group("cache", State::Up, How::Replied);
    view.instances.truncate(1);
    let said = told_of_found_master(&[], &view);
    assert_eq!(said[1..], ["+slave slave db:6379 db 6379 @ cache 10.0.0.1 6379"]);
}
