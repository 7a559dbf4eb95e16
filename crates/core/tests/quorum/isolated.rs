//! The master answers the leader, while its replicas have lost it.

use super::desk::*;

const LOST: Option<Death> = Some(Death::Unreachable);

fn cut_replicas(mut desk: Desk, other: Link) -> Desk {
    desk.servers.extend([
        (MASTER, master(&[])),
        (REPLICA, replica(down())),
        (OTHER, replica(other)),
    ]);
    desk
}

/// The nodes b and c give these answers for five seconds, or until a replica is promoted.
fn vote(desk: &mut Desk, votes: [Option<Death>; 2]) {
    for _ in 0..500 {
        for voter in std::mem::take(&mut desk.asked) {
            desk.testify(&voter.to_string(), 1, desk.now, votes[usize::from(voter == node("c"))]);
        }
        if !desk.promotions().is_empty() {
            return;
        }
        desk.pass(10);
    }
}

#[test]
fn it_is_replaced_if_the_other_nodes_cannot_connect_either() {
    for death in [LOST, Some(Death::Refusing)] {
        let mut desk = cut_replicas(Desk::new(), down());
        vote(&mut desk, [death; 2]);
        assert_eq!((desk.promotions(), desk.diagnosis()), (vec![REPLICA], "MasterUnreachable"));
        assert!(desk.view().diagnosis.reason.contains("answers the leading node"));
    }
}

#[test]
fn it_is_replaced_by_a_better_replica_that_only_the_other_nodes_reach() {
    let mut desk = cut_replicas(Desk::new(), down());
    desk.servers.insert(OTHER, Server::Unreachable);
    let role = Role::Replica { master: addr(MASTER), link: down() };
    let mut ahead = sight(OTHER, role);
    ahead.facts.as_mut().expect("it was read").0.offset += 100;
    for _ in 0..500 {
        for voter in std::mem::take(&mut desk.asked) {
            desk.testify_with(&voter.to_string(), 1, desk.now, LOST, vec![ahead.clone()]);
        }
        desk.pass(10);
    }
    assert_eq!(desk.promotions().first(), Some(&OTHER));
}

#[test]
fn it_stays_if_a_replica_or_too_many_nodes_reach_it() {
    for (quorum, other, votes) in [
        (0, up(), [LOST, LOST]),
        (0, Link::Syncing, [LOST, LOST]),
        (0, down(), [LOST, None]),
        (0, down(), [LOST, Some(Death::Hung)]),
        (1, down(), [LOST, None]),
        (3, down(), [LOST, LOST]),
    ] {
        let policy = Policy { quorum, max_down_time: Duration::from_secs(1), ..Policy::default() };
        let mut desk = cut_replicas(Desk::with(policy, Flavor::Redis, &[]), other.clone());
        vote(&mut desk, votes);
        let found = (desk.epoch(), desk.diagnosis());
        assert_eq!(found, (0, "ReplicationBroken"), "{quorum} {other:?} {votes:?}");
    }
}

#[test]
fn after_a_slow_commit_both_other_nodes_are_asked_again() {
    for (last_vote, promoted) in [(LOST, vec![REPLICA]), (None, vec![])] {
        let mut desk = cut_replicas(Desk::new(), down());
        vote(&mut desk, [None; 2]);
        desk.slow = true;
        vote(&mut desk, [LOST; 2]);
        desk.slow = false;
        let (id, changes) = desk.proposed.remove(0);
        desk.handle(Event::Committed { id: Some(id), changes });
        desk.testify("b", 1, desk.now, LOST);
        desk.pass(50);
        assert_eq!((desk.epoch(), desk.promotions()), (1, vec![]));
        vote(&mut desk, [LOST, last_vote]);
        assert_eq!((desk.epoch(), desk.promotions()), (1, promoted));
    }
}

#[test]
fn a_failover_that_was_delayed_still_finds_the_replicas_eligible() {
    let mut desk = cut_replicas(Desk::new(), down());
    desk.slow = true;
    vote(&mut desk, [LOST; 2]);
    let (id, _) = desk.proposed.remove(0);
    desk.slow = false;
    desk.pass(40_000);
    let link = Link::Down { since_secs: Some(45) };
    desk.servers.extend([REPLICA, OTHER].map(|port| (port, replica(link.clone()))));
    desk.pass(2_000);
    desk.handle(Event::NotCommitted { id, why: "the quorum is lost".to_owned() });
    vote(&mut desk, [LOST; 2]);
    assert_eq!((desk.promotions(), desk.diagnosis()), (vec![REPLICA], "MasterUnreachable"));
}

#[test]
fn the_same_failover_goes_on_with_the_next_candidate() {
    let mut desk = cut_replicas(Desk::new(), down());
    vote(&mut desk, [LOST; 2]);
    let (id, result) = (desk.commands.remove(0).3, CommandResult::Refused("-NOPERM".to_owned()));
    desk.handle(Event::Commanded { group: group(), id, result });
    vote(&mut desk, [LOST; 2]);
    let saga = desk.fleet.record().entry(&group()).and_then(|entry| entry.saga.as_ref());
    assert_eq!((desk.promotions(), saga.map(|saga| saga.attempts.len())), (vec![OTHER], Some(1)));
}

#[test]
fn at_a_loopback_address_it_stays() {
    let mut desk = Desk::new();
    let follows = |link| Server::Is(Role::Replica { master: addr(LOCAL), link });
    desk.handle(Event::Request { id: 2, request: Request::Remove(vec![group().to_string()]) });
    desk.servers.extend([(LOCAL, master(&[REPLICA])), (REPLICA, follows(up()))]);
    let spec = GroupSpec { name: Some(group()), master: addr(LOCAL), replicas: Vec::new() };
    desk.handle(Event::Request { id: 3, request: Request::Add(vec![spec]) });
    desk.pass(3_000);
    assert_eq!((desk.view().master, desk.diagnosis()), (addr(LOCAL), "Healthy"));
    desk.servers.insert(REPLICA, follows(down()));
    vote(&mut desk, [Some(Death::Refusing); 2]);
    assert_eq!(desk.promotions(), [0; 0]);
}
