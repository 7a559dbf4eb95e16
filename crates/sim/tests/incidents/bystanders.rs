//! A replica that cannot answer delays the replacement of a master only for a moment, however that master fails.

use crate::incident::*;

/// Faults that keep server 2 from answering.
const SILENCES: [&[Fault]; 4] = [
    &[Fault::Hang(2)],
    &[Fault::Ail(2, Ailment::Script)],
    &[Fault::Ail(2, Ailment::ShutOut)],
    &[Fault::Kill(2), Fault::Ail(2, Ailment::Load { ms: 20_000 })],
];

/// The master fails, and counts as dead after `dead_after`. The replica becomes silent shortly before that.
fn is_replaced_in_time(kinds: &[Servers], failure: &[Fault], dead_after: Duration) {
    for silence in SILENCES {
        play(kinds, |run| {
            // Otherwise it may copy an emptied master before any node can act.
            run.inject(Fault::Cut(Place::Server(1), Place::Server(0)));
            run.inject_all(failure);
            run.run_for(dead_after.saturating_sub(SECOND / 10));
            run.inject_all(silence);
            // A hang is noticed only by the next check.
            let limit = if failure == [Fault::Hang(0)] { SECOND * 3 / 2 } else { SECOND / 2 };
            let is_decided = run.run_until(limit, |world| world.entry().epoch > 0);
            assert!(is_decided, "{silence:?}: {:?}", run.view().map(|view| view.diagnosis));
        });
    }
}

#[test]
fn a_killed_master() {
    is_replaced_in_time(&Servers::ALL, &[Fault::Kill(0)], Duration::ZERO);
}

#[test]
fn a_master_that_restarts_empty() {
    is_replaced_in_time(&Servers::ALL, &[Fault::Kill(0), Fault::ReturnEmpty(0)], Duration::ZERO);
}

#[test]
fn a_hung_master() {
    is_replaced_in_time(&Servers::ALL, &[Fault::Hang(0)], SECOND * 3);
}

#[test]
fn a_master_that_loads_for_too_long() {
    // LedisDB does not answer while it loads.
    let kinds = [Servers::Redis, Servers::RedisInContainers];
    is_replaced_in_time(
        &kinds,
        &[Fault::Kill(0), Fault::Ail(0, Ailment::Load { ms: 20_000 })],
        SECOND * 3,
    );
}
