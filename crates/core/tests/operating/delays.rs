//! How recent failovers delay the next one.

use super::desk::*;

/// Kills the master, and returns the time until another master is recorded.
fn replaced_after(desk: &mut Desk, limit_ms: u64) -> Option<u64> {
    let old = desk.master();
    let began = desk.now;
    desk.kill(old);
    while desk.master() == old && desk.now.since(began) < Duration::from_millis(limit_ms) {
        desk.pass(20);
    }
    let took = desk.now.since(began).as_millis().try_into().expect("it is short");
    let replaced = desk.master() != old;
    desk.start(old);
    replaced.then_some(took)
}

#[test]
fn after_three_failovers_in_a_minute_a_refusal_must_last_for_max_down_time() {
    let mut desk = Desk::new();
    for count in 1..=3 {
        let took = replaced_after(&mut desk, 5000).expect("it is replaced");
        assert!(took < 200, "failover {count} took {took} ms");
    }
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "Flapping", "{}", view.diagnosis.reason);
    assert!(view.diagnosis.not_acting_because.expect("a sentence").contains("until"));
    let dead = desk.master();
    desk.kill(dead);
    let view = desk.view();
    assert_eq!((view.diagnosis.name, desk.master()), ("Flapping", dead));
    let why = view.diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("3 failovers within 60 s") && why.contains("until"), "{why}");
    desk.pass(850);
    assert_eq!(desk.master(), dead, "max_down_time is 1 s");
    desk.pass(300);
    assert_ne!(desk.master(), dead);
    assert_eq!(desk.entry().epoch, 4);
    desk.start(dead);

    desk.pass(61_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let took = replaced_after(&mut desk, 5000).expect("it is replaced");
    assert!(took < 200, "{took} ms after a quiet minute");
}

#[test]
fn a_master_that_restarts_in_time_is_kept_while_the_group_is_flapping() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        replaced_after(&mut desk, 5000).expect("it is replaced");
    }
    let master = desk.master();
    desk.kill(master);
    desk.pass(500);
    desk.start(master);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.entry().epoch), (master, 3));
}

/// The time until a master that hangs from now on is replaced.
fn hanging_for(desk: &mut Desk, limit: u64) -> Option<u64> {
    let old = desk.master();
    let began = desk.now;
    desk.hang(old);
    while desk.master() == old && desk.now.since(began) < Duration::from_secs(limit) {
        desk.pass(100);
    }
    (desk.master() != old).then(|| desk.now.since(began).as_secs())
}

#[test]
fn a_cooldown_delays_a_master_that_is_silent_and_says_so() {
    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    let silent = desk.master();
    desk.hang(silent);
    desk.pass(20_000);
    assert_eq!(desk.master(), silent);
    let view = desk.view();
    let why = view.diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("cooldown") && why.contains("before"), "{why}");
    // The log has only the reason of the diagnosis.
    assert!(view.diagnosis.reason.ends_with(&why), "{}", view.diagnosis.reason);
    desk.pass(10_000);
    assert_ne!(desk.master(), silent);
    // The first failover waits only for `max_down_time`. Without a cooldown, so do the later ones.
    let took = hanging_for(&mut Desk::new(), 60).expect("it is replaced");
    assert!(took < 5, "{took} s");
    let policy = Policy {
        max_down_time: Duration::from_secs(1),
        cooldown: Duration::ZERO,
        ..Policy::default()
    };
    let mut desk = Desk::with(policy);
    replaced_after(&mut desk, 5000).expect("it is replaced");
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "{took} s");
}

#[test]
fn failovers_of_other_nodes_from_hours_ago_are_no_flapping_after_a_restart() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        replaced_after(&mut desk, 5000).expect("it is replaced");
    }
    desk.now = desk.now + Duration::from_secs(2 * 3600);
    desk.me = "another";
    desk.restart();
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "no cooldown applies: {took} s");
}

#[test]
fn failovers_of_another_node_keep_their_distance_after_a_restart() {
    for (apart_ms, diagnosis) in [(0, "Flapping"), (300_000, "Healthy")] {
        let mut desk = Desk::new();
        for _ in 0..3 {
            replaced_after(&mut desk, 5000).expect("it is replaced");
            desk.pass(apart_ms);
        }
        desk.me = "another";
        desk.restart();
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, diagnosis);
    }
}

#[test]
fn after_a_restart_the_cooldown_starts_over_only_for_failovers_of_other_nodes() {
    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    desk.pass(100_000);
    desk.restart();
    desk.pass(3000);
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "its own failover was long ago: {took} s");

    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    desk.pass(100_000);
    desk.me = "another";
    desk.restart();
    desk.pass(3000);
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!((25..=29).contains(&took), "the cooldown begins at its start: {took} s");
}
