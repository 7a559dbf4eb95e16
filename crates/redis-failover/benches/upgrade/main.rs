//! `make upgrade-test`: three nodes of an earlier release are replaced one by one by this one, and back, while clients write.
//! After each step the master is killed, and the current leader replaces it.
//!
//! `REDIS_FAILOVER_OLD` is the program of the earlier release.

#![allow(clippy::print_stdout, reason = "what happens is what this program is for")]

#[path = "../../tests/common/mod.rs"]
mod common;

use std::path::{Path, PathBuf};

use common::together::{start_guard, wait_until_settled};
use common::{Cluster, Daemon, Group, PATIENCE, Server, ServerKind, Writer, wait_until};

const NODES: usize = 3;

struct Upgrade {
    cluster: Cluster,
    group: Group,
    name: String,
    master: String,
    writer: Writer,
    failovers: usize,
}

fn main() {
    let old = std::env::var_os("REDIS_FAILOVER_OLD").map(PathBuf::from);
    let old = old.expect("REDIS_FAILOVER_OLD names the program of the earlier release");
    let group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let dir = common::temporary_dir();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "only the nodes know this").expect("there is room");
    let secret = format!("-cluster_secret_file={}", secret.display());
    let cluster = start_guard(Cluster::plan(NODES).with_binary(&old), &group, &[&secret]);
    let (writer, master) = (Writer::start(&group), name.clone());
    let mut upgrade = Upgrade { cluster, group, name, master, writer, failovers: 0 };
    println!("{NODES} nodes of the earlier release");
    upgrade.fail_over();
    for (binary, release) in [(Daemon::binary(), "this release"), (old, "the earlier release")] {
        upgrade.replace_all(&binary, release);
    }
    println!("ok: {} failovers", upgrade.failovers);
}

impl Upgrade {
    /// Replaces the nodes one at a time, the leader last, as docs/upgrading.md describes.
    fn replace_all(&mut self, binary: &Path, release: &str) {
        let leader = self.cluster.leader_of_all();
        self.cluster.set_binary(binary);
        let followers = (0..NODES).filter(|node| *node != leader);
        for (count, node) in followers.chain([leader]).enumerate() {
            assert_eq!(self.cluster.stop(node).code(), Some(0));
            self.cluster.start(node);
            self.wait_until_joined(node);
            println!("{} of {NODES} nodes are of {release}", count + 1);
            if binary == Daemon::binary() {
                self.tune(node, count + 1 == NODES);
            }
            self.fail_over();
            if binary == Daemon::binary() {
                self.check_encryption(node, count + 1 == NODES);
            }
        }
    }

    /// A node of this release logs the other nodes that cannot encrypt. The last upgraded node
    /// finds none.
    fn check_encryption(&self, node: usize, is_last: bool) {
        let names_one = || self.cluster.log(node).contains("cannot encrypt").then_some(());
        if is_last {
            assert_eq!(names_one(), None, "{}", self.cluster.log(node));
        } else {
            wait_until("it names a node that cannot encrypt", PATIENCE, names_one);
        }
    }

    /// An old node would drop a setting that was changed at run time, so changes are refused until
    /// all nodes can store them.
    fn tune(&self, node: usize, all_keep_it: bool) {
        let path = format!("/v1/groups/{}/settings", self.name);
        let answer = || self.cluster.node(node).request("PATCH", &path, r#"{"parallel_syncs":2}"#);
        if !all_keep_it {
            let refusal = answer();
            assert_eq!(refusal.status, 409, "{}", refusal.body);
            assert!(refusal.body.contains("runs an older release"), "{}", refusal.body);
            return;
        }
        wait_until("a setting can be changed", PATIENCE, || (answer().status == 200).then_some(()));
        let kept = self.cluster.node(node).get(&path).json;
        assert_eq!(kept["settings"]["parallel_syncs"]["from"], "request", "{kept}");
    }

    /// Waits for the condition that docs/upgrading.md requires before the next node is stopped.
    fn wait_until_joined(&self, node: usize) {
        wait_until("the node is back", PATIENCE, || {
            let is_healthy = self.cluster.node(node).get("/v1/health").status == 200;
            let is_reachable = |member: &serde_json::Value| member["reachable"] == true;
            let members = self.cluster.members(node);
            (is_healthy && members.len() == NODES && members.iter().all(is_reachable)).then_some(())
        });
        self.cluster.leader_of_all();
    }

    /// Kills the master, and starts it again when it was replaced.
    fn fail_over(&mut self) {
        let old = self.master.clone();
        let killed_at = self.group.server_mut(&old).kill9();
        let gap = self.writer.wait_for_gap(killed_at, &old, PATIENCE);
        self.failovers += 1;
        let entry = self.cluster.wait_for_failovers(&self.name, self.failovers);
        assert_eq!(
            (&entry["outcome"], &entry["old_master"]),
            (&"done".into(), &old.as_str().into())
        );
        self.master = entry["new_master"].as_str().expect("there is one").to_owned();
        assert_eq!(self.master, gap.addr, "clients write to the new master");
        println!("  {old} was replaced by {} after {} ms", self.master, gap.length.as_millis());
        self.group.server_mut(&old).restart();
        let servers: Vec<&Server> = self.group.servers().collect();
        wait_until_settled(&self.cluster, &self.name, &servers, &self.master);
    }
}
