//! Clients behind a front do not notice a change of master, and all their writes are accounted for.

use std::time::Duration;

use redis::{Connection, RedisError};
use serde_json::json;

use crate::common::child::{Owned, command};
use crate::common::daemon::Launch;
use crate::common::netns::Host;
use crate::common::ports::Port;
use crate::common::scenario::{
    guard_by_file, holds_for, switch_over, wait_for_diagnosis, wait_until_guarded,
};
use crate::common::together::{start_guard, wait_until_settled};
use crate::common::webhook::{Answer, Webhook};
use crate::common::{
    self, Cluster, Daemon, Group, Network, Options, PATIENCE, Server, ServerKind, wait_until,
};

/// The number of changes of master. Set `FRONT_ROUNDS=300` for a long run.
fn rounds() -> usize {
    std::env::var("FRONT_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(8)
}

/// Each client writes in its own way.
const CLIENTS: usize = 8;
/// The group of all tests here.
const GROUP: &str = "shop";

/// The outcome of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    Done,
    NotDone,
    Unknown,
}

/// All replies that one client received.
#[derive(Debug, Default)]
struct Ledger {
    /// The outcomes of the numbers that it appended to its list, from 0.
    writes: Vec<Told>,
    /// The last value of its counter, and how many increments since may have been done.
    counter: (i64, i64),
    errors: Vec<String>,
}

impl Ledger {
    fn count(&self, wanted: Told) -> usize {
        self.writes.iter().filter(|told| **told == wanted).count()
    }

    /// Appends the next number and increments the counter, both in one step or in two.
    fn write(&mut self, client: usize, connection: &mut Connection) {
        let (list, counter) = (format!("list:{client}"), format!("counter:{client}"));
        let number = self.writes.len();
        let counted: Result<i64, RedisError> = match client % 4 {
            0 => redis::cmd("RPUSH")
                .arg(&list)
                .arg(number)
                .query(connection)
                .and_then(|()| redis::cmd("INCR").arg(&counter).query(connection)),
            1 => redis::pipe()
                .atomic()
                .rpush(&list, number)
                .ignore()
                .incr(&counter, 1)
                .query(connection)
                .map(|(value,)| value),
            2 => redis::cmd("EVAL")
                .arg("redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('INCR', KEYS[2])")
                .arg(2)
                .arg(&list)
                .arg(&counter)
                .arg(number)
                .query(connection),
            _ => redis::pipe()
                .cmd("GET")
                .arg(&counter)
                .ignore()
                .rpush(&list, number)
                .ignore()
                .incr(&counter, 1)
                .query(connection)
                .map(|(value,)| value),
        };
        let (last, unknown) = self.counter;
        let told = match counted {
            Ok(value) => {
                let right = last + 1..=last + 1 + unknown;
                assert!(
                    right.contains(&value),
                    "{value} of {right:?} for client {client}: {:?}",
                    self.errors
                );
                self.counter = (value, 0);
                Told::Done
            }
            Err(error) => {
                assert!(!error.is_io_error(), "client {client} lost its connection: {error}");
                self.errors.push(error.to_string());
                // If several requests were sent together, the error may belong to another one.
                let is_sure = client % 4 == 2 && error.code() != Some("UNKNOWN");
                self.counter.1 += i64::from(!is_sure);
                if is_sure { Told::NotDone } else { Told::Unknown }
            }
        };
        self.writes.push(told);
    }

    /// Compares the client's replies with the data on the server.
    fn check(&self, client: usize, group: &Group, master: &str) {
        let master = group.server(master);
        let listed = master.cmd(&["LRANGE", &format!("list:{client}"), "0", "-1"]);
        let listed: Vec<usize> =
            listed.split_whitespace().map(|number| number.parse().expect("a number")).collect();
        assert!(
            listed.is_sorted_by(|one, next| one < next),
            "client {client}: twice, or in another order"
        );
        for (number, told) in self.writes.iter().enumerate() {
            let is_there = listed.binary_search(&number).is_ok();
            let is_right = match told {
                Told::Done => is_there,
                Told::NotDone => !is_there,
                Told::Unknown => true,
            };
            assert!(is_right, "client {client} was told {told:?} of {number}");
        }
        let (last, unknown) = self.counter;
        let value: i64 =
            master.cmd(&["GET", &format!("counter:{client}")]).parse().expect("a number");
        assert!(
            (last..=last + unknown).contains(&value),
            "client {client}: {value} after {last} and {unknown}"
        );
    }
}

fn connect(port: u16) -> Connection {
    connect_to(&format!("127.0.0.1:{port}"))
}

fn connect_to(addr: &str) -> Connection {
    let client = redis::Client::open(format!("redis://{addr}/")).expect("a URL");
    wait_until("the front accepts connections", PATIENCE, || client.get_connection().ok())
}

/// Settings that end in the section of a front for the group.
fn front_config(group: &Group, port: &Port) -> String {
    format!(
        "addr = '127.0.0.1:0'\ncheck_interval = 100\ncooldown = 0\n\
         [[group]]\nname = '{GROUP}'\nmaster = '{}'\n\
         [[front]]\nlisten = '127.0.0.1:{}'\ngroup = '{GROUP}'\n",
        group.master.addr(),
        port.number()
    )
}

/// The program with a group of this name and a front for it.
fn guard_with_front(group: &Group, port: &Port, more: &str) -> Daemon {
    let daemon = guard_by_file(&(front_config(group, port) + more));
    wait_until_guarded(&daemon, GROUP, &group.addrs());
    daemon
}

fn master_of(daemon: &Daemon) -> String {
    let view = daemon.group(GROUP).expect("it is guarded");
    view["master"].as_str().expect("an address").to_owned()
}

/// Kills the master while writes of all clients are in flight to it. Its replicas already have
/// every write that it acknowledged.
fn kill_in_mid_write(daemon: &Daemon, group: &mut Group) {
    let addr = master_of(daemon);
    let master = group.server(&addr);
    master.cmd(&["CLIENT", "PAUSE", "10000", "WRITE"]);
    let offset = master.offset();
    wait_until("the replicas have everything", PATIENCE, || {
        group.servers().all(|server| server.offset() >= offset).then_some(())
    });
    let old = group.server_mut(&addr);
    old.kill9();
    // If it restarted now, it would briefly be the master again, without its data.
    wait_until("it has a successor", PATIENCE, || (master_of(daemon) != addr).then_some(()));
    group.server_mut(&addr).restart();
}

#[test]
fn every_reply_to_a_write_is_true_through_switchovers_and_kills() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let port = Port::take();
    let daemon = guard_with_front(&group, &port, "");
    let is_over = tokio_util::sync::CancellationToken::new();
    let run = |client: usize| {
        let mut connection = connect(port.number());
        let mut ledger = Ledger::default();
        while !is_over.is_cancelled() {
            ledger.write(client, &mut connection);
        }
        ledger
    };
    let (ledgers, kills) = std::thread::scope(|scope| {
        let _also_after_a_panic = is_over.clone().drop_guard();
        let run = &run;
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || run(client))).collect();
        let mut kills = 0;
        for round in 0..rounds() {
            wait_until_guarded(&daemon, GROUP, &group.addrs());
            if round % 4 == 3 {
                kill_in_mid_write(&daemon, &mut group);
                kills += 1;
            } else {
                switch_over(&daemon, GROUP, "{}");
            }
        }
        wait_until_guarded(&daemon, GROUP, &group.addrs());
        is_over.cancel();
        let ledgers = clients.into_iter().map(|client| client.join().expect("it counts right"));
        (ledgers.collect::<Vec<Ledger>>(), kills)
    });
    let master = master_of(&daemon);
    for (client, ledger) in ledgers.iter().enumerate() {
        ledger.check(client, &group, &master);
        // Only a kill leaves an outcome unknown, and at most for each client's last request.
        assert!(ledger.errors.len() <= kills, "client {client}: {:?}", ledger.errors);
    }
    let count = |told| ledgers.iter().map(|ledger| ledger.count(told)).sum::<usize>();
    let (done, not_done, unknown) = (count(Told::Done), count(Told::NotDone), count(Told::Unknown));
    eprintln!("{done} writes done, {not_done} refused, {unknown} unknown, in {} changes", rounds());
    // The number of writes depends on the load of the machine.
    assert!(done > 0, "nothing was written");
}

#[test]
fn reads_are_routed_to_a_replica_and_to_the_master_when_there_is_none() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let port = Port::take();
    let _daemon =
        guard_with_front(&group, &port, "role = 'prefer-replica'\nmax_lag_bytes = 1000000\n");
    let mut connection = connect(port.number());
    let mut role = || {
        let (role,): (String,) =
            redis::pipe().cmd("INFO").arg("replication").query(&mut connection).ok()?;
        role.lines().find_map(|line| line.strip_prefix("role:")).map(str::to_owned)
    };
    wait_until("a replica answers", PATIENCE, || (role()? == "slave").then_some(()));
    group.replicas[0].kill9();
    wait_until("the master answers", PATIENCE, || (role()? == "master").then_some(()));
    let written: Result<(), RedisError> = redis::cmd("SET").arg("a").arg(1).query(&mut connection);
    assert_eq!(written.expect_err("it is for reads").code(), Some("READONLY"));
}

#[test]
fn no_reader_is_sent_to_another_server_at_the_address_of_a_replica() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let theirs = Server::start(ServerKind::Redis, &Options::new());
    theirs.cmd(&["SET", "whose", "theirs"]);
    group.master.cmd(&["SET", "whose", "ours"]);
    let (port, sentinel) = (Port::take(), Port::take());
    let daemon = guard_by_file(&format!(
        "sentinel_addr = '127.0.0.1:{}'\n{}role = 'prefer-replica'\n",
        sentinel.number(),
        front_config(&group, &port)
    ));
    wait_until_guarded(&daemon, GROUP, &group.addrs());
    let listed = || {
        let mut sentinel = connect(sentinel.number());
        let replicas = redis::cmd("SENTINEL").arg("REPLICAS").arg(GROUP).query(&mut sentinel);
        replicas.map(|all: Vec<redis::Value>| all.len()).expect("an answer")
    };
    let replica = &mut group.replicas[0];
    let check = format!("/v1/instances/{}/replica", replica.addr());
    replica.kill9();
    replica.restart_as_replica_of(&theirs);
    replica.wait_for_link(&theirs);
    for diagnosis in ["ReplicaOfWrongMaster", "TwoMasters"] {
        wait_for_diagnosis(&daemon, GROUP, diagnosis);
        holds_for(Duration::from_millis(1500), "readers get the data of the group", || {
            let whose = redis::cmd("GET").arg("whose").query(&mut connect(port.number()));
            whose.is_ok_and(|whose: String| whose == "ours")
        });
        assert_eq!((daemon.get(&check).status, listed()), (503, 0), "{diagnosis}");
        replica.promote_by_hand();
    }
    replica.replica_of(&group.master);
    let is_used = || daemon.get(&check).status == 200 && listed() == 1;
    wait_until("it is used again", PATIENCE, || is_used().then_some(()));
}

#[test]
fn no_reader_is_sent_to_a_replica_that_has_copied_another_server_at_an_address_of_the_group() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let theirs = Server::start(ServerKind::Redis, &Options::new());
    theirs.cmd(&["SET", "whose", "theirs"]);
    group.master.cmd(&["SET", "whose", "ours"]);
    let port = Port::take();
    let daemon = guard_by_file(&(front_config(&group, &port) + "role = 'prefer-replica'\n"));
    wait_until_guarded(&daemon, GROUP, &group.addrs());
    // Otherwise the replica would be repaired at once.
    assert_eq!(daemon.post(&format!("/v1/groups/{GROUP}/pause"), "").status, 200);
    let [stranger, replica] = &mut group.replicas[..] else { panic!("there are two replicas") };
    stranger.kill9();
    stranger.restart_as_replica_of(&theirs);
    stranger.wait_for_link(&theirs);
    stranger.promote_by_hand();
    replica.replica_of(stranger);
    replica.wait_for_link(stranger);
    daemon.wait_for(GROUP, PATIENCE, |view| {
        let mut instances = view["instances"].as_array().into_iter().flatten();
        view["diagnosis"]["name"] == "TwoMasters"
            && instances.any(|one| one["follows"] == stranger.addr() && one["link"] == "up")
    });
    assert_eq!(daemon.get(&format!("/v1/instances/{}/replica", replica.addr())).status, 503);
    let reads_ours = || {
        let whose = redis::cmd("GET").arg("whose").query(&mut connect(port.number()));
        whose.is_ok_and(|whose: String| whose == "ours")
    };
    // A change without a line in the log reaches the front within a second.
    wait_until("the front has left the replica", PATIENCE, || reads_ours().then_some(()));
    holds_for(Duration::from_millis(1500), "readers get the data of the group", reads_ours);
}

#[test]
fn the_log_says_why_the_clients_of_a_front_get_no_server() {
    let (mut group, port) = (Group::start(ServerKind::Redis, 0), Port::take());
    let misspelled = "[[front]]\nlisten = '127.0.0.1:0'\ngroup = 'shpo'\n";
    let daemon = guard_by_file(&(front_config(&group, &port) + misspelled));
    group.master.kill9();
    let mut client = connect(port.number());
    client.send_packed_command(b"PING\r\n").expect("it is connected");
    let master = group.master.addr();
    daemon.wait_for_log(&format!("cannot reach {master}: Connection refused"), PATIENCE);
    group.master.restart();
    redis::cmd("PING").exec(&mut connect(port.number())).expect("it is back");
    daemon.wait_for_log(&format!("reach {master} again"), PATIENCE);
    daemon.wait_for_log("no group named shpo", PATIENCE);
}

/// Runs the documented command with the addresses of this test.
#[test]
fn the_command_follows_any_node_and_goes_on_without_them() {
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = common::together::guard(&group, &[]);
    let page = include_str!("../../../../docs/front.md");
    let line = page
        .lines()
        .find(|line| line.starts_with("redis-failover front "))
        .expect("the page has it");
    let port = Port::take();
    let nodes: Vec<String> =
        (0..3).map(|node| format!("http://{}", cluster.node(node).http())).collect();
    let line = line
        .replace("127.0.0.1:6400", &format!("127.0.0.1:{}", port.number()))
        .replace(
            "http://10.0.0.1:11000,http://10.0.0.2:11000,http://10.0.0.3:11000",
            &nodes.join(","),
        )
        .replace("sessions", &name);
    let mut front = command(Daemon::binary());
    front.args(line.split(' ').skip(1));
    let mut front = Owned::start(front).expect("the program can be started");
    let mut connection = connect(port.number());
    let mut count = 0;
    let mut increment = || {
        let value: i64 = redis::cmd("INCR").arg("a").query(&mut connection).expect("no error");
        count += 1;
        assert_eq!(value, count);
    };
    increment();
    switch_over(cluster.node(0), &name, "{}");
    increment();
    // The node that the front follows dies too.
    cluster.kill9(0);
    increment();
    switch_over(cluster.node(1), &name, "{}");
    increment();
    cluster.kill9(1);
    cluster.kill9(2);
    std::thread::sleep(Duration::from_millis(1500));
    increment();
    front.signal(rustix::process::Signal::TERM);
    assert_eq!(front.wait(PATIENCE).code(), Some(0));
}

#[test]
fn a_client_of_ledisdb_keeps_its_connection_through_switchovers_and_a_kill() {
    let mut group = Group::start(ServerKind::Ledisdb, 1);
    let port = Port::take();
    let daemon = guard_with_front(&group, &port, "");
    let mut connection = connect(port.number());
    let mut count = || redis::cmd("INCR").arg("a").query::<i64>(&mut connection).expect("a number");
    for round in 1..=4 {
        assert_eq!(count(), round);
        wait_until_guarded(&daemon, GROUP, &group.addrs());
        assert_eq!(switch_over(&daemon, GROUP, "")["outcome"], "done");
    }
    wait_until_guarded(&daemon, GROUP, &group.addrs());
    group.master.kill9();
    daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
    assert_eq!(count(), 5);
}

/// The front still reaches both, so only the other nodes can tell it that this master was replaced.
#[test]
fn the_command_leaves_a_master_that_is_cut_off_together_with_the_node_that_it_follows() {
    let Some(network) = Network::start(6) else { return };
    let on = |host| Options::new().on(network.host(host)).set("repl-ping-replica-period", "1");
    let group = Group::start_each(ServerKind::Redis, &on(3), &[on(4), on(5)]);
    let servers = [&group.master, &group.replicas[0], &group.replicas[1]];
    let name = group.master.addr();
    let cluster = start_guard(Cluster::plan_on(&network.hosts()[..3]), &group, &["-cooldown=0"]);
    let nodes = [0, 1, 2].map(|node| format!("http://{}", cluster.node(node).http())).join(",");
    let port = Port::take();
    let mut front = command(Daemon::binary());
    front.args(["front", "--group", &name, "--nodes", &nodes]);
    front.args(["--listen", &format!("127.0.0.1:{}", port.number())]);
    let _front = Owned::start(front).expect("the program can be started");
    let mut connection = connect(port.number());
    let mut writes = 0;
    let mut writes_to = |server: &Server| {
        writes += 1;
        redis::cmd("SET").arg("a").arg(writes).exec(&mut connection).is_ok()
            && server.cmd(&["GET", "a"]) == writes.to_string()
    };
    let mut master = 0;
    // The front follows the first node that knows a leader, and stays with it.
    for node in [0, 1, 0] {
        assert!(writes_to(servers[master]));
        let cut_off = [network.host(node), network.host(3 + master)];
        let is_other = |host: &&Host| cut_off.iter().all(|cut| cut.ip() != host.ip());
        let others: Vec<&Host> = network.hosts().iter().filter(is_other).collect();
        network.split(&cut_off, &others);
        master = wait_until("the others replace the master", PATIENCE, || {
            let recorded = cluster.masters(2);
            servers
                .iter()
                .position(|server| recorded == [server.addr()])
                .filter(|new| *new != master)
        });
        wait_until("writes reach the new master", PATIENCE, || {
            writes_to(servers[master]).then_some(())
        });
        network.join(&cut_off, &others);
        holds_for(Duration::from_secs(2), "they stay there", || writes_to(servers[master]));
        wait_until_settled(&cluster, &name, &servers, &servers[master].addr());
    }
}

/// Containers get each other's addresses, and their names lag behind. No failover changes the route.
#[test]
fn clients_leave_a_server_that_was_reached_by_the_outdated_name_of_the_master() {
    let Some(network) = Network::start(3) else { return };
    let (here, mut hosts) = (network.host(0), [network.host(1), network.host(2)]);
    let start = |hosts: [&Host; 2]| {
        hosts.map(|host| Server::start(ServerKind::Redis, &Options::new().on(host).at(6379)))
    };
    let mut servers = start(hosts);
    here.let_name_mean("db", hosts[0]);
    let args = ["-masters=db:6379", &format!("-addr={}:0", here.ip())];
    let node =
        Daemon::try_start(&Launch { host: Some(here), ..Launch::of(&args) }).expect("it starts");
    let listen = format!("{}:6379", here.ip());
    let mut front = here.command(Daemon::binary());
    front.args(["front", "--group", "db:6379", "--listen", &listen]);
    front.args(["--nodes", &format!("http://{}", node.http())]);
    let _front = Owned::start(front).expect("the program can be started");
    let (mut writer, mut subscriber) = (connect_to(&listen), connect_to(&listen));
    let mut subscriber = subscriber.as_pubsub();
    subscriber.subscribe("news").expect("it subscribes");
    let mut wait_for_clients = |server: &Server| {
        wait_until("both clients reach the server", PATIENCE, || {
            redis::cmd("SET").arg("a").arg(1).exec(&mut writer).ok()?;
            let has_write = server.cmd(&["EXISTS", "a"]) == "1";
            (has_write && server.cmd(&["PUBLISH", "news", "a"]) == "1").then_some(())
        });
    };
    for _ in 0..3 {
        drop(servers);
        hosts.reverse();
        servers = start(hosts);
        wait_for_clients(&servers[1]);
        here.let_name_mean("db", hosts[0]);
        wait_for_clients(&servers[0]);
    }
}

/// The test simulates the node, because a real one has a leader again before the front asks it.
#[test]
fn the_command_does_not_return_to_the_master_of_a_node_that_is_cut_off() {
    let start = || Server::start(ServerKind::Redis, &Options::default());
    let (new, old) = (start(), start());
    let names = |master: &Server, leader: Option<&str>| {
        let group = json!({"master": master.addr(), "status": "active", "instances": []});
        let as_of = "2026-01-01T00:00:00.000Z";
        let body = json!({"node": "a", "leader": leader, "as_of": as_of, "group": group});
        Answer::Status(200, body.to_string().leak())
    };
    let (node, port) = (Webhook::start(names(&new, Some("a"))), Port::take());
    let mut front = command(Daemon::binary());
    front.args(["front", "--group", GROUP, "--listen", &format!("127.0.0.1:{}", port.number())]);
    front.args(["--nodes", &format!("http://{}", node.addr())]);
    let _front = Owned::start(front).expect("the program can be started");
    let mut connection = connect(port.number());
    let mut increment = || redis::cmd("INCR").arg("a").query::<i64>(&mut connection).ok();
    assert_eq!(increment(), Some(1));
    node.answer(names(&old, None));
    let asked = node.deliveries().len();
    wait_until("the front asks again", PATIENCE, || {
        (node.deliveries().len() > asked + 3).then_some(())
    });
    assert_eq!(increment(), Some(2));
}

#[test]
fn the_command_follows_a_group_that_is_given_by_the_address_of_its_master() {
    let (mut group, node, port) =
        (Group::start(ServerKind::Redis, 1), Daemon::start(&[]), Port::take());
    let master = group.master.addr();
    let added = node.put(&format!("/v1/groups/{GROUP}"), &json!({"master": master}).to_string());
    assert_eq!(added.status, 200, "{}", added.body);
    node.wait_until_healthy(GROUP, &group.addrs());
    let mut front = command(Daemon::binary());
    front.args(["front", "--group", &master, "--listen", &format!("127.0.0.1:{}", port.number())]);
    front.args(["--nodes", &format!("http://{}", node.http())]);
    let _front = Owned::start(front).expect("the program can be started");
    let write = || redis::cmd("INCR").arg("a").query::<i64>(&mut connect(port.number())).ok();
    assert_eq!(write(), Some(1));
    group.master.kill9();
    wait_until("the new master takes writes through the front", PATIENCE, write);
}
