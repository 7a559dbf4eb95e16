//! A master is unfenced when no replica can acknowledge its writes, and only then.

use super::*;

#[test]
fn a_master_is_unfenced_when_its_last_replica_is_lost_and_fenced_on_its_return() {
    with_every_leader_change(
        || Desk::fenced(1),
        |desk, doing| {
            desk.kill(2);
            assert!(!desk.takes_writes(1), "{doing}");
            desk.pass(1_900);
            assert!(!desk.takes_writes(1), "{doing}: it is not sure yet");
            settle(desk);
            assert!(desk.takes_writes(1), "{doing}");
            assert_eq!(desk.view().fencing.min_replicas, Some(0), "{doing}");
            assert_eq!(desk.of_kind(Kind::Repair).len(), 1, "{doing}");
            desk.start(2);
            settle(desk);
            assert_fenced(desk, 1, doing);
        },
    );
    let mut desk = Desk::fenced(1);
    desk.kill(2);
    desk.pass(1_000);
    let why = desk.view().diagnosis.reason;
    assert!(why.contains("refuses writes"), "{why}");
    desk.pass(5000);
    let lowered = desk.of_kind(Kind::Repair).pop().expect("it is in the history").clone();
    assert_eq!((lowered.outcome, lowered.old_master), (Outcome::Done, addr(1)));
    assert!(lowered.reason.contains("lowered to 0"), "{}", lowered.reason);
    assert!(desk.told.contains(&lowered.reason), "{:?}", desk.told);
    desk.start(2);
    desk.pass(5000);
    let raised = desk.of_kind(Kind::Repair).pop().expect("it is in the history");
    assert!(raised.reason.contains("raised to 1 again"), "{}", raised.reason);
}

#[test]
fn a_master_without_a_config_file_is_unfenced_when_its_last_replica_is_lost() {
    let mut desk = Desk::new(1);
    desk.server(1).file = None;
    desk.configure(fenced());
    // After so many attempts, the next retry comes much later.
    desk.pass(60_000);
    desk.kill(2);
    assert!(!desk.takes_writes(1));
    desk.pass(5_000);
    assert!(desk.takes_writes(1), "{}", desk.view().diagnosis.reason);
}

#[test]
fn the_loss_of_one_of_two_replicas_changes_nothing() {
    let mut desk = Desk::fenced(2);
    desk.kill(2);
    desk.pass(60_000);
    assert!(desk.takes_writes(1) && desk.commands.is_empty());
}

/// A replica in a full sync cannot be promoted, and its master must not wait for it.
#[test]
fn a_replica_in_a_full_sync_counts_as_lost() {
    let mut desk = Desk::fenced(1);
    desk.server(2).copies = true;
    desk.pass(1_000);
    assert!(!desk.takes_writes(1));
    desk.pass(6_000);
    assert!(desk.takes_writes(1));
    desk.server(2).copies = false;
    desk.pass(6_000);
    assert_fenced(&desk, 1, "it has everything");
}

#[test]
fn a_replica_that_loads_its_dump_or_runs_a_script_counts_as_lost() {
    for mut desk in [Desk::fenced(1), desk_of_three(Some(State::Up), Some(State::Up))] {
        for mood in [Mood::Loads, Mood::Busy, Mood::Loads] {
            desk.server(2).mood = mood;
            desk.pass(1_900);
            assert!(!desk.takes_writes(1), "{mood:?}: each loss has its own wait");
            desk.pass(2_000);
            assert!(desk.takes_writes(1), "{mood:?}");
            desk.server(2).mood = Mood::Serves;
            desk.pass(6_000);
            assert_fenced(&desk, 1, "it is back");
        }
    }
}

/// The master begins the copy only when its own `BGSAVE` has ended. Until then the replica only reports that its link is down.
#[test]
fn a_replica_that_waits_for_its_full_copy_to_begin_counts_as_lost() {
    for (is_listed, history, opens) in
        [(true, "old", true), (true, "h0", false), (false, "old", false)]
    {
        for mut desk in [Desk::fenced(1), desk_of_three(Some(State::Up), Some(State::Up))] {
            let replica = desk.server(2);
            (replica.links, replica.is_listed) = (false, is_listed);
            replica.history = history.to_owned();
            desk.pass(4_000);
            assert_eq!(desk.takes_writes(1), opens, "{is_listed} {history}");
        }
    }
}

#[test]
fn a_replica_that_keeps_crashing_before_it_has_data_counts_as_lost() {
    let mut desk = Desk::fenced(1);
    desk.server(2).copies = true;
    for _ in 0..3 {
        desk.kill(2);
        desk.start(2);
        desk.pass(1_200);
    }
    assert!(desk.takes_writes(1));
}

/// A replica with too little memory dies each time that it loads the copy.
#[test]
fn a_master_is_not_fenced_again_before_its_replica_has_loaded_the_copy() {
    let mut desk = Desk::fenced(1);
    desk.server(2).copies = true;
    for _ in 0..3 {
        desk.pass(5_000);
        desk.server(2).mood = Mood::Loads;
        desk.pass(5_000);
        desk.kill(2);
        assert!(desk.takes_writes(1));
        desk.start(2);
    }
    desk.server(2).copies = false;
    desk.pass(2_000);
    assert_fenced(&desk, 1, "it has everything");
}

#[test]
fn a_replica_that_only_lost_its_link_is_waited_for() {
    let mut desk = Desk::fenced(1);
    // The replica is unreachable only briefly: afterwards it answers, has data, and could be
    // promoted.
    desk.server(2).follows = Some(1);
    desk.policy.repair_interval = Duration::from_secs(3600);
    desk.server(2).mood = Mood::Silent;
    desk.pass(900);
    desk.server(2).mood = Mood::Serves;
    desk.pass(10_000);
    assert!(desk.of_kind(Kind::Repair).is_empty());
    assert_eq!(desk.settings()[0], ON);
}

fn desk_of_three(b: Option<State>, c: Option<State>) -> Desk {
    let mut desk = Desk::fenced(1);
    for (name, state) in [("b", b), ("c", c)] {
        let states = state.map(|state| BTreeMap::from([(1, State::Up), (2, state)]));
        desk.voters.insert(name, states.unwrap_or_default());
    }
    desk.succeed();
    desk.pass(1000);
    desk
}

#[test]
fn unfencing_needs_a_quorum_that_sees_the_replica_down_and_no_node_that_sees_it_up() {
    let cases = [
        (Some(State::Down), Some(State::Down), true),
        (Some(State::Down), None, true),
        (None, None, false),
        (Some(State::Unknown), None, false),
        (Some(State::Down), Some(State::Up), false),
        (Some(State::Up), None, false),
    ];
    for (b, c, opens) in cases {
        let mut desk = desk_of_three(b, c);
        desk.kill(2);
        desk.pass(20_000);
        assert_eq!(desk.takes_writes(1), opens, "{b:?} {c:?}");
        assert_eq!(desk.of_kind(Kind::Repair).len(), usize::from(opens), "{b:?} {c:?}");
    }
}

#[test]
fn a_foreign_server_that_only_other_nodes_reach_does_not_keep_the_master_fenced() {
    let mut desk = desk_of_three(Some(State::Up), Some(State::Up));
    desk.kill(2);
    desk.server(2).follows = None;
    desk.pass(20_000);
    assert!(!desk.takes_writes(1), "with the history of the group it could take over");
    desk.server(2).history = "foreign".to_owned();
    desk.pass(5_000);
    assert!(desk.takes_writes(1));
}

#[test]
fn a_server_that_is_probed_late_has_time_to_answer() {
    for before in (1_500..2_200).step_by(20) {
        let mut desk = desk_of_three(Some(State::Down), Some(State::Up));
        desk.kill(2);
        desk.pass(before);
        // The leader is busy at the moment when the probe is due.
        desk.now = desk.now + Duration::from_millis(240);
        desk.pass(10_000);
        assert!(!desk.takes_writes(1), "{before} ms after the end of its replica");
    }
}

#[test]
fn a_leader_that_cannot_commit_does_not_unfence_the_master() {
    let mut desk = Desk::fenced(1);
    desk.fates.extend([Fate::Lose; 1000]);
    desk.kill(2);
    desk.pass(20_000);
    assert_eq!(desk.settings()[0], ON);
    assert!(desk.fences().is_empty());
    desk.fates.clear();
    desk.pass(5_000);
    assert!(desk.takes_writes(1));
}

#[test]
fn an_old_master_that_cannot_read_a_copy_of_the_new_one_keeps_its_data_and_takes_no_writes() {
    for policy in [Policy { fencing: Fencing::None, ..fenced() }, fenced()] {
        let mut desk = Desk::new(1);
        desk.server(2).version = "7.2.4";
        desk.configure(policy);
        desk.pass(5000);
        desk.kill(1);
        desk.pass(2000);
        assert_eq!(desk.master(), 2);
        desk.commands.clear();
        desk.start(1);
        desk.pass(5000);
        assert!(!desk.takes_writes(1) && desk.takes_writes(2));
        assert!(desk.commands.iter().all(|(_, told)| matches!(told, Command::Fence { .. })));
        assert_eq!(desk.servers[&1].history, "h0", "it has what it had");
        let why = desk.view().diagnosis.not_acting_because.expect("there are two masters");
        assert!(why.contains("cannot read a full copy") && why.contains("upgrade"), "{why}");

        desk.server(1).mood = Mood::Refuses;
        desk.handle(Event::Ended { addr: addr(1) });
        desk.server(1).version = "7.2.4";
        desk.start(1);
        desk.pass(8000);
        assert_eq!(desk.servers[&1].follows, Some(2));
        let set = if desk.policy.fencing == Fencing::None { FORMER } else { ON };
        assert_eq!(desk.settings(), [set, set], "it has its own setting back");
    }
}

#[test]
fn an_old_master_that_can_read_a_copy_is_not_fenced_if_fencing_is_off() {
    let mut desk = Desk::new(1);
    desk.configure(Policy { fencing: Fencing::None, ..fenced() });
    desk.pass(5000);
    desk.kill(1);
    desk.pass(2000);
    desk.commands.clear();
    desk.start(1);
    desk.pass(5000);
    assert_eq!(desk.servers[&1].follows, Some(2));
    let fences = desk.commands.iter().filter(|(_, told)| matches!(told, Command::Fence { .. }));
    assert_eq!(fences.count(), 0);
}

#[test]
fn a_replica_that_cannot_read_a_copy_keeps_its_setting() {
    let mut desk = Desk::new(1);
    desk.server(1).version = "7.2.4";
    desk.configure(Policy { fencing: Fencing::None, ..fenced() });
    desk.pass(5000);
    let replica = desk.server(2);
    (replica.history, replica.copies) = ("another".to_owned(), true);
    desk.pass(5000);
    assert_eq!(desk.settings(), [FORMER, FORMER], "only a second master takes writes");
}

#[test]
fn an_old_master_that_cannot_follow_does_not_keep_the_new_one_fenced() {
    let mut desk = Desk::new(2);
    for port in [2, 3] {
        desk.server(port).version = "7.2.4";
    }
    desk.configure(fenced());
    desk.pass(5000);
    desk.kill(1);
    desk.pass(2000);
    desk.start(1);
    desk.pass(5000);
    assert_eq!((desk.master(), desk.settings()[1]), (2, ON));
    desk.kill(3);
    desk.pass(20_000);
    assert!(desk.takes_writes(2) && !desk.takes_writes(1), "{:?}", desk.settings());
}

#[test]
fn a_master_is_shown_to_refuse_writes_until_its_fence_is_lifted() {
    let mut desk = Desk::fenced(1);
    desk.kill(2);
    let mut shown = Vec::new();
    for _ in 0..100 {
        desk.pass(100);
        shown.push(desk.view().instances[0].how);
    }
    assert!(shown.contains(&How::Misconf), "{shown:?}");
    assert!(desk.takes_writes(1) && shown.last() == Some(&How::Replied), "{shown:?}");
}

#[test]
fn broken_links_are_an_error_once_they_stop_the_master() {
    let mut desk = Desk::fenced(2);
    for (port, found) in [(2, (true, "ReplicationBroken")), (3, (false, "MasterMisconfigured"))] {
        desk.server(port).links = false;
        desk.pass(20_000);
        assert_eq!((desk.takes_writes(1), desk.view().diagnosis.name), found);
    }
}
