//! Between the election and the promotion the master comes back, feeds one replica, and fails again. Its writes are kept,
//! whichever replica was elected.

use crate::incident::*;

/// `delay` holds the failover up, and returns the fault that lets it go on.
fn the_replica_that_was_fed_takes_over(delay: fn(&mut Incident) -> Option<Fault>) {
    use Fault::{Cut, Hang, Kill, Return, Wake};
    for [failure, comeback, again] in [
        [Hang(0), Wake(0), Hang(0)],
        [Hang(0), Wake(0), Kill(0)],
        [Kill(0), Return(0), Hang(0)],
        [Kill(0), Return(0), Kill(0)],
    ] {
        for (fed, starved) in [(1, 2), (2, 1)] {
            let script = |run: &mut Incident| {
                let leader = run.leader();
                run.inject(failure);
                let end = delay(run);
                run.inject_all(&[Cut(Place::Server(0), Place::Server(starved)), comeback]);
                run.run_for(SECOND);
                if run.leader() != leader && run.recorded() != 0 {
                    // The next leader was faster than the master.
                    return;
                }
                run.wait_for("new writes", |world| {
                    world.server(fed).data().len() > world.server(starved).data().len() + 5
                });
                run.inject(again);
                run.inject_all(end.as_slice());
                run.wait_for("a failover", |world| world.recorded() != 0);
                assert_eq!(run.recorded(), fed, "{failure:?}, then {again:?}");
            };
            play(&Servers::ALL, script);
            // A history that begins with a restart is recognised only on a server that the leader reads itself.
            if comeback == Wake(0) {
                play_in_cluster(&Servers::ALL, |run| {
                    run.cut_leader_from(fed);
                    script(run);
                });
            }
        }
    }
}

#[test]
fn slow_hooks() {
    the_replica_that_was_fed_takes_over(|run| {
        // Long enough for a full copy, and for a second silence of `max_down_time`.
        run.delay_hooks(SECOND * 9);
        run.wait_for("the hooks", World::awaits_hooks);
        run.delay_hooks(Duration::ZERO);
        None
    });
}

#[test]
fn a_leader_that_is_stopped() {
    the_replica_that_was_fed_takes_over(|run| {
        run.wait_for("the hooks", World::awaits_hooks);
        let leader = run.leader()?;
        run.inject(Fault::StopNode(leader));
        Some(Fault::ResumeNode(leader))
    });
}
