//! Servers with several addresses. On the desk, only the port selects a server.

use super::desk::*;

fn second_address(port: u16) -> Addr {
    Addr::new("127.0.0.2", port).expect("an address")
}

fn marked() -> Desk {
    let mut desk = Desk::unguarded();
    for (port, mark) in [(1, "one"), (2, "two"), (3, "three")] {
        desk.server(port).mark = Some(mark);
    }
    desk
}

#[test]
fn a_new_master_with_two_addresses_is_not_told_to_copy_itself() {
    let mut desk = marked();
    desk.add(vec![second_address(2)]);
    desk.pass(3000);
    desk.kill(1);
    desk.pass(15_000);
    assert_eq!(desk.told(2), ["promote"]);
    assert_eq!(desk.entry().instance_of(&second_address(2)), Some(&addr(2)));
    let [(3, Command::Follow { master_run_id, .. })] = &desk.commands[..] else {
        panic!("{:?}", desk.commands)
    };
    assert_eq!(master_run_id.as_deref(), Some("two"), "the driver checks once more");
}

#[test]
fn a_master_that_is_registered_under_two_addresses_is_one_group() {
    let mut desk = marked();
    let specs = [addr(1), second_address(1)].map(|master| GroupSpec {
        name: None,
        master,
        replicas: Vec::new(),
    });
    desk.handle(Event::Request { id: 1, request: Request::Add(specs.into()) });
    desk.pass(3000);
    let sizes = desk.fleet.record().entries().map(|(_, entry)| entry.instances.len());
    assert_eq!(Vec::from_iter(sizes), [3]);
}

#[test]
fn a_mark_is_not_recorded_and_may_be_missing() {
    let mut desk = marked();
    desk.add(Vec::new());
    for mark in [Some("one"), None, Some("one")] {
        desk.server(1).mark = mark;
        blinks(&mut desk, 1);
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        assert_eq!((&desk.entry().master_run_id, desk.commands.len()), (&None, 0));
    }
}

#[test]
fn a_copy_that_reached_the_marked_process_is_not_repeated() {
    let mut desk = marked();
    desk.add(Vec::new());
    desk.pass(3000);
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk.copied(1);
    desk.pass(10_000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy", "part", "follow"], None));
}

#[test]
fn replicas_that_follow_a_name_can_take_over_after_the_master_has_stopped_listing_them() {
    let mut desk = Desk::new();
    for is_listed in [true, false] {
        for port in [2, 3] {
            desk.server(port).calls_it = Addr::new("db", 1).ok();
            desk.server(port).is_listed = is_listed;
        }
        desk.pass(10_000);
    }
    desk.kill(1);
    assert_eq!(desk.master(), 2);
}

#[test]
fn a_leader_that_finds_a_replica_at_the_masters_loopback_address_does_not_promote_it() {
    let mut desk = marked();
    (desk.server(2).calls_it, desk.server(2).is_listed) = (Addr::new("10.0.0.1", 1).ok(), true);
    desk.add(Vec::new());
    desk.pass(3000);
    *desk.server(1) = desk.server(2).clone();
    desk.another_leader();
    desk.pass(30_000);
    assert_eq!(desk.commands, []);
    assert_eq!(desk.entry().instances.len(), 3);
}
