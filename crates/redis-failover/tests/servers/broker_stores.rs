//! What other programs find in the ZooKeeper or etcd that nodes use, who may change it, and how to
//! move from one broker to another.

use crate::common;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use zookeeper_client::{Acl, AuthId, Client as ZkClient, CreateMode, Error as ZkError, Permission};

use common::scenario::wait_until_guarded;
use common::store::on_each_external;
use common::together::{
    guard_by, register, start_guard, wait_for_diagnosis_at, wait_until_settled,
};
use common::wire::Wire;
use common::{Agree, Cluster, Daemon, Group, PATIENCE, Server, ServerKind, Store, wait_until};

/// Asks a ZooKeeper as another program would.
struct Zk {
    runtime: tokio::runtime::Runtime,
    client: ZkClient,
}

impl Zk {
    fn connect(addrs: &str, login: Option<&str>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("threads can be started");
        let mut connector = ZkClient::connector();
        if let Some(login) = login {
            connector = connector.with_auth("digest", login.as_bytes());
        }
        let client = runtime.block_on(connector.connect(addrs)).expect("it answers");
        Self { runtime, client }
    }

    fn get(&self, path: &str) -> Result<Vec<u8>, ZkError> {
        self.runtime.block_on(self.client.get_data(path)).map(|(value, _)| value)
    }

    fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&self.get(path).expect("it is there")).expect("it is JSON")
    }

    fn set(&self, path: &str, value: &str) -> Result<(), ZkError> {
        self.runtime.block_on(self.client.set_data(path, value.as_bytes(), None)).map(drop)
    }

    /// Deletes a tree in one transaction, like `deleteall` of ZooKeeper's own client.
    fn delete_all(&self, base: &str) -> Option<()> {
        let (mut paths, mut unlisted) = (Vec::new(), vec![base.to_owned()]);
        while let Some(path) = unlisted.pop() {
            unlisted.extend(self.children(&path).iter().map(|name| format!("{path}/{name}")));
            paths.push(path);
        }
        let mut writer = self.client.new_multi_writer();
        for path in paths.iter().rev() {
            writer.add_delete(path, None).expect("a path");
        }
        self.runtime.block_on(writer.commit()).ok().map(drop)
    }

    fn create(&self, path: &str, value: &str) {
        let options = CreateMode::Persistent.with_acls(zookeeper_client::Acls::anyone_all());
        let parent = path.rsplit_once('/').expect("a path").0;
        self.runtime.block_on(self.client.mkdir(parent, &options)).expect("it is writable");
        let created = self.runtime.block_on(self.client.create(path, value.as_bytes(), &options));
        created.expect("it is writable");
    }

    fn set_acl(&self, path: &str, acls: &[Acl]) {
        self.runtime.block_on(self.client.set_acl(path, acls, None)).expect("it is allowed");
    }

    fn children(&self, path: &str) -> Vec<String> {
        self.runtime.block_on(self.client.list_children(path)).expect("it is there")
    }
}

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
    zk.runtime.block_on(zk.client.delete(&last, None)).expect("anybody may");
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
    zk.runtime.block_on(zk.client.delete(&entry, None)).expect("anybody may");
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
        zk.runtime.block_on(zk.client.delete(&entry, None)).expect("anybody may");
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

/// With a login, all clients can read, but only clients with the login can write. Only the nodes
/// can read their shared secret.
#[test]
fn zookeeper_allows_changes_only_with_the_login() {
    if !Agree::Zk.is_there() {
        return;
    }
    let store = Store::shared(Agree::Zk);
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let base = Store::new_place();
    let flags = [
        format!("-zk_addr={}", store.addrs()),
        format!("-zk_path={base}"),
        "-zk_user=guard".to_owned(),
        format!("-masters={name}"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let password = "horse battery";
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", password)];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &env);
    wait_until_guarded(&node, &name, &group.addrs());
    assert!(!node.log().contains(password));

    let stranger = Zk::connect(&store.addrs(), None);
    assert_eq!(stranger.json(&format!("{base}/masters")), json!([name]));
    for path in ["masters", "groups", "leader", "lease", &format!("groups/{name}")] {
        let written = stranger.set(&format!("{base}/{path}"), "[]");
        assert_eq!(written, Err(ZkError::NoAuth), "{path}");
    }
    assert_eq!(stranger.get(&format!("{base}/secret")), Err(ZkError::NoAuth));
    let owner = Zk::connect(&store.addrs(), Some(&format!("guard:{password}")));
    assert!(owner.get(&format!("{base}/secret")).is_ok_and(|secret| secret.len() == 64));
}

/// Starts a node with a login, and waits until it leads.
fn lead_with_login(addrs: &str, base: &str) -> Daemon {
    let flags = [&format!("-zk_addr={addrs}"), &format!("-zk_path={base}"), "-zk_user=guard"];
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", "horse battery")];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &env);
    node.wait_for_log("this node leads", PATIENCE);
    node
}

/// By default, the nodes and codis both store their data below `/zk`.
#[test]
fn a_login_does_not_close_the_parents_of_the_path_to_other_programs() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let base = format!("{root}/zk/redis/failover");
    let _node = lead_with_login(&addrs, &base);
    let stranger = Zk::connect(&addrs, None);
    stranger.create(&format!("{root}/zk/codis"), "");
    stranger.create(&format!("{root}/zk/redis/another"), "");
    assert_eq!(stranger.set(&base, "mine"), Err(ZkError::NoAuth));
}

#[test]
fn a_login_opens_nothing_below_a_closed_parent() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let owner = Zk::connect(&addrs, Some("guard:horse battery"));
    owner.create(&root, "");
    owner.set_acl(&root, &[Acl::new(Permission::ALL, AuthId::authed())]);
    let _node = lead_with_login(&addrs, &format!("{root}/redis/failover"));
    let stranger = Zk::connect(&addrs, None);
    assert_eq!(stranger.set(&format!("{root}/redis"), "mine"), Err(ZkError::NoAuth));
}

#[test]
fn a_path_that_an_administrator_has_made_below_a_closed_parent_is_used() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let base = format!("{root}/failover");
    let administrator = Zk::connect(&addrs, Some("admin:secret"));
    administrator.create(&base, "");
    administrator.set_acl(&root, &[Acl::new(Permission::ALL, AuthId::authed())]);
    let _node = lead_with_login(&addrs, &base);
    assert_eq!(administrator.json(&format!("{base}/masters")), json!([]));
}

/// ZooKeeper accepts every password, and refuses only the requests afterwards.
#[test]
fn a_node_with_a_wrong_login_or_none_says_what_to_check() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, base) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let _first = lead_with_login(&addrs, &base);
    let flags = [&format!("-zk_addr={addrs}"), &format!("-zk_path={base}"), "-zk_user=guard"];
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", "wrong")];
    let wrong = Daemon::start_with(&Daemon::binary(), &flags, &env);
    wrong.wait_for_log("not authorized; check the password of zk_user", PATIENCE);
    let anonymous = Daemon::start_with(&Daemon::binary(), &flags[..2], &[]);
    anonymous.wait_for_log("not authorized; set zk_user", PATIENCE);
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
    let count = || cluster.log(0).matches("no node can act without etcd").count();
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

#[test]
fn a_login_that_protects_nothing_and_a_replaced_secret_are_reported() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, base) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let stranger = Zk::connect(&addrs, None);
    stranger.create(&format!("{base}/masters"), "[]");
    stranger.create(&format!("{base}/secret"), "the old one");
    let node = lead_with_login(&addrs, &base);
    node.wait_for_log("everyone can still change it", PATIENCE);
    stranger.set(&format!("{base}/secret"), "the new one").expect("it is open");
    node.wait_for_log("was replaced in the store: restart this node", PATIENCE);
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
    zk.runtime.block_on(zk.client.delete(&first, None)).expect("anybody may");
    wait_until("the other one leads", PATIENCE, || {
        let found = cluster.find_leader()?;
        (found != leader).then_some(())
    });
    wait_until("it is a candidate again, behind the other", PATIENCE, || {
        (zk.children(&format!("{base}/candidates")).len() == 2).then_some(())
    });
    cluster.leader_of_all();
}
