//! Servers get their own setting back when a group is removed, or fencing is turned off.

use failover_core::event::RefusalCode;

use super::*;

#[test]
fn removing_a_group_restores_the_settings_of_its_servers() {
    with_every_leader_change(
        || Desk::fenced(2),
        |desk, doing| {
            desk.handle(Event::Request {
                id: 2,
                request: Request::Remove(vec![addr(1).to_string()]),
            });
            settle(desk);
            // If nothing of a request was committed, the caller repeats it.
            for _ in 0..3 {
                if desk.entry_is_there() {
                    desk.ask(Request::Remove(vec![addr(1).to_string()]));
                    desk.pass(8_000);
                }
            }
            assert!(!desk.entry_is_there(), "{doing}");
            assert_eq!(desk.settings(), [FORMER; 3], "{doing}");
        },
    );
}

#[test]
fn a_stall_of_the_node_does_not_use_up_the_time_for_restoring_the_settings() {
    let mut desk = Desk::fenced(2);
    desk.server(3).mood = Mood::Silent;
    desk.pass(10);
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    desk.now = desk.now + Duration::from_secs(60);
    desk.server(3).mood = Mood::Serves;
    desk.pass(12_000);
    assert!(!desk.entry_is_there());
    assert_eq!(desk.settings(), [FORMER; 3]);
}

#[test]
fn a_group_that_is_being_removed_is_hidden_and_can_be_added_again() {
    let mut desk = Desk::fenced(2);
    desk.server(3).mood = Mood::Silent;
    desk.pass(10);
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    assert!(desk.entry().leaving.is_some(), "it waits for the one that is silent");
    assert!(desk.fleet.view(desk.now, &group()).is_none());
    assert!(matches!(desk.ask(Request::Resume(group())), Answer::Refused { .. }));
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    assert!(matches!(desk.ask(pause), Answer::Refused { .. }));
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    assert_eq!(desk.ask(Request::Add(vec![spec()])), Answer::Done);
    assert_eq!(desk.view().name, group());
    desk.server(3).mood = Mood::Serves;
    desk.pass(10_000);
    assert_fenced(&desk, 1, "it is guarded again");
}

#[test]
fn a_group_that_is_being_removed_does_not_return_when_it_is_added_under_another_name() {
    let mut desk = Desk::fenced(2);
    desk.server(3).mood = Mood::Silent;
    desk.pass(10);
    assert_eq!(desk.ask(Request::Remove(vec![group().to_string()])), Answer::Done);
    let name = GroupName::new("renamed").expect("a name");
    let answer = desk.ask(Request::Add(vec![GroupSpec { name: Some(name), ..spec() }]));
    assert!(matches!(answer, Answer::Refused { code: RefusalCode::Busy, .. }), "{answer:?}");
    desk.server(3).mood = Mood::Serves;
    desk.pass(10_000);
    assert!(!desk.entry_is_there());
}

#[test]
fn an_instance_that_cannot_be_reached_when_its_group_is_removed_is_named() {
    let mut desk = Desk::fenced(2);
    desk.kill(3);
    desk.told.clear();
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    desk.pass(12_000);
    assert!(!desk.entry_is_there());
    assert_eq!(desk.settings(), [FORMER, FORMER, ON]);
    assert_eq!(desk.fences(), [(1, FORMER), (2, FORMER)], "it gets no commands while it is down");
    let named = |told: &&String| told.contains(&format!("{} could not be reached", addr(3)));
    let told: Vec<&String> = desk.told.iter().filter(named).collect();
    assert!(told.len() == 1 && told[0].contains("remains 1, and was 0"), "{:?}", desk.told);
}

#[test]
fn the_warning_does_not_say_that_a_setting_remains_as_it_was_before() {
    let mut desk = Desk::fenced(2);
    (desk.server(3).set, desk.server(3).fence_refusal) = (Some(FORMER), Some("-NOPERM"));
    desk.pass(3_000);
    desk.kill(3);
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    desk.pass(12_000);
    let is_vague =
        |told: &String| told.contains("remains at the value that redis-failover set, and was 0");
    assert!(desk.told.iter().any(is_vague), "{:?}", desk.told);
}

#[test]
fn a_server_that_refuses_its_setting_back_does_not_hold_up_a_removal() {
    let mut desk = Desk::fenced(2);
    desk.server(2).fence_refusal = Some("-NOPERM");
    assert_eq!(desk.ask(Request::Remove(vec![addr(1).to_string()])), Answer::Done);
    desk.pass(20_000);
    assert!(!desk.entry_is_there());
    assert_eq!(desk.settings(), [FORMER, ON, FORMER]);
    assert!(desk.fences().len() < 8, "{:?}", desk.fences());
}

#[test]
fn fencing_that_is_turned_off_is_undone_also_on_those_that_come_back_later() {
    with_every_leader_change(
        || Desk::fenced(2),
        |desk, doing| {
            desk.configure(Policy { fencing: Fencing::None, ..fenced() });
            settle(desk);
            assert_eq!(desk.settings(), [FORMER; 3], "{doing}");
            assert!(desk.entry().instances.values().all(|known| known.fenced.is_none()), "{doing}");
        },
    );
    let mut desk = Desk::fenced(2);
    desk.kill(3);
    desk.configure(Policy { fencing: Fencing::None, ..fenced() });
    desk.pass(10_000);
    assert_eq!(desk.settings(), [FORMER, FORMER, ON]);
    desk.start(3);
    desk.pass(10_000);
    assert_eq!(desk.settings(), [FORMER; 3]);
}

#[test]
fn a_replica_that_is_forgotten_keeps_its_setting_and_the_history_says_so() {
    let mut desk = Desk::fenced(2);
    desk.kill(3);
    desk.pass(5_000);
    let forget = Request::Forget { group: group(), addr: addr(3) };
    assert_eq!(desk.ask(forget), Answer::Done);
    let event = desk.of_kind(Kind::ReplicaEvent).pop().expect("it is in the history");
    assert!(event.reason.contains("remains 1, and was 0"), "{}", event.reason);
}

#[test]
fn one_request_cannot_replace_a_fenced_group_with_another_of_the_same_name() {
    let mut desk = Desk::fenced(2);
    let another = desk.servers[&1].clone();
    desk.servers.insert(9, another);
    let spec = GroupSpec { name: Some(group()), master: addr(9), replicas: Vec::new() };
    let answer = desk.ask(Request::Replace(vec![spec.clone()]));
    let Answer::Refused { message, .. } = answer else { panic!("{answer:?}") };
    assert!(message.contains("must be restored"), "{message}");
    assert_eq!(desk.settings()[..3], [ON; 3], "nothing was done");
    // The removal takes two steps.
    assert_eq!(desk.ask(Request::Remove(vec![group().to_string()])), Answer::Done);
    desk.pass(10_000);
    assert_eq!(desk.settings()[..3], [FORMER; 3]);
    assert_eq!(desk.ask(Request::Replace(vec![spec])), Answer::Done);
    assert_eq!(desk.master(), 9);
}

#[test]
fn a_removal_waits_for_the_result_of_each_command() {
    let mut desk = Desk::fenced(2);
    desk.unheard = true;
    desk.handle(Event::Request { id: 2, request: Request::Remove(vec![group().to_string()]) });
    desk.pass(50);
    assert_eq!(desk.fences(), [(1, FORMER)]);
    desk.pass(60_000);
    assert_eq!((desk.entry_is_there(), desk.settings()), (false, vec![FORMER; 3]));
}
