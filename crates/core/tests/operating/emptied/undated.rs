//! A master starts from a dump and names no history of it, as Redis before 7. It has as many keys as its replicas.

use super::*;

fn restarted_from_dump(change: impl FnOnce(&mut Desk)) -> Desk {
    restarted(10, |desk| {
        desk.server(1).has_append_only_file = false;
        change(desk);
    })
}

/// Replaces the process of the master in a desk that has a past.
fn restart_master(desk: &mut Desk, keys: u64) {
    let master = desk.server(1);
    (master.keys, master.offset, master.has_append_only_file) = (keys, 0, false);
    master.life += 1;
    master.history = master.history.replace("h0", "restarted");
    break_links(desk);
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(20);
}

fn break_links(desk: &mut Desk) {
    for port in [2, 3] {
        desk.server(port).broken = true;
    }
}

#[test]
fn a_replica_that_has_not_copied_the_dump_takes_over() {
    let mut desk = restarted_from_dump(|desk| desk.server(2).broken = false);
    desk.pass(3000);
    assert_eq!(desk.master(), 3);
    let reason = &desk.of_kind(Kind::Failover)[0].reason;
    assert!(reason.contains("does not report how old its data are"), "{reason}");
}

#[test]
fn the_master_stays_if_it_was_restarted_during_a_pause() {
    let mut desk = patient();
    desk.pause(None);
    restart_master(&mut desk, 10);
    desk.resume();
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
}

#[test]
fn a_pause_counts_if_the_master_ended_in_it_and_not_if_it_ended_later() {
    for (ends_in_pause, master) in [(true, 1), (false, 2)] {
        let mut desk = patient();
        desk.pause(None);
        if ends_in_pause {
            desk.kill(1);
        }
        desk.pass(100);
        desk.ask(Request::Resume(group()));
        desk.pass(if ends_in_pause { 300 } else { 3000 });
        assert_eq!(desk.entry().status, Status::Active);
        desk.server(1).mood = Mood::Serves;
        restart_master(&mut desk, 10);
        desk.pass(3000);
        assert_eq!(desk.master(), master, "{:?}", desk.of_kind(Kind::Failover));
    }
}

#[test]
fn the_master_stays_if_its_replicas_lost_their_links_long_before() {
    let mut desk = patient();
    break_links(&mut desk);
    desk.pass(40_000);
    restart_master(&mut desk, 10);
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
}

#[test]
fn the_master_stays_if_its_replicas_have_started_from_their_dumps_too() {
    let mut desk = restarted_from_dump(|desk| {
        for port in [2, 3] {
            let replica = desk.server(port);
            (replica.life, replica.offset, replica.broken_secs) = (1, 40, None);
        }
    });
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
}

#[test]
fn the_master_stays_if_no_replica_may_be_promoted() {
    let mut desk = restarted_from_dump(|desk| {
        for port in [2, 3] {
            desk.server(port).priority = 0;
        }
    });
    desk.pass(20);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
}

#[test]
fn the_master_stays_if_it_has_taken_writes_for_a_while_when_a_node_begins_to_lead() {
    for (leaderless_ms, master) in [(1_000, 2), (6_000, 1)] {
        let mut desk = patient();
        desk.handle(Event::Leadership(Leadership::None));
        restart_master(&mut desk, 10);
        desk.pass(leaderless_ms);
        desk.lead();
        desk.pass(3000);
        assert_eq!(desk.master(), master, "after {leaderless_ms} ms");
    }
}

#[test]
fn replicas_without_replication_ids_take_over_too() {
    for keys in [2, 10] {
        let mut desk = patient();
        desk.servers.values_mut().for_each(|server| server.history.clear());
        desk.pass(2000);
        desk.commit(|entry| entry.lineage.clear());
        restart_master(&mut desk, keys);
        assert_eq!(desk.master(), 2, "with {keys} keys");
    }
}
