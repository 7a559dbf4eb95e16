//! What other programs find in the ZooKeeper or etcd that nodes use, and what the nodes do when that
//! is changed or fails.

use crate::common;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use zookeeper_client::{Acl, AuthId, Permission};

use common::scenario::wait_until_guarded;
use common::store::on_each_external;
use common::together::{register, start_guard, wait_for_diagnosis_at};
use common::wire::Wire;
use common::zookeeper::Zk;
use common::{Agree, Cluster, Group, PATIENCE, Server, ServerKind, Store, wait_until};

/// A node keeps trying to join the members, also if its first session ends before that succeeds.
#[test]
fn a_node_that_could_not_join_at_first_joins_later() {
    if !Agree::Zk.is_there() {
        return;
    }
    let store = Store::shared(Agree::Zk);
    let mut cluster = Cluster::plan_by(Agree::Zk, 2);
    let base = cluster.setting("-zk_path").expect("it was set").to_owned();
    cluster.start(0);
    wait_until("it votes", PATIENCE, || (cluster.member_addrs(0).len() == 1).then_some(()));
    let zk = Zk::connect(&store.addrs(), None);
    let let_all = |acls: &[Acl]| zk.set_acl(&format!("{base}/members"), acls);
    let_all(&[Acl::new(Permission::READ | Permission::ADMIN, AuthId::anyone())]);
    cluster.start(1);
    cluster.node(1).wait_for_log("cannot write its own entries", PATIENCE);
    assert_eq!(cluster.member_addrs(0).len(), 1);
    let mut candidates = zk.children(&format!("{base}/candidates"));
    candidates.sort();
    let last = format!("{base}/candidates/{}", candidates[1]);
    zk.delete(&last);
    wait_until("it is refused in the next session, too", PATIENCE, || {
        (cluster.log(1).matches("cannot write its own entries").count() >= 2).then_some(())
    });
    let_all(&[Acl::new(Permission::ALL, AuthId::anyone())]);
    wait_until("both vote", PATIENCE, || (cluster.member_addrs(0).len() == 2).then_some(()));
}

/// Of two processes with one name, the operator stops the older one.
#[test]
fn a_stopping_node_keeps_the_entry_of_another_process_with_its_name() {
    if !Agree::Zk.is_there() {
        return;
    }
    let mut cluster = Cluster::plan_by(Agree::Zk, 1);
    cluster.start_all();
    cluster.leader_of_all();
    let zk = Zk::connect(&Store::shared(Agree::Zk).addrs(), None);
    let nodes = format!("{}/nodes", cluster.setting("-zk_path").expect("it was set"));
    let names = zk.children(&nodes);
    let entry = format!("{nodes}/{}", names[0]);
    let value = zk.json(&entry).to_string();
    zk.delete(&entry);
    zk.create(&entry, &value);
    assert!(cluster.stop(0).success());
    assert_eq!(zk.children(&nodes), names);
}

/// Of two processes with one name, the operator stops the newer one, which has replaced the entry.
#[test]
fn a_node_whose_entry_is_gone_registers_again() {
    if !Agree::Zk.is_there() {
        return;
    }
    let mut cluster = Cluster::plan_by(Agree::Zk, 1);
    cluster.start_all();
    let zk = Zk::connect(&Store::shared(Agree::Zk).addrs(), None);
    let nodes = format!("{}/nodes", cluster.setting("-zk_path").expect("it was set"));
    for _ in 0..3 {
        cluster.leader_of_all();
        let entry = format!("{nodes}/{}", zk.children(&nodes)[0]);
        zk.delete(&entry);
        wait_until("the entry is back", PATIENCE, || zk.get(&entry).ok());
    }
}

/// Otherwise no node leads until the old sessions expire, or one that was lost together with a server of ZooKeeper comes first.
#[test]
fn a_leader_keeps_its_place_through_long_outages_of_zookeeper() {
    if !Agree::Zk.is_there() {
        return;
    }
    let mut store = Store::start(Agree::Zk, 1);
    let mut cluster = Cluster::plan_through(&store, 1).set("-zk_session_timeout_ms=5000");
    cluster.start_all();
    let path = format!("{}/candidates", cluster.setting("-zk_path").expect("it was set"));
    let candidates = |store: &Store| {
        cluster.leader_of_all();
        Zk::connect(&store.addrs(), None).children(&path)
    };
    let first = candidates(&store);
    for _ in 0..3 {
        let ends = || cluster.log(0).matches("has no session").count();
        let before = ends();
        store.kill9(0);
        wait_until("the client gives up", PATIENCE, || (ends() > before).then_some(()));
        store.restart(0);
        assert_eq!(candidates(&store), first);
    }
}

#[test]
fn a_node_whose_entry_in_etcd_is_gone_registers_again() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let mut cluster = Cluster::plan_by(Agree::Etcd, 1);
    cluster.start_all();
    let prefix = cluster.setting("-etcd_prefix").expect("it was set");
    let [key, end] = ['/', '0'].map(|last| STANDARD.encode(format!("{prefix}/nodes{last}")));
    let ask = |path| Store::shared(Agree::Etcd).ask(path, &json!({ "key": key, "range_end": end }));
    for _ in 0..3 {
        cluster.leader_of_all();
        assert_eq!(ask("/v3/kv/deleterange")["deleted"], "1");
        wait_until("the entry is back", PATIENCE, || {
            (ask("/v3/kv/range")["count"] == "1").then_some(())
        });
    }
}

/// The original's tools can still read the list of masters, the leader and the candidates. The
/// groups that the original guarded stay guarded without being registered again.
#[test]
fn zookeeper_keeps_the_original_programs_layout_and_its_masters_are_imported() {
    if !Agree::Zk.is_there() {
        return;
    }
    let store = Store::shared(Agree::Zk);
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = Cluster::plan_by(Agree::Zk, 2);
    let base = cluster.setting("-zk_path").expect("it was set").to_owned();
    let zk = Zk::connect(&store.addrs(), None);
    zk.create(&format!("{base}/masters"), &json!([name]).to_string());
    cluster.start_all();
    cluster.wait_masters(&[&name], PATIENCE);
    cluster.wait_until_guarded(&name, &group.addrs());

    assert_eq!(zk.json(&format!("{base}/masters")), json!([name]));
    let leader = cluster.leader_of_all();
    wait_until("it is written down who leads", PATIENCE, || {
        let written = zk.json(&format!("{base}/leader"));
        let http = cluster.node(leader).http().to_string();
        (written["addr"] == http && written["pid"].is_u64()).then_some(())
    });
    let candidates = zk.children(&format!("{base}/candidates"));
    assert_eq!(candidates.len(), 2, "{candidates:?}");
    let digits = |name: &str| name.strip_prefix("lock-").is_some_and(|digits| digits.len() == 10);
    assert!(candidates.iter().all(|name| digits(name)), "{candidates:?}");

    group.master.kill9();
    let new = group.replicas[0].addr();
    cluster.wait_masters(&[&new], PATIENCE);
    assert_eq!(zk.json(&format!("{base}/masters")), json!([new]));
    cluster.wait_for_failover(&name);
    let stored = zk.json(&format!("{base}/groups/{name}"));
    assert_eq!((&stored["version"], &stored["entry"]["epoch"]), (&"1".into(), &1.into()));
    assert!(stored["entry"]["instances"].is_object(), "{stored:#}");
    assert!(!zk.children(&format!("{base}/groups/{name}")).is_empty(), "its history is below it");
}

#[test]
fn a_master_that_is_both_imported_and_configured_is_one_group_with_its_name() {
    if !Agree::Zk.is_there() {
        return;
    }
    let groups = [1, 0].map(|replicas| Group::start(ServerKind::Redis, replicas));
    let [named, other] = groups.each_ref().map(|group| group.master.addr());
    let dir = common::temporary_dir();
    let path = dir.path().join("failover.toml");
    std::fs::write(&path, format!("[[group]]\nname = 'g'\nmaster = '{named}'\n"))
        .expect("the directory is ours");
    let mut cluster = Cluster::plan_by(Agree::Zk, 3).set(&format!("-config={}", path.display()));
    let base = cluster.setting("-zk_path").expect("it was set").to_owned();
    let zk = Zk::connect(&Store::shared(Agree::Zk).addrs(), None);
    zk.create(&format!("{base}/masters"), &json!([named, other]).to_string());
    cluster.start_all();
    cluster.wait_until_guarded("g", &groups[0].addrs());
    let mut stored = zk.children(&format!("{base}/groups"));
    stored.sort();
    assert_eq!(stored, [other, "g".to_owned()]);
}

#[test]
fn a_store_that_refuses_decisions_is_named_in_the_log() {
    if !Agree::Zk.is_there() {
        return;
    }
    let mut cluster = Cluster::plan_by(Agree::Zk, 1);
    cluster.start_all();
    let zk = Zk::connect(&Store::shared(Agree::Zk).addrs(), None);
    let groups = format!("{}/groups", cluster.setting("-zk_path").expect("it was set"));
    zk.set_acl(&groups, &[Acl::new(Permission::READ, AuthId::anyone())]);
    wait_until("the log names the refusal", PATIENCE, || {
        assert_ne!(cluster.node(0).post("/master", "masters=127.0.0.1:1").status, 200);
        cluster.log(0).contains("zk did not store a decision").then_some(())
    });
}

#[test]
fn each_outage_of_etcd_is_named_in_the_log() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let mut store = Store::start(Agree::Etcd, 1);
    let mut cluster = Cluster::plan(1).through(Agree::Etcd, &store.addrs());
    cluster.start_all();
    let count = || cluster.log(0).matches("this node cannot act without etcd").count();
    for _ in 0..3 {
        wait_until("the node is healthy", PATIENCE, || {
            (cluster.node(0).get("/v1/health").status == 200).then_some(())
        });
        let before = count();
        store.kill9(0);
        wait_until("the log names etcd", PATIENCE, || (count() > before).then_some(()));
        store.restart(0);
    }
}

/// If the first listed server hangs, the node uses another one, even when it is starting its
/// session.
#[test]
fn a_decision_does_not_wait_for_an_etcd_server_that_the_node_has_left() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let wires = [(); 2].map(|()| Wire::to(&Store::shared(Agree::Etcd).addrs()));
    let addrs = wires.each_ref().map(Wire::addr).join(",");
    let mut cluster = Cluster::plan(1).through(Agree::Etcd, &addrs).set("-etcd_lease_ttl_ms=4000");
    cluster.start_all();
    let mut given_up = 0;
    for round in 0..4 {
        let (wire, node) = (&wires[round % 2], cluster.node(cluster.leader_of_all()));
        let server = Server::start(ServerKind::Redis, &common::Options::new());
        let register = || node.post(&format!("/master?masters={}", server.addr()), "");
        wire.cut();
        given_up += usize::from(register().body.contains("has stopped answering"));
        wait_until("the other server stores it", PATIENCE, || {
            (register().status == 200).then_some(())
        });
        cluster.wait_until_guarded(&server.addr(), &[server.addr()]);
        wire.mend();
    }
    // In some rounds the node uses the other server already, or another write comes first.
    assert!(given_up > 0);
}

#[test]
fn a_node_begins_while_the_first_etcd_server_hangs() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let mut store = Store::start(Agree::Etcd, 3);
    store.freeze(0);
    let server = Server::start(ServerKind::Redis, &common::Options::new());
    let mut cluster = Cluster::plan_through(&store, 1).set(&format!("-masters={}", server.addr()));
    cluster.start_all();
    cluster.wait_masters(&[&server.addr()], PATIENCE);
}

/// Two installations with the same location in a store form one cluster. Both report that, and how
/// to separate them.
#[test]
fn a_second_installation_at_the_same_path_is_reported_and_can_be_removed() {
    on_each_external(|agree| {
        let (group, other) =
            (Group::start(ServerKind::Redis, 1), Group::start(ServerKind::Redis, 1));
        let name = group.master.addr();
        let mut cluster = Cluster::plan_by(agree, 2);
        cluster.set_for(0, &format!("-masters={name}"));
        cluster.set_for(1, &format!("-masters={}", other.master.addr()));
        cluster.start(0);
        wait_until_guarded(cluster.node(0), &name, &group.addrs());
        cluster.start(1);
        let cure = format!("DELETE /v1/cluster/members/{}", cluster.id(1));
        cluster.node(1).wait_for_log(&cure, PATIENCE);
        wait_until("both vote", PATIENCE, || (cluster.member_addrs(0).len() == 2).then_some(()));

        cluster.stop(1);
        wait_for_diagnosis_at(&cluster, 0, &name, "QuorumLost");
        let problems = cluster.node(0).get("/v1/health").json["problems"].to_string();
        assert!(problems.contains(cluster.id(1)), "{problems}");
        let removed = cluster.node(0).delete(&format!("/v1/cluster/members/{}", cluster.id(1)));
        assert_eq!(removed.status, 200, "{}", removed.body);
        wait_for_diagnosis_at(&cluster, 0, &name, "Healthy");
    });
}

/// A node becomes a member when it starts, before anybody can name it as a replacement.
#[test]
fn a_node_that_has_joined_by_itself_replaces_a_dead_member() {
    on_each_external(|agree| {
        let mut cluster = Cluster::plan_by(agree, 2);
        for node in 0..2 {
            cluster.start(node);
            let count = || cluster.member_addrs(0).len();
            wait_until("it is a member", PATIENCE, || (count() == node + 1).then_some(()));
        }
        cluster.leader_of_all();
        cluster.kill9(1);
        let replace = |replaced: usize| {
            let body =
                format!(r#"{{"addr":"{}","replaces":"{}"}}"#, cluster.id(0), cluster.id(replaced));
            cluster.node(0).post("/v1/cluster/members", &body)
        };
        assert_eq!(replace(0).status, 409, "it cannot replace itself");
        let replaced = replace(1);
        assert_eq!(replaced.status, 200, "{}", replaced.body);
        assert_eq!(cluster.member_addrs(0), [cluster.id(0)]);
        let last = cluster.node(0).delete(&format!("/v1/cluster/members/{}", cluster.id(0)));
        assert!(last.body.contains("is the only member"), "{}", last.body);
    });
}

/// After a disconnection, a node receives the changes since its last position. If etcd has
/// compacted them, the node reads everything again. Its session continues all the time.
#[test]
fn a_node_of_etcd_catches_up_with_what_it_missed_also_when_that_was_compacted() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let store = Store::shared(Agree::Etcd);
    let mut cluster = Cluster::plan_by(Agree::Etcd, 2);
    cluster.set_for_all("-etcd_lease_ttl_ms=20000");
    let wire = Wire::to(&store.addrs());
    cluster.set_for(1, &format!("-etcd_addr={}", wire.addr()));
    cluster.start_all();
    let servers: Vec<Server> =
        (0..3).map(|_| Server::start(ServerKind::Redis, &common::Options::new())).collect();
    let addrs: Vec<String> = servers.iter().map(Server::addr).collect();
    register(&cluster, 0, &addrs[0]);
    cluster.wait_masters(&[&addrs[0]], PATIENCE);
    for (addr, is_compacted) in [(&addrs[1], false), (&addrs[2], true)] {
        wire.break_off();
        wait_until("its connections end", PATIENCE, || {
            let health = cluster.node(1).get("/v1/health").json;
            health["problems"].to_string().contains("etcd").then_some(())
        });
        register(&cluster, 0, addr);
        if is_compacted {
            let range = json!({ "key": "AA==" });
            let now = store.ask("/v3/kv/range", &range)["header"]["revision"].clone();
            let compact = json!({ "revision": now, "physical": true });
            store.ask("/v3/kv/compaction", &compact);
        }
        assert!(!cluster.masters(1).contains(addr), "it cannot know");
        wire.mend();
        wait_until("it has caught up", PATIENCE, || {
            cluster.masters(1).contains(addr).then_some(())
        });
        assert_eq!(cluster.leader_of_all(), 0);
    }
    assert!(!cluster.log(1).contains("has no session"), "{}", cluster.log(1));
}

#[test]
fn nodes_keep_their_groups_if_all_values_are_deleted_while_they_run() {
    on_each_external(|agree| {
        let store = Store::shared(agree);
        let server = Server::start(ServerKind::Redis, &common::Options::new());
        let mut cluster = Cluster::plan_by(agree, 2);
        cluster.start_all();
        register(&cluster, 0, &server.addr());
        wait_for_diagnosis_at(&cluster, 1, &server.addr(), "NoReplicas");
        if let Some(prefix) = cluster.setting("-etcd_prefix") {
            let [key, end] = ['/', '0'].map(|last| STANDARD.encode(format!("{prefix}{last}")));
            store.ask("/v3/kv/deleterange", &json!({ "key": key, "range_end": end }));
        } else {
            let zk = Zk::connect(&store.addrs(), None);
            let base = cluster.setting("-zk_path").expect("it was set");
            wait_until("nothing is added meanwhile", PATIENCE, || zk.delete_all(base));
        }
        for node in 0..2 {
            wait_until("it reports the loss", PATIENCE, || {
                cluster.node(node).get("/v1/health").body.contains("is now empty").then_some(())
            });
            assert_eq!(cluster.masters(node), [server.addr()]);
        }
    });
}

#[test]
fn a_node_with_a_long_session_stays_ready() {
    on_each_external(|agree| {
        let setting =
            if agree == Agree::Zk { "zk_session_timeout_ms" } else { "etcd_lease_ttl_ms" };
        let mut cluster = Cluster::plan_by(agree, 1).set(&format!("-{setting}=60000"));
        cluster.start_all();
        let mut since = common::now();
        wait_until("it is ready for longer than its data count as current", PATIENCE, || {
            if cluster.node(0).get("/v1/ready").status != 200 {
                since = common::now();
            }
            (since.elapsed() > Duration::from_secs(4)).then_some(())
        });
    });
}

/// It still renews sessions, and a calm cluster writes nothing.
#[test]
fn a_full_etcd_is_reported_before_a_failover_needs_it() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let store = Store::start(Agree::Etcd, 1);
    let mut cluster = Cluster::plan_through(&store, 1).set("-etcd_lease_ttl_ms=20000");
    cluster.start_all();
    let server = Server::start(ServerKind::Redis, &common::Options::new());
    register(&cluster, 0, &server.addr());
    for (action, is_full) in [("ACTIVATE", true), ("DEACTIVATE", false)] {
        let alarm = json!({ "action": action, "memberID": 1, "alarm": "NOSPACE" });
        store.ask("/v3/maintenance/alarm", &alarm);
        wait_until("the node notices it", PATIENCE, || {
            let health = cluster.node(0).get("/v1/health").body;
            (health.contains("does not accept writes") == is_full).then_some(())
        });
        let findings = cluster.node(0).get(&format!("/v1/groups/{}/doctor", server.addr())).body;
        assert_eq!(findings.contains("cluster_problem"), is_full, "{findings}");
    }
    let key = format!("{}/leader", cluster.setting("-etcd_prefix").expect("it was set"));
    let stored = store.ask("/v3/kv/range", &json!({ "key": STANDARD.encode(key) }));
    assert_eq!(stored["kvs"], Value::Null, "the check stores nothing");
}

/// Hundreds of groups do not fit into one write, or into one value.
#[test]
fn many_groups_are_registered_at_once() {
    on_each_external(|agree| {
        let server = Server::start(ServerKind::Redis, &common::Options::new());
        let mut cluster = Cluster::plan_by(agree, 1);
        // These servers do not exist, and the nodes need not detect that quickly.
        let config: Vec<String> =
            (0..300).map(|at| format!("no-such-host-{at}.invalid:6379")).collect();
        cluster.set_for_all(&format!("-masters={},{}", server.addr(), config.join(",")));
        cluster.set_for_all("-check_interval=60000");
        // So many groups can keep a debug build busy for longer than the usual session of a test.
        cluster.set_for_all("-zk_session_timeout_ms=8000");
        cluster.set_for_all("-etcd_lease_ttl_ms=8000");
        cluster.start_all();
        wait_until("all are guarded", PATIENCE, || (cluster.masters(0).len() == 301).then_some(()));
        let one_more = Server::start(ServerKind::Redis, &common::Options::new());
        register(&cluster, 0, &one_more.addr());
        cluster.kill9(0);
        cluster.unset("-masters");
        cluster.start(0);
        wait_until("all are remembered", PATIENCE, || {
            (cluster.masters(0).len() == 302).then_some(())
        });
        cluster.leader();
        let removed = cluster.node(0).put("/master", &format!("masters={}", server.addr()));
        assert_eq!(removed.status, 200, "{agree:?}: {}", removed.body);
        assert_eq!(cluster.masters(0), [server.addr()]);
    });
}

/// A node that is no longer the leader in the store writes nothing. A tool that deletes its
/// candidate entry ends its leadership.
#[test]
fn a_leader_whose_candidate_entry_is_deleted_stops_leading() {
    if !Agree::Zk.is_there() {
        return;
    }
    let store = Store::shared(Agree::Zk);
    let group = Group::start(ServerKind::Redis, 1);
    let cluster = start_guard(Cluster::plan_by(Agree::Zk, 2), &group, &[]);
    let base = cluster.setting("-zk_path").expect("it was set").to_owned();
    let leader = cluster.leader_of_all();
    let zk = Zk::connect(&store.addrs(), None);
    let mut candidates = zk.children(&format!("{base}/candidates"));
    candidates.sort();
    let first = format!("{base}/candidates/{}", candidates[0]);
    zk.delete(&first);
    wait_until("the other one leads", PATIENCE, || {
        let found = cluster.find_leader()?;
        (found != leader).then_some(())
    });
    wait_until("it is a candidate again, behind the other", PATIENCE, || {
        (zk.children(&format!("{base}/candidates")).len() == 2).then_some(())
    });
    cluster.leader_of_all();
}
