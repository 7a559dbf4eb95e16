//! Which replication history is the newest after a restart.

use super::*;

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

/// While this node is paused, 3 copies one key of a new history. Then the master fails.
fn after_unseen_copy(before: impl Fn(&mut Desk), fail: fn(&mut Desk, u16)) -> Desk {
    let mut desk = Desk::new();
    desk.server(2).broken = true;
    before(&mut desk);
    desk.pass(3_000);
    desk.now = desk.now + Duration::from_secs(2);
    for port in [1, 3] {
        let server = desk.server(port);
        (server.history, server.offset, server.keys) = ("new".to_owned(), 7, 1);
    }
    fail(&mut desk, 1);
    desk.pass(2_500);
    desk.server(3).broken = true;
    desk.pass(5_000);
    desk
}

#[test]
fn a_copy_with_few_keys_is_the_newest_only_if_the_master_is_known_to_have_had_as_few() {
    for fail in [Desk::kill, Desk::hang] {
        for (has_backlog, keys, master) in [(true, 10, 2), (false, 10, 2), (false, 1, 3)] {
            let before = |desk: &mut Desk| {
                (desk.server(1).counts, desk.server(1).keys) = (has_backlog, keys);
            };
            assert_eq!(
                after_unseen_copy(before, fail).master(),
                master,
                "{has_backlog}, {keys} keys"
            );
        }
    }
}

#[test]
fn an_emptied_copy_waits_for_the_replica_with_the_data_and_the_diagnosis_says_why() {
    let mut desk = after_unseen_copy(|desk| desk.kill(2), Desk::kill);
    let reason = desk.view().diagnosis.reason;
    assert!(reason.contains("far less data than another replica"), "{reason}");
    desk.start(2);
    assert_eq!(desk.master(), 2);
}

#[test]
fn the_keys_of_a_stranger_do_not_prevent_the_promotion_of_a_small_copy() {
    let give_away = |desk: &mut Desk| {
        let stranger = desk.server(2);
        (stranger.life, stranger.follows) = (1, Some(99));
        (stranger.history, stranger.keys) = ("of another group".to_owned(), 5_000);
    };
    assert_eq!(after_unseen_copy(give_away, Desk::kill).master(), 3);
}

#[test]
fn an_emptied_copy_is_promoted_if_no_replica_has_more() {
    for fail in [Desk::kill, Desk::hang] {
        assert_eq!(after_unseen_copy(|desk| desk.server(2).keys = 1, fail).master(), 3);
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
    desk.kill(2);
    desk.server(2).life += 1;
    desk.start(2);
    desk.pass(70_000);
    assert_eq!((desk.master(), desk.commands.len()), (2, 0), "it restarted with that little");
    let answer = desk.fail_over(Some(1), true);
    assert_eq!((desk.master(), desk.servers[&2].keys), (1, 10), "{answer:?}");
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
fn a_dump_of_an_earlier_history_counts_until_more_was_written_than_it_lacks() {
    for (offset, master) in [(120, 3), (50_000, 2)] {
        let mut desk = patient();
        desk.kill(1);
        desk.pass(3000);
        assert_eq!(desk.master(), 2);
        for port in [2, 3] {
            desk.server(port).offset = 150;
        }
        desk.pass(3000);
        desk.pause(None);
        desk.server(3).broken = true;
        let restarted = desk.server(2);
        restarted.life += 1;
        (restarted.history, restarted.offset) = ("restarted".to_owned(), 100);
        (restarted.second, restarted.second_offset) = (Some("h0".to_owned()), Some(100));
        desk.handle(Event::Ended { addr: addr(2) });
        desk.pass(1000);
        desk.server(2).offset = offset;
        desk.pass(60_000);
        desk.resume();
        desk.pass(3000);
        assert_eq!(desk.master(), master, "at offset {offset}");
    }
}

/// The master restarts from a dump of an earlier history, which lacks 50 bytes. It reaches this offset while the node gets no
/// answer from it. No replica copies it.
fn found_with_old_dump(offset: u64, silent_ms: u64) -> Desk {
    let max_down_time = Duration::from_secs(60);
    let mut desk = Desk::with(Policy { max_down_time, ..Policy::default() });
    desk.server(1).history = "newer".to_owned();
    desk.servers.values_mut().for_each(|server| server.offset = 150);
    desk.pass(3000);
    desk.servers.values_mut().for_each(|server| server.broken = true);
    desk.hang(1);
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(silent_ms);
    let master = desk.server(1);
    (master.mood, master.life) = (Mood::Serves, 1);
    (master.history, master.offset) = ("restarted".to_owned(), offset);
    (master.second, master.second_offset) = (Some("h0".to_owned()), Some(100));
    desk.pass(3000);
    desk
}

#[test]
fn a_master_that_has_outgrown_its_old_dump_before_it_is_read_keeps_its_new_writes() {
    assert_eq!(found_with_old_dump(50_000, 20_000).master(), 1);
    assert_eq!(found_with_old_dump(120, 20_000).master(), 2, "the dump lacks more");
}

#[test]
fn a_master_that_has_just_loaded_an_old_dump_is_replaced_whatever_was_written_since() {
    assert_eq!(found_with_old_dump(50_000, 1000).master(), 2);
}

#[test]
fn a_history_that_a_replica_had_while_the_master_ran_with_another_is_not_the_newest() {
    let mut desk = Desk::new();
    desk.server(3).broken = true;
    desk.pass(3000);
    // It finishes loading a copy from an earlier process of the master, which no node has read.
    let late = desk.server(3);
    (late.history, late.offset) = ("earlier".to_owned(), 200);
    // Both are read at the same moment.
    for port in [1, 3] {
        desk.handle(Event::Ended { addr: addr(port) });
    }
    desk.kill(1);
    desk.pass(3000);
    assert_eq!(desk.master(), 2, "3 lacks all writes to the last process");
}
