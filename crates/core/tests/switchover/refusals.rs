//! What is checked before anything is changed.

use super::desk::*;

/// The memory that a server reports.
fn uses(used: u64, max: u64) -> Option<Memory> {
    Some(Memory { used, max, evicts: true })
}

#[test]
fn a_successor_too_small_for_the_data_is_refused_and_a_smaller_one_is_a_warning() {
    const MIB: u64 = 1024 * 1024;
    // (what the master may use, what the successor may use, whether that is refused, how many warnings there are)
    let cases =
        [(0, 3, true, 0), (0, 9, false, 1), (4, 3, true, 0), (3, 3, false, 0), (0, 0, false, 0)];
    for (master, successor, is_refused, warnings) in cases {
        let mut desk = Desk::new();
        desk.server(MASTER).memory = uses(5 * MIB, master * MIB);
        desk.server(REPLICA).memory = uses(5 * MIB, successor * MIB);
        desk.pass(2_000);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(1_000);
        if is_refused {
            let (code, why) = desk.refused();
            assert_eq!((code, desk.told.len()), (RefusalCode::Refused, 0));
            assert!(why.contains("may use 3.0 MiB") && why.contains("delete keys"), "{why}");
        } else {
            let replaced = desk.replaced();
            assert_eq!(replaced.outcome, Some(Outcome::Done));
            assert_eq!(replaced.warnings.len(), warnings, "{:?}", replaced.warnings);
        }
    }
    let mut desk = Desk::new();
    desk.server(MASTER).memory = uses(5 * MIB, 0);
    desk.server(REPLICA).memory = uses(5 * MIB, 3 * MIB);
    desk.pass(2_000);
    assert!(
        desk.view().diagnosis.reason.contains("may use 3.0 MiB"),
        "{:?}",
        desk.view().diagnosis
    );
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().new_master, addr(OTHER), "the other one has room");
}

#[test]
fn a_newer_successor_waits_until_the_other_replicas_are_upgraded() {
    for (other, is_refused) in [("7.0.15", true), ("7.2.4", false)] {
        let mut desk = Desk::new();
        desk.server(REPLICA).version = "7.2.4";
        desk.server(OTHER).version = other;
        desk.pass(2_000);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(1_000);
        if is_refused {
            let (_, why) = desk.refused();
            assert!(
                why.contains("127.0.0.1:3 cannot read") || why.contains("127.0.0.1:1, 127.0.0.1:3"),
                "{why}"
            );
        } else {
            // The master is upgraded last, and follows without a full copy until then.
            let replaced = desk.replaced();
            assert_eq!(replaced.outcome, Some(Outcome::Done));
            assert!(replaced.warnings[0].contains("127.0.0.1:1 cannot read"), "{replaced:?}");
        }
    }
}

#[test]
fn a_group_in_cluster_mode_is_diagnosed_and_cannot_be_switched_over() {
    let mut desk = Desk::new();
    for port in [MASTER, REPLICA, OTHER] {
        desk.server(port).is_clustered = true;
    }
    desk.pass(2_000);
    let diagnosis = desk.view().diagnosis;
    assert_eq!(diagnosis.name, "MasterMisconfigured");
    assert!(diagnosis.reason.contains("cluster mode"), "{}", diagnosis.reason);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert!(desk.refused().1.contains("cluster mode"));
}

#[test]
fn a_dry_run_changes_nothing() {
    let mut desk = Desk::new();
    desk.switch_over(Some(OTHER), true);
    desk.pass(1_000);
    let answer = desk.replaced();
    assert!(answer.dry_run && answer.outcome.is_none() && answer.plan.len() == 5);
    assert_eq!(answer.new_master, addr(OTHER));
    assert_eq!((desk.told.len(), desk.view().epoch), (0, 0));
}

#[test]
fn the_plan_promises_nothing_of_a_replica_that_is_down() {
    let mut desk = Desk::new();
    desk.kill(REPLICA);
    desk.pass(5_000);
    desk.switch_over(Some(OTHER), true);
    desk.pass(1_000);
    let plan = desk.replaced().plan;
    let about: Vec<&String> = plan.iter().filter(|step| step.contains("127.0.0.1:2")).collect();
    assert_eq!(about, ["127.0.0.1:2 does not answer, and follows 127.0.0.1:3 when it is back"]);
}

#[test]
fn an_impossible_switchover_is_refused_with_a_reason() {
    let mut desk = Desk::new();
    desk.switch_over(Some(9), false);
    assert_eq!(desk.refused().0, RefusalCode::UnknownInstance);
    desk.switch_over(Some(MASTER), false);
    assert!(desk.refused().1.contains("is already the master"));
    desk.server(OTHER).of = Some(9);
    desk.switch_over(Some(OTHER), false);
    desk.pass(300);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("127.0.0.1:3"), "{why}");
    desk.server(OTHER).of = Some(MASTER);
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.switch_over(Some(REPLICA), false);
    assert_eq!(desk.refused().0, RefusalCode::Busy);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
}

#[test]
fn a_silent_successor_is_not_blamed_for_its_link() {
    let mut desk = Desk::new();
    desk.server(REPLICA).silent = true;
    desk.server(OTHER).silent = true;
    // The dry run probes both servers, and these probes become overdue.
    desk.switch_over(None, true);
    desk.pass(1_200);
    for to in [Some(REPLICA), None] {
        desk.switch_over(to, false);
        desk.pass(10);
        let (_, why) = desk.refused();
        assert!(why.contains("127.0.0.1:2 does not answer"), "{why}");
    }
}

#[test]
fn a_paused_group_is_left_alone() {
    let mut desk = Desk::new();
    let request = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 3, request });
    desk.answers.clear();
    desk.switch_over(None, false);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("resume it first"), "{why}");
}

#[test]
fn an_answer_without_the_memory_usage_is_no_change_of_the_server() {
    let mut desk = Desk::new();
    desk.server(REPLICA).memory = Some(Memory { used: 1_000, max: 1_000_000, evicts: false });
    desk.pass(3_000);
    assert_eq!(desk.fleet.take_changed().len(), 1);
    desk.server(REPLICA).memory = None;
    desk.pass(3_000);
    assert_eq!(desk.fleet.take_changed().len(), 0);
}

#[test]
fn a_master_is_reported_as_full_only_above_its_limit_and_if_it_evicts_nothing() {
    for (used, evicts, diagnosis) in
        [(500, false, "Healthy"), (2_000, true, "Healthy"), (2_000, false, "MasterMisconfigured")]
    {
        let mut desk = Desk::new();
        desk.server(MASTER).memory = Some(Memory { used, max: 1_000, evicts });
        desk.pass(3_000);
        assert_eq!(desk.view().diagnosis.name, diagnosis, "{used} bytes, evicts: {evicts}");
    }
}
