//! The steps of a switchover that succeeds, and its answer.

use super::desk::*;

#[test]
fn the_steps_of_a_switchover_run_in_order() {
    let mut desk = Desk::new();
    desk.switch_over(None, false);
    desk.pass(1_000);
    let told = [
        ("pause", MASTER),
        ("demote", MASTER),
        ("promote", REPLICA),
        ("unpause", MASTER),
        ("follow", MASTER),
        ("follow", OTHER),
    ];
    assert_eq!(desk.told, told);
    let answer = desk.replaced();
    assert_eq!((answer.old_master, answer.new_master), (addr(MASTER), addr(REPLICA)));
    assert_eq!((answer.outcome, answer.epoch), (Some(Outcome::Done), 1));
    assert_eq!(answer.bytes_possibly_lost, Some(0));
    assert!(answer.warnings.is_empty() && answer.plan.len() == 5, "{:?}", answer.plan);
    let steps = desk.steps();
    let wanted = [
        "committed",
        "write_paused",
        "offsets_equal",
        "demoted",
        "promote_sent",
        "promoted",
        "recorded",
        "told",
        "write_resumed",
        "repointed",
        "clients_cut",
        "link_verified",
        "repointed",
        "link_verified",
    ];
    assert_eq!(steps, wanted);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn replicas_are_followed_at_the_port_that_they_announce() {
    let mut desk = Desk::new();
    for (shift, to) in [(TLS, REPLICA), (0, MASTER), (TLS, OTHER)] {
        for server in desk.servers.values_mut() {
            server.replicates_with_tls = shift == TLS;
            server.of = server.of.map(|of| of % TLS + shift);
        }
        desk.pass(10_000);
        desk.switch_over(Some(to), false);
        desk.pass(10_000);
        assert_eq!(desk.replaced().new_master, addr(to + shift));
        let followed: Vec<u16> = desk.servers.values().filter_map(|server| server.of).collect();
        assert_eq!(followed, [to + shift; 2]);
        let mut ports: Vec<u16> = desk.view().instances.iter().map(|one| one.addr.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [MASTER, REPLICA, OTHER].map(|port| port + shift));
    }
}

#[test]
fn a_candidate_that_is_behind_is_waited_for() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.pass(100);
    assert_eq!(desk.told, [("pause", MASTER)]);
    desk.server(REPLICA).offset = 114;
    desk.pass(5);
    assert!(desk.told.contains(&("promote", REPLICA)), "a PING more does no harm");
}

#[test]
fn a_server_without_a_write_pause_is_demoted_without_one() {
    let mut desk = Desk::new();
    desk.server(MASTER).can_pause = false;
    desk.pass(3_000);
    desk.switch_over(None, false);
    desk.pass(100);
    assert_eq!(desk.told[..2], [("demote", MASTER), ("promote", REPLICA)]);
    let answer = desk.replaced();
    assert!(answer.warnings[0].contains("cannot pause writes"), "{:?}", answer.warnings);
}

#[test]
fn without_a_write_pause_it_is_undone_at_once_if_the_last_writes_cannot_arrive() {
    for (bytes, outcome) in [(0, Outcome::Done), (21, Outcome::Undone)] {
        let mut desk = Desk::new();
        let master = desk.server(MASTER);
        (master.can_pause, master.last_writes) = (false, Some(bytes));
        desk.pass(3_000);
        desk.switch_over(None, false);
        desk.pass(20);
        assert_eq!(desk.servers.values().filter(|server| server.of.is_none()).count(), 1);
        desk.servers.values_mut().for_each(|of| of.link = Link::Up { last_io_secs: 0 });
        desk.pass(3_000);
        let answer = desk.replaced();
        assert_eq!((answer.outcome, answer.bytes_possibly_lost), (Some(outcome), Some(0)));
        assert_eq!(answer.reason.contains("did not get the last 21 bytes"), bytes > 0);
    }
}

#[test]
fn without_a_write_pause_and_replication_ids_the_loss_is_unknown() {
    let mut desk = Desk::new();
    desk.servers.values_mut().for_each(|of| (of.can_pause, of.history) = (false, ""));
    desk.pass(3_000);
    desk.switch_over(None, false);
    desk.pass(3_000);
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.bytes_possibly_lost), (Some(Outcome::Done), None));
    assert!(answer.warnings[0].ends_with("they are lost"), "{:?}", answer.warnings);
}

#[test]
fn an_old_master_is_eligible_before_its_first_link_like_a_replica_that_just_lost_its_link() {
    // (milliseconds until the new master dies, the old one restarts meanwhile, who is elected)
    for (after, restarts, elected) in [(5, false, MASTER), (5, true, OTHER), (35_000, false, OTHER)]
    {
        let mut desk = Desk::new();
        desk.server(MASTER).link = Link::Down { since_secs: None };
        desk.server(OTHER).offset = 60;
        desk.switch_over(Some(REPLICA), false);
        desk.pass(after);
        assert_eq!(desk.view().master, addr(REPLICA));
        if restarts {
            desk.server(MASTER).run_id = 1;
            desk.handle(Event::Ended { addr: addr(MASTER) });
        }
        desk.server(OTHER).link = Link::Down { since_secs: Some(0) };
        desk.kill(REPLICA);
        desk.pass(1_000);
        assert_eq!(desk.view().master, addr(elected), "{:#?}", desk.newest().ranking);
    }
}

#[test]
fn a_history_stays_older_than_its_continuation_when_a_replica_that_missed_that_is_promoted() {
    let mut desk = Desk::new();
    desk.server(REPLICA).next_history = Some("second");
    desk.server(OTHER).next_history = Some("third");
    desk.switch_over(Some(REPLICA), false);
    desk.pass(3_000);
    desk.kill(MASTER);
    desk.server(OTHER).link = Link::Down { since_secs: Some(3) };
    desk.kill(REPLICA);
    desk.pass(1_000);
    let entry = desk.fleet.record().entry(&group()).expect("it is in the record");
    let lineage: Vec<&str> = entry.lineage.iter().map(|id| &*id.0).collect();
    assert_eq!((&entry.master, lineage), (&addr(OTHER), vec!["third", "second", "h"]));
}

#[test]
fn a_change_is_answered_while_a_replica_takes_long_to_copy_the_new_master() {
    let mut desk = Desk::new();
    desk.switch_over(Some(REPLICA), false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().warnings, [""; 0]);
    desk.server(OTHER).link = Link::Syncing;
    desk.fail_over(Some(MASTER), true, false);
    desk.pass(15_000);
    assert_eq!(desk.answers, [], "a script can go on with the next change if the copy is short");
    desk.pass(2_000);
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Done), addr(MASTER)));
    let waiting = "127.0.0.1:3 has no link to the new master yet";
    assert!(answer.warnings.iter().any(|one| one.contains(waiting)), "{:?}", answer.warnings);
    let view = desk.view();
    assert_eq!(view.status, StatusView::FailingOver);
    assert!(view.diagnosis.reason.contains(waiting), "{}", view.diagnosis.reason);
}

#[test]
fn the_answer_says_when_the_new_master_died_before_the_change_ended() {
    let mut desk = Desk::new();
    desk.server(MASTER).link = Link::Down { since_secs: None };
    desk.switch_over(Some(REPLICA), false);
    desk.pass(100);
    desk.kill(REPLICA);
    desk.pass(100);
    let warnings = desk.replaced().warnings;
    assert_eq!(
        warnings,
        ["the leader saw the new master go down while its replicas were repointed"]
    );
}

#[test]
fn a_replica_that_gets_no_link_does_not_hold_up_the_others_but_a_full_copy_does() {
    let never = Link::Down { since_secs: None };
    // (the link of the old master, whether it needs a full copy, milliseconds until the other replica is told)
    let cases =
        [(never.clone(), false, 2_000), (never, true, 10_000), (Link::Syncing, true, 60_000)];
    for (link, needs_copy, after) in cases {
        let mut desk = Desk::new();
        desk.server(MASTER).link = link;
        desk.switch_over(Some(REPLICA), false);
        desk.pass(100);
        desk.server(MASTER).offset += u64::from(needs_copy);
        desk.pass(after - 500);
        assert_eq!(desk.servers[&OTHER].of, Some(MASTER), "before {after} ms");
        desk.pass(2_000);
        assert_eq!(desk.servers[&OTHER].of, Some(REPLICA), "after {after} ms");
    }
}

/// A script that replaces servers asks for the switchover as soon as the new one has a link.
#[test]
fn a_replica_that_has_attached_since_the_last_check_takes_part() {
    for (to, other) in [(4, 2), (2, 4)] {
        let mut desk = Desk::new();
        desk.servers.insert(4, Server { run_id: 4, ..desk.servers[&2].clone() });
        desk.switch_over(Some(to), false);
        desk.pass(1000);
        assert_eq!(desk.replaced().new_master, addr(to));
        assert_eq!(desk.server(other).of, Some(to));
    }
}
