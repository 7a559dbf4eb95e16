//! A node keeps its connections, but can open no new ones, as in a host program that has used up its files.

use crate::common;

use std::process::Command;

use common::store::on_each_broker;
use common::together::{guard, guard_by};
use common::{Daemon, Group, PATIENCE, ServerKind, wait_until};

fn limit_open_files(node: &Daemon, limit: u32) {
    let args = [format!("--pid={}", node.pid()), format!("--nofile={limit}:")];
    assert!(Command::new("prlimit").args(args).status().expect("it is installed").success());
}

#[test]
fn a_leader_without_files_leaves_the_failover_to_the_others() {
    on_each_broker(|agree| {
        let mut group = Group::start(ServerKind::Redis, 1);
        let replica = group.replicas[0].addr();
        let cluster = guard_by(agree, &group, &[]);
        let leader = cluster.leader_of_all();
        limit_open_files(cluster.node(leader), 4);
        group.master.kill9();
        wait_until("the others replace the master", PATIENCE, || {
            cluster.masters((leader + 1) % 3).contains(&replica).then_some(())
        });

        limit_open_files(cluster.node(leader), 1024);
        cluster.wait_masters(&[&replica], PATIENCE);
        assert_eq!(group.replicas[0].times_promoted(), 1);
    });
}

#[test]
fn a_member_whose_store_needs_a_new_file_waits_until_it_can_open_one() {
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let cluster = guard(&group, &[]);
    let leader = cluster.leader_of_all();
    let (leader, follower) = (cluster.node(leader), cluster.node((leader + 1) % 3));
    let change = |verb: &str| leader.post(&format!("/v1/groups/{name}/{verb}"), "{}");
    limit_open_files(follower, 4);
    let is_full = (0..2000).any(|_| {
        change("pause");
        change("resume");
        follower.log().contains("the Raft store waits")
    });
    assert!(is_full, "{}", follower.log());

    limit_open_files(follower, 1024);
    assert_eq!(change("pause").status, 200);
    follower.wait_for(&name, PATIENCE, |view| view["status"] == "paused");
    wait_until("the member is healthy", PATIENCE, || {
        (follower.get("/v1/health").status == 200).then_some(())
    });
}
