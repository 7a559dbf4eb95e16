//! Operator requests at the level of the fleet: pausing and resuming, the handling of replicas, and
//! the delays after recent failovers.

mod candidates;
mod desk;
mod drift;
mod emptied;
mod hooks;
mod identity;
mod meanwhile;
mod stuck;

use desk::*;
use failover_core::view::Severity;

#[test]
fn a_paused_group_is_monitored_but_not_changed_even_after_a_restart() {
    let mut desk = Desk::new();
    desk.pause(None);
    desk.kill(1);
    desk.pass(5000);
    desk.restart();
    desk.pass(5000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterCrashed");
    let why = view.diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("paused") && why.contains("works on the switch"), "{why}");
    assert_eq!(view.status_reason, Some(why));

    desk.resume();
    assert_eq!(desk.entry().epoch, 1);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
    assert_ne!(desk.master(), 1);
}

#[test]
fn a_group_shows_its_successor_and_its_severity() {
    let mut desk = Desk::new();
    let healthy = desk.view();
    assert_eq!(healthy.severity, Severity::Ok);
    desk.pause(None);
    desk.kill(1);
    desk.pass(3000);
    let dead = desk.view();
    assert_eq!((dead.severity, &dead.successor), (Severity::Error, &healthy.successor));

    desk.resume();
    desk.pass(3000);
    let replaced = desk.view();
    assert_eq!(Some(&replaced.master), healthy.successor.as_ref());
    assert_eq!((replaced.diagnosis.name, replaced.severity), ("Healthy", Severity::Warning));
    desk.start(1);
    assert_eq!(desk.view().severity, Severity::Ok);
}

#[test]
fn writes_between_two_readings_are_no_lag_and_do_not_change_the_successor() {
    let mut desk = Desk::new();
    desk.server(3).priority = 10;
    // After their returns the replicas are read at other times than the master.
    for port in [2, 3] {
        desk.kill(port);
        desk.pass(333);
        desk.start(port);
    }
    desk.pass(5000);
    let lags = |desk: &Desk| -> Vec<Option<u64>> {
        desk.view().instances.iter().map(|instance| instance.lag_bytes).collect()
    };
    for _ in 0..300 {
        desk.servers.values_mut().for_each(|server| server.offset += 1000);
        desk.pass(10);
        assert_eq!((lags(&desk), desk.view().successor), (vec![Some(0); 3], Some(addr(3))));
    }
    desk.server(1).offset += 70;
    desk.server(2).offset += 70;
    desk.pass(2500);
    assert_eq!(lags(&desk), [0, 0, 70].map(Some));
    assert_eq!(desk.view().successor, Some(addr(2)));
}

#[test]
fn a_pause_ends_by_itself_also_under_another_process() {
    let mut desk = Desk::new();
    let until = desk.now + Duration::from_secs(10);
    desk.pause(Some(until));
    let view = desk.view();
    assert!(view.status_reason.expect("a sentence").contains(&until.to_string()));
    desk.kill(1);
    desk.pass(9000);
    assert_eq!((desk.master(), desk.view().status), (1, StatusView::Paused));
    desk.pass(1000);
    assert_eq!((desk.master() != 1, desk.view().status), (true, StatusView::Active));

    let mut desk = Desk::new();
    let until = desk.now + Duration::from_secs(10);
    desk.pause(Some(until));
    desk.now = until + Duration::from_secs(60);
    desk.restart();
    desk.pass(1000);
    assert_eq!(desk.view().status, StatusView::Active);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0));
}

#[test]
fn a_replica_that_is_attached_during_a_pause_is_known_at_its_end() {
    let mut desk = Desk::new();
    desk.pause(None);
    let another = desk.servers[&2].clone();
    desk.servers.insert(4, another);
    desk.pass(3000);
    assert!(desk.entry().instances.contains_key(&addr(4)));
    assert_eq!(desk.view().status, StatusView::Paused);
}

#[test]
fn a_master_that_was_changed_by_hand_during_a_pause_is_adopted() {
    let mut desk = Desk::new();
    desk.pause(None);
    desk.promote_by_hand(2);
    for port in [1, 3] {
        desk.server(port).follows = Some(2);
    }
    desk.pass(20);
    desk.told.clear();
    desk.resume();
    assert_eq!((desk.master(), desk.entry().epoch, desk.commands.len()), (2, 1, 0));
    let adoptions = desk.of_kind(Kind::Adoption);
    assert_eq!(adoptions.len(), 1);
    assert_eq!((&adoptions[0].old_master, &adoptions[0].new_master), (&addr(1), &Some(addr(2))));
    assert_eq!((adoptions[0].outcome, adoptions[0].epoch), (Outcome::Done, 1));
    let changed = What::MasterChanged { old_master: addr(1), new_master: addr(2), epoch: 1 };
    assert!(desk.told.contains(&changed), "{:?}", desk.told);
    desk.pass(5000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    assert_eq!(desk.of_kind(Kind::Adoption).len(), 1);
}

/// Another program may manage the group during a pause, and clients still ask this node for the
/// master.
#[test]
fn a_master_promoted_by_another_program_during_a_pause_is_adopted_without_commands() {
    let mut desk = Desk::new();
    let leave = Request::LeaveToOthers { group: group(), reason: None };
    assert_eq!(desk.ask(leave), Answer::Done);
    desk.kill(1);
    desk.promote_by_hand(2);
    desk.server(3).follows = Some(2);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.view().status), (2, StatusView::Paused));
    assert_eq!((desk.of_kind(Kind::Adoption).len(), desk.commands.len()), (1, 0));
    desk.start(1);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.commands.len()), (2, 0), "the old one came back as a master");
    desk.server(1).follows = Some(2);
    desk.resume();
    assert_eq!((desk.master(), desk.view().status), (2, StatusView::Active));
}

#[test]
fn a_group_can_be_paused_from_the_start() {
    let mut desk = Desk::new();
    assert_eq!(desk.ask(Request::Remove(vec![group().to_string()])), Answer::Done);
    // The master is found through one of its replicas.
    let spec = GroupSpec { name: Some(group()), master: addr(2), replicas: Vec::new() };
    let add = |reason: &str| Request::AddPaused {
        groups: vec![spec.clone()],
        paused: [group()].into(),
        reason: Some(reason.to_owned()),
    };
    assert_eq!(desk.ask(add("Sentinel acts")), Answer::Done);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.view().status), (1, StatusView::Paused));
    assert!(desk.view().status_reason.is_some_and(|why| why.contains("Sentinel acts")));
    assert_eq!(desk.entry().instances.len(), 3);
    desk.kill(1);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.commands.len()), (1, 0));
    desk.resume();
    assert_ne!(desk.master(), 1);
    // A group that is known keeps its status.
    assert_eq!(desk.ask(add("again")), Answer::Done);
    assert_eq!(desk.view().status, StatusView::Active);
}

#[test]
fn a_master_that_was_replaced_by_hand_and_is_down_is_adopted_too_and_the_others_follow() {
    let mut desk = Desk::new();
    desk.pause(None);
    desk.kill(1);
    desk.promote_by_hand(2);
    desk.resume();
    assert_eq!((desk.master(), desk.of_kind(Kind::Adoption).len()), (2, 1));
    assert_eq!(desk.of_kind(Kind::Failover).len(), 0);
    desk.pass(5000);
    assert_eq!(desk.server(3).follows, Some(2), "who was left behind is brought along");
    desk.start(1);
    assert_eq!(desk.server(1).follows, Some(2), "and so is the old master when it returns");
}

#[test]
fn an_ambiguous_manual_change_is_not_adopted() {
    // Two masters.
    let mut desk = Desk::new();
    desk.pause(None);
    desk.promote_by_hand(2);
    desk.resume();
    assert_eq!((desk.master(), desk.of_kind(Kind::Adoption).len()), (1, 0));
    assert_eq!(desk.view().diagnosis.name, "TwoMasters");

    // The recorded master is down, and there are two other masters.
    let mut desk = Desk::new();
    desk.pause(None);
    desk.kill(1);
    desk.promote_by_hand(2);
    desk.promote_by_hand(3);
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    desk.pass(50);
    assert_eq!(desk.of_kind(Kind::Adoption).len(), 0);

    // A master with a history of its own, while the recorded one is down.
    let mut desk = Desk::new();
    desk.pause(None);
    desk.kill(1);
    desk.promote_by_hand(2);
    desk.server(2).second = None;
    desk.server(3).follows = Some(2);
    desk.resume();
    assert_eq!((desk.master(), desk.of_kind(Kind::Adoption).len()), (1, 0));

    // The recorded master was still a master at its last probe, and has been silent since.
    let mut desk = Desk::new();
    desk.pause(None);
    desk.promote_by_hand(2);
    desk.hang(1);
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    desk.pass(300);
    assert_eq!((desk.entry().status == Status::Active, desk.master()), (true, 1));
}

#[test]
fn a_busy_or_halted_group_cannot_be_paused() {
    let mut desk = Desk::new();
    desk.servers.insert(2, Server { broken: true, ..desk.servers[&2].clone() });
    desk.servers.insert(3, Server { broken: true, ..desk.servers[&3].clone() });
    desk.kill(1);
    assert!(desk.entry().saga.is_some(), "a replica's link is waited for");
    let pause = |group| Request::Pause { group, reason: None, until: None };
    for which in [Some(group()), None] {
        let answer = desk.ask(pause(which));
        let Answer::Refused { code, message } = answer else { panic!("{answer:?}") };
        assert_eq!(code, RefusalCode::Busy);
        assert!(message.contains("must finish first"), "{message}");
    }
    let unknown = GroupName::new("nobody").expect("a name");
    let answer = desk.ask(pause(Some(unknown)));
    assert!(matches!(answer, Answer::Refused { code: RefusalCode::UnknownGroup, .. }));

    let mut desk = Desk::new();
    let status = Status::Halted { reason: "it failed".to_owned(), at: desk.now };
    desk.commit(|entry| entry.status = status);
    let answer = desk.ask(pause(Some(group())));
    assert!(matches!(answer, Answer::Refused { code: RefusalCode::Refused, .. }));
    assert_eq!(desk.ask(pause(None)), Answer::Done);
    assert_eq!(desk.view().status, StatusView::Halted, "no pause ends a halt");
}

#[test]
fn all_groups_are_paused_and_resumed_at_once() {
    let mut desk = Desk::new();
    let other = Server { follows: None, ..desk.servers[&1].clone() };
    desk.servers.insert(9, other);
    let spec = GroupSpec { name: None, master: addr(9), replicas: Vec::new() };
    desk.ask(Request::Add(vec![spec]));
    desk.pass(3000);
    let statuses = |desk: &Desk| -> Vec<bool> {
        let paused = |entry: &GroupEntry| matches!(entry.status, Status::Paused { .. });
        desk.fleet.record().entries().map(|(_, entry)| paused(entry)).collect()
    };
    let pause = Request::Pause { group: None, reason: None, until: None };
    assert_eq!(desk.ask(pause), Answer::Done);
    assert_eq!(statuses(&desk), [true, true]);
    assert_eq!(desk.ask(Request::ResumeAll), Answer::Done);
    desk.pass(1000);
    assert_eq!(statuses(&desk), [false, false]);
    assert_eq!(desk.ask(Request::ResumeAll), Answer::Done);
}

fn events(desk: &Desk) -> Vec<(u16, String)> {
    let events = desk.of_kind(Kind::ReplicaEvent);
    events.iter().map(|entry| (entry.old_master.port(), entry.reason.clone())).collect()
}

#[test]
fn a_replica_that_goes_and_comes_back_is_in_the_history_once_under_any_leader() {
    let mut desk = Desk::new();
    assert_eq!(events(&desk), []);
    desk.kill(2);
    desk.pass(5000);
    let told = events(&desk);
    assert_eq!((told.len(), told[0].0), (1, 2), "{told:?}");
    assert!(told[0].1.contains("went down"), "{told:?}");
    desk.restart();
    desk.pass(5000);
    assert_eq!(events(&desk).len(), 1, "the next leader does not tell it again");
    desk.start(2);
    let told = events(&desk);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[1].1.contains("is back"), "{told:?}");
    assert_eq!((desk.commands.len(), desk.entry().epoch), (0, 0));
}

#[test]
fn a_link_that_is_lost_for_long_is_in_the_history_and_a_short_loss_is_not() {
    let mut desk = Desk::new();
    desk.server(2).broken = true;
    desk.pass(900);
    desk.server(2).broken = false;
    desk.pass(3000);
    assert_eq!(events(&desk), []);
    desk.server(2).broken = true;
    desk.pass(5000);
    let told = events(&desk);
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].1.contains("has no link"), "{told:?}");
    desk.server(2).broken = false;
    desk.pass(5000);
    assert_eq!(events(&desk).len(), 2);
}

#[test]
fn a_replica_that_waits_for_its_first_copy_is_called_broken_after_ten_seconds() {
    let mut desk = Desk::new();
    desk.server(2).broken = true;
    desk.server(2).broken_secs = None;
    desk.pass(9_000);
    assert_eq!((desk.view().diagnosis.name, events(&desk).len()), ("Healthy", 0));
    desk.pass(5_000);
    assert_eq!((desk.view().diagnosis.name, events(&desk).len()), ("ReplicationBroken", 1));
}

#[test]
fn a_flapping_replica_neither_floods_the_history_nor_evicts_a_failover() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
    let flapping = if desk.master() == 2 { 3 } else { 2 };
    for _ in 0..60 {
        desk.kill(flapping);
        desk.pass(2000);
        desk.start(flapping);
    }
    let told = events(&desk).iter().filter(|(port, _)| *port == flapping).count();
    assert!((8..=14).contains(&told), "two a minute in five minutes: {told}");
    for _ in 0..40 {
        desk.kill(flapping);
        desk.pass(70_000);
        desk.start(flapping);
        desk.pass(70_000);
    }
    assert_eq!(desk.of_kind(Kind::ReplicaEvent).len(), 32);
    assert_eq!(desk.of_kind(Kind::Failover).len(), 1);
}

#[test]
fn the_old_master_of_a_failover_causes_no_replica_event() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(70_000);
    desk.start(1);
    desk.pass(5000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    assert_eq!(events(&desk), []);
}

/// The only demotion in the history, and the names of its steps.
fn demotion(desk: &Desk) -> (HistoryEntry, Vec<String>) {
    let demotions = desk.of_kind(Kind::Demotion);
    assert_eq!(demotions.len(), 1);
    let names = demotions[0].steps.iter().map(|step| step.name.clone()).collect();
    (demotions[0].clone(), names)
}

#[test]
fn writes_to_a_master_that_was_only_silent_are_recorded_at_its_demotion() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(5000);
    assert_ne!(desk.master(), 1);
    desk.server(1).offset += 50;
    desk.server(1).mood = Mood::Serves;
    desk.pass(3000);
    let master = desk.master();
    assert_eq!(desk.server(1).follows, Some(master));
    let (entry, steps) = demotion(&desk);
    assert_eq!((entry.outcome, entry.bytes_possibly_lost), (Outcome::Done, Some(50)));
    assert!(entry.reason.contains("50 bytes were written to it"), "{}", entry.reason);
    assert_eq!(steps, ["returned", "committed", "demoted", "clients_cut"]);
    let silent = entry.steps[0].note.as_deref().expect("how it came back");
    assert!(silent.contains("was silent here"), "{silent}");
    let window = entry.steps[2].note.as_deref().expect("the window");
    assert!(entry.reason.ends_with(window), "{} and {window}", entry.reason);
}

#[test]
fn the_pings_of_an_idle_master_that_was_cut_off_are_not_called_writes() {
    // (for how long it is silent, how its offset grows, the count, the sentence); it sends a ping every 10 s.
    for (silent_ms, grown, lost, sentence) in [
        (5000, 14, 0, "nothing was written"),
        (25_000, 42, 42, "its offset grew by 42 bytes, which may be only its own pings"),
        (5000, 42, 42, "42 bytes were written to it"),
        (25_000, 41, 41, "41 bytes were written to it"),
    ] {
        let mut desk = Desk::new();
        desk.hang(1);
        desk.pass(silent_ms);
        desk.server(1).offset += grown;
        desk.server(1).mood = Mood::Serves;
        desk.pass(3000);
        let (entry, _) = demotion(&desk);
        assert_eq!(entry.bytes_possibly_lost, Some(lost));
        assert!(entry.reason.contains(sentence), "{}", entry.reason);
    }
}

#[test]
fn writes_that_were_replicated_after_the_last_probe_are_not_reported_as_lost() {
    let mut desk = Desk::new();
    for port in [1, 2, 3] {
        desk.server(port).offset += 1000;
    }
    desk.hang(1);
    desk.pass(5000);
    let master = desk.master();
    desk.server(master).second_offset = Some(desk.server(1).offset);
    desk.pass(1000);
    desk.server(1).offset += 50;
    desk.server(1).mood = Mood::Serves;
    desk.pass(3000);
    assert_eq!(demotion(&desk).0.bytes_possibly_lost, Some(50));
}

#[test]
fn a_forced_failover_counts_what_the_old_master_accepted_until_it_followed() {
    // (what it accepted, whether it follows, whether the answer comes before another replica has its link, the count)
    for (written, obeys, is_early, lost) in [
        (0, true, false, Some(0)),
        (14, true, false, Some(0)),
        (60, true, false, Some(60)),
        (60, true, true, Some(60)),
        (60, false, false, None),
    ] {
        let mut desk = Desk::new();
        desk.server(3).broken = is_early;
        desk.server(2).second_offset = Some(100);
        let old = desk.server(1);
        (old.written_when_told, old.refuses_commands) = (written, !obeys);
        let (to, by) = (Some(addr(2)), None);
        let request = Request::Failover { group: group(), to, force: true, dry_run: false, by };
        desk.handle(Event::Request { id: 2, request });
        desk.pass(19_000);
        let Some(Answer::Replaced(answer)) = desk.answers.pop() else { panic!("it is refused") };
        assert_eq!((answer.outcome, answer.bytes_possibly_lost), (Some(Outcome::Done), lost));
    }
}

#[test]
fn a_master_without_writes_before_its_demotion_lost_nothing() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(5000);
    desk.server(1).mood = Mood::Serves;
    desk.pass(3000);
    let (entry, _) = demotion(&desk);
    assert_eq!(entry.bytes_possibly_lost, Some(0));
    assert!(entry.reason.contains("nothing was written"), "{}", entry.reason);
}

#[test]
fn lost_writes_are_unknown_if_bytes_are_not_counted_or_the_start_was_missed() {
    for (counts, seen) in [(false, true), (true, false)] {
        let mut desk = Desk::new();
        desk.hang(1);
        desk.pass(5000);
        desk.server(1).counts = counts;
        desk.server(1).offset += 3;
        if !seen {
            // Another process becomes the leader, and is not notified that the old master is back.
            desk.committing = false;
            desk.server(1).mood = Mood::Serves;
            desk.restart();
            desk.pass(2000);
            desk.server(1).offset += 3;
            desk.committing = true;
        }
        desk.server(1).mood = Mood::Serves;
        desk.pass(5000);
        let (entry, _) = demotion(&desk);
        assert_eq!(entry.bytes_possibly_lost, None, "{}", entry.reason);
        assert!(entry.reason.contains("is unknown"), "{}", entry.reason);
    }
}

#[test]
fn a_returned_master_is_demoted_before_a_stale_replica_is_repointed() {
    let mut desk = Desk::new();
    let another = desk.servers[&3].clone();
    desk.servers.insert(4, another);
    desk.pass(3000);
    // Both servers miss the failover. The one with the higher address is a master.
    for port in [2, 4] {
        desk.kill(port);
    }
    desk.promote_by_hand(4);
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.master(), 3);
    desk.commands.clear();
    for port in [2, 4] {
        desk.server(port).mood = Mood::Serves;
    }
    desk.server(3).mood = Mood::Silent;
    desk.pass(500);
    assert_eq!(desk.commands.len(), 0, "nobody is told to follow one that gives no answer");
    desk.server(3).mood = Mood::Serves;
    desk.pass(3000);
    let told: Vec<u16> = desk.commands.iter().map(|(port, _)| *port).collect();
    assert_eq!(told, [4, 2]);
}

#[test]
fn a_replica_is_forgotten_for_good_only_when_it_is_not_attached() {
    let mut desk = Desk::new();
    let forget = |port| Request::Forget { group: group(), addr: addr(port) };
    for (port, expected, words) in [
        (2, RefusalCode::Refused, "found again at once"),
        (1, RefusalCode::Refused, "recorded master"),
        (7, RefusalCode::UnknownInstance, "not an instance"),
    ] {
        let answer = desk.ask(forget(port));
        let Answer::Refused { code, message } = answer else { panic!("{answer:?}") };
        assert_eq!(code, expected);
        assert!(message.contains(words), "{message}");
    }
    desk.kill(2);
    desk.pass(5000);
    assert_eq!(desk.ask(forget(2)), Answer::Done);
    desk.pass(5000);
    assert!(!desk.entry().instances.contains_key(&addr(2)));
    assert!(events(&desk).last().expect("one").1.contains("forgotten on request"));
    desk.start(2);
    assert!(desk.entry().instances.contains_key(&addr(2)), "the master names it again");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

/// Kills the master, and returns the time until another master is recorded.
fn replaced_after(desk: &mut Desk, limit_ms: u64) -> Option<u64> {
    let old = desk.master();
    let began = desk.now;
    desk.kill(old);
    while desk.master() == old && desk.now.since(began) < Duration::from_millis(limit_ms) {
        desk.pass(20);
    }
    let took = desk.now.since(began).as_millis().try_into().expect("it is short");
    let replaced = desk.master() != old;
    desk.start(old);
    replaced.then_some(took)
}

#[test]
fn after_three_failovers_in_a_minute_a_refusal_must_last_for_max_down_time() {
    let mut desk = Desk::new();
    for count in 1..=3 {
        let took = replaced_after(&mut desk, 5000).expect("it is replaced");
        assert!(took < 200, "failover {count} took {took} ms");
    }
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "Flapping", "{}", view.diagnosis.reason);
    assert!(view.diagnosis.not_acting_because.expect("a sentence").contains("until"));
    let dead = desk.master();
    desk.kill(dead);
    let view = desk.view();
    assert_eq!((view.diagnosis.name, desk.master()), ("Flapping", dead));
    let why = view.diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("3 failovers within 60 s") && why.contains("until"), "{why}");
    desk.pass(850);
    assert_eq!(desk.master(), dead, "max_down_time is 1 s");
    desk.pass(300);
    assert_ne!(desk.master(), dead);
    assert_eq!(desk.entry().epoch, 4);
    desk.start(dead);

    desk.pass(61_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let took = replaced_after(&mut desk, 5000).expect("it is replaced");
    assert!(took < 200, "{took} ms after a quiet minute");
}

#[test]
fn a_master_that_restarts_in_time_is_kept_while_the_group_is_flapping() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        replaced_after(&mut desk, 5000).expect("it is replaced");
    }
    let master = desk.master();
    desk.kill(master);
    desk.pass(500);
    desk.start(master);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.entry().epoch), (master, 3));
}

/// The time until a master that hangs from now on is replaced.
fn hanging_for(desk: &mut Desk, limit: u64) -> Option<u64> {
    let old = desk.master();
    let began = desk.now;
    desk.hang(old);
    while desk.master() == old && desk.now.since(began) < Duration::from_secs(limit) {
        desk.pass(100);
    }
    (desk.master() != old).then(|| desk.now.since(began).as_secs())
}

#[test]
fn a_cooldown_delays_a_master_that_is_silent_and_says_so() {
    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    let silent = desk.master();
    desk.hang(silent);
    desk.pass(20_000);
    assert_eq!(desk.master(), silent);
    let view = desk.view();
    let why = view.diagnosis.not_acting_because.expect("a sentence");
    assert!(why.contains("cooldown") && why.contains("before"), "{why}");
    // The log has only the reason of the diagnosis.
    assert!(view.diagnosis.reason.ends_with(&why), "{}", view.diagnosis.reason);
    desk.pass(10_000);
    assert_ne!(desk.master(), silent);
    // The first failover waits only for `max_down_time`. Without a cooldown, so do the later ones.
    let took = hanging_for(&mut Desk::new(), 60).expect("it is replaced");
    assert!(took < 5, "{took} s");
    let policy = Policy {
        max_down_time: Duration::from_secs(1),
        cooldown: Duration::ZERO,
        ..Policy::default()
    };
    let mut desk = Desk::with(policy);
    replaced_after(&mut desk, 5000).expect("it is replaced");
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "{took} s");
}

#[test]
fn failovers_of_other_nodes_from_hours_ago_are_no_flapping_after_a_restart() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        replaced_after(&mut desk, 5000).expect("it is replaced");
    }
    desk.now = desk.now + Duration::from_secs(2 * 3600);
    desk.me = "another";
    desk.restart();
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "no cooldown applies: {took} s");
}

#[test]
fn after_a_restart_the_cooldown_starts_over_only_for_failovers_of_other_nodes() {
    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    desk.pass(100_000);
    desk.restart();
    desk.pass(3000);
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!(took < 5, "its own failover was long ago: {took} s");

    let mut desk = Desk::new();
    replaced_after(&mut desk, 5000).expect("it is replaced");
    desk.pass(100_000);
    desk.me = "another";
    desk.restart();
    desk.pass(3000);
    let took = hanging_for(&mut desk, 60).expect("it is replaced");
    assert!((25..=29).contains(&took), "the cooldown begins at its start: {took} s");
}

#[test]
fn a_candidate_that_refuses_is_not_retried_in_a_busy_loop_while_another_is_in_doubt() {
    let policy = Policy {
        max_down_time: Duration::from_secs(2),
        crash_down_time: Duration::from_secs(2),
        ..Policy::default()
    };
    let mut desk = Desk::with(policy);
    desk.server(3).refuses_commands = true;
    desk.hang(1);
    desk.pass(2_000);
    desk.server(2).mood = Mood::Refuses;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(10_000);
    assert!((2..60).contains(&desk.commands.len()), "{} commands", desk.commands.len());
    let failed = desk.of_kind(Kind::Failover);
    assert!((1..=5).contains(&failed.len()), "{} failovers", failed.len());
    assert!(failed.iter().all(|entry| entry.outcome == Outcome::Failed));
}

/// Hangs the master until it is replaced, and returns how many milliseconds that took.
fn hangs_for(desk: &mut Desk) -> u128 {
    let old = desk.master();
    desk.pass(120_000);
    desk.hang(old);
    let hung_at = desk.now;
    while desk.master() == old {
        desk.pass(50);
        assert!(desk.now.since(hung_at) < Duration::from_secs(30), "{:?}", desk.view());
    }
    let took = desk.now.since(hung_at).as_millis();
    desk.start(old);
    took
}

#[test]
fn a_setting_changed_at_run_time_applies_until_it_is_reset() {
    let mut desk = Desk::new();
    let tune = |desk: &mut Desk, setting, value| {
        desk.ask(Request::Tune { group: group(), changes: vec![(setting, value)] })
    };
    assert_eq!(tune(&mut desk, Tunable::MaxDownTimeMs, Some(5_000)), Answer::Done);
    desk.restart();
    assert!(hangs_for(&mut desk) >= 5_000, "a restart keeps it");
    assert_eq!(tune(&mut desk, Tunable::MaxDownTimeMs, None), Answer::Done);
    assert!(hangs_for(&mut desk) < 3_000, "the configuration says 1 s");
    for (setting, value) in [(Tunable::Quorum, 2), (Tunable::ParallelSyncs, 0)] {
        let answer = tune(&mut desk, setting, Some(value));
        assert!(matches!(answer, Answer::Refused { .. }), "{setting:?}: {answer:?}");
    }
    assert_eq!(desk.entry().settings, GivenSettings::default());
}

#[test]
fn a_new_configuration_applies_at_once_but_run_time_settings_override_it() {
    let mut desk = Desk::new();
    let configure = |desk: &mut Desk, max_down_time: u64| {
        let mut policies = Policies::default();
        policies.default.max_down_time = Duration::from_secs(max_down_time);
        policies.default.max_loading_time = policies.default.max_down_time;
        desk.handle(Event::Configured(Box::new(policies)));
    };
    configure(&mut desk, 5);
    assert!((5_000..7_500).contains(&hangs_for(&mut desk)));
    let changes = vec![(Tunable::MaxDownTimeMs, Some(9_000))];
    assert_eq!(desk.ask(Request::Tune { group: group(), changes }), Answer::Done);
    configure(&mut desk, 2);
    assert!(hangs_for(&mut desk) >= 9_000);
}

#[test]
fn the_instances_are_read_again_at_the_end_of_a_pause_that_was_resumed_and_renewed() {
    let mut desk = Desk::new();
    desk.pause(None);
    desk.hang(3);
    desk.pass(1);
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    desk.pause(None);
    desk.start(3);
    desk.promote_by_hand(2);
    for port in [1, 3] {
        desk.server(port).follows = Some(2);
    }
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    assert_eq!((&desk.entry().status, desk.master()), (&Status::Active, 2));
}

#[test]
fn the_entries_of_the_history_are_numbered_without_gaps() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(3000);
    desk.start(1);
    let history = desk.view().history;
    let ids: Vec<_> = history.iter().map(|entry| entry.id.as_str()).collect();
    assert_eq!(ids, ["127.0.0.1:1-2", "127.0.0.1:1-1"]);
}
