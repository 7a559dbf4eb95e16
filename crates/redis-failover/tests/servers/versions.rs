//! A group whose servers have different versions, so that one cannot read a full copy of the other.

use crate::common::scenario::{guard, holds, switch_over, wait_for_diagnosis};
use crate::common::{Group, Options, PATIENCE, Server, ServerKind, wait_until};

#[test]
fn a_replica_that_cannot_read_its_copy_is_reported_and_is_never_promoted_empty() {
    let [older, newer] = ServerKind::by_format()[..] else { return };
    if ServerKind::Redis.release() == (7, 2) {
        return eprintln!("SKIPPED: Redis 7.2 and Valkey read each other's copies");
    }
    let mut group = Group::start(older, 0);
    let (name, of) =
        (group.master.addr(), format!("{} {}", group.master.ip(), group.master.port()));
    group.master.fill(1000);
    group.replicas.push(Server::start(newer, &Options::new().set("replicaof", &of)));
    group.replicas[0].wait_for_link(&group.master);
    let daemon = guard(&group, &["-check_interval=100"]);
    switch_over(&daemon, &name, "{}");
    let (old, new) = (&group.master, &mut group.replicas[0]);
    old.wait_for_link(new);

    new.cmd(&["DEBUG", "CHANGE-REPL-ID"]);
    new.cmd(&["CLIENT", "KILL", "TYPE", "replica"]);
    wait_until("it has tried to load a copy", PATIENCE, || {
        old.log().contains("Can't handle RDB format").then_some(())
    });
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
