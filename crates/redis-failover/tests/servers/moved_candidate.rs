//! The name of a candidate is moved to another replica: before the election, or before the result of the failover is recorded.
//!
//! In the second case the next leader finds a replica with another run id under the candidate's name, as it would after a restart.
//! But the promoted server runs on.

use crate::common;

use std::time::Duration;

use common::daemon::{Launch, instance};
use common::netns::Network;
use common::scenario::{holds_for, wait_until_guarded};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, now, wait_until};
use serde_json::Value;
use tempfile::TempDir;

const PORT: u16 = 6379;
const NAMES: [&str; 3] = ["a", "b", "c"];
const GROUP: &str = "cache";
/// Far longer than a commit or a repair takes.
const QUIET: Duration = Duration::from_secs(1);

/// Three servers that are listed by their names, and the files of one node. Each has a host of its own.
struct NamedGroup {
    servers: Vec<Server>,
    addrs: [String; 3],
    dir: TempDir,
    network: Network,
}

impl NamedGroup {
    fn start() -> Option<Self> {
        let network = Network::start(4)?;
        let addrs = NAMES.map(|name| format!("{name}:{PORT}"));
        let mut this = Self { servers: Vec::new(), addrs, dir: common::temporary_dir(), network };
        this.restore_names();
        let [first, second, third] =
            [0, 1, 2].map(|at| Options::new().on(this.network.host(at)).at(PORT));
        let Group { master, replicas, .. } =
            Group::start_each(ServerKind::Redis, &first, &[second, third]);
        this.servers = [master].into_iter().chain(replicas).collect();
        let [a, b, c] = &this.addrs;
        let config =
            format!("[[group]]\nname = '{GROUP}'\nmaster = '{a}'\nreplicas = ['{b}', '{c}']");
        std::fs::write(this.dir.path().join("failover.toml"), config).expect("it is ours");
        this.register();
        Some(this)
    }

    /// Lets a node record the addresses of the names and the master's history. No view shows when that is complete.
    fn register(&self) {
        let mut node = self.start_node(&[]);
        let mut unsettled_at = now();
        node.wait_for(GROUP, PATIENCE, |view| {
            if view["diagnosis"]["name"] != "Healthy" || !view["instances"][3].is_null() {
                unsettled_at = now();
            }
            unsettled_at.elapsed() > QUIET
        });
        node.stop();
    }

    fn start_node(&self, env: &[(&str, &str)]) -> Daemon {
        let (host, dir) = (self.network.host(3), self.dir.path().display());
        let args = [
            &*format!("-config={dir}/failover.toml"),
            &format!("-raft_data_dir={dir}/raft"),
            &format!("-addr={}:0", host.ip()),
            "-raft_addr=127.0.0.1:12000",
            "-check_interval=100",
            "-crash_down_time=0",
        ];
        Daemon::try_start(&Launch { host: Some(host), env, ..Launch::of(&args) })
            .expect("it starts")
    }

    fn let_names_lead_to(&self, servers: [usize; 3]) {
        let ips = servers.map(|at| self.network.host(at).ip());
        for host in self.network.hosts() {
            host.give_names(&[0, 1, 2].map(|at| (NAMES[at], &*ips[at])));
        }
    }

    fn restore_names(&self) {
        self.let_names_lead_to([0, 1, 2]);
    }

    /// Kills the master, lets the node end right after the promotion, and moves the name. Returns the promoted server, and the
    /// one to which its name leads now.
    fn interrupt_failover(&mut self, master: usize) -> (usize, usize) {
        let mut node = self.start_node(&[("REDIS_FAILOVER_FAULT", "after-promote-verify=exit")]);
        wait_until_guarded(&node, GROUP, &self.addrs);
        self.servers[master].kill9();
        node.wait_for_end(PATIENCE);
        let is_promoted = |at: &usize| *at != master && self.servers[*at].role() == "master";
        let promoted = (0..3).find(is_promoted).expect("a replica was promoted");
        let other = 3 - master - promoted;
        self.let_names_lead_to([0, 1, 2].map(|at| if at == promoted { other } else { at }));
        (promoted, other)
    }

    fn restart_as_replica(&mut self, dead: usize, master: usize) {
        let [dead, master] = self.servers.get_disjoint_mut([dead, master]).expect("they are two");
        dead.restart_as_replica_of(master);
    }

    fn wait_until_all_have(&self, node: &Daemon, round: &str) {
        wait_until_guarded(node, GROUP, &self.addrs);
        for server in &self.servers {
            wait_until("it has the write", PATIENCE, || {
                server.try_cmd(&["GET", "round"]).ok().filter(|value| value == round)
            });
        }
    }
}

#[test]
fn the_group_halts_if_the_old_master_follows_the_promoted_server() {
    let Some(mut group) = NamedGroup::start() else { return };
    let mut master = 0;
    for round in ["1", "2", "3"] {
        let (promoted, _) = group.interrupt_failover(master);
        group.servers[promoted].cmd(&["SET", "round", round]);
        group.restart_as_replica(master, promoted);
        let mut node = group.start_node(&[]);
        node.wait_for(GROUP, PATIENCE, |view| view["status"] == "halted");
        holds_for(QUIET, "there is one master", || {
            (0..3).all(|at| (group.servers[at].role() == "master") == (at == promoted))
        });

        group.restore_names();
        let name = &group.addrs[promoted];
        node.wait_for(GROUP, PATIENCE, |view| {
            instance(view, name).is_some_and(|it| it["role"] == "master")
        });
        assert_eq!(node.post(&format!("/v1/groups/{GROUP}/resume"), "").status, 200);
        node.wait_for(GROUP, PATIENCE, |view| view["master"] == *name);
        group.wait_until_all_have(&node, round);
        node.stop();
        master = promoted;
    }
}

#[test]
fn the_other_replica_takes_over_if_the_old_master_stays_dead() {
    let Some(mut group) = NamedGroup::start() else { return };
    // The candidate is never `a`. A registered name that is moved counts as one that follows the master, and leaves the group.
    group.servers[1].cmd(&["CONFIG", "SET", "replica-priority", "1"]);
    let mut master = 0;
    for round in ["1", "2", "3"] {
        let (promoted, other) = group.interrupt_failover(master);
        let mut node = group.start_node(&[]);
        node.wait_for(GROUP, PATIENCE, |view| view["master"] == group.addrs[other]);
        node.wait_for_log("or its address leads to another server now", PATIENCE);
        group.servers[other].cmd(&["SET", "round", round]);

        group.restore_names();
        group.servers[promoted].wait_for_role("slave");
        group.restart_as_replica(master, other);
        group.wait_until_all_have(&node, round);
        node.stop();
        master = other;
    }
}

#[test]
fn a_replica_is_not_promoted_under_the_name_of_a_dead_one() {
    let Some(mut group) = NamedGroup::start() else { return };
    let moved = group.addrs[1].clone();
    let offset = |view: &Value| instance(view, &moved).and_then(|it| it["offset"].as_u64());
    for (round, master, other) in [("1", 0, 2), ("2", 2, 0), ("3", 0, 2)] {
        // A node that saw the restarts of the last round could not rule out an outdated name.
        let mut node = group.start_node(&[]);
        let first = offset(&wait_until_guarded(&node, GROUP, &group.addrs));
        // One more answer shows that the two replicas run at the same time.
        group.servers[master].cmd(&["SET", "before", round]);
        node.wait_for(GROUP, PATIENCE, |view| offset(view) > first);
        group.servers[1].kill9();
        let is =
            |view: &Value, state| instance(view, &moved).is_some_and(|it| it["state"] == state);
        node.wait_for(GROUP, PATIENCE, |view| is(view, "down"));
        group.let_names_lead_to([0, other, 2]);
        node.wait_for(GROUP, PATIENCE, |view| is(view, "up"));
        let answer =
            node.post(&format!("/v1/groups/{GROUP}/switchover"), &format!(r#"{{"to":"{moved}"}}"#));
        let why = format!("{moved} leads to {} now", group.addrs[other]);
        assert!(answer.status == 409 && answer.body.contains(&why), "{}", answer.body);

        group.servers[master].kill9();
        let view = node.wait_for(GROUP, PATIENCE, |view| view["master"] != group.addrs[master]);
        assert_eq!(view["master"], group.addrs[other], "{}", node.log());
        group.servers[other].cmd(&["SET", "round", round]);

        group.restore_names();
        group.restart_as_replica(master, other);
        group.restart_as_replica(1, other);
        group.wait_until_all_have(&node, round);
        node.stop();
    }
}
