//! Servers that only another node reaches: a master at the address of the old one, and a replica that has the only data.

use failover_core::record::{GivenRule, GroupEntry, Known, Rule};

use crate::desk::*;

/// The master died and was replaced. Its host does not answer the leader any more.
fn after_a_failover() -> Desk {
    fail_over(Desk::new())
}

fn fail_over(mut desk: Desk) -> Desk {
    desk.kill_master();
    desk.testify("b", 1, desk.now, Some(Death::Refusing));
    let (.., id) = desk.commands.remove(0);
    desk.servers.extend([(OTHER, Server::Refuses), (REPLICA, master(&[]))]);
    desk.servers.insert(MASTER, Server::Unreachable);
    desk.handle(Event::Ended { addr: addr(OTHER) });
    desk.of_history.insert(REPLICA, "new".to_owned());
    let promoted = facts(desk.now, REPLICA, Role::Master { replicas: Vec::new() });
    let facts = Box::new(Facts { replication_id: history("new"), ..promoted });
    let result = CommandResult::Done { facts, warnings: Vec::new() };
    desk.handle(Event::Commanded { group: group(), id, result });
    desk.pass(70_000);
    assert_eq!(desk.view().master, addr(REPLICA));
    desk.commands.clear();
    desk.asked.clear();
    desk
}

/// The same, but the old master behaves like this for the leader.
fn with_old_master(server: Server) -> Desk {
    let mut desk = after_a_failover();
    desk.servers.insert(MASTER, server);
    desk.pass(70_000);
    desk
}

fn commit(desk: &mut Desk, group: GroupName, entry: GroupEntry) {
    desk.commit(group, entry);
    desk.pass(5_000);
}

/// Whether the master that node b reports at this port gets a command.
fn demotes(mut desk: Desk, port: u16, change: Alteration) -> bool {
    report(&mut desk, port, change);
    desk.pass(500);
    desk.commands.iter().any(|(to, ..)| *to == port)
}

/// It has loaded an append-only file, so it has no history of the group.
fn forget_history(facts: &mut Facts) {
    facts.second_replication_id = None;
}

fn history(id: &str) -> Option<ReplicationId> {
    Some(ReplicationId(id.into()))
}

/// Node b reports a master at this port that has restarted with a dump of the group, with facts that `change` alters.
fn report(desk: &mut Desk, port: u16, change: Alteration) {
    let mut seen = sight(port, Role::Master { replicas: Vec::new() });
    let (facts, _) = seen.facts.as_mut().expect("it was read");
    (facts.run_id, facts.replication_id) = (Some("again".into()), history("its own"));
    facts.second_replication_id = history("h");
    change(facts);
    desk.testify_with("b", 1, desk.now, None, vec![seen]);
}

type Alteration = fn(&mut Facts);

#[test]
fn after_a_hint_it_is_demoted_through_that_node() {
    let mut desk = after_a_failover();
    desk.handle(Event::Hinted { group: group() });
    assert_eq!(desk.asked, [node("b"), node("c")]);
    desk.slow = true;
    report(&mut desk, MASTER, |_| {});
    desk.pass(10);
    // The other follower has seen it too.
    desk.handle(Event::Hinted { group: group() });
    let (id, changes) = desk.proposed.pop().expect("a decision");
    desk.handle(Event::Committed { id: Some(id), changes });
    let [(MASTER, Command::Follow { master, .. }, via, _)] = &desk.commands[..] else {
        panic!("{:?}", desk.commands)
    };
    assert_eq!((master, via), (&addr(REPLICA), &Some(node("b"))));
}

#[test]
fn a_leader_that_reaches_every_server_asks_no_node_after_a_hint() {
    let mut desk = Desk::new();
    desk.handle(Event::Hinted { group: group() });
    assert_eq!(desk.asked, []);
}

#[test]
fn it_is_left_alone_if_it_may_be_anything_else() {
    let cases: [(&str, u16, Alteration); 8] = [
        ("never the master", OTHER, |_| {}),
        ("not counted", MASTER, |facts| facts.keys = None),
        ("far more keys than the group", MASTER, |facts| facts.keys = Some(1_000)),
        ("a replica", MASTER, |facts| facts.role = Role::Replica { master: addr(9), link: up() }),
        ("promoted by hand", MASTER, |facts| facts.second_replication_id = history("new")),
        ("the new master", MASTER, |facts| facts.run_id = Some(REPLICA.to_string().into())),
        ("without a run id", MASTER, |facts| facts.run_id = None),
        ("too old to read a copy", MASTER, |facts| facts.version = "6.2.0".into()),
    ];
    for (what, port, change) in cases {
        assert!(!demotes(after_a_failover(), port, change), "{what}");
    }
}

#[test]
fn its_keys_are_compared_with_what_that_node_counted_on_the_recorded_master() {
    for (run_id, is_demoted) in [(REPLICA.to_string(), true), ("another".to_owned(), false)] {
        let mut desk = after_a_failover();
        desk.servers.insert(REPLICA, Server::Unreachable);
        desk.pass(5_000);
        let sights =
            [(MASTER, "again", "h"), (REPLICA, &run_id, "new")].map(|(port, run_id, of)| {
                let mut seen = sight(port, Role::Master { replicas: Vec::new() });
                let (facts, _) = seen.facts.as_mut().expect("it was read");
                (facts.run_id, facts.replication_id) = (Some(run_id.into()), history(of));
                facts.keys = Some(1_000);
                seen
            });
        desk.testify_with("b", 1, desk.now, None, sights.into());
        desk.pass(500);
        assert_eq!(desk.commands.iter().any(|(to, ..)| *to == MASTER), is_demoted, "{run_id}");
    }
}

/// After a failover from a master with 5,000 keys to a replica with 10.
fn after_a_failover_from_a_full_master() -> Desk {
    let mut desk = Desk::new();
    desk.probes = Some(Vec::new());
    desk.handle(Event::Ended { addr: addr(MASTER) });
    let full =
        Facts { keys: Some(5_000), ..desk.facts(MASTER, Role::Master { replicas: Vec::new() }) };
    for (port, seq, _) in desk.probes.take().expect("they wait") {
        let facts = Some(Box::new(full.clone()));
        let outcome = Probed::Replied { health: Health::Fine, facts, socket: None };
        match port {
            MASTER => desk.handle(Event::Probed { addr: addr(port), seq, outcome }),
            _ => desk.probed(port, seq),
        }
    }
    let mut desk = fail_over(desk);
    // The leader loses the next process before it can count its keys.
    for server in [Server::Loads, Server::Unreachable] {
        desk.servers.insert(MASTER, server);
        desk.pass(5_000);
    }
    desk
}

#[test]
fn it_keeps_its_data_if_the_recorded_master_has_almost_none() {
    const UNREACHED: u16 = 9;
    for recorded in [REPLICA, UNREACHED] {
        for (keys, is_demoted) in [(5_000, false), (100, false), (99, true)] {
            let mut desk = after_a_failover_from_a_full_master();
            if recorded == UNREACHED {
                desk.servers.extend([REPLICA, UNREACHED].map(|port| (port, Server::Unreachable)));
                let mut entry =
                    GroupEntry::clone(desk.fleet.record().entry(&group()).expect("an entry"));
                entry
                    .instances
                    .insert(addr(UNREACHED), Known { attached: true, ..Known::default() });
                entry.succeed(&addr(UNREACHED));
                entry.master_run_id = Some(UNREACHED.to_string().into());
                commit(&mut desk, group(), entry);
            }
            let mut sights =
                [MASTER, recorded].map(|port| sight(port, Role::Master { replicas: Vec::new() }));
            let (old, _) = sights[0].facts.as_mut().expect("it was read");
            (old.run_id, old.keys) = (Some("again".into()), Some(keys));
            desk.testify_with("b", 1, desk.now, None, sights.into());
            desk.pass(500);
            let was_told = desk.commands.iter().any(|(to, ..)| *to == MASTER);
            assert_eq!(was_told, is_demoted, "{keys} keys, master {recorded}");
        }
    }
}

#[test]
fn the_keys_of_an_earlier_server_at_the_masters_address_do_not_vouch_for_it() {
    let mut desk = after_a_failover();
    // The last server that the leader read at the address of the next master had many keys.
    (desk.emptied, desk.keys_left) = (true, 1_000);
    desk.servers.insert(MASTER, Server::Is(Role::Replica { master: addr(9), link: up() }));
    desk.pass(5_000);
    desk.servers.extend([(MASTER, Server::Unreachable), (REPLICA, Server::Unreachable)]);
    desk.pass(5_000);
    let mut entry = GroupEntry::clone(desk.fleet.record().entry(&group()).expect("an entry"));
    entry.succeed(&addr(MASTER));
    entry.master_run_id = Some(MASTER.to_string().into());
    commit(&mut desk, group(), entry);
    desk.commands.clear();
    let mut sights =
        [MASTER, REPLICA].map(|port| sight(port, Role::Master { replicas: Vec::new() }));
    let (foreign, _) = sights[1].facts.as_mut().expect("it was read");
    (foreign.run_id, foreign.replication_id) = (Some("foreign".into()), history("its own"));
    foreign.keys = Some(1_000);
    desk.testify_with("b", 1, desk.now, None, sights.into());
    desk.pass(500);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

#[test]
fn where_only_the_leader_is_refused_it_needs_the_history_of_the_group() {
    assert!(demotes(after_a_failover(), MASTER, forget_history));
    assert!(!demotes(with_old_master(Server::Refuses), MASTER, forget_history));
    assert!(demotes(with_old_master(Server::Refuses), MASTER, |_| {}));
}

#[test]
fn at_a_loopback_address_it_needs_the_history_of_the_group() {
    let with_a_local_one = || {
        let mut desk = after_a_failover();
        let mut entry = GroupEntry::clone(desk.fleet.record().entry(&group()).expect("an entry"));
        entry.instances.insert(addr(LOCAL), entry.instances[&addr(MASTER)].clone());
        desk.servers.insert(LOCAL, Server::Unreachable);
        commit(&mut desk, group(), entry);
        desk
    };
    assert!(!demotes(with_a_local_one(), LOCAL, forget_history));
    assert!(demotes(with_a_local_one(), LOCAL, |_| {}));
}

#[test]
fn it_is_left_alone_if_none_of_its_replicas_is_known() {
    assert!(!demotes(after_a_failover(), MASTER, |facts| {
        forget_history(facts);
        facts.role = Role::Master { replicas: vec![addr(9)] };
    }));
    assert!(demotes(after_a_failover(), MASTER, |facts| {
        forget_history(facts);
        facts.role = Role::Master { replicas: vec![addr(9), addr(OTHER)] };
    }));
}

#[test]
fn it_is_left_alone_if_it_has_the_history_of_another_group() {
    let mut desk = after_a_failover();
    let mut other = GroupEntry::new(addr(9));
    other.lineage.extend(history("its own"));
    desk.servers.insert(9, Server::Unreachable);
    commit(&mut desk, GroupName::from(&addr(9)), other);
    assert!(!demotes(desk, MASTER, |_| {}));
}

#[test]
fn a_process_that_followed_the_new_master_was_promoted_by_hand_and_is_left_alone() {
    let after_following = || {
        let follows = Role::Replica { master: addr(REPLICA), link: up() };
        let mut desk = with_old_master(Server::Is(follows));
        desk.servers.insert(MASTER, Server::Unreachable);
        desk.pass(5_000);
        desk
    };
    let same_process: Alteration = |facts| facts.run_id = Some(MASTER.to_string().into());
    assert!(!demotes(after_following(), MASTER, same_process));
    assert!(demotes(after_following(), MASTER, |_| {}), "it has restarted since");
}

#[test]
fn a_follower_reports_it_after_a_second_and_then_once_a_second() {
    let mut desk = after_a_failover();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    desk.restarted = Some(MASTER);
    desk.servers.insert(MASTER, master(&[]));
    let is_up = |desk: &Desk| {
        let instances = desk.view().instances;
        instances.iter().any(|seen| seen.addr == addr(MASTER) && seen.state == State::Up)
    };
    let is_found = (0..500).any(|_| {
        desk.pass(10);
        is_up(&desk)
    });
    assert!(is_found);
    desk.pass(950);
    assert_eq!(desk.hinted, [], "a leader that reaches it knows more, and goes first");
    desk.pass(10_000);
    assert!((5..=10).contains(&desk.hinted.len()), "{:?}", desk.hinted);
}

#[test]
fn it_is_not_demoted_if_it_has_changed_since_the_decision() {
    let changes: [Alteration; 2] =
        [|facts| facts.keys = Some(1_000), |facts| facts.run_id = Some("another".into())];
    for change in changes {
        let mut desk = after_a_failover();
        desk.slow = true;
        report(&mut desk, MASTER, |_| {});
        desk.pass(10);
        let (id, changes) = desk.proposed.pop().expect("a decision");
        report(&mut desk, MASTER, change);
        desk.handle(Event::Committed { id: Some(id), changes });
        assert_eq!((desk.commands.len(), desk.proposed.len()), (0, 1), "its end is proposed");
    }
}

#[test]
fn its_demotion_waits_for_the_verdict_if_the_recorded_master_has_restarted_since_the_decision() {
    for has_kept_data in [true, false] {
        let mut desk = after_a_failover();
        desk.slow = true;
        report(&mut desk, MASTER, |_| {});
        desk.pass(10);
        let (id, changes) = desk.proposed.pop().expect("a decision");
        (desk.restarted, desk.wiped) = (Some(REPLICA), (!has_kept_data).then_some(REPLICA));
        desk.handle(Event::Ended { addr: addr(REPLICA) });
        desk.pass(2);
        desk.slow = false;
        desk.handle(Event::Committed { id: Some(id), changes });
        let outcome = |desk: &Desk| {
            let is_failure = |notice: &Notice| matches!(notice.what, What::RepairFailed { .. });
            (!desk.commands.is_empty(), desk.notices.iter().any(is_failure))
        };
        assert_eq!(outcome(&desk), (false, false), "{:#?}", desk.notices.last());
        desk.pass(250);
        assert_eq!(outcome(&desk), (has_kept_data, !has_kept_data), "{:#?}", desk.notices.last());
    }
}

#[test]
fn a_rescue_asks_again_if_a_report_without_a_key_count_follows_its_decision() {
    let mut desk = Desk::new();
    desk.servers.extend([(REPLICA, Server::Unreachable), (OTHER, Server::Unreachable)]);
    desk.pass(3_500);
    desk.emptied = true;
    desk.handle(Event::Ended { addr: addr(MASTER) });
    desk.pass(5);
    let testify = |desk: &mut Desk, by, keys| {
        let mut seen = sight(REPLICA, Role::Replica { master: addr(MASTER), link: down() });
        seen.facts.as_mut().expect("it was read").0.keys = keys;
        desk.asked.clear();
        desk.testify_with(by, 1, desk.now, keys.map(|_| Death::Emptied), vec![seen]);
        desk.pass(1);
    };
    desk.slow = true;
    testify(&mut desk, "b", Some(10));
    let (id, changes) = desk.proposed.pop().expect("a decision");
    // This node has only just seen the restart.
    testify(&mut desk, "c", None);
    desk.handle(Event::Committed { id: Some(id), changes });
    desk.pass(50);
    assert!(desk.asked.contains(&node("c")), "{:?}", desk.asked);
    testify(&mut desk, "c", Some(10));
    assert_eq!((desk.promotions(), desk.epoch()), (vec![REPLICA], 1));
}

/// The leader has read neither address, so it has not merged them.
#[test]
fn a_server_that_cannot_be_promoted_is_not_elected_under_a_second_address() {
    const SECOND: u16 = 9;
    let follows = Role::Replica { master: addr(MASTER), link: down() };
    for (port, role) in [(MASTER, Role::Master { replicas: Vec::new() }), (REPLICA, follows)] {
        let mut desk = Desk::new();
        desk.servers.extend([MASTER, REPLICA, SECOND].map(|port| (port, Server::Unreachable)));
        desk.servers.insert(OTHER, replica(down()));
        let mut entry = GroupEntry::clone(desk.fleet.record().entry(&group()).expect("an entry"));
        entry.instances.insert(addr(SECOND), Known { listed: true, ..Known::default() });
        let never = GivenRule { rule: Rule::Never, expires_at: None };
        entry.instances.get_mut(&addr(REPLICA)).expect("a replica").rule = Some(never);
        commit(&mut desk, group(), entry);
        let sights = [port, SECOND].map(|port| {
            let mut seen = sight(port, role.clone());
            let (facts, _) = seen.facts.as_mut().expect("it was read");
            (facts.run_id, facts.offset) = (Some("again".into()), 150);
            seen
        });
        // The first vote comes so late that a pause follows.
        for _ in 0..16 {
            desk.testify_with("c", 1, desk.now, None, sights.to_vec());
            desk.testify("b", 1, desk.now, Some(Death::Unreachable));
            desk.pass(100);
        }
        assert_eq!(desk.promotions(), [OTHER], "a second address of {port}");
    }
}

/// The master has restarted with a dump of an earlier history while the leader did not reach it. Returns its answer, which
/// was held up for `ms` milliseconds.
fn restart_unseen(desk: &mut Desk, ms: u64) -> Event {
    let facts = Facts {
        run_id: Some("again".into()),
        replication_id: history("new"),
        second_replication_id: history("earlier"),
        second_offset: Some(50),
        ..facts(desk.now - Duration::from_millis(ms), MASTER, Role::Master { replicas: Vec::new() })
    };
    let outcome =
        Probed::Replied { health: Health::Fine, facts: Some(Box::new(facts)), socket: None };
    Event::Probed { addr: addr(MASTER), seq: u64::MAX, outcome }
}

fn with_unreached_master(lineage: &[&str], replicas: &Server) -> Desk {
    let mut desk = Desk::new();
    desk.servers.extend([REPLICA, OTHER].map(|port| (port, replicas.clone())));
    desk.servers.insert(MASTER, Server::Silent);
    desk.pass(5_000);
    let mut entry = GroupEntry::clone(desk.fleet.record().entry(&group()).expect("an entry"));
    entry.lineage = lineage.iter().copied().filter_map(history).collect();
    commit(&mut desk, group(), entry);
    desk
}

#[test]
fn a_replica_that_has_copied_a_restarted_master_does_not_have_what_that_one_lost() {
    for (of, is_promoted) in [("h", true), ("new", false)] {
        let mut desk = with_unreached_master(&["new", "h", "earlier"], &replica(down()));
        desk.of_history.extend([REPLICA, OTHER].map(|port| (port, of.to_owned())));
        let answer = restart_unseen(&mut desk, 0);
        desk.handle(answer);
        desk.pass(5);
        desk.testify("b", 1, desk.now, Some(Death::Emptied));
        assert_eq!(!desk.promotions().is_empty(), is_promoted, "history {of}");
    }
}

#[test]
fn a_rescue_needs_a_reading_from_after_the_master_was_reached_again() {
    let mut desk = with_unreached_master(&["h", "earlier"], &Server::Unreachable);
    let testify = |desk: &mut Desk, age_us, dead| {
        let mut seen = sight(REPLICA, Role::Replica { master: addr(MASTER), link: down() });
        seen.facts.as_mut().expect("it was read").1 = age_us;
        desk.testify_with("b", 1, desk.now, dead, vec![seen]);
    };
    testify(&mut desk, 0, None);
    desk.pass(10);
    let answer = restart_unseen(&mut desk, 500);
    desk.handle(answer);
    testify(&mut desk, 10_000, Some(Death::Emptied));
    assert_eq!((desk.diagnosis(), desk.promotions()), ("MasterRestartedEmpty", vec![]));
    testify(&mut desk, 0, Some(Death::Emptied));
    assert_eq!(desk.promotions(), [REPLICA]);
}

#[test]
fn a_newer_report_with_an_older_key_count_does_not_stop_its_demotion() {
    let mut desk = after_a_failover();
    desk.servers.insert(REPLICA, Server::Unreachable);
    desk.pass(5_000);
    desk.slow = true;
    for (by, keys_of_new_master) in [("b", 1_000), ("c", 10)] {
        let sights = [(MASTER, 1_000), (REPLICA, keys_of_new_master)].map(|(port, keys)| {
            let mut seen = sight(port, Role::Master { replicas: Vec::new() });
            seen.facts.as_mut().expect("it was read").0.keys = Some(keys);
            seen
        });
        desk.testify_with(by, 1, desk.now, None, sights.into());
        desk.pass(300);
    }
    let (id, changes) = desk.proposed.pop().expect("a decision");
    desk.handle(Event::Committed { id: Some(id), changes });
    assert!(desk.commands.iter().any(|(to, ..)| *to == MASTER), "{:?}", desk.proposed);
}
