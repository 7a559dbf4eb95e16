//! A leader that does not reach the master, while the replicas do.

use super::desk::*;

#[test]
fn a_leader_that_is_cut_off_learns_the_masters_new_history_from_the_replicas() {
    // The master restarted while this node could not reach it. One replica reconnected to it; the
    // other is cut off too.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.servers.insert(REPLICA, replica(Link::Up { last_io_secs: 60 }));
    desk.of_history = BTreeMap::from([(OTHER, "of its new process".to_owned())]);
    for _ in 0..20 {
        desk.testify("b", 1, desk.now, None);
        desk.testify("c", 1, desk.now, None);
        desk.pass(500);
    }
    assert!(desk.promotions().is_empty(), "the others see it");
    let record = desk.fleet.record().clone();
    let lineage = &record.entry(&group()).expect("it is guarded").lineage;
    assert_eq!(lineage.first().map(|id| &*id.0), Some("of its new process"));
    // Now the master dies, and the link of its last connected replica goes down.
    desk.servers.insert(OTHER, replica(down()));
    for _ in 0..10 {
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        desk.testify("c", 1, desk.now, Some(Death::Refusing));
        desk.pass(1_500);
    }
    assert_eq!(desk.promotions().first(), Some(&OTHER), "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_is_cut_off_from_the_master_stops_the_writes_on_a_second_ledisdb_master() {
    let mut desk = Desk::of(Flavor::Ledisdb, &[]);
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    desk.pass(3_000);
    desk.servers.insert(OTHER, master(&[]));
    desk.pass(1_000);
    assert_eq!(desk.commands, [], "no node has confirmed that the recorded master is one");
    let role = Role::Master { replicas: vec![addr(REPLICA)] };
    let facts = Some((Box::new(desk.facts(MASTER, role.clone())), 0));
    desk.testify_with("b", 1, desk.now, None, vec![Sight { facts, ..sight(MASTER, role) }]);
    let told: Vec<_> = desk.commands.iter().map(|(port, command, ..)| (*port, command)).collect();
    assert_eq!(told, [(OTHER, &Command::Part)]);
}

#[test]
fn a_history_that_began_after_the_master_was_read_is_the_newest_also_before_it_falls_silent() {
    // The master restarted, began a new history when its first replica connected, and dies before
    // the next probe.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.of_history = BTreeMap::from([(REPLICA, "of its new process".to_owned())]);
    desk.ahead = BTreeMap::from([(OTHER, 1_000)]);
    desk.pass(10);
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_is_cut_off_does_not_record_another_masters_history() {
    // The master was made a replica while this node could not reach it, and forwards the stream
    // that it receives.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.servers.insert(REPLICA, master(&[MASTER]));
    let own = || "its own".to_owned();
    desk.of_history = BTreeMap::from([(REPLICA, own()), (OTHER, own())]);
    for _ in 0..20 {
        desk.testify("b", 1, desk.now, None);
        desk.testify("c", 1, desk.now, None);
        desk.pass(500);
    }
    let record = desk.fleet.record().clone();
    let lineage = &record.entry(&group()).expect("it is guarded").lineage;
    assert_eq!(lineage.iter().map(|id| &*id.0).collect::<Vec<_>>(), ["h"]);
}

#[test]
fn a_leader_that_alone_cannot_reach_the_master_leaves_the_links_of_the_replicas_alone() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    for _ in 0..90 {
        desk.pass(100);
        desk.testify("b", 1, desk.now, None);
    }
    assert_eq!((desk.diagnosis(), &desk.commands), ("MasterUnreachableFromHere", &vec![]));
}

#[test]
fn a_link_contradicts_a_refusal_that_only_other_nodes_see_for_as_long_as_any_refusal() {
    let mut desk = Desk::of(Flavor::Ledisdb, &[]);
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(5_000);
    for age_ms in (0..1_500).step_by(50) {
        assert!(age_ms >= 1_000 || desk.promotions().is_empty(), "after {age_ms} ms");
        let (state, how) = (State::Down, How::Refusing);
        let seen = Sight { addr: addr(MASTER), state, how, age_ms, facts: None };
        desk.testify_with("b", 1, desk.now, Some(Death::Refusing), vec![seen]);
        desk.pass(50);
    }
    assert_eq!(desk.promotions(), [REPLICA], "{:?}", desk.view().diagnosis);
}

#[test]
fn an_order_to_reconnect_that_ended_with_its_term_is_sent_again() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.servers.extend([REPLICA, OTHER].map(|port| (port, replica(Link::Up { last_io_secs: 9 }))));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    for token in [1, 2] {
        desk.lead(token);
        for _ in 0..40 {
            desk.pass(100);
            desk.testify("b", token, desk.now, Some(Death::Unreachable));
        }
        let sent: Vec<_> =
            desk.commands.drain(..).map(|(port, command, ..)| (port, command)).collect();
        assert_eq!(sent, [REPLICA, OTHER].map(|port| (port, Command::Relink)), "term {token}");
    }
}

#[test]
fn a_leader_that_does_not_reach_a_new_group_says_so_for_as_long_as_another_node_does() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.handle(Event::Request { id: 2, request: Request::Remove(vec![group().to_string()]) });
    desk.commit(group(), failover_core::record::GroupEntry::new(addr(MASTER)));
    desk.pass(3_000);
    let diagnoses_while = |desk: &mut Desk, sights: &[Sight]| {
        let mut diagnoses = Vec::new();
        for _ in 0..100 {
            for by in std::mem::take(&mut desk.asked) {
                desk.testify_with(&by.to_string(), 1, desk.now, None, sights.to_vec());
            }
            diagnoses.push(desk.diagnosis());
            desk.pass(100);
        }
        diagnoses.dedup();
        diagnoses
    };
    desk.handle(Event::Hinted { group: group() });
    let reached = [sight(MASTER, Role::Master { replicas: Vec::new() })];
    assert_eq!(diagnoses_while(&mut desk, &reached), ["MasterUnreachableFromHere"]);
    assert_eq!(diagnoses_while(&mut desk, &[]).last(), Some(&"WholeGroupUnreachable"));
    desk.pass(5_000);
    assert_eq!(desk.asked, [], "an address that no node reaches causes no questions");
}
