//! A candidate executes its promotion and then blocks, as it does when its disk is slow to save the new role.

use super::desk::*;

/// A master with 3,000 keys, and these replicas, whose disks are slow.
fn with_slow_disks(replicas: &[u16]) -> Desk {
    let mut desk = Desk::with(Policy::default());
    if !replicas.contains(&3) {
        desk.kill(3);
    }
    for port in replicas {
        desk.server(*port).blocks_when_promoted = true;
    }
    desk.server(1).keys = 3000;
    desk.pass(60_000);
    desk
}

#[test]
fn the_last_candidate_is_awaited_while_it_blocks() {
    let mut desk = with_slow_disks(&[2]);
    desk.kill(1);
    desk.pass(8000);
    desk.start(2);
    assert_eq!((desk.master(), &desk.entry().status), (2, &Status::Active));
}

#[test]
fn a_candidate_with_more_data_than_the_next_is_awaited_until_it_is_down() {
    for (ms, master, lost) in [(2500, 2, 0), (4500, 3, 400)] {
        let mut desk = with_slow_disks(&[2, 3]);
        (desk.server(2).offset, desk.server(3).blocks_when_promoted) = (500, false);
        desk.kill(1);
        desk.pass(ms);
        desk.start(2);
        let failover = desk.of_kind(Kind::Failover)[0];
        assert_eq!((desk.master(), failover.bytes_possibly_lost), (master, Some(lost)));
    }
}

#[test]
fn the_loss_is_counted_from_the_most_advanced_candidate_that_was_given_up() {
    let mut desk = with_slow_disks(&[2, 3]);
    desk.servers.insert(4, Server { blocks_when_promoted: false, ..desk.servers[&3].clone() });
    desk.pass(3000);
    (desk.server(2).offset, desk.server(3).offset) = (500, 200);
    desk.kill(1);
    desk.pass(10_000);
    let failover = desk.of_kind(Kind::Failover)[0];
    assert_eq!((desk.master(), failover.bytes_possibly_lost), (4, Some(400)));
}

#[test]
fn the_next_candidate_does_not_wait_while_it_could_copy_an_emptied_master() {
    let mut desk = with_slow_disks(&[2, 3]);
    (desk.server(2).offset, desk.server(3).blocks_when_promoted) = (500, false);
    desk.server(3).broken = true;
    desk.kill(1);
    let master = desk.server(1);
    (master.life, master.keys, master.history) = (1, 0, "empty".to_owned());
    master.mood = Mood::Serves;
    desk.pass(1500);
    assert_eq!(desk.master(), 3);
}

#[test]
fn after_resume_a_candidate_that_blocks_again_is_awaited() {
    let mut desk = with_slow_disks(&[2]);
    desk.kill(1);
    desk.pass(15_000);
    desk.start(2);
    assert_eq!(desk.view().status, StatusView::Halted);
    desk.resume();
    desk.pass(7000);
    desk.start(2);
    assert_eq!(desk.master(), 2);
}

#[test]
fn a_candidate_with_the_data_that_the_master_lost_is_kept_however_much_clients_write() {
    let mut desk = with_slow_disks(&[2]);
    desk.kill(1);
    desk.pass(15_000);
    desk.start(2);
    let master = desk.server(1);
    (master.life, master.keys, master.history) = (1, 0, "empty".to_owned());
    desk.start(1);
    desk.server(1).keys = 2000;
    desk.pass(60_000);
    desk.resume();
    desk.pass(60_000);
    desk.hang(2);
    desk.pass(10_000);
    desk.start(2);
    assert_eq!((desk.server(2).follows, desk.server(2).keys), (None, 3000));
    assert!(why(&desk).contains("a forced failover to 127.0.0.1:2"), "{}", why(&desk));
    desk.ask_for_failover(Some(2), true);
    desk.pass(7000);
    desk.start(2);
    assert_eq!(desk.master(), 2);
}
