//! The leader reaches the master, and the connections of others to it stay open and carry nothing.

use super::*;
use common::daemon::{Daemon, Launch};

/// Less than the minute after which a replica gives up its link by itself.
const NOTICED_WITHIN: Duration = Duration::from_secs(40);

#[test]
fn a_master_that_only_the_leader_reaches_is_replaced() {
    let Some(stage) = Stage::set_with(Agree::Raft, 3, 2, &Options::new(), &["-cooldown=0"]) else {
        return;
    };
    let servers: Vec<&Server> = stage.group.servers().collect();
    let mut old = 0;
    for _ in 0..3 {
        let (leader, master) = (stage.cluster.leader(), stage.nodes + old);
        let others = (0..6).filter(|host| ![leader, master].contains(host));
        let others: Vec<&Host> = others.map(|host| stage.network.host(host)).collect();
        stage.network.split(&[stage.network.host(master)], &others);
        let new = wait_until("another server is the master", NOTICED_WITHIN, || {
            let recorded = stage.cluster.masters(leader);
            (0..3).find(|at| *at != old && recorded == [servers[*at].addr()])
        });
        servers[old].wait_for_role("slave");
        stage.network.join(&[stage.network.host(master)], &others);
        wait_until_settled(&stage.cluster, &stage.name, &servers, &servers[new].addr());
        old = new;
    }
}

/// Like a pod that comes back with its volume and another address before it is replaced.
#[test]
fn replicas_and_clients_of_a_front_follow_a_master_whose_name_has_moved() {
    let Some(network) = Network::start(6) else { return };
    let users @ [here, beside] = [0, 1].map(|at| network.host(at));
    let start_master = |at| {
        let host = network.host(at);
        // Without an append-only file its data would be of unknown age, and it would be replaced.
        let master = Server::start(ServerKind::Redis, &Options::durable().on(host).at(6379));
        master.fill(1000);
        master.cmd(&["SET", "host", "none"]);
        for user in users {
            user.let_name_mean("db", host);
        }
        master
    };
    let mut masters = vec![start_master(2)];
    let replica = Server::start(ServerKind::Redis, &Options::new().on(beside));
    replica.cmd(&["REPLICAOF", "db", "6379"]);
    let (file, ip) = (replica.dir().join("failover.toml"), here.ip());
    let settings = format!(
        "masters = ['db:6379']\nmax_down_time = 10\n[[front]]\nlisten = '{ip}:6400'\ngroup = 'db:6379'"
    );
    std::fs::write(&file, settings).expect("the directory is ours");
    let args = [&*format!("-addr={ip}:0"), "-config", file.to_str().expect("a plain path")];
    let daemon =
        Daemon::try_start(&Launch { host: Some(here), ..Launch::of(&args) }).expect("it starts");
    let client = redis::Client::open(format!("redis://{ip}:6400/")).expect("a URL");
    let [mut writer, mut subscriber] = [(); 2]
        .map(|()| wait_until("the front listens", PATIENCE, || client.get_connection().ok()));
    writer.set_read_timeout(Some(NOTICED_WITHIN)).expect("a limit");
    let mut write = |value: usize| redis::cmd("SET").arg("host").arg(value).exec(&mut writer);
    write(2).expect("the master answers");
    let mut subscriber = subscriber.as_pubsub();
    subscriber.set_read_timeout(Some(NOTICED_WITHIN)).expect("a limit");
    subscriber.subscribe("news").expect("the master answers");

    for at in 3..6 {
        daemon.wait_for("db:6379", PATIENCE, |view| view["diagnosis"]["name"] == "Healthy");
        network.split(&[network.host(at - 1)], &users);
        let master = start_master(at);
        assert_eq!(write(at).expect_err("the old host is gone").code(), Some("UNKNOWN"));
        write(at).expect("the same connection leads to the new host");
        wait_until("the subscriber has moved", PATIENCE, || {
            (master.cmd(&["PUBLISH", "news", "here"]) == "1").then_some(())
        });
        subscriber.get_message().expect("the message arrives");
        wait_until("the replica has the write", NOTICED_WITHIN, || {
            replica.try_cmd(&["GET", "host"]).ok().filter(|value| *value == at.to_string())
        });
        masters.push(master);
    }
}
