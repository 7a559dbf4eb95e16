//! An old master returns, and may have more data than its successor.

use super::*;

#[test]
fn an_old_master_with_data_is_not_demoted_to_one_that_came_back_empty() {
    // Server 1 dies, and 2 takes over. Then 2 and 3 die. Server 1 returns with its old data, and 2
    // returns empty.
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.pass(2000);
    desk.commands.clear();
    desk.server(1).life += 1;
    desk.start(1);
    assert_eq!(desk.commands, [], "its history lacks what 2 took: a person has to say so");
    assert_eq!(desk.view().diagnosis.name, "NoEligibleReplica");
    let empty = desk.server(2);
    empty.life += 1;
    empty.keys = 0;
    empty.history = "new".to_owned();
    empty.second = None;
    desk.start(2);
    assert_eq!(desk.master(), 1, "what 2 had is gone: the data of 1 is the best there is");
    assert_eq!(desk.servers[&2].follows, Some(1));
    assert_eq!(desk.servers[&2].keys, 10);
}

#[test]
fn the_diagnosis_says_when_the_protection_of_an_old_master_with_more_data_ends() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(2_000);
    desk.server(1).keys = 5_000;
    desk.start(1);
    desk.server(2).keys = 2_499;
    desk.pass(60_000);
    let why = why(&desk);
    assert!(
        why.ends_with("will be made a replica, and lose its data, when 127.0.0.1:2 has 2500 keys"),
        "{why}"
    );
    assert_eq!(desk.servers[&1].follows, None);
    desk.server(2).keys = 2_500;
    desk.pass(3_000);
    assert_eq!(desk.servers[&1].follows, Some(2));
}

#[test]
fn a_returned_master_is_demoted_or_kept_by_a_fresh_key_count_of_the_new_one() {
    for (filled, demoted) in [(5000, true), (10, false)] {
        let mut desk = Desk::new();
        // Each server was counted with ten keys. From now on, servers report their key count only
        // on new connections.
        desk.counting_always = false;
        for port in [1, 2, 3] {
            desk.server(port).keys = filled;
        }
        desk.pass(3000);
        desk.kill(1);
        desk.pass(500);
        let master = desk.master();
        assert_ne!(master, 1);
        desk.server(1).keys = 5000;
        desk.server(1).life += 1;
        desk.start(1);
        let view = desk.view();
        let follows = desk.servers[&1].follows;
        assert_eq!(follows, demoted.then_some(master), "{:?}", view.diagnosis);
    }
}

#[test]
fn an_old_master_that_was_filled_before_it_hung_is_counted_before_it_is_demoted() {
    for (filled, demoted) in [(5000, false), (20, true)] {
        let mut desk = Desk::new();
        // Each server was counted with ten keys. From now on, servers report their key count only
        // on new connections.
        desk.counting_always = false;
        desk.pass(3000);
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.server(1).keys = filled;
        desk.hang(1);
        // Its latest probe is still unanswered, so the next one need not use a new connection.
        desk.pass(2700);
        for port in [2, 3] {
            desk.server(port).broken = false;
        }
        let master = desk.master();
        assert_ne!(master, 1);
        // The probe on the old connection is answered first, without a key count.
        let facts = Facts { keys: None, ..desk.facts(1) };
        desk.server(1).mood = Mood::Serves;
        desk.answer_late(1, facts);
        desk.pass(3000);
        let view = desk.view();
        let follows = desk.servers[&1].follows;
        assert_eq!(follows, demoted.then_some(master), "{:?}", view.diagnosis);
    }
}

#[test]
fn an_old_master_is_demoted_after_loading_even_while_another_replica_syncs() {
    let policy = Policy { parallel_syncs: 2, ..Policy::default() };
    let mut desk = Desk::with(policy);
    desk.server(3).broken = true;
    let old = desk.server(1);
    old.life += 1;
    old.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(5000);
    assert_eq!(desk.master(), 2);
    assert!(desk.entry().saga.is_some(), "3 has no link to its new master yet");
    desk.server(1).mood = Mood::Serves;
    desk.pass(2000);
    assert_eq!(desk.servers[&1].follows, Some(2));
    assert!(desk.entry().saga.is_some());
}

#[test]
fn an_old_master_is_demoted_as_soon_as_it_has_loaded_its_data() {
    for loads_for in [300, 1_700, 4_200] {
        let mut desk = Desk::new();
        desk.kill(1);
        desk.pass(1_000);
        assert_eq!(desk.master(), 2);
        let old = desk.server(1);
        (old.life, old.mood) = (1, Mood::Loads);
        desk.pass(loads_for);
        desk.server(1).mood = Mood::Serves;
        let read_at = desk.now;
        while desk.servers[&1].follows.is_none() {
            desk.pass(5);
            let took = desk.now.since(read_at);
            assert!(
                took < Duration::from_millis(50),
                "after {took:?}, having read for {loads_for} ms"
            );
        }
        desk.pass(100);
        let [demotion] = desk.of_kind(Kind::Demotion)[..] else { panic!("one demotion") };
        let (_, at_most) = demotion.reason.split_once("at most ").expect("how long it was one");
        let (ms, _) = at_most.split_once(" ms").expect("in milliseconds");
        let ms: f64 = ms.parse().expect("a number");
        assert!(ms < 60.0, "while it reads its data it takes no writes: {}", demotion.reason);
    }
}

#[test]
fn a_pending_repair_of_a_loading_replica_does_not_delay_a_demotion() {
    let mut desk = Desk::new();
    desk.counting_always = false;
    desk.server(3).refuses_commands = true;
    desk.kill(1);
    desk.pass(1000);
    let repair = desk.of_kind(Kind::Repair).last().copied().cloned().expect("3 lags behind");
    assert_eq!((desk.master(), repair.old_master.clone()), (2, addr(3)));
    // The node did not know whether the end of the last repair was recorded, and the repaired
    // instance has restarted.
    let again = desk.server(3);
    again.life += 1;
    again.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(3) });
    desk.pass(100);
    desk.commit(|entry| {
        entry.saga = Some(Saga {
            phase: Phase::Decided,
            target: addr(3),
            target_run_id: None,
            deadline: None,
            forced: false,
            promoted_at: None,
            attempts: Vec::new(),
            history: repair,
        });
    });
    let old = desk.server(1);
    old.life += 1;
    desk.start(1);
    desk.pass(1000);
    assert_eq!(desk.servers[&1].follows, Some(2), "{}", desk.view().diagnosis.reason);
}
