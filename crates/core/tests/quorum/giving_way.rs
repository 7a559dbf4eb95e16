//! The leader lacks the files or ports for a connection to the master, or does not reach other nodes.

use super::desk::*;

fn lose_connection(mut desk: Desk) -> Desk {
    desk.servers.insert(MASTER, Server::Unprobed);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk
}

fn gives_way_after(desk: &mut Desk, ms: u64) -> bool {
    desk.pass(ms);
    desk.fleet.should_give_way(desk.now, &addr(MASTER))
}

#[test]
fn it_gives_way_and_says_why_while_that_lasts() {
    let mut desk = lose_connection(Desk::new());
    assert!(!gives_way_after(&mut desk, 100));
    assert!(gives_way_after(&mut desk, 200));
    desk.pass(2_000);
    assert_eq!((desk.epoch(), desk.diagnosis()), (0, "MasterUnreachableFromHere"));
    assert!(desk.view().diagnosis.reason.contains("too many open files"));

    desk.servers.insert(MASTER, master(&[REPLICA, OTHER]));
    assert!(!gives_way_after(&mut desk, 2_000));
    assert_eq!(desk.diagnosis(), "Healthy");
}

#[test]
fn it_keeps_leading_if_the_others_could_not_replace_a_master_either() {
    for (quorum, absent) in [(0, vec![node("b")]), (1, vec![node("b")]), (3, vec![])] {
        let policy = Policy { quorum, ..Policy::default() };
        let mut desk = lose_connection(Desk::with(policy, Flavor::Redis, &[]));
        desk.handle(Event::Absent(absent));
        assert!(!gives_way_after(&mut desk, 5_000), "{quorum}");
    }
}

#[test]
fn it_keeps_leading_if_the_address_has_never_worked() {
    let mut desk = lose_connection(Desk::new());
    desk.restart_after(1_000);
    assert!(!gives_way_after(&mut desk, 5_000));
}

#[test]
fn the_diagnosis_replaces_that_of_an_earlier_problem() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, replica(down()));
    desk.pass(5_000);
    assert_eq!(desk.diagnosis(), "ReplicationBroken");
    let mut desk = lose_connection(desk);
    desk.pass(2_000);
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
}

#[test]
fn unreached_nodes_matter_if_they_would_complete_the_quorum() {
    let cases = [
        (0, "b c", "", true),
        (0, "b c", "b c", true),
        (0, "b", "", false),
        (0, "b", "c", true),
        (0, "", "b c", false),
        (1, "b c", "", false),
        (3, "b", "", true),
        (3, "b", "c", false),
    ];
    let nodes = |names: &str| names.split_whitespace().map(node).collect::<Vec<_>>();
    for case @ (quorum, unreached, absent, expected) in cases {
        let mut desk = Desk::with(Policy { quorum, ..Policy::default() }, Flavor::Redis, &[]);
        desk.handle(Event::Absent(nodes(absent)));
        assert_eq!(desk.fleet.needs_votes_of(&nodes(unreached)), expected, "{case:?}");
    }
}
