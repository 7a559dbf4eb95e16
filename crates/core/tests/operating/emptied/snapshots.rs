//! Servers that come back with older data from their disks.

use super::*;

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
