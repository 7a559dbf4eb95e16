//! Nodes that lack processor time: they are paused many times a second, and all events arrive late.

use super::desk::*;

/// The number of notifications that the master is down.
fn told_down(desk: &Desk) -> usize {
    let is_down = |notice: &&Notice| matches!(&notice.what, What::InstanceDown { addr: of } if *of == addr(MASTER));
    desk.notices.iter().filter(is_down).count()
}

/// Pauses the loop for `ms` milliseconds, and then runs it until it has no work left.
fn stand_still(desk: &mut Desk, ms: u64) {
    desk.now = desk.now + Duration::from_millis(ms);
    desk.pass(2);
}

#[test]
fn a_node_that_is_paused_repeatedly_still_replaces_a_master_with_slow_votes() {
    for still_ms in [60, 200, 400, 700] {
        let mut desk = Desk::new();
        desk.kill_master();
        for _ in 0..4 {
            let asked_at = desk.now;
            stand_still(&mut desk, still_ms);
            desk.testify("b", 1, asked_at, Some(Death::Refusing));
        }
        let why = desk.view().diagnosis.reason;
        assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1), "{still_ms} ms: {why}");
        assert_eq!(told_down(&desk), 1, "{still_ms} ms: {:?}", desk.notices);
    }
}

#[test]
fn a_master_that_was_down_before_this_node_was_paused_must_refuse_again() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.now = desk.now + Duration::from_secs(5);
    // The master returned meanwhile, and this node has not probed it yet when the others agree.
    desk.servers.insert(MASTER, Server::Silent);
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert_eq!(
        (desk.promotions(), desk.diagnosis()),
        (vec![], "MasterCrashed"),
        "for people it is as it was"
    );
    let master =
        desk.view().instances.iter().find(|seen| seen.addr == addr(MASTER)).map(|seen| seen.state);
    assert_eq!(master, Some(State::Down));
    desk.servers.insert(MASTER, self::master(&[REPLICA, OTHER]));
    desk.servers.insert(REPLICA, replica(up()));
    desk.servers.insert(OTHER, replica(up()));
    desk.pass(2_000);
    assert_eq!((desk.promotions(), desk.diagnosis()), (vec![], "Healthy"));
}

/// A decision is committed when its votes are already old, and no node votes again.
fn decided_late() -> Desk {
    let mut desk = Desk::new();
    desk.slow = true;
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (id, changes) = desk.proposed.pop().expect("a decision");
    desk.pass(2_000);
    desk.slow = false;
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.pass(5_000);
    assert_eq!((desk.promotions(), desk.epoch()), (vec![], 1), "neither done nor undone");
    desk
}

#[test]
fn a_decision_waits_for_silent_voters_while_the_master_refuses_connections() {
    let mut desk = decided_late();
    desk.testify("c", 1, desk.now - Duration::from_millis(600), Some(Death::Refusing));
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1));
}

#[test]
fn a_delayed_decision_is_replaced_when_another_replica_is_ahead_by_then() {
    let mut desk = decided_late();
    desk.ahead = BTreeMap::from([(OTHER, 50)]);
    desk.pass(1_000);
    desk.testify("c", 1, desk.now, Some(Death::Refusing));
    desk.testify("c", 1, desk.now, Some(Death::Refusing));
    assert_eq!((desk.promotions(), desk.epoch()), (vec![OTHER], 2));
}

#[test]
fn a_slow_candidate_is_not_given_up_when_there_is_no_other_one() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    desk.kill_master_alone();
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(2);
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (port, _, _, id) = desk.commands.pop().expect("a promotion");
    assert_eq!(port, REPLICA);
    // The candidate answers some probes, but not the promotion.
    for _ in 0..5 {
        desk.servers.insert(REPLICA, Server::Silent);
        desk.pass(600);
        desk.servers.insert(REPLICA, replica(down()));
        desk.pass(600);
    }
    desk.servers.insert(REPLICA, master(&[]));
    let (group, result) = (group(), CommandResult::Unknown("no answer in time".to_owned()));
    desk.handle(Event::Commanded { group, id, result });
    desk.pass(1_000);
    let view = desk.view();
    assert_eq!((view.master, view.epoch), (addr(REPLICA), 1), "{:?}", view.status);
}

/// The master dies, and the only candidate does not answer its promotion. Returns the seconds until
/// each attempt.
fn fail_in_a_row(desk: &mut Desk, times: usize) -> Vec<u64> {
    desk.kill_master_alone();
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(2);
    let mut waits = Vec::new();
    for _ in 0..times {
        let failed_at = desk.now;
        while desk.commands.is_empty() {
            desk.testify("b", 1, desk.now, Some(Death::Refusing));
            desk.pass(10);
        }
        waits.push(desk.now.since(failed_at).as_secs());
        let (port, _, _, id) = desk.commands.pop().expect("a promotion");
        assert_eq!(port, REPLICA);
        let result = CommandResult::Refused("it did not answer; it was not sent".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
    }
    waits
}

#[test]
fn a_failover_that_changed_nothing_is_retried_with_backoff() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    assert_eq!(fail_in_a_row(&mut desk, 8), [0, 1, 5, 10, 20, 40, 60, 60]);
    let reason = desk.view().history[0].reason.clone();
    assert!(reason.ends_with("it was not sent; next attempt in 60 s"), "{reason}");
    // The delays start over at the master's next death.
    desk.servers.insert(MASTER, master(&[REPLICA]));
    desk.servers.insert(REPLICA, replica(up()));
    desk.pass(5_000);
    assert_eq!(desk.diagnosis(), "Healthy");
    assert_eq!(fail_in_a_row(&mut desk, 3), [0, 1, 5]);
}

/// A master that answers again is not replaced, unless it returned without its data. Its replicas
/// would copy the empty data set within a second.
#[test]
fn a_decided_failover_goes_on_when_the_master_comes_back_without_its_data() {
    let mut desk = Desk::new();
    desk.slow = true;
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (id, changes) = desk.proposed.pop().expect("a decision");
    // By then the votes are old, and the others are asked once more.
    desk.pass(500);
    desk.slow = false;
    desk.handle(Event::Committed { id: Some(id), changes });
    (desk.emptied, desk.keys_left) = (true, 4);
    desk.servers.insert(MASTER, master(&[]));
    desk.pass(100);
    desk.testify("b", 1, desk.now, Some(Death::Emptied));
    desk.pass(50);
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1), "{:?}", desk.notices);
}

#[test]
fn refused_promotions_do_not_halt_the_group_while_another_replica_is_silent() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Silent);
    desk.kill_master_alone();
    desk.servers.insert(REPLICA, replica(down()));
    for _ in 0..300 {
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        for (_, _, _, id) in std::mem::take(&mut desk.commands) {
            let result = CommandResult::Refused("-BUSY".to_owned());
            desk.handle(Event::Commanded { group: group(), id, result });
        }
        desk.pass(10);
    }
    let view = desk.view();
    assert!(view.history.iter().any(|entry| entry.outcome == Outcome::Failed), "{view:?}");
    assert_ne!(view.status, failover_core::view::StatusView::Halted, "{:?}", view.status_reason);
}

#[test]
fn a_crashed_master_is_not_called_healthy_before_its_data_were_compared() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.emptied = true;
    desk.servers.extend([
        (MASTER, master(&[])),
        (REPLICA, Server::Silent),
        (OTHER, Server::Silent),
    ]);
    desk.pass(100);
    let diagnosis = desk.view().diagnosis;
    assert_eq!(diagnosis.name, "MasterCrashed");
    assert!(diagnosis.reason.contains("checking whether it still has its data"), "{diagnosis:?}");
    desk.pass(200);
    assert_eq!(desk.diagnosis(), "MasterRestartedEmpty");
}

/// It may be dead, and come back without its data.
#[test]
fn no_further_replica_is_pointed_at_a_new_master_that_has_become_silent() {
    let policy = Policy { max_down_time: Duration::from_secs(10), ..Policy::default() };
    let mut desk = Desk::with(policy, Flavor::Redis, &[]);
    desk.servers.extend([(MASTER, master(&[REPLICA, OTHER, 4])), (4, replica(up()))]);
    desk.pass(5_000);
    desk.servers.insert(4, replica(down()));
    desk.decided_elsewhere();
    let obey = |desk: &mut Desk, role: Role| {
        let (port, .., id) = desk.commands.pop().expect("a command");
        desk.servers.insert(port, Server::Is(role.clone()));
        desk.command_done(id, port, role);
        desk.pass(10);
    };
    obey(&mut desk, Role::Master { replicas: Vec::new() });
    obey(&mut desk, Role::Replica { master: addr(REPLICA), link: down() });
    desk.servers.insert(REPLICA, Server::Silent);
    desk.pass(5_000);
    assert_eq!(desk.commands, []);
    desk.servers.insert(REPLICA, master(&[]));
    desk.pass(1_200);
    assert!(matches!(desk.commands[..], [(4, Command::Follow { .. }, ..)]), "{:?}", desk.commands);
}
