//! A master at the address of the old one, which only another node reaches.

use crate::desk::*;

/// The master died and was replaced. Its host does not answer the leader any more.
fn after_a_failover() -> Desk {
    let mut desk = Desk::new();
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
fn it_is_left_alone_if_it_may_be_anything_else() {
    let cases: [(&str, u16, Alteration); 9] = [
        ("never the master", OTHER, |_| {}),
        ("not counted", MASTER, |facts| facts.keys = None),
        ("far more keys than the group", MASTER, |facts| facts.keys = Some(1_000)),
        ("a server of that node's host", MASTER, |facts| facts.second_replication_id = None),
        ("a replica", MASTER, |facts| facts.role = Role::Replica { master: addr(9), link: up() }),
        ("promoted by hand", MASTER, |facts| facts.second_replication_id = history("new")),
        ("the new master", MASTER, |facts| facts.run_id = Some(REPLICA.to_string().into())),
        ("without a run id", MASTER, |facts| facts.run_id = None),
        ("too old to read a copy", MASTER, |facts| facts.version = "6.2.0".into()),
    ];
    for (what, port, change) in cases {
        let mut desk = after_a_failover();
        report(&mut desk, port, change);
        desk.pass(500);
        assert_eq!(desk.commands, [], "{what}");
    }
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
