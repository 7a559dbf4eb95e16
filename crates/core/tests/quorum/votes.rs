//! Which votes count, when a voter is asked again, and what a follower tells the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use super::desk::*;

#[test]
fn a_leader_alone_does_not_replace_a_master() {
    let mut desk = Desk::new();
    desk.kill_master();
    assert_eq!(desk.asked.iter().cloned().collect::<BTreeSet<_>>().len(), 2, "both are asked");
    desk.pass(900);
    assert_eq!(desk.diagnosis(), "MasterCrashed", "their answers may be on the way");
    desk.pass(300);
    assert_eq!((desk.epoch(), desk.promotions()), (0, vec![]));
    assert_eq!(desk.diagnosis(), "QuorumLost", "nobody else answers");
    let why = desk.view().diagnosis.not_acting_because.expect("it says why");
    assert!(why.contains("only 1 of 3 voters see it down and 2 are needed"), "{why}");
    desk.testify("c", 1, desk.now, None);
    desk.pass(100);
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert_eq!((desk.epoch(), desk.promotions()), (1, vec![REPLICA]));
}

#[test]
fn only_a_fresh_answer_of_a_voter_to_this_leadership_counts() {
    let mut desk = Desk::new();
    let before = desk.now;
    desk.kill_master();
    desk.testify("b", 1, before - Duration::from_millis(1), Some(Death::Refusing));
    desk.testify("b", 7, desk.now, Some(Death::Refusing));
    desk.testify("stranger", 1, desk.now, Some(Death::Refusing));
    desk.testify("b", 1, desk.now, None);
    assert_eq!(desk.epoch(), 0);
    desk.pass(3_000);
    // The vote was requested long ago. A node that was paused since then must not vote with its old
    // view.
    desk.testify("c", 1, desk.now - Duration::from_millis(1_001), Some(Death::Refusing));
    assert_eq!(desk.epoch(), 0);
    desk.testify("c", 1, desk.now, Some(Death::Refusing));
    assert_eq!(desk.epoch(), 1);
}

#[test]
fn a_voter_that_does_not_see_the_master_down_is_asked_again() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.testify("b", 1, desk.now, None);
    desk.testify("c", 1, desk.now, None);
    desk.asked.clear();
    desk.pass(20);
    assert!(desk.asked.contains(&node("b")) && desk.asked.contains(&node("c")));
    let asked = desk.asked.len();
    desk.pass(60_000);
    assert!(desk.asked.len() - asked < 1_000, "not a busy loop: {}", desk.asked.len());
}

#[test]
fn a_follower_hints_once_per_trouble_and_never_acts() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.kill_master();
    desk.pass(5_000);
    assert_eq!(desk.hinted, [node("b")]);
    assert_eq!((desk.epoch(), desk.commands.len()), (0, 0));
    let testimony = desk.fleet.testify(desk.now, &group()).expect("it guards the group");
    assert_eq!(testimony.dead, Some(Death::Refusing));
    desk.drain();
}

#[test]
fn a_follower_of_a_silent_master_hints_again_when_it_is_down() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.servers.insert(MASTER, Server::Silent);
    while desk.hinted.is_empty() {
        desk.pass(1);
    }
    assert!(desk.down_by_silence().is_none(), "it is only suspected");
    while desk.hinted.len() < 2 {
        assert!(desk.down_by_silence().is_none(), "the leader hears of it in the same moment");
        desk.pass(1);
    }
    assert_eq!(desk.down_by_silence(), Some(Death::Unreachable));
    desk.pass(5_000);
    assert_eq!(desk.hinted.len(), 2, "once each");
}

/// The voters that a hint makes the leader ask, when the master is silent, b has answered with `vote`, and c sees it up.
fn asked_after_hint(vote: Option<Death>) -> Vec<NodeId> {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    while desk.diagnosis() == "Healthy" {
        desk.pass(1);
    }
    desk.testify("b", 1, desk.now, vote);
    desk.testify("c", 1, desk.now, None);
    desk.asked.clear();
    desk.handle(Event::Hinted { group: group() });
    desk.asked
}

#[test]
fn after_a_hint_a_voter_that_saw_the_master_up_is_asked_at_once() {
    assert_eq!(asked_after_hint(None), [node("b"), node("c")], "and not when their turn comes");
}

#[test]
fn after_a_hint_a_voter_that_saw_the_master_down_is_not_asked_again() {
    assert_eq!(asked_after_hint(Some(Death::Unreachable)), [node("c")]);
}

#[test]
fn a_hint_does_not_turn_voters_that_see_the_master_up_into_silent_ones() {
    let mut desk = Desk::new();
    desk.kill_master();
    for _ in 0..20 {
        desk.pass(100);
        for voter in ["b", "c"] {
            desk.testify_with(
                voter,
                1,
                desk.now,
                None,
                vec![sight(MASTER, Role::Master { replicas: Vec::new() })],
            );
        }
    }
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    // The master is slow, so each of its answers to a follower is followed by another hint.
    desk.handle(Event::Hinted { group: group() });
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    let ages: Vec<u64> =
        desk.view().instances[0].views.iter().skip(1).map(|view| view.age_ms).collect();
    assert!(ages.len() == 2 && ages.iter().all(|ms| *ms < 1000), "{ages:?}");
    desk.pass(5000);
    assert_eq!(desk.diagnosis(), "QuorumLost");
}

#[test]
fn what_voters_saw_in_an_earlier_outage_is_not_shown_in_the_next() {
    let mut desk = Desk::new();
    let healthy = desk.servers[&MASTER].clone();
    // The replicas keep their links, so the master is not replaced.
    desk.servers.insert(MASTER, Server::Silent);
    desk.pass(5000);
    for voter in ["b", "c"] {
        let seen = sight(MASTER, Role::Master { replicas: Vec::new() });
        let down = Sight { state: State::Down, facts: None, ..seen };
        desk.testify_with(voter, 1, desk.now, Some(Death::Hung), vec![down]);
    }
    assert!(desk.view().quorum_sees_master_down());
    desk.servers.insert(MASTER, healthy);
    desk.pass(10_000);
    assert_eq!(desk.view().instances[0].views.len(), 1, "this node has seen it return");

    desk.servers.insert(MASTER, Server::Silent);
    desk.pass(5000);
    let view = desk.view();
    assert!(view.master_if_down().is_some() && !view.quorum_sees_master_down(), "{view:?}");
}

#[test]
fn a_follower_that_was_paused_does_not_vote_with_its_old_view() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.kill_master();
    // The process is stopped for 5 s, and the master came back meanwhile.
    desk.now = desk.now + Duration::from_secs(5);
    let testimony = desk.fleet.testify(desk.now, &group()).expect("it guards the group");
    assert_eq!(testimony.dead, None);
    desk.servers.insert(MASTER, master(&[]));
    desk.drain();
}

#[test]
fn votes_about_the_old_master_do_not_apply_to_its_successor() {
    let mut desk = Desk::new();
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
    }
    desk.servers.insert(MASTER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(3_500);
    let follows = || Role::Replica { master: addr(MASTER), link: down() };
    let sights = vec![sight(REPLICA, follows()), sight(OTHER, follows())];
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), sights);
    let id = desk.commands.last().expect("a command").3;
    let promoted = facts(desk.now, REPLICA, Role::Master { replicas: Vec::new() });
    let result = CommandResult::Done { facts: Box::new(promoted), warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    assert_eq!(desk.view().master, addr(REPLICA));
    desk.pass(100);
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1), "nobody called it dead");
}

#[test]
fn a_voter_that_lags_behind_the_record_does_not_vote_about_its_old_master() {
    let mut desk = Desk::new();
    desk.kill_master();
    let testimony =
        Testimony { master: addr(OTHER), dead: Some(Death::Refusing), sights: Vec::new() };
    let (token, asked_at) = (Token(1), desk.now);
    desk.handle(Event::Testified {
        node: node("b"),
        token,
        group: group(),
        asked_at,
        testimony: Box::new(testimony),
    });
    assert_eq!((desk.epoch(), desk.promotions()), (0, vec![]));
}

#[test]
fn a_master_that_restarted_empty_needs_a_quorum_too_and_followers_report_it() {
    let restarted = |desk: &mut Desk| {
        desk.emptied = true;
        for port in [REPLICA, OTHER] {
            desk.servers.insert(port, replica(down()));
        }
        desk.handle(Event::Ended { addr: addr(MASTER) });
        desk.pass(20);
    };
    let mut desk = Desk::new();
    restarted(&mut desk);
    assert_eq!(desk.commands, [], "one voter of three is not enough");
    assert_eq!(desk.diagnosis(), "MasterRestartedEmpty");
    desk.testify("b", 1, desk.now, Some(Death::Emptied));
    desk.pass(20);
    assert!(matches!(desk.commands[..], [(_, Command::Promote { .. }, _, _), ..]));

    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    restarted(&mut desk);
    let testimony = desk.fleet.testify(desk.now, &group()).expect("it guards the group");
    assert_eq!(testimony.dead, Some(Death::Emptied));
    desk.drain();
    desk.pass(5_000);
    assert_eq!(desk.hinted, [node("b")], "the leader may have asked a moment too early");
}

#[test]
fn a_vote_that_is_half_a_second_old_is_asked_for_again_before_anybody_is_promoted() {
    let mut desk = Desk::new();
    // At first no replica can take over. The votes from that time only explain the state, and cause
    // no action.
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
    }
    desk.servers.insert(MASTER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(3_500);
    for voter in ["b", "c"] {
        desk.testify(voter, 1, desk.now, Some(Death::Refusing));
    }
    // The master returns, but this node cannot reach it. A replica that could take over is found.
    desk.asked.clear();
    desk.pass(500);
    desk.servers.insert(REPLICA, replica(down()));
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    desk.pass(100);
    assert_eq!((desk.epoch(), desk.promotions()), (0, vec![]), "the votes are old");
    assert!(desk.asked.contains(&node("b")) && desk.asked.contains(&node("c")));
    assert!(desk.asked.len() <= 10, "no busy loop: {:?}", desk.asked);
    for voter in ["b", "c"] {
        desk.testify(voter, 1, desk.now, None);
    }
    desk.pass(100);
    assert_eq!((desk.epoch(), desk.promotions()), (0, vec![]), "they see it");
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(10);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_decision_whose_master_is_neither_dead_nor_back_causes_no_busy_loop() {
    let mut desk = Desk::new();
    desk.slow = true;
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (id, changes) = desk.proposed.pop().expect("a decision");
    // The decision is committed late, when no node reports the master as down any more.
    desk.slow = false;
    desk.pass(300);
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.testify("b", 1, desk.now, None);
    desk.testify("c", 1, desk.now, None);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    desk.pass(900);
    assert!(desk.promotions().is_empty());
}

#[test]
fn voters_that_are_asked_again_after_a_slow_decision_get_time_to_answer() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.slow = true;
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(1_200);
    let (id, changes) = desk.proposed.remove(0);
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.pass(900);
    assert_eq!((desk.epoch(), desk.promotions()), (1, vec![]), "the vote is too old");
    assert_eq!(desk.diagnosis(), "MasterCrashed");
    desk.pass(300);
    assert_eq!(desk.diagnosis(), "QuorumLost");
}
