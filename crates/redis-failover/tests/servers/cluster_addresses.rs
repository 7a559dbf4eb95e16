//! Where nodes on hosts of their own listen, and how they find each other.

use crate::common;

use std::net::TcpStream;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use common::child::Owned;
use common::daemon::Launch;
use common::netns::Host;
use common::scenario::holds;
use common::store::on_each_external;
use common::wire::Wire;
use common::{
    Cluster, Daemon, Group, Network, Options, PATIENCE, ServerKind, Store, temporary_dir,
    wait_until,
};

/// The members that one node reaches and whose HTTP address it knows.
fn reached(cluster: &Cluster, node: usize) -> Vec<Value> {
    let mut members = cluster.members(node);
    members.retain(|member| member["reachable"] == true && member["http"].is_string());
    members
}

#[test]
fn nodes_find_each_other_through_the_store_and_cope_with_a_firewall_between_them() {
    on_each_external(|agree| {
        let Some(network) = Network::start(4) else { return };
        let (nodes, servers) = (&network.hosts()[..3], Options::new().on(network.host(3)));
        let mut group =
            Group::start_each(ServerKind::Redis, &servers, std::slice::from_ref(&servers));
        let (name, replica) = (group.master.addr(), group.replicas[0].addr());
        let wire = Wire::from(&network.ours(), &Store::shared(agree).addrs());
        let mut cluster = Cluster::plan_on_through(nodes, agree, &wire.addr());
        cluster.set_for_all(&format!("-masters={name}"));
        cluster.set_for_all("-node_addr=");
        for node in 0..3 {
            // The hosts share one host name, so the ports must make the names of the nodes differ.
            cluster.set_for(node, &format!("-addr=:1100{node}"));
            cluster.start(node);
        }
        cluster.wait_until_guarded(&name, &group.addrs());
        let all_reach_all = || (0..3).all(|node| reached(&cluster, node).len() == 3).then_some(());
        wait_until("they know each other", PATIENCE, all_reach_all);
        let last = format!("{}:11002", nodes[2].ip());
        assert!(reached(&cluster, 0).iter().any(|member| member["http"] == last));

        let pairs = [(0, 1), (0, 2), (1, 2)].map(|(one, other)| (&nodes[one], &nodes[other]));
        pairs.iter().for_each(|(one, other)| network.cut(one, other));
        wait_until("the leader says that it could not replace the master", PATIENCE, || {
            let said =
                |node| cluster.node(node).group(&name).expect("it stays")["diagnosis"].to_string();
            (0..3)
                .map(said)
                .find(|said| said.contains("QuorumLost") && said.contains("cannot reach it at"))
        });
        pairs.iter().for_each(|(one, other)| network.heal(one, other));
        wait_until("they reach each other again", PATIENCE, all_reach_all);

        group.wait_in_step();
        // The store would let this node keep leading.
        let leader = wait_until("a node leads", PATIENCE, || {
            reached(&cluster, 0).iter().position(|member| member["role"] == "leader")
        });
        (1..3).for_each(|step| network.cut(&nodes[leader], &nodes[(leader + step) % 3]));
        group.master.kill9();
        cluster.wait_masters(&[&replica], PATIENCE);
    });
}

#[test]
fn a_node_whose_own_name_means_loopback_listens_elsewhere_or_says_what_to_do() {
    let Some(network) = Network::start(1) else { return };
    let host = network.host(0);
    let args =
        ["-addr=:11000", "-raft_addr=own:12000", "-raft_data_dir=raft", "-cluster_open=true"];
    for (ips, is_reached) in [(&["127.0.1.1"][..], false), (&["127.0.1.1", &host.ip()], true)] {
        host.give_name("own", ips);
        let node = start_on(host, &args);
        assert_eq!(TcpStream::connect((host.ip(), 12000)).is_ok(), is_reached);
        assert_eq!(node.log().contains("own means 127.0.1.1 here"), !is_reached);
    }
}

/// As with a pod that has replaced another one.
#[test]
fn a_node_waits_until_its_own_name_leads_to_its_host() {
    let Some(network) = Network::start(2) else { return };
    let (host, former) = (network.host(0), network.host(1).ip());
    let args =
        ["-addr=:11000", "-raft_addr=own:12000", "-raft_data_dir=raft", "-cluster_open=true"];
    for outdated in [&[][..], &[("own", &*former)]] {
        host.give_names(outdated);
        let node = thread::scope(|scope| {
            let node = scope.spawn(|| start_on(host, &args));
            wait_until("it has started", PATIENCE, || TcpStream::connect((host.ip(), 11000)).ok());
            holds("it waits", || !node.is_finished());
            host.give_name("own", &[&host.ip()]);
            node.join().expect("it starts")
        });
        assert!(node.log().contains("does not lead to this host"), "{}", node.log());
        TcpStream::connect((host.ip(), 12000)).expect("it listens for other nodes");
    }
}

#[test]
fn all_interfaces_include_ipv4_where_the_system_keeps_ipv6_apart() {
    let Some(network) = Network::start(1) else { return };
    let host = network.host(0);
    let script = "test ! -d /proc/sys/net/ipv6 || echo 1 >/proc/sys/net/ipv6/bindv6only";
    assert!(host.command("sh").args(["-c", script]).status().expect("sh runs").success());
    let _node = start_on(host, &["-addr=:11000"]);
    TcpStream::connect((host.ip(), 11000)).expect("it listens on IPv4");
}

/// As with a headless service of Kubernetes, whose name may appear after the node has started.
#[test]
fn one_late_name_stands_for_an_etcd_whose_servers_hang_in_turn() {
    let Some(network) = Network::start(4) else { return };
    let (hosts, own, dir) = (&network.hosts()[..3], network.host(3), temporary_dir());
    let member = |host: &Host| format!("{0}=http://{0}:2380", host.ip());
    let members = hosts.iter().map(member).collect::<Vec<_>>().join(",");
    let start_etcd = |host: &Host| {
        let (ip, mut etcd) = (host.ip(), host.command("etcd"));
        etcd.args(["--name", &ip, "--initial-cluster", &members]).current_dir(dir.path());
        for flag in ["listen-client", "advertise-client"] {
            etcd.arg(format!("--{flag}-urls=http://{ip}:2379"));
        }
        for flag in ["listen-peer", "initial-advertise-peer"] {
            etcd.arg(format!("--{flag}-urls=http://{ip}:2380"));
        }
        etcd.stderr(Stdio::null());
        Owned::start(etcd).expect("etcd is installed")
    };
    let mut servers: Vec<Owned> = hosts.iter().map(start_etcd).collect();

    own.give_names(&[]);
    let node = thread::scope(|scope| {
        let node = scope.spawn(|| start_on(own, &["-addr=:11000", "-etcd_addr=etcd:2379"]));
        wait_until("it has started", PATIENCE, || TcpStream::connect((own.ip(), 11000)).ok());
        let ips: Vec<String> = hosts.iter().map(Host::ip).collect();
        own.give_name("etcd", &ips.iter().map(String::as_str).collect::<Vec<_>>());
        node.join().expect("it starts")
    });
    let mut groups = 1..;
    let mut commit = || {
        let add = format!("/master?masters=127.0.0.1:{}", groups.next().expect("a number"));
        let is_done = || (node.post(&add, "").status == 200).then_some(());
        wait_until("a change is committed", PATIENCE, is_done);
    };
    commit();
    let addr = wait_until("it is a member", PATIENCE, || {
        Some(node.get("/v1/cluster").json["members"][0]["addr"].as_str()?.to_owned())
    });
    assert!(addr.contains(&own.ip()), "{addr}");
    for server in &mut servers {
        server.stop();
        commit();
        server.cont();
    }
}

#[test]
fn a_node_that_waits_for_the_name_of_its_store_can_be_stopped_and_gives_up_by_itself() {
    let Some(network) = Network::start(1) else { return };
    let (host, args) = (network.host(0), ["-addr=:11000", "-etcd_addr=etcd:2379"]);
    host.give_names(&[]);
    let mut waiting = host.command(Daemon::binary());
    waiting.args(args).stderr(Stdio::null());
    let mut waiting = Owned::start(waiting).expect("the program can be started");
    wait_until("it has started", PATIENCE, || TcpStream::connect((host.ip(), 11000)).ok());
    waiting.signal(Signal::TERM);
    assert_eq!(waiting.wait(PATIENCE).code(), Some(0));

    let ended = Daemon::run_to_end(&Launch { host: Some(host), ..Launch::of(&args) });
    assert!(ended.code() == 1 && ended.stderr.contains("or set node_addr"), "{}", ended.stderr);
}

#[test]
fn a_name_of_zookeeper_that_does_not_resolve_is_not_reported_as_a_timeout() {
    let Some(network) = Network::start(1) else { return };
    let host = network.host(0);
    host.give_names(&[]);
    let node = start_on(host, &["-addr=:11000", "-node_addr=127.0.0.1:12000", "-zk_addr=zk:2181"]);
    wait_until("it names the cause", PATIENCE, || {
        node.get("/v1/health").body.contains("cannot find ZooKeeper at zk:2181").then_some(())
    });
}

#[test]
fn a_raft_node_that_only_calls_out_is_not_shown_as_reachable() {
    let Some(network) = Network::start(4) else { return };
    let (hosts, dir) = (network.hosts(), temporary_dir());
    let ips: Vec<String> = hosts.iter().map(Host::ip).collect();
    let names = |last: usize| [("n0", &*ips[0]), ("n1", &*ips[1]), ("n2", &*ips[last])];
    let start = |node: usize| {
        hosts[node].give_names(&names(2));
        let addr = format!("-raft_addr=n{node}:12000");
        let data = format!("-raft_data_dir={}/{node}", dir.path().display());
        let cluster = "-raft_cluster=n0:12000,n1:12000,n2:12000";
        start_on(&hosts[node], &["-addr=:11000", &addr, &data, cluster, "-cluster_open=true"])
    };
    let is_reached = |from: &Daemon, node: usize| {
        from.get("/v1/cluster").json["members"][node]["reachable"] == true
    };
    let [first, second, mut last] = [0, 1, 2].map(start);
    wait_until("all are members", PATIENCE, || (last.get("/v1/ready").status == 200).then_some(()));
    last.kill9();
    hosts[..2].iter().for_each(|host| host.give_names(&names(3)));
    let is_missed = || !is_reached(&first, 2) && !is_reached(&second, 2);
    wait_until("it is missed", PATIENCE, || is_missed().then_some(()));

    let last = start(2);
    wait_until("it reaches the others", PATIENCE, || is_reached(&last, 0).then_some(()));
    // It asks for votes several times a second.
    for _ in 0..20 {
        assert!(is_missed());
        thread::sleep(Duration::from_millis(50));
    }
}

fn start_on(host: &Host, args: &[&str]) -> Daemon {
    let launch = Launch { host: Some(host), ..Launch::of(args) };
    Daemon::try_start(&launch).unwrap_or_else(|ended| panic!("{}", ended.stderr))
}
