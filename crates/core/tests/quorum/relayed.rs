//! A candidate that only node b reaches is treated like one that the leader reaches.

use failover_core::event::Replacement;
use failover_core::view::StatusView;

use crate::desk::*;

/// The leader does not reach `REPLICA`, and no node reaches `OTHER`.
fn with_one_candidate() -> Desk {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, Server::Unreachable), (OTHER, Server::Refuses)]);
    desk.pass(5_000);
    desk
}

/// The same, when the master has died and the promotion is sent.
fn while_it_is_promoted() -> Desk {
    let mut desk = with_one_candidate();
    desk.kill_master_alone();
    pass_with_reports(&mut desk, 50, &orphan());
    assert_eq!(desk.promotions(), [REPLICA]);
    desk
}

fn orphan() -> Sight {
    sight(REPLICA, Role::Replica { master: addr(MASTER), link: down() })
}

fn orphan_with(change: impl FnOnce(&mut Facts)) -> Sight {
    let mut seen = orphan();
    change(&mut seen.facts.as_mut().expect("it was read").0);
    seen
}

fn promoted() -> Sight {
    orphan_with(|facts| {
        facts.role = Role::Master { replicas: Vec::new() };
        facts.second_replication_id = facts.replication_id.replace(ReplicationId("new".into()));
        facts.second_offset = Some(facts.offset);
    })
}

/// Time passes, and node b answers each question with this sight.
fn pass_with_reports(desk: &mut Desk, ms: u64, seen: &Sight) {
    let dead = (desk.servers[&MASTER] == Server::Refuses).then_some(Death::Refusing);
    for _ in 0..ms {
        desk.pass(1);
        if std::mem::take(&mut desk.asked).contains(&node("b")) {
            desk.testify_with("b", 1, desk.now, dead, vec![seen.clone()]);
        }
    }
}

fn end_commands(desk: &mut Desk, result: &CommandResult) {
    for (.., id) in std::mem::take(&mut desk.commands) {
        desk.handle(Event::Commanded { group: group(), id, result: result.clone() });
    }
}

#[test]
fn one_that_refuses_its_promotion_is_tried_again_after_growing_pauses() {
    let attempts = [Server::Unreachable, replica(down())].map(|for_the_leader| {
        let mut desk = with_one_candidate();
        desk.servers.insert(REPLICA, for_the_leader);
        desk.pass(2_000);
        desk.kill_master_alone();
        for _ in 0..2_000 {
            pass_with_reports(&mut desk, 10, &orphan());
            end_commands(&mut desk, &CommandResult::Refused("NOPERM".to_owned()));
        }
        desk.epoch()
    });
    assert!(attempts[0] == attempts[1] && attempts[0] > 1, "{attempts:?}");
}

#[test]
fn the_only_one_is_awaited_while_it_is_slow() {
    let mut desk = while_it_is_promoted();
    end_commands(&mut desk, &CommandResult::Unknown("no reply".to_owned()));
    let slow = Sight { how: How::Silent, facts: None, ..orphan() };
    pass_with_reports(&mut desk, 2_500, &slow);
    assert_eq!(desk.view().status, StatusView::FailingOver);
    pass_with_reports(&mut desk, 600, &promoted());
    assert_eq!((desk.view().master, desk.epoch()), (addr(REPLICA), 1));
}

#[test]
fn one_that_obeys_late_and_is_lost_before_its_keys_are_counted_keeps_no_timer_busy() {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, replica(down())), (OTHER, Server::Refuses)]);
    desk.kill_master_alone();
    pass_with_reports(&mut desk, 900, &orphan());
    let [(REPLICA, Command::Promote { .. }, _, id)] = desk.commands[..] else { panic!("one") };
    desk.servers.insert(REPLICA, Server::Silent);
    let (facts, _) = promoted().facts.expect("it was read");
    let facts = Box::new(Facts { asked_at: desk.now, keys: None, ..*facts });
    let result = CommandResult::Done { facts, warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    // The wait for the count outlasts the deadline of the promotion.
    assert_eq!(desk.view().master, addr(MASTER));
    desk.pass(300);
    assert_eq!((desk.view().master, desk.epoch()), (addr(REPLICA), 1));
}

#[test]
fn one_that_obeys_an_abandoned_promotion_is_demoted() {
    let mut desk = while_it_is_promoted();
    end_commands(&mut desk, &CommandResult::Unknown("no reply".to_owned()));
    desk.servers.insert(MASTER, master(&[]));
    let lost = Sight { state: State::Down, how: How::Silent, facts: None, ..orphan() };
    pass_with_reports(&mut desk, 5_000, &lost);
    assert_eq!((desk.view().status, desk.view().master), (StatusView::Active, addr(MASTER)));
    desk.handle(Event::Hinted { group: group() });
    pass_with_reports(&mut desk, 500, &promoted());
    let is_demoted = matches!(desk.commands[..], [(REPLICA, Command::Follow { .. }, Some(_), _)]);
    assert!(is_demoted, "{:?}", desk.commands);
}

/// The master has died, and the failover waits for the vote of node c.
fn waiting_for_a_vote(seen: &Sight) -> Desk {
    let mut desk = Desk::with(Policy { quorum: 3, ..Policy::default() }, Flavor::Redis, &[]);
    desk.servers.insert(REPLICA, Server::Unreachable);
    desk.pass(10_000);
    desk.servers.insert(OTHER, replica(down()));
    desk.kill_master_alone();
    pass_with_reports(&mut desk, 30_100, seen);
    desk
}

/// The plan of a failover on request.
fn dry_run(seen: &Sight, to: Option<u16>, force: bool) -> Replacement {
    let mut desk = waiting_for_a_vote(seen);
    let (to, by) = (to.map(addr), None);
    let request = Request::Failover { group: group(), to, force, dry_run: true, by };
    desk.handle(Event::Request { id: 2, request });
    pass_with_reports(&mut desk, 500, seen);
    match desk.answers.pop() {
        Some(Answer::Replaced(plan)) => *plan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failover_on_request_chooses_it_if_it_is_the_most_advanced() {
    let ahead = orphan_with(|facts| facts.offset += 50);
    assert_eq!(dry_run(&ahead, None, false).new_master, addr(REPLICA));
}

#[test]
fn a_failover_can_be_forced_to_it_and_says_what_it_lacks() {
    let unfit = orphan_with(|facts| (facts.priority, facts.offset) = (0, 40));
    assert_eq!(dry_run(&unfit, Some(REPLICA), true).bytes_possibly_lost, Some(60));
}

#[test]
fn the_plan_of_a_failover_does_not_promise_to_repoint_it() {
    let plan = dry_run(&orphan(), Some(OTHER), false).plan.join("; ");
    assert!(plan.contains("10.0.0.1:2 does not answer, and follows"), "{plan}");
}

#[test]
fn while_it_hears_the_master_the_other_replicas_are_still_asked_in_time_for_an_election() {
    for ms in (5_000..6_000).step_by(50) {
        let mut desk = Desk::new();
        desk.servers.extend([(MASTER, Server::Unreachable), (REPLICA, Server::Unreachable)]);
        desk.ahead.insert(OTHER, 50);
        let linked = sight(REPLICA, Role::Replica { master: addr(MASTER), link: up() });
        pass_with_reports(&mut desk, ms, &linked);
        desk.servers.insert(OTHER, replica(down()));
        for _ in 0..200 {
            desk.testify_with("b", 1, desk.now, Some(Death::Refusing), vec![orphan()]);
            desk.pass(5);
        }
        assert_eq!(desk.promotions(), [OTHER], "the master died after {ms} ms");
    }
}

#[test]
fn it_is_elected_although_the_leader_has_not_noticed_yet_that_it_lost_the_path() {
    for ms in (0..3_500).step_by(250) {
        let mut desk = Desk::with(Policy::default(), Flavor::Redis, &[]);
        desk.servers.insert(REPLICA, Server::Silent);
        desk.pass(ms);
        desk.servers.insert(OTHER, replica(down()));
        desk.kill_master_alone();
        // A node votes before its own probes of the replicas are answered.
        let mut old = orphan();
        old.facts.as_mut().expect("it was read").1 = 500_000;
        pass_with_reports(&mut desk, 1, &old);
        pass_with_reports(&mut desk, 1_100, &orphan_with(|facts| facts.offset += 50));
        assert_eq!(desk.promotions(), [REPLICA], "the master died {ms} ms after the cut");
    }
}

#[test]
fn one_that_no_node_has_read_since_the_death_is_not_awaited() {
    let mut desk = Desk::with(Policy::default(), Flavor::Redis, &[]);
    desk.servers.extend([(REPLICA, Server::Silent), (OTHER, replica(down()))]);
    desk.kill_master_alone();
    let mut old = orphan();
    old.facts.as_mut().expect("it was read").1 = 500_000;
    pass_with_reports(&mut desk, 210, &old);
    assert_eq!(desk.promotions(), [OTHER]);
}

#[test]
fn a_follow_command_names_its_present_process() {
    let mut desk = Desk::new();
    desk.servers.insert(REPLICA, Server::Unreachable);
    desk.pass(5_000);
    desk.servers.insert(OTHER, replica(down()));
    desk.kill_master_alone();
    let [elected, promoted] = [orphan(), promoted()].map(|mut seen| {
        let (facts, _) = seen.facts.as_mut().expect("it was read");
        (facts.run_id, facts.offset) = (Some("restarted".into()), 150);
        seen
    });
    pass_with_reports(&mut desk, 50, &elected);
    end_commands(&mut desk, &CommandResult::Unknown("no reply".to_owned()));
    pass_with_reports(&mut desk, 600, &promoted);
    let [(OTHER, Command::Follow { master_run_id, .. }, ..)] = &desk.commands[..] else {
        panic!("{:?}", desk.commands)
    };
    assert_eq!(master_run_id.as_deref(), Some("restarted"));
}

#[test]
fn as_the_new_master_it_is_replaced_within_the_cooldown_if_another_node_sees_it_crash() {
    for (death, is_replaced) in
        [(Death::Refusing, true), (Death::Emptied, true), (Death::Hung, false)]
    {
        let mut desk = while_it_is_promoted();
        end_commands(&mut desk, &CommandResult::Unknown("no reply".to_owned()));
        pass_with_reports(&mut desk, 600, &promoted());
        assert_eq!(desk.view().master, addr(REPLICA));
        desk.servers
            .insert(OTHER, Server::Is(Role::Replica { master: addr(REPLICA), link: down() }));
        desk.pass(5_000);
        for _ in 0..5 {
            desk.testify("b", 1, desk.now, Some(death));
            desk.pass(50);
        }
        assert_eq!(desk.promotions() == [OTHER], is_replaced, "{death:?}");
    }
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
fn a_node_that_is_asked_counts_the_keys_of_the_master_again_only_if_a_server_has_to_follow_it() {
    for (server, counts) in [(replica(up()), false), (master(&[]), true)] {
        let mut desk = Desk::new();
        desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
        desk.servers.insert(OTHER, server);
        desk.counts_keys = false;
        desk.pass(5_000);
        desk.probes = Some(Vec::new());
        desk.fleet.testify(desk.now, &group());
        desk.drain();
        let mut probes = desk.probes.iter().flatten();
        assert_eq!(probes.any(|(port, _, is_fresh)| *port == MASTER && *is_fresh), counts);
    }
}

#[test]
fn its_priority_counts_unless_a_quorum_does_not_reach_it() {
    for (state, promoted) in [(State::Up, REPLICA), (State::Down, OTHER)] {
        let mut desk = Desk::new();
        desk.servers.insert(REPLICA, Server::Unreachable);
        desk.pass(5_000);
        desk.servers.insert(OTHER, replica(down()));
        desk.kill_master_alone();
        desk.testify_with("c", 1, desk.now, None, vec![Sight { state, facts: None, ..orphan() }]);
        pass_with_reports(&mut desk, 50, &orphan_with(|facts| facts.priority = 1));
        assert_eq!(desk.promotions(), [promoted]);
    }
}

/// Node b resolves a name differently, and finds there a server that the leader reads at its own address.
#[test]
fn a_server_that_the_leader_reaches_is_not_promoted_under_an_address_that_it_does_not() {
    let mut desk = Desk::new();
    desk.servers.insert(REPLICA, Server::Refuses);
    desk.pass(5_000);
    desk.servers.insert(OTHER, replica(down()));
    desk.kill_master_alone();
    let twin = orphan_with(|facts| {
        (facts.run_id, facts.priority) = (Some(OTHER.to_string().into()), 1);
    });
    pass_with_reports(&mut desk, 50, &twin);
    assert_eq!(desk.promotions(), [OTHER]);
}

/// Node b is asked to point `OTHER` at a new master. That master dies, and `OTHER` is elected while node b has not answered.
fn with_an_order_to_follow_in_flight() -> Desk {
    let orphan = sight(OTHER, Role::Replica { master: addr(MASTER), link: down() });
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, Server::Unreachable);
    // It is not down yet, so it is repointed as a part of the failover.
    desk.pass(200);
    desk.servers.insert(REPLICA, replica(down()));
    desk.kill_master_alone();
    pass_with_reports(&mut desk, 20, &orphan);
    let (.., id) = desk.commands.pop().expect("a promotion");
    desk.servers.insert(REPLICA, master(&[]));
    desk.command_done(id, REPLICA, Role::Master { replicas: Vec::new() });
    desk.servers.insert(REPLICA, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(REPLICA) });
    pass_with_reports(&mut desk, 20, &orphan);
    assert_eq!(desk.epoch(), 2);
    let [(OTHER, Command::Follow { .. }, Some(_), _)] = &desk.commands[..] else {
        panic!("{:?}", desk.commands);
    };
    desk
}

#[test]
fn a_promotion_does_not_overtake_an_order_to_follow_that_another_node_is_sending() {
    let mut desk = with_an_order_to_follow_in_flight();
    end_commands(&mut desk, &CommandResult::NotSent("it is busy".to_owned()));
    assert_eq!(desk.promotions(), [OTHER]);
}

#[test]
fn a_promotion_does_not_wait_for_ever_for_the_end_of_an_order_to_follow() {
    let mut desk = with_an_order_to_follow_in_flight();
    let orphan = sight(OTHER, Role::Replica { master: addr(MASTER), link: down() });
    pass_with_reports(&mut desk, 500, &orphan);
    assert_eq!(desk.promotions(), [OTHER]);
}
