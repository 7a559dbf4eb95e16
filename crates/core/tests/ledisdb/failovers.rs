//! Which replica is promoted, and which of the others keep their data.

use super::desk::*;

#[test]
fn a_replica_with_a_prefix_of_the_data_keeps_it_and_all_others_copy() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.kill(1);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (2, vec!["promote"], vec!["follow"]));
    assert_eq!((desk.copy(1), desk.copy(3)), (Some(FullCopy::Owed), None));
    desk.server(3).offset = 110;
    // The old master returns with the same number of log entries, but different ones.
    desk.server(1).offset = 110;
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], Some(FullCopy::Told)));
    assert_eq!(desk.of_kind(Kind::Demotion)[0].outcome, Outcome::Done);
    let eligible = |desk: &Desk| {
        let view = desk.view();
        view.instances.iter().find(|seen| seen.addr == addr(1)).is_some_and(|seen| seen.eligible)
    };
    // The server gets no other command, however long the copy takes.
    desk.pass(60_000);
    assert!(desk.told(1).is_empty() && !eligible(&desk));
    desk.copied(1);
    desk.pass(900);
    assert!(desk.told(1).is_empty(), "its link is up also for the moment before a copy");
    desk.pass(1000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part"], Some(FullCopy::Parted)));
    assert!(eligible(&desk), "it has all of its copy");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    desk.pass(3000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
    let repairs = desk.of_kind(Kind::Repair);
    assert_eq!(repairs.len(), 1, "{repairs:?}");
    desk.pass(3_600_000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

/// Only the follow command checks a replica's offset. A restart with flags that name the new master does not.
#[test]
fn a_replica_that_missed_its_command_copies_even_after_restarting_as_a_replica() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.server(3).is_deaf = true;
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (2, vec!["follow"]));
    desk.kill(3);
    desk.starts(3, Some(2));
    (desk.server(3).is_deaf, desk.server(3).link) = (false, UP);
    desk.pass(3000);
    assert_eq!((desk.told(3), desk.copy(3)), (vec!["copy"], Some(FullCopy::Told)));
}

#[test]
fn a_master_that_was_dead_at_the_first_probe_is_replaced_by_the_same_rules() {
    let mut desk = Desk::unguarded();
    desk.kill(1);
    desk.add(vec![addr(2), addr(3)]);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (2, vec!["promote"], vec!["follow"]));
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!(desk.told(1), ["part", "copy"]);
}

#[test]
fn a_promotion_that_is_executed_late_is_undone_with_a_full_copy() {
    let mut desk = Desk::new();
    desk.server(2).is_deaf = true;
    desk.server(2).offset = 120;
    desk.pass(500);
    desk.kill(1);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (3, vec!["promote"], vec!["promote"]));
    assert_eq!(desk.copy(2), Some(FullCopy::Owed));
    // The server resumes, and executes the command.
    let late = desk.server(2).late.take().expect("it was told");
    desk.server(2).is_deaf = false;
    desk.server(2).mood = Mood::Serves;
    desk.act(2, &late).expect("nothing is in the way");
    desk.pass(500);
    assert_eq!((desk.told(2), desk.servers[&2].follows), (vec!["part", "copy"], Some(3)));
    assert_eq!(desk.master(), 3);
}

#[test]
fn if_the_new_masters_offset_is_unknown_all_replicas_copy_one_at_a_time() {
    let mut desk = Desk::new();
    desk.server(2).is_vague = true;
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (2, vec!["copy"]));
    desk.starts(1, Some(2));
    desk.server(1).link = UP;
    desk.pass(5000);
    assert!(desk.told(1).is_empty(), "one at a time");
    desk.copied(3);
    desk.pass(10_000);
    assert_eq!((desk.told(3), desk.told(1)), (vec!["part", "follow"], vec!["copy"]));
}

#[test]
fn a_candidate_that_restarted_empty_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.server(2).restarts_empty = true;
    desk.pass(500);
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (3, vec!["promote"]));
    assert_eq!(desk.told(2), ["promote", "copy"], "it refused");
}

/// No replica gets an old snapshot, which the desk asserts. No replica waits for a copy that has
/// already ended.
#[test]
fn a_server_that_comes_back_can_take_over_a_few_seconds_later_every_time() {
    for others in [1, 2] {
        let mut desk = Desk::new();
        if others == 1 {
            desk.kill(3);
        }
        for round in 0..5 {
            let old = desk.master();
            desk.kill(old);
            desk.pass(4000);
            let new = desk.master();
            assert_ne!(new, old, "{others} {round}: {:?}", desk.view().diagnosis);
            desk.writes(new);
            desk.starts(old, None);
            // The other replica may have needed a full copy too.
            for _ in 0..others {
                desk.pass(5000);
                let copying = [1, 2, 3].into_iter();
                let copying = copying.filter(|port| desk.copy(*port) == Some(FullCopy::Told));
                for port in copying.collect::<Vec<_>>() {
                    desk.copied(port);
                }
            }
            desk.pass(5000);
            assert_eq!(desk.copy(old), None, "{others} {round}: {:?}", desk.view().diagnosis);
        }
    }
}

/// After a restart its flags may make it follow the new master, without the order that compares their offsets.
#[test]
fn a_replica_that_was_silent_during_a_failover_that_is_cut_short_needs_a_copy() {
    let mut desk = Desk::unguarded();
    // So that its silence has not been noticed when the other replica is promoted.
    desk.policy.check_interval = Duration::from_secs(1);
    desk.another_leader();
    desk.add(Vec::new());
    desk.pass(5_001);
    (desk.server(3).mood, desk.server(3).offset) = (Mood::JustCutOff, 110);
    desk.kill(1);
    while desk.master() != 2 {
        desk.pass(1);
    }
    assert_eq!((desk.told(3), desk.copy(3)), (vec!["follow"], None));
    desk.kill(2);
    assert_eq!(desk.copy(3), Some(FullCopy::Owed));
}

#[test]
fn a_new_replica_is_not_promoted_until_it_has_replayed_half_of_the_log() {
    for (offset, master) in [(49, 1), (50, 2)] {
        let mut desk = Desk::new();
        desk.kill(3);
        desk.server(2).offset = offset;
        blinks(&mut desk, 2);
        desk.pass(1000);
        desk.kill(1);
        desk.pass(5000);
        assert_eq!(desk.master(), master, "{:?}", desk.view().diagnosis);
    }
}

#[test]
fn replicas_take_a_full_copy_of_a_replica_with_another_log_that_is_promoted_by_force() {
    let mut desk = Desk::new();
    (desk.server(2).follows, desk.server(2).offset) = (Some(3), 120);
    (desk.server(1).offset, desk.server(3).offset) = (110, 110);
    desk.pass(3000);
    desk.force_failover(2);
    assert_eq!((desk.master(), desk.copy(2)), (2, None));
    assert!(desk.copy(3).is_some() && !desk.told(3).contains(&"follow"));
}

#[test]
fn a_failover_does_not_wait_for_the_replicas_of_a_new_master_that_is_a_replica_again() {
    let mut desk = Desk::new();
    desk.server(3).is_deaf = true;
    desk.kill(1);
    assert_eq!((desk.master(), desk.of_kind(Kind::Failover).len()), (2, 0));
    // It restarts between two probes, and its flags name the old master.
    desk.starts(2, Some(1));
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(10);
    let reasons: Vec<_> = desk.of_kind(Kind::Failover).iter().map(|entry| &entry.reason).collect();
    assert!(matches!(reasons[..], [why] if why.contains("became a replica")), "{reasons:?}");
}

#[test]
fn of_equally_advanced_replicas_one_with_a_log_is_promoted() {
    let mut desk = Desk::new();
    desk.server(2).log_is_empty = true;
    desk.pass(500);
    desk.kill(1);
    assert_eq!((desk.master(), desk.told(2)), (3, vec!["follow"]));
}
