//! Full copies: the snapshot, the copy itself, and the short detachment after it.

use super::desk::*;

#[test]
fn a_detached_replica_takes_over_when_its_master_dies() {
    let mut desk = parted();
    desk.kill(2);
    desk.pass(500);
    assert_eq!((desk.master(), desk.copy(1)), (1, None));
    assert_eq!(desk.told(1), ["part", "copy", "part", "promote"]);
    // The master's log is empty. Any replica would need a full copy, regardless of its data, and
    // would repeat it until the next write.
    desk.starts(3, Some(1));
    desk.pass(5000);
    assert!(desk.told(3).is_empty());
    desk.writes(1);
    desk.pass(500);
    assert_eq!(desk.told(3), ["copy"]);
}

#[test]
fn a_detached_replica_that_refuses_the_login_does_not_block_the_others() {
    let mut desk = parted();
    assert_eq!(desk.told(1), ["part", "copy", "part"]);
    desk.server(1).mood = Mood::ShutsOut;
    desk.pass(500);
    desk.starts(3, None);
    desk.pass(3000);
    assert_eq!(desk.told(3), ["part", "copy"], "{:?}", desk.view().diagnosis);
    // The server is found again when it accepts the login.
    desk.server(1).mood = Mood::Serves;
    desk.pass(60_000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
}

/// The command that ends the order to copy would freeze it.
#[test]
fn a_replica_that_receives_writes_after_its_copy_is_not_detached_and_can_take_over() {
    let mut desk = just_copied();
    for _ in 0..40 {
        desk.writes(2);
        desk.writes(1);
        desk.pass(50);
    }
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], None));
    desk.kill(2);
    assert_eq!((desk.told(1), desk.master()), (vec!["promote"], 1));
}

#[test]
fn a_replica_that_only_catches_up_after_its_copy_is_detached() {
    let mut desk = copying();
    desk.copied(1);
    for _ in 0..10 {
        desk.writes(desk.master());
        desk.writes(1);
        desk.pass(50);
    }
    desk.pass(900);
    assert_eq!(desk.told(1), ["part", "copy"]);
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "follow"], None));
}

#[test]
fn the_next_leader_continues_a_full_copy() {
    let mut desk = copying();
    desk.another_leader();
    desk.pass(2000);
    assert_eq!(desk.told(1), ["part", "copy"], "it is not told twice");
    desk.copied(1);
    desk.pass(1500);
    assert_eq!(desk.told(1), ["part"]);
    desk.another_leader();
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
    desk.pass(60_000);
    assert!(desk.told(1).is_empty());
}

#[test]
fn a_replica_that_restarts_in_the_middle_of_its_copy_starts_over() {
    let mut desk = copying();
    assert_eq!(desk.told(1), ["part", "copy"]);
    // Its flags name the right master, and its link is up, but it has only a part of the data.
    desk.kill(1);
    desk.server(1).offset = 50;
    let new = desk.master();
    desk.starts(1, Some(new));
    desk.server(1).link = UP;
    desk.pass(500);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_replica_that_is_ahead_of_its_master_copies_after_a_while() {
    let mut desk = Desk::new();
    desk.server(3).offset = 105;
    desk.pass(9000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
    desk.pass(3000);
    assert_eq!(desk.told(3), ["copy"]);
    // A replica that is probed a moment after its master may report a higher offset each time.
    let mut desk = Desk::new();
    for _ in 0..300 {
        for server in desk.servers.values_mut() {
            server.offset += 1;
        }
        desk.pass(50);
    }
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

#[test]
fn a_copy_command_with_unknown_outcome_is_repeated_even_if_the_server_follows() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.server(1).is_deaf = true;
    desk.server(1).offset = 130;
    desk.starts(1, None);
    desk.pass(300);
    assert_eq!((desk.told(1), desk.servers[&1].mood), (vec!["part", "copy"], Mood::Hangs));
    // The server never read the command. After a restart it follows the master in its flags, with
    // its old data.
    let new = desk.master();
    desk.server(new).offset = 140;
    desk.server(1).is_deaf = false;
    desk.server(1).late = None;
    desk.starts(1, Some(new));
    desk.server(1).link = UP;
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["copy"], Some(FullCopy::Told)));
}

#[test]
fn a_replica_that_dies_while_detached_does_not_block_the_others() {
    let mut desk = copying();
    desk.copied(1);
    desk.pass(2000);
    assert_eq!(
        (desk.told(1), desk.copy(1)),
        (vec!["part", "copy", "part"], Some(FullCopy::Parted))
    );
    desk.kill(1);
    desk.starts(3, None);
    blinks(&mut desk, 3);
    desk.pass(1000);
    assert_eq!(desk.told(3).last(), Some(&"copy"));
}

#[test]
fn a_replica_that_restarts_while_detached_and_follows_another_server_gets_a_new_copy() {
    let mut desk = copying();
    desk.copied(1);
    desk.pass(2000);
    assert_eq!(desk.told(1), ["part", "copy", "part"]);
    // Its flags name another server than the master, and it loads the data of that one.
    assert_eq!(desk.master(), 2);
    desk.starts(1, Some(3));
    blinks(&mut desk, 1);
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["copy"], Some(FullCopy::Told)));
}

#[test]
fn a_server_that_failed_to_detach_is_demoted_at_once_if_it_returns_as_master() {
    let mut desk = copying();
    desk.copied(1);
    desk.server(1).stays = true;
    desk.pass(60_000);
    let parts = desk.told(1).into_iter().filter(|told| *told == "part").count();
    assert!((4..8).contains(&parts), "each of {parts} fails, and the next one waits for longer");
    desk.starts(1, None);
    blinks(&mut desk, 1);
    desk.pass(500);
    assert_eq!(desk.told(1).first(), Some(&"part"));
}

#[test]
fn the_next_leader_repeats_a_copy_that_a_restart_interrupted() {
    // With more than its master, and with as much.
    for offset in [150, 100] {
        let mut desk = copying();
        assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], Some(FullCopy::Told)));
        // The server keeps its data, its flags name the right master, and the node does not notice that
        // it was away.
        desk.server(1).offset = offset;
        desk.server(1).link = UP;
        desk.another_leader();
        desk.pass(10_000);
        assert_eq!(desk.told(1), ["copy"], "{offset}");
    }
}

#[test]
fn a_replica_that_loads_a_copy_gets_no_command_when_its_master_dies() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.writes(2);
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(1)), (2, vec!["part", "copy"]));
    desk.server(2).mood = Mood::Refuses;
    desk.server(3).link = LOST;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(20_000);
    assert_eq!((desk.master(), desk.told(1)), (3, vec![]));
    // Its master returns before it has loaded the whole copy, and would keep sending it the same
    // old snapshot.
    desk.starts(2, None);
    desk.pass(500);
    desk.copied(2);
    assert!(!desk.servers[&2].has_new_copy);
    desk.pass(5000);
    assert_eq!((desk.servers[&2].has_new_copy, desk.told(1)), (true, vec![]));
    // The replica has loaded its copy.
    let server = desk.server(1);
    (server.offset, server.log_is_empty, server.link) = (101, true, LOST);
    desk.pass(1000);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_snapshot_of_the_previous_master_starts_no_copy() {
    let mut desk = Desk::new();
    desk.slow_snapshots = Some(Vec::new());
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(3000);
    desk.kill(2);
    desk.pass(3000);
    let ends = desk.slow_snapshots.take().expect("it was set");
    let [of_previous, of_present] = <[Event; 2]>::try_from(ends).expect("one of each master");
    assert_eq!((desk.master(), desk.told(1)), (3, vec!["part"]));
    desk.handle(of_previous);
    desk.pass(3000);
    assert!(desk.told(1).is_empty());
    desk.handle(of_present);
    desk.pass(500);
    assert_eq!(desk.told(1), ["copy"]);
}

/// Server 3 keeps loading an old snapshot of the master, although it was not told to copy.
fn copying_by_itself() -> Desk {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.starts(3, None);
    desk.server(3).stays = true;
    desk.pass(500);
    desk.starts(3, Some(1));
    (desk.server(3).link, desk.server(3).offset) = (Link::Syncing, 0);
    desk.server(1).has_new_copy = false;
    desk
}

#[test]
fn a_replica_that_began_to_copy_by_itself_gets_one_new_snapshot_after_link_timeout() {
    let mut desk = copying_by_itself();
    let made = [50_000, 20_000, 200_000].map(|ms| {
        desk.pass(ms);
        std::mem::take(&mut desk.server(1).has_new_copy)
    });
    assert_eq!(made, [false, true, false]);
}

#[test]
fn a_new_snapshot_that_was_not_made_is_asked_for_again_less_and_less_often() {
    let mut desk = copying_by_itself();
    desk.slow_snapshots = Some(Vec::new());
    let mut asked = 0;
    for _ in 0..1_200 {
        desk.pass(100);
        for end in desk.slow_snapshots.replace(Vec::new()).expect("it was set") {
            let Event::Commanded { group, id, .. } = end else { panic!("{end:?}") };
            let result = CommandResult::Refused("no space left on device".to_owned());
            desk.handle(Event::Commanded { group, id, result });
            asked += 1;
        }
    }
    assert!((3..10).contains(&asked), "{asked}");
    let warnings = desk.log.iter().filter(|line| line.contains("no space left on device"));
    assert_eq!(warnings.count(), asked);
}

#[test]
fn a_new_snapshot_whose_result_is_lost_with_the_leadership_is_asked_for_again() {
    let mut desk = copying_by_itself();
    desk.slow_snapshots = Some(Vec::new());
    desk.pass(70_000);
    desk.lead();
    desk.pass(5_000);
    assert_eq!(desk.slow_snapshots.expect("it was set").len(), 2);
}

#[test]
fn a_copy_that_was_ordered_gets_no_second_snapshot_however_long_it_takes() {
    let mut desk = copying();
    desk.pass(200_000);
    assert_eq!((desk.copy(1), desk.server(2).has_new_copy), (Some(FullCopy::Told), false));
}

/// The master keeps its snapshot, although it may have other data now.
#[test]
fn a_copy_that_was_ordered_gets_a_new_snapshot_at_once_when_the_master_restarts() {
    let mut desk = copying();
    blinks(&mut desk, 2);
    desk.pass(500);
    assert!(desk.server(2).has_new_copy);
}

/// A server that cannot reach its master answers nothing until its attempt to connect has timed out.
#[test]
fn a_repair_whose_command_blocks_the_server_is_retried_less_and_less_often() {
    for blocked_ms in [500, 1500] {
        let mut desk = Desk::new();
        desk.kill(3);
        desk.kill(1);
        desk.server(3).is_deaf = true;
        let end = desk.now + Duration::from_secs(60);
        while desk.now < end {
            desk.starts(3, Some(2));
            desk.pass(100);
            if desk.servers[&3].mood == Mood::Hangs {
                desk.pass(blocked_ms);
            }
        }
        assert_eq!(desk.told(3), ["copy"; 5], "each one makes the master write all its data");
    }
}

/// A copy empties the log. Its replicas would then ask for entries without a pause, and a command can crash them meanwhile.
#[test]
fn an_old_master_takes_its_copy_after_the_replicas_that_still_follow_it() {
    let mut desk = Desk::new();
    (desk.server(2).follows, desk.server(2).offset) = (Some(3), 120);
    desk.pass(3000);
    desk.force_failover(2);
    desk.pass(3000);
    assert!(desk.server(1).read_only && !desk.told(1).contains(&"copy"));
    assert_eq!(desk.told(3), ["copy"]);
    desk.copied(3);
    desk.pass(6000);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_replica_that_refuses_to_leave_an_old_master_does_not_keep_it_from_its_copy() {
    let mut desk = Desk::new();
    (desk.server(2).follows, desk.server(2).offset) = (Some(3), 120);
    desk.server(3).stays = true;
    desk.pass(3000);
    desk.force_failover(2);
    desk.pass(3000);
    assert_eq!(desk.told(1).last(), Some(&"copy"));
}
