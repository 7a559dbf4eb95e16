//! A recorded master that became a replica, by hand or by a restart: it gets its role back, or its successor is adopted.

use super::desk::*;
use super::drift::{commit_repair, told, why};

/// Its configuration file cannot be written, and names a master that is unknown here.
#[test]
fn a_master_that_keeps_restarting_as_a_replica_is_promoted_every_time() {
    let mut desk = Desk::new();
    for count in 1..=5 {
        let master = desk.server(1);
        (master.life, master.follows, master.broken) = (count, Some(99), true);
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(15_000);
        assert_eq!(desk.servers[&1].follows, None, "restart {count}: {}", why(&desk));
    }
    assert_eq!(told(&desk), [(1, None); 5]);
}

#[test]
fn a_manually_promoted_master_is_adopted_when_the_old_master_follows_it() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    desk.server(1).follows = Some(2);
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.entry().epoch), (2, 1));
    let [adoption] = desk.of_kind(Kind::Adoption)[..] else { panic!("one adoption") };
    assert_eq!(adoption.cause, "MasterBecameReplica");
    desk.pass(5_000);
    assert_eq!(told(&desk), [(3, Some(2))], "the rest of the group follows");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_replica_with_far_more_keys_prevents_an_adoption_only_while_it_answers() {
    let mut desk = Desk::new();
    (desk.server(3).broken, desk.server(3).keys) = (true, 5_000);
    desk.promote_by_hand(2);
    desk.server(1).follows = Some(2);
    desk.pass(3_000);
    assert_eq!(desk.master(), 1);
    assert!(why(&desk).contains("much less data than 127.0.0.1:3"), "{}", why(&desk));
    desk.kill(3);
    desk.pass(3_000);
    assert_eq!(desk.master(), 2, "{}", why(&desk));
}

/// No server accepts writes until the end of the chain is the recorded master.
#[test]
fn the_end_of_a_chain_is_adopted_when_the_master_has_copied_its_data() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    desk.server(2).second = None;
    desk.server(3).follows = Some(2);
    desk.server(1).follows = Some(3);
    desk.pass(5_000);
    assert_eq!((desk.master(), desk.entry().epoch), (2, 1), "{}", why(&desk));
}

#[test]
fn a_master_that_was_made_a_replica_of_its_replica_is_made_a_master_again() {
    let mut desk = Desk::new();
    desk.server(1).follows = Some(2);
    desk.pass(8_000);
    assert_eq!(desk.view().diagnosis.name, "MasterBecameReplica");
    assert_eq!((told(&desk), desk.entry().epoch), (vec![], 0));
    desk.pass(6_000);
    assert_eq!(told(&desk), [(1, None)]);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 1), "every promotion has an epoch");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_master_that_copied_a_foreign_servers_data_is_left_to_the_operator() {
    let mut desk = Desk::new();
    desk.server(1).follows = Some(99);
    desk.server(1).history = "of another world".to_owned();
    desk.pass(60_000);
    assert_eq!(told(&desk), []);
    assert!(why(&desk).contains("this cannot be undone"), "{}", why(&desk));
    // The advice in the diagnosis works.
    let to = Request::Failover {
        group: group(),
        to: Some(addr(2)),
        force: true,
        dry_run: false,
        by: None,
    };
    desk.handle(Event::Request { id: 9, request: to });
    desk.pass(1000);
    assert_eq!((desk.master(), desk.servers[&2].follows), (2, None), "{:?}", desk.answers);
}

/// All servers were power-cycled, and the recorded master restarted with an old configuration file.
fn ring(change: impl FnOnce(&mut Desk)) -> Desk {
    let policy = Policy {
        max_down_time: Duration::from_secs(1),
        crash_down_time: Duration::from_secs(1),
        ..Policy::default()
    };
    let mut desk = Desk::with(policy);
    for port in [1, 2, 3] {
        let server = desk.server(port);
        server.life += 1;
        server.broken = true;
    }
    let master = desk.server(1);
    master.follows = Some(2);
    master.history = "from an append-only file".to_owned();
    change(&mut desk);
    for port in [1, 2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(500);
    for port in [1, 2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(5_000);
    desk
}

#[test]
fn a_master_that_restarts_as_a_replica_of_its_replica_is_a_master_again_at_once() {
    let desk = ring(|_| {});
    assert_eq!(told(&desk), [(1, None)], "{}", desk.view().diagnosis.reason);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 1));
    assert_eq!(desk.entry().drifts_undone, [], "nobody did it by hand");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_master_that_restarts_empty_as_a_replica_of_its_replica_is_replaced_by_it() {
    let desk = ring(|desk| desk.server(1).keys = 0);
    assert_eq!(desk.master(), 2, "{}", desk.view().diagnosis.reason);
    assert!(desk.servers.values().all(|server| server.keys == 10));
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_master_that_refuses_to_be_restored_is_retried_with_backoff() {
    let mut desk = ring(|desk| desk.server(1).refuses_commands = true);
    desk.pass(600_000);
    let asked = told(&desk).len();
    assert!((3..12).contains(&asked), "{asked} times in ten minutes");
    assert!(why(&desk).contains("the last repair of"), "{}", why(&desk));
    desk.server(1).refuses_commands = false;
    desk.pass(400_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn the_recorded_master_is_not_restored_while_there_is_another_master() {
    // The recorded master follows one instance because of its old file, and a different instance
    // was promoted.
    let desk = ring(|desk| {
        desk.promote_by_hand(3);
        desk.server(3).broken = false;
    });
    assert_eq!(told(&desk), [], "{}", desk.view().diagnosis.reason);
    assert!(why(&desk).contains("choose the master with a failover"), "{}", why(&desk));

    // A manual change within the ten seconds.
    let mut desk = Desk::new();
    desk.server(1).follows = Some(2);
    desk.promote_by_hand(3);
    desk.pass(60_000);
    assert!(!told(&desk).contains(&(1, None)), "{:?}", told(&desk));
}

#[test]
fn a_leader_does_not_adopt_a_master_based_on_what_it_saw_as_a_follower() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("b") }));
    desk.promote_by_hand(2);
    desk.server(1).follows = Some(2);
    desk.pass(3_000);
    // The change is undone right before this node becomes the leader.
    desk.server(1).follows = None;
    desk.server(2).follows = Some(1);
    desk.lead();
    desk.pass(5_000);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0));
    assert_eq!(desk.of_kind(Kind::Adoption).len(), 0);
}

#[test]
fn a_master_that_restarts_as_a_replica_with_older_data_is_not_followed() {
    let desk = ring(|desk| {
        desk.server(1).history = "h0".to_owned();
        desk.server(1).offset = 60;
    });
    assert_eq!(desk.master(), 2, "{:?}", told(&desk));
    assert!(!told(&desk).contains(&(1, None)), "{:?}", told(&desk));
}

/// All servers were power-cycled after a failover. The old master restarted as a master. The
/// recorded master could not save its role, and restarted as a replica of the old master. It keeps
/// its data for half a second.
fn back_in_old_roles(change: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(3_000);
    assert_eq!(desk.master(), 2);
    for port in [2, 3] {
        desk.server(port).mood = Mood::Refuses;
        desk.server(port).keys = 40;
    }
    for port in [2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.commands.clear();
    let old = desk.server(1);
    (old.life, old.mood) = (1, Mood::Serves);
    let recorded = desk.server(2);
    (recorded.life, recorded.mood) = (1, Mood::Serves);
    (recorded.follows, recorded.broken) = (Some(1), true);
    recorded.history = "from an append-only file".to_owned();
    change(&mut desk);
    desk.pass(700);
    desk.server(2).broken = false;
    desk.server(3).mood = Mood::Serves;
    desk.pass(5_000);
    desk
}

#[test]
fn a_master_that_restarts_as_a_replica_of_the_old_master_is_restored_in_time() {
    let desk = back_in_old_roles(|_| {});
    assert_eq!(told(&desk), [(2, None), (1, Some(2))], "{}", desk.view().diagnosis.reason);
    assert_eq!((desk.master(), desk.server_keys()), (2, [40, 40, 40]));
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_master_that_restarts_empty_as_a_replica_of_the_old_master_is_replaced_by_it() {
    let desk = back_in_old_roles(|desk| {
        desk.server(2).keys = 0;
        desk.server(3).keys = 0;
    });
    assert_eq!(desk.master(), 1, "{}", desk.view().diagnosis.reason);
    assert_eq!(desk.server_keys(), [10, 10, 10]);
}

#[test]
fn data_copied_from_the_old_master_does_not_overwrite_a_replica_that_has_more() {
    let desk = back_in_old_roles(|desk| {
        desk.server(2).broken = false;
        desk.server(3).priority = 0;
        desk.server(3).mood = Mood::Serves;
        desk.server(3).broken = true;
    });
    assert_eq!(desk.server_keys(), [10, 10, 40], "{:?}", told(&desk));
    assert!(why(&desk).contains("choose the master with a failover"), "{}", why(&desk));
}

#[test]
fn a_manual_switchover_that_promotes_first_is_adopted_at_any_timing() {
    let mut adopted = 0;
    for delay in (8_000..12_500).step_by(100) {
        let mut desk = Desk::new();
        desk.promote_by_hand(2);
        desk.pass(delay);
        if !told(&desk).is_empty() {
            continue;
        }
        desk.server(1).follows = Some(2);
        desk.pass(5_000);
        assert!(!told(&desk).contains(&(2, Some(1))), "after {delay} ms: {:?}", told(&desk));
        assert_eq!(desk.master(), 2, "after {delay} ms");
        adopted += 1;
    }
    assert!(adopted > 10, "{adopted}");
}

#[test]
fn a_manual_switchover_that_demotes_first_is_adopted_at_any_timing() {
    let mut adopted = 0;
    for delay in (8_000..12_500).step_by(100) {
        let mut desk = Desk::new();
        desk.server(1).follows = Some(2);
        desk.pass(delay);
        if !told(&desk).is_empty() {
            continue;
        }
        desk.promote_by_hand(2);
        desk.pass(5_000);
        assert_eq!(told(&desk).first(), Some(&(3, Some(2))), "after {delay} ms: {:?}", told(&desk));
        assert_eq!(desk.master(), 2, "after {delay} ms");
        adopted += 1;
    }
    assert!(adopted > 10, "{adopted}");
}

#[test]
fn a_repair_decided_by_another_leader_does_not_create_a_second_master() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("b") }));
    desk.server(1).follows = Some(2);
    desk.pass(12_000);
    // That leader decides to promote 1 again, and dies. Then an operator promotes 2.
    commit_repair(&mut desk, 1, "MasterBecameReplica", "it was made a replica by hand");
    desk.promote_by_hand(2);
    desk.lead();
    desk.pass(8_000);
    assert!(!told(&desk).contains(&(1, None)), "{:?}", told(&desk));
    assert_eq!(desk.master(), 2, "the old one follows it");
    let repair = desk.of_kind(Kind::Repair)[0];
    assert!(repair.reason.contains("became a master meanwhile"), "{}", repair.reason);
}

#[test]
fn a_master_that_was_made_a_replica_and_restarts_as_one_is_restored_at_once() {
    let mut desk = Desk::new();
    desk.server(1).follows = Some(2);
    desk.pass(2_000);
    desk.server(1).life += 1;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(1_000);
    assert_eq!(told(&desk), [(1, None)]);
}
