//! The successor that a group shows, candidates that fail, and those that must not be promoted even by force.

use failover_core::view::Severity;

use super::desk::*;

#[test]
fn another_process_at_the_address_of_the_candidate_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(2).replaced_when_told = true;
    desk.kill(1);
    desk.pass(3_000);
    assert_eq!((desk.master(), promoted(&desk)), (3, vec![3]));
}

#[test]
fn no_other_candidate_is_tried_if_the_master_came_back_while_the_first_one_failed() {
    let mut desk = Desk::new();
    desk.server(2).ignores_commands = true;
    desk.kill(1);
    assert!(promoted(&desk).contains(&2));
    desk.start(1);
    desk.pass(70_000);
    assert_eq!((desk.master(), desk.view().status), (1, StatusView::Active));
    assert!(!promoted(&desk).contains(&3));
}

#[test]
fn a_replica_that_is_down_is_neither_suggested_nor_accepted_for_a_forced_failover() {
    let mut desk = Desk::new();
    desk.server(3).priority = 0;
    desk.kill(2);
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(3_000);
    let why = desk.view().diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains(&format!("promote {} with", addr(3))), "{why}");
    desk.ask_for_failover(Some(2), true);
    desk.pass(3_000);
    assert!(matches!(desk.answers[..], [Answer::Refused { .. }]), "{:?}", desk.answers);
    assert_eq!(desk.entry().epoch, 0);
}

#[test]
fn the_plan_of_a_failover_does_not_call_one_ping_a_lost_write() {
    for (ahead, lost, sentence) in [
        (0, 0, "it has all writes up to the last known offset"),
        (14, 0, "it has all writes up to the last known offset"),
        (60, 60, "it is 60 bytes behind the last known offset"),
    ] {
        let mut desk = Desk::new();
        desk.server(1).offset += ahead;
        desk.pass(3_000);
        let (to, by) = (Some(addr(2)), None);
        let request = Request::Failover { group: group(), to, force: true, dry_run: true, by };
        desk.handle(Event::Request { id: 2, request });
        desk.pass(100);
        let Some(Answer::Replaced(answer)) = desk.answers.pop() else { panic!("it is refused") };
        assert_eq!(answer.bytes_possibly_lost, Some(lost));
        assert!(answer.plan[0].contains(sentence), "{}", answer.plan[0]);
    }
}

#[test]
fn a_group_shows_its_successor_and_its_severity() {
    let mut desk = Desk::new();
    let healthy = desk.view();
    assert_eq!(healthy.severity, Severity::Ok);
    desk.pause(None);
    desk.kill(1);
    desk.pass(3000);
    let dead = desk.view();
    assert_eq!((dead.severity, &dead.successor), (Severity::Error, &healthy.successor));

    desk.resume();
    desk.pass(3000);
    let replaced = desk.view();
    assert_eq!(Some(&replaced.master), healthy.successor.as_ref());
    assert_eq!((replaced.diagnosis.name, replaced.severity), ("Healthy", Severity::Warning));
    desk.start(1);
    assert_eq!(desk.view().severity, Severity::Ok);
}

#[test]
fn writes_between_two_readings_are_no_lag_and_do_not_change_the_successor() {
    let mut desk = Desk::new();
    desk.server(3).priority = 10;
    // After their returns the replicas are read at other times than the master.
    for port in [2, 3] {
        desk.kill(port);
        desk.pass(333);
        desk.start(port);
    }
    desk.pass(5000);
    let lags = |desk: &Desk| -> Vec<Option<u64>> {
        desk.view().instances.iter().map(|instance| instance.lag_bytes).collect()
    };
    for _ in 0..300 {
        desk.servers.values_mut().for_each(|server| server.offset += 1000);
        desk.pass(10);
        assert_eq!((lags(&desk), desk.view().successor), (vec![Some(0); 3], Some(addr(3))));
    }
    desk.server(1).offset += 70;
    desk.server(2).offset += 70;
    desk.pass(2500);
    assert_eq!(lags(&desk), [0, 0, 70].map(Some));
    assert_eq!(desk.view().successor, Some(addr(2)));
}

#[test]
fn a_candidate_that_refuses_is_not_retried_in_a_busy_loop_while_another_is_in_doubt() {
    let policy = Policy {
        max_down_time: Duration::from_secs(2),
        crash_down_time: Duration::from_secs(2),
        ..Policy::default()
    };
    let mut desk = Desk::with(policy);
    desk.server(3).refuses_commands = true;
    desk.hang(1);
    desk.pass(2_000);
    desk.server(2).mood = Mood::Refuses;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(10_000);
    assert!((2..60).contains(&desk.commands.len()), "{} commands", desk.commands.len());
    let failed = desk.of_kind(Kind::Failover);
    assert!((1..=5).contains(&failed.len()), "{} failovers", failed.len());
    assert!(failed.iter().all(|entry| entry.outcome == Outcome::Failed));
}

/// A record from a backup does not know the last changes of master.
#[test]
fn a_master_with_an_unknown_history_is_suggested_instead_of_its_replica() {
    for (master, replica) in [(2, 3), (3, 2)] {
        let mut desk = Desk::new();
        desk.promote_by_hand(master);
        desk.promote_by_hand(master);
        desk.server(replica).follows = Some(master);
        desk.server(1).mood = Mood::Refuses;
        desk.restart();
        desk.pass(5_000);
        let why = desk.view().diagnosis.not_acting_because.expect("a sentence");
        assert!(why.contains(&format!("promote {} with", addr(master))), "{why}");
    }
}

/// There is no candidate at first. Then the replica with less data happens to be probed before the other.
#[test]
fn a_replica_that_was_seen_copying_long_ago_is_asked_again_before_one_with_less_data_is_promoted() {
    for pause_ms in (100..3_000).step_by(200) {
        let mut desk = Desk::new();
        (desk.server(1).offset, desk.server(2).offset) = (101, 101);
        desk.pass(3_000);
        for port in [2, 3] {
            (desk.server(port).broken, desk.server(port).is_copying) = (true, true);
        }
        desk.kill(1);
        desk.pass(pause_ms);
        assert_eq!(desk.master(), 1);
        (desk.server(2).is_copying, desk.server(3).is_copying) = (false, false);
        desk.handle(Event::Ended { addr: addr(3) });
        desk.pass(3_000);
        assert_eq!(desk.master(), 2, "after {pause_ms} ms");
    }
}

/// A copy from a hung master goes on for a minute, and each answer of that replica is old when it arrives.
#[test]
fn a_distant_replica_that_copies_does_not_hold_up_a_failover() {
    for (round_trip_ms, offset) in [(80, 100), (80, 101), (150, 101), (300, 101)] {
        let check_interval = Duration::from_millis(100);
        let mut desk = Desk::with(Policy { check_interval, ..Desk::new().policy });
        let distant = desk.server(3);
        (distant.broken, distant.is_copying, distant.offset) = (true, true, offset);
        desk.hang(3);
        for ms in (0..6_000).step_by(10) {
            if ms == 3_000 {
                desk.hang(1);
            }
            desk.pass(10);
            let round_trip = Duration::from_millis(round_trip_ms);
            if desk.unanswered.get(&3).is_some_and(|(_, at)| *at + round_trip <= desk.now) {
                let facts = desk.facts(3);
                desk.answer_late(3, facts);
            }
        }
        assert_eq!(desk.master(), 2, "{round_trip_ms} ms, offset {offset}: {}", why(&desk));
    }
}
