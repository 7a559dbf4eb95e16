//! A master that restarts within its down time, with its data or without.

use super::desk::*;

mod absent;
mod counts;
mod histories;
mod old_masters;
mod second_fault;
mod slow_hooks;
mod snapshots;
mod undated;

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
fn the_history_says_what_the_successor_lacks_of_the_previous_process() {
    let mut desk = restarted(0, |desk| (desk.server(2).offset, desk.server(3).offset) = (30, 40));
    desk.pass(20);
    let saga = desk.entry().saga.as_ref().expect("the other replica has no link yet");
    assert_eq!((desk.master(), saga.history.bytes_possibly_lost), (3, Some(60)));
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

/// Its replicas try to connect once a second, and copy what it has loaded.
#[test]
fn a_master_that_loads_too_little_is_replaced_right_after_it_has_loaded() {
    for loads_ms in [100, 400, 700] {
        let mut desk = restarted(0, |desk| desk.server(1).mood = Mood::Loads);
        desk.pass(loads_ms);
        assert_eq!(desk.master(), 1);
        desk.server(1).mood = Mood::Serves;
        desk.pass(30);
        assert_ne!(desk.master(), 1, "after {loads_ms} ms");
    }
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
fn a_loss_is_recorded_once_if_the_master_restarts_as_a_replica_during_a_pause() {
    let mut desk = restarted(0, |desk| {
        desk.pause(None);
        desk.server(1).follows = Some(2);
        desk.servers.values_mut().for_each(|server| (server.keys, server.broken) = (0, true));
    });
    desk.pass(3000);
    desk.resume();
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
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
fn the_replicas_show_what_a_master_took_after_its_last_check_and_lost() {
    let mut desk = patient();
    desk.server(1).mood = Mood::Refuses;
    for port in [2, 3] {
        (desk.server(port).offset, desk.server(port).broken) = (150, true);
    }
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(100);
    // It returns with a dump from its last check, and its replicas copy that.
    for server in desk.servers.values_mut() {
        (server.history, server.offset, server.broken) = ("restarted".to_owned(), 100, false);
    }
    let master = desk.server(1);
    (master.second, master.second_offset) = (Some("h0".to_owned()), Some(100));
    (master.mood, master.life) = (Mood::Serves, master.life + 1);
    desk.pass(3000);
    let lost: Vec<_> =
        desk.of_kind(Kind::Failover).iter().map(|it| it.bytes_possibly_lost).collect();
    assert_eq!((desk.master(), lost), (1, vec![Some(50)]));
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
