//! Servers that are known by host names.

use super::desk::*;

/// Where the name of a Debian host leads on that host.
const OWN_HOST: &str = "127.0.1.1";

#[test]
fn a_host_name_of_a_guarded_master_creates_no_second_group() {
    let name = Addr::new("db", 1).expect("an address");
    let mut desk = Desk::new(&[(1, master_of(&[2])), (2, replica_of(1))]);
    desk.ask(Request::Add(specs(&[1])));
    desk.pass(3000);
    desk.servers.insert(name.clone(), master_of(&[2]));
    desk.sockets.insert(name.clone(), addr(1));
    desk.loses = Some("which is already monitored");
    let spec = GroupSpec { name: None, master: name, replicas: Vec::new() };
    assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
    desk.pass(3000);
    assert_eq!(desk.loses, None);
    assert_eq!(desk.groups(), [("127.0.0.1:1".to_owned(), 1, vec![1, 2])]);
}

#[test]
fn a_replica_that_follows_the_address_of_a_named_master_is_not_reported_before_that_is_recorded() {
    for (follows, is_reported) in [("10.0.0.1", false), ("10.0.0.9", true)] {
        let [master, replica] = ["a", "b"].map(on_host);
        let mut desk = Desk::new(&[]);
        desk.servers.insert(master.clone(), Role::Master { replicas: vec![on_host("10.0.0.2")] });
        desk.servers.insert(replica.clone(), replica_of_name(follows));
        desk.sockets.insert(master.clone(), on_host("10.0.0.1"));
        desk.sockets.insert(replica.clone(), on_host("10.0.0.2"));
        let mut entry = GroupEntry::new(master.clone());
        entry.instances.insert(replica, Known { listed: true, ..Known::default() });
        let group = GroupName::from(&master);
        desk.holds_proposals = true;
        desk.commit(&group, entry);
        desk.pass(100);
        let diagnosis = desk.fleet.view(desk.now, &group).expect("it is monitored").diagnosis;
        assert_eq!(diagnosis.name == "ReplicaOfWrongMaster", is_reported, "{diagnosis:?}");
    }
}

/// A leader on the host `a` has registered its server by that name, and a node on another host leads now.
fn registered_on_its_own_host() -> Desk {
    let mut desk = Desk::new(&[]);
    desk.register_name("a", OWN_HOST);
    let record = desk.fleet.record().clone();
    let mut next = Desk::new(&[]);
    next.handle(Event::Restored(record));
    next
}

#[test]
fn names_that_lead_to_loopback_on_their_own_hosts_are_different_groups() {
    for is_first_running in [true, false] {
        let mut desk = registered_on_its_own_host();
        if is_first_running {
            desk.register_name("a", "10.0.0.1");
        }
        desk.register_name("b", OWN_HOST);
        let names: Vec<_> = desk.groups().into_iter().map(|(name, ..)| name).collect();
        assert_eq!(names, ["a:1", "b:1"], "{is_first_running}");
    }
}

#[test]
fn two_names_of_the_own_host_are_one_group() {
    let mut desk = Desk::new(&[]);
    desk.register_name("a", OWN_HOST);
    desk.histories.insert(on_host("a.example"), "a");
    desk.register_name("a.example", OWN_HOST);
    assert_eq!(desk.groups(), [("a:1".to_owned(), 1, vec![1])]);
}

#[test]
fn the_loopback_address_of_an_earlier_leader_does_not_become_an_instance() {
    let [master, name, ip] = ["10.0.0.9", "a", "10.0.0.1"].map(on_host);
    let mut entry = GroupEntry::new(master.clone());
    let named = Known { aliases: [on_host(OWN_HOST)].into(), ..Known::default() };
    entry.instances.extend([(name.clone(), named), (ip.clone(), Known::default())]);
    let mut desk = Desk::new(&[]);
    desk.servers.insert(master.clone(), Role::Master { replicas: vec![ip.clone()] });
    desk.servers.extend([&name, &ip].map(|addr| (addr.clone(), replica_of_name("10.0.0.9"))));
    desk.sockets.insert(name.clone(), ip);
    let group = GroupName::from(&master);
    desk.commit(&group, entry);
    desk.pass(3000);
    let entry = desk.fleet.record().entry(&group).expect("it stays");
    assert_eq!(Vec::from_iter(entry.instances.keys()), [&master, &name]);
}

#[test]
fn a_group_whose_merge_was_not_committed_does_not_stay_a_separate_group() {
    // The names determine which server answers first afterwards.
    for name in ["a", "b", "c", "d", "e", "f"] {
        let replica = Addr::new("replica", 1).expect("an address");
        let mut desk = Desk::new(&[(1, master_of(&[2])), (2, replica_of(1))]);
        desk.ask(Request::Add(specs(&[1])));
        desk.pass(3000);
        let master = Addr::new(name, 1).expect("an address");
        desk.servers.insert(master.clone(), master_of(&[2]));
        desk.sockets.insert(master.clone(), addr(1));
        desk.servers.insert(replica.clone(), replica_of_name(name));
        desk.loses = Some("which is already monitored");
        let spec = GroupSpec { name: None, master: replica.clone(), replicas: Vec::new() };
        assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
        assert_eq!(desk.loses, None);
        // The replica reports a new state.
        desk.servers.insert(replica, Role::Replica { master, link: Link::Syncing });
        desk.pass(3000);
        assert_eq!(desk.groups(), [("127.0.0.1:1".to_owned(), 1, vec![1, 2])]);
    }
}

#[test]
fn a_replica_that_follows_a_former_master_by_a_host_name_is_pointed_at_the_new_one() {
    let mut desk =
        Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of_name("db")), (3, replica_of(1))]);
    desk.commanded = Some(Vec::new());
    desk.ask(Request::Add(specs(&[1])));
    desk.pass(3000);
    // An operator swaps the roles of 1 and 3. The other replica replicates through the former
    // master, and still reports it as its master.
    desk.servers.insert(addr(1), replica_of(3));
    desk.servers.insert(addr(3), master_of(&[1]));
    desk.pass(3000);
    assert_eq!(desk.groups(), [("127.0.0.1:1".to_owned(), 3, vec![1, 2, 3])]);
    assert_eq!(desk.commanded.as_ref().and_then(|told| told.first()), Some(&2));
}

#[test]
fn a_chain_through_an_unknown_host_name_is_reported() {
    let mut desk =
        Desk::new(&[(3, master_of(&[1])), (1, replica_of(3)), (2, replica_of_name("db"))]);
    let spec = GroupSpec { name: None, master: addr(3), replicas: vec![addr(2)] };
    desk.ask(Request::Add(vec![spec]));
    desk.pass(20_000);
    let name = GroupName::new("127.0.0.1:3").expect("a name");
    let view = desk.fleet.view(desk.now, &name).expect("it is guarded");
    assert_eq!(view.diagnosis.name, "ReplicaOfWrongMaster");
    let why = view.diagnosis.not_acting_because.unwrap_or_default();
    assert!(why.contains("a chain of replicas is reported"), "{why}");
}

#[test]
fn a_replica_of_an_unknown_name_is_repointed_if_its_master_does_not_list_it() {
    for (listed, is_repointed) in [(&[2, 3][..], false), (&[3], true)] {
        let mut desk =
            Desk::new(&[(1, master_of(&[2, 3])), (2, replica_of(1)), (3, replica_of(1))]);
        desk.ask(Request::Add(specs(&[1])));
        desk.pass(3000);
        desk.may_follow = Some(addr(1));
        desk.servers.extend([(addr(1), master_of(listed)), (addr(2), replica_of_name("db"))]);
        desk.pass(20_000);
        assert_eq!(desk.repointed, BTreeSet::from_iter(is_repointed.then(|| addr(2))));
    }
}

/// From now on the replicas of `10.0.0.1` run at these addresses, by which the master lists them.
fn run_replicas_at(desk: &mut Desk, ips: &[Addr]) {
    desk.servers = ips.iter().map(|ip| (ip.clone(), replica_of_name("10.0.0.1"))).collect();
    desk.servers.insert(on_host("10.0.0.1"), Role::Master { replicas: ips.to_vec() });
}

#[test]
fn a_named_replica_stays_one_instance_if_its_new_address_is_listed_before_its_name_leads_there() {
    for (has_node_restarted, loses) in [(false, None), (true, None), (false, Some("leads to"))] {
        let [master, name] = ["10.0.0.1", "b"].map(on_host);
        let group = GroupName::from(&master);
        let mut desk = Desk::new(&[]);
        let spec = GroupSpec { name: None, master: master.clone(), replicas: vec![name.clone()] };
        desk.ask(Request::Add(vec![spec]));
        for ip in ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.2"].map(on_host) {
            if has_node_restarted {
                let record = desk.fleet.record().clone();
                desk = Desk::new(&[]);
                desk.handle(Event::Restored(record));
            }
            run_replicas_at(&mut desk, std::slice::from_ref(&ip));
            desk.pass(3000);
            desk.sockets.insert(name.clone(), ip.clone());
            desk.loses = loses;
            desk.pass(3000);
            let entry = desk.fleet.record().entry(&group).expect("it stays");
            let case = format!("{ip}, {has_node_restarted}, {loses:?}");
            assert_eq!(Vec::from_iter(entry.instances.keys()), [&master, &name], "{case}");
            assert_eq!(entry.instances[&name].aliases, [ip].into(), "{case}");
        }
    }
}

#[test]
fn a_master_with_two_addresses_keeps_the_one_that_clients_are_given() {
    for (master, other) in [(5, 2), (2, 5)] {
        let mut desk = Desk::new(&[(master, master_of(&[])), (other, master_of(&[]))]);
        desk.run_ids.insert(addr(other), addr(master).to_string());
        let spec = GroupSpec { name: None, master: addr(master), replicas: vec![addr(other)] };
        desk.ask(Request::Add(vec![spec]));
        desk.pass(3000);
        assert_eq!(desk.groups(), [(addr(master).to_string(), master, vec![master])]);
    }
}

/// Only the name would find the server after a restart at another address.
#[test]
fn a_replica_keeps_its_name_whether_that_or_its_address_answers_first() {
    for name in ["a", "b", "c", "d", "e", "f"].map(on_host) {
        let [master, ip] = ["10.0.0.1", "10.0.0.2"].map(on_host);
        let mut desk = Desk::new(&[]);
        run_replicas_at(&mut desk, std::slice::from_ref(&ip));
        desk.sockets.insert(name.clone(), ip);
        let spec = GroupSpec { name: None, master: master.clone(), replicas: vec![name.clone()] };
        desk.ask(Request::Add(vec![spec]));
        desk.pass(3000);
        let entry = desk.fleet.record().entry(&GroupName::from(&master)).expect("it stays");
        assert_eq!(Vec::from_iter(entry.instances.keys()), [&master, &name]);
    }
}

#[test]
fn named_replicas_keep_their_names_if_one_gets_the_address_of_the_other() {
    for order in [[0, 1], [1, 0]] {
        let (master, names) = (on_host("10.0.0.1"), ["b", "c"].map(on_host));
        let mut desk = Desk::new(&[]);
        let spec = GroupSpec { name: None, master: master.clone(), replicas: names.to_vec() };
        desk.ask(Request::Add(vec![spec]));
        for (life, hosts) in [[2, 3], [3, 4], [5, 3], [3, 5]].into_iter().enumerate() {
            let ips = hosts.map(|host| on_host(&format!("10.0.0.{host}")));
            run_replicas_at(&mut desk, &[]);
            desk.pass(3000);
            run_replicas_at(&mut desk, &ips);
            desk.run_ids.extend(ips.iter().map(|ip| (ip.clone(), format!("{ip} {life}"))));
            desk.pass(3000);
            // The connection to the wrong server may end, too.
            for addr in names.clone() {
                desk.handle(Event::Ended { addr });
            }
            desk.pass(3000);
            for at in order {
                desk.sockets.insert(names[at].clone(), ips[at].clone());
                desk.pass(3000);
            }
            let entry = desk.fleet.record().entry(&GroupName::from(&master)).expect("it stays");
            let instances = Vec::from_iter(entry.instances.keys());
            assert_eq!(instances, [&master, &names[0], &names[1]], "{order:?}, {ips:?}");
        }
    }
}

/// Both groups would point it at their masters in turn.
#[test]
fn a_replica_that_came_by_the_outdated_name_of_another_groups_master_is_not_taken_back() {
    let mut desk = Desk::new(&[]);
    desk.register_name("a", "10.0.0.1");
    desk.register_name("b", "10.0.0.2");
    let replica = on_host("10.0.0.3");
    desk.servers.insert(replica.clone(), replica_of_name("a"));
    for (feeding, other) in [("b", "a"), ("a", "b")] {
        desk.servers.insert(on_host(feeding), Role::Master { replicas: vec![replica.clone()] });
        desk.servers.insert(on_host(other), master_of(&[]));
        desk.histories.insert(replica.clone(), feeding);
        // It may be told to connect again, until the name is known to mean another master.
        desk.commanded = Some(Vec::new());
        desk.pass(9000);
    }
    desk.commanded = None;
    desk.pass(60_000);
    assert_eq!(desk.hosts(), ["10.0.0.3", "a 10.0.0.1", "b 10.0.0.2"], "it is in the first group");
}

#[test]
fn a_replica_whose_name_for_the_master_fails_gets_the_address_although_the_master_is_busy() {
    for (has_unsteady_memory, lists) in [(true, [&[3][..], &[3]]), (false, [&[3], &[]])] {
        let mut desk = Desk::new(&[(1, master_of(&[2, 3])), (3, replica_of(1))]);
        desk.has_unsteady_memory = has_unsteady_memory;
        desk.servers.insert(addr(2), replica_of_name("old"));
        desk.ask(Request::Add(specs(&[1])));
        desk.pass(3000);
        let link = Link::Down { since_secs: Some(0) };
        desk.servers.insert(addr(2), Role::Replica { master: on_host("old"), link });
        desk.commanded = Some(Vec::new());
        for listed in lists.iter().cycle().take(55) {
            desk.servers.insert(addr(1), master_of(listed));
            desk.pass(1000);
        }
        assert_eq!(desk.commanded, Some(vec![]));
        desk.pass(10_000);
        assert_eq!(desk.commanded.expect("it was set").first(), Some(&2), "{lists:?}");
    }
}
