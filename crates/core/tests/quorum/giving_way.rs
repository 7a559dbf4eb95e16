//! The leader lacks the files or ports for a connection to the master, or does not reach other nodes or a faulty server.

use failover_core::record::{GroupEntry, Saga};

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

fn following(port: u16) -> Role {
    Role::Replica { master: addr(port), link: down() }
}

/// What a node sees that reaches all servers, of which one has this role.
fn all_with(port: u16, role: Role) -> Vec<Sight> {
    let master = Role::Master { replicas: Vec::new() };
    let roles = [(MASTER, master), (REPLICA, following(MASTER)), (OTHER, following(MASTER))];
    let mut roles = BTreeMap::from(roles);
    roles.insert(port, role);
    roles.into_iter().map(|(port, role)| sight(port, role)).collect()
}

/// A follower hints the leader after a while, and the two others answer with these sights if they are asked.
fn missed_after_hint(desk: &mut Desk, sights: [&[Sight]; 2]) -> Option<u16> {
    desk.pass(3_000);
    desk.asked.clear();
    desk.handle(Event::Hinted { group: group() });
    for (name, sights) in ["b", "c"].into_iter().zip(sights) {
        if desk.asked.contains(&node(name)) {
            desk.testify_with(name, 1, desk.now, None, sights.to_vec());
        }
    }
    desk.fleet.missed_for_repair(desk.now, &group()).map(|addr| addr.port())
}

fn missing(port: u16, how: Server) -> Desk {
    let mut desk = Desk::new();
    desk.servers.insert(port, how);
    desk
}

#[test]
fn it_gives_way_if_a_fault_lasts_that_only_the_others_could_repair() {
    for (missed, faulty) in [(OTHER, OTHER), (MASTER, MASTER), (MASTER, OTHER)] {
        for how in [Server::Unreachable, Server::Denies] {
            let mut desk = missing(missed, how.clone());
            let all = all_with(faulty, following(REPLICA));
            assert_eq!(missed_after_hint(&mut desk, [&all, &all]), None, "not at once");
            assert_eq!(missed_after_hint(&mut desk, [&all, &all]), Some(missed), "{how:?}");
        }
    }
}

#[test]
fn it_gives_way_if_only_the_others_reach_the_master_of_a_new_group() {
    for how in [Server::Unreachable, Server::Refuses, Server::Denies] {
        let mut desk = missing(MASTER, how.clone());
        desk.handle(Event::Request { id: 2, request: Request::Remove(vec![group().to_string()]) });
        desk.commit(group(), GroupEntry::new(addr(MASTER)));
        let all = [sight(MASTER, Role::Master { replicas: Vec::new() })];
        let missed = [(); 2].map(|()| missed_after_hint(&mut desk, [&all, &all]));
        assert_eq!(missed, [None, Some(MASTER)], "{how:?}");
    }
}

#[test]
fn it_gives_way_if_only_the_others_see_that_the_master_has_a_new_replica() {
    for (listed, missed) in [(OTHER, None), (9, Some(MASTER))] {
        let mut desk = missing(MASTER, Server::Unreachable);
        let all = all_with(MASTER, Role::Master { replicas: vec![addr(listed)] });
        assert_eq!([(); 2].map(|()| missed_after_hint(&mut desk, [&all, &all])), [None, missed]);
    }
}

#[test]
fn it_keeps_leading_unless_a_majority_could_do_more() {
    let (faulty, healthy) =
        (all_with(OTHER, following(REPLICA)), all_with(OTHER, following(MASTER)));
    let within_reach = all_with(REPLICA, following(OTHER));
    let without = |port| {
        let mut sights = faulty.clone();
        sights.retain(|sight| sight.addr != addr(port));
        sights
    };
    for (case, of_b, of_c) in [
        ("nothing is wrong", &healthy, &healthy),
        ("it reaches the faulty one", &within_reach, &within_reach),
        ("another node misses the same", &faulty, &without(OTHER)),
        ("another node misses a replica", &faulty, &without(REPLICA)),
        ("another node misses the master", &faulty, &without(MASTER)),
    ] {
        let mut desk = missing(OTHER, Server::Unreachable);
        for _ in 0..3 {
            assert_eq!(missed_after_hint(&mut desk, [of_b, of_c]), None, "{case}");
        }
    }
}

#[test]
fn a_follower_hints_less_and_less_often_while_it_sees_a_fault() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    let hints_in = |desk: &mut Desk, secs: u64| {
        desk.pass(secs * 1_000);
        desk.hinted.drain(..).count()
    };
    desk.servers.insert(OTHER, Server::Is(following(REPLICA)));
    assert_eq!([2, 9].map(|secs| hints_in(&mut desk, secs)), [0, 3]);
    hints_in(&mut desk, 400);
    assert_eq!(hints_in(&mut desk, 60), 2);
    desk.servers.insert(OTHER, replica(up()));
    hints_in(&mut desk, 2);
    assert_eq!(hints_in(&mut desk, 60), 0);
}

#[test]
fn it_gives_way_at_once_if_a_master_that_refuses_its_login_has_lost_its_data() {
    let policy = Policy { crash_down_time: Duration::from_secs(2), ..Policy::default() };
    let mut desk = Desk::with(policy, Flavor::Redis, &[]);
    desk.kill_master();
    // The followers find the new process first.
    desk.handle(Event::Hinted { group: group() });
    desk.asked.clear();
    desk.servers.insert(MASTER, Server::Denies);
    desk.pass(100);
    assert_eq!(desk.asked, ["b", "c"].map(node));
    let missed = ["b", "c"].map(|by| {
        desk.testify(by, 1, desk.now, Some(Death::Emptied));
        desk.fleet.misses_death(desk.now, &group())
    });
    assert_eq!(missed, [false, true]);
}

#[test]
fn it_keeps_leading_while_the_group_is_paused() {
    let mut desk = missing(OTHER, Server::Unreachable);
    let request = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 2, request });
    let all = all_with(OTHER, following(REPLICA));
    assert_eq!([(); 3].map(|()| missed_after_hint(&mut desk, [&all, &all])), [None; 3]);
}

#[test]
fn it_gives_way_if_a_master_that_refuses_its_login_is_silent_for_the_others() {
    for (death, missed) in [(Death::Unreachable, true), (Death::Refusing, false)] {
        let mut desk = missing(MASTER, Server::Denies);
        desk.pass(3_000);
        desk.handle(Event::Hinted { group: group() });
        // The answer holds long after the last hint.
        for _ in 0..100 {
            desk.pass(100);
            for by in std::mem::take(&mut desk.asked) {
                desk.testify(&by.to_string(), 1, desk.now, Some(death));
            }
        }
        assert_eq!(desk.fleet.misses_death(desk.now, &group()), missed);
    }
}

#[test]
fn it_keeps_leading_until_the_new_master_of_another_group_is_recorded() {
    let decided = Desk::new().decided_elsewhere();
    let mut saga =
        decided.entry(&group()).and_then(|entry| entry.saga.clone()).expect("it is open");
    saga.target = addr(9);
    for (phase, missed) in [(Phase::Decided, None), (Phase::Promoted, Some(OTHER))] {
        let mut desk = missing(OTHER, Server::Unreachable);
        let all = all_with(OTHER, following(REPLICA));
        assert_eq!(
            [(); 2].map(|()| missed_after_hint(&mut desk, [&all, &all])),
            [None, Some(OTHER)]
        );
        desk.servers.insert(9, Server::Silent);
        desk.slow = true;
        let mut entry = GroupEntry::new(addr(9));
        entry.saga = Some(Saga { phase, ..saga.clone() });
        desk.commit(GroupName::from(&addr(9)), entry);
        assert_eq!(desk.fleet.missed_for_repair(desk.now, &group()), missed.map(addr));
    }
}

#[test]
fn at_a_loopback_address_only_a_server_with_the_history_of_the_group_counts() {
    for (history, missed) in [("h", Some(LOCAL)), ("another", None)] {
        let mut desk = missing(LOCAL, replica(up()));
        desk.servers.insert(MASTER, master(&[REPLICA, OTHER, LOCAL]));
        desk.pass(3_000);
        desk.servers.insert(LOCAL, Server::Refuses);
        let mut all = all_with(LOCAL, following(REPLICA));
        let (facts, _) = all[3].facts.as_mut().expect("it was read");
        facts.replication_id = Some(ReplicationId(history.into()));
        assert_eq!([(); 2].map(|()| missed_after_hint(&mut desk, [&all, &all])), [None, missed]);
    }
}
