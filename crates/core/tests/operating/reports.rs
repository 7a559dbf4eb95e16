//! What the log, the diagnosis and answers say about a failure that lasts.

use super::desk::*;

fn warnings(desk: &Desk) -> usize {
    desk.told.iter().filter(|what| **what == What::Warned { addr: None }).count()
}

#[test]
fn the_reason_for_not_acting_is_logged_once_for_each_lasting_error() {
    let mut desk = Desk::new();
    for count in 1..=3 {
        let healthy = desk.servers[&1].clone();
        (desk.server(1).follows, desk.server(1).history) = (Some(99), format!("foreign {count}"));
        desk.pass(10_000);
        assert_eq!(warnings(&desk), count - 1);
        desk.pass(10_000);
        assert_eq!(warnings(&desk), count);
        desk.pass(300_000);
        *desk.server(1) = healthy;
        desk.pass(30_000);
        assert_eq!((desk.view().diagnosis.name, warnings(&desk)), ("Healthy", count));
    }
}

#[test]
fn it_is_not_logged_for_a_change_that_is_undone_or_for_a_warning() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    desk.pass(60_000);
    desk.kill(2);
    desk.kill(3);
    desk.pass(60_000);
    assert_eq!((desk.view().diagnosis.name, warnings(&desk)), ("NoEligibleReplica", 0));
}

#[test]
fn the_time_of_a_hang_is_not_reported_as_refused_connections() {
    let mut desk =
        Desk::with(Policy { max_down_time: Duration::from_secs(30), ..Policy::default() });
    desk.hang(1);
    desk.pass(20_000);
    desk.kill(1);
    desk.pass(3_000);
    let reason = &desk.of_kind(Kind::Failover)[0].reason;
    assert!(reason.contains("connection refused for 0 ms"), "{reason}");
}

#[test]
fn a_failover_that_saves_the_data_is_not_advised_to_be_a_switchover() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    desk.server(2).keys = 5_000;
    desk.pass(30_000);
    for (force, advice) in [(false, "use force"), (true, "that only 127.0.0.1:1 has are lost")] {
        let (group, to) = (group(), Some(addr(2)));
        let request = Request::Failover { group, to, force, dry_run: true, by: None };
        desk.handle(Event::Request { id: 9, request });
        desk.pass(1_000);
        let answer = format!("{:?}", desk.answers.pop());
        assert!(answer.contains(advice) && !answer.contains("switchover"), "{answer}");
    }
}

#[test]
fn a_replica_that_gets_no_link_to_the_new_master_is_reported_before_the_failover_ends() {
    let mut desk = Desk::new();
    desk.server(3).broken = true;
    desk.kill(1);
    desk.pass(8_000);
    assert_eq!((desk.master(), desk.view().diagnosis.name), (2, "Healthy"), "a copy may be due");
    desk.pass(5_000);
    let view = desk.view();
    assert_eq!((view.status, view.diagnosis.name), (StatusView::FailingOver, "ReplicationBroken"));
    desk.server(3).broken = false;
    desk.pass(3_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn the_reason_why_a_repair_failed_is_shown_until_the_next_attempt() {
    let mut desk = Desk::new();
    desk.server(2).refuses_commands = true;
    desk.server(2).follows = Some(99);
    desk.pass(100_000);
    let why = desk.view().diagnosis.not_acting_because.expect("a reason");
    assert!(why.ends_with("is retried later: -NOPERM"), "{why}");
}
