//! The core can rely on a key count only on a new connection, and clients may have filled or emptied the group since. No decision
//! may depend on the old count of a server that can be asked again.

use super::desk::*;

const MANY: u64 = 500_000;
const FEW_AND_MANY: [u64; 2] = [3, MANY];

/// Every server was counted when the group had few keys or many, and it has `now` keys. Each group comes with its counts.
fn groups_with(now: u64, policy: Policy) -> impl Iterator<Item = (Desk, String)> {
    (0..8).map(move |case| {
        let counted = [0, 1, 2].map(|bit| FEW_AND_MANY[case >> bit & 1]);
        let mut desk = Desk::with(policy.clone());
        desk.counting_always = false;
        for (port, keys) in (1..).zip(counted) {
            desk.server(1).keys = keys;
            desk.handle(Event::Ended { addr: addr(port) });
            desk.pass(3_000);
        }
        desk.server(1).keys = now;
        desk.pass(3_000);
        (desk, format!("counted {counted:?}, now {now}"))
    })
}

/// Whatever was counted, the group is healthy after the incident, and has this master.
fn with_outdated_counts(master: u16, incident: fn(&mut Desk)) {
    let groups = FEW_AND_MANY.into_iter().flat_map(|now| groups_with(now, Desk::new().policy));
    for (mut desk, counts) in groups {
        incident(&mut desk);
        desk.pass(15_000);
        let diagnosis = desk.view().diagnosis;
        assert_eq!((desk.master(), diagnosis.name), (master, "Healthy"), "{counts}: {diagnosis:?}");
    }
}

#[test]
fn all_servers_follow_the_successor_of_a_crashed_master() {
    with_outdated_counts(2, |desk| {
        desk.kill(1);
        desk.pass(3_000);
        desk.start(1);
    });
}

#[test]
fn all_servers_follow_the_successor_of_a_hung_master() {
    with_outdated_counts(2, |desk| {
        desk.hang(1);
        desk.pass(6_000);
        desk.server(1).mood = Mood::Serves;
    });
}

#[test]
fn all_servers_follow_after_a_forced_failover() {
    with_outdated_counts(2, |desk| {
        desk.ask_for_failover(Some(2), true);
    });
}

#[test]
fn a_master_that_restarts_with_a_complete_snapshot_stays_and_no_loss_is_recorded() {
    with_outdated_counts(1, |desk| {
        let master = desk.server(1);
        master.second = Some(std::mem::replace(&mut master.history, "restarted".to_owned()));
        (master.life, master.second_offset) = (master.life + 1, Some(master.offset));
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(3_000);
        let losses = desk.of_kind(Kind::Failover);
        assert!(losses.is_empty(), "{losses:?}");
    });
}

#[test]
fn a_switch_by_hand_is_adopted() {
    with_outdated_counts(2, |desk| {
        desk.promote_by_hand(2);
        desk.server(1).follows = Some(2);
    });
}

#[test]
fn a_master_that_follows_its_replica_gets_its_role_back() {
    with_outdated_counts(1, |desk| desk.server(1).follows = Some(2));
}

#[test]
fn a_replica_that_was_promoted_by_hand_is_demoted() {
    with_outdated_counts(1, |desk| desk.promote_by_hand(2));
}

#[test]
fn a_replica_that_was_pointed_away_is_pointed_back() {
    with_outdated_counts(1, |desk| desk.server(2).follows = Some(99));
}

/// Whatever was counted, 2 still has all keys after the incident.
fn keeps_the_keys(incident: impl Fn(&mut Desk)) {
    let policy = Policy { crash_down_time: Duration::from_secs(1), ..Desk::new().policy };
    for (mut desk, counts) in groups_with(MANY, policy) {
        incident(&mut desk);
        desk.pass(15_000);
        assert_eq!(desk.facts(2).keys, Some(MANY), "{counts}: {:?}", desk.commands);
    }
}

/// A server has three keys of a history that is new to the group.
fn lose_keys(desk: &mut Desk, port: u16) {
    let server = desk.server(port);
    (server.history, server.second) = ("restarted".to_owned(), None);
    (server.offset, server.keys) = (7, 3);
}

#[test]
fn a_copy_of_a_master_that_restarted_empty_unseen_is_not_promoted() {
    for fail in [Desk::kill, Desk::hang] {
        keeps_the_keys(|desk| {
            fail(desk, 1);
            (desk.server(2).broken, desk.server(3).broken) = (true, true);
            desk.pass(200);
            lose_keys(desk, 3);
            desk.pass(3_000);
            desk.server(2).broken = false;
        });
    }
}

#[test]
fn a_forced_failover_to_an_empty_replica_warns_and_empties_no_other_server() {
    for (mut desk, counts) in groups_with(MANY, Desk::new().policy) {
        lose_keys(&mut desk, 3);
        let empty = desk.server(3);
        (empty.life, empty.broken, empty.broken_secs) = (1, true, None);
        desk.handle(Event::Ended { addr: addr(3) });
        let answer = format!("{:?}", desk.fail_over(Some(3), true));
        desk.pass(15_000);
        assert_eq!((desk.master(), desk.server_keys()), (3, [MANY, MANY, 3]), "{counts}");
        assert!(answer.contains("clients will not find their data"), "{counts}: {answer}");
    }
}

#[test]
fn a_server_that_restarted_empty_is_not_adopted_when_the_master_has_copied_it() {
    let leave = Request::LeaveToOthers { group: group(), reason: None };
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    for request in [None, Some(leave), Some(pause)] {
        keeps_the_keys(|desk| {
            if let Some(request) = &request {
                assert_eq!(desk.ask(request.clone()), Answer::Done);
            }
            desk.server(2).broken = true;
            lose_keys(desk, 3);
            (desk.server(3).life, desk.server(3).follows) = (1, None);
            (desk.server(1).follows, desk.server(1).offset) = (Some(3), 7);
            desk.handle(Event::Ended { addr: addr(1) });
            desk.pass(5_000);
            desk.resume();
            assert_eq!(desk.master(), 1, "{request:?}");
        });
    }
}

#[test]
fn a_master_that_lost_its_keys_gets_no_follower_that_has_twice_as_many() {
    // With few keys at the start it is almost empty, and with more it has loaded an old dump.
    for (at_start, node_restarts) in [(3, false), (MANY / 10, false), (MANY / 10, true)] {
        let mut desk = Desk::new();
        desk.server(1).keys = MANY;
        desk.pass(3_000);
        desk.kill(1);
        desk.pass(3_000);
        lose_keys(&mut desk, 2);
        (desk.server(2).keys, desk.server(2).life) = (at_start, 1);
        match node_restarts {
            true => desk.restart(),
            false => desk.handle(Event::Ended { addr: addr(2) }),
        }
        desk.pass(70_000);
        let advice = "unless 127.0.0.1:1 still has them: save them before it follows 127.0.0.1:2";
        let names_it = |entry: &&HistoryEntry| entry.reason.ends_with(advice);
        assert!(node_restarts || desk.of_kind(Kind::Failover).iter().any(names_it));
        desk.start(1);
        for (keys, follows) in [(MANY / 10, None), (MANY / 2 - 1, None), (MANY / 2, Some(2))] {
            desk.server(2).keys = keys;
            desk.pass(5_000);
            assert_eq!(desk.server(1).follows, follows, "{at_start} keys, then {keys}");
        }
    }
}

#[test]
fn an_old_master_follows_a_replica_that_was_far_behind_when_it_was_promoted() {
    let mut desk = Desk::new();
    desk.server(1).keys = MANY / 10;
    desk.pass(3_000);
    (desk.server(2).broken, desk.server(3).broken) = (true, true);
    desk.server(1).keys = MANY;
    desk.pass(3_000);
    desk.kill(1);
    desk.pass(3_000);
    desk.start(1);
    desk.pass(5_000);
    assert_eq!((desk.server(1).follows, desk.server(2).keys), (Some(2), MANY / 10));
}

/// An old master that has loaded an append-only file has a new history, like any other server.
#[test]
fn an_old_master_with_many_keys_is_overwritten_only_if_the_group_has_grown_since_its_last_count() {
    for (keys_of_group, follows) in [(10, None), (MANY, Some(2))] {
        let mut desk = Desk::new();
        desk.counting_always = false;
        desk.kill(1);
        desk.pass(3_000);
        desk.server(2).keys = keys_of_group;
        let old = desk.server(1);
        (old.life, old.history, old.keys) = (1, "from its log".to_owned(), 500);
        desk.start(1);
        assert_eq!(desk.servers[&1].follows, follows, "{:?}", desk.view().diagnosis);
    }
}
