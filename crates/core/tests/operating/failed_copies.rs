//! A replica that did not load its full copy may be empty, and still report the history and the offset of its former data.

use super::desk::*;

/// Most probes bring no key count, as with real servers.
fn filled() -> Desk {
    let mut desk = Desk::new();
    desk.server(1).keys = 5_000;
    desk.pass(3_000);
    desk.counting_always = false;
    desk
}

fn fail_copy(desk: &mut Desk, port: u16, keys_left: u64) {
    let server = desk.server(port);
    (server.broken, server.counts, server.keys) = (true, false, keys_left);
}

#[test]
fn a_replica_with_data_is_promoted_instead_of_an_empty_one_with_a_higher_offset() {
    for master_lives_ms in [0, 2_000] {
        let mut desk = filled();
        desk.server(3).offset -= 50;
        fail_copy(&mut desk, 2, 0);
        desk.pass(master_lives_ms);
        desk.kill(1);
        assert_eq!(desk.master(), 3);
    }
}

#[test]
fn the_group_waits_for_its_master_if_all_replicas_are_empty_also_after_a_restart_of_the_node() {
    let mut desk = filled();
    fail_copy(&mut desk, 2, 0);
    fail_copy(&mut desk, 3, 0);
    desk.kill(1);
    desk.restart();
    desk.pass(3_000);
    let why = desk.view().diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("has deleted its data for a full copy") && why.contains("force"), "{why}");
    assert_eq!(desk.commands, []);
}

#[test]
fn the_old_master_keeps_its_data_after_a_forced_failover_to_an_empty_replica() {
    let mut desk = filled();
    desk.kill(3);
    fail_copy(&mut desk, 2, 0);
    desk.kill(1);
    desk.fail_over(Some(2), true);
    desk.start(1);
    desk.pass(30_000);
    assert_eq!((desk.master(), desk.server(1).keys), (2, 5_000));
}

#[test]
fn a_replica_that_has_lost_only_its_backlog_is_promoted() {
    for keys in [5_000, 0] {
        let mut desk = Desk::new();
        desk.server(1).keys = keys;
        desk.kill(3);
        desk.pass(3_000);
        desk.counting_always = false;
        fail_copy(&mut desk, 2, keys);
        desk.kill(1);
        assert_eq!(desk.master(), 2, "{keys}");
    }
}

#[test]
fn a_candidate_that_deletes_its_data_right_before_its_promotion_is_given_up() {
    let mut desk = filled();
    desk.server(3).offset -= 50;
    desk.server(2).fails_copy_late = Some(0);
    desk.kill(1);
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.server(2).follows), (3, Some(3)));
    assert_eq!(desk.server_keys(), [5_000; 3]);
}

#[test]
fn the_old_master_keeps_its_data_if_its_only_replica_deletes_them_right_before_its_promotion() {
    let mut desk = filled();
    desk.kill(3);
    desk.server(2).fails_copy_late = Some(0);
    desk.kill(1);
    let Status::Halted { reason, .. } = &desk.entry().status else { panic!("it is not halted") };
    assert!(reason.contains("has deleted its data for a full copy"), "{reason}");
    desk.start(1);
    desk.resume();
    desk.pass(30_000);
    assert_eq!((desk.master(), desk.server(2).follows), (1, Some(1)));
    assert_eq!(desk.server(1).keys, 5_000);
}

#[test]
fn a_candidate_that_loses_only_its_backlog_right_before_its_promotion_becomes_the_master() {
    let mut desk = filled();
    desk.server(3).offset -= 50;
    desk.server(2).fails_copy_late = Some(5_000);
    desk.kill(1);
    assert_eq!((desk.master(), desk.promotions), (2, 1));
}

#[test]
fn no_data_are_overwritten_if_the_target_of_a_forced_failover_deletes_its_own_at_the_last_moment() {
    let mut desk = filled();
    desk.server(2).fails_copy_late = Some(0);
    desk.pause(None);
    desk.kill(1);
    desk.fail_over(Some(2), true);
    desk.resume();
    desk.start(1);
    desk.pass(30_000);
    assert_eq!([1, 3].map(|port| desk.server(port).keys), [5_000; 2]);
}

/// The node stops after it has decided to promote server 2, whose copy of the master then fails.
fn fail_copy_between_leaders(desk: &mut Desk, keys_left: u64) {
    desk.server(2).ignores_commands = true;
    desk.kill(1);
    assert_eq!(desk.entry().saga.as_ref().map(|saga| saga.target.port()), Some(2));
    desk.server(2).ignores_commands = false;
    fail_copy(desk, 2, keys_left);
    desk.restart();
    desk.pass(3_000);
}

#[test]
fn a_candidate_that_is_seen_empty_after_the_decision_is_not_promoted() {
    let mut desk = filled();
    desk.server(3).offset -= 50;
    fail_copy_between_leaders(&mut desk, 0);
    assert_eq!((desk.master(), desk.promotions), (3, 1));
    assert_eq!((desk.server(3).keys, desk.server(2).follows), (5_000, Some(3)));
}

#[test]
fn the_group_is_not_halted_if_its_only_replica_is_seen_empty_after_the_decision() {
    let mut desk = filled();
    desk.kill(3);
    fail_copy_between_leaders(&mut desk, 0);
    assert_eq!((&desk.entry().status, desk.promotions), (&Status::Active, 0));
    desk.start(1);
    assert_eq!((desk.master(), desk.server(2).follows), (1, Some(1)));
}

#[test]
fn a_candidate_that_is_seen_without_its_backlog_after_the_decision_is_promoted() {
    let mut desk = filled();
    desk.server(3).offset -= 50;
    fail_copy_between_leaders(&mut desk, 5_000);
    assert_eq!((desk.master(), desk.promotions), (2, 1));
}

#[test]
fn a_candidate_that_restarts_empty_is_not_said_to_have_deleted_its_data() {
    for (follows, cause) in [(Some(1), "another process"), (None, "it restarted")] {
        let mut desk = filled();
        desk.server(3).offset -= 50;
        desk.server(2).ignores_commands = true;
        desk.kill(1);
        fail_copy(&mut desk, 2, 0);
        let server = desk.server(2);
        (server.life, server.follows, server.ignores_commands) = (1, follows, false);
        desk.restart();
        desk.pass(3_000);
        assert_eq!(desk.master(), 3);
        let history = desk.view().history;
        let mut steps = history.iter().flat_map(|entry| &entry.steps);
        let why = steps.find(|step| step.name == "failed").and_then(|it| it.note.as_ref());
        assert!(why.is_some_and(|why| why.contains(cause)), "{why:?}");
    }
}

/// A server that has loaded an append-only file has no backlog, so a failed copy changes nothing that it reports.
#[test]
fn the_old_master_keeps_its_data_if_its_restarted_successor_deletes_its_own_before_a_repair() {
    let mut desk = filled();
    desk.kill(3);
    desk.kill(1);
    let successor = desk.server(2);
    (successor.life, successor.follows, successor.history) = (1, Some(1), "own".to_owned());
    (successor.second, successor.counts, successor.broken_secs) = (None, false, None);
    successor.fails_copy_late = Some(0);
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.server(2).follows, desk.server(2).keys), (2, None, 0));
    desk.start(1);
    desk.pass(30_000);
    assert_eq!((desk.server(1).follows, desk.server(1).keys), (None, 5_000));
}

/// The pause lets the replicas begin their copies of the empty master. The copy of server 2 takes long.
#[test]
fn a_replica_that_has_deleted_its_data_for_a_running_copy_does_not_replace_an_emptied_master() {
    for (keys_left, expected) in [(0, vec![]), (5_000, vec![2])] {
        let mut desk = filled();
        desk.pause(None);
        desk.server(2).broken = true;
        let master = desk.server(1);
        (master.life, master.keys, master.offset) = (1, 0, 0);
        master.history = "restarted".to_owned();
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(1_000);
        desk.server(2).is_copying = true;
        fail_copy(&mut desk, 2, keys_left);
        desk.pass(2_000);
        desk.resume();
        assert_eq!(promoted(&desk), expected);
    }
}

/// The master is lost while both replicas receive a copy. Replica 2 has more data, and blocks when it is promoted.
fn blocked_after_copy(release: (Flavor, &'static str), was_copying: bool) -> Desk {
    let mut desk = Desk::new();
    desk.release = release;
    (desk.server(2).blocks_when_promoted, desk.server(3).offset) = (true, 90);
    for is_copying in [was_copying, false] {
        for port in [2, 3] {
            (desk.server(port).broken, desk.server(port).is_copying) = (true, is_copying);
        }
        desk.pass(2000);
    }
    desk.kill(1);
    desk
}

const VALKEY_9: (Flavor, &str) = (Flavor::Valkey, "9.1.0");

#[test]
fn a_candidate_that_has_to_end_its_stalled_copy_is_awaited() {
    let mut desk = blocked_after_copy(VALKEY_9, true);
    desk.pass(8000);
    desk.start(2);
    assert_eq!((desk.master(), promoted(&desk).contains(&3)), (2, false));
}

#[test]
fn that_wait_has_a_limit_and_is_for_no_other_candidate() {
    for (release, was_copying, ms) in
        [(VALKEY_9, true, 13_000), (VALKEY_9, false, 2000), ((Flavor::Valkey, "8.0.1"), true, 2000)]
    {
        let mut desk = blocked_after_copy(release, was_copying);
        desk.pass(ms);
        assert_eq!(desk.master(), 3, "{release:?} {was_copying}");
    }
}

#[test]
fn that_wait_ends_when_the_candidate_dies_or_the_master_is_back() {
    let mut desk = blocked_after_copy(VALKEY_9, true);
    desk.pass(2000);
    desk.kill(2);
    desk.pass(2000);
    assert_eq!(desk.master(), 3);

    let mut desk = blocked_after_copy(VALKEY_9, true);
    desk.pass(2000);
    desk.start(1);
    desk.start(2);
    assert_eq!((desk.master(), desk.server(2).follows), (1, Some(1)));
}

#[test]
fn a_candidate_that_answers_is_not_ending_its_copy() {
    let mut desk = blocked_after_copy(VALKEY_9, true);
    desk.server(2).mood = Mood::IsFull;
    desk.pass(3000);
    assert_eq!(desk.master(), 3);
}
