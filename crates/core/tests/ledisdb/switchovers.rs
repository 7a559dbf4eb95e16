//! Switchovers, which make the master read-only because it cannot pause writes.

use super::desk::*;

fn switch_over(desk: &mut Desk, to: u16) {
    let timeout = Duration::from_secs(2);
    let request = Request::Switchover {
        group: group(),
        to: Some(addr(to)),
        timeout,
        dry_run: false,
        by: None,
    };
    desk.handle(Event::Request { id: 2, request });
}

#[test]
fn a_switchover_fences_first_and_copies_nothing() {
    let mut desk = Desk::new();
    switch_over(&mut desk, 3);
    desk.pass(1000);
    assert_eq!(desk.master(), 3);
    let order: Vec<u16> = desk.commands.iter().map(|(to, _)| *to).collect();
    assert_eq!(order[..3], [1, 1, 3], "{:?}", desk.commands);
    assert_eq!(desk.told(1), ["pause", "demote", "follow"]);
    assert_eq!((desk.told(3), desk.told(2)), (vec!["promote"], vec!["follow"]));
    assert_eq!([1, 2, 3].map(|port| desk.copy(port)), [None; 3]);
    desk.pass(60_000);
    assert!(desk.commands.is_empty());
}

#[test]
fn a_switchover_that_is_given_up_lets_writes_go_on() {
    let mut desk = Desk::new();
    // The replica never catches up completely.
    desk.server(1).offset = 150;
    switch_over(&mut desk, 3);
    desk.pass(10_000);
    assert_eq!((desk.master(), desk.told(1)), (1, vec!["pause", "unpause"]));
    assert_eq!(desk.of_kind(Kind::Switchover)[0].outcome, Outcome::Undone);
}

/// More often than changes by hand are undone.
#[test]
fn a_master_that_was_away_when_its_switchover_was_undone_takes_writes_as_soon_as_it_is_back() {
    let mut desk = Desk::new();
    for round in 0..5 {
        desk.server(1).offset += 50;
        switch_over(&mut desk, 3);
        desk.pass(10);
        // Without its replicas, no failover follows.
        desk.servers.values_mut().for_each(|server| server.mood = Mood::Unreachable);
        desk.pass(20_000);
        assert_eq!(desk.of_kind(Kind::Switchover).len(), round + 1);
        assert!(desk.server(1).read_only);
        let offset = desk.server(1).offset;
        for server in desk.servers.values_mut() {
            (server.mood, server.offset) = (Mood::Serves, offset);
        }
        desk.pass(1_000);
        assert!(!desk.server(1).read_only, "round {round}: {:?}", desk.view().diagnosis);
        assert_eq!(desk.master(), 1);
    }
    desk.pass(10_000);
    desk.server(1).read_only = true;
    desk.pass(9_000);
    assert!(desk.server(1).read_only, "a later change is one by hand, and stays for a while");
}

#[test]
fn an_old_master_that_restarts_empty_before_it_follows_gets_a_full_copy() {
    let mut desk = Desk::new();
    // The old master goes last, so it waits for this replica.
    desk.server(2).is_deaf = true;
    switch_over(&mut desk, 3);
    desk.pass(50);
    assert_eq!((desk.master(), desk.told(1)), (3, vec!["pause", "demote"]));
    desk.kill(1);
    desk.starts(1, None);
    desk.server(1).offset = 1;
    desk.pass(10_000);
    assert_eq!(desk.told(1), ["part", "copy"]);
}

#[test]
fn a_switchover_to_a_replica_that_has_more_than_its_master_is_refused() {
    let mut desk = Desk::new();
    // The master has restarted empty while no node was running, and has accepted writes since.
    desk.server(1).offset = 5;
    desk.another_leader();
    desk.pass(60_000);
    switch_over(&mut desk, 3);
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.told(1)), (1, vec![]));
    assert!(desk.of_kind(Kind::Switchover).is_empty());
}
