//! Another server has the address of an old master. It looks like that master after it has loaded an append-only file, unless it
//! is far larger, or has had a master or replicas outside the group.

use super::desk::*;

/// A server outside the group.
const OUTSIDE: u16 = 99;

/// Server 2 has replaced server 1, whose address another server has now. That one is left alone.
fn beside_a_stranger(change: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(2_000);
    let other = desk.server(1);
    (other.life, other.history) = (1, "of others".to_owned());
    desk.servers.insert(OUTSIDE, Server { mood: Mood::Serves, ..desk.servers[&1].clone() });
    change(&mut desk);
    desk.commands.clear();
    desk.start(1);
    assert_eq!(told(&desk), [0; 0], "{}", why(&desk));
    desk
}

/// The stranger is as small as the group, and has lost its only replica.
fn beside_a_master_that_had_a_replica() -> Desk {
    let mut desk = beside_a_stranger(|desk| desk.server(OUTSIDE).follows = Some(1));
    desk.server(OUTSIDE).mood = Mood::Refuses;
    desk.pass(60_000);
    desk
}

/// The stranger is as small as the group. It was a replica, and its owners have promoted it.
fn beside_a_promoted_replica() -> Desk {
    let mut desk = beside_a_stranger(|desk| desk.server(1).follows = Some(OUTSIDE));
    desk.promotions += 100;
    desk.promote_by_hand(1);
    desk.pass(60_000);
    desk
}

const STRANGERS: [fn() -> Desk; 2] =
    [beside_a_master_that_had_a_replica, beside_a_promoted_replica];

/// Checks that the stranger gets no command, also in the next failover.
fn assert_left_alone(mut desk: Desk) {
    assert_eq!(told(&desk), [0; 0]);
    assert!(why(&desk).to_lowercase().contains("forget it"), "{}", why(&desk));
    desk.kill(2);
    desk.pass(60_000);
    assert_eq!((desk.master(), told(&desk)), (3, vec![3]), "{}", why(&desk));
}

#[test]
fn a_foreign_master_is_still_left_alone_when_it_has_lost_its_replica() {
    assert_left_alone(beside_a_master_that_had_a_replica());
}

#[test]
fn a_foreign_master_is_still_left_alone_when_it_restarts_from_its_dump() {
    let mut desk = beside_a_master_that_had_a_replica();
    desk.kill(1);
    let other = desk.server(1);
    other.second = Some(std::mem::replace(&mut other.history, "restarted".to_owned()));
    other.life += 1;
    desk.start(1);
    assert_left_alone(desk);
}

#[test]
fn a_foreign_master_is_still_left_alone_when_a_replica_of_the_group_connects_to_it() {
    let mut desk = beside_a_stranger(|desk| desk.server(OUTSIDE).follows = Some(1));
    // It restarts with a configuration file from before the failover.
    desk.kill(3);
    (desk.server(3).life, desk.server(3).follows) = (1, Some(1));
    desk.server(3).mood = Mood::Serves;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(20_000);
    assert_eq!((told(&desk), desk.servers[&3].follows), (vec![3], Some(2)), "{}", why(&desk));
}

#[test]
fn a_foreign_replica_is_still_left_alone_when_it_is_promoted() {
    assert_left_alone(beside_a_promoted_replica());
}

#[test]
fn an_old_master_that_gets_its_address_back_is_demoted() {
    for stranger in STRANGERS {
        for history in ["h0", "from its log"] {
            let mut desk = stranger();
            desk.kill(1);
            let old = desk.server(1);
            (old.life, old.history, old.second, old.keys) = (2, history.to_owned(), None, 10);
            desk.start(1);
            assert_eq!(desk.servers[&1].follows, Some(2), "{history}: {}", why(&desk));
        }
    }
}

#[test]
fn an_old_master_is_demoted_when_its_unknown_replica_turns_out_to_be_a_member() {
    let mut desk = beside_a_master_that_had_a_replica();
    desk.commit(|entry| {
        entry.instances.entry(addr(3)).or_default().aliases.insert(addr(OUTSIDE));
    });
    desk.pass(3_000);
    assert_eq!(desk.servers[&1].follows, Some(2), "{}", why(&desk));
}

/// A replica that is known by its name leaves no trace in the record when it restarts at yet another address.
#[test]
fn an_old_master_is_demoted_although_its_replica_was_a_member_only_for_a_while() {
    let mut desk = beside_a_master_that_had_a_replica();
    desk.pause(None);
    desk.commit(|entry| {
        entry.instances.entry(addr(3)).or_default().aliases.insert(addr(OUTSIDE));
    });
    desk.pass(3_000);
    desk.commit(|entry| entry.instances.entry(addr(3)).or_default().aliases.clear());
    desk.resume();
    desk.pass(3_000);
    assert_eq!(desk.servers[&1].follows, Some(2), "{}", why(&desk));
}

#[test]
fn a_master_that_had_restarted_with_an_unknown_name_in_its_file_is_demoted_after_its_failover() {
    let mut desk = Desk::new();
    desk.server(1).keys = 1_000;
    desk.pass(3_000);
    // The replicas keep their data, and are not promoted without force.
    for port in [2, 3] {
        (desk.server(port).broken, desk.server(port).priority) = (true, 0);
    }
    desk.pass(3_000);
    desk.kill(1);
    let old = desk.server(1);
    (old.life, old.history, old.follows) = (1, "from its log".to_owned(), Some(OUTSIDE));
    old.keys = 1;
    desk.start(1);
    desk.promote_by_hand(1);
    desk.ask_for_failover(Some(2), true);
    desk.pass(20_000);
    assert_eq!((desk.master(), desk.servers[&1].follows), (2, Some(2)), "{}", why(&desk));
}

#[test]
fn a_stranger_that_has_joined_the_group_is_demoted_like_any_old_master() {
    for stranger in STRANGERS {
        let mut desk = stranger();
        desk.fail_over(Some(1), true);
        desk.pass(3_000);
        assert_eq!(desk.master(), 1);
        desk.hang(1);
        desk.pass(5_000);
        desk.start(1);
        assert_eq!(desk.servers[&1].follows, Some(2), "{}", why(&desk));
    }
}

#[test]
fn the_diagnosis_says_when_the_protection_of_a_large_stranger_ends() {
    let mut desk = beside_a_stranger(|desk| desk.server(1).keys = 5_000);
    desk.server(2).keys = 2_499;
    desk.pass(60_000);
    assert!(why(&desk).starts_with("127.0.0.1:1 was a master of this group"), "{}", why(&desk));
    assert!(why(&desk).ends_with("when 127.0.0.1:2 has 2500 keys"), "{}", why(&desk));
    desk.server(2).keys = 2_500;
    desk.pass(3_000);
    assert_eq!(desk.servers[&1].follows, Some(2));
}

/// The record keeps only the last few histories, and a replica that is known by its name can get another address.
#[test]
fn an_old_master_is_demoted_although_its_history_and_the_address_of_its_replica_are_forgotten() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(5_000);
    assert_eq!(desk.master(), 2);
    for port in [2, 3] {
        desk.server(port).second = None;
    }
    desk.pass(3_000);
    desk.commit(|entry| entry.lineage.truncate(1));
    // When it wakes up, it still lists a replica at the address that this one had.
    desk.servers.insert(OUTSIDE, Server { follows: Some(1), ..desk.servers[&3].clone() });
    desk.start(1);
    assert!(why(&desk).contains("replicas that do not belong to this group"), "{}", why(&desk));
    desk.server(OUTSIDE).mood = Mood::Refuses;
    desk.pass(20_000);
    assert_eq!(desk.servers[&1].follows, Some(2), "{}", why(&desk));
}

#[test]
fn an_old_master_that_has_copied_a_foreign_server_is_left_alone_when_it_is_promoted() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(5_000);
    let old = desk.server(1);
    (old.follows, old.history) = (Some(OUTSIDE), "of others".to_owned());
    desk.servers
        .insert(OUTSIDE, Server { mood: Mood::Serves, follows: None, ..desk.servers[&1].clone() });
    desk.commands.clear();
    desk.start(1);
    desk.promotions += 100;
    desk.promote_by_hand(1);
    desk.pass(60_000);
    assert_left_alone(desk);
}
