//! A server changes between a decision and its command.

use crate::desk::*;

/// Another process answers at the address, as a master with this many keys of its own.
fn replace(desk: &mut Desk, port: u16, keys: u64) {
    let server = desk.server(port);
    (server.mood, server.follows, server.keys) = (Mood::Serves, None, keys);
    (server.history, server.second) = (format!("own{port}"), None);
    server.life += 1;
    desk.handle(Event::Ended { addr: addr(port) });
}

fn was_commanded(desk: &Desk, port: u16) -> bool {
    desk.commands.iter().any(|(to, _)| *to == port)
}

#[test]
fn a_candidate_that_becomes_unfit_while_hooks_are_asked_is_not_promoted() {
    let changes: [fn(&mut Server); 2] = [|it| it.priority = 0, |it| it.mood = Mood::Loads];
    for change in changes {
        let mut desk = Desk::new();
        desk.unvetted = Some(Vec::new());
        desk.kill(1);
        change(desk.server(2));
        desk.handle(Event::Ended { addr: addr(2) });
        desk.pass(100);
        let id = desk.unvetted.take().expect("they are slow")[0];
        desk.handle(Event::Vetted { group: group(), id, veto: None });
        desk.pass(2_000);
        assert_eq!((desk.master(), desk.entry().epoch), (3, 1));
    }
}

/// The master fails, and 2 is elected. Returns the desk after the hooks have agreed, and how often they were asked.
fn with_slow_hooks(fail: fn(&mut Desk, u16), meanwhile: impl FnOnce(&mut Desk)) -> (Desk, usize) {
    let before_failover_timeout = Duration::from_secs(10);
    let mut desk = Desk::with(Policy { before_failover_timeout, ..Policy::default() });
    desk.unvetted = Some(Vec::new());
    fail(&mut desk, 1);
    while desk.unvetted.as_ref().is_some_and(Vec::is_empty) {
        desk.pass(10);
    }
    meanwhile(&mut desk);
    let mut asked = 0;
    while let Some(id) = desk.unvetted.as_mut().and_then(Vec::pop) {
        asked += 1;
        desk.handle(Event::Vetted { group: group(), id, veto: None });
        desk.pass(100);
    }
    (desk, asked)
}

#[test]
fn writes_that_a_silent_master_replicates_while_hooks_are_asked_are_kept() {
    let ends: [fn(&mut Desk); 2] = [|desk| desk.kill(1), |_| {}];
    for end in ends {
        let (desk, asked) = with_slow_hooks(Desk::hang, |desk| {
            desk.pass(1_000);
            desk.server(3).offset += 50;
            end(desk);
        });
        assert_eq!((desk.master(), asked), (3, 2));
    }
}

#[test]
fn writes_to_a_candidate_that_was_promoted_by_hand_meanwhile_do_not_hide_what_it_lacks() {
    let (desk, _) = with_slow_hooks(Desk::hang, |desk| {
        desk.promote_by_hand(2);
        let promoted = desk.server(2);
        (promoted.second_offset, promoted.offset) = (Some(promoted.offset), promoted.offset + 100);
        desk.server(3).offset += 50;
        desk.pass(1_000);
    });
    assert_eq!(desk.master(), 3);
}

#[test]
fn the_reason_of_a_failover_describes_the_master_at_the_end_of_a_slow_hook() {
    for fail in [Desk::kill, Desk::hang] {
        let (mut desk, _) = with_slow_hooks(fail, |desk| {
            desk.kill(1);
            desk.pass(1_200);
        });
        desk.pass(1_000);
        let failover = desk.of_kind(Kind::Failover)[0];
        assert_eq!(failover.cause, "MasterCrashed");
        let refused_ms = failover.reason.split_once("connection refused for ");
        let refused_ms = refused_ms.and_then(|(_, rest)| rest.split_once(" ms")?.0.parse().ok());
        assert!(matches!(refused_ms, Some(1_200..1_300_u32)), "{}", failover.reason);
    }
}

#[test]
fn a_hook_that_kills_a_silent_master_is_asked_only_once() {
    let (desk, asked) = with_slow_hooks(Desk::hang, |desk| {
        desk.pass(1_000);
        desk.kill(1);
    });
    assert_eq!((desk.master(), asked), (2, 1));
}

#[test]
fn writes_to_a_master_that_restarts_and_crashes_again_while_hooks_are_asked_are_kept() {
    for (fed, starved) in [(3, 2), (2, 3)] {
        let (desk, _) = with_slow_hooks(Desk::kill, |desk| {
            desk.server(starved).broken = true;
            desk.server(fed).offset = 7;
            let master = desk.server(1);
            (master.life, master.history, master.offset) = (1, "restarted".to_owned(), 7);
            master.mood = Mood::Serves;
            desk.pass(1_500);
            desk.kill(1);
        });
        assert_eq!(desk.master(), fed, "{starved} has more bytes, and of an older history");
    }
}

#[test]
fn a_change_of_the_record_while_hooks_are_asked_is_kept() {
    let mut desk = Desk::new();
    desk.unvetted = Some(Vec::new());
    desk.kill(1);
    desk.commit(|entry| drop(entry.instances.remove(&addr(3))));
    for id in desk.unvetted.take().expect("they are slow") {
        desk.handle(Event::Vetted { group: group(), id, veto: None });
    }
    desk.pass(2_000);
    assert_eq!((desk.master(), was_commanded(&desk, 3)), (2, false));
}

#[test]
fn a_master_that_restarts_empty_is_replaced_at_once_although_the_group_is_flapping() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        let old = desk.master();
        desk.kill(old);
        desk.start(old);
    }
    assert_eq!(desk.view().diagnosis.name, "Flapping");
    let old = desk.master();
    desk.servers.values_mut().for_each(|server| server.broken = true);
    replace(&mut desk, old, 0);
    desk.pass(50);
    assert_ne!(desk.master(), old);
}

#[test]
fn an_emptied_master_that_clients_fill_during_a_halt_is_counted_again() {
    let mut desk = Desk::new();
    desk.counting_always = false;
    let halted = Status::Halted { reason: "a failover failed".to_owned(), at: desk.now };
    desk.commit(|entry| entry.status = halted);
    desk.servers.values_mut().for_each(|server| server.broken = true);
    replace(&mut desk, 1, 0);
    desk.pass(700);
    desk.server(1).keys = 10;
    desk.resume();
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0));
}

#[test]
fn a_failover_does_not_repoint_a_server_that_got_the_address_of_a_replica() {
    let mut desk = Desk::new();
    replace(&mut desk, 3, 500);
    desk.pass(2_000);
    desk.kill(1);
    desk.pass(30_000);
    assert_eq!((desk.master(), was_commanded(&desk, 3)), (2, false));
}

#[test]
fn a_switchover_is_refused_while_a_restarted_master_may_lack_its_data() {
    let mut desk = Desk::new();
    desk.kill(3);
    replace(&mut desk, 1, 0);
    desk.pass(2_000);
    let (group, timeout) = (group(), Duration::from_secs(2));
    let request = Request::Switchover { group, to: None, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 1, request });
    desk.pass(1_000);
    let Some(Answer::Refused { message, .. }) = desk.answers.pop() else { panic!("it was done") };
    assert!(message.contains("may have its data"), "{message}");
}

#[test]
fn a_halted_group_refuses_a_failover() {
    let mut desk = Desk::new();
    let halted = Status::Halted { reason: "a failover failed".to_owned(), at: desk.now };
    desk.commit(|entry| entry.status = halted);
    let request =
        Request::Failover { group: group(), to: None, force: true, dry_run: false, by: None };
    let answer = desk.ask(request);
    assert!(matches!(answer, Answer::Refused { code: RefusalCode::Halted, .. }), "{answer:?}");
}

#[test]
fn a_request_that_waits_for_a_slow_replica_is_refused_when_the_group_is_paused() {
    let mut desk = Desk::new();
    desk.hang(3);
    desk.ask_for_failover(None, true);
    assert_eq!(desk.answers, []);
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 2, request: pause });
    let is_refusal = |answer: &Answer| {
        let Answer::Refused { code, message } = answer else { return false };
        *code == RefusalCode::Refused && message.contains("was paused")
    };
    assert!(desk.answers.iter().any(is_refusal), "{:?}", desk.answers);
    desk.resume();
    assert_eq!(desk.entry().epoch, 0);
}

#[test]
fn a_request_does_not_wait_for_the_slow_hooks_of_another_failover() {
    with_slow_hooks(Desk::kill, |desk| {
        desk.ask_for_failover(None, true);
        desk.pass(5_000);
        let answers = &desk.answers[..];
        assert!(
            matches!(answers, [Answer::Refused { code: RefusalCode::Busy, .. }]),
            "{answers:?}"
        );
    });
}

#[test]
fn a_request_that_comes_after_a_lost_proposal_is_refused_with_that_reason() {
    let mut desk =
        Desk::with(Policy { check_interval: Duration::from_secs(2), ..Policy::default() });
    desk.committing = false;
    desk.kill(1);
    desk.ask_for_failover(None, true);
    desk.pass(1_500);
    let Some(Answer::Refused { code, message }) = desk.answers.pop() else { panic!("no refusal") };
    assert_eq!(code, RefusalCode::Busy);
    assert!(message.contains("the quorum is lost"), "{message}");
}

/// The replica's keys were last counted when the group had few.
#[test]
fn an_emptied_server_that_the_master_has_copied_is_not_adopted_while_a_replica_has_the_data() {
    for (is_paused, keys_left) in [(true, 0), (true, 10), (false, 10)] {
        let mut desk = Desk::new();
        desk.counting_always = false;
        if is_paused {
            desk.pause(None);
        }
        (desk.server(3).broken, desk.server(3).keys) = (true, 5_000);
        replace(&mut desk, 2, keys_left);
        (desk.server(1).follows, desk.server(1).life) = (Some(2), 1);
        desk.handle(Event::Ended { addr: addr(1) });
        if is_paused {
            desk.resume();
        }
        desk.pass(30_000);
        assert_ne!(desk.master(), 2, "paused: {is_paused}, {keys_left} keys");
        assert_eq!(desk.servers[&3].keys, 5_000);
    }
}

/// The other replica would copy the empty master long before the silent one counts as down.
#[test]
fn a_silent_replica_does_not_delay_the_replacement_of_an_emptied_master() {
    for silent_for in [0, 500, 5_000] {
        let mut desk =
            Desk::with(Policy { max_down_time: Duration::from_secs(30), ..Policy::default() });
        desk.hang(2);
        desk.pass(silent_for);
        desk.server(3).broken = true;
        replace(&mut desk, 1, 0);
        desk.pass(300);
        assert_eq!(desk.master(), 3, "silent for {silent_for} ms");
    }
}

#[test]
fn the_loading_time_of_a_master_that_was_never_down_begins_with_its_restart() {
    let mut desk = Desk::new();
    desk.pass(60_000);
    (desk.server(1).mood, desk.server(1).life) = (Mood::Loads, 1);
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(1);
    let reason = desk.view().diagnosis.reason;
    assert!(reason.contains("loading its data for") && reason.ends_with(" ms"), "{reason}");
}

#[test]
fn a_master_that_loads_is_replaced_when_its_time_is_over_and_not_at_the_next_check() {
    let mut desk =
        Desk::with(Policy { max_loading_time: Duration::from_millis(2_010), ..Policy::default() });
    (desk.server(1).mood, desk.server(1).life) = (Mood::Loads, 1);
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(2_000);
    assert_eq!(desk.master(), 1);
    desk.pass(20);
    assert_eq!(desk.master(), 2);
    let reason = &desk.of_kind(Kind::Failover)[0].reason;
    assert!(reason.contains("loading its data for 2010 ms"), "{reason}");
}

#[test]
fn the_keys_of_a_foreign_server_do_not_count_for_an_uncounted_one_of_the_group() {
    let mut desk = Desk::new();
    desk.kill(1);
    let old_master = Server { life: 10, tells_keys: false, ..desk.servers[&1].clone() };
    replace(&mut desk, 1, 150);
    desk.pass(3_000);
    desk.kill(1);
    desk.servers.insert(1, Server { mood: Mood::Loads, ..old_master });
    desk.pass(3_000);
    desk.kill(1);
    desk.commands.clear();
    desk.server(1).tells_keys = true;
    replace(&mut desk, 1, 150);
    desk.pass(3_000);
    assert!(!was_commanded(&desk, 1), "{:?}", desk.commands);
}

/// Only a newer count of the master shows that the group never had as many keys.
#[test]
fn a_large_server_at_the_old_masters_address_is_not_overwritten_while_the_master_is_slow() {
    let mut desk = Desk::with(Policy::default());
    desk.kill(1);
    desk.pass(3_000);
    desk.commands.clear();
    desk.hang(2);
    replace(&mut desk, 1, 150);
    desk.pass(1_000);
    desk.server(2).mood = Mood::Serves;
    desk.pass(3_000);
    assert!(!was_commanded(&desk, 1), "{:?}", desk.commands);
}

/// The master was filled, hung, and was replaced. Now it has answered on the old connection, which brings no key count.
fn with_uncounted_old_master(check_interval: Duration) -> Desk {
    let mut desk = Desk::with(Policy { check_interval, ..Policy::default() });
    desk.counting_always = false;
    desk.servers.values_mut().for_each(|server| server.broken = true);
    desk.server(1).keys = 5_000;
    desk.hang(1);
    desk.pass(5_000);
    desk.servers.values_mut().for_each(|server| server.broken = false);
    desk.pass(5_000);
    assert_eq!((desk.master(), desk.entry().saga.is_some()), (2, false));
    desk.commands.clear();
    answer_without_count(&mut desk);
    desk
}

fn answer_without_count(desk: &mut Desk) {
    let facts = Facts { keys: None, ..desk.facts(1) };
    desk.answer_late(1, facts);
}

#[test]
fn an_old_master_that_keeps_hanging_before_it_is_counted_does_not_stay_a_second_master() {
    let mut desk = with_uncounted_old_master(Duration::from_millis(100));
    for _ in 0..3 {
        desk.pass(2_700);
        answer_without_count(&mut desk);
    }
    assert!(was_commanded(&desk, 1));
}

#[test]
fn a_distant_old_master_gets_the_time_for_a_new_connection_to_report_its_keys() {
    let mut desk = with_uncounted_old_master(Duration::from_secs(1));
    desk.pass(600);
    desk.server(1).mood = Mood::Serves;
    let facts = desk.facts(1);
    desk.answer_late(1, facts);
    desk.pass(3_000);
    assert!(!was_commanded(&desk, 1), "{:?}", desk.commands);
}

#[test]
fn an_old_master_that_answers_but_is_never_counted_does_not_stay_a_second_master() {
    let mut desk = with_uncounted_old_master(Duration::from_secs(1));
    (desk.server(1).mood, desk.server(1).tells_keys) = (Mood::Serves, false);
    answer_without_count(&mut desk);
    desk.pass(300);
    assert_eq!(desk.servers[&1].follows, Some(2));
}

#[test]
fn a_replica_that_restarts_with_its_old_master_before_its_link_is_up_is_told_again() {
    let mut desk = Desk::new();
    desk.server(3).broken = true;
    desk.kill(1);
    desk.pass(500);
    assert!(desk.entry().saga.is_some() && was_commanded(&desk, 3));
    let replica = desk.server(3);
    (replica.follows, replica.broken) = (Some(1), false);
    replica.life += 1;
    desk.handle(Event::Ended { addr: addr(3) });
    desk.pass(2_000);
    assert_eq!(desk.servers[&3].follows, Some(2));
    assert!(desk.entry().saga.is_none());
}

#[test]
fn a_replica_is_not_pointed_at_a_master_whose_last_answer_was_long_on_its_way() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.pass(5_000);
    assert_eq!(desk.master(), 2);
    desk.commands.clear();
    // The network holds back the answer of the master, and the news that it has restarted empty.
    let answer = desk.facts(2);
    desk.hang(2);
    desk.server(3).mood = Mood::Serves;
    desk.pass(400);
    desk.answer_late(2, answer);
    assert!(!was_commanded(&desk, 3), "{:?}", desk.commands);
    replace(&mut desk, 2, 0);
    desk.pass(1_000);
    assert_eq!((desk.master(), desk.servers[&3].keys), (3, 10));
}
