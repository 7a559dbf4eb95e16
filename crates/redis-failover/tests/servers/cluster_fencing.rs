//! Fencing with three nodes. The next leader carries out the decisions of the previous one, and one
//! node's view alone never lifts a fence.

use crate::common;

use std::time::Duration;

use common::scenario::{holds_for, wait_for_entry};
use common::together::{guard, start_guard, wait_until_settled};
use common::{
    Cluster, Group, Network, Options, PATIENCE, Server, ServerKind, Writer, now, wait_until,
};

const ON: [&str; 2] = ["-fencing=min-replicas", "-max_down_time=1"];
const MAX_LAG: Duration = Duration::from_secs(2);
/// A server checks its replicas once a second, and counts whole seconds. The rest is a margin for a
/// busy machine.
const COUNTING: Duration = Duration::from_secs(8);
/// Far longer than a master that is cut off takes writes.
const CUT: Duration = Duration::from_secs(20);

#[track_caller]
fn wait_for_setting<'a>(servers: impl Iterator<Item = &'a Server>, wanted: &str) {
    for server in servers {
        let what = format!("min-replicas-to-write of {} is {wanted}", server.addr());
        wait_until(&what, PATIENCE, || {
            server.setting("min-replicas-to-write").filter(|it| it == wanted)
        });
    }
}

/// The leader dies with the master, and the next leader dies during the failover. The old master
/// still accepts no write.
#[test]
fn a_fence_outlasts_the_leaders_that_set_it() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut cluster = guard(&group, &ON);
    group.wait_until_fenced();
    let mut writer = Writer::start(&group);
    let leader = cluster.leader();
    cluster.kill9(leader);
    let killed_at = group.master.kill9();
    let dead_at = now();
    let gap = writer.wait_for_gap(killed_at, &name, PATIENCE);
    cluster.start(leader);
    let restarted_at = now();
    group.master.restart();
    wait_until_settled(&cluster, &name, &group.servers().collect::<Vec<_>>(), &gap.addr);
    group.wait_until_fenced();
    writer.stop();
    assert_eq!(writer.acknowledged_after(&name, dead_at).len(), 0);
    assert!(!writer.acknowledged_after(&gap.addr, restarted_at).is_empty());

    // Any leader knows the servers' original setting.
    let leader = cluster.leader();
    cluster.kill9(leader);
    let survivor = (leader + 1) % 3;
    cluster.leader_of_all();
    let answer = cluster.node(survivor).delete(&format!("/master?masters={name}"));
    assert_eq!(answer.status, 200, "{}", answer.body);
    wait_for_setting(group.servers(), "0");
    wait_until("nobody guards it", PATIENCE, || {
        cluster
            .answering()
            .into_iter()
            .all(|node| cluster.node(node).get("/master").body.is_empty())
            .then_some(())
    });
}

/// The only replica and the leader are lost together. The next leader lifts the master's fence, and
/// later sets it again.
#[test]
fn the_next_leader_opens_a_master_whose_last_replica_is_lost() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &ON);
    group.wait_until_fenced();
    let mut writer = Writer::start(&group);
    group.replicas[0].kill9();
    let leader = cluster.leader();
    cluster.kill9(leader);
    wait_for_setting([&group.master].into_iter(), "0");
    writer.wait_for_write(&name);
    let heir = cluster.leader_of_all();
    let lowered = wait_for_entry(cluster.node(heir), &name, ("repair", &name, "done"));
    assert!(
        lowered["reason"].as_str().is_some_and(|why| why.contains("lowered to 0")),
        "{lowered}"
    );
    group.replicas[0].restart();
    wait_for_setting(group.servers(), "1");
    holds_for(Duration::from_millis(500), "one entry for each", || {
        let history = cluster.node(heir).history(&name);
        history.iter().filter(|entry| entry["kind"] == "repair").count() <= 2
    });
    writer.stop();
}

/// The only replica restarts at once, and takes long to load its dump.
#[test]
fn a_master_accepts_writes_while_its_last_replica_loads_its_data() {
    let Some(network) = Network::start(3) else { return };
    let on = |host| Options::new().on(network.host(host)).set("rdbcompression", "no");
    let replica = on(1).set("loading-process-events-interval-bytes", "1024");
    let mut group = Group::start_each(ServerKind::Redis, &on(0), &[replica]);
    // With values of this size, a loading server answers after each key.
    let fill = "for i = 1, 5000 do redis.call('SET', i, string.rep('x', 1100)) end";
    group.master.cmd(&["EVAL", fill, "0"]);
    let _cluster = start_guard(Cluster::plan_on(network.hosts()), &group, &ON);
    for _ in 0..3 {
        group.wait_in_step();
        group.wait_until_fenced();
        let replica = &mut group.replicas[0];
        replica.save();
        replica.cmd(&["CONFIG", "SET", "key-load-delay", "20000"]);
        replica.cmd(&["CONFIG", "REWRITE"]);
        replica.kill9();
        replica.restart();
        wait_for_setting([&group.master].into_iter(), "0");
        assert_eq!(group.master.cmd(&["SET", "key", "value"]), "OK");
        assert_eq!(replica.info("persistence")["loading"], "1");
        replica.cmd(&["CONFIG", "SET", "key-load-delay", "0"]);
    }
}

/// A master that is cut off from the program and its replicas, but not from its clients, stops
/// accepting writes by itself. When it is back, it accepts no write before it becomes a replica.
#[test]
fn a_master_that_is_cut_off_stops_accepting_writes_and_never_resumes() {
    let Some(network) = Network::start(4) else { return };
    let on = |host| Options::new().on(host).set("repl-ping-replica-period", "1");
    let servers: Vec<Options> = network.hosts()[1..].iter().map(on).collect();
    let group = Group::start_each(ServerKind::Redis, &servers[0], &servers[1..]);
    let name = group.master.addr();
    let cluster = start_guard(Cluster::plan_on(&network.hosts()[..1]), &group, &ON);
    group.wait_until_fenced();
    let mut writer = Writer::start(&group);
    let others = [0, 2, 3].map(|host| network.host(host));
    network.split(&[network.host(1)], &others);
    let cut_at = now();
    let gap = writer.wait_for_gap(cut_at, &name, PATIENCE);
    std::thread::sleep(CUT.saturating_sub(cut_at.elapsed()));
    network.join(&[network.host(1)], &others);
    wait_until_settled(&cluster, &name, &group.servers().collect::<Vec<_>>(), &gap.addr);
    writer.stop();
    let late = writer.acknowledged_after(&name, cut_at + MAX_LAG + COUNTING);
    assert_eq!(
        late.len(),
        0,
        "the last one {:?} after the cut",
        late.last().map(|w| w.sent_at - cut_at)
    );
    assert!(!writer.acknowledged_after(&gap.addr, cut_at).is_empty());
}
