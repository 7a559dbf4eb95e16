//! Servers that refuse the setting, cannot save it, or get another value from their user.

use super::*;

#[test]
fn a_server_that_refuses_the_setting_is_reported_and_retried_with_backoff() {
    let mut desk = Desk::new(2);
    desk.server(2).fence_refusal = Some("-NOPERM");
    desk.configure(fenced());
    desk.pass(600_000);
    assert_eq!((desk.settings()[0], desk.settings()[2]), (ON, ON));
    let asked = desk.fences().iter().filter(|(port, _)| *port == 2).count();
    assert!((5..12).contains(&asked), "{asked} times in ten minutes");
    assert!(desk.told.iter().any(|told| told.contains("NOPERM") && told.contains("CONFIG SET")));
    desk.server(2).fence_refusal = None;
    desk.pass(400_000);
    assert_fenced(&desk, 1, "it is allowed");
}

#[test]
fn a_server_that_refused_the_setting_gets_it_as_soon_as_it_has_restarted() {
    let mut desk = Desk::new(2);
    desk.server(2).fence_refusal = Some("-NOPERM");
    desk.configure(fenced());
    desk.pass(400_000);
    desk.kill(2);
    desk.server(2).fence_refusal = None;
    desk.start(2);
    desk.pass(3_000);
    assert_fenced(&desk, 1, "it has restarted with the permission");
}

#[test]
fn a_server_without_a_config_file_is_fenced_at_once_after_every_restart() {
    let mut desk = Desk::new(2);
    desk.server(2).file = None;
    desk.configure(fenced());
    desk.pass(5_000);
    for restart in 1..=5 {
        desk.kill(2);
        desk.start(2);
        desk.pass(3_000);
        assert_eq!(desk.settings(), [ON; 3], "after restart {restart}");
    }
}

#[test]
fn servers_that_lack_a_config_file_are_named_together() {
    let mut desk = Desk::new(2);
    for port in [2, 3] {
        desk.server(port).file = None;
    }
    desk.configure(fenced());
    desk.pass(5_000);
    let reason = desk.view().diagnosis.reason;
    assert!(reason.contains(&format!("a restart of {}, {} (", addr(2), addr(3))), "{reason}");
}

#[test]
fn a_server_at_a_forgotten_address_does_not_inherit_its_pauses() {
    let mut desk = Desk::new(2);
    desk.server(2).file = None;
    desk.configure(fenced());
    desk.pass(400_000);
    desk.kill(2);
    desk.pass(3_000);
    assert_eq!(desk.ask(Request::Forget { group: group(), addr: addr(2) }), Answer::Done);
    desk.start(2);
    desk.pass(3_000);
    desk.server(2).file = Some(FORMER);
    desk.pass(10_000);
    assert_fenced(&desk, 1, "the new server may write a file");
}

#[test]
fn a_slow_server_is_not_said_to_lack_a_permission() {
    let mut desk = Desk::new(2);
    desk.server(2).fence_refusal = Some("it did not answer before the deadline");
    desk.configure(fenced());
    desk.pass(10_000);
    let warning = desk.told.iter().find(|told| told.contains("could not be set"));
    assert!(warning.is_some_and(|told| !told.contains("permission")), "{warning:?}");
}

#[test]
fn a_server_without_a_config_file_is_fenced_and_reported_as_not_durable() {
    let mut desk = Desk::new(2);
    desk.server(2).file = None;
    desk.configure(fenced());
    desk.pass(5_000);
    assert_eq!(desk.settings(), [ON; 3]);
    let diagnosis = desk.view().diagnosis;
    assert_eq!(diagnosis.name, "FencingNotDurable");
    assert!(diagnosis.reason.contains(&addr(2).to_string()), "{}", diagnosis.reason);
    assert!(diagnosis.not_acting_because.is_some());
    desk.succeed();
    desk.pass(5_000);
    assert_eq!(desk.view().diagnosis.name, "FencingNotDurable", "every leader knows it");
    desk.kill(2);
    desk.start(2);
    desk.pass(5_000);
    assert_eq!(desk.settings(), [ON; 3]);
    desk.server(2).file = Some(FORMER);
    desk.pass(400_000);
    assert_fenced(&desk, 1, "it may write a file");
}

#[test]
fn a_flavor_without_the_setting_is_reported_as_unfenced() {
    let mut desk = Desk::new(2);
    for port in 1..=3 {
        desk.server(port).set = None;
    }
    desk.configure(fenced());
    desk.pass(60_000);
    assert!(desk.commands.is_empty());
    let told = desk.told.iter().filter(|told| told.contains("cannot be fenced")).count();
    assert_eq!(told, 3, "{:?}", desk.told);
    let view = desk.view();
    assert!(view.diagnosis.reason.contains("has no min-replicas-to-write"), "{view:?}");
    assert_eq!((view.fencing.mode, view.fencing.min_replicas), ("min-replicas", None));
}

#[test]
fn manual_changes_are_undone_with_backoff_unless_they_unfence_a_lone_master() {
    let mut desk = Desk::fenced(2);
    let by_hand = MinReplicas { to_write: 2, max_lag_secs: 7 };
    for _ in 0..200 {
        desk.server(3).set = Some(by_hand);
        desk.pass(3_000);
    }
    let times = desk.fences().len();
    assert!((3..12).contains(&times), "{times} times in ten minutes");
    desk.pass(400_000);
    assert_fenced(&desk, 1, "nobody changes it any more");

    let mut desk = Desk::fenced(1);
    desk.kill(2);
    desk.server(1).set = Some(FORMER);
    desk.pass(1_500);
    desk.pass(60_000);
    assert!(desk.takes_writes(1));
    desk.start(2);
    desk.pass(20_000);
    assert_fenced(&desk, 1, "its replica is back");
}

#[test]
fn an_unanswered_fence_command_causes_no_busy_loop() {
    let mut desk = Desk::new(2);
    desk.unheard = true;
    desk.configure(fenced());
    desk.pass(100);
    assert_eq!(desk.fences().len(), 1);
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    assert_eq!(desk.ask(pause), Answer::Done);
    desk.pass(5_000);
    desk.unheard = false;
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    desk.pass(20_000);
    assert_fenced(&desk, 1, "it is resumed");
}

#[test]
fn a_master_that_refuses_writes_by_a_limit_of_the_user_is_not_healthy() {
    let mut desk = Desk::new(2);
    desk.server(1).set = Some(MinReplicas { to_write: 2, max_lag_secs: 10 });
    desk.pass(5000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    desk.kill(3);
    desk.pass(5000);
    let diagnosis = desk.view().diagnosis;
    assert!(!desk.takes_writes(1));
    assert_eq!(diagnosis.name, "MasterMisconfigured");
    assert_eq!(desk.view().instances[0].how, How::Misconf, "alerts and the page go by this");
    assert!(diagnosis.reason.contains("min-replicas-to-write is 2"), "{}", diagnosis.reason);
    desk.start(3);
    desk.pass(5000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

/// Fencing a group takes several commits in a row, and each comes before the next try of a request.
#[test]
fn a_request_outlasts_a_series_of_other_commits_but_is_not_tried_for_ever() {
    for (lost, is_done) in [(20, true), (100, false)] {
        let mut desk = Desk::fenced(2);
        desk.fates.extend(vec![Fate::Lose; lost]);
        let answer = desk.ask(Request::Pause { group: Some(group()), reason: None, until: None });
        assert_eq!(answer == Answer::Done, is_done, "{answer:?}");
    }
}
