//! The master dies while all nodes are down or stalled, as when they share a host with it.

use crate::common;

use std::thread::scope;
use std::time::Duration;

use common::together::{start_guard, wait_until_settled};
use common::{Cluster, Group, PATIENCE, Server, ServerKind, wait_until};

/// Longer than a replica may have lost its link before its master died.
const ABSENCE: Duration = Duration::from_secs(33);

const KEYS: usize = 200;

#[derive(Clone, Copy)]
enum Nodes {
    Down,
    Stalled,
}

#[test]
fn a_master_that_died_long_before_the_nodes_return_is_replaced() {
    common::turn::beside_others();
    // Each case only waits, so they run at the same time.
    scope(|cases| {
        for (nodes, how) in [(1, Nodes::Down), (1, Nodes::Stalled), (3, Nodes::Down)] {
            cases.spawn(move || miss_the_death(nodes, how));
        }
    });
}

fn miss_the_death(nodes: usize, how: Nodes) {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    group.master.fill(KEYS);
    let mut cluster = start_guard(Cluster::plan(nodes), &group, &[]);
    group.bring_in_step();
    let keys = group.master.cmd(&["DBSIZE"]);

    for node in 0..nodes {
        match how {
            Nodes::Down => cluster.kill9(node),
            Nodes::Stalled => cluster.freeze(node),
        };
    }
    group.master.kill9();
    wait_until_long_without_link(&Vec::from_iter(&group.replicas));
    match how {
        Nodes::Down => cluster.start_all(),
        Nodes::Stalled => _ = cluster.thaw(0),
    }

    let entry = cluster.wait_for_failover(&name);
    let reason = entry["reason"].as_str().expect("there is one");
    assert!(reason.contains("this node did not see when the master died"), "{reason}");
    let new = entry["new_master"].as_str().expect("there is one");
    group.master.restart();
    wait_until_settled(&cluster, &name, &Vec::from_iter(group.servers()), new);
    assert_eq!(group.server(new).cmd(&["DBSIZE"]), keys);
}

pub(crate) fn wait_until_long_without_link(replicas: &[&Server]) {
    wait_until("the replicas have long been without a link", ABSENCE + PATIENCE, || {
        replicas.iter().all(|replica| without_link(replica) >= ABSENCE).then_some(())
    });
}

fn without_link(replica: &Server) -> Duration {
    let info = replica.info("replication");
    let secs = info.get("master_link_down_since_seconds").and_then(|secs| secs.parse().ok());
    Duration::from_secs(secs.unwrap_or(0))
}
