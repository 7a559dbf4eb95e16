//! Pausing and resuming, and what is adopted when a pause ends.

use super::desk::*;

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
fn a_master_without_a_replication_id_is_adopted_unless_it_restarted_since_it_was_a_replica() {
    for (restarts, master) in [(0, 3), (1, 2)] {
        let mut desk = Desk::new();
        desk.servers.values_mut().for_each(|server| server.history.clear());
        desk.pass(3000);
        desk.pause(None);
        desk.kill(1);
        let heir = desk.server(3);
        (heir.follows, heir.offset, heir.life) = (None, 0, restarts);
        desk.pass(3000);
        desk.resume();
        assert_eq!(desk.master(), master);
    }
}
