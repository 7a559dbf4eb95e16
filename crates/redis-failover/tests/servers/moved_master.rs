//! The name of a running master is moved to a server outside the group, which then looks like the master after a restart.

use crate::common;

use std::path::Path;

use common::daemon::Launch;
use common::netns::{Host, Network};
use common::scenario::{failovers, wait_for_failover, wait_until_guarded};
use common::{Cluster, Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

const PORT: u16 = 6379;
const NAME: &str = "db:6379";
const KEYS: usize = 200;

/// Starts a node that guards the group of [`NAME`], and keeps its record in `dir`.
fn start_node(host: &Host, dir: &Path) -> Daemon {
    let args = [
        &*format!("-masters={NAME}"),
        &format!("-raft_data_dir={}", dir.display()),
        &format!("-addr={}:0", host.ip()),
        "-raft_addr=127.0.0.1:12000",
        "-check_interval=100",
    ];
    Daemon::try_start(&Launch { host: Some(host), ..Launch::of(&args) }).expect("it starts")
}

/// Moves the name three times, each time in a new registration. The other server has these `options`, and `keys` keys.
fn master_stays(options: &Options, keys: usize, is_node_running: bool) {
    let Some(network) = Network::start(4) else { return };
    let [here, first, second, third] = [0, 1, 2, 3].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT);
    let group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    let (master, replica) = (&group.master, &group.replicas[0]);
    master.fill(KEYS);
    for round in ["1", "2", "3"] {
        let dir = common::temporary_dir();
        here.let_name_mean("db", first);
        let mut node = start_node(here, dir.path());
        wait_until_guarded(&node, NAME, &[replica.addr()]);
        if !is_node_running {
            node.stop();
        }
        let other = Server::start(ServerKind::Redis, &options.clone().on(third).at(PORT));
        other.fill(keys);
        here.let_name_mean("db", third);
        if !is_node_running {
            node = start_node(here, dir.path());
        }

        node.wait_for_master(&master.addr(), PATIENCE);
        let view = node.wait_until_healthy(NAME, &[replica.addr()]);
        assert_eq!(view["instances"].as_array().map(Vec::len), Some(2), "{view}");
        assert!(failovers(&node, NAME).is_empty(), "{}", node.log());
        master.cmd(&["SET", "round", round]);
        wait_until("the replica has the write", PATIENCE, || {
            replica.try_cmd(&["GET", "round"]).ok().filter(|value| value == round)
        });
        assert_eq!(other.role(), "master");
    }
}

#[test]
fn a_master_stays_when_its_name_is_moved_to_an_empty_server() {
    master_stays(&Options::new(), 0, true);
}

#[test]
fn a_master_stays_when_its_name_is_moved_to_a_server_with_other_data() {
    master_stays(&Options::new(), KEYS, true);
}

/// With an append-only file, that server looks like the master after a restart that lost nothing.
#[test]
fn a_master_stays_when_its_name_is_moved_to_a_durable_server_with_other_data() {
    for is_node_running in [true, false] {
        master_stays(&Options::durable(), KEYS, is_node_running);
    }
}

#[test]
fn a_master_stays_when_its_name_is_moved_while_no_node_runs() {
    master_stays(&Options::new(), 0, false);
}

/// A new node reads the same process under the name and at the replica's address, as if the master had restarted there.
#[test]
fn a_master_stays_when_its_name_is_moved_to_another_server_at_the_address_of_its_replica() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT);
    for _ in 0..3 {
        here.let_name_mean("db", first);
        let Group { master, replicas, .. } =
            Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
        master.fill(KEYS);
        let dir = common::temporary_dir();
        let mut node = start_node(here, dir.path());
        wait_until_guarded(&node, NAME, &[replicas[0].addr()]);
        node.stop();
        drop(replicas);
        let other = Server::start(ServerKind::Redis, &on(second));
        other.fill(KEYS);
        here.let_name_mean("db", second);

        let node = start_node(here, dir.path());
        node.wait_for_master(&master.addr(), PATIENCE);
        node.wait_for_log(&format!("{NAME} was a replica and is a master now"), PATIENCE);
        assert_eq!([master.role(), other.role()], ["master"; 2], "{}", node.log());
    }
}

/// The old host has lost its power, so the replica's link still seems to be up when the master starts empty on another host.
#[test]
fn a_replica_is_promoted_when_the_former_address_does_not_answer() {
    for _ in 0..3 {
        let Some(network) = Network::start(4) else { return };
        let [here, first, second, third] = [0, 1, 2, 3].map(|at| network.host(at));
        let on = |host| Options::new().on(host).at(PORT);
        here.let_name_mean("db", first);
        let group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
        let replica = &group.replicas[0];
        group.master.fill(KEYS);
        let keys = group.master.cmd(&["DBSIZE"]);
        group.wait_in_step();
        let dir = common::temporary_dir();
        let node = start_node(here, dir.path());
        wait_until_guarded(&node, NAME, &[replica.addr()]);
        let restarted = Server::start(ServerKind::Redis, &on(third));

        network.unplug(first);
        here.let_name_mean("db", third);

        let entry = wait_for_failover(&node, NAME);
        assert_eq!(entry["new_master"], replica.addr(), "{entry:#}");
        node.wait_for_log(
            &format!("not found at its former address {}", group.master.addr()),
            PATIENCE,
        );
        restarted.wait_for_link(replica);
        assert_eq!(restarted.cmd(&["DBSIZE"]), keys);
        let view = node.wait_until_healthy(NAME, &[NAME.to_owned(), replica.addr()]);
        assert_eq!(view["instances"].as_array().map(Vec::len), Some(2), "{view}");
    }
}

#[test]
fn three_nodes_keep_a_master_whose_name_is_moved_to_an_empty_server() {
    let Some(network) = Network::start(3) else { return };
    let [first, second, third] = [0, 1, 2].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT);
    let let_name_mean = |host| network.hosts().iter().for_each(|one| one.let_name_mean("db", host));
    let_name_mean(first);
    let group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    group.master.fill(KEYS);
    let replica = &group.replicas[0];
    for _ in 0..3 {
        let_name_mean(first);
        replica.cmd(&["REPLICAOF", "db", &PORT.to_string()]);
        let mut cluster = Cluster::plan_on(network.hosts()).set(&format!("-masters={NAME}"));
        cluster.start_all();
        cluster.wait_until_guarded(NAME, &[replica.addr()]);
        let other = Server::start(ServerKind::Redis, &on(third));
        let_name_mean(third);

        cluster.wait_masters(&[&group.master.addr()], PATIENCE);
        assert!(failovers(cluster.node(cluster.leader()), NAME).is_empty());
        // Under the name it would copy the other server at its next connection.
        replica.wait_for_link(&group.master);
        assert_eq!(other.role(), "master");
    }
}
