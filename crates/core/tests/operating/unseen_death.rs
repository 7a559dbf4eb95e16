//! The master dies while no node looks, and its replicas have been without a link for minutes when one does again.

use super::desk::*;

const ABSENCE_SECS: u64 = 600;

/// The node is away. The replicas 2 and 3 then report their links as down for this many seconds.
fn lose_links(desk: &mut Desk, link_down_secs: [u64; 2]) {
    desk.now = desk.now + Duration::from_secs(ABSENCE_SECS);
    for (port, secs) in [2, 3].into_iter().zip(link_down_secs) {
        (desk.server(port).broken, desk.server(port).broken_secs) = (true, Some(secs));
    }
}

/// The same, and the master has died meanwhile.
fn miss_the_death(desk: &mut Desk, is_restarted: bool, link_down_secs: [u64; 2]) {
    lose_links(desk, link_down_secs);
    desk.server(1).mood = Mood::Refuses;
    if is_restarted {
        desk.restart();
    }
    desk.pass(5_000);
}

#[test]
fn a_master_that_died_while_the_node_was_down_or_stalled_is_replaced() {
    for is_restarted in [true, false] {
        let mut desk = Desk::new();
        miss_the_death(&mut desk, is_restarted, [500, 500]);
        assert_eq!(promoted(&desk), [2], "{}", why(&desk));
        desk.server(3).broken = false;
        desk.pass(5_000);
        let reason = &desk.of_kind(Kind::Failover)[0].reason;
        assert!(reason.contains("this node did not see when the master died"), "{reason}");
    }
}

#[test]
fn a_replica_that_lost_its_link_long_before_another_one_is_not_promoted() {
    for is_restarted in [true, false] {
        let mut desk = Desk::new();
        desk.server(3).priority = 0;
        desk.server(3).offset += 1_000;
        miss_the_death(&mut desk, is_restarted, [500, 400]);
        assert_eq!(promoted(&desk), [0; 0]);
        assert!(why(&desk).contains("127.0.0.1:2 lost its link 500 s ago"), "{}", why(&desk));
    }
}

/// The replica has shared a suspended virtual machine with the node, and notices its loss only now.
#[test]
fn a_replica_that_was_frozen_does_not_make_a_more_advanced_one_too_old() {
    let mut desk = Desk::new();
    desk.server(3).offset += 1_000;
    miss_the_death(&mut desk, false, [0, 500]);
    assert_eq!(promoted(&desk), [3], "{}", why(&desk));
}

/// Its host has restarted, and it cannot read its file.
#[test]
fn a_master_that_has_only_loaded_since_its_death_is_replaced() {
    let mut desk = Desk::new();
    lose_links(&mut desk, [500, 500]);
    (desk.server(1).mood, desk.server(1).life) = (Mood::Loads, 1);
    desk.restart();
    desk.pass(2_000);
    desk.kill(1);
    desk.pass(5_000);
    assert_eq!(promoted(&desk), [2], "{}", why(&desk));
}

#[test]
fn an_answer_from_before_a_stall_is_no_sign_of_life_after_it() {
    let mut desk = Desk::new();
    desk.hang(1);
    desk.pass(1_100);
    let facts = desk.facts(1);
    lose_links(&mut desk, [500, 500]);
    desk.answer_late(1, facts);
    desk.kill(1);
    desk.pass(5_000);
    assert_eq!(promoted(&desk), [2], "{}", why(&desk));
}

/// The master may have accepted writes for the whole time.
#[test]
fn replicas_that_had_lost_their_links_while_the_master_answered_are_not_promoted() {
    for is_restarted in [true, false] {
        let mut desk = Desk::new();
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.pass(10_000);
        miss_the_death(&mut desk, is_restarted, [ABSENCE_SECS + 10; 2]);
        assert_eq!(promoted(&desk), [0; 0]);
        assert!(why(&desk).contains("lost its link 610 s ago"), "{}", why(&desk));
    }
}

/// The history reports lost links only for replicas of the recorded master.
#[test]
fn a_replica_that_had_missed_the_last_failover_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(3).refuses_commands = true;
    desk.kill(1);
    desk.pass(90_000);
    assert_eq!((desk.master(), desk.servers[&3].follows), (2, Some(1)));
    desk.commands.clear();
    desk.server(2).mood = Mood::Refuses;
    (desk.server(3).broken_secs, desk.server(3).refuses_commands) = (Some(ABSENCE_SECS), false);
    desk.restart();
    desk.pass(5_000);
    assert_eq!(promoted(&desk), [0; 0]);
}
