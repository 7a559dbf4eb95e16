//! A failover whose first candidate may have become a master ends only with a verified master, or with a halt.

use failover_core::view::StatusView;

use crate::desk::*;

const DEAD: Option<Death> = Some(Death::Unreachable);
const THIRD: u16 = 4;

/// Time passes, and node b answers each question. If it does not see the master dead, it reads it as a master.
fn pass_with_votes(desk: &mut Desk, ms: u64, dead: Option<Death>) {
    for _ in 0..ms / 10 {
        desk.pass(10);
        if std::mem::take(&mut desk.asked).contains(&node("b")) {
            let seen = dead.is_none().then(|| sight(MASTER, Role::Master { replicas: Vec::new() }));
            desk.testify_with("b", 1, desk.now, dead, Vec::from_iter(seen));
        }
    }
}

/// The master of these replicas is unreachable, and `REPLICA` hangs with a promotion in its socket.
fn with_a_hung_candidate(replicas: &[u16]) -> Desk {
    let mut desk = Desk::new();
    desk.servers.extend(replicas.iter().map(|port| (*port, replica(up()))));
    desk.servers.insert(MASTER, master(replicas));
    desk.pass(5_000);
    desk.servers.extend(replicas.iter().map(|port| (*port, replica(down()))));
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.pass(3_000);
    desk.testify("b", 1, desk.now, DEAD);
    desk.pass(10);
    assert_eq!(desk.promotions(), [REPLICA]);
    desk.servers.insert(REPLICA, Server::Silent);
    let (.., id) = desk.commands.pop().expect("the promotion");
    let result = CommandResult::Unknown("no reply".to_owned());
    desk.handle(Event::Commanded { group: group(), id, result });
    desk
}

/// The same, when the decision for `OTHER` is committed, with `meanwhile` between its proposal and its commit.
fn with_the_next_candidate(meanwhile: impl FnOnce(&mut Desk)) -> Desk {
    let mut desk = with_a_hung_candidate(&[REPLICA, OTHER, THIRD]);
    desk.slow = true;
    pass_with_votes(&mut desk, 1_100, DEAD);
    let (id, changes) = desk.proposed.pop().expect("the next decision");
    meanwhile(&mut desk);
    desk.pass(3_000);
    desk.slow = false;
    desk.handle(Event::Committed { id: Some(id), changes });
    desk
}

fn hears_the_master(desk: &mut Desk) {
    desk.servers.insert(OTHER, replica(up()));
}

fn assert_waits(desk: &Desk) {
    assert_eq!((desk.view().status, desk.promotions()), (StatusView::FailingOver, vec![]));
}

fn assert_halted_because(desk: &Desk, why: &str) {
    let view = desk.view();
    assert_eq!(view.status, StatusView::Halted, "{view:?}");
    assert!(view.history[0].reason.contains(why), "{}", view.history[0].reason);
    assert_eq!(desk.promotions(), [0; 0]);
}

/// A replica that wakes up reads what the master sent before it died.
#[test]
fn it_goes_on_when_a_replica_hears_no_more_from_the_master() {
    let mut desk = with_the_next_candidate(hears_the_master);
    for last_io_secs in 0..13 {
        if last_io_secs < 10 {
            assert_waits(&desk);
        }
        desk.servers.insert(OTHER, replica(Link::Up { last_io_secs }));
        pass_with_votes(&mut desk, 1_000, DEAD);
    }
    assert_eq!((desk.promotions().first(), desk.epoch()), (Some(&OTHER), 2));
}

#[test]
fn it_halts_when_only_a_replica_keeps_hearing_from_the_master() {
    let mut desk = with_the_next_candidate(hears_the_master);
    pass_with_votes(&mut desk, 50_000, DEAD);
    assert_waits(&desk);
    pass_with_votes(&mut desk, 10_000, DEAD);
    assert_halted_because(&desk, "receives data from it again");
}

#[test]
fn it_goes_on_when_the_votes_come_late() {
    let mut desk = with_the_next_candidate(|_| {});
    desk.pass(10_000);
    assert_waits(&desk);
    pass_with_votes(&mut desk, 100, DEAD);
    assert_eq!((desk.promotions(), desk.epoch()), (vec![OTHER], 2));
}

#[test]
fn it_halts_when_the_votes_never_come() {
    let mut desk = with_the_next_candidate(|_| {});
    desk.pass(60_000);
    assert_halted_because(&desk, "b has not answered");
}

#[test]
fn it_goes_on_with_a_replica_that_has_become_more_advanced() {
    let mut desk = with_the_next_candidate(|desk| desk.ahead.extend([(THIRD, 50)]));
    pass_with_votes(&mut desk, 100, DEAD);
    assert_eq!(desk.promotions(), [THIRD]);
    assert!(desk.view().history.iter().all(|entry| entry.outcome != Outcome::Undone));
}

#[test]
fn it_is_undone_when_another_node_reads_the_master() {
    let mut desk = with_the_next_candidate(|_| {});
    pass_with_votes(&mut desk, 3_000, None);
    let view = desk.view();
    assert_eq!((view.status, view.history[0].outcome), (StatusView::Active, Outcome::Undone));
}

#[test]
fn it_does_not_halt_after_the_last_candidate_when_another_node_reads_the_master() {
    let mut desk = with_a_hung_candidate(&[REPLICA, OTHER]);
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    pass_with_votes(&mut desk, 5_000, None);
    let view = desk.view();
    assert_eq!((view.status, view.history[0].outcome), (StatusView::Active, Outcome::Failed));
}

#[test]
fn it_halts_after_the_last_candidate_when_another_node_reads_a_replica_at_the_masters_address() {
    let mut desk = with_a_hung_candidate(&[REPLICA, OTHER]);
    desk.servers.insert(OTHER, Server::Refuses);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    for _ in 0..500 {
        desk.pass(10);
        let seen = sight(MASTER, Role::Replica { master: addr(REPLICA), link: up() });
        desk.testify_with("b", 1, desk.now, None, vec![seen]);
    }
    assert_eq!(desk.view().status, StatusView::Halted);
}
