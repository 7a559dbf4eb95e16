//! How long replicas that may have the data are awaited.

use super::*;

#[test]
fn an_empty_master_is_not_accepted_while_a_replica_that_may_have_data_is_down() {
    let mut desk = wiped_or_gone();
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterRestartedEmpty");
    let reason = &view.diagnosis.reason;
    assert!(reason.contains("from 127.0.0.1:3, which may have its data"), "{reason}");
    desk.server(3).mood = Mood::Serves;
    desk.pass(500);
    assert_eq!(desk.master(), 3, "it came back with the data, and before it was wiped");
}

#[test]
fn an_empty_master_that_restarts_again_still_counts_as_emptied() {
    let mut desk = wiped_or_gone();
    desk.pass(3000);
    let master = desk.server(1);
    master.keys = 4;
    master.life += 1;
    master.history = "restarted again".to_owned();
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(3).mood = Mood::Serves;
    desk.pass(500);
    assert_eq!((desk.master(), desk.servers[&3].keys), (3, 10));
}

#[test]
fn a_server_that_is_away_for_too_long_is_not_waited_for() {
    let mut desk = wiped_or_gone();
    desk.pass(62_000);
    assert_eq!(desk.master(), 1);
    assert_ne!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
}

#[test]
fn a_master_that_restarted_with_data_waits_only_briefly_for_down_replicas() {
    let mut desk = restarted(10, |desk| {
        for port in [2, 3] {
            desk.server(port).mood = Mood::Refuses;
            desk.handle(Event::Ended { addr: addr(port) });
        }
    });
    desk.pass(500);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
}

#[test]
fn a_replica_that_had_more_and_is_loading_is_awaited_for_the_down_time() {
    let mut desk = restarted(10, |desk| {
        let master = desk.server(1);
        (master.second, master.second_offset) = (Some("h0".to_owned()), Some(50));
        master.offset = 50;
        (desk.server(2).mood, desk.server(3).mood) = (Mood::Loads, Mood::Loads);
    });
    desk.pass(900);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-0"));
    desk.pass(200);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
}

#[test]
fn replicas_that_take_a_moment_to_answer_are_waited_for() {
    let mut desk = restarted(0, |desk| {
        for port in [2, 3] {
            desk.server(port).mood = Mood::Silent;
        }
    });
    desk.pass(400);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-0"), "it is not accepted as it is");
    assert_eq!(desk.of_kind(Kind::Failover).len(), 0, "nothing is known to be lost");
    for port in [2, 3] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.pass(3000);
    assert_ne!(desk.master(), 1);
    assert_eq!(desk.servers[&desk.master()].keys, 10);
}

#[test]
fn an_almost_empty_master_waits_for_replicas_that_may_have_more() {
    // Clients wrote a key before its replicas were back from the power cut.
    let mut desk = Desk::new();
    for port in [1, 2, 3] {
        desk.server(port).keys = 1000;
    }
    // Keys are counted on a new connection.
    for port in [1, 2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(3000);
    let master = desk.server(1);
    master.keys = 1;
    master.offset = 0;
    master.life += 1;
    master.history = "restarted".to_owned();
    for port in [2, 3] {
        desk.server(port).broken = true;
        desk.server(port).mood = Mood::Refuses;
    }
    for port in [1, 2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(2000);
    assert_eq!(desk.master(), 1);
    for port in [2, 3] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.pass(500);
    assert_ne!(desk.master(), 1, "{}", desk.view().diagnosis.reason);
    assert_eq!(desk.servers[&desk.master()].keys, 1000);
}
