//! Registration at the level of the fleet: which group an address resolves to, and what a
//! registration never undoes.

mod concurrent;
mod desk;
mod hosts;
mod moving_addresses;
mod names;
mod reused_addresses;
#[path = "../common/timers.rs"]
mod timers;
mod twins;
mod two_groups;

use desk::*;

#[test]
fn a_replica_leads_to_its_master_and_the_group_keeps_its_name() {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    assert_eq!(desk.ask(Request::Add(specs(&[2]))), Answer::Done);
    desk.pass(3000);
    assert_eq!(desk.groups(), [("127.0.0.1:2".to_owned(), 1, vec![1, 2, 3])]);
}

#[test]
fn all_addresses_of_one_group_registered_at_once_become_one_group() {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    assert_eq!(desk.ask(Request::Add(specs(&[1, 2, 3]))), Answer::Done);
    desk.pass(5000);
    assert_eq!(desk.groups(), [("127.0.0.1:1".to_owned(), 1, vec![1, 2, 3])]);
}

#[test]
fn two_replicas_registered_at_once_become_one_group() {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    assert_eq!(desk.ask(Request::Add(specs(&[2, 3]))), Answer::Done);
    desk.pass(5000);
    assert_eq!(desk.groups(), [("127.0.0.1:2".to_owned(), 1, vec![1, 2, 3])]);
}

#[test]
fn a_known_address_in_any_role_adds_and_changes_nothing() {
    let mut desk = Desk::new(&[(1, master_of(&[2])), (2, replica_of(1))]);
    desk.ask(Request::Add(specs(&[1])));
    desk.pass(3000);
    let before = desk.fleet.record().clone();
    assert_eq!(desk.ask(Request::Add(specs(&[1, 2]))), Answer::Done);
    desk.pass(3000);
    assert_eq!(*desk.fleet.record(), before);
}

#[test]
fn an_address_that_never_answers_is_kept_as_a_group_that_is_not_acted_on() {
    let mut desk = Desk::new(&[]);
    desk.ask(Request::Add(specs(&[1])));
    desk.pass(60_000);
    assert_eq!(desk.groups(), [("127.0.0.1:1".to_owned(), 1, vec![1])]);
    let name = GroupName::new("127.0.0.1:1").expect("a name");
    let view = desk.fleet.view(desk.now, &name).expect("it is guarded");
    assert_eq!(view.diagnosis.name, "WholeGroupUnreachable");
    assert!(view.diagnosis.not_acting_because.is_some());
}

#[test]
fn a_master_that_was_dead_from_the_start_is_replaced_by_a_listed_replica_that_follows_it() {
    let orphan = || Role::Replica { master: addr(1), link: Link::Down { since_secs: Some(2) } };
    let spec = |replicas: &[u16]| GroupSpec {
        name: None,
        master: addr(1),
        replicas: replicas.iter().copied().map(addr).collect(),
    };
    // Its master has the same data, and is alive.
    let mut desk = Desk::new(&[(2, orphan()), (3, replica_of(9))]);
    assert_eq!(desk.ask(Request::Add(vec![spec(&[2, 3])])), Answer::Done);
    desk.pass(60_000);

    let mut desk = Desk::new(&[(2, orphan()), (3, replica_of(9))]);
    desk.histories.insert(addr(3), "other");
    desk.commanded = Some(Vec::new());
    assert_eq!(desk.ask(Request::Add(vec![spec(&[2, 3])])), Answer::Done);
    desk.pass(300);
    assert_eq!(desk.commanded, Some(vec![2]), "the one that follows another is left alone");
    // A dead server that was only found through a replica may be the middle of a chain below a live
    // master.
    let mut desk = Desk::new(&[(2, orphan())]);
    assert_eq!(desk.ask(Request::Add(specs(&[2]))), Answer::Done);
    desk.pass(60_000);
}

/// A node without a broker restarts with its file, which is from before a failover.
#[test]
fn a_listed_replica_that_became_the_master_and_is_dead_at_the_start_is_replaced() {
    let orphan = || Role::Replica { master: addr(2), link: Link::Down { since_secs: Some(2) } };
    let later_masters = [None, Some(master_of(&[])), Some(replica_of(9))].map(|it| (it, vec![]));
    for (third, promoted) in [(Some(orphan()), vec![1])].into_iter().chain(later_masters) {
        let mut desk = Desk::new(&[(1, orphan())]);
        desk.servers.extend(third.map(|role| (addr(3), role)));
        desk.commanded = Some(Vec::new());
        let spec = GroupSpec { name: None, master: addr(1), replicas: vec![addr(2), addr(3)] };
        assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
        desk.pass(10);
        assert_eq!(desk.commanded, Some(promoted));
    }
}

#[test]
fn a_replica_of_a_master_that_never_answers_leads_to_the_master_that_it_has_later() {
    let later = [
        (vec![(2, master_of(&[]))], 2),
        (vec![(2, replica_of(3)), (3, master_of(&[2]))], 3),
        (vec![(1, master_of(&[2]))], 1),
    ];
    for (servers, master) in later {
        let mut desk = Desk::new(&[(2, replica_of(1))]);
        assert_eq!(desk.ask(Request::Add(specs(&[2]))), Answer::Done);
        desk.pass(60_000);
        desk.servers.extend(servers.into_iter().map(|(port, role)| (addr(port), role)));
        desk.pass(5_000);
        let (_, entry) = desk.fleet.record().entries().next().expect("one group");
        assert_eq!((entry.master.port(), entry.confirmed), (master, true));
    }
}

#[test]
fn a_ring_of_replicas_is_not_followed_for_ever() {
    let mut desk = Desk::new(&[(1, replica_of(2)), (2, replica_of(1))]);
    desk.ask(Request::Add(specs(&[1])));
    let revision =
        |desk: &Desk| desk.fleet.record().revision(&GroupName::new("127.0.0.1:1").expect("a name"));
    desk.pass(5000);
    let settled = revision(&desk);
    desk.pass(60_000);
    assert_eq!(revision(&desk), settled);
}

#[test]
fn replace_keeps_overlapping_groups_and_remove_accepts_names_and_masters() {
    let mut desk = Desk::new(&[
        (1, master_of(&[2])),
        (2, replica_of(1)),
        (5, master_of(&[])),
        (6, master_of(&[])),
    ]);
    desk.ask(Request::Add(specs(&[1, 5])));
    desk.pass(3000);
    assert_eq!(desk.ask(Request::Replace(specs(&[2, 6]))), Answer::Done);
    let names: Vec<_> = desk.groups().into_iter().map(|(name, ..)| name).collect();
    assert_eq!(names, ["127.0.0.1:1", "127.0.0.1:6"]);
    let which = ["127.0.0.1:1", "127.0.0.1:99", "nobody"].map(str::to_owned).to_vec();
    assert_eq!(desk.ask(Request::Remove(which)), Answer::Done);
    assert_eq!(desk.groups().len(), 1);
    assert_eq!(desk.ask(Request::Remove(vec!["127.0.0.1:2".to_owned()])), Answer::Done);
    assert_eq!(desk.groups().len(), 1);
}

#[test]
fn a_name_that_is_taken_by_other_instances_is_refused_and_changes_nothing() {
    let mut desk = Desk::new(&[(1, master_of(&[])), (2, master_of(&[]))]);
    let named = |port| GroupSpec {
        name: Some(GroupName::new("a").expect("a name")),
        master: addr(port),
        replicas: Vec::new(),
    };
    assert_eq!(desk.ask(Request::Add(vec![named(1)])), Answer::Done);
    let before = desk.groups();
    assert!(matches!(desk.ask(Request::Add(vec![named(2)])), Answer::Refused { .. }));
    assert_eq!(desk.groups(), before);
}

#[test]
fn one_request_gives_an_address_to_one_group_and_a_name_to_one_master() {
    let spec = |name, master, replicas: &[u16]| GroupSpec {
        name: Some(GroupName::new(name).expect("a name")),
        master: addr(master),
        replicas: replicas.iter().copied().map(addr).collect(),
    };
    let mut desk = Desk::new(&[]);
    let twice = desk.ask(Request::Add(vec![spec("a", 1, &[]), spec("a", 2, &[])]));
    assert!(matches!(twice, Answer::Refused { .. }) && desk.groups().is_empty(), "{twice:?}");

    let overlapping = vec![spec("a", 1, &[2]), spec("b", 1, &[]), spec("c", 3, &[2, 4])];
    assert_eq!(desk.ask(Request::Add(overlapping)), Answer::Done);
    assert_eq!(desk.ask(Request::Add(vec![spec("d", 5, &[4])])), Answer::Done);
    let expected = [("a", 1, vec![1, 2]), ("c", 3, vec![3, 4]), ("d", 5, vec![5])];
    assert_eq!(desk.groups(), expected.map(|(name, master, all)| (name.to_owned(), master, all)));
}

#[test]
fn a_history_reported_only_by_a_connected_replica_is_added_to_the_lineage() {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    desk.histories.insert(addr(2), "of-the-restarted-master");
    desk.histories.insert(addr(3), "its-own");
    let link = Link::Down { since_secs: Some(1) };
    desk.servers.insert(addr(3), Role::Replica { master: addr(1), link });
    desk.ask(Request::Add(specs(&[1])));
    desk.pass(5000);
    let name = GroupName::new("127.0.0.1:1").expect("a name");
    let lineage = |desk: &Desk| -> Vec<String> {
        let entry = desk.fleet.record().entry(&name).expect("it is guarded");
        entry.lineage.iter().map(|id| id.0.to_string()).collect()
    };
    assert_eq!(lineage(&desk), ["h", "of-the-restarted-master"]);
    let settled = desk.fleet.record().revision(&name);
    desk.pass(60_000);
    assert_eq!(desk.fleet.record().revision(&name), settled, "nothing goes to and fro");
    desk.histories.insert(addr(1), "of-the-restarted-master");
    desk.pass(5000);
    assert_eq!(lineage(&desk), ["of-the-restarted-master", "h"]);
}

#[test]
fn groups_beyond_the_instance_limit_are_refused_with_a_reason() {
    let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
    let room = Room { instances_max: 7, why: "somebody must raise something".to_owned() };
    let policies = Policies { room: Some(room), ..Policies::default() };
    desk.fleet = Fleet::new(NodeId::new("me"), policies);
    desk.handle(Event::Leadership(Leadership::Leader(Token(1))));
    assert_eq!(desk.ask(Request::Add(specs(&[1, 11]))), Answer::Done);
    // The existing groups count as three and two instances: a group counts one replica even before
    // that replica is known.
    assert_eq!(desk.ask(Request::Add(specs(&[12]))), Answer::Done);
    let Answer::Refused { message, .. } = desk.ask(Request::Add(specs(&[13]))) else {
        panic!("it does not fit");
    };
    assert!(message.starts_with("1 new group would need connections to 2 instances"), "{message}");
    assert!(message.contains("in addition to the 7 that this node already needs"), "{message}");
    assert!(message.contains("its limit is 7: somebody must raise something"), "{message}");
    assert_eq!(desk.fleet.record().len(), 3, "nothing was added");
    assert_eq!(desk.ask(Request::Add(specs(&[2, 12]))), Answer::Done, "they are there already");
    assert_eq!(desk.ask(Request::Replace(specs(&[1, 13]))), Answer::Done, "two go and one comes");
}

/// The servers that the fleet probes, with the probe numbers, when no server answers.
fn asked(desk: &mut Desk) -> Vec<(Addr, u64)> {
    let mut asked = Vec::new();
    while let Some(action) = desk.fleet.poll() {
        if let Action::Propose { id, changes, .. } = action {
            desk.fleet.handle(desk.now, Event::Committed { id: Some(id), changes });
        } else if let Action::Probe { addr, seq, .. } = action {
            asked.push((addr, seq));
        }
    }
    asked
}

#[test]
fn the_first_probes_of_many_groups_are_sent_in_batches() {
    let mut desk = Desk::new(&[]);
    let ports: Vec<u16> = (1..=u16::try_from(2 * FIRST_PROBES_MAX).expect("it fits") + 1).collect();
    let registers = Event::Request { id: 1, request: Request::Add(specs(&ports)) };
    desk.fleet.handle(desk.now, registers);
    let first = asked(&mut desk);
    assert_eq!(first.len(), FIRST_PROBES_MAX);
    desk.now = desk.now + Duration::from_millis(1);
    let (addr, seq) = first[0].clone();
    let outcome = Probed::Refused;
    desk.fleet.handle(desk.now, Event::Probed { addr: addr.clone(), seq, outcome });
    let next: BTreeSet<Addr> = asked(&mut desk).into_iter().map(|(addr, _)| addr).collect();
    assert_eq!(next.iter().filter(|next| **next != addr).count(), 1, "its place is free");
    // Silent servers delay the others only for a limited time.
    desk.now = desk.now + FIRST_PROBE_WAIT;
    assert!(desk.fleet.poll_timeout().is_some_and(|at| at <= desk.now));
    desk.fleet.handle_timeout(desk.now);
    let known: BTreeSet<Addr> = first.into_iter().map(|(addr, _)| addr).chain(next).collect();
    let news = asked(&mut desk).into_iter().filter(|(addr, _)| !known.contains(addr));
    assert_eq!(news.map(|(addr, _)| addr).collect::<BTreeSet<_>>().len(), FIRST_PROBES_MAX);
}

#[test]
fn the_probe_rate_is_bounded_however_many_instances_are_down() {
    let looks_per_second = |groups: u16| {
        let mut desk = Desk::new(&[]);
        let ports: Vec<u16> = (1..=groups).collect();
        desk.handle(Event::Request { id: 1, request: Request::Add(specs(&ports)) });
        let mut seconds = [0_u32; 5];
        let begun = desk.now;
        while let Some(at) = desk.fleet.poll_timeout() {
            let second = usize::try_from(at.since(begun).as_secs()).expect("a few");
            if second >= seconds.len() {
                break;
            }
            desk.now = desk.now.max(at);
            desk.fleet.handle_timeout(desk.now);
            for (addr, seq) in asked(&mut desk) {
                seconds[second] += 1;
                desk.fleet.handle(desk.now, Event::Probed { addr, seq, outcome: Probed::Refused });
            }
        }
        seconds[2..].iter().copied().max().expect("three seconds")
    };
    // A few servers are probed every 25 ms, so that their return is noticed at once.
    let few = looks_per_second(10);
    assert!((350..=400).contains(&few), "{few}");
    let many = looks_per_second(2000);
    assert!(many <= LOST_PROBES_PER_SECOND_MAX * 11 / 10, "{many}");
    assert!(many >= LOST_PROBES_PER_SECOND_MAX / 2, "{many}: they are looked at");
}
