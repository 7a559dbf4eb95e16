//! A master that restarts within its down time, with its data or without.

use super::desk::*;

/// A desk that gives a master the time to restart.
fn patient() -> Desk {
    Desk::with(Policy {
        max_down_time: Duration::from_secs(1),
        crash_down_time: Duration::from_secs(1),
        ..Policy::default()
    })
}

/// A desk whose master restarted at once, as under a supervisor. No connection was refused, and the
/// master has a new run id and a new history. Its replicas have not reconnected yet.
fn restarted(keys: u64, change: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = patient();
    desk.commands.clear();
    let master = desk.server(1);
    master.keys = keys;
    master.offset = 0;
    master.life += 1;
    master.history = "restarted".to_owned();
    for port in [2, 3] {
        desk.server(port).broken = true;
    }
    change(&mut desk);
    desk.handle(Event::Ended { addr: addr(1) });
    desk
}

/// The same with no data left: one replica was wiped, and the other does not answer.
fn wiped_or_gone() -> Desk {
    let mut desk = restarted(0, |desk| {
        desk.server(2).keys = 0;
        desk.server(2).broken = false;
        desk.server(3).mood = Mood::Refuses;
    });
    desk.handle(Event::Ended { addr: addr(3) });
    desk
}

#[test]
fn the_most_advanced_replica_replaces_a_master_that_restarted_empty_before_it_is_wiped() {
    let mut desk = restarted(0, |desk| desk.server(3).offset = 101);
    desk.pass(20);
    assert_eq!(desk.master(), 3);
    assert_eq!(desk.commands.first().map(|(port, _)| *port), Some(3), "{:?}", desk.commands);
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(3000);
    let [failover] = desk.of_kind(Kind::Failover)[..] else { panic!("one failover") };
    assert_eq!(failover.cause, "MasterRestartedEmpty");
    assert!(failover.reason.contains("restarted") && failover.reason.contains("no keys"));
    assert_eq!(failover.bytes_possibly_lost, None, "it cannot be known");
    assert_eq!((desk.servers[&1].follows, desk.servers[&2].follows), (Some(3), Some(3)));
    assert!(desk.servers.values().all(|server| server.keys == 10));
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_master_that_restarted_with_its_data_goes_on() {
    // The master loads an append-only file: it has the same keys and a new history that starts at
    // offset zero.
    let mut desk = restarted(10, |_| {});
    desk.pass(20);
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));

    // Now that the new run id is recorded, the master's next death is handled as usual.
    desk.kill(1);
    desk.pass(2000);
    assert_eq!(desk.entry().epoch, 1);
}

#[test]
fn a_restarted_master_without_a_key_count_is_asked_at_a_moderate_pace_and_goes_on() {
    // The desk fails if a server is asked again and again while no time passes.
    let mut desk = restarted(10, |desk| desk.server(1).tells_keys = false);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.entry().master_run_id.as_deref()), (1, Some("1-1")));
}

#[test]
fn a_late_answer_of_a_process_before_the_recorded_one_is_no_restart() {
    for late_by in [300, 1_500] {
        let mut desk = Desk::with(Policy {
            check_interval: Duration::from_secs(1),
            max_down_time: Duration::from_secs(5),
            ..Policy::default()
        });
        desk.hang(1);
        while !desk.unanswered.contains_key(&1) {
            desk.pass(10);
        }
        let earlier = Facts { keys: Some(0), offset: 0, ..desk.facts(1) };
        desk.pass(late_by);
        // Meanwhile it has restarted with the data of the group, and another leader has recorded that.
        desk.server(1).life += 1;
        desk.commit(|entry| entry.master_run_id = Some("1-1".into()));
        desk.answer_late(1, earlier);
        desk.pass(900);
        assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"), "late by {late_by} ms");

        desk.start(1);
        assert_eq!(desk.of_kind(Kind::Failover).len(), 0, "late by {late_by} ms");
        assert_eq!(desk.view().diagnosis.name, "Healthy");
    }
}

#[test]
fn a_replica_whose_key_count_is_awaited_does_not_delay_the_repointing_of_another() {
    let mut desk = Desk::new();
    let silent_on_keys = Server { tells_keys: false, priority: 0, ..desk.servers[&3].clone() };
    desk.servers.insert(4, desk.servers[&3].clone());
    desk.servers.insert(3, Server { life: 1, ..silent_on_keys });
    desk.pass(5000);
    desk.kill(1);
    assert_eq!((desk.master(), desk.servers[&4].follows), (2, Some(2)));
    assert_eq!(desk.servers[&3].follows, Some(1), "it may have more than the new master");
    desk.pass(300);
    assert_eq!(desk.servers[&3].follows, Some(2));
}

#[test]
fn the_replica_with_the_newest_history_of_a_restarted_master_takes_over_from_it() {
    let mut desk = restarted(10, |_| {});
    desk.pass(20);
    // The master begins a new history when its first replica connects, and hangs before the next
    // probe.
    desk.server(1).history = "counted for its replica".to_owned();
    desk.server(1).offset = 7;
    desk.server(3).broken = false;
    desk.server(3).offset = 7;
    desk.hang(1);
    desk.pass(3000);
    assert_eq!(desk.master(), 3, "2 has more bytes, and of an older history");
}

#[test]
fn an_outdated_key_count_does_not_disqualify_a_copy_of_a_restarted_master() {
    for held in [10, 1_000] {
        let mut desk = patient();
        desk.server(1).keys = held;
        desk.pass(3_000);
        // All keys but ten are deleted, and a replica restarts before its keys are counted again.
        desk.counting_always = false;
        desk.server(1).keys = 10;
        desk.kill(2);
        desk.server(2).life += 1;
        desk.start(2);
        desk.counting_always = true;
        desk.pass(3_000);

        desk.kill(1);
        desk.pass(200);
        // The master was back for a moment, and one replica copied its writes.
        let copy = desk.server(3);
        copy.history = "restarted".to_owned();
        copy.offset = 7;
        desk.pass(3_000);
        assert_eq!(desk.master(), 3, "2 has more bytes, and of an older history; held {held}");
    }
}

#[test]
fn a_late_answer_of_a_hung_replica_does_not_change_the_masters_history() {
    let mut desk = restarted(10, |desk| desk.hang(3));
    // Its history is now so old that the record no longer stores it.
    for history in ["one", "two", "three", "four"] {
        desk.server(1).history = history.to_owned();
        desk.server(2).broken = false;
        desk.pass(3000);
    }
    assert!(!desk.entry().lineage.contains(&ReplicationId("h0".into())));
    desk.hang(1);
    while desk.view().instances[0].how == How::Replied {
        desk.pass(10);
    }
    // The replica resumes, and answers an earlier probe before it notices that its link is down.
    let mut facts = desk.facts(3);
    facts.role = Role::Replica { master: addr(1), link: Link::Up { last_io_secs: 0 } };
    facts.replication_id = Some(ReplicationId("h0".into()));
    let awake = Server {
        mood: Mood::Serves,
        broken: true,
        history: "h0".to_owned(),
        ..desk.servers[&3].clone()
    };
    desk.servers.insert(3, Server { offset: 200, ..awake });
    desk.answer_late(3, facts);
    desk.pass(3000);
    assert_eq!(desk.master(), 2, "3 has more bytes, and of a history that was over long ago");
}

#[test]
fn a_stalled_copy_of_a_history_that_has_left_the_record_is_not_the_newest() {
    for fail in [Desk::hang, Desk::kill] {
        let mut desk = restarted(10, |desk| desk.server(2).broken = false);
        for history in ["stalled", "one", "two", "three", "four"] {
            desk.server(1).history = history.to_owned();
            desk.pass(3000);
        }
        assert!(!desk.entry().lineage.contains(&ReplicationId("stalled".into())));
        let late = desk.server(3);
        (late.history, late.offset) = ("stalled".to_owned(), 200);
        fail(&mut desk, 1);
        desk.pass(3000);
        assert_eq!(desk.master(), 2, "3 lacks all that was written in four histories");
    }
}

#[test]
fn a_replica_whose_link_outlived_its_history_does_not_bring_it_back_into_the_record() {
    let mut desk = restarted(10, |desk| desk.server(2).broken = false);
    for history in ["stalled", "one", "two", "three", "four"] {
        desk.server(1).history = history.to_owned();
        desk.pass(3000);
    }
    let before = desk.entry().lineage.clone();
    desk.hang(3);
    while !desk.unanswered.contains_key(&3) {
        desk.pass(1);
    }
    let mut facts = desk.facts(3);
    facts.role = Role::Replica { master: addr(1), link: Link::Up { last_io_secs: 0 } };
    facts.replication_id = Some(ReplicationId("stalled".into()));
    desk.answer_late(3, facts);
    desk.pass(100);
    assert_eq!(desk.entry().lineage, before);
}

#[test]
fn a_master_that_went_back_to_an_old_snapshot_is_replaced_and_one_that_lacks_nothing_is_not() {
    for (offset, master) in [(100, 1), (60, 2)] {
        let mut desk = restarted(10, |desk| {
            desk.server(1).second = Some("h0".to_owned());
            desk.server(1).offset = offset;
        });
        desk.pass(20);
        assert_eq!(desk.master(), master, "restarted at offset {offset}");
    }
}

#[test]
fn a_master_that_went_back_to_the_history_of_an_earlier_master_is_replaced() {
    // Server 2 was once a replica, and its file dates from that time. It holds most of the keys, so
    // the key count does not show the loss.
    let mut desk = patient();
    desk.kill(1);
    desk.pass(1000);
    desk.server(1).life += 1;
    desk.start(1);
    assert_eq!((desk.master(), desk.servers[&1].follows), (2, Some(2)));
    for port in [1, 3] {
        let replica = desk.server(port);
        (replica.offset, replica.broken) = (200, true);
    }
    let master = desk.server(2);
    (master.keys, master.offset, master.life) = (9, 100, 1);
    master.history = "restarted".to_owned();
    master.second = Some("h0".to_owned());
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(20);
    assert_ne!(desk.master(), 2, "{:?}", desk.entry().lineage);
    assert_eq!(desk.entry().epoch, 2);
}

#[test]
fn a_master_that_went_back_to_a_history_that_the_program_never_saw_is_replaced_too() {
    let mut desk = restarted(10, |desk| {
        let master = desk.server(1);
        (master.second, master.offset) = (Some("before".to_owned()), 60);
        // The history that it had as a replica continued in the current history.
        desk.server(3).second = Some("before".to_owned());
    });
    desk.pass(20);
    assert_ne!(desk.master(), 1);
}

#[test]
fn a_master_that_went_back_to_a_history_that_no_server_remembers_is_replaced() {
    // Its offset can be the higher one, because a master that loads an append-only file counts from zero again.
    for offset in [60, 5_000] {
        let mut desk = restarted(9, |desk| {
            let master = desk.server(1);
            (master.second, master.offset) = (Some("five masters ago".to_owned()), offset);
        });
        desk.pass(20);
        assert_eq!(desk.master(), 2, "restarted at offset {offset}");
    }
}

#[test]
fn an_unknown_history_is_judged_by_its_offset_if_the_replicas_lost_their_links_long_ago() {
    for (offset, master) in [(60, 2), (5_000, 1)] {
        let mut desk = patient();
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.pass(120_000);
        let server = desk.server(1);
        (server.life, server.history) = (1, "restarted".to_owned());
        (server.second, server.offset) = (Some("never seen".to_owned()), offset);
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(20);
        assert_eq!(desk.master(), master, "restarted at offset {offset}");
    }
}

#[test]
fn the_next_candidate_replaces_an_emptied_master_if_the_first_one_refuses() {
    let desk = restarted(0, |desk| desk.server(2).refuses_commands = true);
    assert_eq!(desk.master(), 3);
    let outcomes: Vec<Outcome> = desk.of_kind(Kind::Failover).iter().map(|it| it.outcome).collect();
    assert_eq!(outcomes, [Outcome::Done]);
}

#[test]
fn when_all_servers_lost_the_data_none_is_promoted_and_the_loss_is_recorded() {
    let mut desk = restarted(0, |desk| {
        for port in [2, 3] {
            desk.server(port).broken = false;
        }
    });
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    let [lost] = desk.of_kind(Kind::Failover)[..] else { panic!("one entry") };
    assert_eq!((lost.outcome, lost.cause.as_str()), (Outcome::Failed, "MasterRestartedEmpty"));
    assert!(lost.reason.contains("10 keys") && lost.reason.contains("backup"), "{}", lost.reason);
    assert_eq!(desk.view().diagnosis.name, "Healthy", "there is nothing left to be done");
}

#[test]
fn a_partial_data_loss_of_the_master_is_recorded_in_the_history() {
    // (keys, where its file ends, what the history says, how many bytes)
    let cases = [
        (4, None, Some("4 keys, after 10 keys at the last count"), None),
        (10, Some(("h0", 60)), Some("older data: it lacks the last 40 bytes"), Some(40)),
        (9, Some(("forgotten", 60)), Some("older data: the number of writes"), None),
        (9, Some(("forgotten", 5_000)), Some("older data: the number of writes"), None),
        (10, Some(("h0", 100)), None, None),
        // It lacks only a ping.
        (10, Some(("h0", 86)), None, None),
        (10, None, None, None),
    ];
    for (keys, file, says, bytes) in cases {
        let mut desk = restarted(keys, |desk| {
            if let Some((history, offset)) = file {
                let master = desk.server(1);
                master.second = Some(history.to_owned());
                (master.second_offset, master.offset) = (Some(offset), offset);
            }
            // Its replicas have copied its data.
            for port in [2, 3] {
                desk.server(port).broken = false;
            }
        });
        desk.pass(3000);
        assert_eq!((desk.master(), desk.commands.len()), (1, 0));
        let failed = desk.of_kind(Kind::Failover);
        assert_eq!(failed.len(), usize::from(says.is_some()), "{keys} keys, {file:?}: {failed:?}");
        if let (Some(says), [lost]) = (says, &failed[..]) {
            assert!(lost.reason.contains(says), "{}", lost.reason);
            assert_eq!((lost.outcome, lost.bytes_possibly_lost), (Outcome::Failed, bytes));
        }
    }
}

#[test]
fn an_empty_master_is_not_accepted_while_a_replica_that_may_have_data_is_down() {
    let mut desk = wiped_or_gone();
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterRestartedEmpty");
    let reason = &view.diagnosis.reason;
    assert!(reason.contains("from 127.0.0.1:3, which may have its data"), "{reason}");
    desk.server(3).mood = Mood::Serves;
    desk.pass(500);
    assert_eq!(desk.master(), 3, "it came back with the data, and before it was wiped");
}

#[test]
fn an_empty_master_that_restarts_again_still_counts_as_emptied() {
    let mut desk = wiped_or_gone();
    desk.pass(3000);
    let master = desk.server(1);
    master.keys = 4;
    master.life += 1;
    master.history = "restarted again".to_owned();
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(3).mood = Mood::Serves;
    desk.pass(500);
    assert_eq!((desk.master(), desk.servers[&3].keys), (3, 10));
}

#[test]
fn a_replica_that_finished_loading_is_counted_before_an_empty_master_is_kept() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    desk.pass(3000);
    let full = desk.server(3);
    full.life += 1;
    full.mood = Mood::Loads;
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(3).mood = Mood::Serves;
    desk.pass(2000);
    assert_eq!((desk.master(), desk.servers[&3].keys), (3, 10));
}

#[test]
fn a_master_that_was_filled_again_meanwhile_is_counted_before_it_is_replaced() {
    for (filled, master) in [(0, 3), (100, 1)] {
        let mut desk = wiped_or_gone();
        desk.counting_always = false;
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
        desk.server(1).keys = filled;
        desk.server(3).mood = Mood::Serves;
        desk.pass(500);
        assert_eq!(desk.master(), master, "with {filled} keys");
    }
}

#[test]
fn a_new_key_count_of_a_master_that_answers_without_one_is_awaited_for_a_moment() {
    for (late_ms, master) in [(150, 1), (250, 3)] {
        let mut desk = wiped_or_gone();
        desk.pass(3000);
        (desk.server(1).keys, desk.server(1).tells_keys) = (100, false);
        desk.pass(2000);
        desk.server(3).mood = Mood::Serves;
        desk.handle(Event::Ended { addr: addr(3) });
        desk.pass(late_ms);
        desk.server(1).tells_keys = true;
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(3000);
        assert_eq!(desk.master(), master, "after {late_ms} ms");
    }
}

#[test]
fn a_briefly_silent_master_is_not_replaced_because_of_an_old_key_count() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    // Its keys were counted half a second ago, and are counted once a second.
    desk.pass(3700);
    desk.server(1).keys = 100;
    desk.hang(1);
    desk.pass(600);
    desk.server(3).mood = Mood::Serves;
    desk.pass(380);
    desk.server(1).mood = Mood::Serves;
    desk.pass(3000);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0));
}

#[test]
fn a_master_that_was_filled_again_before_it_could_be_replaced_stays() {
    let mut desk = restarted(0, |desk| {
        desk.counting_always = false;
        desk.committing = false;
    });
    desk.pass(20);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(1).keys = 100;
    desk.pass(3000);
    desk.committing = true;
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
    assert_eq!(desk.entry().epoch, 0);
}

#[test]
fn an_empty_master_is_counted_again_while_its_replicas_are_awaited() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    desk.pass(3000);
    desk.server(1).keys = 100;
    desk.pass(3000);
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterRestartedEmpty", "they are waited for all the same");
    assert!(view.diagnosis.reason.contains("with 100 keys"), "{}", view.diagnosis.reason);
}

#[test]
fn a_candidate_that_was_wiped_just_before_its_promotion_wipes_no_replica() {
    let mut desk = restarted(0, |desk| {
        desk.counting_always = false;
        for (port, keys) in [(2, 6000), (3, 5000)] {
            let kept = desk.server(port);
            kept.life += 1;
            kept.history = format!("from an append-only file of {port}");
            kept.keys = keys;
        }
        desk.server(2).copies_late = true;
    });
    for port in [2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(3000);
    assert_eq!((desk.master(), desk.servers[&2].keys), (2, 0));
    assert_eq!(desk.servers[&3].keys, 5000);
    let view = desk.view();
    let why = view.diagnosis.not_acting_because.unwrap_or_default();
    assert!(why.contains("5000 keys") && why.contains("force"), "{why}");
}

#[test]
fn a_server_that_is_away_for_too_long_is_not_waited_for() {
    let mut desk = wiped_or_gone();
    desk.pass(62_000);
    assert_eq!(desk.master(), 1);
    assert_ne!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
}

#[test]
fn an_old_master_with_data_is_not_demoted_to_one_that_came_back_empty() {
    // Server 1 dies, and 2 takes over. Then 2 and 3 die. Server 1 returns with its old data, and 2
    // returns empty.
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.pass(2000);
    desk.commands.clear();
    desk.server(1).life += 1;
    desk.start(1);
    assert_eq!(desk.commands, [], "its history lacks what 2 took: a person has to say so");
    assert_eq!(desk.view().diagnosis.name, "NoEligibleReplica");
    let empty = desk.server(2);
    empty.life += 1;
    empty.keys = 0;
    empty.history = "new".to_owned();
    empty.second = None;
    desk.start(2);
    assert_eq!(desk.master(), 1, "what 2 had is gone: the data of 1 is the best there is");
    assert_eq!(desk.servers[&2].follows, Some(1));
    assert_eq!(desk.servers[&2].keys, 10);
}

#[test]
fn a_returned_master_is_demoted_or_kept_by_a_fresh_key_count_of_the_new_one() {
    for (filled, demoted) in [(5000, true), (10, false)] {
        let mut desk = Desk::new();
        // Each server was counted with ten keys. From now on, servers report their key count only
        // on new connections.
        desk.counting_always = false;
        for port in [1, 2, 3] {
            desk.server(port).keys = filled;
        }
        desk.pass(3000);
        desk.kill(1);
        desk.pass(500);
        let master = desk.master();
        assert_ne!(master, 1);
        desk.server(1).keys = 5000;
        desk.server(1).life += 1;
        desk.start(1);
        let view = desk.view();
        let follows = desk.servers[&1].follows;
        assert_eq!(follows, demoted.then_some(master), "{:?}", view.diagnosis);
    }
}

#[test]
fn an_old_master_that_was_filled_before_it_hung_is_counted_before_it_is_demoted() {
    for (filled, demoted) in [(5000, false), (20, true)] {
        let mut desk = Desk::new();
        // Each server was counted with ten keys. From now on, servers report their key count only
        // on new connections.
        desk.counting_always = false;
        desk.pass(3000);
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.server(1).keys = filled;
        desk.hang(1);
        // Its latest probe is still unanswered, so the next one need not use a new connection.
        desk.pass(2700);
        for port in [2, 3] {
            desk.server(port).broken = false;
        }
        let master = desk.master();
        assert_ne!(master, 1);
        // The probe on the old connection is answered first, without a key count.
        let facts = Facts { keys: None, ..desk.facts(1) };
        desk.server(1).mood = Mood::Serves;
        desk.answer_late(1, facts);
        desk.pass(3000);
        let view = desk.view();
        let follows = desk.servers[&1].follows;
        assert_eq!(follows, demoted.then_some(master), "{:?}", view.diagnosis);
    }
}

#[test]
fn a_server_with_data_of_an_unknown_history_is_neither_promoted_nor_wiped() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(1000);
    desk.kill(3);
    desk.kill(2);
    desk.pass(2000);
    desk.commands.clear();
    let old = desk.server(1);
    old.life += 1;
    old.history = "from an append-only file".to_owned();
    desk.start(1);
    let empty = desk.server(2);
    empty.life += 1;
    empty.keys = 0;
    empty.history = "new".to_owned();
    empty.second = None;
    desk.start(2);
    assert_eq!((desk.master(), desk.commands.len()), (2, 0));
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterRestartedEmpty");
    assert!(view.diagnosis.reason.contains("force"), "{}", view.diagnosis.reason);
    desk.server(2).keys = 3;
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (2, 0), "clients wrote a little to it");
    let to = Request::Failover {
        group: group(),
        to: Some(addr(1)),
        force: true,
        dry_run: false,
        by: None,
    };
    desk.handle(Event::Request { id: 9, request: to });
    desk.pass(1000);
    assert_eq!((desk.master(), desk.servers[&2].keys), (1, 10), "{:?}", desk.answers);
}

#[test]
fn an_empty_master_is_counted_again_when_it_has_loaded_its_data() {
    let policy = Policy { check_interval: Duration::from_millis(250), ..Policy::default() };
    let mut desk = Desk::with(policy);
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.pass(2000);
    // Both servers restarted as replicas of the dead server, because of their configuration files.
    // One has its data.
    desk.counting_always = false;
    for (port, keys, history) in [(3, 10, "from an append-only file"), (2, 0, "new")] {
        let again = desk.server(port);
        again.life += 1;
        again.follows = Some(1);
        (again.keys, again.history, again.second) = (keys, history.to_owned(), None);
        desk.start(port);
    }
    desk.pass(1000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    // The server loads its empty data set for longer than it takes to probe the others, and reports
    // nothing meanwhile.
    let again = desk.server(2);
    again.life += 1;
    again.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(2000);
    desk.server(2).mood = Mood::Serves;
    desk.commands.clear();
    desk.pass(2000);
    assert_eq!(desk.commands, [], "nobody is to follow it");
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
}

#[test]
fn a_replica_that_read_its_own_disk_replaces_a_master_that_came_back_with_nothing() {
    // All servers lost power. Data from an append-only file has no replication id that the group
    // knows.
    let mut desk = restarted(0, |desk| {
        for (port, keys, offset) in [(2, 10, 0), (3, 7, 900)] {
            let kept = desk.server(port);
            kept.life += 1;
            kept.history = format!("from an append-only file of {port}");
            kept.keys = keys;
            kept.offset = offset;
        }
    });
    for port in [2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(500);
    assert_eq!(desk.master(), 2, "it holds the most");
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(3000);
    assert!(desk.servers.values().all(|server| server.keys == 10), "{:?}", desk.servers);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_replica_that_read_its_own_disk_does_not_replace_a_master_that_has_some_of_it() {
    let mut desk = restarted(4, |desk| {
        for port in [2, 3] {
            let kept = desk.server(port);
            kept.life += 1;
            kept.history = "from an append-only file".to_owned();
        }
    });
    for port in [2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(3000);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0), "whose data is newer is not known");
}

#[test]
fn a_master_with_an_old_snapshot_that_is_seen_a_moment_before_its_replicas_is_replaced() {
    let mut desk = restarted(10, |desk| {
        desk.server(1).second = Some("h0".to_owned());
        desk.server(1).offset = 60;
        for port in [2, 3] {
            desk.server(port).mood = Mood::Refuses;
            desk.handle(Event::Ended { addr: addr(port) });
        }
        desk.pass(5);
    });
    desk.pass(50);
    for port in [2, 3] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.pass(100);
    assert_eq!(desk.master(), 2);
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(3000);
    assert_eq!(desk.of_kind(Kind::Failover)[0].cause, "MasterRestartedEmpty");
}

#[test]
fn slow_replicas_that_had_more_than_an_old_snapshot_are_awaited_until_they_count_as_down() {
    for (offset, silent_ms, master) in [(60, 500, 2), (60, 2500, 1), (100, 500, 1)] {
        let mut desk = restarted(10, |desk| {
            desk.server(1).second = Some("h0".to_owned());
            desk.server(1).offset = offset;
            [2, 3].into_iter().for_each(|port| desk.hang(port));
        });
        desk.pass(silent_ms);
        let is_accepted = desk.entry().master_run_id.as_deref() == Some("1-1");
        assert_eq!(is_accepted, master == 1, "offset {offset}, after {silent_ms} ms");
        for port in [2, 3] {
            desk.server(port).mood = Mood::Serves;
            let facts = desk.facts(port);
            desk.answer_late(port, facts);
        }
        desk.pass(3000);
        assert_eq!(desk.master(), master, "offset {offset}, after {silent_ms} ms");
    }
}

#[test]
fn a_master_that_restarted_with_data_waits_only_briefly_for_down_replicas() {
    let mut desk = restarted(10, |desk| {
        for port in [2, 3] {
            desk.server(port).mood = Mood::Refuses;
            desk.handle(Event::Ended { addr: addr(port) });
        }
    });
    desk.pass(500);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"));
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
}

#[test]
fn a_master_that_restarts_empty_is_not_replaced_during_a_pause() {
    let mut desk = Desk::new();
    desk.pause(None);
    let master = desk.server(1);
    master.keys = 0;
    master.life += 1;
    master.history = "restarted".to_owned();
    for port in [2, 3] {
        desk.server(port).broken = true;
    }
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.resume();
    assert_eq!(desk.master(), 2, "it was not too late");
}

#[test]
fn a_master_that_was_filled_while_a_pause_lasted_is_counted_when_it_ends() {
    for (filled, master) in [(100, 1), (0, 2)] {
        let mut desk = Desk::new();
        desk.pause(None);
        let emptied = desk.server(1);
        emptied.keys = 0;
        emptied.life += 1;
        emptied.history = "restarted".to_owned();
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
        desk.counting_always = false;
        desk.pass(3000);
        desk.server(1).keys = filled;
        desk.resume();
        assert_eq!(desk.master(), master, "with {filled} keys");
    }
}

#[test]
fn a_replica_that_was_wiped_while_nothing_could_be_decided_is_not_promoted() {
    let mut desk = restarted(0, |desk| desk.committing = false);
    desk.pass(20);
    assert_eq!(desk.master(), 1);
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.committing = true;
    desk.pass(3_000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0), "{:?}", desk.commands);
}

#[test]
fn replicas_that_take_a_moment_to_answer_are_waited_for() {
    let mut desk = restarted(0, |desk| {
        for port in [2, 3] {
            desk.server(port).mood = Mood::Silent;
        }
    });
    desk.pass(400);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-0"), "it is not accepted as it is");
    assert_eq!(desk.of_kind(Kind::Failover).len(), 0, "nothing is known to be lost");
    for port in [2, 3] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.pass(3000);
    assert_ne!(desk.master(), 1);
    assert_eq!(desk.servers[&desk.master()].keys, 10);
}

/// The master restarts with these keys, from a dump of this history. Its only replica that answers has 100 keys of
/// `stale_history`, and lost its link a day ago.
fn restarted_beside_a_stale_replica(keys: u64, dump: &str, stale_history: &str) -> Desk {
    let mut desk = Desk::new();
    desk.server(2).mood = Mood::Refuses;
    desk.handle(Event::Ended { addr: addr(2) });
    let stale = desk.server(3);
    stale.broken = true;
    stale.broken_secs = Some(86_400);
    stale.keys = 100;
    stale.offset = 50;
    stale.history = stale_history.to_owned();
    desk.pass(5000);
    let master = desk.server(1);
    master.keys = keys;
    master.offset = 100;
    master.life += 1;
    master.history = "restarted".to_owned();
    master.second = Some(dump.to_owned());
    desk.handle(Event::Ended { addr: addr(1) });
    // An empty master waits a minute for the other replica.
    desk.pass(70_000);
    desk
}

#[test]
fn a_stale_replica_does_not_replace_a_master_that_lost_nothing() {
    // The group is a cache. Most or all keys of the stale replica expired long ago.
    for keys in [10, 0] {
        let desk = restarted_beside_a_stale_replica(keys, "h0", "h0");
        assert_eq!((desk.master(), desk.commands.len()), (1, 0), "it has all of its history");
        assert_eq!(desk.view().diagnosis.name, "ReplicationBroken", "with {keys} keys");
    }
}

#[test]
fn a_stale_replica_replaces_an_empty_master_unless_both_have_the_newest_history() {
    for (dump, stale) in [("unknown", "h0"), ("h0", "unknown"), ("unknown", "unknown")] {
        let desk = restarted_beside_a_stale_replica(0, dump, stale);
        assert_eq!((desk.master(), desk.servers[&3].keys), (3, 100), "{dump}, {stale}");
    }
}

#[test]
fn an_almost_empty_master_waits_for_replicas_that_may_have_more() {
    // Clients wrote a key before its replicas were back from the power cut.
    let mut desk = Desk::new();
    for port in [1, 2, 3] {
        desk.server(port).keys = 1000;
    }
    // Keys are counted on a new connection.
    for port in [1, 2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(3000);
    let master = desk.server(1);
    master.keys = 1;
    master.offset = 0;
    master.life += 1;
    master.history = "restarted".to_owned();
    for port in [2, 3] {
        desk.server(port).broken = true;
        desk.server(port).mood = Mood::Refuses;
    }
    for port in [1, 2, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.pass(2000);
    assert_eq!(desk.master(), 1);
    for port in [2, 3] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.pass(500);
    assert_ne!(desk.master(), 1, "{}", desk.view().diagnosis.reason);
    assert_eq!(desk.servers[&desk.master()].keys, 1000);
}

#[test]
fn when_an_empty_master_dies_a_replica_with_data_wins_over_a_wiped_one() {
    let mut desk = restarted(0, |desk| {
        let wiped = desk.server(3);
        wiped.broken = false;
        desk.server(2).mood = Mood::Refuses;
    });
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(3000);
    assert_eq!(desk.servers[&3].keys, 0);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    // The master crashes again, and the server with the data returns before the crash is confirmed.
    desk.server(1).mood = Mood::Refuses;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.server(2).mood = Mood::Serves;
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
    desk.server(2).broken = false;
    desk.pass(5000);
    assert_eq!(desk.servers[&2].keys, 10);
}

#[test]
fn replicas_are_asked_about_a_master_that_died_while_the_group_was_held_up() {
    for later in (0..1000).step_by(50) {
        let mut desk = Desk::with(Policy {
            max_down_time: Duration::from_secs(1),
            crash_down_time: Duration::from_millis(500),
            ..Policy::default()
        });
        // A pending change is not committed, and the group waits a second after each attempt.
        desk.committing = false;
        for port in [1, 2, 3] {
            desk.server(port).history = "another".to_owned();
        }
        desk.pass(1100 + later);
        desk.committing = true;
        // This replica has more data, but has not reported it yet.
        desk.server(3).offset = 120;
        desk.kill(1);
        let killed = desk.now;
        while desk.master() == 1 {
            desk.pass(10);
            let took = desk.now.since(killed);
            assert!(took < Duration::from_millis(1700), "{took:?}, killed after {later} ms");
        }
        assert_eq!(desk.master(), 3, "killed after {later} ms");
    }
}

#[test]
fn an_old_master_is_demoted_after_loading_even_while_another_replica_syncs() {
    let policy = Policy { parallel_syncs: 2, ..Policy::default() };
    let mut desk = Desk::with(policy);
    desk.server(3).broken = true;
    let old = desk.server(1);
    old.life += 1;
    old.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(5000);
    assert_eq!(desk.master(), 2);
    assert!(desk.entry().saga.is_some(), "3 has no link to its new master yet");
    desk.server(1).mood = Mood::Serves;
    desk.pass(2000);
    assert_eq!(desk.servers[&1].follows, Some(2));
    assert!(desk.entry().saga.is_some());
}

#[test]
fn an_old_master_is_demoted_as_soon_as_it_has_loaded_its_data() {
    for loads_for in [300, 1_700, 4_200] {
        let mut desk = Desk::new();
        desk.kill(1);
        desk.pass(1_000);
        assert_eq!(desk.master(), 2);
        let old = desk.server(1);
        (old.life, old.mood) = (1, Mood::Loads);
        desk.pass(loads_for);
        desk.server(1).mood = Mood::Serves;
        let read_at = desk.now;
        while desk.servers[&1].follows.is_none() {
            desk.pass(5);
            let took = desk.now.since(read_at);
            assert!(
                took < Duration::from_millis(50),
                "after {took:?}, having read for {loads_for} ms"
            );
        }
        desk.pass(100);
        let [demotion] = desk.of_kind(Kind::Demotion)[..] else { panic!("one demotion") };
        let (_, at_most) = demotion.reason.split_once("and for ").expect("how long it was one");
        let (ms, _) = at_most.split_once(" ms at most").expect("in milliseconds");
        let ms: f64 = ms.parse().expect("a number");
        assert!(ms < 60.0, "while it reads its data it takes no writes: {}", demotion.reason);
    }
}

#[test]
fn a_pending_repair_of_a_loading_replica_does_not_delay_a_demotion() {
    let mut desk = Desk::new();
    desk.counting_always = false;
    desk.server(3).refuses_commands = true;
    desk.kill(1);
    desk.pass(1000);
    let repair = desk.of_kind(Kind::Repair).last().copied().cloned().expect("3 lags behind");
    assert_eq!((desk.master(), repair.old_master.clone()), (2, addr(3)));
    // The node did not know whether the end of the last repair was recorded, and the repaired
    // instance has restarted.
    let again = desk.server(3);
    again.life += 1;
    again.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(3) });
    desk.pass(100);
    desk.commit(|entry| {
        entry.saga = Some(Saga {
            phase: Phase::Decided,
            target: addr(3),
            target_run_id: None,
            deadline: None,
            forced: false,
            promoted_at: None,
            attempts: Vec::new(),
            history: repair,
        });
    });
    let old = desk.server(1);
    old.life += 1;
    desk.start(1);
    desk.pass(1000);
    assert_eq!(desk.servers[&1].follows, Some(2), "{}", desk.view().diagnosis.reason);
}
