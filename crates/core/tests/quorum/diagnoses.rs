//! What a node says of a group while the nodes see different things.

use super::desk::*;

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

#[test]
fn a_master_is_not_said_to_accept_connections_and_to_be_unreachable_at_once() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(2_000);
    desk.servers.insert(MASTER, Server::Silent);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    desk.pass(2_000);
    let why = desk.view().diagnosis.reason;
    assert!(why.contains("it accepts connections") && !why.contains("(no answer)"), "{why}");

    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(2_000);
    let why = desk.view().diagnosis.reason;
    assert!(why.contains("is unreachable now (no answer)") && !why.contains("accepts"), "{why}");
}
#[test]
fn a_failover_to_the_last_server_gives_no_all_clear() {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, replica(down())), (OTHER, Server::Refuses)]);
    desk.pass(3_000);
    desk.kill_master_alone();
    desk.notices.clear();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (_, _, _, id) = desk.commands.pop().expect("the candidate is promoted");
    desk.servers.insert(REPLICA, master(&[]));
    desk.command_done(id, REPLICA, Role::Master { replicas: Vec::new() });
    desk.pass(1_000);
    assert_eq!((desk.view().master, desk.diagnosis()), (addr(REPLICA), "NoEligibleReplica"));
    let mut lines = desk.notices.iter().map(|notice| notice.sentence.as_str());
    assert_eq!(lines.find(|line| line.starts_with("Healthy")), None);
}
