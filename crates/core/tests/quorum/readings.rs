//! When the replicas are read again before one of them is promoted.

use super::desk::*;

#[test]
fn a_replica_that_was_asked_a_moment_ago_is_waited_for_when_a_silent_master_begins_to_refuse() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(3_000);
    desk.servers.insert(OTHER, Server::Silent);
    desk.pass(300);
    desk.servers.insert(MASTER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(50);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(170);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

/// The host of an idle master disappears silently. Its replicas would report their links as up for
/// a minute.
#[test]
fn replicas_of_an_unreachable_master_reconnect_before_their_links_count() {
    for lives in [false, true] {
        let mut desk = Desk::new();
        desk.servers.insert(MASTER, Server::Unreachable);
        desk.handle(Event::Ended { addr: addr(MASTER) });
        let mut relinked = Vec::new();
        for _ in 0..90 {
            desk.pass(100);
            desk.testify("b", 1, desk.now, Some(Death::Unreachable));
            for (port, command, _, id) in std::mem::take(&mut desk.commands) {
                if command != Command::Relink {
                    desk.commands.push((port, command, None, id));
                    continue;
                }
                assert!(!relinked.contains(&port), "once is enough");
                relinked.push(port);
                let link = if lives { up() } else { down() };
                desk.servers.insert(port, replica(link));
                let role = Role::Replica { master: addr(MASTER), link: down() };
                let facts = Box::new(facts(desk.now, port, role));
                let result = CommandResult::Done { facts, warnings: Vec::new() };
                desk.handle(Event::Commanded { group: group(), id, result });
            }
            if !desk.promotions().is_empty() {
                break;
            }
        }
        relinked.sort_unstable();
        assert_eq!(relinked, [REPLICA, OTHER], "{}", desk.view().diagnosis.reason);
        assert_eq!(desk.promotions().is_empty(), lives, "{}", desk.view().diagnosis.reason);
    }
}

/// A command that goes through another node may be executed well before its result arrives.
#[test]
fn a_link_that_is_down_while_the_replica_reconnects_does_not_count() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    let vote_for = |desk: &mut Desk, tenths| {
        for _ in 0..tenths {
            desk.pass(100);
            desk.testify("b", 1, desk.now, Some(Death::Unreachable));
            for (port, ..) in &desk.commands {
                desk.servers.insert(*port, replica(down()));
            }
        }
    };
    vote_for(&mut desk, 23);
    assert_eq!((desk.commands.len(), desk.epoch()), (2, 0));
    vote_for(&mut desk, 10);
    assert_eq!(desk.epoch(), 1, "the links have stayed down");
}

#[test]
fn replicas_are_read_again_when_an_unreachable_master_turns_out_to_hang() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(1_750);
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    // The replicas now receive what they missed while their path was cut too.
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(OTHER, Server::Silent);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    desk.pass(201);
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(50);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(200);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_replica_that_copied_from_a_hung_master_is_read_again_after_the_votes() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(REPLICA, replica(down()));
    desk.servers.insert(OTHER, replica(Link::Syncing));
    desk.pass(1_950);
    assert!(desk.promotions().is_empty());
    desk.servers.insert(OTHER, Server::Silent);
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(20);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(400);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_replica_that_was_copying_when_the_master_died_is_read_again() {
    let mut desk = Desk::new();
    desk.ahead = BTreeMap::from([(OTHER, 50)]);
    desk.servers.insert(OTHER, replica(Link::Syncing));
    desk.kill_master_alone();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert!(desk.promotions().is_empty(), "the link of the other one is up still");
    // Its full sync ends when the master dies, and it still has its previous data.
    desk.servers.insert(OTHER, replica(down()));
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(50);
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_replica_read_half_a_second_ago_is_read_again_before_its_promotion() {
    let mut desk = Desk::new();
    desk.kill_master();
    // The replica is wiped: it follows another old master, which returned empty.
    desk.wiped = Some(REPLICA);
    desk.pass(600);
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(5);
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
}

#[test]
fn missing_votes_stay_the_reason_while_a_replica_is_asked_again() {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, replica(down())), (OTHER, replica(down()))]);
    desk.kill_master_alone();
    desk.pass(3_000);
    desk.servers.insert(OTHER, Server::Silent);
    for _ in 0..20 {
        desk.pass(50);
        let why = desk.view().diagnosis.not_acting_because.unwrap_or_default();
        assert!(why.contains("only 1 of 3 voters"), "{why}");
    }
}
