//! Candidates that fail, and those that must not be promoted even by force.

use super::desk::*;

fn promoted(desk: &Desk) -> Vec<u16> {
    let promotions = desk.commands.iter().filter(|(_, it)| matches!(it, Command::Promote { .. }));
    promotions.map(|(port, _)| *port).collect()
}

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
    let (to, by) = (Some(addr(2)), None);
    let request = Request::Failover { group: group(), to, force: true, dry_run: false, by };
    desk.handle(Event::Request { id: 2, request });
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
