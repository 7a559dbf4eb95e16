//! The group is registered by `a`, which leads to whichever server is the master.

use super::desk::*;
use super::hosts::*;

/// The number of the virtual address.
const VIRTUAL: u8 = 9;

impl Desk {
    fn point_virtual_address_at(&mut self, number: u8) {
        self.start("a", VIRTUAL, self.servers[&ip(number)].clone());
        self.run_ids.insert(ip(VIRTUAL), ip(number).to_string());
    }

    /// The first master dies. A node promotes the server with the second address, and restarts.
    fn after_failover(mut self) -> Self {
        let mut entry = self.entry().clone();
        entry.succeed(self.entry().instance_of(&ip(2)).expect("a replica"));
        let run_id = self.run_ids.get(&ip(2)).cloned().unwrap_or_else(|| ip(2).to_string());
        entry.master_run_id = Some(run_id.into());
        self.servers = [(ip(2), listing(&[]))].into();
        self.with_new_node(entry)
    }

    /// The same servers, and a node that knows only this entry.
    fn with_new_node(self, entry: GroupEntry) -> Self {
        let mut desk = Self::new(&[]);
        (desk.servers, desk.sockets, desk.may_follow) =
            (self.servers, self.sockets, self.may_follow);
        (desk.run_ids, desk.histories, desk.keys) = (self.run_ids, self.histories, self.keys);
        desk.commit(&group(), entry);
        desk
    }

    fn last_reason(&self) -> String {
        let group = self.fleet.record().group(&group()).expect("it is there");
        group.history.iter().max_by_key(|entry| &entry.id).expect("an entry").reason.clone()
    }
}

/// The replica follows its master by the host `followed`.
fn group_of_two(followed: &str, listed: &[&str], is_virtual: bool) -> Desk {
    let mut desk = Desk::new(&[]);
    desk.servers.extend([(ip(1), listing(&["10.0.0.2"])), (ip(2), replica_of_name(followed))]);
    desk.sockets.insert(on_host("a"), ip(1));
    if is_virtual {
        desk.point_virtual_address_at(1);
    }
    let replicas = listed.iter().map(|host| on_host(host)).collect();
    desk.ask(Request::Add(vec![GroupSpec { name: None, master: on_host("a"), replicas }]));
    desk.pass(3000);
    desk
}

#[test]
fn the_server_behind_a_virtual_address_stays_under_the_address_that_replicas_or_the_operator_gave()
{
    for (followed, listed) in [("10.0.0.1", None), ("a", Some("10.0.0.1"))] {
        let mut desk = group_of_two(followed, listed.as_slice(), true).after_failover();
        desk.point_virtual_address_at(2);
        desk.pass(3000);
        assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2"], "{followed}");
        assert!(desk.entry().instances[&ip(1)].was_master);
        assert_eq!(desk.entry().role_names, [on_host("a")].into());
    }
}

#[test]
fn the_history_says_when_the_server_behind_a_virtual_address_cannot_be_found() {
    let mut desk = group_of_two("a", &[], true).after_failover();
    desk.point_virtual_address_at(2);
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.2"]);
    assert!(desk.last_reason().contains("is no longer monitored"), "{}", desk.last_reason());
}

#[test]
fn a_master_stays_the_master_when_its_virtual_address_moves_to_a_replica() {
    let mut desk = group_of_two("10.0.0.1", &[], true);
    desk.point_virtual_address_at(2);
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(desk.entry().master, ip(1));
}

#[test]
fn an_old_master_that_is_listed_under_a_second_address_is_one_server() {
    let mut desk = group_of_two("only-replicas-resolve-this", &[], true).after_failover();
    desk.pass(3000);
    desk.servers.extend([(ip(1), replica_of_name("10.0.0.2")), (ip(2), listing(&["10.0.0.1"]))]);
    desk.point_virtual_address_at(1);
    desk.pass(3000);
    assert_eq!(Vec::from_iter(desk.entry().instances.keys()), [&ip(1), &ip(2)]);
}

/// The master would be told to follow an address that may move to itself.
#[test]
fn a_switchover_to_a_virtual_address_promotes_the_own_address_that_it_has_just_found() {
    let mut desk = group_of_two("only-replicas-resolve-this", &[], true).after_failover();
    desk.servers.insert(ip(1), replica_of_name("10.0.0.2"));
    desk.point_virtual_address_at(1);
    desk.pass(3000);
    desk.servers.insert(ip(2), listing(&["10.0.0.1"]));
    let (to, timeout) = (Some(on_host("a")), Duration::from_secs(2));
    let request = Request::Switchover { group: group(), to, timeout, dry_run: true, by: None };
    desk.handle(Event::Request { id: 1, request });
    desk.pass(100);
    let Some(Answer::Replaced(plan)) = desk.answers.pop() else { panic!("it was refused") };
    assert_eq!(plan.new_master, ip(1));
}

#[test]
fn the_old_master_stays_if_a_new_node_cannot_tell_a_moved_name_from_a_restart() {
    let mut desk = group_of_two("10.0.0.1", &["c"], false).after_failover();
    desk.sockets.insert(on_host("a"), ip(2));
    desk.pass(310_000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "a 10.0.0.2", "c"]);
}

/// The master's name leads to a new process at the address of an instance that was down, and both addresses are read.
fn start_under_masters_name(desk: &mut Desk, number: u8) {
    desk.start("a", number, listing(&[]));
    for addr in [on_host("a"), ip(number)] {
        desk.handle(Event::Ended { addr });
    }
    desk.pass(10);
}

/// The master may have restarted there, or the name may have been moved.
#[test]
fn the_masters_address_stays_if_its_name_comes_back_at_the_address_of_a_dead_replica() {
    let mut desk = group_of_two("10.0.0.1", &[], false);
    desk.stop(&[2]);
    desk.stop(&[1]);
    start_under_masters_name(&mut desk, 2);
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "a 10.0.0.2"]);
}

/// A server with `keys` keys has the address of the dead replica, and the name of the running master.
fn name_at_address_of_dead_replica(keys: u64) -> Desk {
    let mut desk = group_of_two("10.0.0.1", &[], false);
    desk.keys.extend([(ip(1), 1000), (ip(2), keys)]);
    desk.stop(&[2]);
    desk.histories.insert(ip(2), "other");
    desk.may_follow = Some(ip(1));
    desk.now = desk.now + Duration::from_millis(1);
    desk.start("a", 2, listing(&[]));
    desk
}

/// With about as many keys, the other server looks like the master after it has loaded an append-only file.
#[test]
fn a_master_stays_the_master_when_its_name_moves_to_the_address_of_a_dead_replica() {
    for (keys, repointed) in [(990, None), (0, Some(on_host("a")))] {
        let mut desk = name_at_address_of_dead_replica(keys);
        // The address answers first, as after a restart.
        for addr in [ip(2), on_host("a")] {
            desk.handle(Event::Ended { addr });
        }
        desk.pass(3000);
        assert_eq!(desk.hosts(), ["10.0.0.1", "a 10.0.0.2"]);
        assert_eq!((&desk.entry().master, desk.entry().epoch), (&ip(1), 0), "{keys}");
        assert_eq!(desk.repointed, BTreeSet::from_iter(repointed));
    }
}

#[test]
fn both_servers_stay_in_the_group_when_the_name_returns_from_the_address_of_a_dead_replica() {
    let mut desk = name_at_address_of_dead_replica(990);
    for addr in [ip(2), on_host("a")] {
        desk.handle(Event::Ended { addr });
    }
    desk.pass(3000);
    desk.sockets.insert(on_host("a"), ip(1));
    desk.pass(310_000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!((&desk.entry().master, desk.entry().epoch), (&ip(1), 0));
}

#[test]
fn a_restart_that_was_judged_without_the_masters_former_address_is_judged_again() {
    let mut desk = name_at_address_of_dead_replica(990);
    desk.handle(Event::Leadership(Leadership::None));
    for addr in [ip(2), on_host("a")] {
        desk.handle(Event::Ended { addr });
    }
    desk.pass(1000);
    desk.handle(Event::Leadership(Leadership::Leader(Token(2))));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "a 10.0.0.2"]);
    assert_eq!(desk.entry().master, ip(1));
}

#[test]
fn both_addresses_stay_if_the_masters_name_moves_away_for_a_moment_and_back() {
    let mut desk = group_of_two("10.0.0.1", &[], false);
    desk.stop(&[2]);
    desk.stop(&[1]);
    // The server is gone again before the move is committed.
    desk.holds_proposals = true;
    start_under_masters_name(&mut desk, 2);
    desk.stop(&[2]);
    desk.holds_proposals = false;
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "a 10.0.0.2"]);
    start_under_masters_name(&mut desk, 1);
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.2", "a 10.0.0.1"]);
}

#[test]
fn a_moved_name_that_answers_before_the_new_masters_own_does_not_take_its_address() {
    let mut desk = group_of_three().after_failover();
    desk.sockets.insert(on_host("a"), ip(2));
    desk.sockets.remove(&on_host("b"));
    desk.ask(Request::Pause { group: None, reason: None, until: None });
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
    desk.sockets.insert(on_host("b"), ip(2));
    desk.pass(310_000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
}

#[test]
fn a_master_stays_the_master_if_a_new_node_finds_its_name_at_a_named_replica() {
    let mut before = group_of_three();
    before.sockets.insert(on_host("a"), ip(2));
    before.may_follow = Some(ip(1));
    let entry = before.entry().clone();
    let mut desk = before.with_new_node(entry);
    desk.pass(310_000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
    assert_eq!(desk.entry().master, ip(1));
}

/// The replica's process is too new to have answered beside the master. Its link shows that the master still runs.
#[test]
fn a_master_stays_the_master_when_its_name_moves_to_a_replica_that_has_just_restarted() {
    for number in [2, 4] {
        let mut desk = group_of_three();
        desk.stop(&[2]);
        desk.start("b", number, replica_of_name("a"));
        desk.histories.insert(ip(number), "a");
        desk.sockets.insert(on_host("a"), ip(number));
        desk.may_follow = Some(ip(1));
        desk.pass(3000);
        assert_eq!(desk.hosts(), ["10.0.0.1", &format!("b 10.0.0.{number}"), "c 10.0.0.3"]);
        assert_eq!(desk.entry().master, ip(1));
    }
}

/// A group with data whose replica follows its master by the host `followed`, and an empty server under the master's name.
fn name_at_empty_server(followed: &str) -> Desk {
    let mut desk = group_of_two(followed, &[], false);
    desk.keys.extend([(ip(1), 1000), (ip(2), 1000), (ip(4), 0)]);
    desk.histories.insert(ip(4), "other");
    desk.start("a", 4, listing(&[]));
    desk.may_follow = Some(ip(1));
    desk
}

#[test]
fn a_master_stays_the_master_when_its_name_moves_to_an_empty_server() {
    for (followed, is_new_node) in
        [("a", false), ("a", true), ("10.0.0.1", false), ("10.0.0.1", true)]
    {
        let mut desk = name_at_empty_server(followed);
        if is_new_node {
            let entry = desk.entry().clone();
            desk = desk.with_new_node(entry);
        }
        desk.pass(3000);
        assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2"], "{followed} {is_new_node}");
        assert_eq!((&desk.entry().master, desk.entry().epoch), (&ip(1), 0));
        let history = &desk.fleet.record().group(&group()).expect("it is there").history;
        assert!(history.iter().any(|entry| entry.reason.contains("the master still runs")));
    }
}

/// The other server seems to have the data, so the master does not seem dead. It may be at the address of a replica.
#[test]
fn a_master_with_a_linked_replica_stays_the_master_when_its_name_moves_to_a_server_with_data() {
    let groups: [fn() -> Desk; 3] =
        [|| group_of_two("a", &[], false), group_of_three, || group_with_listed_names(&["b", "c"])];
    for (at, group) in groups.into_iter().enumerate() {
        for (number, is_new_node) in [(4, false), (4, true), (3, false), (3, true)] {
            let mut desk = group();
            desk.keys.extend([1, 2, 3, 4].map(|number| (ip(number), 1000)));
            desk.histories.insert(ip(number), "other");
            desk.start("a", number, listing(&[]));
            desk.may_follow = Some(ip(1));
            if is_new_node {
                let entry = desk.entry().clone();
                desk = desk.with_new_node(entry);
            }
            desk.pass(3000);
            let entry = desk.entry();
            assert_eq!((&entry.master, entry.epoch), (&ip(1), 0), "{at} {number} {is_new_node}");
        }
    }
}

#[test]
fn a_master_with_its_data_that_is_not_found_at_its_former_address_is_accepted() {
    let mut desk = name_at_empty_server("a");
    desk.keys.insert(ip(4), 1000);
    desk.servers.remove(&ip(1));
    desk.commanded = Some(Vec::new());
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.2", "a 10.0.0.4"]);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some(&*desk.run_ids[&ip(4)]));
}

#[test]
fn the_instance_that_has_the_masters_name_during_a_search_stays_in_the_group() {
    let mut desk = group_of_two("10.0.0.1", &[], false);
    desk.servers
        .extend([(ip(1), listing(&["10.0.0.2", "10.0.0.3"])), (ip(3), replica_of_name("a"))]);
    desk.pass(3000);
    desk.handle(Event::Leadership(Leadership::None));
    desk.servers.insert(ip(1), listing(&["10.0.0.2"]));
    desk.stop(&[3]);
    desk.histories.insert(ip(3), "other");
    desk.now = desk.now + Duration::from_millis(1);
    desk.start("a", 3, listing(&[]));
    for addr in [ip(3), on_host("a")] {
        desk.handle(Event::Ended { addr });
    }
    desk.pass(3000);
    desk.handle(Event::Leadership(Leadership::Leader(Token(2))));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    assert_eq!(desk.entry().master, ip(1));
}

/// No replica has a link, and the process under the master's name looks like the master after a restart as a replica.
#[test]
fn a_master_stays_the_master_when_its_name_moves_to_a_named_replica_that_was_down() {
    let mut desk = group_with_listed_names(&["b", "c"]);
    desk.may_follow = Some(ip(1));
    desk.stop(&[2, 3]);
    desk.handle(Event::Leadership(Leadership::None));
    desk.start(
        "c",
        3,
        Role::Replica { master: on_host("b"), link: Link::Down { since_secs: None } },
    );
    desk.sockets.insert(on_host("a"), ip(3));
    desk.pass(3000);
    desk.handle(Event::Leadership(Leadership::Leader(Token(2))));
    desk.pass(10_000);
    assert_eq!((&desk.entry().master, desk.entry().epoch), (&ip(1), 0));
}

/// The server `b` restarts as a master at the address of `a`, and is accepted while both names are outdated.
#[test]
fn the_masters_name_stays_if_it_was_outdated_and_led_to_another_member() {
    for (role, is_b_updated) in [(listing(&[]), true), (replica_of_name("c"), false)] {
        let mut desk = group_with_listed_names(&["b", "c"]);
        desk.commanded = Some(Vec::new());
        desk.servers.insert(ip(1), listing(&["10.0.0.3"]));
        desk.run_ids.insert(ip(1), "b again".to_owned());
        desk.stop(&[2]);
        desk.handle(Event::Leadership(Leadership::None));
        desk.histories.insert(ip(4), "other");
        desk.start("a", 4, role);
        if is_b_updated {
            desk.sockets.insert(on_host("b"), ip(1));
        }
        desk.pass(3000);
        desk.handle(Event::Leadership(Leadership::Leader(Token(2))));
        desk.pass(3000);
        assert!(desk.entry().instances.contains_key(&on_host("a")), "{is_b_updated}");
        let says = |words| desk.notices.iter().any(|notice| notice.sentence.contains(words));
        assert_eq!(says("former address 10.0.0.1:1 is monitored as b:1"), is_b_updated);
        assert!(!says("was not found"), "{is_b_updated}");
    }
}

#[test]
fn the_log_does_not_say_that_a_moved_name_leads_to_the_master() {
    let mut desk = name_at_empty_server("a");
    desk.pass(3000);
    let found = desk.notices.iter().find(|notice| matches!(notice.what, What::MasterFound { .. }));
    let sentence = &found.expect("its address was announced").sentence;
    assert_eq!(sentence, "the master is monitored as 10.0.0.1:1 from now on, instead of a:1");
}

/// The replica has not noticed that the host of its master is gone.
#[test]
fn a_master_that_is_not_found_at_its_former_address_has_restarted() {
    for (followed, is_reused) in
        [("a", false), ("a", true), ("10.0.0.1", false), ("10.0.0.1", true)]
    {
        let mut desk = name_at_empty_server(followed);
        desk.without_server = Probed::Unreachable("no route to host".to_owned());
        desk.servers.remove(&ip(1));
        if is_reused {
            desk.start("stranger", 1, listing(&[]));
        }
        desk.commanded = Some(Vec::new());
        desk.pass(1500);
        assert_eq!(desk.hosts(), ["10.0.0.2", "a 10.0.0.4"], "{followed} {is_reused}");
        assert_eq!(desk.entry().saga.as_ref().map(|saga| &saga.target), Some(&ip(2)));
    }
}

#[test]
fn the_former_address_is_announced_as_a_search_and_not_as_a_new_instance() {
    for is_found in [true, false] {
        let mut desk = name_at_empty_server("a");
        desk.notices.clear();
        if !is_found {
            desk.without_server = Probed::Unreachable("no route to host".to_owned());
            desk.servers.remove(&ip(1));
            desk.commanded = Some(Vec::new());
        }
        desk.pass(1500);
        let says = |words| desk.notices.iter().filter(|one| one.sentence.contains(words)).count();
        let joined = What::InstanceFound { addr: ip(1) };
        assert!(desk.notices.iter().all(|one| one.what != joined), "{:#?}", desk.notices);
        assert_eq!(says("whether the master still runs at 10.0.0.1:1"), 1);
        assert_eq!(says("it stays a second master"), usize::from(!is_found));
    }
}

#[test]
fn the_next_leader_finishes_the_search_for_the_master() {
    let mut desk = name_at_empty_server("a");
    desk.holds_proposals = true;
    desk.pass(1500);
    // The address of the new server is recorded first.
    while !desk.entry().instances.contains_key(&ip(1)) {
        let commit = desk.proposed.remove(0);
        desk.handle(commit);
    }
    let entry = desk.entry().clone();
    assert_eq!(entry.master, on_host("a"));
    let mut desk = desk.with_new_node(entry);
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(desk.entry().master, ip(1));
}

#[test]
fn a_master_keeps_its_name_if_only_the_leader_finds_another_server_under_it() {
    let mut desk = name_at_empty_server("a");
    desk.has_silent_peers = true;
    desk.handle(Event::Voters(["me", "second", "third"].map(NodeId::new).into()));
    desk.pass(3000);
    desk.sockets.insert(on_host("a"), ip(1));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.2", "a 10.0.0.1"]);
}

/// At its next connection it would copy the empty server.
#[test]
fn a_replica_that_follows_a_moved_name_is_pointed_at_the_master() {
    for (followed, is_repointed) in [("a", true), ("10.0.0.1", false)] {
        let mut desk = name_at_empty_server(followed);
        desk.pass(3000);
        assert_eq!(desk.repointed, BTreeSet::from_iter(is_repointed.then(|| ip(2))), "{followed}");
    }
}
