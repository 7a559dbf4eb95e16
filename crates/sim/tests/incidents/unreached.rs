//! The leader does not reach some of the servers. The other nodes reach them.

use crate::incident::*;

/// Cuts the paths from the master to all nodes, and to these replicas.
fn cut_off_master(run: &mut Incident, replicas: &[usize]) {
    let nodes = (0..run.nodes()).map(Place::Node);
    for place in nodes.chain(replicas.iter().copied().map(Place::Server)) {
        run.cut(Place::Server(0), place);
    }
}

#[test]
fn a_switch_by_hand_is_adopted() {
    for (unreached, pauses) in [(0, false), (0, true), (1, false), (1, true)] {
        play_in_cluster(&Servers::ALL, |run| {
            run.cut_leader_from(unreached);
            if pauses {
                run.operate(Operation::Pause { ms: Some(3_000) });
            }
            run.switch_by_hand(0, 1);
            run.run_for(SECOND * 30);
            assert_eq!((run.recorded(), run.masters()), (1, vec![1]));
        });
    }
}

#[test]
fn a_replica_that_was_detached_during_a_pause_does_not_replace_an_unreached_master() {
    play_in_cluster(&Servers::ALL, |run| {
        run.operate(Operation::Pause { ms: None });
        run.cut_leader_from(0);
        run.operate(Operation::PromoteByHand(1));
        run.run_for(SECOND * 3);
        run.operate(Operation::Resume);
        run.run_for(SECOND * 30);
        assert_eq!(run.recorded(), 0);
    });
}

#[test]
fn a_silent_master_is_replaced_without_waiting_for_the_link_of_an_unreached_replica() {
    for unreached in [&[1][..], &[1, 2]] {
        play_in_cluster(&[Servers::Redis], |run| {
            unreached.iter().for_each(|replica| run.cut_leader_from(*replica));
            cut_off_master(run, &[1, 2]);
            assert!(run.run_until(SECOND * 7, |world| world.recorded() != 0));
        });
    }
}

#[test]
fn a_master_stays_if_only_an_unreached_replica_reaches_it() {
    play_in_cluster(&[Servers::Redis], |run| {
        run.cut_leader_from(1);
        cut_off_master(run, &[2]);
        run.run_for(SECOND * 40);
        assert_eq!(run.entry().epoch, 0);
    });
}

#[test]
fn of_two_equal_replicas_the_one_that_more_nodes_reach_is_promoted() {
    for unreached in [1, 2] {
        play_in_cluster(&[Servers::Redis], |run| {
            run.cut_leader_from(unreached);
            run.wait_for("equal offsets", |world| {
                (1..3).all(|at| world.server(at).offset() == world.server(0).offset())
            });
            assert_ne!(run.fail_over(), unreached);
        });
    }
}

#[test]
fn a_master_that_the_leader_lost_first_is_replaced_soon_after_it_falls_silent() {
    play(&[Servers::Redis], |run| {
        run.cut_leader_from(0);
        cut_off_master(run, &[1, 2]);
        assert!(run.run_until(SECOND * 7, |world| world.recorded() != 0));
    });
}
