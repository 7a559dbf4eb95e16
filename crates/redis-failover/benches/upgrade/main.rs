//! `make upgrade-test`: three nodes of an earlier release are replaced one by one by this one, and back, while clients write.
//! After each step the master is killed, and the current leader replaces it. The first node of each release gets its record
//! as a snapshot of several chunks from a leader of the other one.
//!
//! `REDIS_FAILOVER_OLD` is the program of the earlier release.

#![allow(clippy::print_stdout, reason = "what happens is what this program is for")]

#[path = "../../tests/common/mod.rs"]
mod common;

use std::path::{Path, PathBuf};

use memchr::memmem;
use serde_json::{Value, json};

use common::ports::Port;
use common::together::{start_guard, wait_until_settled};
use common::{Cluster, Daemon, Group, PATIENCE, Server, ServerKind, Writer, wait_until};

const NODES: usize = 3;
/// After this number of decisions, no leader has the one before them in its log any more.
const FORGOTTEN_AFTER: usize = 1300;
/// With so many groups, each paused with a reason that is stored in 2,000 bytes, a snapshot needs more than one chunk of 1 MB.
/// Probing twice as many takes both cores of a small machine, because the nodes are not optimised.
const BALLAST_GROUPS: usize = 550;
/// Without optimisation, the first release needs over a second to send a chunk on a slow machine. With the default times it
/// loses its leadership meanwhile, and begins the snapshot again.
const SLOW_ELECTIONS: [&str; 2] = ["-raft_election_min_ms=2000", "-raft_election_max_ms=3000"];
/// A part of the line that a node logs about another one.
const CANNOT_ENCRYPT: &str = "which cannot encrypt";

struct Upgrade {
    cluster: Cluster,
    group: Group,
    name: String,
    master: String,
    writer: Writer,
    failovers: usize,
    old_keeps_settings: bool,
    old_encrypts: bool,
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
    let args = [secret.as_str(), SLOW_ELECTIONS[0], SLOW_ELECTIONS[1]];
    let cluster = start_guard(Cluster::plan(NODES).with_binary(&old), &group, &args);
    let (writer, master) = (Writer::start(&group), name.clone());
    let old_keeps_settings =
        cluster.node(0).get(&format!("/v1/groups/{name}/settings")).status == 200;
    // No route tells that, but only a release that encrypts has this message.
    let program = std::fs::read(&old).expect("it was started");
    let old_encrypts = memmem::find(&program, CANNOT_ENCRYPT.as_bytes()).is_some();
    let mut upgrade = Upgrade {
        cluster,
        group,
        name,
        master,
        writer,
        failovers: 0,
        old_keeps_settings,
        old_encrypts,
    };
    println!("{NODES} nodes of the earlier release");
    upgrade.fail_over();
    upgrade.replace_all(&Daemon::binary(), "this release");
    upgrade.restart_with_default_elections();
    upgrade.replace_all(&old, "the earlier release");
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
            if count == 0 {
                self.start_far_behind(node);
            } else {
                self.cluster.start(node);
            }
            self.wait_until_joined(node);
            println!("{} of {NODES} nodes are of {release}", count + 1);
            if binary == Daemon::binary() {
                self.tune(node, self.old_keeps_settings || count + 1 == NODES);
            }
            self.fail_over();
            if binary == Daemon::binary() {
                self.check_encryption(node, self.old_encrypts || count + 1 == NODES);
            }
        }
    }

    /// All nodes need the same times, so they stop together.
    fn restart_with_default_elections(&mut self) {
        for node in 0..NODES {
            assert_eq!(self.cluster.stop(node).code(), Some(0));
        }
        self.cluster.unset("-raft_election_min_ms");
        self.cluster.unset("-raft_election_max_ms");
        (0..NODES).for_each(|node| self.cluster.start(node));
        (0..NODES).for_each(|node| self.wait_until_joined(node));
    }

    /// Starts a node after it has missed so many decisions that it needs a snapshot.
    fn start_far_behind(&mut self, node: usize) {
        let path = format!("/v1/groups/{}", self.name);
        let reason = |number: usize| format!("pause {number} after {} failovers", self.failovers);
        let (first, last) = (reason(0), reason(FORGOTTEN_AFTER));
        let (leader, closed) = (self.cluster.leader(), Port::take());
        let addr =
            |number| format!("127.0.{}.{}:{}", number / 250, number % 250 + 1, closed.number());
        let ballast = (0..BALLAST_GROUPS).map(addr).collect::<Vec<_>>().join(",");
        let ballast = format!("masters={ballast}");
        let pause = |reason: &str| json!({ "reason": reason }).to_string();
        self.change(leader, "POST", "/master", &ballast);
        let long = "\"".repeat(1000);
        self.change(leader, "POST", "/v1/pause", &pause(&long));
        for number in 0..=FORGOTTEN_AFTER {
            self.change(leader, "POST", &format!("{path}/pause"), &pause(&reason(number)));
        }
        self.cluster.start(node);
        wait_until("the node has the last decision", PATIENCE, || {
            self.cluster.node(node).get(&path).body.contains(&last).then_some(())
        });
        let stored =
            std::fs::read(self.cluster.data_dir(node).join("record.log")).expect("a store");
        assert!(memmem::find(&stored, first.as_bytes()).is_none(), "it got no snapshot");
        assert!(stored.len() > 2000 * BALLAST_GROUPS, "the snapshot fits into one chunk");
        let view = self.cluster.node(node).get("/v1/groups").json;
        let has_reason =
            |group: &&Value| group["status_reason"].as_str().is_some_and(|it| it.contains(&long));
        let groups = view["groups"].as_array().expect("a list");
        assert_eq!(groups.iter().filter(has_reason).count(), BALLAST_GROUPS);
        self.change(node, "DELETE", "/master", &ballast);
        self.change(node, "POST", &format!("{path}/resume"), "");
    }

    /// Repeats a request until it succeeds.
    fn change(&self, node: usize, method: &str, path: &str, body: &str) {
        wait_until(path, PATIENCE, || {
            (self.cluster.node(node).request(method, path, body).status == 200).then_some(())
        });
    }

    /// A node of this release logs the other nodes that cannot encrypt.
    fn check_encryption(&self, node: usize, all_encrypt: bool) {
        let names_one = || self.cluster.log(node).contains(CANNOT_ENCRYPT).then_some(());
        if all_encrypt {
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
            let is_reachable = |member: &Value| member["reachable"] == true;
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
