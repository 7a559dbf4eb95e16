//! The decisions of a node without a record.

use super::*;

fn addr(number: u16) -> Addr {
    Addr::new("10.0.0.1", number).expect("address")
}

fn at(ms: u64) -> Time {
    Time::from_millis(1_000_000 + ms)
}

/// The next step of one of three nodes, with store number 1 and start time 0.
fn decide(own: u16, last_answers: &[(u16, u64, HelloAnswer)], now: u64) -> BootstrapStep {
    let (addr_own, list) = (addr(own), [1, 2, 3].map(addr));
    let mut newcomer = Newcomer {
        majority_since: Some(at(0)),
        ..Newcomer::new(&addr_own, u64::from(own), &list, at(0))
    };
    let last_answers = last_answers
        .iter()
        .map(|(from, ms, answer)| (addr(*from), (at(*ms), answer.clone())))
        .collect();
    newcomer.decide(&last_answers, at(now))
}

fn fresh(number: u16) -> HelloAnswer {
    HelloAnswer::Fresh(FreshNode {
        addr: None,
        nonce: number.into(),
        list: [1, 2, 3].map(addr).into(),
    })
}

fn member(founders: &[(u16, u64)], members: &[u16]) -> HelloAnswer {
    let founders =
        founders.iter().map(|(from, nonce)| Founder { addr: addr(*from), nonce: *nonce });
    HelloAnswer::Member(MemberStatus {
        addr: None,
        id: 7.into(),
        cluster: StoredCluster { id: 9, list: Vec::new(), founders: founders.collect() },
        members: members.iter().map(|from| (MemberId::first(&addr(*from)), addr(*from))).collect(),
    })
}

#[test]
fn the_lowest_address_founds_the_cluster_when_all_nodes_answer() {
    assert_eq!(decide(1, &[(2, 0, fresh(2))], 5), BootstrapStep::Wait);
    let all = [(2, 0, fresh(2)), (3, 0, fresh(3))];
    let BootstrapStep::CreateCluster(founders) = decide(1, &all, 5) else {
        panic!("all are there")
    };
    assert_eq!(founders.len(), 3);
    assert_eq!(decide(2, &[(1, 0, fresh(1)), (3, 0, fresh(3))], 5), BootstrapStep::Wait);
}

#[test]
fn a_majority_founds_the_cluster_after_a_second_without_the_silent_nodes() {
    assert_eq!(decide(2, &[(3, 900, fresh(3))], 999), BootstrapStep::Wait);
    let BootstrapStep::CreateCluster(founders) = decide(2, &[(3, 900, fresh(3))], 1000) else {
        panic!("two of three are there")
    };
    assert_eq!(founders.len(), 2);
    assert_eq!(decide(2, &[(3, 900, fresh(3))], 2000), BootstrapStep::Wait, "one is gone again");
    assert_eq!(decide(2, &[], 5000), BootstrapStep::Wait, "alone it is no majority");
    let last_answers = [(1, 900, fresh(1)), (3, 900, fresh(3))];
    assert_eq!(decide(2, &last_answers, 1000), BootstrapStep::Wait, "the first does it");
}

#[test]
fn that_second_begins_when_the_majority_answers() {
    let (own, list) = (addr(2), [1, 2, 3].map(addr));
    let mut newcomer = Newcomer::new(&own, 2, &list, at(0));
    let waits = [5000, 5999, 6000].map(|ms| {
        newcomer.decide(&[(addr(3), (at(ms), fresh(3)))].into(), at(ms)) == BootstrapStep::Wait
    });
    assert_eq!(waits, [true, true, false]);
}

#[test]
fn no_cluster_is_founded_while_a_node_has_another_list() {
    let other =
        HelloAnswer::Fresh(FreshNode { addr: None, nonce: 2, list: vec![addr(1), addr(2)] });
    assert_eq!(decide(1, &[(2, 0, other), (3, 0, fresh(3))], 5), BootstrapStep::Wait);
}

#[test]
fn a_node_listed_as_a_founder_starts_with_an_empty_store() {
    let about = member(&[(1, 1), (2, 2)], &[1, 2, 3]);
    let BootstrapStep::Start(found) = decide(2, &[(1, 0, about)], 5) else { panic!("it was seen") };
    assert_eq!(found.cluster.id, 9);
    let about = member(&[(1, 1), (2, 2)], &[]);
    assert!(
        matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Start(_)),
        "before the first entry"
    );
}

#[test]
fn a_node_that_lost_its_store_rejoins_as_a_new_member() {
    let about = member(&[(1, 1), (2, 99), (3, 3)], &[1, 2, 3]);
    assert!(matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Rejoin(_)));
    let about = member(&[(1, 1), (3, 3)], &[1, 2, 3]);
    assert!(
        matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Rejoin(_)),
        "never seen before"
    );
}

#[test]
fn a_waiting_node_says_what_it_waits_for() {
    let (own, list) = (addr(2), [1, 2, 3].map(addr));
    let mut newcomer = Newcomer::new(&own, 2, &list, at(0));
    for (why, ms) in [("refused", 0), ("no route", 2900), ("timed out", 3000)] {
        newcomer.note_error(&addr(3), why.to_owned(), at(ms));
    }
    let waits_for = |last_answers: &[(u16, HelloAnswer)], now| {
        let last_answers =
            last_answers.iter().map(|(from, answer)| (addr(*from), (at(2900), answer.clone())));
        newcomer.waiting_reason(&last_answers.collect(), at(now)).unwrap_or_default()
    };
    assert_eq!(waits_for(&[], 2999), "");
    let other =
        HelloAnswer::Fresh(FreshNode { addr: None, nonce: 1, list: vec![addr(1), addr(2)] });
    let why = waits_for(&[(1, other)], 3000);
    assert!(why.contains("10.0.0.1:1 has 10.0.0.1:1, 10.0.0.1:2 for its raft_cluster"), "{why}");
    assert!(why.contains("10.0.0.1:3 does not answer (no route)"), "{why}");
    let why = waits_for(&[(1, fresh(1)), (3, fresh(3))], 3000);
    assert!(why.contains("10.0.0.1:1, the lowest address, must create it"), "{why}");
    let why = waits_for(&[(1, member(&[(1, 1), (3, 3)], &[])), (3, fresh(3))], 3000);
    assert!(why.contains("has not started: start 10.0.0.1:1, 10.0.0.1:3"), "{why}");
}

#[test]
fn a_cluster_without_this_node_is_waited_for() {
    let about = member(&[(1, 1), (3, 3)], &[1, 3]);
    assert_eq!(decide(2, &[(1, 4900, about), (3, 4900, fresh(3))], 5000), BootstrapStep::Outside);
    let about = member(&[(1, 1), (3, 3)], &[]);
    assert_eq!(
        decide(2, &[(1, 4900, about)], 5000),
        BootstrapStep::Wait,
        "it knows no members yet"
    );
}
