//! Which server answers at an address of the group, and what is done to it.

use super::desk::*;

#[test]
fn a_command_decided_for_one_process_is_not_applied_to_its_replacement() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.pass(2_000);
    desk.commands.clear();
    desk.server(1).replaced_when_told = true;
    desk.start(1);
    let ends: Vec<Outcome> =
        desk.of_kind(Kind::Demotion).iter().map(|demotion| demotion.outcome).collect();
    assert_eq!(ends, [Outcome::Failed, Outcome::Done], "it is looked at again first");
    assert_eq!(desk.commands.len(), 1);
    assert_eq!(desk.servers[&1].follows, Some(desk.master()));
}

/// The second instance is dead, and another server has its address.
fn given_to_another(change: impl FnOnce(&mut Server)) -> Desk {
    let mut desk = Desk::new();
    desk.kill(2);
    desk.pass(2_000);
    let other = desk.server(2);
    other.life += 1;
    other.history = "of others".to_owned();
    other.second = None;
    other.keys = 5_000;
    change(other);
    desk.start(2);
    desk
}

#[test]
fn another_server_at_the_address_of_a_dead_replica_is_not_wiped() {
    let of_others = |server: &mut Server| server.follows = Some(99);
    let alone = |server: &mut Server| server.follows = None;
    let clone = |server: &mut Server| {
        server.follows = None;
        server.second = Some("h0".to_owned());
        server.second_offset = Some(server.offset);
        server.offset += 200;
    };
    for change in [of_others as fn(&mut Server), alone, clone] {
        let mut desk = given_to_another(change);
        desk.servers
            .insert(99, Server { history: "of others".to_owned(), ..desk.servers[&2].clone() });
        desk.server(99).follows = None;
        desk.pass(60_000);
        assert_eq!(told(&desk), [0; 0], "{}", why(&desk));
        assert!(why(&desk).contains("orget it"), "{}", why(&desk));
        desk.kill(1);
        desk.pass(20_000);
        assert_eq!((desk.master(), told(&desk)), (3, vec![3]), "nor by a failover");
        assert_eq!(desk.servers[&2].keys, 5_000);
        desk.start(1);
        desk.pass(20_000);
        assert_eq!(desk.servers[&1].follows, Some(3), "the old master is brought back");
    }
}

#[test]
fn another_server_is_not_wiped_for_following_an_address_that_was_only_listed() {
    let mut desk = given_to_another(|server| (server.follows, server.keys) = (Some(99), 50));
    desk.servers.insert(99, Server { follows: None, ..desk.servers[&2].clone() });
    desk.commit(|entry| entry.instances.entry(addr(99)).or_default().listed = true);
    desk.pass(60_000);
    assert_eq!((told(&desk), desk.servers[&2].keys), (vec![], 50), "{}", why(&desk));
}

#[test]
fn only_a_server_with_the_groups_history_is_said_to_have_writes_to_keep() {
    let stranger = given_to_another(|server| server.follows = None);
    assert!(
        why(&stranger).contains("5000 keys that this group may not have"),
        "{}",
        why(&stranger)
    );
    let promoted = given_to_another(|server| {
        server.follows = None;
        server.second = Some("h0".to_owned());
        server.second_offset = Some(server.offset);
        server.offset += 200;
    });
    assert!(why(&promoted).contains("keep them with a forced failover"), "{}", why(&promoted));
}

#[test]
fn the_keys_of_another_server_do_not_make_a_restarted_master_an_emptied_one() {
    let mut desk = given_to_another(|server| server.follows = None);
    let master = desk.server(1);
    master.life += 1;
    master.history = "restarted".to_owned();
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3_000);
    assert_eq!(desk.entry().master_run_id.as_deref(), Some("1-1"), "{}", why(&desk));
    assert_eq!((desk.master(), told(&desk)), (1, vec![]));
}

#[test]
fn an_empty_server_at_the_address_of_a_dead_replica_takes_its_place() {
    let desk = given_to_another(|server| {
        server.follows = None;
        server.keys = 0;
    });
    assert_eq!(desk.servers[&2].follows, Some(1));
}

#[test]
fn a_replica_that_comes_back_as_a_master_without_a_write_of_its_own_is_brought_back() {
    let desk = given_to_another(|server| {
        server.follows = None;
        server.history = "new".to_owned();
        server.second = Some("h0".to_owned());
        server.second_offset = Some(server.offset);
        server.keys = 10;
    });
    assert_eq!(desk.servers[&2].follows, Some(1), "{}", why(&desk));
}

#[test]
fn a_replica_promoted_by_hand_while_the_master_was_dead_keeps_its_writes() {
    let mut desk = Desk::new();
    // The replicas die first. Server 2 restarts with an unknown history, so the program does not promote it.
    desk.kill(3);
    desk.kill(2);
    desk.kill(1);
    desk.server(2).life += 1;
    desk.server(2).history = "from its log".to_owned();
    desk.server(2).broken_secs = None;
    desk.start(2);
    desk.promote_by_hand(2);
    desk.server(2).keys = 11;
    desk.pass(60_000);
    assert_eq!(desk.master(), 1);
    desk.commands.clear();
    desk.start(1);
    desk.pass(60_000);
    assert_eq!((told(&desk), desk.servers[&2].keys), (vec![], 11));
    assert!(why(&desk).contains("forced failover"), "{}", why(&desk));
}

#[test]
fn a_master_at_the_address_of_a_server_that_saved_its_replica_role_is_left_alone() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.start(1);
    assert_eq!((desk.master(), desk.servers[&1].follows), (2, Some(2)));
    assert!(desk.entry().instances[&addr(1)].role_written);
    desk.kill(1);
    desk.commands.clear();
    let other = desk.server(1);
    other.life += 1;
    other.history = "of others".to_owned();
    other.follows = None;
    other.keys = 5_000;
    desk.start(1);
    desk.pass(20_000);
    assert_eq!(told(&desk), [0; 0], "{}", why(&desk));
    assert!(why(&desk).contains("its configuration file is replaced"), "{}", why(&desk));
}

/// 127.0.0.1 is a different server on each host.
#[test]
fn a_leader_that_finds_another_server_at_the_address_of_the_master_promotes_no_replica() {
    let mut desk = Desk::new();
    // At that address, this node finds a replica of the recorded master.
    desk.servers.insert(99, desk.servers[&1].clone());
    desk.server(1).life += 1;
    desk.server(1).follows = Some(99);
    desk.restart();
    desk.pass(60_000);
    assert_eq!((told(&desk), desk.master()), (vec![], 1));
    assert!(why(&desk).contains("another server"), "{}", why(&desk));
}

#[test]
fn the_recorded_process_is_recognised_as_the_replica_of_an_unknown_server() {
    let mut desk = Desk::new();
    desk.servers.insert(99, desk.servers[&1].clone());
    desk.server(1).follows = Some(99);
    desk.pass(3_000);
    assert!(why(&desk).contains("was made a replica of 127.0.0.1:99 by hand"), "{}", why(&desk));
}

/// One server is known by a host name.
fn with_a_name(port: u16) -> (Desk, Addr) {
    let mut desk = Desk::new();
    let db = give_name(&mut desk, "db", port);
    (desk, db)
}

fn give_name(desk: &mut Desk, host: &str, port: u16) -> Addr {
    let db = Addr::new(host, port).expect("an address");
    desk.names.insert(db.clone(), port);
    desk.commit(|entry| {
        let known = entry.instances.remove(&addr(port)).expect("it is an instance");
        entry.instances.insert(db.clone(), known);
        if entry.master == addr(port) {
            entry.master = db.clone();
        }
    });
    desk.pass(5_000);
    assert!(desk.entry().instances[&db].aliases.contains(&addr(port)));
    db
}

/// The server would refuse that, and the failover would report a replica that could not be repointed.
#[test]
fn the_new_master_is_not_told_to_follow_itself_under_an_outdated_name() {
    let mut desk = Desk::new();
    let [_, outdated] = [("a", 2), ("b", 3)].map(|(host, port)| give_name(&mut desk, host, port));
    for port in [2, 3] {
        desk.kill(port);
    }
    desk.names.insert(outdated.clone(), 2);
    desk.server(2).life += 1;
    desk.start(2);
    assert!(desk.entry().instances.contains_key(&outdated), "the two names stay apart");
    desk.told.clear();
    desk.kill(1);
    desk.pass(2_000);
    assert_eq!((desk.master(), told(&desk)), (2, vec![2]), "{:?}", desk.commands);
    let wrong = What::Diagnosed { name: "ReplicaOfWrongMaster".to_owned(), healthy: false };
    assert!(!desk.told.contains(&wrong), "the last reading under that name is outdated");
}

#[test]
fn the_old_master_is_remembered_when_its_host_name_moves_to_the_new_master() {
    let (mut desk, db) = with_a_name(1);
    // Three failovers in a row. Each time, the name moves to the new master and the old master returns.
    for _ in 0..3 {
        desk.pass(120_000);
        let old = desk.master();
        desk.kill(old);
        assert_ne!(desk.master(), old);
        desk.names.insert(db.clone(), desk.master());
        desk.pass(2_000);
        desk.server(old).follows = None;
        desk.start(old);
        desk.pass(5_000);
        assert_eq!(desk.servers[&old].follows, Some(desk.master()), "{}", why(&desk));
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        assert_eq!(desk.entry().instances.len(), 3);
    }
    let spec = GroupSpec { name: None, master: db, replicas: Vec::new() };
    assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done, "it is still the group's");
    assert_eq!(desk.fleet.record().len(), 1);
}

#[test]
fn a_living_master_stays_the_master_when_its_host_name_moves_to_a_replica() {
    for (was_interrupted, closes) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut desk, db) = with_a_name(1);
        if was_interrupted {
            desk.handle(Event::Ended { addr: db.clone() });
            desk.pass(3000);
        }
        for port in [2, 3, 1, 2] {
            desk.names.insert(db.clone(), port);
            if closes {
                desk.handle(Event::Ended { addr: db.clone() });
            }
            desk.pass(60_000);
            assert_eq!((desk.master(), told(&desk)), (1, vec![]), "{port}: {}", why(&desk));
            assert_eq!((desk.view().diagnosis.name, desk.entry().instances.len()), ("Healthy", 3));
        }
    }
}

#[test]
fn a_replica_is_remembered_when_its_host_name_moves_to_another_instance() {
    for to in [1, 3] {
        let (mut desk, name) = with_a_name(2);
        desk.names.insert(name, to);
        desk.pass(60_000);
        let instances: Vec<&Addr> = desk.entry().instances.keys().collect();
        assert_eq!(instances, [&addr(1), &addr(2), &addr(3)]);
        assert_eq!((desk.view().diagnosis.name, told(&desk)), ("Healthy", vec![]));
    }
}

#[test]
fn replicas_are_repointed_when_the_masters_host_name_gets_a_new_address() {
    let (mut desk, db) = with_a_name(1);
    desk.pause(None);
    desk.kill(1);
    let moved = desk.servers[&1].clone();
    desk.servers.insert(4, Server { history: "new".to_owned(), life: 1, ..moved });
    desk.names.insert(db.clone(), 4);
    desk.start(4);
    desk.resume();
    desk.pass(20_000);
    assert_eq!((desk.master(), &desk.entry().master), (4, &db));
    assert_eq!([2, 3].map(|port| desk.servers[&port].follows), [Some(4); 2], "{}", why(&desk));
}

#[test]
fn a_manual_failover_and_the_view_leave_out_a_server_that_left_the_group() {
    let mut desk = given_to_another(|other| {
        (other.follows, other.second, other.second_offset) =
            (None, Some("h0".to_owned()), Some(100));
        (other.offset, other.keys) = (150, 12);
    });
    assert!(why(&desk).contains("has accepted writes"), "{}", why(&desk));
    assert_eq!(desk.view().successor, Some(addr(3)));
    let request =
        Request::Failover { group: group(), to: None, force: true, dry_run: true, by: None };
    let Answer::Replaced(plan) = desk.ask(request) else { panic!("it is refused") };
    assert_eq!(plan.new_master, addr(3));
}

#[test]
fn a_switchover_sends_no_loopback_address_to_another_host() {
    let [far, other_name] =
        ["far:1", "near:2"].map(|name| name.parse::<Addr>().expect("an address"));
    let mut desk = Desk::new();
    desk.names.extend([(far.clone(), 1), (other_name.clone(), 2)]);
    desk.commit(|entry| {
        let mut known = entry.instances.remove(&addr(1)).expect("the master");
        known.aliases.insert(addr(1));
        entry.instances.insert(far.clone(), known);
        entry.master = far;
        entry.instances.get_mut(&addr(2)).expect("a replica").aliases.insert(other_name.clone());
    });
    desk.pass(3_000);
    let (to, timeout) = (Some(addr(2)), Duration::from_secs(2));
    let request = Request::Switchover { group: group(), to, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(1_000);
    let demotion =
        desk.commands.iter().find(|(_, command)| matches!(command, Command::Demote { .. }));
    assert!(
        matches!(demotion, Some((1, Command::Demote { master, .. })) if *master == other_name),
        "{demotion:?}"
    );
}

#[test]
fn a_group_that_replaces_one_of_the_same_name_reuses_no_id_and_no_epoch() {
    let mut desk = Desk::new();
    let others = [(4, None), (5, Some(4))].map(|(port, follows)| {
        (port, Server { follows, history: "other".to_owned(), ..desk.servers[&1].clone() })
    });
    desk.servers.extend(others);
    desk.kill(1);
    desk.pass(2_000);
    let spec = GroupSpec { name: Some(group()), master: addr(4), replicas: Vec::new() };
    assert_eq!(desk.ask(Request::Replace(vec![spec])), Answer::Done);
    desk.pass(5_000);
    desk.kill(4);
    desk.pass(2_000);
    let [first, second] = desk.of_kind(Kind::Failover)[..] else { panic!("not two failovers") };
    assert!(first.id != second.id && first.epoch < second.epoch, "{first:?} {second:?}");
}

#[test]
fn a_switchover_is_refused_if_the_master_cannot_be_told_where_its_successor_is() {
    let [far, tunnel] =
        ["far:1", "127.0.0.2:2"].map(|name| name.parse::<Addr>().expect("an address"));
    let mut desk = Desk::new();
    desk.names.extend([(far.clone(), 1), (tunnel.clone(), 2)]);
    desk.commit(|entry| {
        for (old, new) in [(addr(1), &far), (addr(2), &tunnel)] {
            let mut known = entry.instances.remove(&old).expect("an instance");
            known.aliases.insert(old);
            entry.instances.insert(new.clone(), known);
        }
        entry.master = far.clone();
    });
    desk.pass(3_000);
    let (to, timeout) = (Some(tunnel), Duration::from_secs(2));
    let request = Request::Switchover { group: group(), to, timeout, dry_run: true, by: None };
    let answer = desk.ask(request);
    let is_refused = matches!(&answer, Answer::Refused { message, .. } if message.contains("a different server"));
    assert!(is_refused, "{answer:?}");
}

#[test]
fn the_plan_names_a_replica_that_has_no_address_for_the_new_master() {
    let far: Addr = "far:3".parse().expect("an address");
    let mut desk = Desk::new();
    desk.names.insert(far.clone(), 3);
    desk.commit(|entry| {
        let mut known = entry.instances.remove(&addr(3)).expect("a replica");
        known.aliases.insert(addr(3));
        entry.instances.insert(far, known);
    });
    desk.pass(3_000);
    let plan = format!("{:?}", desk.fail_over(Some(2), true));
    assert!(plan.contains("far:3 is on another host, where 127.0.0.1:2 is a different"), "{plan}");
    assert_eq!((desk.master(), desk.server(3).follows), (2, Some(1)));
}
