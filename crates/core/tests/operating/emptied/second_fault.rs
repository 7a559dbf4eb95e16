//! One replica has copied the empty master. The other one has the data and cannot take over. Then something else happens.

use super::*;

const COPY: u16 = 2;
const HOLDER: u16 = 3;

/// The holder has 1,000 keys, and clients have written 50 since the restart.
fn with_holder(handicap: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = restarted(0, |desk| {
        desk.server(COPY).broken = false;
        desk.server(HOLDER).keys = 1_000;
        desk.handle(Event::Ended { addr: addr(HOLDER) });
        handicap(desk);
    });
    desk.pass(1_500);
    desk.server(1).keys = 50;
    desk.pass(1_500);
    desk
}

fn is_backup(desk: &mut Desk) {
    desk.server(HOLDER).priority = 0;
}

fn assert_untouched(desk: &Desk) {
    assert_eq!((desk.master(), desk.commands.len()), (1, 0), "{:?}", desk.commands);
}

#[test]
fn the_copy_does_not_replace_a_master_that_then_crashes_and_the_advice_names_the_holder() {
    let mut desk = with_holder(is_backup);
    desk.kill(1);
    desk.pass(5_000);
    assert_untouched(&desk);
    let why = desk.view().diagnosis.not_acting_because.expect("a reason");
    assert!(why.contains("promote 127.0.0.1:3 with"), "{why}");
}

#[test]
fn a_holder_that_returns_after_the_crash_takes_over() {
    let mut desk = with_holder(|desk| desk.kill(HOLDER));
    desk.kill(1);
    desk.pass(5_000);
    desk.start(HOLDER);
    assert_eq!((desk.master(), desk.servers[&HOLDER].keys), (HOLDER, 1_000));
}

#[test]
fn the_copy_does_not_replace_a_master_that_restarts_empty_again() {
    let mut desk = with_holder(is_backup);
    desk.server(COPY).broken = true;
    let master = desk.server(1);
    (master.keys, master.life, master.history) = (0, 2, "restarted again".to_owned());
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3_000);
    assert_untouched(&desk);
    let reason = desk.view().diagnosis.reason;
    assert!(reason.contains("a forced failover to 127.0.0.1:3"), "{reason}");
}

#[test]
fn a_node_that_did_not_see_the_master_empty_protects_the_holder_too() {
    let mut desk = with_holder(is_backup);
    desk.restart();
    desk.pass(3_000);
    assert_eq!(desk.view().diagnosis.name, "MasterRestartedEmpty");
}

#[test]
fn a_holder_that_fails_after_clients_have_written_is_awaited() {
    let mut desk = with_holder(is_backup);
    desk.kill(HOLDER);
    desk.pass(3_000);
    let reason = desk.view().diagnosis.reason;
    assert!(reason.contains("from 127.0.0.1:3, which may have its data"), "{reason}");
}

#[test]
fn a_failover_on_request_needs_force_and_a_name() {
    let mut desk = with_holder(is_backup);
    for (force, wanted) in [(true, "far less data"), (false, "a forced failover to 127.0.0.1:3")] {
        let answer = desk.fail_over(None, force);
        let Answer::Refused { message, .. } = answer else { panic!("{answer:?}") };
        assert!(message.contains(wanted), "{message}");
    }
    assert_untouched(&desk);
    let answer = desk.fail_over(Some(HOLDER), true);
    let Answer::Replaced(done) = answer else { panic!("{answer:?}") };
    assert!(done.reason.contains("restarted"), "{}", done.reason);
    assert_eq!(desk.server_keys(), [1_000; 3]);
}

#[test]
fn a_holder_that_restarts_after_clients_have_written_takes_over() {
    for history in ["h0", "from an append-only file"] {
        let mut desk = with_holder(|desk| desk.kill(HOLDER));
        let holder = desk.server(HOLDER);
        (holder.life, holder.broken_secs, holder.history) = (1, None, history.to_owned());
        desk.start(HOLDER);
        assert_eq!((desk.master(), desk.servers[&HOLDER].keys), (HOLDER, 1_000), "{history}");
    }
}

#[test]
fn a_master_that_restarts_with_the_few_new_keys_is_still_replaced_by_a_holder_that_restarts() {
    let mut desk = with_holder(|desk| desk.kill(HOLDER));
    desk.server(1).life += 1;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3_000);
    (desk.server(HOLDER).life, desk.server(HOLDER).broken_secs) = (1, None);
    desk.start(HOLDER);
    assert_eq!(desk.master(), HOLDER);
}
