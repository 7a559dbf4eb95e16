//! The leader dies in the middle of a switchover.

use super::desk::*;

#[test]
fn the_next_leader_demotes_the_old_master_before_it_records_a_candidate_that_is_a_master() {
    for manner in [Manner::Obey, Manner::Ignore, Manner::Refuse] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Demoting);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(10);
        // The old master restarted with its old role after the promotion.
        desk.server(REPLICA).of = None;
        desk.manners.insert(("demote", MASTER), manner);
        desk.succeed();
        desk.pass(5_000);
        assert_eq!(desk.told.first(), Some(&("demote", MASTER)), "{manner:?}");
        let masters = desk.servers.iter().filter(|(_, server)| server.of.is_none());
        let masters: Vec<Addr> = masters.map(|(port, _)| addr(*port)).collect();
        assert_eq!(masters, [desk.view().master], "{manner:?}: {:?}", desk.told);
        assert_eq!(desk.view().status, StatusView::Active, "{manner:?}");
    }
}

#[test]
fn the_next_leader_finishes_an_interrupted_switchover() {
    for phase in [Phase::Decided, Phase::Demoting, Phase::Promoted] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        desk.switch_over(None, false);
        desk.pass(20);
        desk.succeed();
        desk.pass(1_500);
        let view = desk.view();
        let last = &view.history[0];
        assert_eq!((last.outcome, view.master), (Outcome::Done, addr(REPLICA)), "{last:#?}");
        assert_eq!(desk.servers.values().filter(|server| server.of.is_none()).count(), 1);
        assert!(desk.steps().contains(&"resumed_by".to_owned()));
        assert_eq!(desk.refused().0, RefusalCode::UnknownOutcome);
    }
}

#[test]
fn a_next_leader_that_comes_late_undoes_an_interrupted_switchover() {
    for phase in [Phase::Decided, Phase::Demoting] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        desk.switch_over(None, false);
        desk.pass(1_900);
        desk.succeed();
        desk.pass(100);
        desk.assert_undone();
        let reason = &desk.newest().reason;
        assert!(reason.ends_with("time ran out before 127.0.0.1:1 could be demoted"), "{reason}");
    }
}

#[test]
fn the_next_leader_reads_the_roles_first() {
    // Three cases: only the demotion happened; both commands happened; neither happened, and the
    // demotion is in flight.
    for (demoted, promoted) in [(true, false), (true, true), (false, false)] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Demoting);
        desk.switch_over(None, false);
        desk.server(MASTER).of = demoted.then_some(REPLICA);
        desk.server(REPLICA).of = (!promoted).then_some(MASTER);
        desk.succeed();
        desk.pass(1_000);
        assert_eq!(desk.told.contains(&("demote", MASTER)), !demoted, "{:?}", desk.told);
        assert_eq!(desk.told.contains(&("promote", REPLICA)), !promoted, "{:?}", desk.told);
        assert_eq!(desk.view().history[0].outcome, Outcome::Done);
    }
}

#[test]
fn the_next_leader_leaves_another_server_at_the_old_masters_address_alone() {
    for (phase, promoted, of) in [
        (Phase::Decided, false, None),
        (Phase::Decided, false, Some(FOREIGN)),
        (Phase::Demoting, false, None),
        (Phase::Demoting, true, None),
        (Phase::Undoing, false, Some(FOREIGN)),
        (Phase::Promoted, true, Some(FOREIGN)),
        (Phase::Promoted, true, None),
    ] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        if phase == Phase::Undoing {
            desk.manners.insert(("promote", REPLICA), Manner::Refuse);
        }
        desk.switch_over(None, false);
        desk.pass(20);
        desk.server(REPLICA).of = (!promoted).then_some(MASTER);
        desk.give_away(MASTER, of);
        desk.pass(20);
        desk.succeed();
        desk.pass(3_000);
        let told = desk.told.iter().find(|(_, port)| *port == MASTER);
        assert_eq!(told, None, "{phase:?}, promoted: {promoted}, follows: {of:?}");
        assert_eq!(desk.view().status, StatusView::Active, "{phase:?}");
    }
}
