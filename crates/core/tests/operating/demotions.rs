//! An old master that returns, and what the history says of the writes that it loses.

use super::desk::*;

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
fn the_writes_of_a_replica_that_was_promoted_by_hand_count_from_its_promotion() {
    let mut desk = Desk::new();
    desk.promote_by_hand(2);
    (desk.server(2).second_offset, desk.server(2).offset) = (Some(100), 150);
    desk.pass(3000);
    desk.server(2).offset += 14;
    desk.pass(30_000);
    assert_eq!(demotion(&desk).0.bytes_possibly_lost, Some(64));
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
        desk.ask_for_failover(Some(2), true);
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
    for (counts, seen, why) in [
        (false, true, "a master without a replica does not count its writes"),
        (true, false, "it may have accepted some before this node saw it as a master"),
    ] {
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
        let sentence = format!("is unknown, because {why}");
        assert!(entry.reason.ends_with(&sentence), "{}", entry.reason);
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
    assert_eq!(desk.commands.len(), 0, "no server is pointed at one that does not answer");
    desk.server(3).mood = Mood::Serves;
    desk.pass(3000);
    let told: Vec<u16> = desk.commands.iter().map(|(port, _)| *port).collect();
    assert_eq!(told, [4, 2]);
}
