//! Playbooks that remove and add groups, and a failover that cannot begin.

use super::talk::{Said, Talk};
use super::{AFTER_REMOVAL, node, node_with, three_nodes};
use crate::common::daemon::instance;
use crate::common::scenario::holds_for;
use crate::common::together::register;
use crate::common::{Agree, Group, PATIENCE, ServerKind, wait_until};

fn ok() -> Said {
    Said::Line("+OK".to_owned())
}

#[test]
fn a_group_is_renamed_by_removing_it_and_monitoring_its_master_again() {
    let group = Group::start(ServerKind::Redis, 1);
    for fencing in ["none", "min-replicas"] {
        let (daemon, addr) = node_with(&group, &format!("fencing = '{fencing}'"));
        let mut talk = Talk::to(&addr);
        for (old, new) in [("cache", "a"), ("a", "b"), ("b", "cache")] {
            if fencing != "none" {
                group.wait_until_fenced();
            }
            assert_eq!(talk.ask(&format!("SENTINEL REMOVE {old}")), ok());
            let monitor = format!("SENTINEL MONITOR {new} 127.0.0.1 {} 1", group.master.port());
            assert_eq!(talk.ask(&monitor), ok(), "fencing {fencing}");
            daemon.wait_until_healthy(new, &group.addrs());
            assert_eq!(daemon.group(old), None);
        }
    }
}

/// The old name is the address of the master, which also finds the new group.
#[test]
fn a_group_that_is_renamed_on_every_node_stays() {
    let group = Group::start(ServerKind::Redis, 1);
    let (cluster, addrs, _ports) = three_nodes(Agree::Raft);
    let old = group.master.addr();
    register(&cluster, cluster.leader_of_all(), &old);
    cluster.wait_until_guarded(&old, &group.addrs());
    let monitor = format!("SENTINEL MONITOR cache 127.0.0.1 {} 2", group.master.port());
    for request in [format!("SENTINEL REMOVE {old}"), monitor] {
        for addr in &addrs {
            assert_eq!(Talk::to(addr).ask(&request), ok(), "{request}");
        }
    }
    holds_for(AFTER_REMOVAL, "it is monitored", || cluster.node(0).group("cache").is_some());
}

#[test]
fn a_playbook_with_the_dead_first_master_keeps_the_present_one() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let (daemon, addr) = node(&group);
    let (old, new) = (group.master.addr(), group.replicas[0].addr());
    group.master.kill9();
    daemon.wait_for("cache", PATIENCE, |view| {
        view["master"] == new && instance(view, &old).is_some_and(|old| old["state"] == "down")
    });
    let mut talk = Talk::to(&addr);
    assert_eq!(talk.ask("SENTINEL REMOVE cache"), ok());
    assert_eq!(
        talk.ask(&format!("SENTINEL MONITOR cache 127.0.0.1 {} 1", group.master.port())),
        ok()
    );
    assert_eq!(daemon.group("cache").expect("it is monitored")["master"], new);
}

#[test]
fn a_failover_without_a_leader_is_refused() {
    let group = Group::start(ServerKind::Redis, 1);
    let (mut cluster, addrs, _ports) = three_nodes(Agree::Raft);
    let name = group.master.addr();
    register(&cluster, cluster.leader_of_all(), &name);
    cluster.wait_until_guarded(&name, &group.addrs());
    cluster.kill9(1);
    cluster.kill9(2);
    wait_until("it knows no leader", PATIENCE, || cluster.named_by(0).is_none().then_some(()));
    let reply = format!("{:?}", Talk::to(&addrs[0]).ask(&format!("SENTINEL FAILOVER {name}")));
    assert!(reply.contains("no leader"), "{reply}");
    // The others may have added it, so a command or a front has to ask them.
    assert_eq!(cluster.node(0).get("/v1/groups/later").json["error"]["code"], "no_leader");
}

#[test]
fn the_last_value_of_an_option_counts_and_one_that_changes_nothing_is_accepted() {
    let group = Group::start(ServerKind::Redis, 1);
    let (daemon, addr) = node(&group);
    let options = "down-after-milliseconds 5000 down-after-milliseconds 3000 master-reboot-down-after-period 0";
    assert_eq!(Talk::to(&addr).ask(&format!("SENTINEL SET cache {options}")), ok());
    assert_eq!(
        daemon.get("/v1/groups/cache/settings").json["settings"]["max_down_time_ms"]["value"],
        3000
    );
}
