//! HAProxy in front of real servers, set up as the documentation says.

use crate::common;

use std::process::Command;

use common::child::Owned;
use common::http::events;
use common::ports::Port;
use common::scenario::guard;
use common::{Group, PATIENCE, ServerKind, temporary_dir, wait_until};

const PAGE: &str = include_str!("../../../../docs/proxies.md");

/// The documented configuration with other addresses.
fn documented(replace: &[(&str, &str)]) -> String {
    let (_, rest) = PAGE.split_once("```haproxy\n").expect("the page has one");
    let (text, _) = rest.split_once("```").expect("it ends");
    replace.iter().fold(text.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from} is not in it");
        text.replace(from, to)
    })
}

fn through(port: u16, args: &[&str]) -> Option<String> {
    let client = redis::Client::open(("127.0.0.1", port)).expect("an address");
    let limit = std::time::Duration::from_secs(1);
    let mut connection = client.get_connection_with_timeout(limit).ok()?;
    redis::cmd(args[0]).arg(&args[1..]).query(&mut connection).ok()
}

#[test]
fn haproxy_follows_the_master_with_the_documented_configuration() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let (checks, front) = (Port::take(), Port::take());
    let (old, new) = (group.master.addr(), group.replicas[0].addr());
    let node = daemon.http().to_string();
    let text = documented(&[
        ("10.0.0.1:11000", &node),
        ("10.0.0.2:11000", &node),
        ("10.0.0.3:11000", &node),
        ("11010", &checks.number().to_string()),
        ("6400", &front.number().to_string()),
        ("10.0.1.1:6379", &old),
        ("10.0.1.2:6379", &new),
    ]);
    let dir = temporary_dir();
    let file = dir.path().join("haproxy.cfg");
    std::fs::write(&file, text).expect("the directory is ours");
    let mut command = Command::new("haproxy");
    command.arg("-db").arg("-f").arg(&file);
    let _haproxy = Owned::start(command).expect("haproxy is installed");
    let writes = |value: &str| {
        wait_until("a write arrives", PATIENCE, || {
            (through(front.number(), &["SET", "key", value])? == "OK").then_some(())
        });
    };
    writes("before");
    assert_eq!(group.master.cmd(&["GET", "key"]), "before");

    group.master.kill9();
    writes("after");
    assert_eq!(group.replicas[0].cmd(&["GET", "key"]), "after");

    // The old master comes back, and gets no connection.
    group.master.restart();
    group.master.wait_for_link(&group.replicas[0]);
    writes("again");
    let role = daemon.get(&format!("/v1/instances/{old}/primary"));
    assert_eq!((role.status, &role.json["role"]), (503, &"replica".into()), "{}", role.body);
    wait_until("it can be read from", PATIENCE, || {
        let check = daemon.get(&format!("/v1/instances/{old}/replica?lag=100000"));
        (check.status == 200).then_some(())
    });
    assert_eq!(daemon.get("/v1/live").status, 200);
    assert_eq!(daemon.get("/v1/ready").status, 200);
    let metrics = daemon.get("/metrics").body;
    for line in [
        format!("redis_failover_group_writable{{group=\"{old}\"}} 1"),
        format!(
            "redis_failover_changes_total{{group=\"{old}\",kind=\"failover\",cause=\"MasterCrashed\",outcome=\"done\"}} 1"
        ),
        "redis_failover_write_gap_seconds_count 1".to_owned(),
        "redis_failover_told_seconds_count 1".to_owned(),
        "redis_failover_leader_changes_total 1".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line} is not in:\n{metrics}");
    }
    let nobody = "redis_failover_client_connections{protocol=\"http\"} 0";
    assert!(!metrics.contains(nobody), "this client is not counted:\n{metrics}");
}

#[test]
fn a_subscriber_gets_a_snapshot_of_all_groups_and_then_the_failover() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let mut events = events(daemon.http(), "/v1/events", PATIENCE);
    let (event, first) = events.next().expect("it begins");
    assert_eq!(event, "snapshot");
    assert_eq!(first["groups"][0]["master"], group.master.addr());
    group.master.kill9();
    let new = group.replicas[0].addr();
    let change = events.find(|(_, data)| data["group"]["master"] == new).expect("it is told");
    assert_eq!(change.0, "change");
}
