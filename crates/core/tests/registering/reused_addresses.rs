//! Containers keep their names and pass their addresses on. For a while a name still leads to its last address.

use super::desk::*;
use super::hosts::*;

#[test]
fn replicas_that_swap_their_addresses_stay_two_instances() {
    // Both orders, because the names determine which one answers first.
    for (first, second) in [("b", "c"), ("c", "b")] {
        let mut desk = Desk::new(&[]);
        desk.add_group("a", 1, &[(first, 2), (second, 3)]);
        for (one, other) in [(3, 2), (2, 3), (3, 2)] {
            desk.stop(&[2, 3]);
            desk.start(first, one, replica_of_name("a"));
            desk.pass(5000);
            desk.start(second, other, replica_of_name("a"));
            desk.pass(5000);
            let mut expected = [("a", 1), (first, one), (second, other)]
                .map(|(name, at)| format!("{name} 10.0.0.{at}"));
            expected.sort();
            assert_eq!(desk.hosts(), expected);
        }
    }
}

#[test]
fn names_that_both_led_to_the_wrong_replica_stay_two_instances() {
    let mut desk = group_of_three();
    desk.stop(&[2, 3]);
    for (name, number) in [("b", 2), ("c", 3)] {
        desk.start(name, number, replica_of_name("a"));
    }
    for (name, number) in [("b", 3), ("c", 2)] {
        desk.pass(30_000);
        desk.sockets.insert(on_host(name), ip(number));
    }
    desk.pass(5000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.3", "c 10.0.0.2"]);
}

#[test]
fn a_replica_keeps_its_name_although_that_led_to_the_restarted_master_for_a_while() {
    let mut desk = group_of_three();
    desk.stop(&[2]);
    desk.start("a", 2, listing(&["c"]));
    desk.histories.insert(ip(2), "a");
    desk.stop(&[1]);
    desk.start("b", 4, replica_of_name("a"));
    desk.histories.insert(ip(4), "a");
    desk.pass(5000);
    assert_eq!(desk.hosts(), ["a 10.0.0.2", "b 10.0.0.4", "c 10.0.0.3"]);
}

#[test]
fn a_master_whose_name_is_moved_to_a_named_replica_stays_the_master() {
    let mut desk = group_of_three();
    desk.sockets.insert(on_host("a"), ip(2));
    desk.may_follow = Some(ip(1));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
    assert_eq!(desk.entry().master, ip(1));
    assert!(desk.repointed.contains(&on_host("b")), "it would follow itself under that name");
}

#[test]
fn a_master_whose_name_is_moved_to_a_replica_that_has_just_restarted_stays_the_master() {
    let mut desk = group_of_three();
    desk.keys.extend([(ip(1), 1000), (ip(2), 0), (ip(3), 1000)]);
    desk.stop(&[2]);
    desk.start("b", 2, Role::Replica { master: ip(1), link: Link::Syncing });
    desk.histories.insert(ip(2), "invented at its start");
    desk.pass(30);
    desk.sockets.insert(on_host("a"), ip(2));
    desk.may_follow = Some(ip(1));
    desk.handle(Event::Ended { addr: on_host("a") });
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
    assert_eq!((&desk.entry().master, desk.entry().epoch), (&ip(1), 0));
}

/// Unlike a replica of the master, it does not show that the master still runs at its former address.
#[test]
fn a_master_that_restarts_at_a_new_address_as_a_replica_of_its_replica_keeps_its_name() {
    let mut desk = group_of_three();
    desk.servers.remove(&ip(1));
    desk.start("a", 4, replica_of_name("b"));
    desk.histories.insert(ip(4), "a");
    desk.commanded = Some(Vec::new());
    desk.handle(Event::Ended { addr: on_host("a") });
    desk.pass(100);
    assert_eq!(desk.hosts(), ["a 10.0.0.4", "b 10.0.0.2", "c 10.0.0.3"]);
}

#[test]
fn a_server_that_returns_with_a_new_address_and_a_second_name_stays_one_instance() {
    let mut desk = group_of_three();
    desk.stop(&[3]);
    desk.start("c", 4, replica_of_name("a"));
    desk.histories.insert(ip(4), "a");
    desk.pass(3000);
    desk.sockets.insert(on_host("c.example"), ip(4));
    desk.servers.insert(ip(1), listing(&["b", "c.example"]));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.2", "c.example 10.0.0.4 c"]);
}

#[test]
fn a_name_that_is_moved_to_another_named_instance_leaves_its_server_in_the_group() {
    // The master is certain at once, a replica when its own name can no longer be outdated.
    for (number, age_ms) in [(1, 0), (2, 300_000)] {
        let mut desk = group_of_three();
        desk.pass(age_ms);
        desk.servers.insert(ip(1), listing(&["b"]));
        desk.stop(&[3]);
        desk.sockets.insert(on_host("c"), ip(number));
        desk.pass(3000);
        assert_eq!(desk.hosts(), ["10.0.0.3", "a 10.0.0.1", "b 10.0.0.2"]);
    }
}

#[test]
fn a_server_that_restarts_at_the_address_of_the_dead_master_keeps_its_name() {
    let mut desk = group_of_three();
    desk.stop(&[1, 2, 3]);
    desk.start("a", 1, listing(&[]));
    desk.pass(70_000);
    // That process was `b`, under the outdated name of the master.
    desk.sockets.insert(on_host("b"), ip(1));
    desk.pass(3000);
    desk.start("a", 4, listing(&[]));
    desk.commanded = Some(Vec::new());
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.4", "b 10.0.0.1", "c 10.0.0.3"]);
}

#[test]
fn a_replica_that_restarts_at_the_address_of_a_dead_one_without_a_name_keeps_its_name() {
    let mut desk = Desk::new(&[]);
    desk.add_group("a", 1, &[("10.0.0.2", 2), ("c", 3)]);
    desk.pass(3000);
    desk.servers.insert(ip(1), listing(&[]));
    desk.stop(&[2, 3]);
    desk.start("c", 2, replica_of_name("a"));
    // The name answers first.
    desk.handle(Event::Ended { addr: on_host("c") });
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "c 10.0.0.2"]);
}

#[test]
fn an_old_master_stays_in_the_group_while_its_outdated_name_leads_to_the_restarted_master() {
    let mut desk = group_of_three();
    let mut entry = desk.entry().clone();
    entry.instances.get_mut(&on_host("c")).expect("it is there").was_master = true;
    desk.commit(&group(), entry);
    desk.stop(&[2, 3]);
    desk.stop(&[1]);
    desk.start("a", 3, listing(&[]));
    desk.commanded = Some(Vec::new());
    desk.pass(3000);
    let instances = Vec::from_iter(desk.entry().instances.keys().map(Addr::host));
    assert_eq!(instances, ["a", "b", "c"]);
}

#[test]
fn the_name_that_was_moved_leaves_the_group_and_not_the_one_whose_server_has_restarted() {
    for (moved, at, other, from) in [("b", 2, "c", 3), ("c", 3, "b", 2)] {
        let mut desk = group_of_three();
        desk.stop(&[from]);
        desk.start(other, 4, replica_of_name("a"));
        desk.histories.insert(ip(4), "a");
        desk.servers.insert(ip(1), listing(&[other]));
        desk.pass(310_000);
        desk.stop(&[at]);
        desk.sockets.insert(on_host(moved), ip(4));
        desk.pass(3000);
        assert_eq!(desk.hosts(), [ip(at).host(), "a 10.0.0.1", &format!("{other} 10.0.0.4")]);
    }
}

#[test]
fn a_name_follows_the_failover_of_a_node_that_started_after_the_master_died() {
    let before = group_of_three();
    let mut desk = Desk::new(&[]);
    (desk.servers, desk.sockets, desk.histories) =
        (before.servers, before.sockets, before.histories);
    desk.servers.retain(|addr, _| *addr == ip(2));
    desk.commanded = Some(Vec::new());
    desk.handle(Event::Restored(before.fleet.record().clone()));
    desk.pass(10);
    let mut entry =
        GroupEntry { master: on_host("b"), epoch: 1, saga: None, ..desk.entry().clone() };
    entry.master_run_id = Some(ip(2).to_string().into());
    entry.instances.get_mut(&on_host("a")).expect("the old master").was_master = true;
    desk.servers.insert(ip(2), listing(&[]));
    desk.commit(&group(), entry);
    desk.sockets.insert(on_host("a"), ip(2));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
}

/// `b` has restarted at a new address, and was promoted before its name led there.
fn promoted_under_its_address() -> Desk {
    let mut desk = group_with_listed_names(&["b"]);
    desk.stop(&[2]);
    desk.servers.extend([(ip(1), listing(&["10.0.0.3"])), (ip(3), replica_of_name("a"))]);
    desk.pass(3000);
    desk.stop(&[3]);
    desk.stop(&[1]);
    desk.servers.extend([(ip(3), listing(&["10.0.0.1"])), (ip(1), replica_of_name("10.0.0.3"))]);
    let master_run_id = Some(ip(3).to_string().into());
    desk.commit(
        &group(),
        GroupEntry { master: ip(3), master_run_id, epoch: 1, ..desk.entry().clone() },
    );
    desk.sockets.insert(on_host("b"), ip(3));
    desk
}

#[test]
fn a_master_that_dies_before_it_has_its_name_back_leaves_no_address_behind() {
    let mut desk = promoted_under_its_address();
    desk.pass(3000);
    desk.stop(&[1]);
    desk.stop(&[3]);
    desk.servers.insert(ip(1), listing(&[]));
    let master_run_id = Some(desk.run_ids[&ip(1)].as_str().into());
    desk.commit(
        &group(),
        GroupEntry { master: on_host("a"), master_run_id, epoch: 2, ..desk.entry().clone() },
    );
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.3"]);
}

#[test]
fn a_replica_that_was_promoted_under_its_new_address_gets_its_name_back_when_all_can_resolve_it() {
    let mut desk = promoted_under_its_address();
    for (ms, master) in [(60_000, ip(3)), (240_000, on_host("b"))] {
        desk.pass(ms);
        let view = desk.fleet.view(desk.now, &group()).expect("it is there");
        assert_eq!(
            (view.master, view.diagnosis.name),
            (master, "Healthy"),
            "{}",
            view.diagnosis.reason
        );
    }
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.3"]);
}

#[test]
fn a_listed_name_stays_after_its_address_went_to_the_master_and_the_node_restarted() {
    let mut before = group_with_listed_names(&["b"]);
    before.stop(&[1, 2]);
    before.sockets.remove(&on_host("b"));
    before.start("a", 2, listing(&[]));
    before.pass(70_000);
    assert_eq!(before.hosts(), ["a 10.0.0.2", "b"]);
    let mut desk = Desk::new(&[]);
    (desk.servers, desk.run_ids) = (before.servers, before.run_ids);
    desk.sockets.extend(["a", "b"].map(|name| (on_host(name), ip(2))));
    desk.handle(Event::Restored(before.fleet.record().clone()));
    desk.pass(3000);
    assert_eq!(desk.hosts(), ["a 10.0.0.2", "b"]);
}

#[test]
fn groups_whose_servers_swap_addresses_give_up_the_old_ones() {
    let mut desk = Desk::new(&[]);
    desk.add_group("a", 1, &[("b", 2)]);
    desk.add_group("x", 3, &[("y", 4)]);
    desk.stop(&[2, 4]);
    desk.start("b", 4, replica_of_name("a"));
    desk.start("y", 2, replica_of_name("x"));
    desk.histories.extend([(ip(4), "a"), (ip(2), "x")]);
    desk.pass(5000);
    assert_eq!(desk.hosts(), ["a 10.0.0.1", "b 10.0.0.4", "x 10.0.0.3", "y 10.0.0.2"]);
}

#[test]
fn a_new_group_at_the_last_address_of_a_dead_replica_is_no_duplicate() {
    let mut desk = group_of_three();
    desk.stop(&[3]);
    desk.add_group("x", 3, &[]);
    assert_eq!(desk.groups().len(), 2);
}

/// Only a name can be outdated. Two groups would both act on this server.
#[test]
fn a_name_for_the_ip_address_of_an_instance_is_a_duplicate_whatever_data_are_there() {
    let mut desk = Desk::new(&[]);
    desk.add_group("a", 1, &[("10.0.0.2", 2)]);
    desk.stop(&[2]);
    desk.commanded = Some(Vec::new());
    desk.add_group("x", 2, &[]);
    assert_eq!(desk.groups().len(), 1);
}

#[test]
fn a_master_that_loaded_the_dump_of_another_group_is_not_taken_for_the_old_master() {
    let mut desk = group_of_three();
    desk.add_group("x", 4, &[]);
    let mut entry = desk.entry().clone();
    entry.instances.get_mut(&on_host("c")).expect("it is there").was_master = true;
    desk.commit(&group(), entry);
    desk.stop(&[3, 4]);
    // Its own name does not lead to it yet.
    desk.start("c", 3, listing(&[]));
    desk.histories.insert(ip(3), "new");
    desk.loaded.insert(ip(3), "x");
    desk.pass(30_000);
    assert!(desk.why().contains("has the data of the group x:1"), "{}", desk.why());
}

/// The name of the master leads to a master with a dump of another group, and the replicas have copied that.
fn copied_from_another_group() -> Desk {
    let mut desk = group_of_three();
    desk.add_group("x", 4, &[]);
    desk.start("a", 1, listing(&["b", "c"]));
    desk.histories.extend([1, 2, 3].map(|number| (ip(number), "new")));
    desk.loaded.insert(ip(1), "x");
    for name in ["a", "b", "c"] {
        desk.handle(Event::Ended { addr: on_host(name) });
    }
    desk.pass(30_000);
    desk
}

#[test]
fn the_master_is_not_replaced_by_replicas_that_copied_from_its_outdated_address() {
    let mut desk = copied_from_another_group();
    assert!(desk.why().contains("has the data of the group x:1"), "{}", desk.why());
    desk.commanded = Some(Vec::new());
    desk.start("a", 5, listing(&[]));
    desk.histories.insert(ip(5), "restarted");
    desk.loaded.insert(ip(5), "a");
    desk.pass(30_000);
    assert_eq!((desk.entry().epoch, &*desk.entry().lineage[0].0), (0, "restarted"));
}

#[test]
fn a_dump_of_another_group_is_accepted_when_the_name_can_no_longer_be_outdated() {
    let mut desk = copied_from_another_group();
    desk.pass(300_000);
    assert_eq!((&*desk.why(), &*desk.entry().lineage[0].0), ("", "new"));
}

#[test]
fn a_replica_that_reaches_a_stranger_by_the_masters_name_is_relinked_and_never_promoted() {
    for history in ["x", "not monitored"] {
        let mut desk = Desk::new(&[]);
        desk.add_group("a", 1, &[("b", 2)]);
        desk.add_group("x", 4, &[]);
        desk.commanded = Some(Vec::new());
        desk.servers.insert(ip(1), listing(&[]));
        desk.histories.insert(ip(2), history);
        desk.pass(8000);
        let view = desk.fleet.view(desk.now, &group()).expect("it is there");
        assert_eq!(view.diagnosis.name, "ReplicaOfWrongMaster");
        assert_eq!(desk.commanded.take(), Some(vec![1]));
        desk.stop(&[1]);
        desk.pass(60_000);
        assert_eq!((desk.entry().epoch, desk.entry().lineage.len()), (0, 1));
    }
}

/// The only replica has just copied a server that is as large as its master. The node has not read that yet.
fn copied_from_unmonitored() -> Desk {
    let mut desk = Desk::new(&[]);
    desk.keys.extend([(ip(1), 1000), (ip(2), 1000)]);
    desk.add_group("a", 1, &[("b", 2)]);
    desk.commanded = Some(Vec::new());
    desk.histories.insert(ip(2), "not monitored");
    desk
}

#[test]
fn a_copy_of_a_stranger_is_not_promoted_after_its_link_was_cut() {
    let mut desk = copied_from_unmonitored();
    desk.servers.insert(ip(1), listing(&[]));
    desk.pass(8000);
    let link = Link::Down { since_secs: Some(0) };
    desk.servers.insert(ip(2), Role::Replica { master: on_host("a"), link });
    desk.stop(&[1]);
    desk.pass(60_000);
    assert_eq!((desk.entry().epoch, desk.entry().lineage.len()), (0, 1));
    assert!(desk.why().contains("another replication history"), "{}", desk.why());
}

#[test]
fn a_restarted_master_is_not_compared_with_a_copy_of_a_larger_group() {
    let mut desk = Desk::new(&[]);
    desk.keys.extend([(ip(1), 10), (ip(2), 10), (ip(4), 100_000)]);
    desk.add_group("a", 1, &[("b", 2)]);
    desk.add_group("x", 4, &[]);
    desk.commanded = Some(Vec::new());
    desk.start("a", 1, listing(&[]));
    desk.histories.extend([(ip(1), "restarted"), (ip(2), "x")]);
    desk.loaded.insert(ip(1), "a");
    desk.keys.insert(ip(2), 100_000);
    desk.pass(8000);
    assert_eq!(&*desk.entry().lineage[0].0, "restarted", "{}", desk.why());
    assert_eq!((desk.entry().epoch, desk.commanded), (0, Some(vec![1])));
}

#[test]
fn a_copy_with_a_live_link_does_not_come_from_a_master_that_refuses_connections() {
    let mut desk = copied_from_unmonitored();
    desk.stop(&[1]);
    desk.pass(60_000);
    assert_eq!((desk.entry().epoch, desk.entry().lineage.len()), (0, 1));

    // The master may have restarted unseen, and its name may have been outdated for this node.
    let link = Link::Down { since_secs: Some(0) };
    desk.servers.insert(ip(2), Role::Replica { master: on_host("a"), link });
    desk.pass(3000);
    assert_eq!(desk.entry().epoch, 1, "{}", desk.why());
}

#[test]
fn a_master_that_returns_with_its_dump_is_not_replaced_by_what_was_copied_in_its_absence() {
    for absence in [Probed::Refused, Probed::Unreachable("no route to host".into())] {
        let mut desk = copied_from_unmonitored();
        desk.without_server = absence;
        desk.stop(&[1]);
        desk.pass(20_000);
        desk.start("a", 5, listing(&[]));
        desk.histories.insert(ip(5), "restarted");
        desk.loaded.insert(ip(5), "a");
        desk.keys.insert(ip(5), 1000);
        desk.pass(8000);
        let lineage = Vec::from_iter(desk.entry().lineage.iter().map(|id| &*id.0));
        assert_eq!((desk.entry().epoch, lineage), (0, vec!["restarted", "a"]));
    }
}
