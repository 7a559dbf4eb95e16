//! Several voters, at the level of the fleet: which votes count, and how a new leader continues.

mod abandoned;
mod desk;
mod latency;
mod overload;
mod relayed;
mod requested;
mod resume;
mod rush;
mod slow;
mod storm;
#[path = "../common/timers.rs"]
mod timers;
mod unreached;

use std::collections::BTreeSet;
use std::time::Duration;

use desk::*;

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
fn the_diagnosis_stays_the_same_while_a_dead_master_cannot_be_replaced() {
    let mut desk = Desk::new();
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(Link::Down { since_secs: None }));
    }
    desk.kill_master_alone();
    for round in 0..1_000 {
        let asked_at = desk.now;
        desk.pass(10);
        for voter in std::mem::take(&mut desk.asked) {
            desk.testify(&voter.to_string(), 1, asked_at, Some(Death::Refusing));
        }
        if round == 50 {
            desk.notices.clear();
        }
    }
    let lines: Vec<&str> = desk.notices.iter().map(|notice| notice.sentence.as_str()).collect();
    assert_eq!((desk.diagnosis(), lines), ("NoEligibleReplica", vec![]));
}

#[test]
fn a_late_answer_of_the_master_does_not_end_a_problem() {
    let mut desk = Desk::new();
    let serves = desk.servers.insert(MASTER, Server::Denies).expect("it is there");
    desk.pass(3_000);
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(700);
    assert_eq!(desk.diagnosis(), "AuthenticationFailed");
    desk.servers.insert(MASTER, serves);
    desk.pass(3_000);
    assert_eq!(desk.diagnosis(), "Healthy");
}

/// etcd and ZooKeeper provide a leader even when most nodes are stopped.
#[test]
fn nodes_that_are_missing_are_named_before_a_master_dies() {
    let mut desk = Desk::new();
    desk.pass(3_000);
    let before = desk.diagnosis();
    assert_ne!(before, "QuorumLost");
    desk.handle(Event::Absent(vec![node("b")]));
    assert_eq!(desk.diagnosis(), before, "two of three are enough");
    desk.handle(Event::Absent(vec![node("b"), node("c")]));
    assert_eq!(desk.diagnosis(), "QuorumLost");
    let why = desk.view().diagnosis.reason;
    assert!(
        why.contains("running and reachable (1 of 3)") && why.contains("start b and c"),
        "{why}"
    );
    desk.handle(Event::Absent(vec![]));
    assert_eq!(desk.diagnosis(), before);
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

#[test]
fn after_a_hint_a_voter_that_saw_the_master_up_is_asked_at_once() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    while desk.diagnosis() == "Healthy" {
        desk.pass(1);
    }
    for voter in ["b", "c"] {
        desk.testify(voter, 1, desk.now, None);
    }
    desk.asked.clear();
    desk.handle(Event::Hinted { group: group() });
    assert_eq!(desk.asked, [node("b"), node("c")], "and not when their turn comes");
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
fn a_candidate_that_only_another_node_reaches_is_commanded_through_it() {
    let mut desk = Desk::new();
    desk.servers.insert(REPLICA, Server::Silent);
    desk.servers.insert(OTHER, Server::Silent);
    desk.servers.insert(MASTER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(1_500);
    let role = Role::Replica { master: addr(MASTER), link: down() };
    let reached = sight(OTHER, role);
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), vec![reached]);
    let (port, command, via, id) = desk.commands.last().expect("a command").clone();
    assert_eq!((port, via), (OTHER, Some(node("b"))));
    assert!(matches!(command, Command::Promote { .. }));
    let promoted = facts(desk.now, OTHER, Role::Master { replicas: Vec::new() });
    let result = CommandResult::Done { facts: Box::new(promoted), warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    assert_eq!(desk.view().master, addr(OTHER));

    // The old master returns as a master, and the leader still cannot reach the new master.
    desk.commands.clear();
    desk.servers.insert(MASTER, master(&[]));
    for _ in 0..50 {
        desk.pass(100);
        let sights = vec![sight(OTHER, Role::Master { replicas: Vec::new() })];
        desk.testify_with("b", 1, desk.now, None, sights);
    }
    let told = desk.commands.iter().find(|(port, ..)| *port == MASTER);
    let follow = |command: &Command| matches!(command, Command::Follow { master, .. } if *master == addr(OTHER));
    assert!(told.is_some_and(|(_, command, ..)| follow(command)), "{:?}", desk.view().diagnosis);
}

#[test]
fn a_candidate_that_lets_only_another_node_in_is_commanded_through_it() {
    let mut desk = Desk::new();
    desk.servers.insert(REPLICA, Server::Denies);
    desk.servers.insert(OTHER, Server::Denies);
    desk.pass(3_500);
    desk.kill_master_alone();
    assert!(desk.promotions().is_empty());
    let reached = vec![sight(OTHER, Role::Replica { master: addr(MASTER), link: down() })];
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), reached);
    let (port, command, via, _) = desk.commands.last().expect("a command").clone();
    assert_eq!((port, via), (OTHER, Some(node("b"))));
    assert!(matches!(command, Command::Promote { .. }));
}

#[test]
fn a_replica_that_only_another_node_reaches_can_replace_a_master_that_restarted_empty() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Silent);
    desk.pass(3_500);
    desk.emptied = true;
    desk.servers.insert(REPLICA, replica(down()));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(20);
    let mut ahead = sight(OTHER, Role::Replica { master: addr(MASTER), link: down() });
    ahead.facts.as_mut().expect("it was read").0.offset += 1_000;
    desk.testify_with("b", 1, desk.now, Some(Death::Emptied), vec![ahead]);
    desk.pass(20);
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
}

#[test]
fn another_nodes_reading_from_before_the_masters_death_must_be_refreshed() {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Silent);
    desk.pass(3_500);
    desk.servers.insert(MASTER, Server::Refuses);
    desk.servers.insert(REPLICA, replica(down()));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    let reached = |age_us: u64| {
        let role = Role::Replica { master: addr(MASTER), link: down() };
        let mut sight = sight(OTHER, role);
        if let Some((facts, age)) = &mut sight.facts {
            facts.offset += 1_000;
            *age = age_us;
        }
        vec![sight]
    };
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), reached(900_000));
    desk.pass(20);
    assert!(desk.promotions().is_empty(), "the one that is ahead was read before the death");
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), reached(0));
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
}

#[test]
fn another_nodes_reading_from_before_a_candidate_was_lost_must_be_refreshed() {
    let mut desk = Desk::new();
    desk.kill_master();
    desk.servers.insert(REPLICA, Server::Refuses);
    desk.servers.insert(OTHER, Server::Refuses);
    let asked_at = desk.now;
    desk.pass(20);
    for port in [REPLICA, OTHER] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(20);
    let reached = || vec![sight(OTHER, Role::Replica { master: addr(MASTER), link: down() })];
    desk.testify_with("b", 1, asked_at, Some(Death::Refusing), reached());
    desk.pass(20);
    assert!(desk.promotions().is_empty(), "it died after it was read there");
    desk.testify_with("b", 1, desk.now, Some(Death::Refusing), reached());
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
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
fn a_replica_that_only_another_node_reaches_can_veto() {
    let mut desk = Desk::new();
    for port in [MASTER, REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
    }
    desk.pass(5_000);
    // No node reaches the master, and this node does not reach the replicas. They keep following
    // the master.
    for _ in 0..600 {
        let follows = || Role::Replica { master: addr(MASTER), link: up() };
        let sights = vec![sight(REPLICA, follows()), sight(OTHER, follows())];
        desk.testify_with("b", 1, desk.now, Some(Death::Unreachable), sights);
        desk.pass(100);
    }
    assert_eq!((desk.epoch(), desk.promotions()), (0, vec![]));
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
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
}

#[test]
fn a_wiped_replica_does_not_outrank_one_with_data_when_an_empty_master_dies() {
    let mut desk = Desk::new();
    desk.emptied = true;
    desk.wiped = Some(OTHER);
    desk.servers.insert(REPLICA, replica(down()));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(1_000);
    assert_eq!((desk.diagnosis(), desk.commands.len()), ("MasterRestartedEmpty", 0));
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(20);
    assert_eq!(desk.promotions(), [REPLICA]);
    let saga = desk.view().history[0].clone();
    assert_eq!(saga.bytes_possibly_lost, None, "it cannot be known");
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

#[test]
fn a_switchover_request_that_waits_for_silent_replicas_causes_no_busy_loop() {
    let mut desk = Desk::new();
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
    }
    desk.kill_master_alone();
    desk.pass(100);
    let (group, to, timeout) = (group(), None, Duration::from_secs(2));
    let request = Request::Switchover { group, to, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 7, request });
    desk.pass(500);
    assert!(matches!(desk.answers.last(), Some(Answer::Refused { .. })), "{:?}", desk.answers);
}

#[test]
fn a_master_that_lost_its_data_is_replaced_despite_brief_replica_disconnects() {
    let mut desk = Desk::new();
    (desk.emptied, desk.keys_left) = (true, 4);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
    }
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(500);
    assert_eq!(desk.diagnosis(), "MasterRestartedEmpty", "the voters are waited for");
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(300);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(500);
    desk.testify("b", 1, desk.now, Some(Death::Emptied));
    desk.pass(20);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_is_cut_off_learns_the_masters_new_history_from_the_replicas() {
    // The master restarted while this node could not reach it. One replica reconnected to it; the
    // other is cut off too.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.servers.insert(REPLICA, replica(Link::Up { last_io_secs: 60 }));
    desk.of_history = BTreeMap::from([(OTHER, "of its new process".to_owned())]);
    for _ in 0..20 {
        desk.testify("b", 1, desk.now, None);
        desk.testify("c", 1, desk.now, None);
        desk.pass(500);
    }
    assert!(desk.promotions().is_empty(), "the others see it");
    let record = desk.fleet.record().clone();
    let lineage = &record.entry(&group()).expect("it is guarded").lineage;
    assert_eq!(lineage.first().map(|id| &*id.0), Some("of its new process"));
    // Now the master dies, and the link of its last connected replica goes down.
    desk.servers.insert(OTHER, replica(down()));
    for _ in 0..10 {
        desk.testify("b", 1, desk.now, Some(Death::Refusing));
        desk.testify("c", 1, desk.now, Some(Death::Refusing));
        desk.pass(1_500);
    }
    assert_eq!(desk.promotions().first(), Some(&OTHER), "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_is_cut_off_from_the_master_stops_the_writes_on_a_second_ledisdb_master() {
    let mut desk = Desk::of(Flavor::Ledisdb, &[]);
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    desk.pass(3_000);
    desk.servers.insert(OTHER, master(&[]));
    desk.pass(1_000);
    assert_eq!(desk.commands, [], "no node has confirmed that the recorded master is one");
    let role = Role::Master { replicas: vec![addr(REPLICA)] };
    let facts = Some((Box::new(desk.facts(MASTER, role.clone())), 0));
    desk.testify_with("b", 1, desk.now, None, vec![Sight { facts, ..sight(MASTER, role) }]);
    let told: Vec<_> = desk.commands.iter().map(|(port, command, ..)| (*port, command)).collect();
    assert_eq!(told, [(OTHER, &Command::Part)]);
}

#[test]
fn a_history_that_began_after_the_master_was_read_is_the_newest_also_before_it_falls_silent() {
    // The master restarted, began a new history when its first replica connected, and dies before
    // the next probe.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.of_history = BTreeMap::from([(REPLICA, "of its new process".to_owned())]);
    desk.ahead = BTreeMap::from([(OTHER, 1_000)]);
    desk.pass(10);
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_is_cut_off_does_not_record_another_masters_history() {
    // The master was made a replica while this node could not reach it, and forwards the stream
    // that it receives.
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.servers.insert(REPLICA, master(&[MASTER]));
    let own = || "its own".to_owned();
    desk.of_history = BTreeMap::from([(REPLICA, own()), (OTHER, own())]);
    for _ in 0..20 {
        desk.testify("b", 1, desk.now, None);
        desk.testify("c", 1, desk.now, None);
        desk.pass(500);
    }
    let record = desk.fleet.record().clone();
    let lineage = &record.entry(&group()).expect("it is guarded").lineage;
    assert_eq!(lineage.iter().map(|id| &*id.0).collect::<Vec<_>>(), ["h"]);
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
fn a_replica_that_was_asked_a_moment_ago_is_waited_for_when_a_silent_master_begins_to_refuse() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(3_000);
    desk.servers.insert(OTHER, Server::Silent);
    desk.pass(300);
    desk.servers.insert(MASTER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(50);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(170);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_leader_that_alone_cannot_reach_the_master_leaves_the_links_of_the_replicas_alone() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    for _ in 0..90 {
        desk.pass(100);
        desk.testify("b", 1, desk.now, None);
    }
    assert_eq!((desk.diagnosis(), &desk.commands), ("MasterUnreachableFromHere", &vec![]));
}

/// The host of an idle master disappears silently. Its replicas would report their links as up for
/// a minute.
#[test]
fn replicas_of_an_unreachable_master_reconnect_before_their_links_count() {
    for lives in [false, true] {
        let mut desk = Desk::new();
        desk.servers.insert(MASTER, Server::Unreachable);
        desk.handle(Event::Ended { addr: addr(MASTER) });
        let mut relinked = Vec::new();
        for _ in 0..90 {
            desk.pass(100);
            desk.testify("b", 1, desk.now, Some(Death::Unreachable));
            for (port, command, _, id) in std::mem::take(&mut desk.commands) {
                if command != Command::Relink {
                    desk.commands.push((port, command, None, id));
                    continue;
                }
                assert!(!relinked.contains(&port), "once is enough");
                relinked.push(port);
                let link = if lives { up() } else { down() };
                desk.servers.insert(port, replica(link));
                let role = Role::Replica { master: addr(MASTER), link: down() };
                let facts = Box::new(facts(desk.now, port, role));
                let result = CommandResult::Done { facts, warnings: Vec::new() };
                desk.handle(Event::Commanded { group: group(), id, result });
            }
            if !desk.promotions().is_empty() {
                break;
            }
        }
        relinked.sort_unstable();
        assert_eq!(relinked, [REPLICA, OTHER], "{}", desk.view().diagnosis.reason);
        assert_eq!(desk.promotions().is_empty(), lives, "{}", desk.view().diagnosis.reason);
    }
}

#[test]
fn replicas_are_read_again_when_an_unreachable_master_turns_out_to_hang() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(1_750);
    assert_eq!(desk.diagnosis(), "MasterUnreachableFromHere");
    // The replicas now receive what they missed while their path was cut too.
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(OTHER, Server::Silent);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    desk.pass(201);
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(50);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(200);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_replica_that_copied_from_a_hung_master_is_read_again_after_the_votes() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.servers.insert(REPLICA, replica(down()));
    desk.servers.insert(OTHER, replica(Link::Syncing));
    desk.pass(1_950);
    assert!(desk.promotions().is_empty());
    desk.servers.insert(OTHER, Server::Silent);
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(20);
    assert!(desk.promotions().is_empty(), "the other one may have more");
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(400);
    assert_eq!(desk.promotions(), [REPLICA], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_replica_that_was_copying_when_the_master_died_is_read_again() {
    let mut desk = Desk::new();
    desk.ahead = BTreeMap::from([(OTHER, 50)]);
    desk.servers.insert(OTHER, replica(Link::Syncing));
    desk.kill_master_alone();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert!(desk.promotions().is_empty(), "the link of the other one is up still");
    // Its full sync ends when the master dies, and it still has its previous data.
    desk.servers.insert(OTHER, replica(down()));
    desk.servers.insert(REPLICA, replica(down()));
    desk.pass(50);
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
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
fn a_replica_read_half_a_second_ago_is_read_again_before_its_promotion() {
    let mut desk = Desk::new();
    desk.kill_master();
    // The replica is wiped: it follows another old master, which returned empty.
    desk.wiped = Some(REPLICA);
    desk.pass(600);
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    desk.pass(5);
    assert_eq!(desk.promotions(), [OTHER], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_quorum_above_the_number_of_voters_is_reported_while_the_master_lives() {
    let mut desk = Desk::new();
    let default = Policy { quorum: 3, ..Policy::default() };
    desk.handle(Event::Configured(Box::new(Policies { default, ..Policies::default() })));
    assert_eq!(desk.diagnosis(), "Healthy");
    desk.handle(Event::Voters(vec![node("a"), node("b")]));
    assert_eq!(desk.diagnosis(), "QuorumLost");
    assert!(desk.view().diagnosis.reason.starts_with("quorum is 3, but the cluster has 2 voters"));
}

#[test]
fn the_name_of_a_restarted_master_is_kept_until_its_replicas_had_time_to_reconnect() {
    let mut desk = Desk::new();
    let name = Addr::new("db", MASTER).expect("an address");
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Is(Role::Replica { master: name.clone(), link: up() }));
    }
    desk.pass(10_000);
    let is_known = |desk: &Desk| {
        let entry = desk.fleet.record().entry(&group()).expect("the group is guarded");
        entry.instances[&addr(MASTER)].names.contains(&name)
    };
    assert!(is_known(&desk));
    // The replicas have not noticed yet that their links ended with the old process.
    desk.restarted = Some(MASTER);
    desk.servers.insert(MASTER, master(&[]));
    desk.pass(2_000);
    assert!(is_known(&desk));
    desk.pass(5_000);
    assert!(!is_known(&desk), "their links lead to another server");
}

#[test]
fn a_second_master_that_restarts_during_its_demotion_is_told_again_at_once() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, master(&[REPLICA]));
    desk.servers.insert(OTHER, master(&[]));
    for restarted in [Some(OTHER), None, Some(OTHER), None] {
        desk.restarted = restarted;
        desk.handle(Event::Ended { addr: addr(OTHER) });
        desk.pass(50);
        let Some((OTHER, Command::Follow { .. }, _, id)) = desk.commands.pop() else {
            panic!("it is not told to follow: {:?}", desk.view().diagnosis);
        };
        let result = CommandResult::Unknown("the connection ended".to_owned());
        desk.handle(Event::Commanded { group: group(), id, result });
    }
}

#[test]
fn a_report_of_another_node_gives_no_all_clear_for_replicas_that_are_down_here() {
    let mut desk = Desk::new();
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Unreachable);
    }
    desk.pass(5_000);
    assert_eq!(desk.diagnosis(), "NoEligibleReplica");
    let reached = sight(OTHER, Role::Replica { master: addr(MASTER), link: up() });
    desk.testify_with("b", 1, desk.now, None, vec![reached]);
    assert_eq!(desk.diagnosis(), "NoEligibleReplica");
}

/// Its keys were counted at another moment, for example just before clients flushed the master.
#[test]
fn a_replica_that_copies_the_restarted_master_has_nothing_that_the_master_lacks() {
    let mut desk = Desk::new();
    desk.emptied = true;
    desk.of_history.extend([REPLICA, OTHER].map(|port| (port, "new".to_owned())));
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(3_000);
    assert_eq!(desk.diagnosis(), "Healthy");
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

#[test]
fn a_promotion_that_is_not_recorded_yet_is_no_lack_of_candidates() {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, replica(down())), (OTHER, Server::Refuses)]);
    desk.kill_master_alone();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    assert_eq!(desk.promotions(), [REPLICA]);
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.servers.insert(REPLICA, master(&[]));
    desk.of_history.insert(REPLICA, "promoted".to_owned());
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    assert_eq!(desk.diagnosis(), "MasterCrashed");
    desk.restarted = Some(REPLICA);
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    assert_eq!(desk.diagnosis(), "NoEligibleReplica", "another process was not promoted");
}
