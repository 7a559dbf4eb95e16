//! Groups that take their IP addresses from one pool, or that were registered for the same master.

use super::desk::*;
use super::hosts::ip;

const FLAVORS: [Flavor; 2] = [Flavor::Redis, Flavor::Ledisdb];

fn name(text: &str) -> GroupName {
    GroupName::new(text).expect("a name")
}

fn spec(group: &str, master: u8, replicas: &[u8]) -> GroupSpec {
    let replicas = replicas.iter().copied().map(ip).collect();
    GroupSpec { name: GroupName::new(group).ok(), master: ip(master), replicas }
}

fn following(master: u8) -> Role {
    replica_of_name(ip(master).host())
}

impl Desk {
    fn list(&mut self, master: u8, replicas: &[u8]) {
        let replicas = replicas.iter().copied().map(ip).collect();
        self.servers.insert(ip(master), Role::Master { replicas });
    }

    /// Replaces the server at an address with a new replica of the group `b`.
    fn reuse_for_b(&mut self, number: u8) {
        self.start("new", number, following(5));
        self.histories.insert(ip(number), "b");
        self.list(5, &[number]);
        self.handle(Event::Ended { addr: ip(number) });
    }

    fn groups_with(&self, number: u8) -> Vec<&str> {
        let entries = self.fleet.record().entries();
        entries
            .filter(|(_, entry)| entry.instances.contains_key(&ip(number)))
            .map(|(name, _)| name.as_str())
            .collect()
    }

    fn assert_says(&self, group: &str, diagnosis: &str, words: &str) {
        let found = self.fleet.view(self.now, &name(group)).expect("it is there").diagnosis;
        let said = format!("{} {:?}", found.reason, found.not_acting_because);
        assert!(found.name == diagnosis && said.contains(words), "{:?}: {found:?}", self.flavor);
    }
}

/// The master 1 has the replicas 2 and 3. It also answers at the address 9. The master 5 has no replica.
fn servers(flavor: Flavor) -> Desk {
    let mut desk = Desk::new(&[]);
    desk.flavor = flavor;
    desk.list(1, &[2, 3]);
    desk.list(9, &[2, 3]);
    desk.run_ids.insert(ip(9), ip(1).to_string());
    desk.servers.extend([2, 3].map(|number| (ip(number), following(1))));
    desk.list(5, &[]);
    desk.histories.insert(ip(5), "b");
    desk
}

/// The configuration of `a` lists the replica 3.
fn a_and_b(flavor: Flavor) -> Desk {
    let mut desk = servers(flavor);
    desk.ask(Request::Add(vec![spec("a", 1, &[3]), spec("b", 5, &[])]));
    desk.pass(3000);
    desk
}

#[test]
fn a_replica_at_an_old_address_of_another_group_can_replace_its_master() {
    for flavor in FLAVORS {
        let mut desk = a_and_b(flavor);
        desk.stop(&[2]);
        // The master of `a` still lists it, as after the loss of a host.
        desk.reuse_for_b(2);
        desk.loses = Some("was forgotten");
        desk.pass(5000);
        assert_eq!((desk.groups_with(2), desk.loses), (vec!["b"], None), "{flavor:?}");
        let settled = desk.fleet.record().clone();
        desk.pass(60_000);
        assert_eq!(*desk.fleet.record(), settled);
        desk.assert_says("a", "Healthy", "1 of its replicas");

        desk.commanded = Some(Vec::new());
        desk.servers.insert(
            ip(2),
            Role::Replica { master: ip(5), link: Link::Down { since_secs: Some(0) } },
        );
        desk.stop(&[5]);
        assert_eq!(desk.fleet.record().entry(&name("b")).map(|entry| entry.epoch), Some(1));
    }
}

#[test]
fn a_group_survives_its_old_configuration_and_keeps_the_address_that_is_its_name() {
    for (group, owner) in [("a", "b"), ("10.0.0.2:1", "10.0.0.2:1")] {
        let mut desk = servers(Flavor::Redis);
        let configured = Request::Replace(vec![spec(group, 2, &[]), spec("b", 5, &[])]);
        desk.ask(configured.clone());
        desk.pass(3000);
        desk.reuse_for_b(2);
        desk.pass(5000);
        assert_eq!(desk.groups_with(2), [owner]);
        assert_eq!(desk.ask(configured), Answer::Done);
        assert_eq!(desk.groups_with(1), [group]);
    }
}

#[test]
fn a_replica_that_refuses_the_login_belongs_to_the_only_master_that_lists_it() {
    let mut desk = a_and_b(Flavor::Redis);
    desk.logins.insert(ip(2), "b");
    desk.reuse_for_b(2);
    desk.pass(5000);
    assert_eq!(desk.groups_with(2), ["a"]);
    desk.list(1, &[3]);
    desk.pass(5000);
    desk.assert_says("b", "Healthy", "1 of its replicas");
}

#[test]
fn the_list_of_another_master_alone_takes_no_address() {
    for flavor in FLAVORS {
        let mut desk = a_and_b(flavor);
        desk.list(5, &[2]);
        desk.pass(5000);
        desk.list(1, &[3]);
        desk.stop(&[2]);
        desk.pass(60_000);
        assert_eq!(desk.groups_with(2), ["a"], "{flavor:?}");
    }
}

#[test]
fn a_configured_address_stays_and_both_groups_say_what_is_wrong() {
    for flavor in FLAVORS {
        let mut desk = a_and_b(flavor);
        desk.stop(&[3]);
        desk.reuse_for_b(3);
        desk.pass(60_000);
        desk.assert_says("a", "ReplicaOfWrongMaster", "of the group b");
        desk.assert_says("b", "NoReplicas", "belongs to the group a");
        // The desk fails if the stranger is promoted.
        desk.stop(&[1, 2]);
        desk.pass(60_000);
    }
}

#[test]
fn a_replica_that_was_pointed_at_another_group_by_hand_is_brought_back() {
    for flavor in FLAVORS {
        let mut desk = a_and_b(flavor);
        desk.servers.insert(ip(2), following(5));
        desk.histories.insert(ip(2), "b");
        desk.list(5, &[2]);
        desk.commanded = Some(Vec::new());
        desk.pass(13_000);
        assert_eq!(desk.groups_with(2), ["a"], "{flavor:?}");
        desk.assert_says("a", "ReplicaOfWrongMaster", "follows 10.0.0.5:1");
        assert_ne!(desk.commanded, Some(Vec::new()), "{flavor:?}: the repair begins");
    }
}

#[test]
fn a_replica_of_another_group_at_the_address_of_the_master_is_not_made_a_master() {
    let mut desk = a_and_b(Flavor::Ledisdb);
    desk.reuse_for_b(1);
    desk.pass(60_000);
    desk.assert_says("a", "MasterBecameReplica", "a server of the group b");
}

#[test]
fn neither_an_outdated_list_nor_a_dump_vouches_for_a_stranger_that_waits_for_its_first_copy() {
    for history in ["its own", "h"] {
        let mut desk = a_and_b(Flavor::Redis);
        desk.stop(&[2]);
        desk.start(
            "new",
            2,
            Role::Replica { master: ip(7), link: Link::Down { since_secs: None } },
        );
        desk.histories.insert(ip(2), history);
        desk.pass(5000);
        desk.servers.insert(ip(2), following(7));
        desk.histories.insert(ip(2), "not monitored");
        desk.pass(60_000);
        desk.assert_says("a", "ReplicaOfWrongMaster", "may be a different server");
    }
}

#[test]
fn an_address_that_two_groups_recorded_at_once_ends_in_the_right_one() {
    for (master, group, history) in [(1, "a", "h"), (5, "b", "b")] {
        let mut desk = a_and_b(Flavor::Redis);
        desk.servers.insert(ip(4), following(master));
        desk.histories.insert(ip(4), history);
        desk.list(1, &[2, 3, 4]);
        desk.list(5, &[4]);
        desk.holds_proposals = true;
        desk.pass(1500);
        assert_eq!(desk.proposed.len(), 2);
        desk.holds_proposals = false;
        desk.pass(10_000);
        assert_eq!(desk.groups_with(4), [group]);
    }
}

#[test]
fn a_master_that_is_registered_by_two_ip_addresses_gets_one_group() {
    for flavor in FLAVORS {
        for (first, second, stays) in
            [("z", "a", "z"), ("z", "", "z"), ("", "a", "a"), ("", "", "10.0.0.1:1")]
        {
            for is_concurrent in [false, true] {
                let mut desk = servers(flavor);
                let both = [spec(first, 1, &[2]), spec(second, 9, &[3])];
                for specs in both.chunks(if is_concurrent { 2 } else { 1 }) {
                    desk.ask(Request::Add(specs.to_vec()));
                    desk.pass(5000);
                }
                let names = Vec::from_iter(desk.groups().into_iter().map(|(name, ..)| name));
                assert_eq!(names, [stays], "{flavor:?} {first:?} {second:?} {is_concurrent}");
                desk.assert_says(stays, "Healthy", "2 of its replicas");
            }
        }
    }
}

#[test]
fn recorded_groups_with_one_master_say_so_until_one_is_removed() {
    for flavor in FLAVORS {
        for master in [1, 9] {
            let mut desk = a_and_b(flavor);
            desk.commit(&name("c"), GroupEntry { confirmed: true, ..GroupEntry::new(ip(master)) });
            desk.pass(5000);
            desk.assert_says("a", "MasterMisconfigured", "also belongs to the group c");
            desk.assert_says("c", "MasterMisconfigured", "also belongs to the group a");
            desk.ask(Request::Remove(vec!["c".to_owned()]));
            desk.pass(5000);
            desk.assert_says("a", "Healthy", "2 of its replicas");
        }
    }
}

#[test]
fn no_group_is_removed_because_the_name_of_its_master_leads_to_another_one() {
    for flavor in FLAVORS {
        for (outdated, number, replicas) in [("a", 5, 1), ("x", 1, 1), ("a", 5, 0)] {
            let mut desk = Desk::new(&[]);
            desk.flavor = flavor;
            desk.add_group("a", 1, &[("b", 2)][..replicas]);
            desk.add_group("x", 5, &[("y", 6)][..replicas]);
            desk.commanded = Some(Vec::new());
            desk.sockets.insert(on_host(outdated), ip(number));
            desk.pass(5000);
            assert_eq!(desk.groups().len(), 2, "{flavor:?} {outdated} {replicas}");
        }
    }
}

/// The group `a` lists, by its name, the replica 6 of the group `b`.
fn a_lists_a_replica_of_b(is_master_dead: bool) -> Desk {
    let mut desk = servers(Flavor::Redis);
    desk.reuse_for_b(6);
    desk.ask(Request::Add(vec![spec("b", 5, &[])]));
    desk.pass(3000);
    if is_master_dead {
        desk.servers.remove(&ip(1));
    }
    desk.ask(Request::Add(vec![GroupSpec { replicas: vec![on_host("new")], ..spec("a", 1, &[]) }]));
    desk.pass(3000);
    desk
}

#[test]
fn a_new_group_stays_if_only_a_listed_replica_belongs_to_another_one() {
    for is_master_dead in [false, true] {
        assert_eq!(a_lists_a_replica_of_b(is_master_dead).groups_with(1), ["a"]);
    }
}

#[test]
fn a_forced_failover_to_a_server_of_another_group_is_refused() {
    let mut without_histories = servers(Flavor::Ledisdb);
    without_histories.sockets.insert(on_host("new"), ip(5));
    let a = GroupSpec { replicas: vec![on_host("new")], ..spec("a", 1, &[]) };
    without_histories.ask(Request::Add(vec![a, spec("b", 5, &[])]));
    without_histories.pass(3000);
    for mut desk in [a_lists_a_replica_of_b(false), without_histories] {
        let (group, to) = (name("a"), Some(on_host("new")));
        let request = Request::Failover { group, to, force: true, dry_run: false, by: None };
        desk.handle(Event::Request { id: 2, request });
        desk.pass(2000);
        let answer = format!("{:?}", desk.answers);
        assert!(answer.contains("new:1 is a server of the group b"), "{answer}");
    }
}
