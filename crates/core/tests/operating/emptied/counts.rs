//! When the keys of a restarted master are counted again.

use super::*;

#[test]
fn a_restarted_master_without_a_key_count_is_asked_at_a_moderate_pace_and_goes_on() {
    // The desk fails if a server is asked again and again while no time passes.
    let mut desk = restarted(10, |desk| desk.server(1).tells_keys = false);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.entry().master_run_id.as_deref()), (1, Some("1-1")));
}

#[test]
fn a_replica_whose_key_count_is_awaited_does_not_delay_the_repointing_of_another() {
    let mut desk = Desk::new();
    let silent_on_keys = Server { tells_keys: false, priority: 0, ..desk.servers[&3].clone() };
    desk.servers.insert(4, desk.servers[&3].clone());
    desk.servers.insert(3, Server { life: 1, ..silent_on_keys });
    desk.pass(5000);
    desk.kill(1);
    assert_eq!((desk.master(), desk.servers[&4].follows), (2, Some(2)));
    assert_eq!(desk.servers[&3].follows, Some(1), "it may have more than the new master");
    desk.pass(300);
    assert_eq!(desk.servers[&3].follows, Some(2));
}

#[test]
fn a_replica_that_finished_loading_is_counted_before_an_empty_master_is_kept() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    desk.pass(3000);
    let full = desk.server(3);
    full.life += 1;
    full.mood = Mood::Loads;
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(3).mood = Mood::Serves;
    desk.pass(2000);
    assert_eq!((desk.master(), desk.servers[&3].keys), (3, 10));
}

#[test]
fn a_master_that_was_filled_again_meanwhile_is_counted_before_it_is_replaced() {
    for (filled, master) in [(0, 3), (100, 1)] {
        let mut desk = wiped_or_gone();
        desk.counting_always = false;
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
        desk.server(1).keys = filled;
        desk.server(3).mood = Mood::Serves;
        desk.pass(500);
        assert_eq!(desk.master(), master, "with {filled} keys");
    }
}

#[test]
fn a_new_key_count_of_a_master_that_answers_without_one_is_awaited_for_a_moment() {
    for (late_ms, master) in [(150, 1), (250, 3)] {
        let mut desk = wiped_or_gone();
        desk.pass(3000);
        (desk.server(1).keys, desk.server(1).tells_keys) = (100, false);
        desk.pass(2000);
        desk.server(3).mood = Mood::Serves;
        desk.handle(Event::Ended { addr: addr(3) });
        desk.pass(late_ms);
        desk.server(1).tells_keys = true;
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(3000);
        assert_eq!(desk.master(), master, "after {late_ms} ms");
    }
}

#[test]
fn a_briefly_silent_master_is_not_replaced_because_of_an_old_key_count() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    // Its keys were counted half a second ago, and are counted once a second.
    desk.pass(3700);
    desk.server(1).keys = 100;
    desk.hang(1);
    desk.pass(600);
    desk.server(3).mood = Mood::Serves;
    desk.pass(380);
    desk.server(1).mood = Mood::Serves;
    desk.pass(3000);
    assert_eq!((desk.master(), desk.entry().epoch), (1, 0));
}

#[test]
fn a_master_that_was_filled_again_before_it_could_be_replaced_stays() {
    let mut desk = restarted(0, |desk| {
        desk.counting_always = false;
        desk.committing = false;
    });
    desk.pass(20);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    desk.server(1).keys = 100;
    desk.pass(3000);
    desk.committing = true;
    desk.pass(3000);
    assert_eq!(desk.master(), 1);
    assert_eq!(desk.entry().epoch, 0);
}

#[test]
fn an_empty_master_is_counted_again_while_its_replicas_are_awaited() {
    let mut desk = wiped_or_gone();
    desk.counting_always = false;
    desk.pass(3000);
    desk.server(1).keys = 100;
    desk.pass(3000);
    let view = desk.view();
    assert_eq!(view.diagnosis.name, "MasterRestartedEmpty", "they are waited for all the same");
    assert!(view.diagnosis.reason.contains("with 100 keys"), "{}", view.diagnosis.reason);
}

#[test]
fn an_empty_master_is_counted_again_when_it_has_loaded_its_data() {
    let policy = Policy { check_interval: Duration::from_millis(250), ..Policy::default() };
    let mut desk = Desk::with(policy);
    desk.kill(1);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.pass(2000);
    // Both servers restarted as replicas of the dead server, because of their configuration files.
    // One has its data.
    desk.counting_always = false;
    for (port, keys, history) in [(3, 10, "from an append-only file"), (2, 0, "new")] {
        let again = desk.server(port);
        again.life += 1;
        again.follows = Some(1);
        (again.keys, again.history, again.second) = (keys, history.to_owned(), None);
        desk.start(port);
    }
    desk.pass(1000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    // The server loads its empty data set for longer than it takes to probe the others, and reports
    // nothing meanwhile.
    let again = desk.server(2);
    again.life += 1;
    again.mood = Mood::Loads;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(2000);
    desk.server(2).mood = Mood::Serves;
    desk.commands.clear();
    desk.pass(2000);
    assert_eq!(desk.commands, [], "nobody is to follow it");
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
}

#[test]
fn a_master_that_was_filled_while_a_pause_lasted_is_counted_when_it_ends() {
    for (filled, master) in [(100, 1), (0, 2)] {
        let mut desk = Desk::new();
        desk.pause(None);
        let emptied = desk.server(1);
        emptied.keys = 0;
        emptied.life += 1;
        emptied.history = "restarted".to_owned();
        for port in [2, 3] {
            desk.server(port).broken = true;
        }
        desk.handle(Event::Ended { addr: addr(1) });
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
        desk.counting_always = false;
        desk.pass(3000);
        desk.server(1).keys = filled;
        desk.resume();
        assert_eq!(desk.master(), master, "with {filled} keys");
    }
}
