//! How long a failover took, according to the history and the log.

use super::desk::*;

/// Kills the master, and returns the decision to replace it, which is not committed yet.
fn decide(desk: &mut Desk) -> (ProposalId, Vec<Change>) {
    desk.slow = true;
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.proposed.remove(0)
}

fn confirm_promotion(desk: &mut Desk) {
    let (.., id) = desk.commands.pop().expect("the promotion was sent");
    desk.servers.insert(REPLICA, master(&[]));
    desk.command_done(id, REPLICA, Role::Master { replicas: Vec::new() });
}

fn assert_took(desk: &Desk, ms: std::ops::Range<f64>) {
    let gap = desk.view().history[0].write_gap_ms.expect("it has a new master");
    assert!(ms.contains(&gap), "{gap}");
    let notice =
        desk.notices.iter().find(|notice| matches!(notice.what, What::MasterChanged { .. }));
    let sentence = &notice.expect("it is announced").sentence;
    assert!(sentence.contains(&format!(" {gap:.1} ms after the first sign")), "{sentence}");
}

#[test]
fn a_node_that_learns_late_of_the_result_logs_the_recorded_time() {
    let mut desk = Desk::new();
    let (id, changes) = decide(&mut desk);
    desk.handle(Event::Committed { id: Some(id), changes });
    confirm_promotion(&mut desk);
    let (_, changes) = desk.proposed.remove(0);
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.pass(30_000);
    desk.handle(Event::Committed { id: None, changes });
    assert_took(&desk, 0.0..50.0);
}

#[test]
fn the_gap_includes_the_time_before_the_next_leader_learned_of_the_decision() {
    let (_, changes) = decide(&mut Desk::new());
    let mut next = Desk::new();
    let record = next.fleet.record().clone();
    next.fleet = Fleet::new(node("b"), Policies::default());
    next.handle(Event::Restored(record));
    next.handle(Event::Voters(vec![node("a"), node("b"), node("c")]));
    next.pass(1_000);
    next.kill_master();
    next.pass(1_500);
    next.handle(Event::Committed { id: None, changes });
    next.lead(2);
    next.pass(50);
    next.testify("c", 2, next.now, Some(Death::Refusing));
    confirm_promotion(&mut next);
    assert_took(&next, 1_500.0..1_600.0);
}

#[test]
fn a_requested_failover_is_timed_from_the_request_and_its_gap_from_the_death() {
    let mut desk = Desk::new();
    desk.kill_master();
    // No other node confirms the death.
    desk.pass(30_000);
    let request =
        Request::Failover { group: group(), to: None, force: true, dry_run: false, by: None };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(5);
    confirm_promotion(&mut desk);
    let gap = desk.view().history[0].write_gap_ms.expect("it has a new master");
    assert!((30_000.0..30_100.0).contains(&gap), "{gap}");
    let log: Vec<&str> = desk.notices.iter().map(|notice| notice.sentence.as_str()).collect();
    let took = log.iter().find_map(|line| line.split_once(" ms after the request"));
    let ms = took.and_then(|(before, _)| before.rsplit(' ').next()?.parse::<f64>().ok());
    assert!(ms.is_some_and(|ms| ms <= 5.0), "{log:#?}");
}
