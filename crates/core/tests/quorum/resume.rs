//! How a new leader, or one that briefly lost the leadership, continues unfinished work.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::record::{GroupEntry, Kind, Saga};
use failover_core::view::StatusView;

use crate::desk::*;

#[test]
fn a_promotion_that_happened_already_is_recorded_and_not_sent_again() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(REPLICA, master(&[]));
    // The old master is back, but its successor is already a master, which decides the outcome.
    desk.servers.insert(MASTER, master(&[]));
    desk.succeed(record);
    desk.pass(5);
    assert_eq!(desk.promotions(), Vec::<u16>::new());
    assert_eq!((desk.view().master, desk.epoch()), (addr(REPLICA), 1));
    let steps: Vec<String> =
        desk.view().history[0].steps.iter().map(|step| step.name.clone()).collect();
    assert!(steps.contains(&"resumed_by".to_owned()), "{steps:?}");
}

#[test]
fn a_promotion_that_did_not_happen_is_sent_when_the_voters_still_agree() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.succeed(record);
    desk.pass(50);
    assert_eq!(desk.promotions(), Vec::<u16>::new(), "nobody else was heard by this leader");
    desk.testify("c", 2, desk.now, Some(Death::Refusing));
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1));
}

#[test]
fn a_promotion_that_was_not_recorded_is_completed_although_the_master_is_back() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.succeed(record);
    desk.testify("c", 2, desk.now, Some(Death::Refusing));
    let (_, _, _, id) = desk.commands.pop().expect("the candidate was read as a replica");
    desk.slow = true;
    desk.servers.insert(REPLICA, master(&[]));
    desk.command_done(id, REPLICA, Role::Master { replicas: Vec::new() });
    let (id, _) = desk.proposed.pop().expect("the new master is proposed");
    desk.slow = false;
    desk.servers.insert(MASTER, master(&[OTHER]));
    desk.handle(Event::NotCommitted { id, why: "the disk is full".to_owned() });
    desk.pass(1_000);
    assert_eq!((desk.view().master, desk.epoch()), (addr(REPLICA), 1));
}

#[test]
fn a_resumed_failover_takes_the_replica_that_is_most_advanced_now() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.ahead.insert(OTHER, 50);
    desk.pass(1);
    desk.succeed(record);
    for _ in 0..5 {
        desk.pass(10);
        desk.testify("c", 2, desk.now, Some(Death::Refusing));
    }
    assert_eq!(desk.promotions(), [OTHER]);
}

/// The decision to replace an unreachable master is committed 4 s late, and these servers have changed meanwhile.
/// `sights`: what node b reports with its vote after the commit.
fn committed_late(changed: &[(u16, Server)], sights: Vec<Sight>) -> Desk {
    commit_late(Desk::new(), changed, sights)
}

fn commit_late(mut desk: Desk, changed: &[(u16, Server)], sights: Vec<Sight>) -> Desk {
    desk.slow = true;
    desk.servers.insert(MASTER, Server::Unreachable);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
    }
    desk.pass(3_000);
    let vote = |_| {
        desk.testify("b", 1, desk.now, Some(Death::Unreachable));
        desk.pass(10);
        desk.proposed.pop()
    };
    let (id, changes) = (0..160).find_map(vote).expect("a decision");
    desk.servers.extend(changed.iter().cloned());
    desk.pass(4_000);
    desk.slow = false;
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.testify_with("b", 1, desk.now, Some(Death::Unreachable), sights);
    desk
}

#[test]
fn a_decision_is_undone_when_replicas_hear_from_the_unreachable_master_again() {
    let desk = committed_late(&[(REPLICA, replica(up())), (OTHER, replica(up()))], Vec::new());
    assert_eq!((desk.view().history[0].outcome, desk.promotions()), (Outcome::Undone, vec![]));
}

#[test]
fn a_decision_is_also_undone_if_the_master_hung_before_it_became_unreachable() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.pass(1_500);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    let desk = commit_late(desk, &[(REPLICA, replica(up())), (OTHER, replica(up()))], Vec::new());
    assert_eq!(desk.promotions(), [0; 0]);
    assert_eq!(desk.view().history[0].outcome, Outcome::Undone);
}

#[test]
fn a_link_to_another_replica_does_not_undo_a_decision() {
    let chained = Server::Is(Role::Replica { master: addr(REPLICA), link: up() });
    let desk = committed_late(&[(OTHER, chained)], Vec::new());
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1));
}

#[test]
fn a_restarted_node_undoes_its_decision_when_replicas_hear_from_the_unreachable_master() {
    let mut desk = Desk::new();
    desk.decided_elsewhere();
    desk.servers.insert(MASTER, Server::Unreachable);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(up()));
    }
    desk.restart_after(5_000);
    desk.pass(1_500);
    desk.testify("b", 2, desk.now, Some(Death::Unreachable));
    assert_eq!(desk.promotions(), [0; 0]);
    let reason = &desk.view().history[0].reason;
    assert!(reason.ends_with("receives data from it again"), "{reason}");
}

#[test]
fn the_write_gap_includes_the_time_in_which_the_node_restarted() {
    let mut desk = Desk::new();
    desk.decided_elsewhere();
    desk.restart_after(5_000);
    desk.pass(100);
    desk.testify("b", 2, desk.now, Some(Death::Refusing));
    let (_, _, _, id) = desk.commands.pop().expect("a promotion");
    desk.command_done(id, REPLICA, Role::Master { replicas: Vec::new() });
    assert_eq!(desk.view().history[0].write_gap_ms, Some(5_102.0));
}

#[test]
fn a_failover_whose_reason_is_gone_is_undone() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(MASTER, master(&[REPLICA, OTHER]));
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(up()));
    }
    desk.pass(1_000);
    desk.succeed(record);
    desk.pass(1_000);
    let last = desk.view().history[0].clone();
    assert_eq!((last.outcome, desk.promotions()), (Outcome::Undone, vec![]));
    assert_eq!((desk.view().master, desk.epoch()), (addr(MASTER), 1), "its epoch is used up");
}

/// The candidate was a replica at its last probe, but the command may still be waiting in its
/// socket.
#[test]
fn an_old_master_returning_as_a_replica_halts_a_resumed_failover() {
    let follows = Server::Is(Role::Replica { master: addr(OTHER), link: down() });
    for (is, outcome) in [(master(&[OTHER]), Outcome::Undone), (follows, Outcome::Failed)] {
        let mut desk = Desk::new();
        let record = desk.decided_elsewhere();
        desk.servers.insert(MASTER, is);
        desk.pass(1_000);
        desk.succeed(record);
        desk.pass(1_000);
        let view = desk.view();
        let failover = view.history.iter().find(|entry| entry.kind == Kind::Failover);
        let ended = failover.map(|failover| failover.outcome);
        assert_eq!((ended, desk.promotions()), (Some(outcome), vec![]));
        let is_halted = desk.view().status == StatusView::Halted;
        assert_eq!(is_halted, outcome == Outcome::Failed, "{:?}", desk.view().status);
    }
}

#[test]
fn a_follower_says_that_a_group_is_halted_and_not_that_another_node_acts() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(MASTER, Server::Is(Role::Replica { master: addr(OTHER), link: down() }));
    desk.pass(1_000);
    desk.succeed(record);
    desk.pass(1_000);
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.pass(1_000);
    let why = desk.view().diagnosis.not_acting_because.expect("nothing is done");
    assert!(why.starts_with("the group is halted"), "{why}");
}

/// A candidate that restarted is no master. One whose address went to another server may still run as one.
#[test]
fn a_candidate_whose_address_was_given_away_halts_a_resumed_failover() {
    for (history, follows, outcome) in
        [("h", MASTER, Outcome::Undone), ("foreign", 9, Outcome::Failed)]
    {
        let mut desk = Desk::new();
        let record = desk.decided_elsewhere();
        desk.handle(Event::Leadership(Leadership::None));
        let replica_of = |port| Server::Is(Role::Replica { master: addr(port), link: down() });
        desk.servers.extend([(MASTER, replica_of(OTHER)), (REPLICA, replica_of(follows))]);
        desk.restarted = Some(REPLICA);
        desk.of_history.insert(REPLICA, history.to_owned());
        desk.pass(2_000);
        desk.succeed(record);
        desk.pass(1_000);
        let view = desk.view();
        let failover = view.history.iter().find(|entry| entry.kind == Kind::Failover);
        assert_eq!(failover.map(|failover| failover.outcome), Some(outcome), "{failover:?}");
    }
}

#[test]
fn a_candidate_that_another_leader_may_have_promoted_and_that_is_silent_is_abandoned() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(REPLICA, Server::Silent);
    desk.succeed(record);
    for _ in 0..30 {
        desk.testify("b", 2, desk.now, Some(Death::Refusing));
        desk.pass(100);
    }
    assert_eq!((desk.promotions(), desk.epoch()), (vec![OTHER], 2));
    let record = desk.fleet.record();
    let known = &record.entry(&group()).expect("it is recorded").instances[&addr(REPLICA)];
    assert_eq!(known.abandoned, Some(1));
}

/// An old answer says that the server is a replica. The record must still note that it may become a
/// master.
#[test]
fn an_answer_from_before_does_not_prove_that_an_abandoned_promotion_did_not_happen() {
    let mut desk = Desk::new();
    let mut entry = GroupEntry::clone(desk.fleet.record().entry(&group()).expect("it is recorded"));
    entry.instances.get_mut(&addr(REPLICA)).expect("it is known").abandoned = Some(1);
    desk.servers.insert(REPLICA, Server::Silent);
    let change = Change {
        group: group(),
        expect: desk.fleet.record().revision(&group()),
        what: "its promotion was given up".to_owned(),
        entry: Some(entry.into()),
        history: None,
    };
    desk.handle(Event::Committed { id: None, changes: vec![change] });
    let abandoned = |desk: &Desk| {
        let record = desk.fleet.record();
        record.entry(&group()).expect("it is recorded").instances[&addr(REPLICA)].abandoned
    };
    desk.pass(100);
    assert_eq!(abandoned(&desk), Some(1), "nothing was heard of it since");
    desk.servers.insert(REPLICA, replica(up()));
    desk.pass(10_000);
    assert_eq!(abandoned(&desk), None, "it was read, and is a replica");
}

#[test]
fn a_decision_with_unknown_outcome_does_no_harm_when_it_is_committed_late() {
    let mut desk = Desk::new();
    desk.slow = true;
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (id, changes) = desk.proposed.pop().expect("it is proposed");
    desk.handle(Event::Unsettled { id: id.clone(), why: "the leader changed".to_owned() });
    assert_eq!(desk.promotions(), Vec::<u16>::new());
    desk.pass(1_500);
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (second, again) = desk.proposed.pop().expect("it is proposed again");
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.handle(Event::Committed { id: Some(second), changes: again });
    assert_eq!((desk.epoch(), desk.promotions()), (1, vec![REPLICA]));
}

#[test]
fn a_candidate_that_may_have_been_replaced_in_the_record_is_not_promoted() {
    for is_committed_late in [true, false] {
        let mut desk = Desk::new();
        desk.decided_elsewhere();
        let (.., id) = desk.commands.pop().expect("the first candidate is told");
        desk.slow = true;
        let result = CommandResult::Refused("not now".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
        let (id, next_candidate) = desk.proposed.pop().expect("the other replica is proposed");
        desk.handle(Event::Unsettled { id, why: "no agreement in time".to_owned() });
        desk.pass(1_500);
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        assert_eq!(desk.promotions(), Vec::<u16>::new(), "the record may name the other one");

        let (id, unchanged) = desk.proposed.pop().expect("a proposal settles it");
        if is_committed_late {
            desk.handle(Event::Committed { id: None, changes: next_candidate });
        }
        desk.handle(Event::Committed { id: Some(id), changes: unchanged });
        desk.pass(10);
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        assert_eq!(desk.promotions(), [if is_committed_late { OTHER } else { REPLICA }]);
    }
}

#[test]
fn a_request_with_unknown_outcome_is_answered_as_unknown() {
    let mut desk = Desk::new();
    desk.slow = true;
    desk.answers.clear();
    let request = Request::Remove(vec![group().to_string()]);
    desk.handle(Event::Request { id: 2, request });
    let (id, _) = desk.proposed.pop().expect("it is proposed");
    desk.handle(Event::Unsettled { id, why: "the leader changed".to_owned() });
    let [Answer::Refused { code: RefusalCode::UnknownOutcome, message }] = &desk.answers[..] else {
        panic!("another answer: {:?}", desk.answers);
    };
    assert!(message.contains("may still happen"), "{message}");
}

#[test]
fn a_restored_record_publishes_no_old_notices() {
    let mut desk = Desk::new();
    let record = desk.fleet.record().clone();
    let mut fleet = Fleet::new(node("b"), Policies::default());
    fleet.handle(desk.now, Event::Restored(record));
    let mut told = Vec::new();
    let mut probed = BTreeSet::new();
    while let Some(action) = fleet.poll() {
        if let Action::Publish(notice) = action {
            told.push(*notice);
        } else if let Action::Probe { addr, .. } = action {
            probed.insert(addr);
        } else {
            panic!("nothing else is to be done: {action:?}");
        }
    }
    let old = |notice: &&Notice| !matches!(notice.what, What::Diagnosed { .. });
    assert_eq!(told.iter().find(old), None);
    assert_eq!(probed.len(), 3, "every instance is watched");
    desk.drain();
}

#[test]
fn an_election_raises_no_alarm_and_a_lost_quorum_does() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::None));
    desk.pass(1_000);
    assert_eq!(desk.diagnosis(), "Healthy");
    desk.pass(1_500);
    assert_eq!(desk.diagnosis(), "QuorumLost");
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    assert_eq!(desk.diagnosis(), "Healthy");
}

#[test]
fn a_resumed_failover_does_not_halt_before_everyone_was_asked() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(REPLICA, Server::Silent);
    desk.servers.insert(MASTER, Server::Silent);
    // A node that has just started becomes the leader. It does not consider the master down yet.
    let policy = Policy { max_down_time: Duration::from_secs(3), ..Policy::default() };
    desk.fleet = Fleet::new(node("a"), Policies { default: policy, ..Policies::default() });
    desk.handle(Event::Voters(vec![node("a"), node("b"), node("c")]));
    desk.succeed(record);
    for _ in 0..80 {
        desk.testify("b", 2, desk.now, Some(Death::Unreachable));
        desk.pass(100);
    }
    assert_eq!((desk.promotions(), desk.epoch()), (vec![OTHER], 2), "{:?}", desk.view().status);
}

#[test]
fn a_failover_halts_if_its_candidate_restarted_and_the_old_master_is_a_replica() {
    let mut desk = Desk::new();
    // Another leader promoted the candidate, which has restarted since.
    let record = changed(desk.decided_elsewhere(), |saga| {
        saga.target_run_id = Some("gone".into());
    });
    desk.servers.insert(REPLICA, master(&[]));
    let role = Role::Replica { master: addr(REPLICA), link: down() };
    desk.servers.insert(MASTER, Server::Is(role));
    desk.pass(1_000);
    desk.succeed(record);
    desk.pass(5_000);
    let view = desk.view();
    assert_eq!((desk.promotions(), view.status), (vec![], StatusView::Halted), "a person decides");
    let reason = view.status_reason.expect("it says why");
    assert!(reason.contains("answers again, as a replica of 10.0.0.1:2"), "{reason}");
}

/// The name of the candidate is moved, or the candidate restarts. The old master is back as its replica.
fn put_other_process_at_candidate(desk: &mut Desk, is_moved: bool) {
    if is_moved {
        // The elected process runs on, and another leader may have promoted it.
        desk.leads_to.insert(REPLICA, OTHER);
    } else {
        desk.restarted = Some(REPLICA);
    }
    let role = Role::Replica { master: addr(REPLICA), link: down() };
    desk.servers.insert(MASTER, Server::Is(role));
}

#[test]
fn a_candidate_whose_name_leads_to_another_replica_is_not_taken_for_restarted() {
    for (is_moved, is_new_node) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut desk = Desk::new();
        let record = desk.decided_elsewhere();
        put_other_process_at_candidate(&mut desk, is_moved);
        if is_new_node {
            desk.restart_after(100);
        } else {
            desk.succeed(record);
        }
        desk.pass(5_000);
        let view = desk.view();
        let is_halted = view.status == StatusView::Halted;
        assert_eq!(is_halted, is_moved, "new node: {is_new_node}: {:?}", view.history);
    }
}

#[test]
fn a_new_node_waits_for_the_other_replica_before_it_takes_the_candidate_for_restarted() {
    for (is_moved, answers) in [(true, true), (false, true), (false, false)] {
        let mut desk = Desk::new();
        desk.decided_elsewhere();
        put_other_process_at_candidate(&mut desk, is_moved);
        let other = desk.servers.insert(OTHER, Server::Silent).expect("it runs");
        desk.restart_after(100);
        desk.pass(50);
        if answers {
            desk.servers.insert(OTHER, other);
        }
        desk.pass(5_000);
        let view = desk.view();
        let failover = view.history.iter().find(|entry| entry.kind == Kind::Failover);
        let expected = match is_moved {
            true => (StatusView::Halted, Some(Outcome::Failed)),
            false => (StatusView::Active, Some(Outcome::Undone)),
        };
        assert_eq!((view.status, failover.map(|entry| entry.outcome)), expected, "{answers}");
    }
}

#[test]
fn a_decision_that_the_voters_no_longer_support_is_undone() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.succeed(record);
    for _ in 0..20 {
        desk.testify("b", 2, desk.now, None);
        desk.testify("c", 2, desk.now, None);
        desk.pass(100);
    }
    let last = desk.view().history[0].clone();
    assert_eq!((last.outcome, desk.promotions()), (Outcome::Undone, vec![]), "{last:?}");
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    desk.testify("b", 2, desk.now, Some(Death::Refusing));
    assert_eq!((desk.epoch(), desk.promotions()), (2, vec![REPLICA]), "it is elected again");
}

/// The record as written by a node whose clock is hours ahead.
fn of_another_clock(record: Record) -> Record {
    changed(record, |saga| {
        saga.history.leader = node("b");
        saga.history.started_at = saga.history.started_at + Duration::from_secs(7_200);
    })
}

/// The record with `change` applied to the open saga.
fn changed(mut record: Record, change: impl FnOnce(&mut Saga)) -> Record {
    let mut entry = GroupEntry::clone(record.entry(&group()).expect("it is guarded"));
    change(entry.saga.as_mut().expect("it is open"));
    let change = Change {
        group: group(),
        expect: record.revision(&group()),
        what: String::new(),
        entry: Some(entry.into()),
        history: None,
    };
    record.apply(&[change]).expect("it fits");
    record
}

#[test]
fn a_failover_begun_by_another_leader_is_timed_by_this_nodes_clock() {
    let mut desk = Desk::new();
    let record = of_another_clock(desk.decided_elsewhere());
    desk.servers.insert(REPLICA, master(&[]));
    desk.pass(500);
    desk.succeed(record);
    desk.pass(5);
    let history = desk.view().history[0].clone();
    let gap = history.write_gap_ms.expect("it is promoted");
    assert!((1.0..1_000.0).contains(&gap), "{gap} ms");
    let resumed = history.steps.iter().find(|step| step.name == "resumed_by").expect("noted");
    assert!((1.0..1_000.0).contains(&resumed.at_ms), "{resumed:?}");
}

#[test]
fn no_server_is_demoted_until_the_recorded_master_answers_the_new_leader() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.servers.insert(REPLICA, master(&[]));
    desk.slow = true;
    desk.succeed(record);
    desk.pass(5);
    // The result is recorded, and the new master's host is lost together with the leader.
    let (id, changes) = desk.proposed.pop().expect("the result is proposed");
    desk.handle(Event::Leadership(Leadership::None));
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.servers.insert(REPLICA, Server::Silent);
    desk.servers.insert(MASTER, master(&[]));
    desk.pass(400);
    desk.commands.clear();
    desk.lead(3);
    desk.pass(400);
    assert_eq!(desk.view().master, addr(REPLICA));
    assert_eq!(desk.commands, [], "the old master has come back and keeps its data");
}

#[test]
fn a_node_that_was_far_behind_publishes_the_new_master() {
    let mut desk = Desk::new();
    let mut record = desk.fleet.record().clone();
    let mut entry = GroupEntry::clone(record.entry(&group()).expect("it is guarded"));
    (entry.master, entry.epoch) = (addr(OTHER), 1);
    let change = Change {
        group: group(),
        expect: record.revision(&group()),
        what: String::new(),
        entry: Some(entry.into()),
        history: None,
    };
    record.apply(&[change]).expect("it fits");
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.handle(Event::Restored(record));
    let changed =
        What::MasterChanged { old_master: addr(MASTER), new_master: addr(OTHER), epoch: 1 };
    assert!(desk.notices.iter().any(|notice| notice.what == changed), "{:?}", desk.notices);
}

#[test]
fn a_start_raises_no_alarm_before_a_leader_could_be_elected() {
    let mut desk = Desk::new();
    let record = desk.fleet.record().clone();
    desk.fleet = Fleet::new(node("a"), Policies::default());
    desk.notices.clear();
    desk.handle(Event::Restored(record));
    desk.pass(1_500);
    let lost = |notice: &Notice| notice.sentence.contains("QuorumLost");
    assert!(!desk.notices.iter().any(lost), "{:?}", desk.notices);
    desk.pass(1_000);
    assert!(desk.notices.iter().any(lost), "nobody leads");
}

#[test]
fn hook_deliveries_are_recorded_while_only_this_node_sees_the_master_dead() {
    let mut desk = Desk::with_hooks(&[HookEvent::Resumed]);
    desk.kill_master();
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 2, request: pause });
    desk.handle(Event::Request { id: 3, request: Request::Resume(group()) });
    let untold = |desk: &Desk| {
        let entry = desk.fleet.record().entry(&group()).expect("the group is guarded");
        entry.untold.iter().map(|news| news.number).collect::<Vec<_>>()
    };
    for _ in 0..20 {
        desk.pass(100);
        for other in ["b", "c"] {
            desk.testify(other, 1, desk.now, None);
        }
    }
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    assert_eq!(untold(&desk), [1]);
    desk.handle(Event::Told { group: group(), number: 1, hook: None });
    assert!(untold(&desk).is_empty());
}

/// The replicas may have copied another server while no node was leading.
#[test]
fn a_new_leader_reads_the_replicas_again_before_it_elects() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::None));
    desk.kill_master();
    desk.pass(250);
    desk.wiped = Some(REPLICA);
    desk.lead(2);
    desk.testify("b", 2, desk.now, Some(Death::Refusing));
    assert_eq!(desk.promotions(), [OTHER]);
}

#[test]
fn the_voters_get_time_to_answer_when_the_master_fails_again_after_the_decision() {
    let mut desk = Desk::new();
    let record = desk.decided_elsewhere();
    desk.succeed(record);
    desk.pass(500);
    // It answers without its role, and then falls silent.
    desk.servers.insert(MASTER, Server::Denies);
    desk.pass(2_000);
    desk.servers.insert(MASTER, Server::Silent);
    for _ in 0..300 {
        desk.pass(10);
        if desk.view().instances[0].state == State::Down {
            desk.testify("b", 2, desk.now, Some(Death::Hung));
            break;
        }
    }
    desk.pass(10);
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1));
}

#[test]
fn a_decision_is_undone_when_a_replica_that_only_another_node_reaches_hears_from_the_master() {
    let linked = sight(OTHER, Role::Replica { master: addr(MASTER), link: up() });
    let desk = committed_late(&[(OTHER, Server::Unreachable)], vec![linked]);
    assert_eq!(desk.promotions(), [0; 0]);
    assert_eq!(desk.view().history[0].outcome, Outcome::Undone);
}

#[test]
fn a_candidate_is_not_given_up_for_a_lease_that_ran_out_for_a_moment() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    for round in 1..5 {
        assert_eq!(desk.promotions(), vec![REPLICA; round]);
        let id = desk.commands.last().expect("a command").3;
        let result = CommandResult::NotSent("the lease ran out".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
        assert_eq!(desk.promotions(), vec![REPLICA; round], "not in a busy loop");
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        desk.pass(250);
    }
    assert_eq!(desk.epoch(), 1);
}

#[test]
fn a_repoint_that_was_not_sent_is_retried_without_a_busy_loop() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let promoted = facts(desk.now, REPLICA, Role::Master { replicas: Vec::new() });
    desk.servers.insert(REPLICA, master(&[]));
    let id = desk.commands.last().expect("a promotion").3;
    let result = CommandResult::Done { facts: Box::new(promoted), warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    for _ in 0..3 {
        let (port, _, _, id) = desk.commands.pop().expect("a command");
        assert_eq!(port, OTHER);
        desk.commands.clear();
        let result = CommandResult::NotSent("the lease ran out".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
        desk.pass(250);
    }
    assert_eq!(desk.commands.len(), 1, "it is sent again");
}
