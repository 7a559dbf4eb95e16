//! A total power failure: all servers and nodes get `kill -9` at the same instant, and return in
//! any order. Only the record and each server's disk survive.

use crate::common;

use std::time::Duration;

use common::child::{Owned, kill9_together};
use common::scenario::{
    demotions, force_failover, holds_for, on_each_kind, times_told, wait_until_guarded,
};
use common::together::{start_guard, wait_for_diagnosis_at, wait_until_settled};
use common::{Cluster, Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

/// How many keys there are before the power fails.
const KEYS: usize = 100;
/// Long enough for replicas to reconnect by themselves, and for a wrong decision to show.
const WATCHED: Duration = Duration::from_secs(2);

/// The data that a server keeps across a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    /// Every write.
    Aof,
    /// The data of the last save.
    Rdb,
    Nothing,
}

impl Disk {
    fn options(self) -> Options {
        match self {
            Self::Aof => Options::durable(),
            Self::Rdb => Options::new(),
            // A replica keeps the copy of its master's data with which it began, if it is not told to remove it.
            Self::Nothing => Options::new().set("rdb-del-sync-files", "yes"),
        }
    }
}

/// No server hangs here, so a server that is stalled by a busy machine must not count as hung.
const PATIENT: [&str; 1] = ["-max_down_time=10"];

/// The order in which servers and nodes return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    ServersFirst,
    NodesThenMaster,
    NodesThenReplicas,
    /// One of the replicas stays away.
    WithoutOneReplica,
}

const ORDERS: [Order; 4] = [
    Order::ServersFirst,
    Order::NodesThenMaster,
    Order::NodesThenReplicas,
    Order::WithoutOneReplica,
];

/// Three guarded servers that have had a failover, so the recorded master is not the initial one.
struct Stage {
    group: Group,
    cluster: Cluster,
    /// The group's name, and the address of its first master.
    name: String,
    master: String,
}

impl Stage {
    fn set(kind: ServerKind, nodes: usize, disk: Disk) -> Self {
        let mut group = Group::start_with(kind, 2, &disk.options());
        let name = group.master.addr();
        let cluster = start_guard(Cluster::plan(nodes), &group, &PATIENT);
        group.master.kill9();
        let entry = cluster.wait_for_failover(&name);
        let master = entry["new_master"].as_str().expect("there is one").to_owned();
        group.master.restart();
        let stage = Self { group, cluster, name, master };
        stage.settles(&stage.master);
        stage
    }

    fn master(&self) -> &Server {
        self.group.server(&self.master)
    }

    /// The addresses of the others.
    fn others(&self) -> Vec<String> {
        self.group.addrs().into_iter().filter(|addr| *addr != self.master).collect()
    }

    /// Writes the keys, and waits until all servers have them, also on disk.
    fn fill(&self, disk: Disk) {
        if disk == Disk::Aof {
            for server in self.group.servers() {
                server.wait_until_durable();
            }
        }
        self.master().fill(KEYS);
        self.in_step();
        if disk == Disk::Rdb {
            // Save the master last. Its pings advance the offset, so replicas that saved later
            // would seem to have more data.
            for addr in self.others() {
                self.group.server(&addr).save();
            }
            self.master().save();
        }
    }

    fn in_step(&self) {
        wait_until("all offsets are equal", PATIENCE, || {
            let offset = self.master().offset();
            self.group.servers().all(|server| server.offset() == offset).then_some(())
        });
    }

    /// From their next start on, servers delay full syncs for longer than a busy machine needs to
    /// rescue the replicas' data.
    fn delay_copies(&self) {
        for server in self.group.servers() {
            server.cmd(&["CONFIG", "SET", "repl-diskless-sync-delay", "3"]);
            server.cmd(&["CONFIG", "REWRITE"]);
        }
    }

    /// The power fails.
    fn cut_power(&mut self) {
        let servers = self.group.servers_mut().map(Server::process);
        // The nodes go first: on a busy machine, a failover fits between two signals.
        let mut all: Vec<&mut Owned> =
            self.cluster.processes().into_iter().chain(servers).collect();
        kill9_together(&mut all);
        for node in self.cluster.answering() {
            self.cluster.bury(node);
        }
        // The nodes restart with their record, and without masters on their command line.
        self.cluster.unset("-masters");
    }

    fn start_nodes(&mut self, nodes: usize) {
        for node in 0..nodes {
            self.cluster.start(node);
        }
        self.cluster.leader_of_all();
    }

    fn start_servers(&mut self, addrs: &[String]) {
        for addr in addrs {
            self.group.server_mut(addr).restart();
        }
    }

    /// Waits until all nodes report this master, and all other running servers follow it.
    #[track_caller]
    fn settles(&self, master: &str) {
        let all: Vec<&Server> = self.group.servers().collect();
        wait_until_settled(&self.cluster, &self.name, &all, master);
    }

    fn epoch(&self) -> u64 {
        let view = self.cluster.node(self.cluster.leader()).group(&self.name);
        view.expect("a group stays")["epoch"].as_u64().expect("a number")
    }
}

#[track_caller]
fn assert_has_all(server: &Server) {
    let what = format!("{} has all keys", server.addr());
    wait_until(&what, PATIENCE, || {
        let has = (1..=KEYS).all(|key| {
            server.try_cmd(&["GET", &format!("key:{key}")]).as_deref() == Ok(&*key.to_string())
        });
        has.then_some(())
    });
}

/// All servers and nodes return with their previous state.
fn comes_back(kind: ServerKind, nodes: usize, disk: Disk, order: Order) {
    let mut stage = Stage::set(kind, nodes, disk);
    stage.fill(disk);
    let (master, others) = (stage.master.clone(), stage.others());
    stage.cut_power();
    match order {
        Order::ServersFirst => {
            stage.start_servers(&others);
            stage.start_servers(std::slice::from_ref(&master));
            stage.start_nodes(nodes);
        }
        Order::NodesThenMaster => {
            stage.start_nodes(nodes);
            stage.start_servers(std::slice::from_ref(&master));
            stage.start_servers(&others);
        }
        Order::NodesThenReplicas => {
            stage.start_nodes(nodes);
            stage.start_servers(&others);
            holds_for(WATCHED, "its replicas are no match for what it may have", || {
                others.iter().all(|addr| times_told(stage.group.server(addr)) == 0)
            });
            stage.start_servers(std::slice::from_ref(&master));
        }
        Order::WithoutOneReplica => {
            stage.start_nodes(nodes);
            stage.start_servers(&others[1..]);
            stage.start_servers(std::slice::from_ref(&master));
            stage.group.server(&others[1]).wait_for_link(stage.group.server(&master));
            if disk != Disk::Nothing {
                assert_has_all(stage.group.server(&others[1]));
            }
            stage.start_servers(&others[..1]);
        }
    }
    stage.settles(&master);
    assert_eq!(stage.epoch(), 1, "{disk:?}, {order:?}: nobody was promoted");
    for server in stage.group.servers() {
        assert_eq!(
            times_told(server),
            0,
            "{disk:?}, {order:?}: {} was told something",
            server.addr()
        );
        if disk != Disk::Nothing {
            assert_has_all(server);
        }
    }
}

#[test]
fn servers_with_aof_recover_in_any_start_order() {
    on_each_kind(|kind| {
        for order in ORDERS {
            comes_back(kind, 1, Disk::Aof, order);
        }
    });
}

#[test]
fn servers_with_rdb_recover_in_any_start_order() {
    on_each_kind(|kind| {
        for order in ORDERS {
            comes_back(kind, 1, Disk::Rdb, order);
        }
    });
}

#[test]
fn servers_without_persistence_come_back_empty_with_the_same_master() {
    on_each_kind(|kind| {
        for order in ORDERS {
            comes_back(kind, 1, Disk::Nothing, order);
        }
    });
}

#[test]
fn three_nodes_and_servers_with_aof_recover_in_any_start_order() {
    for order in ORDERS {
        comes_back(ServerKind::Redis, 3, Disk::Aof, order);
    }
}

#[test]
fn three_nodes_and_servers_with_rdb_recover_in_any_start_order() {
    for order in ORDERS {
        comes_back(ServerKind::Redis, 3, Disk::Rdb, order);
    }
}

#[test]
fn three_nodes_and_servers_without_persistence_come_back_in_any_start_order() {
    for order in ORDERS {
        comes_back(ServerKind::Redis, 3, Disk::Nothing, order);
    }
}

/// The power fails right after a failover, before the old master was demoted. It returns first,
/// with less data.
fn old_master_first(kind: ServerKind, nodes: usize) {
    let mut group = Group::start_with(kind, 1, &Options::durable());
    let name = group.master.addr();
    let cluster = start_guard(Cluster::plan(nodes), &group, &PATIENT);
    group.wait_until_durable();
    group.master.kill9();
    let master = group.replicas[0].addr();
    cluster.wait_masters(&[&master], PATIENCE);
    cluster.wait_for_failover(&name);
    let mut stage = Stage { group, cluster, name: name.clone(), master: master.clone() };
    stage.master().fill(KEYS);
    stage.cut_power();
    stage.start_nodes(nodes);
    stage.start_servers(std::slice::from_ref(&name));
    let leader = stage.cluster.leader();
    wait_for_diagnosis_at(&stage.cluster, leader, &name, "NoEligibleReplica");
    holds_for(WATCHED, "it is neither demoted nor promoted", || {
        times_told(&stage.group.master) == 0 && stage.epoch() == 1
    });
    stage.start_servers(std::slice::from_ref(&master));
    stage.settles(&master);
    assert_eq!(stage.epoch(), 1);
    assert_eq!(demotions(stage.cluster.node(stage.cluster.leader()), &name).len(), 1);
    for server in stage.group.servers() {
        assert_has_all(server);
    }
}

#[test]
fn an_old_master_that_comes_back_first_follows_the_recorded_one() {
    on_each_kind(|kind| old_master_first(kind, 1));
    old_master_first(ServerKind::Redis, 3);
}

/// The master's last snapshot is older than a replica's, so the replica has the most of the group's
/// data.
fn older_snapshot(kind: ServerKind, nodes: usize) {
    let mut stage = Stage::set(kind, nodes, Disk::Rdb);
    stage.master().save();
    let (master, others) = (stage.master.clone(), stage.others());
    stage.master().fill(KEYS);
    stage.in_step();
    for addr in &others {
        stage.group.server(addr).save();
    }
    stage.delay_copies();
    stage.cut_power();
    stage.start_nodes(nodes);
    stage.start_servers(&others);
    stage.start_servers(std::slice::from_ref(&master));
    let new = wait_until("a replica that has more is promoted", PATIENCE, || {
        others.iter().find(|addr| stage.cluster.masters(0) == [addr.as_str()])
    });
    stage.settles(new);
    for server in stage.group.servers() {
        assert_has_all(server);
    }
}

#[test]
fn a_replica_with_a_newer_snapshot_than_its_master_is_promoted() {
    on_each_kind(|kind| older_snapshot(kind, 1));
    older_snapshot(ServerKind::Redis, 3);
}

/// The master persists nothing and a replica persists everything, so only the replica has data
/// after a power failure.
fn only_a_replica_keeps_data(kind: ServerKind, nodes: usize) {
    let keeps = Options::durable();
    let nothing = Disk::Nothing.options();
    let group = Group::start_each(kind, &nothing, &[keeps, nothing.clone()]);
    let name = group.master.addr();
    let cluster = start_guard(Cluster::plan(nodes), &group, &PATIENT);
    let mut stage = Stage { group, cluster, name: name.clone(), master: name.clone() };
    stage.group.replicas[0].wait_until_durable();
    stage.fill(Disk::Nothing);
    let [durable, empty] = [0, 1].map(|at: usize| stage.group.replicas[at].addr());
    stage.delay_copies();
    stage.cut_power();
    stage.start_nodes(nodes);
    stage.start_servers(&[durable.clone(), empty, name]);
    stage.cluster.wait_masters(&[&durable], PATIENCE);
    stage.settles(&durable);
    for server in stage.group.servers() {
        assert_has_all(server);
    }
}

#[test]
fn the_only_one_that_kept_the_data_is_promoted() {
    on_each_kind(|kind| only_a_replica_keeps_data(kind, 1));
    only_a_replica_keeps_data(ServerKind::Redis, 3);
}

/// The master's machine stays down. Only an operator can know whether it had data that its replicas
/// lack.
#[test]
fn without_its_master_a_group_waits_for_a_person() {
    on_each_kind(|kind| {
        let mut stage = Stage::set(kind, 1, Disk::Rdb);
        stage.fill(Disk::Rdb);
        let others = stage.others();
        stage.cut_power();
        stage.start_nodes(1);
        stage.start_servers(&others);
        let daemon = stage.cluster.node(0);
        let view = daemon.wait_for(&stage.name, PATIENCE, |view| {
            let why = view["diagnosis"]["not_acting_because"].as_str().unwrap_or_default();
            view["diagnosis"]["name"] == "NoEligibleReplica" && why.contains("force")
        });
        let why = view["diagnosis"]["not_acting_because"].as_str().expect("a sentence");
        assert!(others.iter().any(|addr| why.contains(&format!("\"to\":\"{addr}\""))), "{why}");
        holds_for(WATCHED, "nobody is promoted by itself", || {
            others.iter().all(|addr| times_told(stage.group.server(addr)) == 0)
        });
        force_failover(daemon, &stage.name, &others[0]);
        stage.group.server(&others[1]).wait_for_link(stage.group.server(&others[0]));
        for addr in &others {
            assert_has_all(stage.group.server(addr));
        }
    });
}

/// A node without a store only knows the first master from its command line. That server is now a
/// replica, and leads the node to the current master.
#[test]
fn a_node_without_a_record_finds_the_master_that_its_servers_know() {
    on_each_kind(|kind| {
        let mut stage = Stage::set(kind, 1, Disk::Aof);
        stage.fill(Disk::Aof);
        let (master, others) = (stage.master.clone(), stage.others());
        stage.cut_power();
        let masters = format!("-masters={}", stage.name);
        let daemon = Daemon::start(&[&masters, "-check_interval=100", PATIENT[0]]);
        stage.start_servers(&others);
        stage.start_servers(std::slice::from_ref(&master));
        daemon.wait_for_master(&master, PATIENCE);
        wait_until_guarded(&daemon, &master, &stage.group.addrs());
        for server in stage.group.servers() {
            assert_eq!(times_told(server), 0, "{} was told something", server.addr());
            assert_has_all(server);
        }
    });
}
