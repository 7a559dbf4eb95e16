//! A master that has less data than before.

use failover_core::record::{GivenRule, Rule};

use super::desk::*;

/// The replicas take a full copy of server 1, one after the other, and then nothing more happens.
fn assert_master_stays_and_is_copied(mut desk: Desk) {
    assert_eq!((desk.master(), desk.told(1)), (1, vec![]));
    assert_eq!((desk.copy(2), desk.copy(3)), (Some(FullCopy::Told), Some(FullCopy::Owed)));
    desk.copied(2);
    desk.pass(10_000);
    desk.copied(3);
    desk.pass(10_000);
    let whole = vec!["copy", "part", "follow"];
    assert_eq!((desk.told(2), desk.told(3)), (whole.clone(), whole));
    desk.pass(3_600_000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

#[test]
fn a_master_that_lost_data_is_replaced_by_a_replica_that_has_it() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    blinks(&mut desk, 1);
    desk.pass(1000);
    assert_eq!(
        (desk.master(), desk.of_kind(Kind::Failover)[0].cause.as_str()),
        (2, "MasterRestartedEmpty")
    );
    assert_eq!((desk.told(1), desk.told(3)), (vec!["part", "copy"], vec!["follow"]));
}

#[test]
fn only_another_mark_tells_a_reboot_that_closed_no_connection_from_a_flush() {
    for (mark, master) in [("second", 2), ("first", 1)] {
        let mut desk = Desk::new();
        desk.server(1).mark = Some("first");
        desk.pass(1000);
        desk.server(1).mood = Mood::JustCutOff;
        desk.pass(500);
        let server = desk.server(1);
        (server.mood, server.mark, server.offset) = (Mood::Serves, Some(mark), 3);
        desk.pass(1000);
        assert_eq!(desk.master(), master);
    }
}

#[test]
fn the_writes_that_an_emptied_master_took_before_it_was_replaced_are_not_called_nothing() {
    let mut desk = Desk::new();
    desk.server(1).offset = 20;
    // The replicas answer late, so that the failover comes after the return of the master.
    (desk.server(2).mood, desk.server(3).mood) = (Mood::JustCutOff, Mood::JustCutOff);
    blinks(&mut desk, 1);
    desk.pass(300);
    (desk.server(2).mood, desk.server(3).mood) = (Mood::Serves, Mood::Serves);
    desk.pass(1000);
    desk.copied(1);
    desk.pass(10_000);
    let demotion = desk.of_kind(Kind::Demotion)[0];
    assert_eq!(demotion.bytes_possibly_lost, None, "{}", demotion.reason);
}

#[test]
fn a_master_that_lost_only_writes_after_its_last_check_is_replaced_too() {
    for (kept, master) in [(5, 2), (9, 1)] {
        let mut desk = Desk::new();
        let checked = desk.server(1).offset;
        desk.server(1).mood = Mood::Hangs;
        for port in [2, 3] {
            desk.server(port).offset = checked + 9;
        }
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(100);
        (desk.server(1).mood, desk.server(1).offset) = (Mood::Serves, checked + kept);
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(1000);
        assert_eq!(desk.master(), master, "it kept {kept} of 9 writes");
    }
}

#[test]
fn it_is_also_replaced_if_the_replicas_answer_again_before_it_does() {
    let mut desk = Desk::new();
    let request = Request::Pause { group: None, reason: None, until: None };
    desk.handle(Event::Request { id: 2, request });
    for port in [2, 3] {
        desk.server(port).offset += 9;
    }
    desk.kill(1);
    desk.server(1).mood = Mood::Hangs;
    desk.pass(3500);
    let master = desk.server(1);
    (master.mood, master.delay) = (Mood::Serves, Duration::from_secs(2));
    master.offset += 5;
    desk.pass(1200);
    desk.server(1).delay = Duration::ZERO;
    desk.handle(Event::Request { id: 3, request: Request::Resume(group()) });
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
}

/// A host that reboots closes no connection. The pause keeps the master from being replaced for its silence.
#[test]
fn a_loss_of_the_last_writes_is_also_found_after_a_long_silence() {
    let mut desk = Desk::new();
    let request = Request::Pause { group: None, reason: None, until: None };
    desk.handle(Event::Request { id: 2, request });
    desk.server(1).mood = Mood::Hangs;
    for port in [2, 3] {
        desk.server(port).offset += 9;
    }
    desk.pass(6000);
    desk.server(1).mood = Mood::Serves;
    desk.server(1).offset += 5;
    desk.pass(1000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
}

#[test]
fn a_replica_that_has_begun_to_copy_the_emptied_master_is_not_elected() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    // It still has its data, until the copy has arrived.
    desk.server(2).link = Link::Syncing;
    blinks(&mut desk, 1);
    desk.pass(1000);
    assert_eq!(desk.master(), 3);
}

#[test]
fn replicas_that_answer_after_the_emptied_master_still_count_as_having_the_data() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    desk.fleet.handle(desk.now, Event::Ended { addr: addr(1) });
    desk.now = desk.now + Duration::from_millis(100);
    desk.fleet.handle_timeout(desk.now);
    let actions: Vec<Action> = std::iter::from_fn(|| desk.fleet.poll()).collect();
    let mut probes: Vec<_> = actions
        .into_iter()
        .filter_map(|action| {
            let Action::Probe { addr, seq, .. } = action else { return None };
            Some((Box::new(desk.facts(addr.port())), addr, seq))
        })
        .collect();
    // All are asked at once. The master's answer arrives last.
    probes.sort_by_key(|(_, addr, _)| std::cmp::Reverse(addr.port()));
    desk.now = desk.now + Duration::from_millis(1);
    for (facts, addr, seq) in probes {
        let outcome = Probed::Replied { health: Health::Fine, facts: Some(facts), socket: None };
        desk.handle(Event::Probed { addr, seq, outcome });
    }
    desk.pass(1000);
    let outcomes: Vec<Outcome> = desk.of_kind(Kind::Failover).iter().map(|it| it.outcome).collect();
    assert_eq!((desk.master(), outcomes), (2, vec![Outcome::Done]));
}

#[test]
fn a_master_that_came_back_as_an_empty_replica_is_replaced_by_a_server_with_its_data() {
    let mut desk = Desk::new();
    desk.kill(1);
    assert_eq!(desk.master(), 2);
    desk.server(2).offset = 300;
    desk.server(3).offset = 300;
    desk.pass(1000);
    desk.commands.clear();
    // Its flags name the dead master, and its data is gone.
    desk.starts(2, Some(1));
    (desk.server(2).offset, desk.server(2).link) = (0, Link::Down { since_secs: None });
    desk.server(3).link = LOST;
    blinks(&mut desk, 2);
    desk.pass(1000);
    assert_eq!((desk.master(), desk.told(3), desk.told(2)), (3, vec!["promote"], vec!["copy"]));
}

#[test]
fn a_replica_that_continues_behind_a_master_that_lost_its_data_takes_a_full_copy() {
    let mut desk = Desk::new();
    for port in [2, 3] {
        desk.server(port).mood = Mood::Unreachable;
    }
    desk.pass(3000);
    desk.server(1).offset = 3;
    blinks(&mut desk, 1);
    desk.pass(1000);
    // The master gets more writes than it had before, until its replicas answer again.
    desk.server(1).offset = 150;
    for port in [2, 3] {
        (desk.server(port).mood, desk.server(port).offset) = (Mood::Serves, 150);
    }
    desk.pass(5000);
    assert_master_stays_and_is_copied(desk);
}

#[test]
fn a_master_that_its_users_flushed_stays_and_all_replicas_copy_it() {
    let mut desk = Desk::new();
    desk.server(1).offset = 3;
    desk.pass(500);
    assert_master_stays_and_is_copied(desk);
}

#[test]
fn a_copy_from_before_the_master_lost_its_data_is_repeated() {
    let mut desk = parted();
    desk.told(1);
    desk.server(1).mood = Mood::Unreachable;
    desk.server(2).offset = 60;
    blinks(&mut desk, 2);
    desk.pass(5000);
    // The server gets more writes than it had before, until the other one answers again.
    desk.server(2).offset = 150;
    desk.server(1).mood = Mood::Serves;
    desk.pass(60_000);
    assert_eq!((desk.master(), desk.told(1)), (2, vec!["copy"]));
}

#[test]
fn data_that_all_servers_lost_is_in_the_history_once() {
    for has_replica in [true, false] {
        let mut desk = Desk::unguarded();
        let late = desk.servers.remove(&3).expect("a server");
        desk.servers.retain(|port, _| *port == 1 || has_replica);
        desk.add(Vec::new());
        desk.pass(3000);
        desk.servers.values_mut().for_each(|server| server.offset = 0);
        blinks(&mut desk, 1);
        desk.pass(3000);
        assert_eq!(desk.of_kind(Kind::Failover).len(), 1, "{has_replica}");
        desk.servers.insert(3, Server { offset: 0, ..late });
        desk.pass(30_000);
        assert!(desk.entry().instances.contains_key(&addr(3)));
        assert_eq!(desk.of_kind(Kind::Failover).len(), 1, "{has_replica}");
    }
}

#[test]
fn a_loss_is_recorded_although_the_masters_answers_take_time() {
    let mut desk = Desk::unguarded();
    desk.servers.retain(|port, _| *port == 1);
    desk.add(Vec::new());
    desk.pass(3000);
    (desk.server(1).delay, desk.server(1).offset) = (Duration::from_millis(1), 0);
    blinks(&mut desk, 1);
    desk.pass(3000);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
}

#[test]
fn what_a_new_master_reported_as_a_replica_does_not_make_it_an_emptied_master() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("other") }));
    desk.kill(2);
    desk.starts(2, Some(1));
    desk.server(2).link = LOST;
    desk.pass(3000);
    // The leader promotes it after further writes, and it hangs before this node reads it again.
    desk.server(2).mood = Mood::Hangs;
    (desk.server(3).follows, desk.server(3).offset) = (Some(2), 102);
    let before = desk.entry().clone();
    let change = Change {
        group: group(),
        expect: desk.fleet.record().revision(&group()),
        what: "a switchover".to_owned(),
        entry: Some(GroupEntry { master: addr(2), epoch: before.epoch + 1, ..before }.into()),
        history: None,
    };
    desk.handle(Event::Committed { id: None, changes: vec![change] });
    for _ in 0..50 {
        desk.pass(10);
        assert_ne!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    }
}

#[test]
fn no_backup_is_asked_for_while_a_replica_of_the_previous_master_has_the_data() {
    let mut desk = Desk::new();
    desk.server(3).stays = true;
    desk.kill(1);
    desk.pass(1000);
    assert_eq!((desk.master(), desk.server(3).follows), (2, Some(1)));
    desk.server(2).offset = 0;
    blinks(&mut desk, 2);
    desk.server(3).stays = false;
    desk.pass(30_000);
    let view = desk.view();
    assert!(view.history.iter().all(|entry| !entry.reason.contains("backup")), "{view:#?}");
    let why = view.diagnosis.not_acting_because.unwrap_or_default();
    assert!(why.contains("127.0.0.1:3") && why.contains("forced failover"), "{why}");
    assert_eq!(desk.server(3).follows, Some(1));
}

#[test]
fn a_replica_that_keeps_copying_the_previous_master_is_not_told_to_follow_an_emptied_one() {
    let mut desk = Desk::new();
    desk.server(3).stays = true;
    desk.kill(1);
    // The loss of writes makes its earlier count outdated.
    (desk.server(3).link, desk.server(3).offset) = (Link::Syncing, 0);
    desk.pass(1000);
    desk.server(2).offset = 0;
    blinks(&mut desk, 2);
    (desk.server(3).stays, desk.server(3).offset) = (false, 100);
    desk.pass(30_000);
    assert_eq!((desk.server(3).follows, desk.server(3).offset), (Some(1), 100));
}

/// Its offset is above the last one read of the emptied master, which goes on accepting writes.
#[test]
fn a_replica_that_may_have_only_writes_from_after_the_loss_takes_a_full_copy() {
    let mut desk = Desk::new();
    desk.kill(3);
    (desk.server(1).offset, desk.server(2).is_deaf) = (0, true);
    blinks(&mut desk, 1);
    assert!(desk.server(2).late.is_some(), "it is elected, and its promotion will be repeated");
    (desk.server(2).mood, desk.server(2).is_deaf) = (Mood::Serves, false);
    blinks(&mut desk, 2);
    desk.pass(3);
    desk.starts(3, Some(1));
    (desk.server(1).offset, desk.server(3).offset) = (12, 12);
    blinks(&mut desk, 3);
    assert_eq!(desk.master(), 1);
    desk.pass(10);
    assert_eq!(
        (desk.master(), desk.told(3), desk.copy(3)),
        (2, vec!["copy"], Some(FullCopy::Told))
    );
}

/// Server 2 has the data, and a rule forbids its promotion. Server 3 has only what the master took after its loss.
fn held_by_a_rule() -> Desk {
    let mut desk = Desk::new();
    let rule = Some(GivenRule { rule: Rule::Never, expires_at: None });
    let request = Request::Rule { group: group(), addr: addr(2), rule };
    desk.handle(Event::Request { id: 9, request });
    for port in [3, 1] {
        desk.server(port).offset = 5;
        blinks(&mut desk, port);
    }
    desk.pass(3000);
    desk
}

#[test]
fn a_replica_with_only_the_writes_after_the_loss_is_not_promoted_while_another_has_the_data() {
    let mut desk = held_by_a_rule();
    // It is read before the master, and seems to be ahead.
    (desk.server(1).offset, desk.server(3).offset) = (6, 6);
    blinks(&mut desk, 3);
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
    desk.kill(1);
    desk.pass(10_000);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (1, vec![], vec![]));
}

#[test]
fn a_forced_failover_records_the_need_for_a_copy_for_the_next_leader() {
    let mut desk = held_by_a_rule();
    desk.server(2).is_deaf = true;
    desk.force_failover(2);
    assert!(desk.server(2).late.is_some(), "the failover is decided");
    assert_eq!((desk.master(), desk.copy(3)), (1, Some(FullCopy::Owed)));
}

#[test]
fn a_master_that_lost_its_data_does_not_overwrite_an_old_master_that_returns_with_them() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
    desk.server(2).offset = 5;
    blinks(&mut desk, 2);
    desk.pass(3000);
    desk.starts(1, None);
    desk.pass(30_000);
    assert_eq!(desk.told(1), [""; 0]);
    let why = desk.view().diagnosis.not_acting_because.expect("a reason");
    assert!(why.contains("a forced failover to it"), "{why}");
}

#[test]
fn a_node_that_starts_after_the_loss_does_not_overwrite_the_replicas() {
    let mut desk = Desk::new();
    desk.server(1).offset = 5;
    desk.another_leader();
    desk.pass(60_000);
    assert_eq!((desk.told(2), desk.told(3)), (vec![], vec![]));
    let diagnosis = desk.view().diagnosis;
    assert_eq!(diagnosis.name, "MasterRestartedEmpty");
    assert!(diagnosis.reason.contains("a forced failover to it"), "{}", diagnosis.reason);
    desk.force_failover(2);
    desk.pass(1000);
    assert_eq!((desk.master(), desk.told(1)), (2, vec!["part", "copy"]));
}

#[test]
fn a_detached_copy_of_the_emptied_master_takes_a_full_copy_of_its_successor() {
    let mut desk = Desk::new();
    desk.server(2).mood = Mood::Unreachable;
    desk.pass(3000);
    for port in [3, 1] {
        desk.server(port).offset = 5;
        blinks(&mut desk, port);
    }
    desk.pass(3000);
    desk.copied(3);
    let is_parted = (0..1000).any(|_| {
        desk.pass(10);
        desk.server(3).read_only
    });
    assert!(is_parted, "{:?}", desk.commands);
    desk.server(2).mood = Mood::Serves;
    blinks(&mut desk, 2);
    desk.pass(1500);
    assert_eq!(desk.master(), 2);
    assert!(desk.copy(3).is_some() && !desk.told(3).contains(&"follow"));
}

#[test]
fn the_loss_of_all_data_is_recorded_if_the_master_restarted_as_a_replica() {
    let mut desk = Desk::new();
    desk.server(1).follows = Some(2);
    for port in [2, 3, 1] {
        desk.server(port).offset = 0;
    }
    blinks(&mut desk, 1);
    desk.pass(30_000);
    assert_eq!((desk.master(), desk.server(1).follows), (1, None));
    let [loss] = desk.of_kind(Kind::Failover)[..] else { panic!("one loss") };
    assert!(loss.reason.contains("only a backup"), "{}", loss.reason);
}

#[test]
fn an_emptied_master_is_not_said_to_replay_a_log_that_is_empty_or_out_of_reach() {
    let cases = [
        (false, UP, "wait for that"),
        (true, UP, "choose the master"),
        (false, LOST, "choose the master"),
    ];
    for (log_is_empty, link, advice) in cases {
        let mut desk = Desk::new();
        desk.kill(3);
        let source = desk.server(2);
        (source.follows, source.read_only, source.log_is_empty) = (None, true, log_is_empty);
        desk.pass(2000);
        let master = desk.server(1);
        (master.follows, master.link, master.offset) = (Some(2), link, 0);
        blinks(&mut desk, 1);
        desk.pass(30_000);
        let why = desk.view().diagnosis.not_acting_because.expect("a reason");
        assert!(why.contains(advice), "{why}");
    }
}

/// Until then the group looks healthy, and a switchover to the replica would claim to lose nothing.
#[test]
fn a_replica_that_returns_with_its_data_replaces_an_emptied_master_before_the_next_check() {
    let mut desk = Desk::new();
    for port in [2, 3, 1] {
        desk.kill(port);
    }
    desk.starts(1, None);
    desk.server(1).offset = 5;
    desk.pass(3000);
    desk.starts(3, Some(1));
    desk.handle(Event::Ended { addr: addr(3) });
    assert_eq!(desk.master(), 3);
}

#[test]
fn what_a_replica_has_loaded_from_another_server_counts_although_it_was_empty_before() {
    let mut desk = Desk::new();
    for port in [2, 3, 1] {
        desk.kill(port);
        desk.server(port).offset = 0;
    }
    desk.starts(3, Some(2));
    desk.pass(3000);
    (desk.server(3).link, desk.server(3).offset) = (Link::Syncing, 1000);
    desk.pass(1000);
    desk.starts(1, None);
    desk.pass(30_000);
    assert!(desk.told(3).is_empty(), "{:#?}", desk.log);
}

#[test]
fn a_reboot_is_noticed_although_the_last_connection_had_no_mark() {
    // A first mark may only have waited for the script of a client, which has then flushed the server.
    for (first, master) in [(Some("first"), 2), (None, 1)] {
        let mut desk = Desk::new();
        for mark in [first, None] {
            desk.server(1).mark = mark;
            desk.pass(1000);
        }
        desk.server(1).mood = Mood::JustCutOff;
        desk.pass(500);
        let server = desk.server(1);
        (server.mood, server.mark, server.offset) = (Mood::Serves, Some("second"), 3);
        desk.pass(1000);
        assert_eq!(desk.master(), master, "{first:?}");
    }
}

/// This node follows, and learns that the copy of replica 2 is in this state.
fn learn_of_copy(desk: &mut Desk, copy: Option<FullCopy>) {
    let mut entry = desk.entry().clone();
    entry.instances.get_mut(&addr(2)).expect("a replica").copy = copy;
    let (expect, entry) = (desk.fleet.record().revision(&group()), Some(entry.into()));
    let change = Change { group: group(), expect, what: String::new(), entry, history: None };
    desk.handle(Event::Committed { id: None, changes: vec![change] });
}

fn follower() -> Desk {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("other") }));
    desk
}

#[test]
fn the_next_leader_does_not_repeat_the_copies_that_it_saw_after_a_flush() {
    let mut desk = follower();
    // The other node is the first to see the flush, and gives only replica 2 its copy.
    (desk.server(1).offset, desk.server(2).offset) = (3, 3);
    for copy in [Some(FullCopy::Owed), Some(FullCopy::Told), None] {
        learn_of_copy(&mut desk, copy);
        desk.pass(2000);
    }
    desk.kill(1);
    desk.lead();
    desk.pass(2000);
    assert_eq!((desk.master(), desk.copy(3).is_some()), (2, true));
}

#[test]
fn a_copy_that_a_node_learns_of_late_may_be_from_before_the_flush() {
    for has_seen_beginning in [true, false] {
        let mut desk = follower();
        if has_seen_beginning {
            learn_of_copy(&mut desk, Some(FullCopy::Owed));
        }
        desk.pass(10_000);
        desk.server(1).offset = 3;
        desk.pass(5000);
        for copy in [Some(FullCopy::Owed), Some(FullCopy::Told), None] {
            learn_of_copy(&mut desk, copy);
        }
        desk.pass(100);
        desk.lead();
        desk.pass(500);
        assert!(desk.copy(2).is_some(), "{has_seen_beginning}");
    }
}
