//! HAProxy in front of real servers, set up as the documentation says.

use crate::common;

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use common::child::Owned;
use common::daemon::Daemon;
use common::http::events;
use common::netns::Host;
use common::ports::Port;
use common::scenario::{guard, holds_for};
use common::together::start_guard;
use common::{
    Cluster, Group, Network, Options, PATIENCE, Server, ServerKind, temporary_dir, wait_until,
};

const PAGE: &str = include_str!("../../../../docs/proxies.md");

/// HAProxy with the documented configuration, and other addresses.
struct Haproxy {
    _process: Owned,
    _checks: Port,
    front: Port,
    dir: TempDir,
}

impl Haproxy {
    fn start(nodes: [&Daemon; 3], group: &Group) -> Self {
        let (checks, front, dir) = (Port::take(), Port::take(), temporary_dir());
        let (_, rest) = PAGE.split_once("```haproxy\n").expect("the page has one");
        let (text, _) = rest.split_once("```").expect("it ends");
        let addrs = [
            ("11010", checks.number().to_string()),
            ("127.0.0.1:6400", format!("127.0.0.1:{}", front.number())),
            ("10.0.0.1:11000", nodes[0].http().to_string()),
            ("10.0.0.2:11000", nodes[1].http().to_string()),
            ("10.0.0.3:11000", nodes[2].http().to_string()),
            ("10.0.1.1:6379", group.master.addr()),
            ("10.0.1.2:6379", group.replicas[0].addr()),
        ];
        let text = addrs.iter().fold(text.to_owned(), |text, (from, to)| {
            assert!(text.contains(from), "{from} is not in it");
            text.replace(from, to)
        });
        let file = dir.path().join("haproxy.cfg");
        std::fs::write(&file, text).expect("the directory is ours");
        let log = File::create(dir.path().join("log")).expect("the directory is ours");
        let mut command = Command::new("haproxy");
        command.arg("-db").arg("-f").arg(&file).stderr(log);
        let process = Owned::start(command).expect("haproxy is installed");
        Self { _process: process, _checks: checks, front, dir }
    }

    /// Waits until HAProxy regards a server as up or down. `name` has the form `backend/server`.
    #[track_caller]
    fn wait_for(&self, name: &str, is_up: bool) {
        let about = format!("Server {name} is ");
        wait_until(&format!("HAProxy sees {name} up: {is_up}"), PATIENCE, || {
            let log = std::fs::read_to_string(self.dir.path().join("log")).ok()?;
            let is_down = log.rsplit_once(&about).is_some_and(|(_, rest)| rest.starts_with("DOWN"));
            (is_down != is_up).then_some(())
        });
    }

    /// Waits for a connection on which a write succeeds.
    #[track_caller]
    fn connect_and_write(&self, value: &str) -> redis::Connection {
        let client = redis::Client::open(("127.0.0.1", self.front.number())).expect("an address");
        wait_until("a write arrives", PATIENCE, || {
            let mut connection = client.get_connection_with_timeout(Duration::from_secs(1)).ok()?;
            write(&mut connection, value).then_some(connection)
        })
    }
}

fn write(connection: &mut redis::Connection, value: &str) -> bool {
    redis::cmd("SET").arg("key").arg(value).exec(connection).is_ok()
}

/// Asserts that a connection keeps working for ten checks, and for longer than a hanging node is asked.
#[track_caller]
fn assert_stays_open(connection: &mut redis::Connection, what: &str) {
    holds_for(Duration::from_secs(2), &format!("writes succeed {what}"), || {
        write(connection, what)
    });
}

#[test]
fn haproxy_follows_the_master_with_the_documented_configuration() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let haproxy = Haproxy::start([&daemon; 3], &group);
    let old = group.master.addr();
    haproxy.connect_and_write("before");
    assert_eq!(group.master.cmd(&["GET", "key"]), "before");

    group.master.kill9();
    haproxy.connect_and_write("after");
    assert_eq!(group.replicas[0].cmd(&["GET", "key"]), "after");

    // The old master comes back, and gets no connection.
    group.master.restart();
    group.master.wait_for_link(&group.replicas[0]);
    haproxy.connect_and_write("again");
    let role = daemon.get(&format!("/v1/instances/{old}/primary"));
    assert_eq!((role.status, &role.json["role"]), (503, &"replica".into()), "{}", role.body);
    wait_until("it can be read from", PATIENCE, || {
        let check = daemon.get(&format!("/v1/instances/{old}/replica?lag=100000"));
        (check.status == 200).then_some(())
    });
    assert_eq!(daemon.get("/v1/live").status, 200);
    assert_eq!(daemon.get("/v1/ready").status, 200);
    let metrics = daemon.get("/metrics").body;
    for line in [
        format!("redis_failover_group_writable{{group=\"{old}\"}} 1"),
        format!(
            "redis_failover_changes_total{{group=\"{old}\",kind=\"failover\",cause=\"MasterCrashed\",outcome=\"done\"}} 1"
        ),
        "redis_failover_write_gap_seconds_count 1".to_owned(),
        "redis_failover_told_seconds_count 1".to_owned(),
        "redis_failover_leader_changes_total 1".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line} is not in:\n{metrics}");
    }
    let nobody = "redis_failover_client_connections{protocol=\"http\"} 0";
    assert!(!metrics.contains(nobody), "this client is not counted:\n{metrics}");
}

#[test]
fn connections_through_haproxy_stay_open_while_nodes_hang_or_die() {
    let group = Group::start(ServerKind::Redis, 1);
    let mut cluster = start_guard(Cluster::plan(3), &group, &[]);
    let haproxy = Haproxy::start([0, 1, 2].map(|node| cluster.node(node)), &group);
    haproxy.wait_for(&format!("redis/{}", group.replicas[0].addr()), false);
    let mut connection = haproxy.connect_and_write("first");
    assert_stays_open(&mut connection, "at the start");
    for node in 0..3 {
        cluster.freeze(node);
        assert_stays_open(&mut connection, &format!("while node {node} hangs"));
        cluster.thaw(node);
    }
    for node in 0..3 {
        cluster.kill9(node);
        assert_stays_open(&mut connection, &format!("after node {node} died"));
    }
    haproxy.connect_and_write("last");
    assert_eq!(group.master.cmd(&["GET", "key"]), "last");
}

#[test]
fn haproxy_does_not_ask_a_node_that_missed_a_change_of_master() {
    let Some(network) = Network::start(5) else { return };
    let on = |host| Options::new().on(network.host(host));
    let group = Group::start_each(ServerKind::Redis, &on(3), &[on(4)]);
    let name = group.master.addr();
    let cluster = start_guard(Cluster::plan_on(&network.hosts()[..3]), &group, &[]);
    let haproxy = Haproxy::start([0, 1, 2].map(|node| cluster.node(node)), &group);
    let mut servers: [&Server; 2] = [&group.master, &group.replicas[0]];
    for node in 0..3 {
        let [old, new] = servers.map(Server::addr);
        let others: Vec<&Host> = [1, 2].map(|step| network.host((node + step) % 3)).into();
        network.split(&[network.host(node)], &others);
        haproxy.wait_for(&format!("redis-failover/node-{}", node + 1), false);
        let other = cluster.node((node + 1) % 3);
        wait_until("the others switch over", PATIENCE, || {
            other.post(&format!("/v1/groups/{name}/switchover"), &format!(r#"{{"to":"{new}"}}"#));
            (other.group(&name)?["master"] == new).then_some(())
        });
        haproxy.wait_for(&format!("redis/{old}"), false);
        let mut connection = haproxy.connect_and_write("first");
        assert_stays_open(&mut connection, &format!("while node {node} is cut off"));
        assert_eq!(cluster.masters(node), [old], "it has missed the change");
        network.join(&[network.host(node)], &others);
        cluster.wait_masters(&[&new], PATIENCE);
        servers.reverse();
    }
}

#[test]
fn a_subscriber_gets_a_snapshot_of_all_groups_and_then_the_failover() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let mut events = events(daemon.http(), "/v1/events", PATIENCE);
    let (event, first) = events.next().expect("it begins");
    assert_eq!(event, "snapshot");
    assert_eq!(first["groups"][0]["master"], group.master.addr());
    group.master.kill9();
    let new = group.replicas[0].addr();
    let change = events.find(|(_, data)| data["group"]["master"] == new).expect("it is told");
    assert_eq!(change.0, "change");
}
