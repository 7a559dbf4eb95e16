//! A healthy master is replaced on request, and no acknowledged write is lost.

use crate::common;

use std::time::Duration;

use serde_json::Value;

use common::scenario::{
    guard, guard_with, on_each_kind, play, step_names, switch_over, wait_until_follows,
    wait_until_switchable,
};
use common::together::{guard_with_faulty_leader, wait_until_settled};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, Writer, now, wait_until};

/// Ten times the target, for a debug build on a busy machine.
const GAP_MAX: Duration = Duration::from_millis(150);

fn newest(daemon: &Daemon, name: &str, kind: &str) -> Option<Value> {
    daemon.history(name).into_iter().find(|entry| entry["kind"] == kind)
}

/// Waits until a server has taken a hundred more writes.
fn wait_for_writes(writer: &Writer, addr: &str) {
    let since = now();
    wait_until("a hundred writes are acknowledged", PATIENCE, || {
        (writer.acknowledged_after(addr, since).len() >= 100).then_some(())
    });
}

#[test]
fn nothing_acknowledged_is_lost_and_no_replica_needs_a_full_sync() {
    on_each_kind(|kind| play(|| is_switched_at_once(kind)));
}

/// Returns whether the write pause stayed within its limit.
fn is_switched_at_once(kind: ServerKind) -> bool {
    let group = Group::start(kind, 2);
    let name = group.master.addr();
    let daemon = guard(&group, &[]);
    let mut writer = Writer::start(&group);
    wait_for_writes(&writer, &name);
    let to = group.replicas[1].addr();
    let asked_at = now();
    let answer = switch_over(&daemon, &name, &format!(r#"{{"to":"{to}"}}"#));
    let gap = writer.wait_for_gap(asked_at, &name, PATIENCE);
    assert_eq!(gap.addr, to);
    wait_for_writes(&writer, &to);
    writer.stop();
    assert_eq!(writer.two_masters(&name, &gap), Duration::ZERO);
    assert_eq!(writer.lost(&name, group.server(&to)), 0);
    let last = writer.acknowledged_after(&name, asked_at).last().map(|w| w.answered_at);
    let silence = gap.ended_at.saturating_duration_since(last.unwrap_or(asked_at));

    for (key, wanted) in [("outcome", "done"), ("old_master", &*name), ("new_master", &*to)] {
        assert_eq!(answer[key], wanted, "{answer:#}");
    }
    assert_eq!(answer["bytes_possibly_lost"], 0, "{answer:#}");
    let told_ms = answer["write_gap_ms"].as_f64().expect("it is known");
    let new = group.server(&to);
    assert_eq!(daemon.get("/master").body, to);
    wait_until_follows(&daemon, &name, &group.master, new);
    wait_until_follows(&daemon, &name, &group.replicas[0], new);
    assert_eq!(new.info("stats")["sync_full"], "0", "{}", new.log());
    let entry = newest(&daemon, &name, "switchover").expect("it is in the history");
    let steps = step_names(&entry);
    for step in [
        "committed",
        "write_paused",
        "offsets_equal",
        "demoted",
        "promote_sent",
        "promoted",
        "recorded",
        "told",
        "repointed",
        "link_verified",
        "write_resumed",
        "clients_cut",
    ] {
        assert!(steps.contains(&step), "{step} in {entry:#}");
    }
    // Switching back works too, any number of times.
    let back = switch_over(&daemon, &name, &format!(r#"{{"to":"{name}"}}"#));
    assert_eq!(back["outcome"], "done", "{back:#}");
    assert!(back["epoch"].as_u64() > answer["epoch"].as_u64(), "{back:#}");
    group.master.wait_for_role("master");
    group.master.cmd(&["SET", "after", "1"]);
    eprintln!("nobody wrote for {silence:?}, and {told_ms} ms by the answer");
    silence < GAP_MAX && told_ms < GAP_MAX.as_secs_f64() * 1000.0
}

#[test]
fn a_dry_run_and_a_refusal_change_nothing() {
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let daemon = guard(&group, &["-check_interval=1000"]);
    let answer = switch_over(&daemon, &name, r#"{"dry_run":true}"#);
    assert_eq!(answer["dry_run"], true);
    assert_eq!(answer["outcome"], Value::Null);
    assert!(answer["plan"].as_array().is_some_and(|plan| plan.len() >= 4), "{answer:#}");
    let path = format!("/v1/groups/{name}/switchover");
    for (body, status, code) in [
        (format!(r#"{{"to":"{name}"}}"#), 409, "refused"),
        (r#"{"to":"127.0.0.1:1"}"#.to_owned(), 404, "unknown_instance"),
        (r#"{"dryrun":true}"#.to_owned(), 400, "bad_request"),
        (r#"{"timeout_ms":1}"#.to_owned(), 400, "bad_request"),
    ] {
        let answer = daemon.post(&path, &body);
        assert_eq!((answer.status, answer.error_code()), (status, Some(code)), "{}", answer.body);
    }
    let answer = daemon.post(&format!("/v1/groups/{name}/failover"), "{}");
    assert_eq!(answer.status, 409);
    assert!(answer.body.contains("use switchover"), "{}", answer.body);
    assert_eq!(daemon.group(&name).expect("it stays")["epoch"], 0);
    assert_eq!(group.master.role(), "master");
}

#[test]
fn a_candidate_that_hangs_is_given_up_and_writes_go_on() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let name = group.master.addr();
        let daemon = guard(&group, &["-max_down_time=10"]);
        let writer = Writer::start(&group);
        let asked_at = now();
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| switch_over(&daemon, &name, r#"{"dry_run":true}"#));
            assert_eq!(asking.join().expect("an answer")["dry_run"], true);
        });
        // The replica hangs while the switchover waits for it. The link of a stopped replica stays
        // up for a long time.
        group.replicas[0].stop();
        let path = format!("/v1/groups/{name}/switchover");
        let answer = daemon.post(&path, r#"{"timeout_ms":1000}"#);
        let waited = asked_at.elapsed();
        assert!(waited < Duration::from_secs(5), "{waited:?}");
        if answer.status == 200 {
            assert_eq!(answer.json["outcome"], "undone", "{}", answer.body);
        } else {
            assert_eq!(answer.error_code(), Some("refused"), "{}", answer.body);
        }
        writer.wait_for_write(&name);
        group.replicas[0].cont();
        assert_eq!(group.master.role(), "master");
        assert_eq!(group.replicas[0].role(), "slave");
        assert_eq!(daemon.get("/master").body, name);
    });
}

#[test]
fn a_lost_commit_delays_the_switchover_and_loses_no_write() {
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let fault = [("REDIS_FAILOVER_FAULT", "switchover-equal=fail,switchover-promoted=fail")];
    let daemon = guard_with(&group, &[], &fault);
    let mut writer = Writer::start(&group);
    let asked_at = now();
    let answer = switch_over(&daemon, &name, "{}");
    assert_eq!(answer["outcome"], "done", "{answer:#}");
    let gap = writer.wait_for_gap(asked_at, &name, PATIENCE);
    writer.stop();
    assert_eq!(writer.two_masters(&name, &gap), Duration::ZERO);
    assert_eq!(writer.lost(&name, &group.replicas[0]), 0);
}

#[test]
fn a_dead_master_is_replaced_by_hand_before_its_down_time() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 2);
        let name = group.master.addr();
        let daemon = guard(&group, &["-max_down_time=60"]);
        group.master.stop();
        let path = format!("/v1/groups/{name}/failover");
        let dry = daemon.post(&path, r#"{"force":true,"dry_run":true}"#);
        assert_eq!(
            (dry.status, &dry.json["bytes_possibly_lost"]),
            (200, &0.into()),
            "{}",
            dry.body
        );
        let to = dry.json["new_master"].as_str().expect("somebody").to_owned();
        let answer = daemon.post(&path, &format!(r#"{{"force":true,"to":"{to}"}}"#));
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(
            (&answer.json["outcome"], &answer.json["new_master"]),
            (&"done".into(), &(*to).into())
        );
        let new = group.server(&to);
        assert_eq!(new.role(), "master");
        assert!(newest(&daemon, &name, "manual_failover").is_some());
        group.master.cont();
        wait_until_follows(&daemon, &name, &group.master, group.server(&to));
    });
}

/// The leader exits at a fault point. The next leader finishes or undoes the switchover.
fn ends_at(point: &'static str) {
    play(|| was_ended_at(point));
}

/// Returns false when another node led by the time of the request.
fn was_ended_at(point: &'static str) -> bool {
    let group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let (mut cluster, broken) = guard_with_faulty_leader(&group, &[], &format!("{point}=exit"));
    let mut writer = Writer::start(&group);
    let asked_at = now();
    let other = (broken + 1) % 3;
    // Any node accepts the request, but the leader exits before it can answer.
    let answer = cluster.node(other).post(&format!("/v1/groups/{name}/switchover"), "{}");
    if matches!(answer.status, 200 | 409 | 503) {
        return false;
    }
    assert_eq!(
        (answer.status, answer.error_code()),
        (504, Some("unknown_outcome")),
        "{}",
        answer.body
    );
    assert_eq!(cluster.wait_for_end(broken).code(), Some(1));
    let entry = wait_until("the next leader has ended it", PATIENCE, || {
        let entry = newest(cluster.node(other), &name, "switchover")?;
        (entry["outcome"] != "running").then_some(entry)
    });
    let outcome = entry["outcome"].as_str().expect("a text").to_owned();
    assert!(["done", "undone"].contains(&&*outcome), "{entry:#}");
    assert!(step_names(&entry).contains(&"resumed_by"), "{entry:#}");
    let master = entry["new_master"].as_str().unwrap_or(&name).to_owned();
    let servers: Vec<&Server> = group.servers().collect();
    wait_until_settled(&cluster, &name, &servers, &master);
    writer.wait_for_write(&master);
    writer.stop();
    assert_eq!(writer.lost(&name, group.server(&master)), 0);
    if master != name {
        let gap = writer.gap(asked_at, &name).expect("it takes writes");
        assert_eq!(writer.two_masters(&name, &gap), Duration::ZERO);
    }
    cluster.clear_fault(broken);
    cluster.start(broken);
    true
}

#[test]
fn the_next_leader_goes_on_after_the_pause() {
    ends_at("switchover-paused");
}

#[test]
fn the_next_leader_goes_on_before_the_demotion() {
    ends_at("switchover-equal");
}

#[test]
fn the_next_leader_goes_on_after_the_promotion() {
    ends_at("switchover-promoted");
}

#[test]
fn the_next_leader_does_not_demote_another_server_at_the_old_masters_address() {
    play(leaves_another_server_alone);
}

/// Returns false when another node led by the time of the request, or finished the switchover too soon.
fn leaves_another_server_alone() -> bool {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let (mut cluster, broken) = guard_with_faulty_leader(&group, &[], "switchover-promoted=exit");
    let others = [(broken + 1) % 3, (broken + 2) % 3];
    let answer = cluster.node(others[0]).post(&format!("/v1/groups/{name}/switchover"), "{}");
    if matches!(answer.status, 200 | 409 | 503) {
        return false;
    }
    for node in others {
        cluster.kill9(node);
    }
    cluster.wait_for_end(broken);
    group.master.kill9();
    // Another process with other data is, for the nodes, another server.
    group.master.restart();
    let foreign = &group.master;
    if foreign.role() != "master" {
        return false;
    }
    foreign.fill(1000);
    for node in others {
        cluster.start(node);
    }

    wait_until("the next leader has finished, and leaves the server alone", PATIENCE, || {
        let node = cluster.node(cluster.find_leader()?);
        let is_done = newest(node, &name, "switchover")?["outcome"] == "done";
        let why = node.group(&name)?["diagnosis"]["not_acting_because"].as_str()?.to_owned();
        (is_done && why.contains("would delete its data")).then_some(())
    });
    assert_eq!((foreign.role(), foreign.cmd(&["DBSIZE"])), ("master".into(), "1000".into()));
    true
}

#[test]
fn a_master_that_forbids_replicaof_stays_the_master_and_is_still_guarded() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let name = group.master.addr();
        let daemon = guard(&group, &[]);
        group.master.cmd(&["ACL", "SETUSER", "default", "-replicaof", "-slaveof"]);
        for _ in 0..3 {
            let answer = daemon.post(&format!("/v1/groups/{name}/switchover"), "{}");
            assert!(
                answer.body.contains("undone") && answer.body.contains("NOPERM"),
                "{}",
                answer.body
            );
            group.master.cmd(&["SET", "key", "value"]);
        }
        group.master.kill9();
        daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
    });
}

#[test]
fn a_switchover_has_failed_if_the_old_master_has_copied_a_successor_without_its_data() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 0);
        group.replicas.push(Server::start(kind, &Options::new().without_config()));
        group.replicas[0].replica_of(&group.master);
        group.replicas[0].wait_for_link(&group.master);
        group.master.fill(1000);
        group.wait_in_step();
        let name = group.master.addr();
        let daemon = guard(&group, &[]);
        wait_until_switchable(&daemon, &name);
        // Both servers may follow, but not become a master. That keeps the switchover open, as the death of its leader would.
        for server in group.servers() {
            let rules = ["-replicaof", "-slaveof", "+replicaof|127.0.0.1", "+slaveof|127.0.0.1"];
            server.cmd(&[["ACL", "SETUSER", "default"].as_slice(), &rules].concat());
        }
        let (old, successor) = (&group.master, &mut group.replicas[0]);
        let answer = std::thread::scope(|scope| {
            let request =
                scope.spawn(|| daemon.post(&format!("/v1/groups/{name}/switchover"), "{}").json);
            old.wait_for_role("slave");
            daemon.wait_for_log("could not be made a master again", PATIENCE);
            successor.kill9();
            successor.restart();
            wait_until("the old master has copied it", PATIENCE, || {
                (old.try_cmd(&["DBSIZE"]) == successor.try_cmd(&["DBSIZE"])).then_some(())
            });
            old.cmd(&["ACL", "SETUSER", "default", "+@all"]);
            request.join().expect("the request is answered")
        });
        assert_eq!(answer["outcome"], "failed", "{answer}");
        assert_eq!(answer["bytes_possibly_lost"], Value::Null);
        assert!(answer["reason"].as_str().is_some_and(|why| why.contains("has copied")));
        old.wait_for_role("master");
    });
}
