//! Roles that are changed by hand, while the leader does not reach one of the servers.

use super::desk::*;

fn as_master() -> Role {
    Role::Master { replicas: Vec::new() }
}

fn following_heir(link: Link) -> Role {
    Role::Replica { master: addr(REPLICA), link }
}

fn cut_from(port: u16) -> Desk {
    let mut desk = Desk::new();
    desk.servers.insert(port, Server::Unreachable);
    desk.pass(5_000);
    desk
}

/// Time passes, and the other nodes answer each question with these sights.
fn pass_with_sights(desk: &mut Desk, ms: u64, sights: &[Sight]) {
    for _ in 0..ms / 10 {
        desk.pass(10);
        for node in std::mem::take(&mut desk.asked) {
            desk.testify_with(&node.to_string(), 1, desk.now, None, sights.to_vec());
        }
    }
}

fn why_idle(desk: &Desk) -> String {
    desk.view().diagnosis.not_acting_because.expect("there is a reason")
}

#[test]
fn a_master_that_only_other_nodes_reach_is_adopted() {
    let mut desk = cut_from(REPLICA);
    desk.servers.insert(MASTER, Server::Is(following_heir(up())));
    pass_with_sights(&mut desk, 20_000, &[sight(REPLICA, as_master())]);
    assert_eq!((desk.view().master, desk.promotions()), (addr(REPLICA), vec![]));
}

#[test]
fn the_master_that_another_program_made_is_adopted_whichever_server_is_not_reached() {
    let roles =
        [(MASTER, following_heir(up())), (REPLICA, as_master()), (OTHER, following_heir(up()))];
    for (unreached, role) in roles.clone() {
        let mut desk = Desk::new();
        let request = Request::LeaveToOthers { group: group(), reason: None };
        desk.handle(Event::Request { id: 2, request });
        desk.servers.extend(roles.clone().map(|(port, role)| (port, Server::Is(role))));
        desk.servers.insert(unreached, Server::Unreachable);
        pass_with_sights(&mut desk, 10_000, &[sight(unreached, role)]);
        assert_eq!(desk.view().master, addr(REPLICA), "{unreached} is not reached");
    }
}

#[test]
fn a_silent_node_does_not_delay_an_adoption() {
    let mut desk = cut_from(OTHER);
    desk.servers.extend([(MASTER, Server::Is(following_heir(up()))), (REPLICA, master(&[]))]);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(10);
    desk.testify("b", 1, desk.now, None);
    desk.pass(10);
    assert_eq!(desk.view().master, addr(REPLICA));
}

#[test]
fn an_unreached_master_with_other_data_is_not_adopted_and_gets_no_rival() {
    let mut desk = cut_from(REPLICA);
    desk.servers.insert(MASTER, Server::Is(following_heir(down())));
    let mut seen = sight(REPLICA, as_master());
    seen.facts.as_mut().expect("it was read").0.replication_id = Some(ReplicationId("x".into()));
    pass_with_sights(&mut desk, 20_000, &[seen]);
    assert_eq!((desk.view().master, desk.promotions()), (addr(MASTER), vec![]));
}

#[test]
fn the_recorded_master_stays_a_replica_while_it_has_a_link_to_a_server_that_no_node_reaches() {
    let mut desk = cut_from(REPLICA);
    desk.servers.insert(MASTER, Server::Is(following_heir(up())));
    pass_with_sights(&mut desk, 20_000, &[]);
    assert!(desk.promotions().is_empty());
    assert!(why_idle(&desk).contains("may be the master"), "{}", why_idle(&desk));
    desk.servers.insert(MASTER, Server::Is(following_heir(down())));
    pass_with_sights(&mut desk, 11_500, &[]);
    assert_eq!(desk.promotions().first(), Some(&MASTER));
}

#[test]
fn the_successor_of_an_unreached_master_is_adopted() {
    let mut desk = cut_from(MASTER);
    desk.servers.insert(REPLICA, master(&[]));
    pass_with_sights(&mut desk, 5_000, &[sight(MASTER, following_heir(up()))]);
    assert_eq!(desk.view().master, addr(REPLICA));
}

#[test]
fn an_unreached_master_that_became_a_replica_is_reported() {
    let mut desk = cut_from(MASTER);
    pass_with_sights(&mut desk, 20_000, &[sight(MASTER, following_heir(down()))]);
    assert_eq!((desk.diagnosis(), desk.promotions()), ("MasterBecameReplica", vec![]));
    assert!(why_idle(&desk).contains("restart this node"), "{}", why_idle(&desk));
}

/// The recorded master after a pause in which the leader lost the master, and `REPLICA` was promoted by hand.
fn master_after_pause(link_of_other: Link, sights: &[Sight]) -> u16 {
    let mut desk = Desk::new();
    let until = Some(desk.now + Duration::from_secs(8));
    let request = Request::Pause { group: Some(group()), reason: None, until };
    desk.handle(Event::Request { id: 2, request });
    desk.servers.extend([
        (MASTER, Server::Unreachable),
        (REPLICA, master(&[])),
        (OTHER, replica(link_of_other)),
    ]);
    pass_with_sights(&mut desk, 10_000, sights);
    desk.view().master.port()
}

#[test]
fn a_detached_replica_is_adopted_only_if_the_master_is_down_for_nodes_and_replicas() {
    assert_eq!(master_after_pause(down(), &[]), REPLICA);
    assert_eq!(master_after_pause(down(), &[sight(MASTER, as_master())]), MASTER);
    assert_eq!(master_after_pause(up(), &[]), MASTER);
}

#[test]
fn a_node_that_did_not_lead_a_repair_logs_the_same_duration() {
    let (mut leader, mut follower) = (Desk::new(), Desk::new());
    follower.fleet = Fleet::new(node("b"), Policies::default());
    follower.handle(Event::Restored(leader.fleet.record().clone()));
    leader.slow = true;
    leader.servers.insert(MASTER, Server::Is(following_heir(down())));
    for _ in 0..1_200 {
        leader.pass(10);
        if let Some((id, changes)) = leader.proposed.pop() {
            follower.handle(Event::Committed { id: None, changes: changes.clone() });
            leader.handle(Event::Committed { id: Some(id), changes });
        }
        if let Some((.., id)) = leader.commands.pop() {
            leader.servers.insert(MASTER, master(&[REPLICA, OTHER]));
            leader.command_done(id, MASTER, as_master());
        }
    }
    let end = follower.notices.iter().find(|notice| matches!(notice.what, What::Repaired { .. }));
    let sentence = &end.expect("the repair has ended").sentence;
    assert!(sentence.contains("finished after 100"), "{sentence}");
}
