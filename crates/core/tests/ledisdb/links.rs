//! What the link of a replica shows, and what it does not.

use super::desk::*;

#[test]
fn only_a_growing_replica_offset_shows_that_an_unreachable_master_is_alive() {
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    // Its replicas get writes from it.
    for _ in 0..50 {
        for port in [2, 3] {
            desk.server(port).offset += 1;
        }
        desk.pass(100);
    }
    assert_eq!((desk.master(), desk.view().diagnosis.name), (1, "MasterUnreachableFromHere"));
    desk.pass(15_000);
    assert_eq!(desk.master(), 2, "{:?}", desk.view().diagnosis);
    // An idle master gets no additional time.
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
}

#[test]
fn a_link_that_is_up_for_a_moment_is_still_broken() {
    let mut desk = Desk::new();
    desk.server(3).link = LOST;
    desk.pass(2000);
    for _ in 0..3 {
        for (link, ms) in [(UP, 300), (LOST, 300), (LOST, 2000)] {
            desk.server(3).link = link;
            desk.pass(ms);
            assert_eq!(desk.view().diagnosis.name, "ReplicationBroken");
        }
    }
    desk.server(3).link = UP;
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_link_that_is_up_and_carries_nothing_is_reported_and_left_alone() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        desk.writes(1);
        desk.writes(2);
        desk.pass(9_000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk.pass(4_000);
        assert_eq!((desk.view().diagnosis.name, desk.told(3)), ("ReplicationBroken", vec![]));
        desk.writes(3);
    }
}

/// The only replica is linked for a moment between two full copies. Returns the diagnosis of that moment.
fn copies_again(desk: &mut Desk, replica: u16) -> &'static str {
    desk.server(replica).link = Link::Syncing;
    desk.pass(1000);
    assert_eq!(desk.view().diagnosis.name, "NoEligibleReplica");
    desk.server(replica).link = UP;
    desk.pass(300);
    desk.view().diagnosis.name
}

/// Server 2 is the only replica, and has taken so many copies in a row that its warning stands.
fn restless() -> Desk {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.pass(2000);
    let between: Vec<_> = (0..5).map(|_| copies_again(&mut desk, 2)).collect();
    assert_eq!(between, ["Healthy", "Healthy", "Healthy", "Healthy", "NoEligibleReplica"]);
    desk
}

#[test]
fn a_warning_that_keeps_coming_back_stands_until_it_was_absent_for_ten_seconds() {
    let mut desk = restless();
    let since = desk.view().diagnosis.since_at;
    desk.server(2).link = Link::Syncing;
    desk.pass(60_000);
    assert!(!desk.view().diagnosis.reason.contains("comes and goes"), "it has come to stay");
    for _ in 0..30 {
        assert_eq!(copies_again(&mut desk, 2), "NoEligibleReplica");
    }
    desk.pass(9000);
    let diagnosis = desk.view().diagnosis;
    assert_eq!((diagnosis.name, diagnosis.since_at), ("NoEligibleReplica", since));
    assert!(diagnosis.reason.contains("comes and goes"), "{}", diagnosis.reason);
    desk.pass(1000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    desk.pass(10_000);
    assert_eq!(copies_again(&mut desk, 2), "Healthy", "a calm time lies between");
}

#[test]
fn a_warning_that_stands_delays_no_failover_and_ends_with_its_master() {
    let mut desk = restless();
    desk.starts(3, Some(1));
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "NoEligibleReplica");
    desk.kill(1);
    assert_eq!(desk.of_kind(Kind::Failover)[0].cause, "MasterCrashed");
    desk.pass(3000);
    let replica = if desk.master() == 2 { 3 } else { 2 };
    assert_eq!(copies_again(&mut desk, replica), "Healthy");
}

/// A pause forbids the new snapshot that would end the loop.
#[test]
fn a_replica_that_keeps_loading_the_old_snapshot_of_an_emptied_master_gives_no_all_clear() {
    let mut desk = Desk::new();
    desk.kill(3);
    let request = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 2, request });
    desk.server(1).offset = 60;
    blinks(&mut desk, 1);
    for round in 0..20 {
        for (link, offset) in [(Link::Syncing, 0), (UP, 100)] {
            (desk.server(2).link, desk.server(2).offset) = (link, offset);
            desk.pass(400);
            let name = desk.view().diagnosis.name;
            assert!(round < 3 || name == "MasterRestartedEmpty", "{round}: {name}");
        }
    }
}

#[test]
fn another_error_ends_a_warning_that_stands_at_once() {
    let mut desk = restless();
    desk.server(1).mood = Mood::ShutsOut;
    desk.pass(300);
    assert_eq!(desk.view().diagnosis.name, "AuthenticationFailed");
    desk.server(1).mood = Mood::Serves;
    assert_eq!(copies_again(&mut desk, 2), "Healthy");
}

/// Server 2 is down while the master takes more writes. Then the other two die at once.
fn missed_writes() -> Desk {
    let mut desk = Desk::new();
    desk.kill(2);
    (desk.server(1).offset, desk.server(3).offset) = (120, 120);
    desk.pass(2_000);
    desk.server(3).mood = Mood::Refuses;
    desk.kill(1);
    desk
}

#[test]
fn a_replica_that_was_down_during_writes_is_not_promoted_when_it_returns_first() {
    for node_restarts in [false, true] {
        let mut desk = missed_writes();
        if node_restarts {
            desk.another_leader();
        }
        desk.starts(2, Some(1));
        desk.pass(5_000);
        assert_eq!(desk.master(), 1, "the node restarts: {node_restarts}");
        desk.starts(3, Some(1));
        desk.pass(5_000);
        assert_eq!(desk.master(), 3, "the node restarts: {node_restarts}");
    }
}

#[test]
fn a_replica_without_a_link_is_too_old_only_if_it_has_missed_writes_for_long() {
    for (writes, ms, master) in [(20, 5_000, 2), (20, 40_000, 1), (0, 40_000, 2)] {
        let mut desk = Desk::new();
        desk.kill(3);
        desk.server(2).link = LOST;
        desk.server(1).offset += writes;
        desk.pass(ms);
        desk.kill(1);
        desk.pass(2_000);
        assert_eq!(desk.master(), master, "{writes} writes in {ms} ms");
    }
}

#[test]
fn a_replica_that_only_lagged_may_restart_after_its_master_has_died() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.server(1).offset += 1;
    desk.pass(500);
    desk.server(2).mood = Mood::Refuses;
    desk.kill(1);
    desk.starts(2, Some(1));
    desk.pass(2_000);
    assert_eq!(desk.master(), 2);
}

#[test]
fn a_replica_that_missed_writes_is_not_passed_over_for_one_with_even_less() {
    let mut desk = Desk::new();
    desk.server(3).offset = 110;
    desk.kill(3);
    desk.server(1).offset = 120;
    desk.pass(2_000);
    desk.starts(3, Some(1));
    desk.server(3).link = LOST;
    desk.pass(500);
    desk.kill(1);
    assert_eq!(desk.master(), 3);
}

/// Replicas do that while they wait for a name server.
#[test]
fn replicas_that_answer_only_for_moments_replace_a_master_whose_host_is_lost() {
    for is_one_dead in [false, true] {
        let mut desk = Desk::new();
        desk.server(1).mood = Mood::Unreachable;
        for (mood, ms) in [(Mood::Hangs, 10_000), (Mood::Serves, 900)] {
            (desk.server(2).mood, desk.server(2).link) = (mood, LOST);
            desk.server(3).mood = if is_one_dead { Mood::Refuses } else { mood };
            desk.server(3).link = LOST;
            desk.pass(ms);
        }
        assert_eq!(desk.master(), 2, "{:?}", desk.view().diagnosis);
    }
}
