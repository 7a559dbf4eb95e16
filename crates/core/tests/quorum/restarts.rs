//! A master that restarts, seen by one node of several.

use super::desk::*;

#[test]
fn a_wiped_replica_does_not_outrank_one_with_data_when_an_empty_master_dies() {
    let mut desk = Desk::new();
    desk.emptied = true;
    desk.wiped = Some(OTHER);
    desk.servers.insert(REPLICA, replica(down()));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(1_000);
    assert_eq!((desk.diagnosis(), desk.commands.len()), ("MasterRestartedEmpty", 0));
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(20);
    assert_eq!(desk.promotions(), [REPLICA]);
    let saga = desk.view().history[0].clone();
    assert_eq!(saga.bytes_possibly_lost, None, "it cannot be known");
}

#[test]
fn a_master_that_lost_its_data_is_replaced_despite_brief_replica_disconnects() {
    let mut desk = Desk::new();
    (desk.emptied, desk.keys_left) = (true, 4);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
    }
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(500);
    assert_eq!(desk.diagnosis(), "MasterRestartedEmpty", "the voters are waited for");
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(300);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(500);
    desk.testify("b", 1, desk.now, Some(Death::Emptied));
    desk.pass(20);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn the_name_of_a_restarted_master_is_kept_until_its_replicas_had_time_to_reconnect() {
    let mut desk = Desk::new();
    let name = Addr::new("db", MASTER).expect("an address");
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Is(Role::Replica { master: name.clone(), link: up() }));
    }
    desk.pass(10_000);
    let is_known = |desk: &Desk| {
        let entry = desk.fleet.record().entry(&group()).expect("the group is guarded");
        entry.instances[&addr(MASTER)].names.contains(&name)
    };
    assert!(is_known(&desk));
    // The replicas have not noticed yet that their links ended with the old process.
    desk.restarted = Some(MASTER);
    desk.servers.insert(MASTER, master(&[]));
    desk.pass(2_000);
    assert!(is_known(&desk));
    desk.pass(5_000);
    assert!(!is_known(&desk), "their links lead to another server");
}

#[test]
fn a_second_master_that_restarts_during_its_demotion_is_told_again_at_once() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, master(&[REPLICA]));
    desk.servers.insert(OTHER, master(&[]));
    for restarted in [Some(OTHER), None, Some(OTHER), None] {
        desk.restarted = restarted;
        desk.handle(Event::Ended { addr: addr(OTHER) });
        desk.pass(50);
        let Some((OTHER, Command::Follow { .. }, _, id)) = desk.commands.pop() else {
            panic!("it is not told to follow: {:?}", desk.view().diagnosis);
        };
        let result = CommandResult::Unknown("the connection ended".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
    }
}

/// Its keys were counted at another moment, for example just before clients flushed the master.
#[test]
fn a_replica_that_copies_the_restarted_master_has_nothing_that_the_master_lacks() {
    let mut desk = Desk::new();
    desk.emptied = true;
    desk.of_history.extend([REPLICA, OTHER].map(|port| (port, "new".to_owned())));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(3_000);
    assert_eq!(desk.diagnosis(), "Healthy");
}

#[test]
fn no_replica_is_pointed_at_a_new_master_whose_connection_has_just_ended() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (.., id) = desk.commands.remove(0);
    desk.slow = true;
    let facts = Box::new(facts(desk.now, REPLICA, Role::Master { replicas: Vec::new() }));
    desk.servers.insert(REPLICA, master(&[]));
    let result = CommandResult::Done { facts, warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    desk.pass(1);
    desk.servers.insert(REPLICA, Server::Silent);
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    let (id, changes) = desk.proposed.remove(0);
    desk.handle(Event::Committed { id: Some(id), changes });
    assert_eq!((desk.view().master, desk.commands.len()), (addr(REPLICA), 0));

    desk.servers.insert(REPLICA, master(&[]));
    desk.pass(1_500);
    assert!(matches!(desk.commands[..], [(OTHER, Command::Follow { .. }, ..), ..]));
}
