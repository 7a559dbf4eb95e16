//! `redis-failover migrate`: moving the record from one broker to another.

use crate::common;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use common::store::on_each_external;
use common::together::{guard_by, wait_until_settled};
use common::{Agree, Cluster, Daemon, Group, PATIENCE, Server, ServerKind, Store, wait_until};

/// The record as a broker's URL.
fn url(cluster: &Cluster) -> String {
    let setting = |name| cluster.setting(name).expect("it was set");
    match cluster.agree() {
        Agree::Raft => format!("raft:{}?addr={}", cluster.data_dir(0).display(), cluster.id(0)),
        Agree::Zk => format!("zk://{}{}", setting("-zk_addr"), setting("-zk_path")),
        Agree::Etcd => format!("etcd://{}{}", setting("-etcd_addr"), setting("-etcd_prefix")),
    }
}

fn migrate(from: &str, to: &str) -> (i32, String) {
    let ended = Daemon::run(&["migrate", "--from", from, "--to", to], &[]);
    let code = ended.status.code().expect("it ended by itself");
    (code, format!("{}{}", ended.stdout, ended.stderr))
}

/// Moves the record from a store to Raft and back. Each group keeps its state, epochs and history.
/// A move that would lose something is refused.
#[test]
fn a_record_moves_from_broker_to_broker_while_groups_are_paused() {
    on_each_external(|agree| {
        let mut group = Group::start(ServerKind::Redis, 2);
        let name = group.master.addr();
        let mut old = guard_by(agree, &group, &[]);
        group.master.kill9();
        let entry = old.wait_for_failover(&name);
        let master = entry["new_master"].as_str().expect("there is one").to_owned();
        group.master.restart();
        let all: Vec<&Server> = group.servers().collect();
        wait_until_settled(&old, &name, &all, &master);
        let mut new = Cluster::plan(3);
        let (code, said) = migrate(&url(&old), &url(&new));
        assert!(code == 1 && said.contains("pause all groups first"), "{said}");

        let paused = old.node(0).post("/v1/pause", r#"{"reason":"it moves"}"#);
        assert_eq!(paused.status, 200, "{}", paused.body);
        let history = old.node(0).history(&name);
        let (code, said) = migrate(&url(&old), &url(&new));
        assert!(code == 0 && said.contains("Copied 1 group from"), "{said}");
        let (code, said) = migrate(&url(&old), &url(&new));
        assert!(code == 1 && said.contains("already"), "{said}");
        for node in 0..3 {
            old.stop(node);
        }
        new.start_all();
        new.wait_masters(&[&master], PATIENCE);
        wait_until("all three vote", PATIENCE, || (new.member_addrs(0).len() == 3).then_some(()));
        assert_eq!(new.node(1).history(&name), history);
        assert_eq!(new.node(1).group(&name).expect("it is there")["status"], "paused");
        let resumed = new.node(2).post("/v1/resume", "");
        assert_eq!(resumed.status, 200, "{}", resumed.body);

        // The epochs continue: the next failover has the next epoch.
        group.server_mut(&master).process().kill9();
        let entry = new.wait_for_failovers(&name, 2);
        assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()), "{entry:#}");
        let master = entry["new_master"].as_str().expect("there is one").to_owned();

        // Move back to an empty location, because the previous one still has groups.
        let paused = new.node(0).post("/v1/pause", "{}");
        assert_eq!(paused.status, 200, "{}", paused.body);
        let leader = new.leader_of_all();
        let history = new.node(leader).history(&name);
        let from = format!("raft:{}?addr={}", new.data_dir(leader).display(), new.id(leader));
        let (code, said) = migrate(&from, &url(&old));
        assert!(code == 1, "a node that runs has its store to itself: {said}");
        for node in 0..3 {
            new.stop(node);
        }
        let (code, said) = migrate(&from, &url(&old));
        assert!(code == 1 && said.contains("groups are there already"), "{said}");
        let mut back = Cluster::plan_by(agree, 1);
        let (code, said) = migrate(&from, &url(&back));
        assert!(code == 0, "{said}");
        back.start_all();
        back.wait_masters(&[&master], PATIENCE);
        assert_eq!(back.node(0).history(&name), history);
        assert_eq!(back.node(0).group(&name).expect("it is there")["epoch"], 2);
    });
}

#[test]
fn an_interrupted_copy_is_not_taken_for_a_whole_one() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let group = Group::start(ServerKind::Redis, 1);
    let old = guard_by(Agree::Etcd, &group, &[]);
    assert_eq!(old.node(0).post("/v1/pause", "").status, 200);
    let mut new = Cluster::plan_by(Agree::Etcd, 1);
    assert_eq!(migrate(&url(&old), &url(&new)).0, 0);
    let written_last = format!("{}/groups", new.setting("-etcd_prefix").expect("it was set"));
    let key = json!({ "key": BASE64_STANDARD.encode(written_last) });
    assert_eq!(Store::shared(Agree::Etcd).ask("/v3/kv/deleterange", &key)["deleted"], "1");

    for (from, to) in [(&old, &new), (&new, &Cluster::plan(1))] {
        let (code, said) = migrate(&url(from), &url(to));
        assert!(code == 1 && said.contains("was interrupted after 1 group: remove"), "{said}");
    }
    new.start_all();
    new.node(0).wait_for_log("groups may be missing", PATIENCE);
}

#[test]
fn migrate_refuses_missing_or_invalid_brokers() {
    for (args, word) in [
        (&["migrate"][..], "--from and --to"),
        (&["migrate", "--from", "zk://a/b"], "--from and --to"),
        (&["migrate", "--from", "redis://a", "--to", "zk://a"], "flag -from"),
        (&["migrate", "--from", "zk://a", "--to", "zk://u:secret@a"], "flag -to"),
        (
            &["-broker=zk", "migrate", "--from", "zk://a", "--to", "raft:/x?addr=a:1"],
            "before the command",
        ),
    ] {
        let ended = Daemon::run(args, &[]);
        assert_eq!(ended.status.code(), Some(2), "{args:?}: {}", ended.stderr);
        assert!(ended.stderr.contains(word), "{args:?}: {}", ended.stderr);
        assert!(!ended.stderr.contains("secret"), "{}", ended.stderr);
    }
    let (code, said) = migrate("raft:/no/such/directory?addr=127.0.0.1:1", "zk://127.0.0.1:1/x");
    assert!(code == 1 && said.contains("there is no record in /no/such/directory"), "{said}");
}
