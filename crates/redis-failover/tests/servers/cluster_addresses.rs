//! Where nodes on hosts of their own listen, and how they find each other.

use crate::common;

use std::net::TcpStream;

use serde_json::Value;

use common::daemon::Launch;
use common::netns::Host;
use common::store::on_each_external;
use common::wire::Wire;
use common::{Cluster, Daemon, Group, Network, Options, PATIENCE, ServerKind, Store, wait_until};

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

#[test]
fn all_interfaces_include_ipv4_where_the_system_keeps_ipv6_apart() {
    let Some(network) = Network::start(1) else { return };
    let host = network.host(0);
    let script = "test ! -d /proc/sys/net/ipv6 || echo 1 >/proc/sys/net/ipv6/bindv6only";
    assert!(host.command("sh").args(["-c", script]).status().expect("sh runs").success());
    let _node = start_on(host, &["-addr=:11000"]);
    TcpStream::connect((host.ip(), 11000)).expect("it listens on IPv4");
}

fn start_on(host: &Host, args: &[&str]) -> Daemon {
    let launch = Launch { host: Some(host), ..Launch::of(args) };
    Daemon::try_start(&launch).unwrap_or_else(|ended| panic!("{}", ended.stderr))
}
