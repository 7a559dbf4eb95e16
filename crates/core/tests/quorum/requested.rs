//! Changes of master on request, when the leader's view or the record changes meanwhile.

use failover_core::view::StatusView;

use crate::desk::*;

fn ask_for_switchover(desk: &mut Desk) {
    let (to, timeout) = (Some(addr(REPLICA)), Duration::from_secs(5));
    let request = Request::Switchover { group: group(), to, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 2, request });
}

/// A switchover whose demotion has an unknown outcome. From then on the old master is like this for the leader.
fn demoted_unheard(old_master: Server) -> Desk {
    let mut desk = Desk::new();
    ask_for_switchover(&mut desk);
    desk.pass(5);
    let (_, Command::Pause { .. }, _, id) = desk.commands.remove(0) else { panic!("no pause") };
    let Server::Is(role) = desk.servers[&MASTER].clone() else { panic!("it answers") };
    let facts = Box::new(facts(desk.now, MASTER, role));
    let result = CommandResult::Done { facts, warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    desk.pass(5);
    let (_, Command::Demote { .. }, _, id) = desk.commands.remove(0) else { panic!("no demotion") };
    desk.servers.insert(MASTER, old_master);
    let result = CommandResult::Unknown("no reply".to_owned());
    desk.handle(Event::Commanded { group: group(), id, result });
    desk
}

#[test]
fn a_switchover_goes_on_when_only_other_nodes_see_the_old_master_demoted() {
    for old_master in [Server::Silent, Server::Denies] {
        let mut desk = demoted_unheard(old_master.clone());
        let demoted = sight(MASTER, Role::Replica { master: addr(REPLICA), link: down() });
        for _ in 0..40 {
            desk.pass(50);
            for voter in std::mem::take(&mut desk.asked) {
                desk.testify_with(&voter.to_string(), 1, desk.now, None, vec![demoted.clone()]);
            }
        }
        assert_eq!(desk.promotions().first(), Some(&REPLICA), "{old_master:?}");
    }
}

#[test]
fn a_switchover_halts_the_group_if_no_node_can_read_the_old_master() {
    let mut desk = demoted_unheard(Server::Denies);
    desk.pass(60_000);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
    desk.pass(10_000);
    assert_eq!((desk.view().status, desk.promotions()), (StatusView::Halted, vec![]));
}

#[test]
fn a_pause_of_the_leader_does_not_count_towards_the_limit_of_a_switchover() {
    let mut desk = demoted_unheard(Server::Denies);
    desk.now = desk.now + Duration::from_secs(100);
    desk.pass(1_000);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
}

/// Both changes take the same id for their history.
#[test]
fn a_switchover_that_loses_to_a_forgotten_replica_is_not_answered_as_done() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, master(&[REPLICA]));
    desk.servers.insert(OTHER, Server::Refuses);
    desk.pass(5_000);
    desk.slow = true;
    desk.handle(Event::Request {
        id: 3,
        request: Request::Forget { group: group(), addr: addr(OTHER) },
    });
    ask_for_switchover(&mut desk);
    desk.pass(5);
    assert_eq!(desk.proposed.len(), 2);
    desk.answers.clear();
    let (id, changes) = desk.proposed.remove(0);
    desk.handle(Event::Committed { id: Some(id), changes });
    let is_refused =
        matches!(desk.answers[..], [Answer::Refused { code: RefusalCode::Busy, .. }, Answer::Done]);
    assert!(is_refused, "{:?}", desk.answers);
}

#[test]
fn a_switchover_request_that_waits_for_silent_replicas_causes_no_busy_loop() {
    let mut desk = Desk::new();
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, Server::Silent);
    }
    desk.kill_master_alone();
    desk.pass(100);
    let (group, to, timeout) = (group(), None, Duration::from_secs(2));
    let request = Request::Switchover { group, to, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 7, request });
    desk.pass(500);
    assert!(matches!(desk.answers.last(), Some(Answer::Refused { .. })), "{:?}", desk.answers);
}

fn ask_for_failover(desk: &mut Desk, dry_run: bool) {
    let request = Request::Failover { group: group(), to: None, force: false, dry_run, by: None };
    desk.handle(Event::Request { id: 2, request });
}

#[test]
fn a_failover_on_request_warns_of_a_master_that_only_the_leader_misses() {
    for (link, is_reached, is_alive) in
        [(up(), false, true), (down(), true, true), (down(), false, false)]
    {
        let mut desk = Desk::new();
        desk.servers.insert(MASTER, Server::Unreachable);
        desk.servers.extend([REPLICA, OTHER].map(|port| (port, replica(link.clone()))));
        desk.pass(10_000);
        let sights = is_reached.then(|| sight(MASTER, Role::Master { replicas: Vec::new() }));
        desk.testify_with("b", 1, desk.now, None, sights.into_iter().collect());

        ask_for_failover(&mut desk, true);
        let Some(Answer::Replaced(plan)) = desk.answers.pop() else { panic!("it is refused") };
        let is_warned = plan.warnings.iter().any(|warning| warning.contains("may be alive"));
        assert_eq!(is_warned, is_alive, "{plan:?}");
        ask_for_failover(&mut desk, false);
        let lost = (!is_alive).then_some(0);
        assert_eq!(
            [plan.bytes_possibly_lost, desk.view().history[0].bytes_possibly_lost],
            [lost; 2]
        );
    }
}
