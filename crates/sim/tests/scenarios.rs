//! Simple scenarios, like a first manual test: one fault at a time, and its expected result.

use std::time::Duration;

use failover_core::policy::{OnFailedFailover, Policy};
use failover_core::record::{Kind, Outcome, Phase, Status};
use failover_sim::faults::Fault;
use failover_sim::model_redis::ModelRole;
use failover_sim::world::World;
use failover_sim::{DriverMistake, Options, Place};

const SECOND: Duration = Duration::from_secs(1);

fn options() -> Options {
    let policy = Policy {
        check_interval: Duration::from_millis(100),
        max_down_time: Duration::from_secs(1),
        ..Policy::default()
    };
    Options { draw: false, policy: Some(policy), ..Options::default() }
}

/// Three healthy servers that the node has probed. The first is the master.
fn healthy(options: &Options) -> World {
    let mut world = World::new(7, options);
    world.run_for(SECOND * 5);
    assert_eq!(diagnosis(&world), "Healthy");
    assert_eq!(world.recorded(), 0);
    world
}

fn diagnosis(world: &World) -> &'static str {
    world.view().expect("the group is guarded").diagnosis.name
}

/// Runs until the recorded master changes, and returns how long that took.
fn until_replaced(world: &mut World, limit: Duration) -> Duration {
    let (before, age) = (world.recorded(), world.age());
    assert!(world.run_until(limit, |world| world.recorded() != before), "{:?}", world.view());
    world.age() - age
}

/// Runs until the group has recovered, and requires that no invariant was violated.
fn whole_again(mut world: World) -> World {
    world.end_faults();
    world.require_settled();
    assert_eq!(world.violation(), None);
    world
}

#[test]
fn a_killed_master_is_replaced_within_milliseconds() {
    let mut world = healthy(&options());
    world.inject(Fault::Kill(0));
    let took = until_replaced(&mut world, SECOND);
    assert!(took < Duration::from_millis(60), "{took:?}");
    world.run_for(SECOND);
    let master = world.recorded();
    assert_eq!(world.server(master).role(), ModelRole::Master);
    assert_eq!(world.server(3 - master).role(), ModelRole::Replica(master));
    assert!(world.server(3 - master).is_link_up());
    assert_eq!(world.entry().epoch, 1);
    whole_again(world);
}

#[test]
fn a_master_that_hangs_for_a_moment_stays() {
    let mut world = healthy(&options());
    for _ in 0..20 {
        world.inject(Fault::Hang(0));
        world.run_for(Duration::from_millis(800));
        world.inject(Fault::Wake(0));
        world.run_for(SECOND * 2);
    }
    assert_eq!((world.recorded(), world.entry().epoch), (0, 0));
    whole_again(world);
}

#[test]
fn a_master_that_hangs_for_long_is_replaced_and_demoted_when_it_wakes_up() {
    let mut world = healthy(&options());
    world.inject(Fault::Hang(0));
    let took = until_replaced(&mut world, SECOND * 3);
    assert!((SECOND..SECOND * 3 / 2).contains(&took), "{took:?}");
    world.run_for(SECOND * 20);
    world.inject(Fault::Wake(0));
    let demoted = world.run_until(SECOND, |world| world.server(0).role() != ModelRole::Master);
    assert!(demoted, "{:?}", world.view());
    whole_again(world);
}

#[test]
fn a_killed_master_that_comes_back_as_a_master_is_demoted() {
    for back in [Fault::Return(0), Fault::ReturnEmpty(0)] {
        let mut world = healthy(&options());
        world.inject(Fault::Kill(0));
        until_replaced(&mut world, SECOND);
        world.run_for(SECOND * 90);
        world.inject(back);
        let demoted = world.run_until(SECOND, |world| world.server(0).role() != ModelRole::Master);
        assert!(demoted, "{:?}", world.view());
        let world = whole_again(world);
        assert!(world.server(0).data().len() > 100, "it has what the new master has");
    }
}

#[test]
fn a_group_that_is_dead_as_a_whole_is_kept_and_goes_on() {
    let mut world = healthy(&options());
    for index in [1, 2, 0] {
        world.inject(Fault::Kill(index));
        world.run_for(SECOND / 10);
    }
    world.run_for(SECOND * 600);
    assert_eq!(diagnosis(&world), "WholeGroupUnreachable");
    assert_eq!(world.entry().instances.len(), 3);
    for index in [2, 1, 0] {
        world.run_for(SECOND * 5);
        world.inject(Fault::Return(index));
    }
    let world = whole_again(world);
    assert_eq!((world.recorded(), world.entry().epoch), (0, 0));
}

/// The master is dead, and the candidate hangs right when it executes its promotion.
fn candidate_hangs(world: &mut World) -> usize {
    world.inject(Fault::Kill(0));
    let decided = world.run_until(SECOND, |world| world.entry().saga.is_some());
    assert!(decided, "{:?}", world.view());
    let target = world.entry().saga.as_ref().expect("a saga").target.clone();
    let candidate = (1..3).find(|index| *world.server(*index).addr() == target);
    let candidate = candidate.expect("a replica");
    world.inject(Fault::Hang(candidate));
    candidate
}

#[test]
fn a_candidate_whose_promotion_stays_unknown_is_abandoned_for_the_next() {
    let mut world = healthy(&options());
    let first = candidate_hangs(&mut world);
    until_replaced(&mut world, SECOND * 5);
    assert_eq!((world.recorded(), world.entry().epoch), (3 - first, 2));
    world.inject(Fault::Wake(first));
    // The promotion was waiting in its socket. It is executed now, and then undone.
    let master = world.run_until(SECOND, |world| world.server(first).role() == ModelRole::Master);
    assert!(master, "it executes what was sent to it");
    let follower = ModelRole::Replica(3 - first);
    let demoted = world.run_until(SECOND, |world| world.server(first).role() == follower);
    assert!(demoted, "{:?}", world.view());
    whole_again(world);
}

/// The next candidate also hangs during its promotion, so no candidate is left.
fn both_candidates_hang(world: &mut World) -> usize {
    let first = candidate_hangs(world);
    let next = world.run_until(SECOND * 5, |world| {
        world.entry().saga.as_ref().is_some_and(|saga| {
            saga.phase == Phase::Decided && saga.target != *world.server(first).addr()
        })
    });
    assert!(next, "{:?}", world.view());
    world.inject(Fault::Hang(3 - first));
    let halted =
        world.run_until(SECOND * 5, |world| matches!(world.entry().status, Status::Halted { .. }));
    assert!(halted || world.violation().is_some(), "{:?}", world.view());
    first
}

#[test]
fn a_driver_that_commands_a_halted_group_is_caught() {
    let mut world = healthy(&Options { wrong: Some(DriverMistake::CommandHalted), ..options() });
    both_candidates_hang(&mut world);
    world.run_for(SECOND);
    assert_eq!(world.violation().map(|violation| violation.invariant), Some("hands-off"));
}

#[test]
fn when_every_promotion_stays_unknown_the_group_is_halted_until_a_person_resumes_it() {
    let mut world = healthy(&options());
    let first = candidate_hangs(&mut world);
    let next = world.run_until(SECOND * 5, |world| {
        world.entry().saga.as_ref().is_some_and(|saga| {
            saga.phase == Phase::Decided && saga.target != *world.server(first).addr()
        })
    });
    assert!(next, "{:?}", world.view());
    world.inject(Fault::Hang(3 - first));
    let halted =
        world.run_until(SECOND * 5, |world| matches!(world.entry().status, Status::Halted { .. }));
    assert!(halted, "{:?}", world.view());
    let view = world.view().expect("the group is guarded");
    assert_eq!(view.history.first().map(|entry| entry.outcome), Some(Outcome::Failed));
    world.inject(Fault::Wake(first));
    world.inject(Fault::Wake(3 - first));
    world.run_for(SECOND * 30);
    assert_eq!(world.server(0).role(), ModelRole::Master);
    assert!(matches!(world.entry().status, Status::Halted { .. }), "nobody resumed it");
    world.inject(Fault::Return(0));
    world.run_for(SECOND * 30);
    assert!(matches!(world.entry().status, Status::Halted { .. }), "nobody resumed it");
    let world = whole_again(world);
    assert_eq!(world.entry().status, Status::Active, "the operator came");
}

#[test]
fn with_retry_a_failed_failover_is_tried_again() {
    let mut options = options();
    if let Some(policy) = &mut options.policy {
        policy.on_failed_failover = OnFailedFailover::Retry;
    }
    let mut world = healthy(&options);
    let first = candidate_hangs(&mut world);
    world.inject(Fault::Hang(3 - first));
    world.run_for(SECOND * 30);
    assert_eq!((world.recorded(), &world.entry().status), (0, &Status::Active));
    world.inject(Fault::Wake(3 - first));
    until_replaced(&mut world, SECOND * 61);
    whole_again(world);
}

#[test]
fn a_replica_that_missed_the_failover_is_brought_to_the_new_master() {
    let mut world = healthy(&options());
    world.inject(Fault::Kill(2));
    world.run_for(SECOND);
    world.inject(Fault::Kill(0));
    until_replaced(&mut world, SECOND);
    world.run_for(SECOND * 5);
    // The old master returns first, so the replica finds it demoted and is still its replica.
    world.inject(Fault::Return(0));
    world.run_for(SECOND * 5);
    assert_eq!(world.server(0).role(), ModelRole::Replica(1));
    world.inject(Fault::Return(2));
    world.run_for(SECOND * 5);
    assert_eq!(world.server(2).role(), ModelRole::Replica(1));
    whole_again(world);
}

#[test]
fn a_driver_that_sends_no_demotions_leaves_two_masters_and_is_caught() {
    let mut world = healthy(&Options { wrong: Some(DriverMistake::RefuseFollow), ..options() });
    world.inject(Fault::Kill(0));
    until_replaced(&mut world, SECOND);
    world.inject(Fault::Return(0));
    world.run_for(SECOND * 20);
    assert_eq!(world.violation().map(|violation| violation.invariant), Some("one-master"));
}

/// Three nodes, one of which has lost its paths to these servers.
fn with_a_blind_node(seed: u64, node: usize, servers: &[usize]) -> World {
    let policy = Policy { max_down_time: SECOND, ..Policy::default() };
    let mut world =
        World::new(seed, &Options { nodes: Some(3), policy: Some(policy), ..options() });
    world.run_for(SECOND * 5);
    for server in servers {
        world.inject(Fault::Cut(Place::Node(node), Place::Server(*server)));
    }
    world.run_for(SECOND * 5 + Duration::from_millis(seed * 97));
    world
}

/// Ten seeds for each of the three nodes, so that one of the blind nodes is the leader.
fn seeds_and_nodes() -> impl Iterator<Item = (u64, usize)> {
    (0..10).flat_map(|seed| (0..3).map(move |node| (seed, node)))
}

#[test]
fn replicas_that_one_node_does_not_reach_save_the_data_of_a_master_that_restarted_empty() {
    for (seed, node) in seeds_and_nodes() {
        let mut world = with_a_blind_node(seed, node, &[1, 2]);
        let written = world.server(1).data().len();
        world.inject(Fault::Kill(0));
        world.inject(Fault::ReturnEmpty(0));
        world.run_for(SECOND * 10);
        let master = world.recorded();
        assert!(master != 0 && written > 0, "seed {seed}, node {node}: {:?}", world.view());
        assert!(world.server(master).data().len() >= written, "seed {seed}, node {node}");
        whole_again(world);
    }
}

#[test]
fn a_replica_that_one_node_does_not_reach_is_promoted_when_it_wakes_long_after_the_death() {
    for (seed, node) in seeds_and_nodes() {
        let mut world = with_a_blind_node(seed, node, &[1, 2]);
        for fault in [Fault::Hang(1), Fault::Hang(2), Fault::Kill(0)] {
            world.inject(fault);
        }
        world.run_for(SECOND * 8);
        world.inject(Fault::Wake(1));
        let took = until_replaced(&mut world, SECOND * 60);
        assert!(took < SECOND * 2, "seed {seed}, node {node}: {took:?}");
        whole_again(world);
    }
}

/// Lets the master fail and come back after it was replaced. Returns how long it was a second master then.
fn second_master_for(mut world: World, [fails, returns]: [Fault; 2]) -> Duration {
    world.inject(fails);
    until_replaced(&mut world, SECOND * 20);
    world.run_for(SECOND * 5);
    world.inject(returns);
    let (age, follows) = (world.age(), ModelRole::Replica(world.recorded()));
    let is_demoted = world.run_until(SECOND * 60, |world| world.server(0).role() == follows);
    assert!(is_demoted, "{:?}", world.view());
    let took = world.age() - age;
    world.run_for(SECOND * 5);
    let history = world.view().expect("the group is guarded").history;
    let demotions = history.iter().filter(|entry| entry.kind == Kind::Demotion);
    assert_eq!(demotions.count(), 1, "{history:?}");
    whole_again(world);
    took
}

#[test]
fn an_old_master_that_one_node_does_not_reach_is_demoted() {
    for (seed, node) in seeds_and_nodes() {
        for faults in [
            [Fault::Kill(0), Fault::Return(0)],
            [Fault::Kill(0), Fault::ReturnEmpty(0)],
            [Fault::Hang(0), Fault::Wake(0)],
        ] {
            let took = second_master_for(with_a_blind_node(seed, node, &[0]), faults);
            assert!(took < SECOND * 3, "seed {seed}, node {node}, {faults:?}: {took:?}");
        }
    }
}

/// The node has counted the keys of the new master last when the group had almost none.
#[test]
fn an_old_master_is_demoted_for_a_new_one_that_one_node_does_not_reach() {
    for (seed, node) in seeds_and_nodes() {
        let world = with_a_blind_node(seed, node, &[1, 2]);
        second_master_for(world, [Fault::Hang(0), Fault::Wake(0)]);
    }
}

#[test]
fn a_leader_that_reaches_the_old_master_a_moment_later_tells_how_long_it_took_writes() {
    for (seed, node) in seeds_and_nodes() {
        let mut world = World::new(seed, &Options { nodes: Some(3), ..options() });
        world.run_for(SECOND * 5);
        world.inject(Fault::Kill(0));
        world.run_for(SECOND);
        world.inject(Fault::Cut(Place::Node(node), Place::Server(0)));
        world.run_for(SECOND * 5);
        world.inject(Fault::Return(0));
        world.run_for(Duration::from_millis(700));
        world.inject(Fault::Heal(Place::Node(node), Place::Server(0)));
        world.run_for(SECOND * 3);
        let history = world.view().expect("the group is guarded").history;
        let demotion = history.iter().find(|entry| entry.kind == Kind::Demotion);
        let reason = &demotion.expect("it was demoted").reason;
        assert!(reason.contains("it accepted writes for"), "seed {seed}: {reason}");
    }
}
