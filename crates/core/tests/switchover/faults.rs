//! A server fails, refuses a command or does not answer in the middle of a switchover.

use super::desk::*;

#[test]
fn a_candidate_that_never_has_everything_is_given_up_in_time() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.pass(1_740);
    assert_eq!(desk.told, [("pause", MASTER)]);
    desk.pass(120);
    assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
    desk.assert_undone();
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Undone), addr(MASTER)));
    assert!(answer.reason.contains("did not catch up in time"), "{}", answer.reason);
}

#[test]
fn a_candidate_that_dies_before_the_demotion_is_given_up_at_once() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.kill(REPLICA);
    desk.pass(5);
    assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
    desk.assert_undone();
}

#[test]
fn a_write_pause_with_unknown_outcome_is_ended() {
    for manner in [Manner::ObeyUnheard, Manner::Ignore] {
        let mut desk = Desk::new();
        desk.manners.insert(("pause", MASTER), manner);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(100);
        assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
        desk.assert_undone();
    }
    let mut desk = Desk::new();
    desk.manners.insert(("pause", MASTER), Manner::Refuse);
    desk.switch_over(Some(REPLICA), false);
    assert_eq!(desk.told, [("pause", MASTER)], "nothing is paused, so nothing is to be ended");
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone));
}

#[test]
fn a_master_that_dies_during_the_pause_is_replaced_in_the_ordinary_way() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.kill(MASTER);
    desk.pass(2_500);
    let view = desk.view();
    assert_eq!(view.history[0].outcome, Outcome::Undone, "{:#?}", view.history);
    assert_eq!(view.diagnosis.name, "MasterCrashed");
    assert_eq!(desk.told, [("pause", MASTER)], "nobody is asked to end the pause of a dead server");
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone));
}

#[test]
fn a_refused_demotion_is_undone() {
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::Refuse);
    desk.switch_over(None, false);
    desk.pass(100);
    assert!(!desk.told.contains(&("promote", REPLICA)), "{:?}", desk.told);
    desk.assert_undone();
}

#[test]
fn a_master_that_refuses_every_change_of_role_gets_its_writes_back_at_once() {
    let mut desk = Desk::new();
    desk.manners.extend(["demote", "promote"].map(|word| ((word, MASTER), Manner::Refuse)));
    desk.switch_over(None, false);
    desk.pass(100);
    assert_eq!(desk.told.last(), Some(&("unpause", MASTER)));
    desk.assert_undone();
}

#[test]
fn such_a_master_halts_the_group_if_an_earlier_demotion_may_still_arrive() {
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::Ignore);
    desk.switch_over(None, false);
    desk.manners.extend(["demote", "promote"].map(|word| ((word, MASTER), Manner::Refuse)));
    desk.pass(70_000);
    assert_eq!(desk.view().status, StatusView::Halted);
}

#[test]
fn a_demotion_with_unknown_outcome_is_checked_before_anything_else_is_sent() {
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::ObeyUnheard);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
    assert_eq!(desk.told.iter().filter(|told| told.0 == "demote").count(), 1);
    // A command that was not executed is sent again.
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::Ignore);
    desk.switch_over(None, false);
    desk.manners.clear();
    desk.pass(1_000);
    assert_eq!(desk.told.iter().filter(|told| told.0 == "demote").count(), 2);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
}

#[test]
fn a_refused_promotion_restores_the_old_master() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Refuse);
    desk.switch_over(None, false);
    desk.pass(100);
    let told = [
        ("pause", MASTER),
        ("demote", MASTER),
        ("promote", REPLICA),
        ("promote", MASTER),
        ("unpause", MASTER),
    ];
    assert_eq!(desk.told, told);
    desk.assert_undone();
    assert_eq!(desk.replaced().bytes_possibly_lost, Some(0));
}

#[test]
fn a_promotion_with_unknown_outcome_is_checked_and_no_other_server_is_promoted() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::ObeyUnheard);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
    assert!(!desk.told.contains(&("promote", MASTER)));
}

#[test]
fn a_candidate_that_falls_silent_after_the_promotion_is_waited_for_until_it_is_down() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Ignore);
    desk.switch_over(None, false);
    desk.server(REPLICA).silent = true;
    desk.pass(1_000);
    assert!(!desk.told.contains(&("promote", MASTER)), "it may be a master: {:?}", desk.told);
    desk.pass(6_000);
    assert!(desk.told.contains(&("promote", MASTER)), "{:?}", desk.told);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone), "its pause ended by itself");
    assert_eq!(desk.servers[&MASTER].of, None);
    let record = desk.fleet.record();
    let known = &record.entry(&group()).expect("it is recorded").instances[&addr(REPLICA)];
    assert_eq!(known.abandoned, Some(1), "it is demoted when it comes back as a master");
    let decisions = desk.notices.iter().filter(|it| matches!(it, What::SwitchoverDecided { .. }));
    assert_eq!((decisions.count(), desk.view().epoch), (1, 2), "undoing is no second switchover");
}

#[test]
fn a_command_that_was_not_sent_is_retried_without_a_busy_loop() {
    for (word, port) in [("pause", MASTER), ("demote", MASTER), ("promote", REPLICA)] {
        let mut desk = Desk::new();
        desk.manners.insert((word, port), Manner::Keep);
        desk.switch_over(None, false);
        desk.pass(200);
        let tries = desk.told.iter().filter(|told| **told == (word, port)).count();
        assert!((2..10).contains(&tries), "{word}: {:?}", desk.told);
        desk.manners.clear();
        desk.pass(500);
        assert_eq!(desk.replaced().outcome, Some(Outcome::Done), "{word}");
    }
}

/// A replica whose writes are paused applies nothing, and needs a full copy if it loses its link meanwhile.
#[test]
fn the_pause_is_ended_although_the_lease_had_run_out_right_after_the_promotion() {
    let mut desk = Desk::new();
    desk.manners.extend(["unpause", "follow"].map(|word| ((word, MASTER), Manner::Keep)));
    desk.switch_over(None, false);
    desk.pass(100);
    assert!(desk.told.contains(&("unpause", MASTER)), "{:?}", desk.told);
    desk.manners.clear();
    desk.told.clear();
    desk.pass(500);
    assert_eq!(desk.told, [("unpause", MASTER), ("follow", MASTER), ("follow", OTHER)]);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
}

#[test]
fn an_old_master_that_refuses_to_be_restored_is_retried_with_backoff_until_the_group_halts() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Refuse);
    desk.manners.insert(("promote", MASTER), Manner::Refuse);
    desk.switch_over(None, false);
    let restores =
        |desk: &Desk| desk.told.iter().filter(|told| **told == ("promote", MASTER)).count();
    desk.pass(400);
    assert!(restores(&desk) >= 3, "writes wait, so it hurries at first: {:?}", desk.told);
    let warning = What::Warned { addr: Some(addr(MASTER)) };
    assert_eq!(desk.notices.iter().filter(|what| **what == warning).count(), 1);
    desk.pass(59_600);
    assert!(restores(&desk) < 60, "{} times in a minute", restores(&desk));

    desk.pass(5_000);
    let view = desk.view();
    assert_eq!((view.status, desk.newest().outcome), (StatusView::Halted, Outcome::Failed));
    let why = view.status_reason.expect("a reason");
    assert!(why.contains("127.0.0.1:1 could not be made a master again"), "{why}");
    desk.told.clear();
    desk.pass(60_000);
    assert_eq!(desk.told, []);
}

/// A node that is alone still leads when its virtual machine continues.
#[test]
fn the_old_master_is_restored_although_this_node_has_stalled_for_minutes() {
    // It stalls before the promotion, or while the switchover is undone.
    for promotion in [Manner::Keep, Manner::Refuse] {
        let mut desk = Desk::new();
        desk.manners.insert(("promote", REPLICA), promotion);
        desk.manners.insert(("promote", MASTER), Manner::Keep);
        desk.switch_over(None, false);
        desk.pass(100);
        assert_eq!(desk.servers[&MASTER].of, Some(REPLICA));
        desk.now = desk.now + Duration::from_secs(120);
        desk.manners.clear();
        desk.pass(2_000);
        desk.assert_restored();
    }
}

#[test]
fn the_old_master_is_restored_although_the_decision_to_undo_is_committed_minutes_later() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Refuse);
    desk.loses = Some(Phase::Undoing);
    desk.switch_over(None, false);
    // Every attempt to commit fails for two minutes.
    for _ in 0..12_000 {
        desk.loses = Some(Phase::Undoing);
        desk.pass(10);
    }
    assert_eq!(desk.servers[&MASTER].of, Some(REPLICA));
    desk.loses = None;
    desk.pass(5_000);
    desk.assert_restored();
}

#[test]
fn a_candidate_that_lost_its_data_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.server(REPLICA).run_id = 1;
    desk.server(REPLICA).offset = 100;
    desk.pass(100);
    desk.assert_undone();
}

#[test]
fn the_old_master_is_restored_if_the_candidate_is_a_master_with_less_data() {
    let mut desk = Desk::new();
    desk.kill(OTHER);
    desk.pass(10);
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(Some(REPLICA), false);
    desk.pass(10);
    desk.server(MASTER).of = Some(REPLICA);
    let candidate = desk.server(REPLICA);
    (candidate.of, candidate.offset, candidate.former_history) = (None, 10, Some("other"));
    desk.succeed();
    desk.pass(3_000);
    let view = desk.view();
    assert_eq!((view.master, view.status), (addr(MASTER), StatusView::Active));
    let switchover = view.history.iter().find(|entry| entry.kind == Kind::Switchover);
    assert_eq!(switchover.map(|entry| entry.outcome), Some(Outcome::Undone));
    assert_eq!((desk.servers[&MASTER].of, desk.servers[&REPLICA].of), (None, Some(MASTER)));
}

#[test]
fn the_old_master_is_restored_if_the_candidate_restarted_as_a_master() {
    let mut desk = Desk::new();
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(Some(REPLICA), false);
    desk.pass(10);
    desk.server(MASTER).of = Some(REPLICA);
    let candidate = desk.server(REPLICA);
    (candidate.of, candidate.run_id) = (None, 1);
    desk.succeed();
    desk.pass(3_000);
    let view = desk.view();
    let switchover = view.history.iter().find(|entry| entry.kind == Kind::Switchover);
    let switchover = switchover.expect("it is in the history");
    assert_eq!(switchover.outcome, Outcome::Undone);
    assert!(switchover.reason.contains("restarted as a master"), "{}", switchover.reason);
    assert_eq!((desk.servers[&MASTER].of, desk.servers[&REPLICA].of), (None, Some(MASTER)));
}

#[test]
fn a_switchover_has_failed_only_if_the_old_master_has_copied_a_candidate_with_less_data() {
    for (offset, outcome, lost) in [(0, Outcome::Failed, None), (100, Outcome::Undone, Some(0))] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Demoting);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(10);
        let candidate = desk.server(REPLICA);
        (candidate.of, candidate.run_id) = (None, 1);
        (candidate.history, candidate.offset) = ("restarted", offset);
        let old = desk.server(MASTER);
        (old.of, old.history, old.offset) = (Some(REPLICA), "restarted", offset);
        old.next_history = Some("restored");
        desk.succeed();
        desk.pass(3_000);
        let view = desk.view();
        let switchover = view.history.iter().find(|entry| entry.kind == Kind::Switchover);
        let switchover = switchover.expect("it is in the history");
        assert_eq!((switchover.outcome, switchover.bytes_possibly_lost), (outcome, lost));
        assert_eq!((view.status, desk.servers[&MASTER].of), (StatusView::Active, None));
    }
}

#[test]
fn another_server_at_the_address_of_a_replica_that_waits_for_its_turn_is_not_repointed() {
    // Many keys protect it, whoever it belongs to. With few, only its history does.
    for (of, keys) in [(None, 1_000), (Some(FOREIGN), 1_000), (None, 5), (Some(FOREIGN), 5)] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Promoted);
        desk.switch_over(None, false);
        // The old master goes first, and takes a second.
        desk.server(MASTER).is_busy = true;
        desk.manners.insert(("follow", MASTER), Manner::Ignore);
        desk.pass(20);
        desk.succeed();
        desk.pass(100);
        assert_eq!(desk.told, [("unpause", MASTER), ("follow", MASTER)]);
        desk.give_away_with(OTHER, of, keys);
        desk.pass(70_000);
        assert_eq!(desk.newest().outcome, Outcome::Done);
        assert!(!desk.told.contains(&("follow", OTHER)), "{of:?}, {keys}: {:?}", desk.told);
    }
}

#[test]
fn a_switchover_halts_the_group_if_the_role_of_its_candidate_stays_unknown() {
    let mut desk = Desk::new();
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(None, false);
    desk.server(REPLICA).is_busy = true;
    desk.pass(20);
    desk.succeed();
    desk.pass(30_000);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
    desk.pass(40_000);
    let view = desk.view();
    assert_eq!(view.status, StatusView::Halted);
    let why = view.status_reason.expect("a reason");
    assert!(why.contains("the role of 127.0.0.1:2 could not be read"), "{why}");
    assert_eq!(desk.told, []);
}

#[test]
fn the_old_master_is_not_demoted_if_either_server_changes_while_the_candidate_catches_up() {
    type Change = fn(&mut Desk);
    let changes: [(Change, &str); 5] = [
        (|desk| desk.server(REPLICA).run_id = 1, "restarted"),
        (|desk| desk.server(REPLICA).of = Some(OTHER), "does not follow"),
        (|desk| desk.server(REPLICA).link = Link::Down { since_secs: Some(0) }, "lost its link"),
        (|desk| desk.server(MASTER).of = Some(OTHER), "is not a master any more"),
        (|desk| desk.server(MASTER).history = "new", "did not catch up"),
    ];
    for (change, why) in changes {
        let mut desk = Desk::new();
        desk.server(REPLICA).offset = 50;
        desk.switch_over(Some(REPLICA), false);
        change(&mut desk);
        desk.pass(1_100);
        desk.server(REPLICA).offset = 100;
        desk.pass(1_000);
        assert!(!desk.told.contains(&("demote", MASTER)), "{why}: {:?}", desk.told);
        let reason = desk.replaced().reason;
        assert!(reason.contains(why), "{reason}");
    }
}

#[test]
fn a_silent_master_that_answers_a_command_is_probed_at_once() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.server(MASTER).silent = true;
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(1_100);
    desk.server(MASTER).silent = false;
    desk.pass(600);
    desk.assert_undone();
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let master = desk.view().instances.into_iter().find(|it| it.addr == addr(MASTER));
    assert_eq!(master.expect("it is listed").views[0].how, How::Replied);
}

#[test]
fn a_promotion_that_may_still_happen_is_remembered_if_the_proposal_to_undo_it_is_lost() {
    let mut desk = Desk::new();
    desk.loses = Some(Phase::Undoing);
    desk.manners.insert(("promote", REPLICA), Manner::Ignore);
    desk.switch_over(None, false);
    desk.server(REPLICA).silent = true;
    desk.pass(20_000);
    let entry = desk.fleet.record().entry(&group()).expect("it is recorded");
    let abandoned = entry.instances[&addr(REPLICA)].abandoned;
    assert_eq!((desk.loses, abandoned, entry.epoch), (None, Some(1), 2));
    assert_eq!(desk.servers[&MASTER].of, None);
}

/// More often than changes by hand are undone.
#[test]
fn a_master_that_was_demoted_right_before_an_outage_gets_its_role_back_as_soon_as_it_answers() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Ignore);
    for round in 0..5 {
        desk.switch_over(Some(REPLICA), false);
        desk.servers.values_mut().for_each(|server| server.silent = true);
        desk.pass(20_000);
        assert_eq!(
            (desk.newest().kind, desk.newest().outcome),
            (Kind::Switchover, Outcome::Failed)
        );
        assert_eq!(desk.servers[&MASTER].of, Some(REPLICA));
        desk.servers.values_mut().for_each(|server| server.silent = false);
        desk.pass(2_000);
        assert_eq!(desk.servers[&MASTER].of, None, "round {round}: {:?}", desk.view().diagnosis);
        assert_eq!(desk.view().master, addr(MASTER));
    }
}
