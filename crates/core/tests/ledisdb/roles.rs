//! Servers that report another role or master than the record has.

use super::desk::*;

#[test]
fn roles_that_were_forgotten_over_a_power_cut_are_those_of_the_record_again() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.server(2).offset = 200;
    desk.server(3).offset = 200;
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.commands.clear();
    // All servers have the roles that their flags specify.
    for (port, follows) in [(1, None), (2, Some(1)), (3, Some(1))] {
        desk.starts(port, follows);
        desk.server(port).link = UP;
    }
    desk.pass(1000);
    assert_eq!((desk.master(), desk.told(2), desk.copy(2)), (2, vec!["promote"], None));
    assert_eq!(desk.told(1), ["part", "copy"]);
    desk.copied(1);
    desk.pass(5000);
    assert_eq!(desk.told(3), ["copy"], "it followed a master that had less");
}

#[test]
fn a_manually_promoted_master_is_adopted_when_the_old_one_follows_it() {
    let mut desk = Desk::new();
    desk.server(2).follows = None;
    desk.server(1).follows = Some(2);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    assert_eq!(desk.of_kind(Kind::Adoption).len(), 1);
    // After a manual promotion, the offset at which the other servers diverge is unknown.
    assert_eq!((desk.told(1), desk.told(2)), (vec!["copy"], vec![]));
    desk.copied(1);
    desk.pass(10_000);
    desk.copied(3);
    desk.pass(10_000);
    assert_eq!(
        (desk.told(1), desk.told(3)),
        (vec!["part", "follow"], vec!["copy", "part", "follow"])
    );
    assert_eq!([1, 2, 3].map(|port| desk.copy(port)), [None; 3]);
}

#[test]
fn writes_to_a_second_master_are_counted_in_log_entries() {
    let mut desk = Desk::new();
    desk.server(3).follows = None;
    desk.pass(1000);
    desk.server(3).offset += 7;
    desk.pass(15_000);
    assert_eq!(desk.told(3), ["part", "copy"]);
    let demotion = desk.of_kind(Kind::Demotion)[0];
    assert_eq!(demotion.bytes_possibly_lost, Some(7), "{demotion:?}");
    assert!(demotion.reason.contains("7 log entries were written to it"), "{}", demotion.reason);
}

#[test]
fn a_replica_that_is_pointed_away_and_back_has_to_copy() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(99);
    desk.server(3).link = LOST;
    desk.pass(9000);
    assert!(desk.commands.is_empty());
    desk.pass(3000);
    assert_eq!(desk.told(3), ["copy"]);
}

/// An unknown address may be another name of the master, as long as the replica gets the master's
/// writes from it.
#[test]
fn a_replica_that_gets_no_data_from_an_unknown_address_is_only_reported() {
    let said = |is_fed: bool| {
        let mut desk = Desk::new();
        desk.server(3).calls_it = Some(Addr::new("10.0.0.9", 1).expect("an address"));
        for _ in 0..60 {
            for (_, server) in desk.servers.iter_mut().filter(|(port, _)| is_fed || **port != 3) {
                server.offset += 1;
            }
            desk.pass(500);
        }
        assert!(desk.commands.is_empty(), "it may be another server by now: {:?}", desk.commands);
        let diagnosis = desk.view().diagnosis;
        (diagnosis.name, diagnosis.not_acting_because.unwrap_or_default())
    };
    assert_eq!(said(true), ("Healthy", String::new()));
    let (name, why) = said(false);
    assert_eq!(name, "ReplicaOfWrongMaster");
    assert!(why.contains("receives no data of 127.0.0.1:1"), "{why}");
}

/// Starts a replica of an address that has the master's port, and is unknown to the group.
fn start_with_unknown_master(desk: &mut Desk, port: u16, offset: u64) {
    desk.starts(port, Some(99));
    desk.server(port).calls_it = Addr::new("10.0.0.9", desk.master()).ok();
    desk.server(port).offset = offset;
    desk.pass(30_000);
}

#[test]
fn a_strangers_replica_at_the_address_of_the_old_master_keeps_its_data() {
    let mut desk = Desk::new();
    desk.kill(1);
    start_with_unknown_master(&mut desk, 1, 100);
    assert_eq!((desk.view().diagnosis.name, desk.told(1)), ("ReplicaOfWrongMaster", vec![]));
}

#[test]
fn an_outdated_list_vouches_only_for_a_replica_with_the_offset_of_the_master() {
    for (offset, master, told) in [(40, 3, vec![]), (500, 3, vec![]), (100, 2, vec!["promote"])] {
        let mut desk = Desk::new();
        desk.server(2).is_listed = true;
        desk.kill(2);
        start_with_unknown_master(&mut desk, 2, offset);
        desk.kill(1);
        desk.pass(30_000);
        assert_eq!((desk.master(), desk.told(2)), (master, told), "{offset}");
    }
}

#[test]
fn a_list_is_outdated_also_if_the_replica_restarts_before_it_counts_as_down() {
    let mut desk = Desk::new();
    desk.policy.crash_down_time = desk.policy.max_down_time;
    desk.another_leader();
    desk.pass(3000);
    desk.server(2).is_listed = true;
    desk.kill(2);
    start_with_unknown_master(&mut desk, 2, 40);
    assert!(desk.entry().instances[&addr(1)].names.is_empty(), "the master got a stranger's name");
}

#[test]
fn a_replica_that_reconnects_as_a_master_is_not_treated_as_a_manual_change() {
    let mut desk = Desk::new();
    desk.starts(3, None);
    blinks(&mut desk, 3);
    desk.pass(500);
    assert_eq!(desk.told(3), ["part", "copy"]);
    let demotion = desk.of_kind(Kind::Demotion)[0];
    assert!(demotion.reason.contains("came back as a master"), "{}", demotion.reason);
}

#[test]
fn a_second_master_is_retried_soon_however_often_it_refused() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.starts(1, None);
    desk.server(1).stays = true;
    desk.pass(60_000);
    desk.told(1);
    desk.server(1).stays = false;
    desk.pass(6_000);
    assert_eq!(desk.told(1), ["part", "copy"]);
}

#[test]
fn a_restarted_second_master_does_not_wait_for_the_failures_of_its_last_process() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.starts(1, None);
    desk.server(1).stays = true;
    desk.pass(1_000);
    desk.kill(1);
    desk.server(1).stays = false;
    desk.starts(1, None);
    desk.pass(200);
    assert!(!desk.facts(1).takes_writes());
}

#[test]
fn a_second_master_refuses_writes_while_another_server_is_being_parted() {
    let mut desk = just_copied();
    desk.pass(1500);
    assert_eq!(desk.copy(1), Some(FullCopy::Parted));
    desk.starts(3, None);
    desk.pass(150);
    assert_eq!((desk.told(3), desk.copy(1)), (vec!["part"], Some(FullCopy::Parted)));
    // The replica also does not wait for a copy that takes long to make.
    desk.pass(3000);
    assert_eq!((desk.told(3), desk.copy(1)), (vec!["copy"], None));
}

#[test]
fn a_replica_that_was_a_master_while_no_node_led_has_to_copy_although_it_follows_again() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::None));
    desk.server(2).follows = None;
    desk.writes(2);
    desk.writes(1);
    desk.writes(3);
    desk.pass(500);
    desk.kill(2);
    desk.starts(2, Some(1));
    desk.pass(500);
    desk.lead();
    desk.pass(3000);
    assert_eq!((desk.told(2), desk.told(3)), (vec!["copy"], vec![]));
}

#[test]
fn a_follower_reports_a_second_master_only_if_the_leader_has_not_made_it_read_only() {
    for is_stopped in [true, false] {
        let mut desk = Desk::new();
        desk.policy.check_interval = Duration::from_secs(5);
        desk.another_leader();
        desk.pass(10_000);
        desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("other") }));
        desk.starts(3, None);
        desk.handle(Event::Ended { addr: addr(3) });
        desk.pass(10);
        assert_eq!(desk.view().instances[2].role, "master");
        desk.server(3).read_only = is_stopped;
        desk.pass(1100);
        assert_eq!(desk.view().diagnosis.name, if is_stopped { "Healthy" } else { "TwoMasters" });
    }
}
