//! A group is registered by its old master, as when a node without a broker restarts after a failover to server 2.

use super::desk::*;

fn after_failover(third_follows: u16) -> Desk {
    let mut desk = Desk::unguarded();
    (desk.server(2).follows, desk.server(2).offset) = (None, 150);
    desk.server(3).follows = Some(third_follows);
    desk
}

fn register_all(desk: &mut Desk) {
    desk.add(vec![addr(2), addr(3)]);
    desk.pass(30_000);
}

#[test]
fn the_list_of_a_master_that_hung_does_not_make_its_successor_a_replica() {
    let mut desk = after_failover(2);
    desk.add(Vec::new());
    desk.pass(30_000);
    assert_eq!((desk.view().diagnosis.name, &*desk.commands), ("TwoMasters", &[][..]));
}

#[test]
fn the_replica_of_a_later_master_keeps_its_data_until_the_operator_chooses() {
    for mood in [Mood::Refuses, Mood::Serves] {
        let mut desk = after_failover(2);
        desk.server(2).mood = mood;
        register_all(&mut desk);
        assert_eq!(desk.commands, [], "{mood:?}");
        let chosen = if mood == Mood::Serves { 2 } else { 3 };
        desk.force_failover(chosen);
        desk.pass(3000);
        assert_eq!(desk.master(), chosen);
    }
}

#[test]
fn a_replica_of_the_dead_old_master_is_not_promoted_beside_a_later_one() {
    let mut desk = after_failover(1);
    (desk.server(1).mood, desk.server(3).link) = (Mood::Refuses, LOST);
    register_all(&mut desk);
    assert_eq!(desk.commands, []);
    let view = desk.view();
    assert_eq!((view.successor, view.instances.iter().any(|it| it.eligible)), (None, false));
}

#[test]
fn a_forced_failover_replaces_a_master_that_has_never_answered() {
    for chosen in [2, 3] {
        let mut desk = after_failover(1);
        (desk.server(1).mood, desk.server(3).link) = (Mood::Refuses, LOST);
        register_all(&mut desk);
        desk.force_failover(chosen);
        desk.pass(30_000);
        desk.server(1).mood = Mood::Serves;
        desk.pass(30_000);
        assert_eq!(desk.master(), chosen);
        let old = desk.server(1);
        assert!(old.read_only || old.follows == Some(chosen), "it accepts writes: {old:?}");
        // Server 2 was never seen as a member, so it is left alone if it is not chosen.
        let followed = [2, 3].map(|port| desk.server(port).follows);
        assert_eq!(followed, [None, (chosen == 2).then_some(2)]);
    }
}

#[test]
fn a_master_that_was_stopped_for_a_switchover_stays_so_beside_its_successor() {
    let mut desk = after_failover(1);
    (desk.server(1).read_only, desk.server(2).offset) = (true, 100);
    register_all(&mut desk);
    assert_eq!((desk.commands.len(), desk.of_kind(Kind::Repair).len()), (0, 0));
    desk.force_failover(2);
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
}
