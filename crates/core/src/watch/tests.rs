use super::*;
use crate::instance::{Fence, Link, Memory, MinReplicas};
use crate::limits::DENSE_INSTANCES_MAX;
use crate::sample::{addr, at, id, master, replica, reply};
use crate::schedule::UNANSWERED_MAX;

fn policy() -> Policy {
    Policy {
        check_interval: Duration::from_millis(100),
        max_down_time: Duration::from_secs(1),
        ..Policy::default()
    }
}

/// Lets time pass in steps of a millisecond and counts the probes that were sent meanwhile.
fn pass(watch: &mut Watch, from: u64, to: u64) -> Vec<(ProbeSeq, bool)> {
    let mut sent = Vec::new();
    for ms in from..=to {
        watch.update(at(ms), &policy());
        sent.extend(watch.due(at(ms), &policy()));
    }
    sent
}

fn heard() -> Watch {
    let mut watch = Watch::new(at(0), &addr(1), &policy());
    let (seq, fresh) = watch.due(at(0), &policy()).expect("a new instance is asked at once");
    assert!(fresh);
    watch.probed(at(1), seq, reply(master(at(0))), &policy());
    assert!(watch.update(at(1), &policy()));
    assert_eq!(watch.state(), State::Up);
    watch
}

#[test]
fn a_refusal_means_down_at_once_and_an_accepted_connection_clears_it() {
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, fresh) = watch.due(at(10), &policy()).expect("asked at once");
    assert!(fresh);
    assert!(!watch.update(at(10), &policy()), "an ended connection alone is no down view");
    watch.probed(at(11), seq, Probed::Refused, &policy());
    assert!(watch.update(at(11), &policy()));
    assert_eq!((watch.state(), watch.death()), (State::Down, Some(Death::Refusing)));
    assert_eq!(watch.since(), at(10), "it counts from the first sign");
    watch.accepted(at(12), &policy());
    watch.update(at(12), &policy());
    assert_eq!(watch.state(), State::Unknown, "a process listens again");
}

#[test]
fn a_connection_that_is_accepted_and_closed_is_retried_at_once_only_once() {
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy()).expect("asked at once");
    watch.accepted(at(10), &policy());
    watch.probed(at(11), seq, Probed::Ended, &policy());
    let (seq, fresh) = watch.due(at(11), &policy()).expect("and again");
    assert!(fresh);
    watch.probed(at(11), seq, Probed::Ended, &policy());
    assert_eq!(pass(&mut watch, 11, 14).len(), 1, "one that ends every connection is not pressed");
}

#[test]
fn a_count_that_was_asked_for_during_a_hang_is_read_afterwards_and_only_once() {
    let counted = |ms, keys| reply(Facts { keys, ..master(at(ms)) });
    for keys in [Some(500), None] {
        let mut watch = Watch::new(at(0), &addr(1), &policy());
        let (seq, _) = watch.due(at(0), &policy()).expect("a new instance is asked at once");
        watch.probed(at(1), seq, counted(0, Some(3)), &policy());
        let (on_old_connection, _) = pass(&mut watch, 1, 400)[0];
        watch.ask_keys(at(400), at(400));
        pass(&mut watch, 400, 2_000);
        watch.probed(at(2_000), on_old_connection, counted(100, None), &policy());
        let mut new_connections = 0;
        for ms in 2_000..5_000 {
            for (seq, fresh) in pass(&mut watch, ms, ms) {
                new_connections += u32::from(fresh);
                watch.probed(at(ms), seq, counted(ms, keys.filter(|_| fresh)), &policy());
            }
        }
        assert_eq!((watch.keys_now(), new_connections), (keys.or(Some(3)), 1));
    }
}

#[test]
fn the_keys_of_a_new_copy_are_counted_although_another_probe_overtakes_the_first_attempt() {
    let mut watch = heard();
    let linked = |ms, history, keys| Facts {
        replication_id: Some(id(history)),
        keys,
        ..replica(at(ms), &addr(2), Link::Up { last_io_secs: 0 })
    };
    watch.read(at(10), linked(10, "old", Some(3)));
    watch.read(at(20), linked(20, "new", None));
    assert!(watch.due(at(20), &policy()).is_some_and(|(_, fresh)| fresh));
    watch.ask(at(21), at(21));
    let (seq, fresh) = watch.due(at(21), &policy()).expect("it was asked");
    assert!(!fresh);
    watch.probed(at(22), seq, reply(linked(21, "new", None)), &policy());
    assert!(pass(&mut watch, 22, 100).first().is_some_and(|(_, fresh)| *fresh));
}

/// Answers the next probe after `wait` ms. Returns whether the instance was in doubt by then.
fn answer_after(watch: &mut Watch, now: &mut u64, wait: u64) -> bool {
    let sent = (*now..).find_map(|ms| Some((ms, pass(watch, ms, ms).pop()?.0)));
    let (sent_at, seq) = sent.expect("a probe is sent");
    *now = sent_at + wait;
    pass(watch, sent_at, *now);
    let is_in_doubt = watch.is_in_doubt();
    watch.probed(at(*now), seq, reply(master(at(sent_at))), &policy());
    is_in_doubt
}

#[test]
fn an_instance_that_is_always_slow_is_not_in_doubt_and_is_down_as_soon_as_any_other() {
    let (mut watch, mut now) = (heard(), 1);
    let doubts = [150, 150, 150, 150, 1, 150, 150].map(|ms| answer_after(&mut watch, &mut now, ms));
    assert_eq!(doubts, [true, true, false, false, false, true, true]);
    pass(&mut watch, now, now + 1_000);
    assert_eq!(watch.state(), State::Down);
}

#[test]
fn a_single_broken_answer_is_checked_again_at_once() {
    let mut watch = heard();
    let (seq, _) = pass(&mut watch, 1, 160)[0];
    watch.probed(at(160), seq, Probed::Garbage("not RESP".to_owned()), &policy());
    assert!(pass(&mut watch, 160, 162).first().is_some_and(|(_, fresh)| *fresh));
}

#[test]
fn a_rush_delays_neither_a_key_count_nor_a_master_that_loads() {
    let is_probed_in_a_rush = |mut watch: Watch| {
        watch.postpone_probe(Duration::from_millis(500));
        !pass(&mut watch, 20, 200).is_empty()
    };
    assert!(!is_probed_in_a_rush(heard()));

    let mut asked = heard();
    asked.ask_keys(at(20), at(20));
    assert!(is_probed_in_a_rush(asked));

    let mut loading = heard();
    loading.ended(at(10));
    let (seq, _) = loading.due(at(10), &policy()).expect("asked at once");
    let facts = Some(Box::new(master(at(10))));
    let outcome = Probed::Replied { health: Health::Loading, facts, socket: None };
    loading.probed(at(11), seq, outcome, &policy());
    assert!(is_probed_in_a_rush(loading));
}

#[test]
fn a_refusal_waits_for_crash_down_time() {
    let policy = Policy { crash_down_time: Duration::from_millis(500), ..policy() };
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy).expect("asked");
    watch.probed(at(11), seq, Probed::Refused, &policy);
    watch.update(at(400), &policy);
    assert_eq!(watch.state(), State::Up);
    watch.update(at(511), &policy);
    assert_eq!(watch.state(), State::Down);
}

#[test]
fn silence_counts_from_the_first_unanswered_probe_and_only_after_a_fresh_connection() {
    let mut watch = heard();
    let sent = pass(&mut watch, 2, 1300);
    assert!(sent.iter().any(|(_, fresh)| *fresh), "a fresh connection is asked too");
    let first = watch.since();
    assert_eq!(watch.state(), State::Down);
    assert_eq!(watch.death(), Some(Death::Unreachable), "no connection was accepted");
    assert!(first.since(at(0)) <= Duration::from_millis(160), "{first}");
    watch.accepted(at(1300), &policy());
    watch.update(at(1300), &policy());
    assert_eq!(watch.state(), State::Unknown, "it is back, and gets the time to say so");
    watch.update(at(1500), &policy());
    assert_eq!(watch.death(), Some(Death::Hung));
    watch.accepted(at(1550), &policy());
    watch.update(at(1550), &policy());
    assert_eq!(watch.death(), Some(Death::Hung), "it accepts every connection");
    // One reply is enough, even to an old probe.
    watch.probed(at(1600), sent[0].0, reply(master(at(1599))), &policy());
    watch.update(at(1600), &policy());
    assert_eq!(watch.state(), State::Up);
    assert!(watch.returned(), "it was away");
}

#[test]
fn a_short_silence_leaves_the_instance_up() {
    let mut watch = heard();
    let sent = pass(&mut watch, 2, 900);
    assert_eq!(watch.state(), State::Up);
    let last = sent.last().expect("it was asked").0;
    watch.probed(at(901), last, reply(master(at(900))), &policy());
    pass(&mut watch, 902, 1100);
    assert_eq!(watch.state(), State::Up);
}

#[test]
fn silence_while_this_node_was_paused_is_ignored() {
    let mut watch = heard();
    pass(&mut watch, 2, 200);
    watch.exclude_stall(at(5200), Duration::from_secs(5), &policy());
    watch.update(at(5200), &policy());
    assert_eq!(watch.state(), State::Up);
}

#[test]
fn reconnects_are_dense_and_bounded() {
    let mut watch = heard();
    watch.ended(at(10));
    let mut sent = Vec::new();
    for ms in 10..210 {
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            sent.push(ms);
            watch.probed(at(ms), seq, Probed::Refused, &policy());
        }
    }
    assert_eq!(&sent[..5], &[10, 18, 34, 59, 84], "8 and 16 ms, then 25");
}

#[test]
fn reconnects_slow_down_when_many_instances_are_down() {
    let reconnects = |crowd| {
        let mut watch = heard();
        watch.ended(at(10));
        let mut sent = Vec::new();
        for ms in 10..1010 {
            if let Some((seq, _)) = watch.due(at(ms), &policy()) {
                sent.push(ms);
                watch.probed(at(ms), seq, Probed::Refused, &policy());
                watch.delay_after_refusal(at(ms), crowd, Duration::ZERO, &policy());
            }
        }
        sent
    };
    assert_eq!(reconnects(DENSE_INSTANCES_MAX), reconnects(1), "a few are no crowd");
    assert_eq!(&reconnects(DENSE_INSTANCES_MAX * 2)[..4], &[10, 60, 110, 160], "2 times 25 ms");
    assert_eq!(&reconnects(1_000_000)[..4], &[10, 110, 210, 310], "as often as one that is well");
}

#[test]
fn a_refusal_that_only_repeats_changes_nothing() {
    let mut watch = heard();
    watch.ended(at(10));
    let mut changes = Vec::new();
    for ms in 10..100 {
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            changes.push(watch.probed(at(ms), seq, Probed::Refused, &policy()));
        }
    }
    assert!(changes[0] && changes[1..].iter().all(|changed| !changed), "{changes:?}");
}

#[test]
fn regular_probes_keep_their_interval_without_drifting() {
    let mut watch = heard();
    let mut sent = Vec::new();
    for ms in 2..1002 {
        if let Some((seq, fresh)) = watch.due(at(ms), &policy()) {
            assert!(!fresh);
            sent.push(ms);
            watch.probed(at(ms), seq, reply(master(at(ms))), &policy());
        }
    }
    assert!((9..=10).contains(&sent.len()), "{sent:?}");
    assert!(sent.windows(2).all(|pair| pair[1] - pair[0] == 100), "{sent:?}");
}

#[test]
fn a_reply_that_arrives_after_the_connection_ended_is_ignored() {
    let mut watch = heard();
    let sent = pass(&mut watch, 2, 160);
    watch.ended(at(161));
    assert!(!watch.probed(at(162), sent[0].0, reply(master(at(150))), &policy()));
    assert_eq!(watch.trouble_since(), Some(at(161)));
}

#[test]
fn loading_after_a_restart_is_distinguished_from_loading_at_the_first_probe() {
    let loading = |asked| Probed::Replied {
        health: Health::Loading,
        facts: Some(Box::new(Facts { run_id: Some("another".into()), ..master(asked) })),
        socket: None,
    };
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy()).expect("asked");
    watch.probed(at(12), seq, loading(at(11)), &policy());
    watch.update(at(12), &policy());
    assert_eq!((watch.state(), watch.how()), (State::Up, How::Loading));
    assert_eq!(watch.loading_since(), Some(at(12)));
    watch.exclude_stall(at(5013), Duration::from_secs(5), &policy());
    assert_eq!(watch.loading_since(), Some(at(5012)), "nobody looked meanwhile");
    let mut watch = Watch::new(at(0), &addr(1), &policy());
    let (seq, _) = watch.due(at(0), &policy()).expect("asked");
    watch.probed(at(1), seq, loading(at(0)), &policy());
    assert_eq!(watch.loading_since(), None, "it was loading when we came");
}

#[test]
fn keys_are_counted_again_when_other_data_took_their_place() {
    let read = |watch: &mut Watch, ms, history: &str, second, keys| {
        let facts = Facts {
            replication_id: Some(id(history)),
            second_replication_id: second,
            second_offset: None,
            keys,
            ..replica(at(ms), &addr(9), Link::Up { last_io_secs: 0 })
        };
        watch.probed(at(ms), ms, reply(facts), &policy());
        watch.due(at(ms), &policy())
    };
    let mut watch = Watch::new(at(0), &addr(1), &policy());
    assert!(watch.due(at(0), &policy()).is_some());
    assert_eq!(read(&mut watch, 1, "one", None, Some(7)), None);
    assert_eq!(read(&mut watch, 2, "one", None, None), None);
    let went_on = read(&mut watch, 3, "two", Some(id("one")), None);
    assert_eq!(went_on, None, "it has what it had");
    let copied = read(&mut watch, 4, "three", None, None);
    assert!(copied.is_some_and(|(_, fresh)| fresh), "{copied:?}");
    assert_eq!((watch.keys_since(at(0)), watch.keys_now()), (Some(7), None), "until it is told");
    assert_eq!(read(&mut watch, 5, "three", None, Some(0)), None);
    assert_eq!((watch.keys_since(at(0)), watch.keys_now()), (Some(0), Some(0)));
}

#[test]
fn a_replica_without_a_backlog_is_counted_again_only_when_its_copy_has_failed() {
    let mut watch = Watch::new(at(0), &addr(1), &policy());
    let copying = |ms| replica(at(ms), &addr(9), Link::Syncing);
    watch.read(at(1), Facts { keys: Some(7), ..copying(1) });
    watch.read(at(2), copying(2));
    assert_eq!(watch.keys_now(), Some(7));
    watch.read(at(3), replica(at(3), &addr(9), Link::Down { since_secs: Some(0) }));
    assert_eq!(watch.keys_now(), None);
}

#[test]
fn a_master_that_starts_a_new_history_by_itself_keeps_its_key_count() {
    for (second, keys) in [(None, Some(7)), (Some("of another master"), None)] {
        let mut watch = Watch::new(at(0), &addr(1), &policy());
        watch.read(at(1), Facts { keys: Some(7), ..master(at(1)) });
        let began = Facts {
            replication_id: Some(id("for its replica")),
            second_replication_id: second.map(id),
            ..master(at(2))
        };
        watch.read(at(2), began);
        assert_eq!((watch.keys_now(), watch.keys_most()), (keys, keys.unwrap_or(0)), "{second:?}");
    }
}

#[test]
fn a_copy_that_was_over_between_two_readings_is_noticed() {
    let facts = |ms, history: &str, link| Facts {
        replication_id: Some(id(history)),
        second_replication_id: None,
        run_id: Some("replica".into()),
        ..replica(at(ms), &addr(9), link)
    };
    let up = || Link::Up { last_io_secs: 0 };
    let mut watch = Watch::new(at(0), &addr(2), &policy());
    watch.read(at(1), facts(1, "old", Link::Down { since_secs: Some(0) }));
    watch.read(at(2), facts(2, "old", Link::Syncing));
    assert!(watch.copied().is_none(), "it is still on its way");
    for (ms, history, was_seen) in [(3, "seen coming", true), (4, "over in no time", false)] {
        watch.read(at(ms), facts(ms, history, up()));
        let copied = watch.copied().expect("it is of the same master and other data");
        let expected = (&addr(9), &id(history), was_seen, at(ms));
        assert_eq!((&copied.of, &copied.id, copied.was_seen, copied.at), expected);
    }
    let restarted = Facts { run_id: Some("another".into()), ..facts(5, "third", up()) };
    watch.read(at(5), restarted);
    assert!(watch.copied().is_none(), "another process may have read it from its disk");
}

#[test]
fn a_master_keeps_the_priority_that_it_named_as_a_replica() {
    let mut watch = heard();
    let link = Link::Up { last_io_secs: 0 };
    watch.read(at(2), Facts { priority: 0, ..replica(at(2), &addr(9), link.clone()) });
    // A master reports no priority, which is parsed as the default.
    watch.read(at(3), Facts { priority: 100, ..master(at(3)) });
    assert_eq!(watch.facts().map(|facts| facts.priority), Some(0));
    watch.read(at(4), Facts { priority: 7, ..replica(at(4), &addr(9), link) });
    assert_eq!(watch.facts().map(|facts| facts.priority), Some(7));
}

#[test]
fn a_replicas_last_contact_with_its_master_is_dated_by_last_io_and_offset() {
    let mut watch = Watch::new(at(0), &addr(2), &policy());
    let facts = |ms, last_io_secs, offset| Facts {
        offset,
        ..replica(at(ms), &addr(1), Link::Up { last_io_secs })
    };
    watch.read(at(5000), facts(5000, 3, 100));
    assert_eq!(
        watch.heard_master(),
        Some(at(1000)),
        "whole seconds, and one more for the rounding"
    );
    watch.read(at(6000), facts(6000, 4, 120));
    assert_eq!(watch.heard_master(), Some(at(5000)), "its offset grew after the reading before");
    watch.read(at(7000), facts(7000, 5, 120));
    assert_eq!(watch.heard_master(), Some(at(5000)));
}

#[test]
fn unanswered_probes_are_bounded() {
    let mut watch = heard();
    pass(&mut watch, 2, 5000);
    assert!(watch.schedule.unanswered().count() <= UNANSWERED_MAX);
}

#[test]
fn an_instance_that_was_down_before_this_node_was_paused_is_probed_again() {
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy()).expect("asked");
    watch.probed(at(11), seq, Probed::Refused, &policy());
    watch.update(at(11), &policy());
    watch.exclude_stall(at(5011), Duration::from_secs(5), &policy());
    watch.update(at(5011), &policy());
    assert_eq!(watch.state(), State::Unknown);
    let (seq, _) = watch.due(at(5011), &policy()).expect("asked at once");
    watch.probed(at(5012), seq, Probed::Refused, &policy());
    watch.update(at(5012), &policy());
    assert_eq!(watch.state(), State::Down);
}

#[test]
fn probes_that_this_node_could_not_send_do_not_count_as_silence() {
    let mut watch = heard();
    for ms in 2..3000 {
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            watch.probed(at(ms), seq, Probed::NotAsked("no descriptors".to_owned()), &policy());
        }
        watch.update(at(ms), &policy());
    }
    assert_eq!(watch.state(), State::Up);
}

#[test]
fn an_instance_in_doubt_is_not_down_until_this_node_can_open_a_connection() {
    let mut watch = heard();
    watch.ended(at(2));
    for ms in 2..10_000 {
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            watch.probed(at(ms), seq, Probed::NotAsked("no descriptors".to_owned()), &policy());
        }
        watch.update(at(ms), &policy());
        assert_eq!(watch.state(), State::Up, "after {ms} ms");
    }
    pass(&mut watch, 10_000, 14_000);
    assert_eq!(watch.state(), State::Down, "these probes were sent");
}

#[test]
fn a_new_connection_that_this_node_opens_late_gets_time_to_answer() {
    let mut watch = heard();
    watch.ended(at(2));
    pass(&mut watch, 5_000, 5_200);
    assert_eq!(watch.state(), State::Up);
    pass(&mut watch, 5_201, 5_300);
    assert_eq!(watch.state(), State::Down);
}

#[test]
fn a_server_that_replies_without_facts_is_not_probed_in_a_busy_loop() {
    let mut watch = heard();
    let mut asked = 0;
    for ms in 2..=1_000 {
        watch.ask(at(ms), at(ms));
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            let health = Health::Busy("BUSY a script runs".to_owned());
            let outcome = Probed::Replied { health, facts: None, socket: None };
            watch.probed(at(ms), seq, outcome, &policy());
            watch.update(at(ms), &policy());
            asked += 1;
        }
    }
    assert!((10..=25).contains(&asked), "{asked} times in a second");
}

#[test]
fn probes_that_cannot_be_sent_are_not_retried_in_a_busy_loop() {
    let mut watch = heard();
    let mut sent = 0;
    for ms in 100..200 {
        watch.ask(at(ms), at(ms));
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            sent += 1;
            watch.probed(at(ms), seq, Probed::NotAsked("too many files".to_owned()), &policy());
        }
    }
    assert!((1..=3).contains(&sent), "{sent} times in 100 ms");
}

#[test]
fn a_cancelled_probe_on_a_fresh_connection_does_not_count_as_silence() {
    let mut watch = heard();
    let (old, _) = pass(&mut watch, 1, 140)[0];
    watch.ask_keys(at(141), at(141));
    let (fresh, is_fresh) = watch.due(at(141), &policy()).expect("asked at once");
    assert!(fresh > old && is_fresh);
    // The old connection answers, so the driver closes the new one.
    watch.probed(at(142), old, reply(master(at(140))), &policy());
    let (again, is_fresh) = watch.due(at(142), &policy()).expect("asked again");
    assert!(again > fresh && is_fresh);
    watch.probed(at(143), again, reply(master(at(142))), &policy());
    watch.update(at(242), &policy());
    assert_eq!(watch.trouble_since(), None);
}

#[test]
fn a_replica_with_its_link_up_is_asked_less_often() {
    let mut watch = Watch::new(at(0), &addr(2), &policy());
    let mut sent = 0;
    for ms in 0..2000 {
        if let Some((seq, _)) = watch.due(at(ms), &policy()) {
            sent += 1;
            let facts = replica(at(ms), &addr(1), Link::Up { last_io_secs: 0 });
            watch.probed(at(ms), seq, reply(facts), &policy());
        }
    }
    assert!((9..=12).contains(&sent), "{sent}");
}

#[test]
fn a_pause_of_this_node_extends_crash_down_time_without_restarting_it() {
    let policy = Policy { crash_down_time: Duration::from_secs(1), ..policy() };
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy).expect("asked");
    watch.probed(at(10), seq, Probed::Refused, &policy);
    watch.exclude_stall(at(600), Duration::from_millis(100), &policy);
    let (seq, _) = watch.due(at(600), &policy).expect("asked at once");
    watch.probed(at(600), seq, Probed::Refused, &policy);
    watch.update(at(1109), &policy);
    assert_eq!(watch.state(), State::Up);
    watch.update(at(1110), &policy);
    assert_eq!(watch.state(), State::Down);
}

#[test]
fn a_refusal_queued_while_this_node_was_paused_does_not_date_the_comeback() {
    let mut watch = heard();
    watch.ended(at(10));
    let (seq, _) = watch.due(at(10), &policy()).expect("asked");
    watch.probed(at(11), seq, Probed::Refused, &policy());
    let (seq, _) = watch.due(at(19), &policy()).expect("asked again");
    // The refusal is queued while this node stalls, and the server starts meanwhile.
    watch.exclude_stall(at(5020), Duration::from_secs(5), &policy());
    watch.probed(at(5020), seq, Probed::Refused, &policy());
    let (seq, _) = watch.due(at(5050), &policy()).expect("asked once more");
    watch.probed(at(5051), seq, reply(master(at(5050))), &policy());
    let comeback = watch.comeback().expect("it was away");
    assert_eq!((comeback.earliest, comeback.seen_at), (Some(at(10)), at(5051)));
}

#[test]
fn the_key_count_in_an_overtaken_answer_is_kept_if_it_is_of_the_same_data() {
    let count_after = |change: fn(&mut Facts)| {
        let mut watch = Watch::new(at(0), &addr(1), &policy());
        for ms in [0, 20] {
            watch.read(at(ms), Facts { keys: None, ..master(at(ms)) });
        }
        for (ms, keys) in [(10, 7), (5, 3)] {
            let mut late = Facts { keys: Some(keys), ..master(at(ms)) };
            change(&mut late);
            watch.read(at(30), late);
        }
        assert_eq!(watch.facts().map(|facts| facts.asked_at), Some(at(20)));
        watch.keys_now()
    };
    assert_eq!(count_after(|_| ()), Some(7));
    assert_eq!(count_after(|late| late.run_id = Some("earlier".into())), None);
    assert_eq!(count_after(|late| late.replication_id = Some(id("earlier"))), None);
}

#[test]
fn memory_use_and_settings_are_news_but_no_change_of_role() {
    let mut watch = heard();
    let memory = Some(Memory { used: 1000, max: 0, evicts: false });
    let fence = Some(Fence { set: MinReplicas { to_write: 1, max_lag_secs: 10 }, online: 1 });
    assert!(watch.read(at(10), Facts { memory, ..master(at(10)) }));
    assert!(watch.read(at(20), Facts { fence, ..master(at(20)) }));
    assert_eq!(watch.standing_since(), at(1));
    assert!(watch.read(at(30), replica(at(30), &addr(2), Link::Syncing)));
    assert!(watch.read(at(40), Facts { priority: 1, ..replica(at(40), &addr(2), Link::Syncing) }));
    assert_eq!(watch.standing_since(), at(30));
}
