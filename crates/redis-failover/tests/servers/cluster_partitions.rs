//! Real network partitions. Every node and every server has its own host, and packets can be
//! dropped between any two of them.
//!
//! A cut looks like silence, never like a refusal. So every cause here is `unreachable` or
//! `silent`, and each needs `max_down_time` (1 s) and the agreement of a majority.

mod blackout;
mod dead_links;
mod elections;
mod giving_way;
mod only_copy;
mod relayed;

use crate::common;

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use serde_json::Value;

use common::daemon::instance;
use common::netns::Host;
use common::scenario::{failovers, holds_for, times_told, wait_until_guarded};
use common::together::{
    assert_promoted_once, holds_quiet, holds_quiet_for, register, start_guard,
    wait_for_diagnosis_at, wait_until_settled,
};
use common::wire::Wire;
use common::{
    Agree, Cluster, Group, Network, Options, PATIENCE, Server, ServerKind, Store, Writer,
    wait_until,
};

/// Much longer than `max_down_time`, an election and a failover together.
const CUT: Duration = Duration::from_secs(3);

/// Longer than a replica's last contact with an idle master counts: the ping period (one second
/// here), plus two seconds, plus `max_down_time`.
const NO_NEWS: Duration = Duration::from_secs(6);

/// The hosts of a network: first the nodes', then the master's, then the replicas'.
struct Stage {
    // Fields are dropped in this order, so the processes end before their network.
    cluster: Cluster,
    group: Group,
    network: Network,
    nodes: usize,
    name: String,
    /// The nodes' connection to an external store.
    _wire: Option<Wire>,
}

impl Stage {
    /// Returns `None` if network namespaces are not available.
    fn set(nodes: usize, replicas: usize) -> Option<Self> {
        Self::set_by(Agree::Raft, nodes, replicas)
    }

    fn set_by(agree: Agree, nodes: usize, replicas: usize) -> Option<Self> {
        // An idle master pings its replicas every second, so that they notice silence within the
        // time of a test.
        let options = Options::new().set("repl-ping-replica-period", "1");
        Self::set_with(agree, nodes, replicas, &options, &[])
    }

    /// The same with these settings for the servers, and these flags for the nodes.
    fn set_with(
        agree: Agree,
        nodes: usize,
        replicas: usize,
        options: &Options,
        args: &[&str],
    ) -> Option<Self> {
        let network = Network::start(nodes + 1 + replicas)?;
        let on = |host: &Host| options.clone().on(host);
        let servers: Vec<Options> = network.hosts()[nodes..].iter().map(on).collect();
        let group = Group::start_each(ServerKind::Redis, &servers[0], &servers[1..]);
        let name = group.master.addr();
        let hosts = &network.hosts()[..nodes];
        let wire = (agree != Agree::Raft)
            .then(|| Wire::from(&network.ours(), &Store::shared(agree).addrs()));
        let cluster = match &wire {
            Some(wire) => Cluster::plan_on_through(hosts, agree, &wire.addr()),
            None => Cluster::plan_on(hosts),
        };
        let cluster = start_guard(cluster, &group, args);
        cluster.leader_of_all();
        Some(Self { cluster, group, network, nodes, name, _wire: wire })
    }

    fn node_host(&self, node: usize) -> &Host {
        self.network.host(node)
    }

    fn node_hosts(&self, nodes: &[usize]) -> Vec<&Host> {
        nodes.iter().map(|node| self.node_host(*node)).collect()
    }

    fn master_host(&self) -> &Host {
        self.network.host(self.nodes)
    }

    fn replica_host(&self, replica: usize) -> &Host {
        self.network.host(self.nodes + 1 + replica)
    }

    /// All nodes but these.
    fn others(&self, than: &[usize]) -> Vec<usize> {
        (0..self.nodes).filter(|node| !than.contains(node)).collect()
    }

    fn replicas(&self) -> Vec<&Server> {
        self.group.replicas.iter().collect()
    }

    /// What one node shows of the group.
    fn view(&self, node: usize) -> Value {
        self.cluster.node(node).group(&self.name).expect("a group stays")
    }

    /// Sends a request about the group to the leader, which has to accept it.
    #[track_caller]
    fn request(&self, what: &str, body: &str) {
        let path = format!("/v1/groups/{}/{what}", self.name);
        let answer = self.cluster.node(self.cluster.leader()).post(&path, body);
        assert_eq!(answer.status, 200, "{what}: {}", answer.body);
    }

    /// Waits until one node sees an instance in this state.
    fn wait_for_state(&self, node: usize, addr: &str, state: &str) {
        wait_until(&format!("node {node} sees {addr} {state}"), PATIENCE, || {
            (instance(&self.view(node), addr)?["state"] == state).then_some(())
        });
    }

    /// Waits until the nodes of one side agree on a leader among themselves.
    fn wait_for_leader_among(&self, nodes: &[usize]) -> usize {
        wait_until("one side agrees on a leader", PATIENCE, || {
            let leader = self.cluster.named_by(nodes[0])?;
            let all = nodes.iter().all(|node| self.cluster.named_by(*node) == Some(leader));
            (all && nodes.contains(&leader)).then_some(leader)
        })
    }

    /// Waits until these nodes know that they are too few to have a leader.
    fn wait_until_leaderless(&self, nodes: &[usize]) {
        for node in nodes {
            let what = format!("node {node} knows that it is cut off");
            wait_until(&what, PATIENCE, || self.cluster.named_by(*node).is_none().then_some(()));
        }
    }

    /// Whether this node marks its answers as stale, or as of unknown age.
    fn is_stale(&self, node: usize) -> bool {
        let answer = self.cluster.node(node).get("/v1/groups").json;
        answer["stale_ms"].as_u64().is_none_or(|ms| ms > 1000)
    }

    /// The master of one side's record, once its failover has ended.
    fn wait_for_failover_at(&self, node: usize) -> Value {
        wait_until("the failover has ended", PATIENCE, || {
            let newest = failovers(self.cluster.node(node), &self.name).into_iter().next()?;
            (newest["outcome"] != "running").then_some(newest)
        })
    }
}

/// The master's host has lost power. Its replicas would report their links as up for a minute, and
/// an idle master may be silent for ten seconds. So the replicas are told to reconnect.
#[test]
fn a_master_whose_host_is_gone_is_replaced_long_before_its_next_ping_is_due() {
    let options = Options::new().set("repl-ping-replica-period", "10");
    let Some(stage) = Stage::set_with(Agree::Raft, 3, 2, &options, &[]) else { return };
    let master = stage.master_host();
    for other in stage.network.hosts().iter().filter(|host| host.ip() != master.ip()) {
        stage.network.cut(master, other);
    }
    let entry = stage.wait_for_failover_at(stage.cluster.leader());
    assert_eq!((&entry["outcome"], &entry["cause"]), (&"done".into(), &"MasterUnreachable".into()));
    let gap = entry["write_gap_ms"].as_f64().expect("there was one");
    assert!(gap < 8_000.0, "{entry:#}");
}

/// A leader that cannot confirm its leadership may have been replaced, as it is here. It does not
/// act, although it sees the master die like the others. The group is healthy at first, and no node
/// changes it.
#[test]
fn a_leader_that_is_cut_from_its_peers_but_not_from_redis_acts_on_nothing() {
    let Some(mut stage) = Stage::set(3, 2) else { return };
    let old = stage.cluster.leader();
    let others = stage.others(&[old]);
    stage.network.split(&[stage.node_host(old)], &stage.node_hosts(&others));
    stage.wait_for_leader_among(&others);
    stage.wait_until_leaderless(&[old]);
    holds_quiet(&stage.cluster, &stage.name, &stage.name, 0, 0);
    let refused = stage.cluster.node(old).post("/master", "masters=127.0.0.1:1");
    assert_eq!(refused.status, 503, "{}", refused.body);
    wait_for_diagnosis_at(&stage.cluster, old, &stage.name, "QuorumLost");

    stage.group.master.kill9();
    let entry = stage.wait_for_failover_at(others[0]);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &1.into()), "{entry:#}");
    assert_ne!(entry["leader"], stage.cluster.id(old), "{entry:#}");
    let told: Vec<u64> = stage.replicas().into_iter().map(times_told).collect();
    holds_for(CUT, "the cut off one tells nobody anything and knows nothing new", || {
        stage.replicas().iter().zip(&told).all(|(replica, told)| times_told(replica) == *told)
            && stage.cluster.masters(old) == [stage.name.as_str()]
    });
    assert!(stage.is_stale(old));

    stage.network.join(&[stage.node_host(old)], &stage.node_hosts(&others));
    stage.cluster.wait_for_failover(&stage.name);
    wait_until_settled(&stage.cluster, &stage.name, &stage.replicas(), &new);
    assert_promoted_once(&stage.replicas(), &new);
    holds_quiet(&stage.cluster, &stage.name, &new, 1, 1);
}

/// The leader receives messages, but its own are lost. Its followers elect another leader. Its
/// proposals do not count, because they are never acknowledged.
#[test]
fn a_leader_that_can_receive_but_not_send_is_replaced() {
    let Some(stage) = Stage::set(3, 1) else { return };
    let old = stage.cluster.leader();
    let others = stage.others(&[old]);
    for other in stage.node_hosts(&others) {
        stage.network.cut_one_way(stage.node_host(old), other);
    }
    stage.wait_for_leader_among(&others);
    // It may have learned of the new leader, but cannot reach that node either.
    wait_until("it does not lead", PATIENCE, || {
        (stage.cluster.named_by(old) != Some(old)).then_some(())
    });
    let refused = stage.cluster.node(old).post("/master", &format!("masters={}", stage.name));
    assert!([503, 504].contains(&refused.status), "{}", refused.body);
    holds_quiet(&stage.cluster, &stage.name, &stage.name, 0, 0);
    for other in stage.node_hosts(&others) {
        stage.network.heal_one_way(stage.node_host(old), other);
    }
    stage.cluster.leader_of_all();
    holds_quiet(&stage.cluster, &stage.name, &stage.name, 0, 0);
    wait_until_settled(
        &stage.cluster,
        &stage.name,
        &stage.group.servers().collect::<Vec<_>>(),
        &stage.name,
    );
}

/// One node of three, even the leader, cannot reach the master. Two voters see it healthy, so only
/// the path is broken. That node asks the others, and does nothing.
#[test]
fn a_master_that_one_node_does_not_reach_stays_master() {
    let Some(stage) = Stage::set(3, 1) else { return };
    let leader = stage.cluster.leader();
    let follower = stage.others(&[leader])[0];
    for blind in [follower, leader] {
        stage.network.cut(stage.node_host(blind), stage.master_host());
        stage.wait_for_state(blind, &stage.name, "down");
        holds_quiet_for(CUT, &stage.cluster, &stage.name, &stage.name, 0, 0);
        let diagnosis = stage.view(leader)["diagnosis"].clone();
        assert_ne!(diagnosis["name"], "QuorumLost", "{diagnosis:#}");
        stage.network.heal(stage.node_host(blind), stage.master_host());
        stage.wait_for_state(blind, &stage.name, "up");
    }
    assert_eq!(times_told(&stage.group.replicas[0]), 0);
    wait_for_diagnosis_at(&stage.cluster, leader, &stage.name, "Healthy");
}

/// Neither the leader nor the replica reaches the master, so no replica vetoes a failover. But the
/// two other voters and the clients reach it. The majority does not consider it dead; only the path
/// to it is broken.
#[test]
fn a_master_that_the_leader_and_the_replica_miss_stays_master() {
    let Some(stage) = Stage::set(3, 1) else { return };
    let leader = stage.cluster.leader();
    let blind = [stage.node_host(leader), stage.replica_host(0)];
    stage.network.split(&blind, &[stage.master_host()]);
    stage.wait_for_state(leader, &stage.name, "down");
    holds_quiet_for(NO_NEWS, &stage.cluster, &stage.name, &stage.name, 0, 0);
    assert_eq!(times_told(&stage.group.replicas[0]), 0);
    stage.network.join(&blind, &[stage.master_host()]);
    stage.wait_for_state(leader, &stage.name, "up");
    stage.group.replicas[0].wait_for_link(&stage.group.master);
    wait_for_diagnosis_at(&stage.cluster, leader, &stage.name, "Healthy");
}

/// A follower saw the master silent, and was then stopped. Since then its path to the master was
/// restored, and the paths of the leader and the replica were cut. Its old vote and the leader's
/// would be a majority, and no replica would contradict them. But the master was never down for two
/// nodes at the same time.
#[test]
fn a_follower_does_not_vote_with_its_view_from_before_it_was_stopped() {
    let Some(mut stage) = Stage::set(3, 1) else { return };
    let leader = stage.cluster.leader();
    let follower = stage.others(&[leader])[0];
    let master = stage.name.clone();
    stage.network.cut(stage.node_host(follower), stage.master_host());
    stage.wait_for_state(follower, &master, "down");
    stage.cluster.freeze(follower);
    stage.network.heal(stage.node_host(follower), stage.master_host());
    let blind = [stage.node_host(leader), stage.replica_host(0)];
    stage.network.split(&blind, &[stage.master_host()]);
    stage.wait_for_state(leader, &master, "down");
    holds_quiet_for(NO_NEWS, &stage.cluster, &master, &master, 0, 0);
    stage.cluster.thaw(follower);
    holds_quiet_for(CUT, &stage.cluster, &master, &master, 0, 0);
    assert_eq!(times_told(&stage.group.replicas[0]), 0);
    let blind = [stage.node_host(leader), stage.replica_host(0)];
    stage.network.join(&blind, &[stage.master_host()]);
    stage.wait_for_state(leader, &master, "up");
    wait_for_diagnosis_at(&stage.cluster, stage.cluster.leader(), &master, "Healthy");
}

/// No node reaches the master, but clients and replicas do, and it keeps accepting writes. A
/// replica that hears from it has a veto, so no second master is created, and the diagnosis
/// explains why. When the master dies behind the cut, the replicas' links end, and the failover
/// proceeds.
#[test]
fn a_master_that_only_its_replicas_reach_stays_master_until_they_miss_it_too() {
    let Some(mut stage) = Stage::set(3, 2) else { return };
    let nodes = stage.node_hosts(&[0, 1, 2]);
    stage.network.split(&nodes, &[stage.master_host()]);
    let leader = stage.cluster.leader();
    wait_for_diagnosis_at(&stage.cluster, leader, &stage.name, "MasterUnreachableFromHere");
    let idle = stage.view(leader)["diagnosis"]["not_acting_because"].clone();
    assert!(idle.is_string(), "{idle}");
    holds_quiet_for(CUT, &stage.cluster, &stage.name, &stage.name, 0, 0);
    let mut writer = Writer::start(&stage.group);

    let killed_at = stage.group.master.kill9();
    let gap = writer.wait_for_gap(killed_at, &stage.name, PATIENCE);
    writer.stop();
    let entry = stage.cluster.wait_for_failover(&stage.name);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &1.into()), "{entry:#}");
    assert_eq!(entry["new_master"], gap.addr, "{entry:#}");
    wait_until_settled(&stage.cluster, &stage.name, &stage.replicas(), &gap.addr);
    assert_promoted_once(&stage.replicas(), &gap.addr);

    // It restarts behind the cut, and is demoted as soon as a node reaches it.
    stage.group.master.restart();
    stage.network.join(&stage.node_hosts(&[0, 1, 2]), &[stage.master_host()]);
    let all: Vec<&Server> = stage.group.servers().collect();
    wait_until_settled(&stage.cluster, &stage.name, &all, &gap.addr);
    holds_quiet(&stage.cluster, &stage.name, &gap.addr, 1, 1);
}

/// An unreachable replica causes no decision while the master is healthy. A failover happens
/// without it, and it is pointed at the new master when it is reachable again.
#[test]
fn a_replica_that_is_cut_off_comes_back() {
    let Some(mut stage) = Stage::set(3, 2) else { return };
    let cut = stage.group.replicas[0].addr();
    let everybody = |stage: &Stage, act: fn(&Network, &[&Host], &[&Host])| {
        let mut rest = stage.node_hosts(&[0, 1, 2]);
        rest.extend([stage.master_host(), stage.replica_host(1)]);
        act(&stage.network, &[stage.replica_host(0)], &rest);
    };
    everybody(&stage, Network::split);
    let leader = stage.cluster.leader();
    stage.wait_for_state(leader, &cut, "down");
    holds_quiet_for(CUT, &stage.cluster, &stage.name, &stage.name, 0, 0);
    everybody(&stage, Network::join);
    let addrs = stage.group.addrs();
    wait_until_guarded(stage.cluster.node(leader), &stage.name, &addrs);
    wait_for_diagnosis_at(&stage.cluster, leader, &stage.name, "Healthy");
    assert_eq!(times_told(&stage.group.replicas[0]), 0);

    stage.group.bring_in_step();
    everybody(&stage, Network::split);
    stage.wait_for_state(leader, &cut, "down");
    stage.group.master.kill9();
    let new = stage.group.replicas[1].addr();
    stage.cluster.wait_masters(&[&new], PATIENCE);
    stage.group.replicas[1].wait_for_role("master");
    everybody(&stage, Network::join);
    wait_until_settled(&stage.cluster, &stage.name, &stage.replicas(), &new);
    assert_promoted_once(&stage.replicas(), &new);
    stage.cluster.wait_for_failover(&stage.name);
    holds_quiet(&stage.cluster, &stage.name, &new, 1, 1);
}

#[test]
fn a_slow_candidate_is_awaited_if_the_other_replica_may_not_be_promoted() {
    // The hook runs the prepared command once, between the election and the promotion.
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("hook");
    std::fs::write(&script, "#!/bin/sh\nmv \"$0.next\" \"$0.now\" && . \"$0.now\"\nexit 0\n")
        .expect("a file");
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).expect("it may run");
    let hook = format!("-before_failover_script={}", script.display());
    let args = ["-max_down_time=10", &hook];
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &Options::new(), &args) else {
        return;
    };
    let backup = stage.group.replicas[1].addr();
    stage.group.replicas[1].cmd(&["CONFIG", "SET", "replica-priority", "0"]);
    wait_until("the priority is known", PATIENCE, || {
        (instance(&stage.view(stage.cluster.leader()), &backup)?["priority"] == 0).then_some(())
    });
    for _ in 0..3 {
        let slow = &stage.group.replicas[0];
        let (new, pause) = (
            slow.addr(),
            format!("redis-cli -h {} -p {} CLIENT PAUSE 2500", slow.ip(), slow.port()),
        );
        std::fs::write(script.with_extension("next"), pause).expect("a file");
        let killed_at = stage.group.master.kill9();
        stage.cluster.wait_masters(&[&new], PATIENCE);
        assert!(killed_at.elapsed() > Duration::from_secs(2), "the candidate was not paused");
        stage.group.master.restart();
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
    }
}

/// Three of five nodes are a majority and two are not, regardless of the previous leader. All nodes
/// see the master die. Only one side may replace it, or there would be two masters.
#[test]
fn of_two_halves_of_five_nodes_only_the_larger_one_acts() {
    for leader_is_with_the_larger in [true, false] {
        let Some(mut stage) = Stage::set(5, 2) else { return };
        let leader = stage.cluster.leader();
        let rest = stage.others(&[leader]);
        let smaller =
            if leader_is_with_the_larger { vec![rest[0], rest[1]] } else { vec![leader, rest[0]] };
        let larger = stage.others(&smaller);
        stage.network.split(&stage.node_hosts(&smaller), &stage.node_hosts(&larger));
        let heir = stage.wait_for_leader_among(&larger);
        for node in &smaller {
            // A follower may still hear the old leader, but neither knows the state of the other
            // side. The node must report that.
            wait_until(&format!("node {node} says that it is behind"), PATIENCE, || {
                stage.is_stale(*node).then_some(())
            });
            let refused = stage.cluster.node(*node).post("/master", "masters=127.0.0.1:1");
            // A request that was passed on to a leader on the other side has an unknown outcome.
            assert!(matches!(refused.status, 503 | 504), "{}", refused.body);
        }
        holds_quiet(&stage.cluster, &stage.name, &stage.name, 0, 0);

        stage.group.master.kill9();
        let entry = stage.wait_for_failover_at(heir);
        let new = entry["new_master"].as_str().expect("there is one").to_owned();
        assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &1.into()), "{entry:#}");
        let led = stage.cluster.number_of(entry["leader"].as_str().expect("it has one"));
        assert!(larger.contains(&led.expect("it is one of the nodes")), "{entry:#}");
        holds_for(CUT, "the smaller side stays with what it knows", || {
            smaller.iter().all(|node| stage.cluster.masters(*node) == [stage.name.as_str()])
        });
        let added = "127.0.0.1:1";
        register(&stage.cluster, heir, added);

        stage.network.join(&stage.node_hosts(&smaller), &stage.node_hosts(&larger));
        stage.cluster.wait_for_failover(&stage.name);
        stage.cluster.wait_masters(&[&new, added], PATIENCE);
        assert_promoted_once(&stage.replicas(), &new);
        stage.cluster.leader_of_all();
    }
}
