//! A group whose servers have different versions, so that one cannot read a full copy of the other.

use crate::common::scenario::{guard, holds, switch_over, wait_for_diagnosis, wait_until_guarded};
use crate::common::script::Script;
use crate::common::wire::Wire;
use crate::common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

/// A filled master that cannot read a full copy of its replicas, if both versions are installed.
fn group_with_newer_replicas(count: usize) -> Option<Group> {
    let [older, newer] = ServerKind::by_format()[..] else { return None };
    if ServerKind::Redis.release() == (7, 2) {
        eprintln!("SKIPPED: Redis 7.2 and Valkey read each other's copies");
        return None;
    }
    let mut group = Group::start(older, 0);
    group.master.fill(1000);
    let of = format!("{} {}", group.master.ip(), group.master.port());
    for _ in 0..count {
        let replica = Server::start(newer, &Options::new().set("replicaof", &of));
        replica.wait_for_link(&group.master);
        group.replicas.push(replica);
    }
    Some(group)
}

/// Forces a full copy on a replica that cannot read it.
fn fail_copy(replica: &Server, master: &Server) {
    master.cmd(&["DEBUG", "CHANGE-REPL-ID"]);
    replica.cmd(&["CLIENT", "KILL", "TYPE", "master"]);
    wait_until("it has tried to load a copy", PATIENCE, || {
        replica.log().contains("Can't handle RDB format").then_some(())
    });
}

#[test]
fn a_replica_that_cannot_read_its_copy_is_reported_and_is_never_promoted_empty() {
    let Some(mut group) = group_with_newer_replicas(1) else { return };
    let name = group.master.addr();
    let daemon = guard(&group, &["-check_interval=100"]);
    switch_over(&daemon, &name, "{}");
    let (old, new) = (&group.master, &mut group.replicas[0]);
    old.wait_for_link(new);

    fail_copy(old, new);
    daemon.wait_for(&name, PATIENCE, |view| {
        view["diagnosis"]["reason"]
            .as_str()
            .is_some_and(|why| why.contains("cannot read a full copy"))
    });

    new.kill9();
    if old.info("keyspace").is_empty() {
        wait_for_diagnosis(&daemon, &name, "NoEligibleReplica");
        holds("it stays a replica", || old.role() == "slave");
    } else {
        // Newer versions of Valkey check the format before they delete their data.
        old.wait_for_role("master");
    }
}

#[test]
fn a_candidate_that_deletes_its_data_after_its_election_is_replaced_by_the_next_replica() {
    let Some(mut group) = group_with_newer_replicas(2) else { return };
    let (older, [master, newer]) = (&group.master, &mut group.replicas[..]) else {
        panic!("there are two replicas")
    };
    master.promote_by_hand();
    for replica in [older, &*newer] {
        replica.replica_of(master);
        replica.wait_for_link(master);
    }
    // The master is dead for the node, and can still send a copy. The hook delays the failover until it has.
    let wire = Wire::to(&master.addr());
    let hook = Script::new("for _ in $(seq 3000); do [ -e go ] && break; sleep 0.01; done");
    let daemon = Daemon::start(&[
        &format!("-masters={}", wire.addr()),
        &hook.flag("before_failover_script"),
        "-before_failover_timeout_ms=30000",
    ]);
    wait_until_guarded(&daemon, &wire.addr(), &[wire.addr(), older.addr(), newer.addr()]);
    let keys = master.cmd(&["DBSIZE"]);
    wire.cut();
    let asked = hook.wait_for(&wire.addr());
    assert!(asked.ends_with(&older.port().to_string()), "{asked}");

    fail_copy(older, master);
    master.kill9();
    std::fs::write(hook.file("go"), "").expect("the directory is ours");
    // Newer versions of Valkey check the format before they delete their data.
    let successor = if older.info("keyspace").is_empty() { &*newer } else { older };
    daemon.wait_for_master(&successor.addr(), PATIENCE);
    assert_eq!([successor, newer].map(|server| server.cmd(&["DBSIZE"])), [keys.as_str(); 2]);
}
