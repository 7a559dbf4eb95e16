//! The master and a replica swapped their roles by hand, and something else happened before that was adopted.

use super::desk::*;
use super::drift::{told, why};

/// Server 1 has copied the history that server 2 began. No probe has shown that yet.
fn swap(desk: &mut Desk) {
    desk.promote_by_hand(2);
    let Server { history, second, .. } = desk.servers[&2].clone();
    let old = desk.server(1);
    (old.follows, old.history, old.second) = (Some(2), history, second);
}

fn swapped() -> Desk {
    let mut desk = Desk::new();
    swap(&mut desk);
    desk
}

#[test]
fn a_successor_that_has_died_is_replaced_and_follows_when_it_returns() {
    let mut desk = swapped();
    desk.kill(2);
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.servers[&1].follows), (1, None), "{}", why(&desk));
    desk.server(2).life += 1;
    desk.start(2);
    assert_eq!((desk.servers[&2].follows, desk.view().diagnosis.name), (Some(1), "Healthy"));
}

#[test]
fn it_is_replaced_by_the_most_advanced_replica() {
    let mut desk = swapped();
    *desk.server(3) = Server { offset: 200, ..desk.servers[&1].clone() };
    desk.kill(2);
    desk.pass(3_000);
    assert_eq!(told(&desk), [(3, None), (1, Some(3))], "{}", why(&desk));
}

#[test]
fn it_is_not_adopted_if_another_instance_has_far_more_data_or_is_a_master() {
    for (keys, follows) in [(5_000, Some(1)), (10, None)] {
        let mut desk = swapped();
        let other = desk.server(3);
        (other.broken, other.keys, other.follows) = (true, keys, follows);
        desk.kill(2);
        desk.pass(60_000);
        assert_eq!((desk.entry().epoch, told(&desk)), (0, vec![]));
    }
}

#[test]
fn it_is_not_adopted_while_it_is_only_silent() {
    let mut desk = swapped();
    desk.hang(2);
    desk.server(1).broken = true;
    desk.pass(60_000);
    assert_eq!((desk.entry().epoch, told(&desk)), (0, vec![]));
}

/// The commands after the successor has restarted as a replica of the recorded master.
fn told_in_ring(change: fn(&mut Desk)) -> Vec<(u16, Option<u16>)> {
    let mut desk = swapped();
    let heir = desk.server(2);
    (heir.life, heir.follows, heir.broken) = (1, Some(1), true);
    desk.server(1).broken = true;
    change(&mut desk);
    desk.pass(15_000);
    told(&desk)
}

#[test]
fn the_recorded_master_gets_its_role_back_from_a_ring_unless_it_lacks_writes() {
    assert_eq!(told_in_ring(|_| {}), [(1, None)]);
    assert_eq!(told_in_ring(|desk| desk.server(2).offset += 1), []);
    assert_eq!(told_in_ring(|desk| desk.server(1).broken_secs = Some(600)), []);
}

#[test]
fn a_third_master_does_not_prevent_the_adoption_and_keeps_its_own_writes() {
    for (offset, follows) in [(100, Some(2)), (500, None)] {
        let mut desk = Desk::new();
        desk.promote_by_hand(3);
        (desk.server(3).second_offset, desk.server(3).offset) = (Some(100), offset);
        swap(&mut desk);
        desk.pass(3_000);
        assert_eq!(desk.master(), 2, "{}", why(&desk));
        desk.pass(30_000);
        assert_eq!(desk.servers[&3].follows, follows);
    }
}

#[test]
fn neither_master_is_adopted_if_only_a_restart_has_chosen_between_them() {
    let mut desk = swapped();
    desk.promote_by_hand(3);
    desk.server(1).life += 1;
    desk.pass(30_000);
    assert_eq!((desk.master(), told(&desk)), (1, vec![]));
}
