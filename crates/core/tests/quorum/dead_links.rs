//! A replica reports its link as up, and has heard nothing for long.

use super::desk::*;

fn with_silent_link() -> Desk {
    let mut desk = Desk::new();
    desk.servers.insert(OTHER, replica(Link::Up { last_io_secs: 20 }));
    desk
}

fn relinked_within(desk: &mut Desk, ms: u64) -> Vec<u16> {
    desk.pass(ms);
    desk.commands.drain(..).filter(|sent| sent.1 == Command::Relink).map(|sent| sent.0).collect()
}

#[test]
fn it_reconnects_if_the_master_has_more_and_is_not_told_again_and_again() {
    let mut desk = with_silent_link();
    desk.ahead.insert(MASTER, 14);
    assert_eq!(relinked_within(&mut desk, 3_000), [OTHER]);
    assert_eq!(relinked_within(&mut desk, 50_000), [0; 0]);
    assert_eq!(relinked_within(&mut desk, 20_000), [OTHER]);
}

#[test]
fn a_master_may_ping_rarely() {
    let mut desk = with_silent_link();
    desk.pass(30_000);
    desk.ahead.insert(MASTER, 14);
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(500);
    desk.servers.insert(OTHER, replica(up()));
    assert_eq!(relinked_within(&mut desk, 30_000), [0; 0]);
}

#[test]
fn it_is_not_made_to_copy_a_master_that_restarted_empty() {
    for (keys_left, relinked) in [(0, vec![]), (10, vec![OTHER])] {
        let mut desk = with_silent_link();
        (desk.emptied, desk.keys_left) = (true, keys_left);
        assert_eq!(relinked_within(&mut desk, 30_000), relinked, "with {keys_left} keys");
    }
}
