//! An operator changes roles by hand while the leader does not reach one of the servers. The other nodes reach it.

use crate::incident::*;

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
