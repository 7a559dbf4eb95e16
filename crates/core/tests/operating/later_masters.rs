//! The recorded master was replaced before this node knew the group.

use super::desk::*;

/// The node starts again without its record, and is given server 1 and these replicas.
fn register(desk: &mut Desk, replicas: &[u16]) {
    desk.fleet = fleet(desk.me, &desk.policy);
    desk.lead();
    let replicas = replicas.iter().copied().map(addr).collect();
    desk.ask(Request::Add(vec![GroupSpec { name: None, master: addr(1), replicas }]));
    desk.pass(60_000);
    assert_eq!(told(desk), [0; 0], "{}", why(desk));
}

/// Server 2 was promoted and has taken writes, and 3 follows it.
fn promote_second(desk: &mut Desk) {
    desk.promote_by_hand(2);
    (desk.server(2).second_offset, desk.server(2).offset) = (Some(100), 150);
    *desk.server(3) = Server { follows: Some(2), ..desk.servers[&2].clone() };
}

#[test]
fn a_replica_with_the_only_copy_of_later_writes_is_left_alone() {
    let mut desk = Desk::new();
    // The record has both as replicas, as it does if the list of the master is outdated.
    promote_second(&mut desk);
    desk.server(2).mood = Mood::Refuses;
    desk.restart();
    desk.pass(60_000);
    assert_eq!(told(&desk), [0; 0]);
    assert!(why(&desk).contains("may have writes that 127.0.0.1:1 never had"), "{}", why(&desk));
    desk.fail_over(Some(3), true);
    assert_eq!((desk.master(), desk.server(1).follows), (3, Some(3)));
}

#[test]
fn a_forced_failover_to_the_replica_of_a_later_master_leaves_one_master() {
    let mut desk = Desk::new();
    promote_second(&mut desk);
    register(&mut desk, &[2, 3]);
    desk.fail_over(Some(3), true);
    desk.pass(5000);
    assert_eq!([1, 2, 3].map(|port| desk.server(port).follows), [Some(3), Some(3), None]);
}

#[test]
fn such_a_replica_is_also_left_alone_in_a_change_of_master() {
    let mut desk = Desk::new();
    desk.servers.insert(4, desk.servers[&3].clone());
    desk.pass(3000);
    promote_second(&mut desk);
    desk.server(2).mood = Mood::Refuses;
    desk.restart();
    desk.pass(3000);
    desk.fail_over(Some(4), true);
    desk.pass(60_000);
    assert_eq!((desk.master(), desk.server(3).follows), (4, Some(2)));
}

#[test]
fn a_replica_that_starts_from_its_disk_with_an_old_master_has_no_later_writes() {
    let mut desk = Desk::new();
    desk.kill(2);
    desk.kill(3);
    let server = desk.server(3);
    (server.life, server.follows, server.broken_secs) = (1, Some(2), None);
    server.history = "random".to_owned();
    desk.start(3);
    assert_eq!(desk.servers[&3].follows, Some(1), "{}", why(&desk));
}

#[test]
fn a_later_master_stays_if_the_chosen_replica_lacks_its_writes() {
    let mut desk = Desk::new();
    promote_second(&mut desk);
    (desk.server(2).offset, desk.server(3).broken) = (200, true);
    register(&mut desk, &[2, 3]);
    let answer = format!("{:?}", desk.fail_over(Some(3), true));
    desk.pass(60_000);
    assert_eq!((desk.master(), desk.server(2).follows), (3, None));
    assert!(answer.contains("stays a second master"), "{answer}");
}

#[test]
fn only_the_chosen_instance_replaces_a_master_that_has_never_answered() {
    let mut desk = Desk::new();
    let later = desk.server(2);
    (later.follows, later.history, later.refuses_commands) = (None, "later".to_owned(), true);
    desk.server(1).mood = Mood::Refuses;
    register(&mut desk, &[2, 3]);
    desk.fail_over(Some(2), true);
    desk.pass(600_000);
    assert_eq!((desk.master(), promoted(&desk)), (1, vec![2]));
}

#[test]
fn the_plan_for_a_master_that_has_never_answered_says_what_is_lost_and_left() {
    let mut desk = Desk::new();
    let other = Server { history: "of others".to_owned(), ..desk.servers[&1].clone() };
    desk.servers.insert(4, other);
    (desk.server(1).mood, desk.server(3).offset) = (Mood::Refuses, 150);
    register(&mut desk, &[2, 3, 4]);
    let answer = format!("{:?}", desk.fail_over(Some(2), true));
    for words in [
        "127.0.0.1:3 ranks first; writes that 127.0.0.1:2 lacks are lost",
        "127.0.0.1:3 is told to follow",
        "127.0.0.1:4 may have other data: it is left alone",
        "127.0.0.1:4 stays a second master",
    ] {
        assert!(answer.contains(words), "{words}: {answer}");
    }
    assert_eq!(told(&desk), [2, 3]);
}

#[test]
fn a_forced_failover_warns_of_a_server_without_a_common_history() {
    let mut desk = Desk::new();
    (desk.server(2).follows, desk.server(2).history) = (None, "of others".to_owned());
    register(&mut desk, &[2]);
    let answer = format!("{:?}", desk.fail_over(Some(2), true));
    assert!(answer.contains("127.0.0.1:2 may be a different server"), "{answer}");
    assert!(!answer.contains("use switchover"), "it would be refused: {answer}");
}

#[test]
fn the_plan_says_that_a_master_which_stood_in_stays() {
    for is_followed in [false, true] {
        let mut desk = Desk::new();
        desk.pause(None);
        desk.kill(1);
        desk.promote_by_hand(2);
        (desk.server(2).second_offset, desk.server(2).offset) = (Some(100), 150);
        if is_followed {
            *desk.server(3) = Server { follows: Some(2), ..desk.servers[&2].clone() };
        }
        desk.pass(3000);
        desk.start(1);
        desk.resume();
        let answer = format!("{:?}", desk.fail_over(Some(3), true));
        desk.pass(60_000);
        assert_eq!((desk.master(), desk.server(2).follows), (3, None), "{answer}");
        for words in ["2 may have other data: it is left alone", "2 stays a second master"] {
            assert!(answer.contains(words), "{words}: {answer}");
        }
    }
}
