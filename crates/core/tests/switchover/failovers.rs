//! Failovers on request.

use super::desk::*;

#[test]
fn a_dead_master_is_replaced_on_request_without_its_down_time() {
    let mut desk = Desk::new();
    desk.server(MASTER).silent = true;
    desk.pass(2_500);
    desk.fail_over(None, false, false);
    desk.pass(300);
    assert!(desk.refused().1.contains("is not down for this node"), "it may live");
    desk.fail_over(None, true, true);
    desk.pass(300);
    let answer = desk.replaced();
    assert!(answer.dry_run && answer.bytes_possibly_lost == Some(0) && !answer.warnings.is_empty());
    desk.fail_over(Some(OTHER), true, false);
    desk.pass(3_000);
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Done), addr(OTHER)));
    assert_eq!(desk.told[..2], [("promote", OTHER), ("follow", REPLICA)]);
}

#[test]
fn a_healthy_master_is_replaced_by_force_alone() {
    let mut desk = Desk::new();
    desk.fail_over(None, false, false);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("use switchover"), "{why}");
    desk.server(REPLICA).offset = 60;
    desk.fail_over(Some(REPLICA), true, false);
    desk.pass(500);
    let answer = desk.replaced();
    assert_eq!(answer.bytes_possibly_lost, Some(40));
    assert_eq!(answer.warnings.len(), 2, "{:?}", answer.warnings);
    assert_eq!(desk.told[..2], [("promote", REPLICA), ("follow", MASTER)]);
    assert_eq!(desk.view().master, addr(REPLICA));
}

#[test]
fn the_dry_run_of_a_forced_failover_warns_of_a_successor_without_a_link() {
    let mut desk = Desk::new();
    desk.server(REPLICA).link = Link::Down { since_secs: Some(1) };
    desk.pass(2_000);
    desk.fail_over(Some(REPLICA), true, true);
    let warnings = desk.replaced().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("gets no new writes")), "{warnings:?}");
}

/// The script may end right before the command arrives, and the keys of that server were not compared with the new master's.
#[test]
fn a_replica_that_is_blocked_by_a_script_is_pointed_at_the_new_master_only_when_it_answers() {
    let mut desk = Desk::new();
    desk.server(REPLICA).is_busy = true;
    desk.pass(3_000);
    desk.kill(MASTER);
    desk.fail_over(Some(OTHER), true, false);
    desk.pass(3_000);
    assert_eq!(desk.told, [("promote", OTHER)]);
    desk.server(REPLICA).is_busy = false;
    desk.pass(3_000);
    assert_eq!(desk.told[1..], [("follow", REPLICA)]);
}
