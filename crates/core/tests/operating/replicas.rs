//! Replicas that come and go: what the history says of them, and when they are forgotten.

use failover_core::record::Known;

use super::desk::*;

fn events(desk: &Desk) -> Vec<(u16, String)> {
    let events = desk.of_kind(Kind::ReplicaEvent);
    events.iter().map(|entry| (entry.old_master.port(), entry.reason.clone())).collect()
}

#[test]
fn a_replica_that_goes_and_comes_back_is_in_the_history_once_under_any_leader() {
    let mut desk = Desk::new();
    assert_eq!(events(&desk), []);
    desk.kill(2);
    desk.pass(5000);
    let told = events(&desk);
    assert_eq!((told.len(), told[0].0), (1, 2), "{told:?}");
    assert!(told[0].1.contains("went down"), "{told:?}");
    desk.restart();
    desk.pass(5000);
    assert_eq!(events(&desk).len(), 1, "the next leader does not tell it again");
    desk.start(2);
    let told = events(&desk);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[1].1.contains("is back"), "{told:?}");
    assert_eq!((desk.commands.len(), desk.entry().epoch), (0, 0));
}

#[test]
fn a_replica_that_died_while_the_node_was_down_is_in_the_history() {
    let mut desk = Desk::new();
    desk.server(2).mood = Mood::Refuses;
    desk.restart();
    desk.pass(5000);
    desk.start(2);
    let told = events(&desk);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].1.contains("went down") && told[1].1.contains("is back"), "{told:?}");
}

#[test]
fn a_link_that_is_lost_for_long_is_in_the_history_and_a_short_loss_is_not() {
    let mut desk = Desk::new();
    desk.server(2).broken = true;
    desk.pass(900);
    desk.server(2).broken = false;
    desk.pass(3000);
    assert_eq!(events(&desk), []);
    desk.server(2).broken = true;
    desk.pass(5000);
    let told = events(&desk);
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].1.contains("has no link"), "{told:?}");
    desk.server(2).broken = false;
    desk.pass(5000);
    assert_eq!(events(&desk).len(), 2);
}

#[test]
fn a_replica_that_waits_for_its_first_copy_is_called_broken_after_ten_seconds() {
    let mut desk = Desk::new();
    desk.server(2).broken = true;
    desk.server(2).broken_secs = None;
    desk.pass(9_000);
    assert_eq!((desk.view().diagnosis.name, events(&desk).len()), ("Healthy", 0));
    desk.pass(5_000);
    assert_eq!((desk.view().diagnosis.name, events(&desk).len()), ("ReplicationBroken", 1));
}

#[test]
fn a_flapping_replica_neither_floods_the_history_nor_evicts_a_failover() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
    let flapping = if desk.master() == 2 { 3 } else { 2 };
    for _ in 0..60 {
        desk.kill(flapping);
        desk.pass(2000);
        desk.start(flapping);
    }
    let told = events(&desk).iter().filter(|(port, _)| *port == flapping).count();
    assert!((8..=14).contains(&told), "two a minute in five minutes: {told}");
    for _ in 0..40 {
        desk.kill(flapping);
        desk.pass(70_000);
        desk.start(flapping);
        desk.pass(70_000);
    }
    assert_eq!(desk.of_kind(Kind::ReplicaEvent).len(), 32);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
}

#[test]
fn the_old_master_of_a_failover_causes_no_replica_event() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(70_000);
    desk.start(1);
    desk.pass(5000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    assert_eq!(events(&desk), []);
}

#[test]
fn a_replica_is_forgotten_for_good_only_when_it_is_not_attached() {
    let mut desk = Desk::new();
    let forget = |port| Request::Forget { group: group(), addr: addr(port) };
    for (port, expected, words) in [
        (2, RefusalCode::Refused, "found again at once"),
        (1, RefusalCode::Refused, "recorded master"),
        (7, RefusalCode::UnknownInstance, "not an instance"),
    ] {
        let answer = desk.ask(forget(port));
        let Answer::Refused { code, message } = answer else { panic!("{answer:?}") };
        assert_eq!(code, expected);
        assert!(message.contains(words), "{message}");
    }
    desk.kill(2);
    desk.pass(5000);
    assert_eq!(desk.ask(forget(2)), Answer::Done);
    desk.pass(5000);
    assert!(!desk.entry().instances.contains_key(&addr(2)));
    assert!(events(&desk).last().expect("one").1.contains("forgotten on request"));
    desk.start(2);
    assert!(desk.entry().instances.contains_key(&addr(2)), "the master names it again");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn the_entries_of_the_history_are_numbered_without_gaps() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(3000);
    desk.start(1);
    let history = desk.view().history;
    let ids: Vec<_> = history.iter().map(|entry| entry.id.as_str()).collect();
    assert_eq!(ids, ["127.0.0.1:1-2", "127.0.0.1:1-1"]);
}

#[test]
fn the_reason_against_a_replica_does_not_call_a_healthy_master_dead() {
    let mut desk = Desk::new();
    (desk.server(2).broken, desk.server(2).broken_secs) = (true, Some(600));
    desk.pass(3_000);
    let shown = format!("{:?}", desk.view().instances[1]);
    assert!(shown.contains("lost its link 600 s ago, so its data is too old"), "{shown}");
}

#[test]
fn a_listed_replica_of_a_replica_is_repointed_only_if_that_one_was_the_master() {
    for (follows, afterwards) in [(1, 2), (3, 3)] {
        let mut desk = Desk::new();
        desk.kill(1);
        desk.start(1);
        desk.servers.insert(4, Server { follows: Some(follows), ..desk.servers[&3].clone() });
        let listed = Known { listed: true, ..Known::default() };
        desk.commit(|entry| drop(entry.instances.insert(addr(4), listed)));
        desk.pass(30_000);
        assert_eq!(desk.servers[&4].follows, Some(afterwards));
    }
}
