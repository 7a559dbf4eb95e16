//! Manual role changes on real servers, which are undone, adopted or left alone, with one node and
//! with three.

use crate::common;

use std::time::Duration;

use serde_json::Value;

use common::daemon::instance;
use common::scenario::{
    force_failover, guard, holds_for, on_each_kind, wait_for_entry, wait_until_follows,
};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, together, wait_until};

/// Ten seconds, plus the time for a probe, a request and a decision.
const DRIFT_LIMIT: Duration = Duration::from_secs(30);

fn epoch(view: &Value) -> u64 {
    view["epoch"].as_u64().expect("a number")
}

fn wait_until_healthy(daemon: &Daemon, name: &str) -> Value {
    daemon.wait_for(name, DRIFT_LIMIT, |view| view["diagnosis"]["name"] == "Healthy")
}

/// A node that has seen each replica follow the master. Only then does it know that a change was made by hand. The
/// first answer does not count if it came late, so this waits for a second one.
fn guard_and_see_replicas(group: &Group) -> Daemon {
    let daemon = guard(group, &["-check_interval=500"]);
    group.bring_in_step();
    let offset = group.master.offset();
    daemon.wait_for(&group.master.addr(), PATIENCE, |view| {
        let read = |addr: &String| instance(view, addr)?["offset"].as_i64();
        group.addrs().iter().all(|addr| read(addr) >= Some(offset))
    });
    daemon
}

/// Waits for the sentence that says why nothing is done yet.
#[test]
fn a_second_master_and_a_replica_of_a_stranger_are_brought_back_and_a_chain_is_not() {
    on_each_kind(|kind| {
        let group = Group::start(kind, 3);
        let stranger = Server::start(kind, &Options::new());
        let name = group.master.addr();
        let daemon = guard_and_see_replicas(&group);
        let [second, astray, chained] = &group.replicas[..] else { panic!("three replicas") };
        chained.replica_of(astray);
        daemon.wait_until_said(&name, "a chain of replicas is reported");
        second.promote_by_hand();
        daemon.wait_until_said(&name, "made a master by hand");
        astray.replica_of(&stranger);

        let entry = wait_for_entry(&daemon, &name, ("demotion", &second.addr(), "done"));
        assert!(entry["reason"].as_str().is_some_and(|why| why.contains("by hand")), "{entry:#}");
        wait_until("it was brought back", DRIFT_LIMIT, || {
            (astray.master_link()?.0 == name).then_some(())
        });
        astray.wait_for_link(&group.master);
        second.wait_for_link(&group.master);
        assert_eq!(chained.master_link().map(|(of, _)| of), Some(astray.addr()));
        let view = daemon.group(&name).expect("it is guarded");
        assert_eq!((view["master"].as_str(), epoch(&view)), (Some(&*name), 0));
        assert_eq!(stranger.role(), "master");
    });
}

#[test]
fn a_manually_demoted_master_is_restored_or_its_successor_is_adopted() {
    on_each_kind(|kind| {
        let group = Group::start(kind, 2);
        let name = group.master.addr();
        let daemon = guard(&group, &["-check_interval=100"]);
        // A ring, in which no server accepts writes.
        group.master.replica_of(&group.replicas[0]);
        daemon.wait_for(&name, PATIENCE, |view| view["diagnosis"]["name"] == "MasterBecameReplica");
        wait_until("it is a master again", DRIFT_LIMIT, || {
            (group.master.role() == "master").then_some(())
        });
        let view = wait_until_healthy(&daemon, &name);
        assert_eq!((view["master"].as_str(), epoch(&view)), (Some(&*name), 1));
        for replica in &group.replicas {
            replica.wait_for_link(&group.master);
        }
        // A switchover by hand, as people do it.
        let heir = &group.replicas[1];
        heir.promote_by_hand();
        group.master.replica_of(heir);
        daemon.wait_for_master(&heir.addr(), PATIENCE);
        wait_for_entry(&daemon, &name, ("adoption", &name, "done"));
        daemon.wait_for_log(&format!("was made the master by hand in place of {name}"), PATIENCE);
        wait_until_follows(&daemon, &name, &group.replicas[0], heir);
        let view = wait_until_healthy(&daemon, &name);
        assert_eq!((view["master"].as_str(), epoch(&view)), (Some(&*heir.addr()), 2));
    });
}

#[test]
fn an_address_that_another_groups_server_was_given_is_left_alone() {
    let kind = ServerKind::Redis;
    let mut group = Group::start(kind, 2);
    let mut other = Group::start(kind, 1);
    // The address is the name of the group, so it goes to the other one only on request.
    let (name, other_name) = (group.replicas[1].addr(), other.master.addr());
    let masters = format!("-masters={name},{other_name}");
    let daemon = Daemon::start(&[&masters, "-check_interval=100"]);
    daemon.wait_until_healthy(&name, &group.addrs());
    daemon.wait_until_healthy(&other_name, &other.addrs());
    // A replica's machine is gone, and a new replica of the other group comes up at its address.
    let mut given = group.replicas.remove(1);
    given.kill9();
    daemon.wait_for(&name, PATIENCE, |view| {
        let gone = instance(view, &given.addr());
        gone.is_some_and(|gone| gone["state"] == "down")
    });
    given.restart_as_replica_of(&other.master);
    given.wait_for_link(&other.master);
    daemon.wait_until_said(&name, "forget it in this group");
    // The same holds during a failover of the first group, and when the server is promoted in the
    // other group.
    group.master.kill9();
    daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
    let what = "it stays where it is";
    holds_for(Duration::from_secs(12), what, || {
        given.master_link().is_some_and(|(of, up)| up && of == other_name)
    });
    let answer = daemon.delete(&format!("/v1/groups/{name}/replicas/{}", given.addr()));
    assert_eq!(answer.status, 200, "{}", answer.body);
    daemon.wait_for(&other_name, PATIENCE, |view| instance(view, &given.addr()).is_some());
    other.replicas.push(given);
}

#[test]
fn three_nodes_undo_and_adopt_too_also_when_the_leader_dies_meanwhile() {
    let group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut cluster = together::guard(&group, &["-check_interval=100"]);
    group.replicas[0].promote_by_hand();
    let leader = cluster.leader();
    cluster.node(leader).wait_until_said(&name, "made a master by hand");
    cluster.kill9(leader);
    wait_until("the next leader has it undone", DRIFT_LIMIT, || {
        group.replicas[0].master_link().filter(|(of, up)| *up && *of == name).map(|_| ())
    });
    let daemon = cluster.node(cluster.leader());
    wait_for_entry(daemon, &name, ("demotion", &group.replicas[0].addr(), "done"));
    cluster.start(leader);

    group.replicas[1].promote_by_hand();
    group.master.replica_of(&group.replicas[1]);
    cluster.wait_masters(&[&group.replicas[1].addr()], PATIENCE);
    group.replicas[0].wait_for_link(&group.replicas[1]);
}

#[test]
fn a_switch_by_hand_is_adopted_in_a_group_that_was_filled_or_flushed_just_before() {
    let group = Group::start(ServerKind::Redis, 2);
    let daemon = guard_and_see_replicas(&group);
    let mut servers = [&group.master, &group.replicas[0], &group.replicas[1]];
    let fill: &[&str] = &["EVAL", "for i = 1, 5000 do redis.call('SET', i, i) end", "0"];
    for change in [fill, &["FLUSHALL"], fill] {
        let [master, heir, other] = servers;
        master.cmd(change);
        let offset = master.offset();
        wait_until("the replicas have the change", PATIENCE, || {
            (heir.offset().min(other.offset()) >= offset).then_some(())
        });
        // The node counts the keys of a server when it connects.
        other.cmd(&["CLIENT", "KILL", "TYPE", "normal"]);
        heir.promote_by_hand();
        master.replica_of(heir);
        daemon.wait_for_master(&heir.addr(), PATIENCE);
        other.wait_for_link(heir);
        master.wait_for_link(heir);
        servers.rotate_left(1);
    }
}

#[test]
fn the_writes_of_a_failover_by_hand_that_the_node_has_missed_are_left_to_the_operator() {
    let mut group = Group::start_with(ServerKind::Redis, 1, &Options::durable());
    let name = group.master.addr();
    let mut daemon = guard_and_see_replicas(&group);
    daemon.freeze();
    group.master.kill9();
    let heir = &group.replicas[0];
    heir.promote_by_hand();
    heir.cmd(&["SET", "meanwhile", "written"]);
    group.master.restart();
    daemon.thaw();
    daemon.wait_until_said(&name, "may have writes that no other instance has");
    force_failover(&daemon, &name, &heir.addr());
    group.master.wait_for_link(heir);
    assert_eq!(group.master.cmd(&["GET", "meanwhile"]), "written");
}

/// Swaps the master and a replica during a pause, so that no node adopts the replica yet.
fn swap_in_pause(daemon: &Daemon, name: &str, old: &Server, new: &Server) {
    assert_eq!(daemon.post(&format!("/v1/groups/{name}/pause"), "").status, 200);
    new.promote_by_hand();
    old.replica_of(new);
    old.wait_for_link(new);
}

fn resume(daemon: &Daemon, name: &str) {
    assert_eq!(daemon.post(&format!("/v1/groups/{name}/resume"), "").status, 200);
}

#[test]
fn a_master_that_dies_before_it_is_adopted_is_replaced() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let name = group.master.addr();
        let daemon = guard_and_see_replicas(&group);
        for key in ["one", "two", "three"] {
            swap_in_pause(&daemon, &name, &group.master, &group.replicas[0]);
            group.replicas[0].cmd(&["SET", key, "kept"]);
            wait_until("the write is copied", PATIENCE, || {
                (group.master.cmd(&["GET", key]) == "kept").then_some(())
            });
            group.replicas[0].kill9();
            resume(&daemon, &name);
            group.master.wait_for_role("master");
            group.replicas[0].restart();
            wait_until_follows(&daemon, &name, &group.replicas[0], &group.master);
            assert_eq!(group.replicas[0].cmd(&["GET", key]), "kept");
            daemon.wait_for(&name, PATIENCE, |view| view["status"] == "active");
        }
    });
}

#[test]
fn a_swap_is_adopted_beside_a_third_master_and_the_log_says_what_to_do_with_that() {
    let group = Group::start(ServerKind::Redis, 2);
    let (name, heir, third) = (group.master.addr(), &group.replicas[0], &group.replicas[1]);
    let daemon = guard_and_see_replicas(&group);
    swap_in_pause(&daemon, &name, &group.master, heir);
    third.promote_by_hand();
    third.cmd(&["SET", "own", "kept"]);
    resume(&daemon, &name);
    daemon.wait_for_master(&heir.addr(), PATIENCE);
    wait_until("the log names the choices", DRIFT_LIMIT, || {
        daemon.log().contains("keep them with a forced failover").then_some(())
    });
    assert_eq!(third.cmd(&["GET", "own"]), "kept");
}
