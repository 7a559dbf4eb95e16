//! Only the leader reaches the master.

use crate::incident::*;

const KINDS: [Servers; 2] = [Servers::Redis, Servers::RedisInContainers];

fn isolate_master(run: &mut Incident) {
    let (leader, master) = (run.leader(), run.recorded());
    let nodes = (0..3).filter(|node| Some(*node) != leader).map(Place::Node);
    for place in nodes.chain((0..3).filter(|at| *at != master).map(Place::Server)) {
        run.cut(Place::Server(master), place);
    }
}

#[test]
fn it_is_replaced_and_demoted() {
    play_in_cluster(&KINDS, |run| {
        isolate_master(run);
        run.run_for(SECOND * 25);
        assert_ne!(run.recorded(), 0);
        assert_eq!(run.masters(), [run.recorded()]);
    });
}

#[test]
fn the_group_recovers_whenever_that_ends() {
    for tenths in (120..200).step_by(5) {
        play_in_cluster(&KINDS, |run| {
            isolate_master(run);
            run.run_for(SECOND / 10 * tenths);
        });
    }
}

#[test]
fn another_leader_finishes_the_failover() {
    play_in_cluster(&KINDS, |run| {
        let leader = run.leader().expect("a node leads");
        isolate_master(run);
        run.wait_for("the decision", |world| world.entry().epoch > 0);
        run.inject(Fault::StopNode(leader));
        run.wait_for("a new master", |world| world.recorded() != 0);
    });
}

#[test]
fn a_second_fault_during_the_failover_leaves_one_master() {
    let faults: [fn(usize) -> Fault; 4] =
        [|_| Fault::Kill(0), |_| Fault::Hang(0), Fault::Kill, Fault::Hang];
    for fault in faults {
        play_in_cluster(&KINDS, |run| {
            isolate_master(run);
            run.wait_for("the decision", |world| world.entry().epoch > 0);
            let fault = fault(run.candidate());
            run.inject(fault);
            run.run_for(SECOND * 45);
            assert_ne!(run.recorded(), 0);
            assert_eq!(run.masters(), [run.recorded()]);
        });
    }
}
