//! Replicas whose role was changed by hand, and addresses that were given to other servers.

use super::desk::*;

/// What was done to the servers, in order.
pub(super) fn told(desk: &Desk) -> Vec<(u16, Option<u16>)> {
    let follow = |(port, command): &(u16, Command)| match command {
        Command::Follow { master, .. } => Some((*port, Some(master.port()))),
        Command::Promote { .. } => Some((*port, None)),
        Command::Demote { .. }
        | Command::Part
        | Command::Relink
        | Command::Snapshot
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Fence { .. } => None,
    };
    desk.commands.iter().filter_map(follow).collect()
}

pub(super) fn why(desk: &Desk) -> String {
    desk.view().diagnosis.not_acting_because.expect("a sentence")
}

/// Another leader decides to repair a server. For the recorded master that is a promotion.
pub(super) fn commit_repair(desk: &mut Desk, port: u16, cause: &str, reason: &str) {
    let now = desk.now;
    desk.commit(|entry| {
        let promotes = entry.master == addr(port);
        entry.epoch += u64::from(promotes);
        let history = HistoryEntry {
            id: "of another".to_owned(),
            kind: Kind::Repair,
            epoch: entry.epoch,
            old_master: addr(port),
            new_master: promotes.then(|| addr(port)),
            cause: cause.to_owned(),
            reason: reason.to_owned(),
            outcome: Outcome::Running,
            started_at: now,
            finished_at: None,
            leader: NodeId::new("b"),
            write_gap_ms: None,
            bytes_possibly_lost: None,
            steps: Vec::new(),
            ranking: Vec::new(),
        };
        entry.history_next += 1;
        entry.saga = Some(Saga {
            phase: Phase::Decided,
            target: addr(port),
            target_run_id: None,
            deadline: None,
            forced: false,
            promoted_at: None,
            attempts: Vec::new(),
            history,
        });
    });
}

#[test]
fn a_manually_promoted_replica_is_demoted_after_ten_seconds() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    desk.pass(8_000);
    assert_eq!(desk.view().diagnosis.name, "TwoMasters");
    assert!(why(&desk).contains("by hand") && why(&desk).contains("undone at"), "{}", why(&desk));
    assert_eq!(told(&desk), []);
    desk.pass(6_000);
    assert_eq!(told(&desk), [(2, Some(1))]);
    let [demotion] = desk.of_kind(Kind::Demotion)[..] else { panic!("one demotion") };
    assert!(demotion.reason.contains("by hand") && demotion.reason.contains("this lasted"));
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_manual_change_that_is_reverted_within_ten_seconds_is_ignored() {
    let mut desk = Desk::new();
    for _ in 0..3 {
        desk.promote_by_hand(2);
        desk.pass(7_000);
        desk.server(2).follows = Some(1);
        desk.pass(7_000);
    }
    assert_eq!(told(&desk), [], "the ten seconds started over each time");
}

#[test]
fn a_replica_of_a_stranger_is_brought_back() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(99);
    desk.pass(15_000);
    assert_eq!(told(&desk), [(3, Some(1))]);
    let repair = desk.of_kind(Kind::Repair)[0];
    assert!(repair.reason.contains("127.0.0.1:99"), "{}", repair.reason);
}

#[test]
fn a_short_silence_does_not_hide_a_change_by_hand() {
    // The process did not restart: either the server or this node was busy.
    for (of, expected) in [(99, vec![(3, Some(1))]), (2, vec![])] {
        let mut desk = Desk::new();
        desk.server(3).mood = Mood::Silent;
        desk.pass(3_000);
        desk.server(3).mood = Mood::Serves;
        desk.server(3).follows = Some(of);
        desk.pass(60_000);
        assert_eq!(told(&desk), expected, "it follows {of}");
    }
}

#[test]
fn a_repeated_change_is_undone_at_most_three_times_an_hour_across_leaders() {
    let mut desk = Desk::new();
    for count in 1..=5 {
        desk.promote_by_hand(2);
        desk.pass(15_000);
        if count == 2 {
            desk.restart();
            desk.pass(1_000);
        }
    }
    assert_eq!(told(&desk).len(), 3, "{:?}", told(&desk));
    assert!(why(&desk).contains("3 times within an hour"), "{}", why(&desk));
    desk.pass(3_600_000);
    assert_eq!(told(&desk).len(), 4, "an hour later once more");
}

#[test]
fn a_change_that_could_not_be_undone_does_not_count() {
    let mut desk = Desk::new();
    desk.server(2).refuses_commands = true;
    desk.promote_by_hand(2);
    desk.pass(300_000);
    assert!(told(&desk).len() > 3, "{:?}", told(&desk));
    desk.server(2).refuses_commands = false;
    desk.pass(600_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy", "{:?}", desk.view().diagnosis);
}

#[test]
fn a_chain_is_reported_and_left_alone() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(2);
    desk.pass(60_000);
    assert_eq!(told(&desk), []);
    assert_eq!(desk.view().diagnosis.name, "ReplicaOfWrongMaster");
    assert!(why(&desk).contains("chain"), "{}", why(&desk));
}

/// A late answer may be older than a command that waited in the socket, so it does not show that the replica followed.
#[test]
fn a_chain_is_undone_if_the_only_reading_before_it_came_late() {
    for (read_again, expected) in [(false, &[(3, Some(1))][..]), (true, &[])] {
        let mut desk = Desk::new();
        desk.hang(3);
        desk.restart();
        desk.pass(600);
        desk.server(3).mood = Mood::Serves;
        let facts = desk.facts(3);
        desk.answer_late(3, facts);
        if read_again {
            desk.pass(2000);
        }
        desk.server(3).follows = Some(2);
        desk.pass(60_000);
        assert_eq!(told(&desk), expected, "read again: {read_again}");
    }
}

#[test]
fn a_failover_does_not_take_a_strangers_replica_that_has_no_data_yet() {
    let mut desk = Desk::new();
    desk.kill(2);
    let stranger = desk.server(2);
    (stranger.follows, stranger.history, stranger.keys) = (Some(99), "other".to_owned(), 0);
    stranger.life += 1;
    desk.start(2);
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(30_000);
    assert_eq!(told(&desk), [(3, None)]);
}

#[test]
fn an_address_that_another_groups_server_was_given_is_left_alone() {
    // A second group with a history of its own.
    let with_other = |desk: &mut Desk| {
        let server = Server { history: "other".to_owned(), ..desk.servers[&1].clone() };
        desk.servers.insert(7, server);
        let spec = GroupSpec { name: None, master: addr(7), replicas: Vec::new() };
        assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
        desk.pass(3_000);
    };
    // A master, or a replica of the other group, appears at a replica's address. The same is
    // checked during a failover.
    for follows in [None, Some(7)] {
        let mut desk = Desk::new();
        with_other(&mut desk);
        desk.kill(2);
        desk.pass(2_000);
        let stranger = desk.server(2);
        stranger.follows = follows;
        stranger.history = "other".to_owned();
        stranger.life += 1;
        desk.start(2);
        desk.pass(60_000);
        assert_eq!(told(&desk), [], "it follows {follows:?}");
        match follows {
            None => assert!(why(&desk).contains("forget it in this group"), "{}", why(&desk)),
            Some(_) => assert_eq!(desk.view().instances.len(), 2, "it has joined the other group"),
        }
        desk.kill(1);
        desk.pass(5_000);
        assert_eq!((desk.master(), told(&desk)), (3, vec![(3, None)]), "it follows {follows:?}");
    }
    // The same at the master's own address.
    let mut desk = Desk::new();
    with_other(&mut desk);
    let stranger = desk.server(1);
    stranger.history = "other".to_owned();
    stranger.life += 1;
    stranger.keys = 1_000;
    for port in [2, 3] {
        desk.server(port).broken = true;
    }
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(20);
    assert_eq!(desk.master(), 2);
    desk.server(3).broken = false;
    desk.pass(20_000);
    assert_eq!(told(&desk), [(2, None), (3, Some(2))], "it is no second master of this group");
}

#[test]
fn an_address_whose_master_has_replicas_of_its_own_is_left_alone() {
    let mut desk = Desk::new();
    desk.kill(2);
    desk.pass(2_000);
    let stranger = desk.server(2);
    stranger.follows = None;
    stranger.history = "unknown".to_owned();
    stranger.life += 1;
    let its_replica = Server { follows: Some(2), mood: Mood::Serves, ..stranger.clone() };
    desk.servers.insert(50, its_replica);
    desk.start(2);
    desk.pass(30_000);
    assert_eq!(told(&desk), []);
    assert!(why(&desk).contains("do not belong to this group"), "{}", why(&desk));
}

#[test]
fn one_replica_is_copied_at_a_time() {
    let mut desk = Desk::new();
    for port in [2, 3] {
        desk.server(port).follows = Some(99);
        desk.server(port).broken = true;
        desk.server(port).history = "of another master".to_owned();
    }
    desk.pass(20_000);
    assert_eq!(told(&desk).len(), 1, "the copy of the first is not there yet: {:?}", told(&desk));
    assert!(why(&desk).contains("waiting until"), "{}", why(&desk));
    for port in [2, 3] {
        desk.server(port).broken = false;
    }
    desk.pass(5_000);
    assert_eq!(told(&desk).len(), 2);
}

#[test]
fn only_the_middle_of_a_misdirected_chain_is_repointed_and_a_ring_is_broken() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(2);
    desk.pass(1_000);
    desk.server(2).follows = Some(99);
    desk.pass(20_000);
    assert_eq!(told(&desk), [(2, Some(1))], "only the middle was astray");

    let mut desk = Desk::new();
    desk.server(3).follows = Some(2);
    desk.server(2).follows = Some(3);
    for port in [2, 3] {
        desk.server(port).broken = true;
    }
    desk.pass(100_000);
    assert_eq!(told(&desk), [(2, Some(1))], "what is left is a chain");
}

#[test]
fn a_master_replaced_by_another_leader_is_not_treated_as_a_manual_change() {
    // This node saw the old master all the time, at first as a replica. Another node did not see
    // it, and replaced it.
    let mut desk = Desk::new();
    desk.kill(1);
    desk.start(1);
    assert_eq!(desk.master(), 2);
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("other") }));
    desk.promote_by_hand(3);
    desk.commit(|entry| {
        entry.master = addr(3);
        entry.epoch = 2;
    });
    desk.commands.clear();
    desk.lead();
    desk.pass(2_000);
    assert_eq!(told(&desk).first(), Some(&(2, Some(3))), "{}", desk.view().diagnosis.reason);
    let demotion = desk.of_kind(Kind::Demotion).last().map(|entry| entry.reason.clone());
    assert!(demotion.as_ref().is_some_and(|why| why.contains("still a master")), "{demotion:?}");
}

#[test]
fn a_chain_that_two_failovers_elsewhere_left_behind_was_not_made_by_hand() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(2);
    // The second failover made the old master the master again.
    desk.restore(|entry| entry.epoch = 2);
    desk.pass(5_000);
    assert_eq!(told(&desk), [(3, Some(1))]);
}

#[test]
fn another_groups_server_that_takes_an_address_within_a_moment_is_left_alone() {
    let mut desk = Desk::new();
    let server = Server { history: "other".to_owned(), ..desk.servers[&1].clone() };
    desk.servers.insert(7, server);
    let spec = GroupSpec { name: None, master: addr(7), replicas: Vec::new() };
    assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
    desk.pass(3_000);
    // A container stops and another one gets its address, before any connection is refused.
    let stranger = desk.server(2);
    stranger.follows = None;
    stranger.history = "other".to_owned();
    stranger.life += 1;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(60_000);
    assert_eq!(told(&desk), []);
    assert!(why(&desk).contains("forget it in this group"), "{}", why(&desk));
}

#[test]
fn the_ten_second_wait_restarts_under_a_new_leadership_and_after_a_pause() {
    for pause in [false, true] {
        let mut desk = Desk::new();
        desk.promote_by_hand(2);
        desk.pass(5_000);
        match pause {
            true => desk.pause(None),
            false => {
                desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("b") }));
            }
        }
        desk.server(2).follows = Some(1);
        desk.pass(600_000);
        desk.promote_by_hand(2);
        desk.pass(3_000);
        match pause {
            true => desk.resume(),
            false => desk.lead(),
        }
        desk.pass(7_000);
        assert_eq!(told(&desk), [], "pause: {pause}, {:?}", desk.of_kind(Kind::Demotion));
        desk.pass(7_000);
        assert_eq!(told(&desk), [(2, Some(1))], "pause: {pause}");
    }
}

#[test]
fn an_old_master_with_the_groups_history_is_demoted_although_it_has_unknown_replicas() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(5_000);
    let master = desk.master();
    assert_ne!(master, 1);
    // The old master got a replica while this node could not reach it.
    let its_replica = Server { follows: Some(1), ..desk.servers[&1].clone() };
    desk.servers.insert(50, Server { mood: Mood::Serves, ..its_replica });
    desk.commands.clear();
    desk.server(1).mood = Mood::Serves;
    desk.pass(20_000);
    assert_eq!(told(&desk), [(1, Some(master))]);
}

#[test]
fn future_timestamps_of_an_earlier_leader_do_not_block_repairs() {
    let mut desk = Desk::new();
    let ahead = desk.now + Duration::from_secs(3 * 86_400);
    desk.commit(|entry| entry.drifts_undone = vec![ahead; 3]);
    desk.promote_by_hand(2);
    desk.pass(15_000);
    assert_eq!(told(&desk), [(2, Some(1))], "{}", desk.view().diagnosis.reason);
}

#[test]
fn a_loading_master_is_not_probed_in_a_busy_loop_during_a_repair() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::None));
    commit_repair(&mut desk, 2, "TwoMasters", "it returned as a master");
    desk.server(2).follows = None;
    desk.server(1).mood = Mood::Loads;
    desk.pass(5_000);
    desk.lead();
    // Every answer arrives at once, so a node that probes again after each answer would loop
    // forever.
    desk.pass(2_000);
    desk.server(1).mood = Mood::Serves;
    desk.pass(3_000);
    assert_eq!(told(&desk), [(2, Some(1))]);
}

#[test]
fn a_second_master_that_answers_late_is_reported_without_interruption() {
    let mut desk = Desk::new();
    desk.pause(None);
    desk.promote_by_hand(2);
    desk.pass(3_000);
    desk.told.clear();
    for _ in 0..3 {
        let facts = desk.facts(2);
        desk.hang(2);
        for _ in 0..100 {
            if desk.view().instances[1].how == How::Silent {
                break;
            }
            desk.pass(50);
        }
        desk.answer_late(2, facts);
    }
    assert_eq!((desk.view().diagnosis.name, &desk.told[..]), ("TwoMasters", &[][..]));
    desk.pass(3_000);
    assert_eq!(desk.view().diagnosis.name, "Healthy", "it is down");
}

#[test]
fn a_master_made_by_hand_is_no_longer_protected_when_it_has_restarted_empty() {
    let mut desk = Desk::new();
    desk.now = desk.now + Duration::from_secs(60);
    desk.promote_by_hand(2);
    (desk.server(2).second_offset, desk.server(2).offset) = (Some(100), 600);
    let master = desk.server(1);
    (master.life, master.history, master.offset) = (1, "restarted".to_owned(), 0);
    desk.pass(30_000);
    assert!(why(&desk).contains("may have writes"), "{}", why(&desk));
    let emptied = desk.server(2);
    (emptied.life, emptied.history, emptied.second) = (1, "empty".to_owned(), None);
    (emptied.offset, emptied.keys) = (0, 0);
    desk.pass(5_000);
    assert_eq!(desk.servers[&2].follows, Some(1), "{}", why(&desk));
}

#[test]
fn a_master_made_by_hand_keeps_its_writes_if_the_recorded_one_restarted_unseen() {
    for (restarts, written, is_kept) in
        [(1, 500, true), (3, 500, true), (1, 0, false), (0, 500, false)]
    {
        let mut desk = Desk::new();
        // This node is paused meanwhile.
        desk.now = desk.now + Duration::from_secs(60);
        desk.promote_by_hand(2);
        (desk.server(2).second_offset, desk.server(2).offset) = (Some(100), 100 + written);
        for life in 1..=restarts {
            let master = desk.server(1);
            (master.life, master.history, master.offset) = (life, format!("restart {life}"), 0);
            desk.pass(3_000);
        }
        desk.pass(30_000);
        let is_master = desk.servers[&2].follows.is_none();
        assert_eq!(
            (desk.master(), is_master),
            (1, is_kept),
            "{restarts} restarts, {written} bytes"
        );
        assert!(!is_kept || why(&desk).contains("may have writes"), "{}", why(&desk));
    }
}

#[test]
fn a_promotion_by_hand_is_undone_although_a_failover_still_waits_for_a_link() {
    let mut desk = Desk::new();
    desk.server(3).broken = true;
    desk.kill(1);
    desk.pass(1_000);
    assert!(desk.master() == 2 && desk.entry().saga.is_some());
    desk.promote_by_hand(3);
    desk.pass(9_000);
    assert_eq!(desk.server(3).follows, None);
    desk.pass(3_000);
    assert_eq!(desk.server(3).follows, Some(2));
}
