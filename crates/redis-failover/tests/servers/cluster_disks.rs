//! The disk of a Raft node hangs, while its process and its network work.

use crate::common;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use common::together::start_guard;
use common::{Cluster, Daemon, Group, PATIENCE, ServerKind, temporary_dir, wait_until};

/// The switches that make the disks of the nodes hang.
struct Disks(TempDir);

impl Disks {
    fn switch(&self, node: usize) -> PathBuf {
        self.0.path().join(node.to_string())
    }

    fn hang(&self, node: usize) {
        fs::write(self.switch(node), "").expect("the directory is ours");
    }

    fn release(&self, node: usize) {
        fs::remove_file(self.switch(node)).expect("the directory is ours");
    }
}

fn guard(group: &Group) -> (Cluster, Disks) {
    let disks = Disks(temporary_dir());
    // Temporary directories may forbid programs.
    let library = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR"))
        .expect("a file")
        .into_temp_path();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/hanging_disk.c");
    let built = Command::new("cc")
        .args(["-std=gnu23", "-shared", "-fPIC", source, "-o"])
        .arg(&library)
        .status();
    assert!(built.expect("Rust links with it").success());
    let mut cluster = Cluster::plan(3);
    for node in 0..3 {
        cluster.set_env(node, "LD_PRELOAD", &library.to_string_lossy());
        cluster.set_env(node, "DISK_HANGS_WHILE", &disks.switch(node).to_string_lossy());
    }
    (start_guard(cluster, group, &[]), disks)
}

fn wait_for_report(cluster: &Cluster, node: usize, hangs: bool) {
    wait_until("the node reports the state of its disk", PATIENCE, || {
        (cluster.node(node).get("/v1/health").body.contains("check its disk") == hangs)
            .then_some(())
    });
}

#[test]
fn a_leader_whose_disk_hangs_leaves_the_failover_to_the_others() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let replica = group.replicas[0].addr();
    let (cluster, disks) = guard(&group);
    let leader = cluster.leader_of_all();
    disks.hang(leader);
    group.master.kill9();
    wait_until("the others replace the master", PATIENCE, || {
        cluster.masters((leader + 1) % 3).contains(&replica).then_some(())
    });
    wait_for_report(&cluster, leader, true);

    disks.release(leader);
    cluster.wait_masters(&[&replica], PATIENCE);
    wait_for_report(&cluster, leader, false);
    assert_eq!(group.replicas[0].times_promoted(), 1);
}

#[test]
fn no_node_counts_on_a_follower_whose_disk_hangs() {
    let group = Group::start(ServerKind::Redis, 1);
    let (cluster, disks) = guard(&group);
    let (leader, follower) = (cluster.leader_of_all(), cluster.follower());
    let wait_for_reachable = |count: usize| {
        for node in 0..3 {
            wait_until("the node counts the usable members", PATIENCE, || {
                let members = cluster.node(node).get("/v1/cluster").body;
                let explained = members.matches(r#""problem":"its disk hangs""#).count();
                let reachable = members.matches(r#""reachable":true"#).count();
                ((reachable, explained) == (count, 3 - count)).then_some(())
            });
        }
    };
    for change in ["/v1/pause", "/v1/resume", "/v1/pause"] {
        disks.hang(follower);
        assert_eq!(cluster.node(leader).post(change, "").status, 200);
        wait_for_reachable(2);
        let nodes = format!("--nodes={}", cluster.node(leader).http());
        let said = Daemon::run(&["status", &nodes], &[]).stdout;
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(said.contains("2 of 3 nodes are usable"), "{said}");
        assert!(said.contains("answers, but its disk hangs."), "{said}");
        disks.release(follower);
        wait_for_reachable(3);
    }
}

#[test]
fn a_failover_waits_for_a_disk_that_the_majority_needs() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let (mut cluster, disks) = guard(&group);
    cluster.kill9(cluster.follower());
    let leader = cluster.leader_of_all();
    disks.hang(leader);
    group.master.kill9();
    wait_for_report(&cluster, leader, true);
    assert_eq!(group.replicas[0].times_promoted(), 0, "nothing is recorded yet");
    disks.release(leader);
    cluster.wait_masters(&[&group.replicas[0].addr()], PATIENCE);
}

#[test]
fn a_leader_names_the_follower_whose_disk_holds_up_a_failover() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let (mut cluster, disks) = guard(&group);
    cluster.kill9(cluster.follower());
    let (leader, follower) = (cluster.leader_of_all(), cluster.follower());
    disks.hang(follower);
    group.master.kill9();
    wait_for_report(&cluster, leader, true);
    let health = cluster.node(leader).get("/v1/health");
    assert_eq!(health.status, 503, "{}", health.body);
    assert!(
        health.body.contains(&format!("the node {} ", cluster.id(follower))),
        "{}",
        health.body
    );
    assert_eq!(group.replicas[0].times_promoted(), 0, "nothing is recorded yet");
    disks.release(follower);
    cluster.wait_masters(&[&group.replicas[0].addr()], PATIENCE);
}
