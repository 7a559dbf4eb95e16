//! Replicas copy the empty master while the hooks are asked about its replacement. No probe has shown that yet.

use super::*;

/// Returns right after the hooks have agreed.
fn copied_by(copies: &[u16], then: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = restarted(0, |desk| desk.unvetted = Some(Vec::new()));
    desk.pass(300);
    for port in copies {
        let copy = desk.server(*port);
        (copy.broken, copy.offset) = (false, 0);
    }
    then(&mut desk);
    let [id] = desk.unvetted.take().expect("they are slow")[..] else { panic!("one question") };
    // Another question would stay without an answer.
    desk.unvetted = Some(Vec::new());
    desk.handle(Event::Vetted { group: group(), id, veto: None });
    desk
}

#[test]
fn a_candidate_that_kept_its_data_is_promoted_at_once() {
    let desk = copied_by(&[3], |_| {});
    assert_eq!((desk.master(), promoted(&desk)), (2, vec![2]));
}

#[test]
fn only_the_replica_that_kept_its_data_is_promoted_and_the_hooks_are_not_asked_again() {
    let desk = copied_by(&[2], |_| {});
    assert_eq!((desk.master(), promoted(&desk)), (3, vec![3]));
    assert_eq!(desk.servers[&3].keys, 10);
}

#[test]
fn the_group_keeps_its_one_master_if_all_replicas_have_copied_it() {
    let mut desk = copied_by(&[2, 3], |_| {});
    desk.pass(3000);
    assert_eq!((desk.master(), promoted(&desk)), (1, vec![]));
    assert_eq!(desk.entry().status, Status::Active);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let failovers = desk.of_kind(Kind::Failover);
    assert!(failovers.iter().any(|entry| entry.reason.contains("backup")), "{failovers:?}");
}

#[test]
fn a_failover_that_finds_no_data_left_says_that_it_was_undone_for_this_reason() {
    let mut desk = copied_by(&[2, 3], |_| {});
    desk.pass(3000);
    let HistoryEntry { outcome, reason, .. } = desk.of_kind(Kind::Failover)[0];
    assert_eq!(*outcome, Outcome::Undone);
    assert!(reason.ends_with("can be promoted is known to have more data now"), "{reason}");
}

#[test]
fn a_candidate_that_is_silent_is_awaited_only_for_a_moment() {
    let mut desk = copied_by(&[], |desk| desk.hang(2));
    assert!(promoted(&desk).is_empty());
    desk.pass(250);
    assert_eq!(promoted(&desk).first(), Some(&2));
}

#[test]
fn a_candidate_that_still_waits_for_its_copy_is_promoted_whatever_offset_it_reports() {
    let desk = copied_by(&[], |desk| desk.server(2).offset = 1);
    assert_eq!(promoted(&desk).first(), Some(&2));
}
