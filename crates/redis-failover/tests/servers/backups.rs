//! The data of a broker are replaced by an older copy, from a backup or a snapshot of its machine.

use crate::common;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use common::scenario::switch_over;
use common::store::on_each_external;
use common::together::start_guard;
use common::wire::Wire;
use common::{Agree, Cluster, Group, PATIENCE, ServerKind, Store, temporary_dir, wait_until};

/// A copy of a data directory.
struct Backup {
    of: PathBuf,
    copy: TempDir,
}

impl Backup {
    fn take(of: PathBuf) -> Self {
        let backup = Self { of, copy: temporary_dir() };
        copy(&backup.of, backup.copy.path());
        backup
    }

    /// Takes it without a restart, so that it has the sessions of the nodes.
    fn of_store(store: &mut Store) -> Self {
        store.freeze(0);
        let backup = Self::take(store.data_dir(0));
        store.thaw(0);
        backup
    }

    fn restore(&self) {
        std::fs::remove_dir_all(&self.of).expect("the directory is ours");
        copy(self.copy.path(), &self.of);
    }

    fn restore_store(&self, store: &mut Store) {
        store.kill9(0);
        self.restore();
        store.restart(0);
    }
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-aT", "--sparse=always"]).arg(from).arg(to).status();
    assert!(copied.expect("cp is installed").success());
}

fn switch_to_replica(cluster: &Cluster, group: &Group) {
    let name = group.master.addr();
    switch_over(cluster.node(cluster.leader_of_all()), &name, "{}");
    cluster.wait_masters(&[&group.replicas[0].addr()], PATIENCE);
    cluster.wait_until_guarded(&name, &group.addrs());
}

/// The master that the backup does not know is adopted, and replaced when it dies.
fn assert_guarded_again(cluster: &Cluster, group: &mut Group) {
    let name = group.master.addr();
    wait_until("the master is adopted", PATIENCE, || {
        cluster.node(0).get("/v1/history").body.contains(r#""adoption""#).then_some(())
    });
    cluster.wait_masters(&[&group.replicas[0].addr()], PATIENCE);
    cluster.wait_until_guarded(&name, &group.addrs());
    group.replicas[0].kill9();
    cluster.wait_masters(&[&name], PATIENCE);
}

#[test]
fn running_nodes_continue_with_a_store_that_was_restored() {
    on_each_external(|agree| {
        let mut store = Store::start(agree, 1);
        let mut group = Group::start(ServerKind::Redis, 1);
        let cluster = start_guard(Cluster::plan_through(&store, 2), &group, &[]);
        let backup = Backup::of_store(&mut store);
        switch_to_replica(&cluster, &group);
        backup.restore_store(&mut store);
        assert_guarded_again(&cluster, &mut group);
        let logs = cluster.log(0) + &cluster.log(1);
        let known = format!("the last known master is {}", group.replicas[0].addr());
        assert!(logs.contains(&known), "{logs}");
    });
}

/// The revisions of an etcd that other programs use soon pass those that the nodes have read.
#[test]
fn a_restored_etcd_is_noticed_although_its_revision_is_higher() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let mut store = Store::start(Agree::Etcd, 1);
    let wire = Wire::to(&store.addrs());
    let mut cluster = Cluster::plan_through(&store, 1).set("-etcd_lease_ttl_ms=20000");
    cluster.set_for(0, &format!("-etcd_addr={}", wire.addr()));
    let mut group = Group::start(ServerKind::Redis, 1);
    let cluster = start_guard(cluster, &group, &[]);
    let backup = Backup::of_store(&mut store);
    switch_to_replica(&cluster, &group);
    wire.break_off();
    backup.restore_store(&mut store);
    for _ in 0..50 {
        store.ask("/v3/kv/put", &json!({ "key": "AQ==" }));
    }
    wire.mend();
    assert_guarded_again(&cluster, &mut group);
}

#[test]
fn a_raft_node_continues_from_its_backup_as_the_only_survivor() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let mut cluster = start_guard(Cluster::plan(3), &group, &[]);
    cluster.stop(0);
    let backup = Backup::take(cluster.data_dir(0));
    cluster.start(0);
    cluster.wait_until_guarded(&group.master.addr(), &group.addrs());
    switch_to_replica(&cluster, &group);
    for node in 0..3 {
        cluster.kill9(node);
    }
    backup.restore();
    cluster.set_for(0, "-raft_cluster_state=new");
    cluster.set_for(0, &format!("-raft_cluster={}", cluster.id(0)));
    cluster.start(0);
    assert_guarded_again(&cluster, &mut group);
}
