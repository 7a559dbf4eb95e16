//! Registrations that arrive while earlier changes are not committed yet.

use failover_core::event::RefusalCode;
use failover_core::record::Status;

use super::desk::*;

fn slow_broker() -> Desk {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    desk.sockets.insert(on_host("db"), addr(1));
    desk.holds_proposals = true;
    desk
}

fn add(name: &str, master: &Addr, replicas: &[Addr]) -> Request {
    let (name, master) = (GroupName::new(name).ok(), master.clone());
    Request::Add(vec![GroupSpec { name, master, replicas: replicas.to_vec() }])
}

impl Desk {
    fn send(&mut self, request: Request) {
        self.handle(Event::Request { id: 1, request });
    }

    fn commit_next(&mut self) {
        self.pass(30);
        if !self.proposed.is_empty() {
            let next = self.proposed.remove(0);
            self.handle(next);
        }
    }

    fn settle(&mut self) {
        (0..20).for_each(|_| self.commit_next());
        self.holds_proposals = false;
        self.pass(10_000);
    }

    fn is_one_healthy_group(&self) -> bool {
        let [(name, 1, ports)] = &self.groups()[..] else { return false };
        let view = self.fleet.view(self.now, &GroupName::new(name).expect("a name"));
        ports.len() == 3 && view.is_some_and(|view| view.diagnosis.name == "Healthy")
    }
}

#[test]
fn any_two_registrations_of_the_same_servers_make_one_group() {
    let mut requests = Vec::new();
    for name in ["", "a", "z"] {
        for master in [addr(1), addr(2), on_host("db")] {
            requests.extend([add(name, &master, &[]), add(name, &master, &[addr(3)])]);
        }
    }
    for (first, second) in requests.iter().flat_map(|a| requests.iter().map(move |b| (a, b))) {
        for commits_between in 0..4 {
            let mut desk = slow_broker();
            desk.send(first.clone());
            (0..commits_between).for_each(|_| desk.commit_next());
            desk.send(second.clone());
            desk.settle();
            let case = (first, commits_between, second, desk.groups());
            assert!(desk.is_one_healthy_group() && desk.answers.len() == 2, "{case:?}");
        }
    }
}

#[test]
fn the_last_list_of_masters_replaces_the_others() {
    let mut desk = slow_broker();
    (4..=6).for_each(|port| desk.send(Request::Replace(specs(&[port]))));
    desk.settle();
    assert_eq!(desk.groups(), [("127.0.0.1:6".to_owned(), 6, vec![6])]);
    assert_eq!(desk.answers, [Answer::Done, Answer::Done, Answer::Done]);
}

#[test]
fn registrations_of_different_servers_do_not_wait_for_each_other() {
    let mut desk = slow_broker();
    (4..=6).for_each(|port| desk.send(Request::Add(specs(&[port]))));
    assert_eq!(desk.proposed.len(), 3);
}

#[test]
fn a_registration_is_refused_if_the_one_before_may_still_be_committed() {
    let mut desk = slow_broker();
    for name in ["z", "a"] {
        desk.send(add(name, &addr(1), &[]));
    }
    let Event::Committed { id: Some(id), .. } = desk.proposed.remove(0) else { panic!() };
    desk.handle(Event::Unsettled { id, why: "no answer".to_owned() });
    assert!(matches!(desk.answers[..], [_, Answer::Refused { code: RefusalCode::NoQuorum, .. }]));
    assert!(desk.proposed.is_empty());
}

#[test]
fn of_two_recorded_groups_with_one_master_the_named_one_stays_unless_that_would_end_a_pause() {
    let mut desk = slow_broker();
    let paused = Status::Paused { reason: None, until: None, at: desk.now, others_act: false };
    for (name, status) in [("127.0.0.1:1", paused), ("g", Status::Active)] {
        let entry = GroupEntry { confirmed: true, status, ..GroupEntry::new(addr(1)) };
        desk.commit(&GroupName::new(name).expect("a name"), entry);
    }
    desk.settle();
    assert_eq!(desk.groups().len(), 2);
    desk.send(Request::ResumeAll);
    desk.settle();
    assert!(desk.is_one_healthy_group() && desk.groups()[0].0 == "g", "{:?}", desk.groups());
}
