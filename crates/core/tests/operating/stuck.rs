//! A step that cannot succeed: it ends in time, says why, and holds up nothing else.

use super::desk::*;

#[test]
fn a_replica_whose_link_does_not_come_up_makes_room_for_the_next_one() {
    let mut desk =
        Desk::with(Policy { failover_timeout: Duration::from_secs(300), ..Policy::default() });
    desk.servers.insert(4, desk.servers[&3].clone());
    desk.pass(3_000);
    desk.server(3).broken = true;
    desk.kill(1);
    desk.pass(1_500);
    assert_eq!([3, 4].map(|port| desk.servers[&port].follows), [Some(2), Some(1)]);
    desk.pass(10_000);
    assert_eq!(desk.servers[&4].follows, Some(2));
    desk.pass(55_000);
    let [failover] = desk.of_kind(Kind::Failover)[..] else { panic!("one failover") };
    assert_eq!(failover.outcome, Outcome::Done);
    let mut notes = failover.steps.iter().filter_map(|step| step.note.as_ref());
    assert!(notes.any(|note| note.contains("its link was not up within 60 s")), "{failover:?}");
}

/// While a change is open, the operator can neither pause the group nor force a failover.
#[test]
fn a_failover_is_closed_although_the_next_leader_cannot_read_the_new_master() {
    let mut desk = Desk::new();
    desk.server(3).broken = true;
    desk.kill(1);
    desk.server(2).mood = Mood::IsFull;
    desk.restart();
    desk.pass(50_000);
    assert_eq!((desk.master(), desk.entry().saga.is_some()), (2, true));
    desk.pass(15_000);
    let [failover] = desk.of_kind(Kind::Failover)[..] else { panic!("one failover") };
    assert!(failover.reason.contains("did not report its role"), "{failover:?}");
    desk.pause(None);
}

#[test]
fn a_replica_that_is_promoted_by_hand_while_another_is_repointed_is_not_demoted_at_once() {
    let mut desk = Desk::new();
    desk.servers.insert(4, desk.servers[&3].clone());
    desk.pass(3_000);
    desk.server(4).broken = true;
    desk.kill(1);
    desk.pass(5_000);
    assert_eq!((desk.servers[&3].follows, desk.entry().saga.is_some()), (Some(2), true));
    desk.promote_by_hand(3);
    desk.pass(5_000);
    assert_eq!(desk.servers[&3].follows, None);
    desk.pass(70_000);
    assert_eq!(desk.servers[&3].follows, Some(2));
}

#[test]
fn a_quorum_above_the_number_of_voters_prevents_a_failover_and_is_named() {
    let mut desk = Desk::new();
    desk.policy.quorum = 2;
    desk.restart();
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(60_000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    let why = desk.view().diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("quorum is 2, but the cluster has 1 voter"), "{why}");
}

#[test]
fn a_repair_fails_if_the_server_accepts_its_command_and_keeps_its_role() {
    for (port, follows, why) in [(2, None, "still a master"), (1, Some(2), "still a replica")] {
        let mut desk = Desk::new();
        let server = desk.server(port);
        (server.follows, server.ignores_commands) = (follows, true);
        desk.pass(60_000);
        let repairs = [Kind::Demotion, Kind::Repair].map(|kind| desk.of_kind(kind)).concat();
        assert!(
            !repairs.is_empty() && desk.commands.len() < 15,
            "{} commands",
            desk.commands.len()
        );
        for repair in repairs {
            assert!(repair.outcome == Outcome::Failed && repair.reason.contains(why), "{repair:?}");
        }
    }
}

#[test]
fn a_repair_fails_if_a_replica_accepts_its_command_and_keeps_its_master() {
    let mut desk = Desk::new();
    desk.server(3).mood = Mood::Refuses;
    desk.kill(1);
    desk.pass(3_000);
    desk.commands.clear();
    desk.server(3).ignores_commands = true;
    desk.start(3);
    desk.pass(60_000);
    assert!((1..15).contains(&desk.commands.len()), "{} commands", desk.commands.len());
    for repair in desk.of_kind(Kind::Repair) {
        let is_explained = repair.reason.contains("it follows another server");
        assert!(repair.outcome == Outcome::Failed && is_explained, "{repair:?}");
    }
    desk.server(3).ignores_commands = false;
    desk.pass(61_000);
    assert_eq!(desk.servers[&3].follows, Some(2));
}

#[test]
fn a_replica_that_keeps_its_old_master_without_a_restart_is_not_told_again_at_once() {
    let mut desk = Desk::new();
    desk.server(3).ignores_commands = true;
    desk.kill(1);
    desk.pass(2_000);
    assert_eq!(desk.commands.iter().filter(|(to, _)| *to == 3).count(), 1);
}

/// The master is dead, and the only candidate does not obey its promotion.
fn with_a_stuck_candidate() -> Desk {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.server(2).ignores_commands = true;
    desk.kill(1);
    desk.pass(3_000);
    assert_eq!(desk.view().status, StatusView::FailingOver);
    desk
}

#[test]
fn the_only_candidate_is_awaited_until_the_failover_times_out() {
    let mut desk = with_a_stuck_candidate();
    desk.pass(47_000);
    assert_eq!(desk.view().status, StatusView::FailingOver);
    assert!(desk.commands.len() < 6_000, "{} commands", desk.commands.len());
    desk.pass(20_000);
    assert_eq!((desk.view().status, desk.master()), (StatusView::Halted, 1));
}

#[test]
fn the_only_candidate_is_also_awaited_beside_a_replica_that_cannot_be_promoted() {
    let mut desk = Desk::new();
    desk.server(3).priority = 0;
    desk.pass(3_000);
    desk.server(2).ignores_commands = true;
    desk.kill(1);
    desk.pass(10_000);
    desk.server(2).ignores_commands = false;
    desk.pass(3_000);
    assert_eq!((desk.view().status, desk.master()), (StatusView::Active, 2));
}

#[test]
fn the_only_candidate_is_also_awaited_when_the_master_died_long_before_the_decision() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.server(2).priority = 0;
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(100_000);
    (desk.server(2).priority, desk.server(2).ignores_commands) = (100, true);
    desk.pass(10_000);
    assert_eq!(desk.view().status, StatusView::FailingOver);
    desk.server(2).ignores_commands = false;
    desk.pass(3_000);
    assert_eq!((desk.view().status, desk.master()), (StatusView::Active, 2));
}

#[test]
fn the_only_candidate_is_not_awaited_when_the_master_is_back_with_its_data() {
    let mut desk = with_a_stuck_candidate();
    desk.server(1).mood = Mood::Serves;
    desk.pass(100);
    desk.commands.clear();
    desk.pass(2_000);
    assert_eq!((desk.view().status, desk.master()), (StatusView::Active, 1));
    assert_eq!(desk.commands, []);
    desk.server(2).ignores_commands = false;
    desk.kill(1);
    assert_eq!(desk.master(), 2, "the next failure is handled at once");
}

/// No second master is demoted while a failover is open.
#[test]
fn the_only_candidate_of_a_forced_failover_is_awaited_only_if_the_master_is_down() {
    for (is_down, status) in [(false, StatusView::Active), (true, StatusView::FailingOver)] {
        let mut desk = Desk::new();
        desk.kill(3);
        (desk.server(2).ignores_commands, desk.server(2).priority) = (true, 0);
        desk.pass(3_000);
        if is_down {
            desk.kill(1);
        }
        desk.ask_for_failover(Some(2), true);
        desk.pass(3_000);
        assert_eq!((desk.view().status, desk.master()), (status, 1));
        assert!(promoted(&desk).contains(&2));
    }
}

#[test]
fn the_only_candidate_is_awaited_when_the_master_is_back_without_its_data() {
    let mut desk = with_a_stuck_candidate();
    desk.server(2).broken = true;
    let master = desk.server(1);
    (master.life, master.keys, master.offset, master.history) = (1, 0, 0, "restarted".to_owned());
    desk.start(1);
    assert_eq!(desk.view().status, StatusView::FailingOver);
    desk.server(2).ignores_commands = false;
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.servers[&2].keys), (2, 10));
}

#[test]
fn the_write_gap_of_a_requested_failover_counts_from_the_death_of_the_master() {
    let mut desk = Desk::new();
    (desk.server(2).priority, desk.server(3).priority) = (0, 0);
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(20_000);
    desk.ask_for_failover(Some(2), true);
    desk.pass(1_000);
    let gap = desk.of_kind(Kind::ManualFailover)[0].write_gap_ms.expect("it is known");
    assert!((20_000.0..21_000.0).contains(&gap), "{gap}");
}

#[test]
fn a_master_that_was_only_listed_as_a_replica_is_left_alone() {
    let mut desk = Desk::new();
    assert_eq!(desk.ask(Request::Remove(vec![group().to_string()])), Answer::Done);
    let own = Server { follows: None, history: "own".to_owned(), ..desk.servers[&3].clone() };
    desk.servers.insert(4, own);
    let spec = GroupSpec { name: None, master: addr(1), replicas: vec![addr(4)] };
    assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
    desk.pass(60_000);
    desk.kill(1);
    desk.pass(60_000);
    assert_eq!(desk.master(), 2);
    assert!(desk.commands.iter().all(|(port, _)| *port != 4), "{:?}", desk.commands);
}

#[test]
fn a_removal_is_refused_during_a_failover_and_when_the_broker_commits_nothing() {
    let refusal = |desk: &mut Desk| match desk.ask(Request::Remove(vec![group().to_string()])) {
        Answer::Refused { code, .. } => code,
        other @ (Answer::Done | Answer::Replaced(_)) => panic!("{other:?}"),
    };
    let mut desk = Desk::new();
    desk.committing = false;
    assert_eq!(refusal(&mut desk), RefusalCode::NoQuorum);
    desk.committing = true;
    desk.server(3).broken = true;
    desk.kill(1);
    assert_eq!(refusal(&mut desk), RefusalCode::Busy);
    assert_eq!(desk.master(), 2);
}

/// Server 2 is the next master. The others follow server 1, and `copying` need a full copy that never ends.
fn with_slow_copies(copying: &[u16]) -> Desk {
    let mut desk = Desk::new();
    for port in [4, 5] {
        desk.servers.insert(port, desk.servers[&3].clone());
    }
    desk.pass(3_000);
    desk.server(2).second_offset = Some(100);
    for port in copying {
        let server = desk.server(*port);
        (server.broken, server.broken_secs, server.history) = (true, None, "other".to_owned());
    }
    desk.pass(3_000);
    desk
}

#[test]
fn a_full_copy_delays_only_other_full_copies_in_a_failover() {
    let mut desk = with_slow_copies(&[3, 4]);
    desk.kill(1);
    desk.pass(500);
    assert_eq!([3, 4, 5].map(|port| desk.servers[&port].follows), [Some(2), Some(1), Some(2)]);
}

#[test]
fn a_full_copy_delays_only_other_full_copies_in_a_repair() {
    let mut desk = with_slow_copies(&[3, 4]);
    for port in [3, 4, 5, 1] {
        desk.kill(port);
    }
    for port in [3, 4, 5] {
        desk.start(port);
    }
    assert_eq!([3, 4, 5].map(|port| desk.servers[&port].follows), [Some(2), Some(1), Some(2)]);
}

#[test]
fn a_replica_that_returns_during_a_failover_does_not_wait_for_a_full_copy() {
    let mut desk = with_slow_copies(&[3]);
    desk.kill(5);
    desk.kill(1);
    desk.pass(1_000);
    desk.start(5);
    assert_eq!((desk.servers[&5].follows, desk.entry().saga.is_some()), (Some(2), true));
}

#[test]
fn a_repair_that_keeps_failing_does_not_push_the_failover_out_of_the_history() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.server(1).refuses_commands = true;
    desk.start(1);
    desk.pass(600_000);
    let demotions = desk.of_kind(Kind::Demotion);
    assert_eq!((desk.of_kind(Kind::Failover).len(), demotions.len()), (1, 31));
    let last = demotions.last().and_then(|entry| entry.finished_at);
    assert!(last >= Some(desk.now - Duration::from_secs(6)), "the newest attempt is kept");
}

#[test]
fn a_second_master_is_demoted_as_soon_as_it_no_longer_refuses_writes() {
    let mut desk = Desk::new();
    desk.kill(1);
    (desk.server(1).mood, desk.server(1).life) = (Mood::RefusesWrites, 1);
    desk.pass(60_000);
    desk.commands.clear();
    // The pause after a failure has just begun.
    for _ in 0..100 {
        if desk.commands.is_empty() {
            desk.pass(100);
        }
    }
    desk.server(1).mood = Mood::Serves;
    desk.pass(1100);
    assert_eq!(desk.servers[&1].follows, Some(2));
}
