//! Keys are counted on a new connection, so the counts of a group may be days apart. No decision may depend on that.

use super::desk::*;

const FEW_AND_MANY: [u64; 2] = [3, 500_000];

/// Every server was counted when the group had few keys or many, and it has few or many now.
fn with_outdated_counts(master: u16, incident: fn(&mut Desk)) {
    for case in 0..16 {
        let [first, second, third, now] = [0, 1, 2, 3].map(|bit| FEW_AND_MANY[case >> bit & 1]);
        let mut desk = Desk::new();
        desk.counting_always = false;
        for (port, keys) in [(1, first), (2, second), (3, third)] {
            desk.server(1).keys = keys;
            desk.handle(Event::Ended { addr: addr(port) });
            desk.pass(3_000);
        }
        desk.server(1).keys = now;
        desk.pass(3_000);
        incident(&mut desk);
        desk.pass(15_000);
        let diagnosis = desk.view().diagnosis;
        assert_eq!(
            (desk.master(), diagnosis.name),
            (master, "Healthy"),
            "counted {first}, {second} and {third}, now {now}: {diagnosis:?}"
        );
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
        let (group, to) = (group(), Some(addr(2)));
        let request = Request::Failover { group, to, force: true, dry_run: false, by: None };
        desk.handle(Event::Request { id: 9, request });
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
