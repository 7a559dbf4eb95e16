//! The master dies during the full copy of its only replica, which has deleted its data for that copy.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::incident::*;

#[test]
fn the_empty_replica_is_not_promoted_whichever_node_reads_it() {
    for is_relayed in [false, true] {
        let has_happened = AtomicBool::new(false);
        play(&[Servers::RedisWithFlushdb], |run| {
            run.inject(Fault::Kill(2));
            if is_relayed && run.nodes() > 1 {
                run.cut_leader_from(1);
            }
            run.inject_all(&[Fault::Kill(0), Fault::Return(0)]);
            // A master that returns late, or with an old dump, is replaced before the copy.
            if run.run_until(SECOND * 3, |world| world.server(1).data().is_empty()) {
                has_happened.fetch_or(run.nodes() > 1, Ordering::Relaxed);
                run.inject(Fault::Kill(0));
                run.run_for(SECOND * 20);
                assert_eq!(run.masters(), [0; 0]);
            }
        });
        assert!(has_happened.into_inner());
    }
}
