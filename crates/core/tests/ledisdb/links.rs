//! What the link of a replica shows, and what it does not.

use super::desk::*;

#[test]
fn only_a_growing_replica_offset_shows_that_an_unreachable_master_is_alive() {
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    // Its replicas get writes from it.
    for _ in 0..50 {
        for port in [2, 3] {
            desk.server(port).offset += 1;
        }
        desk.pass(100);
    }
    assert_eq!((desk.master(), desk.view().diagnosis.name), (1, "MasterUnreachableFromHere"));
    desk.pass(15_000);
    assert_eq!(desk.master(), 2, "{:?}", desk.view().diagnosis);
    // An idle master gets no additional time.
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
}

#[test]
fn a_link_that_is_up_for_a_moment_is_still_broken() {
    let mut desk = Desk::new();
    desk.server(3).link = LOST;
    desk.pass(2000);
    for _ in 0..3 {
        for (link, ms) in [(UP, 300), (LOST, 300), (LOST, 2000)] {
            desk.server(3).link = link;
            desk.pass(ms);
            assert_eq!(desk.view().diagnosis.name, "ReplicationBroken");
        }
    }
    desk.server(3).link = UP;
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}
