//! Failovers that fail: what is retried, what is halted until an operator resumes it, and what a
//! late command does.

use crate::common;

use serde_json::Value;

use common::daemon::instance;
use common::ports::Port;
use common::scenario::{
    failed_servers, failovers, guard_with, holds, on_each_kind, play, times_told, wait_for_entry,
    wait_for_failover, wait_until_follows, wait_until_guarded,
};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

const FAULT: &str = "REDIS_FAILOVER_FAULT";
/// A delay between the candidate's last probe and the command, in which the test stops it. The
/// second fault point logs that the command was sent.
const PAUSE: &str = "before-promote-send=sleep:150,after-promote-send=sleep:1";

/// Kills the master, and stops the candidate before the command reaches it, so that the command
/// waits in its socket. Waits until the candidate is abandoned or a server is promoted. Returns
/// whether the stop came in time.
fn lose_the_promotion(group: &mut Group, daemon: &Daemon, candidate: &str) -> bool {
    let name = group.master.addr();
    group.master.kill9();
    daemon.wait_for_log("fault at before-promote-send", PATIENCE);
    group.server_mut(candidate).stop();
    wait_until("the promotion has ended", PATIENCE, || {
        let entry = failovers(daemon, &name).into_iter().next()?;
        let steps = entry["steps"].as_array()?;
        let failed = steps.iter().find(|step| step["name"] == "failed");
        let unknown = |why: &str| why.contains("it did not confirm in time");
        // A node that resumes after the command's deadline correctly does not send it.
        let log = daemon.log();
        let was_sent = log.split("fault at before-promote-send").nth(1)?.contains("fault at after");
        match failed {
            Some(step) => Some(was_sent && step["note"].as_str().is_some_and(unknown)),
            None => (entry["outcome"] != "running").then_some(false),
        }
    })
}

#[test]
fn a_candidate_whose_promotion_stays_unknown_is_given_up_for_the_next_and_demoted_when_it_wakes() {
    on_each_kind(|kind| {
        play(|| {
            let options = ["1", "100", "100"].map(|at| Options::new().set("replica-priority", at));
            let mut group = Group::start_each(kind, &Options::new(), &options);
            let name = group.master.addr();
            let lost = group.replicas[0].addr();
            let daemon = guard_with(&group, &["-max_down_time=1"], &[(FAULT, PAUSE)]);
            group.wait_in_step();
            if !lose_the_promotion(&mut group, &daemon, &lost) {
                return false;
            }
            let entry = wait_for_failover(&daemon, &name);
            let new = entry["new_master"].as_str().expect("there is one").to_owned();
            assert_ne!(new, lost);
            assert_eq!(
                (&entry["outcome"], &entry["epoch"]),
                (&"done".into(), &2.into()),
                "{entry:#}"
            );
            assert_eq!(failed_servers(&entry).first(), Some(&&*lost), "{entry:#}");
            let gap = entry["write_gap_ms"].as_f64().expect("it is known");
            assert!((1000.0..10_000.0).contains(&gap), "promote_timeout is 1 s: {gap}");
            daemon.wait_for_log("was abandoned", PATIENCE);
            assert_eq!(daemon.group(&name).expect("it is guarded")["status"], "active");

            // The candidate executes the old command, and is corrected after one probe.
            group.replicas[0].cont();
            let demotion = wait_for_entry(&daemon, &name, ("demotion", &lost, "done"));
            let reason = demotion["reason"].as_str().expect("a sentence");
            assert!(reason.contains("abandoned"), "{reason}");
            wait_until_follows(&daemon, &name, &group.replicas[0], group.server(&new));
            holds("one master", || {
                let view = daemon.group(&name).expect("it is guarded");
                view["epoch"] == 2 && view["master"] == new && group.server(&new).role() == "master"
            });
            for replica in group.replicas.iter().filter(|replica| replica.addr() != new) {
                wait_until_follows(&daemon, &name, replica, group.server(&new));
            }
            true
        });
    });
}

/// A group whose only candidate was stopped during its promotion.
fn halted(kind: ServerKind) -> (Group, String, Daemon) {
    halted_with(kind, &[])
}

/// The same with more flags for the node.
fn halted_with(kind: ServerKind, flags: &[&str]) -> (Group, String, Daemon) {
    let flags = [&["-max_down_time=1"], flags].concat();
    let mut scene = None;
    play(|| {
        // Restarted servers keep their data here. A restart without data is a different case.
        let mut group = Group::start_with(kind, 1, &Options::durable());
        group.wait_until_durable();
        let name = group.master.addr();
        let candidate = group.replicas[0].addr();
        scene = None;
        let daemon = guard_with(&group, &flags, &[(FAULT, PAUSE)]);
        let is_lost = lose_the_promotion(&mut group, &daemon, &candidate);
        scene = Some((group, name, daemon));
        is_lost
    });
    let (group, name, daemon) = scene.expect("one was played");
    daemon.wait_for(&name, PATIENCE, |view| view["status"] == "halted");
    (group, name, daemon)
}

fn resume(daemon: &Daemon, name: &str) {
    let answer = daemon.post(&format!("/v1/groups/{name}/resume"), "");
    assert_eq!(answer.status, 200, "{}", answer.body);
    assert_ne!(answer.json["group"]["status"], "halted");
}

#[test]
fn a_failover_that_failed_halts_the_group_until_it_is_resumed() {
    on_each_kind(|kind| {
        let (mut group, name, daemon) = halted(kind);
        let candidate = group.replicas[0].addr();
        let view = daemon.group(&name).expect("it is guarded");
        assert_eq!((&view["master"], &view["epoch"]), (&(&*name).into(), &1.into()));
        let reason = view["status_reason"].as_str().expect("a sentence");
        assert!(reason.contains(&candidate) && reason.contains("resume"), "{reason}");
        let idle = view["diagnosis"]["not_acting_because"].as_str().expect("a sentence");
        assert!(idle.contains("halted"), "{idle}");
        let entry = wait_for_failover(&daemon, &name);
        assert_eq!((&entry["outcome"], &entry["new_master"]), (&"failed".into(), &Value::Null));
        assert_eq!(failed_servers(&entry), [&*candidate]);
        let health = daemon.get("/v1/health");
        let problems = health.json["problems"].to_string();
        assert!(problems.contains("halted") && problems.contains(&name), "{problems}");
        daemon.wait_for_log("the group is halted", PATIENCE);

        // The candidate resumes, executes the command, and becomes a master. It gets no further
        // command.
        group.replicas[0].cont();
        group.replicas[0].wait_for_role("master");
        let told = times_told(&group.replicas[0]);
        daemon.wait_for(&name, PATIENCE, |view| {
            instance(view, &candidate).is_some_and(|seen| seen["role"] == "master")
        });
        holds("no command is sent to a halted group", || {
            times_told(&group.replicas[0]) == told
                && daemon.get("/master").body == name
                && daemon.group(&name).is_some_and(|view| view["status"] == "halted")
        });

        resume(&daemon, &name);
        daemon.wait_for_log("was resumed", PATIENCE);
        daemon.wait_for_master(&candidate, PATIENCE);
        let entry = wait_for_failover(&daemon, &name);
        assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()));
        assert_eq!(group.replicas[0].role(), "master");
        group.master.restart();
        wait_until_follows(&daemon, &name, &group.master, &group.replicas[0]);
    });
}

#[test]
fn a_sentinel_client_that_asks_for_a_failover_is_told_of_the_halt() {
    let port = Port::take();
    let addr = format!("127.0.0.1:{}", port.number());
    let (_group, name, _daemon) =
        halted_with(ServerKind::Redis, &[&format!("-sentinel_addr={addr}")]);
    let mut client = redis::Client::open(format!("redis://{addr}/")).expect("a URL");
    let asked = redis::cmd("SENTINEL").arg("FAILOVER").arg(&name).exec(&mut client);
    let error = asked.expect_err("the group is halted").to_string();
    assert!(error.contains("halted") && error.contains("resume"), "{error}");
}

#[test]
fn a_resumed_group_goes_on_as_soon_as_it_can() {
    on_each_kind(|kind| {
        let (mut group, name, daemon) = halted(kind);
        let candidate = group.replicas[0].addr();
        resume(&daemon, &name);
        holds("none can be promoted", || {
            daemon.group(&name).is_some_and(|view| view["master"] == name)
        });
        group.replicas[0].cont();
        daemon.wait_for_master(&candidate, PATIENCE);
        assert_eq!(wait_for_failover(&daemon, &name)["outcome"], "done");
        group.replicas[0].wait_for_role("master");
        // Resuming a group that is not halted changes nothing.
        resume(&daemon, &name);
        assert_eq!(failovers(&daemon, &name).len(), 2);
    });
}

#[test]
fn a_master_that_returns_to_a_halted_group_is_master_again_once_it_is_resumed() {
    on_each_kind(|kind| {
        let (mut group, name, daemon) = halted(kind);
        let candidate = group.replicas[0].addr();
        group.master.restart();
        group.replicas[0].cont();
        group.replicas[0].wait_for_role("master");
        let told = times_told(&group.replicas[0]);
        daemon.wait_for(&name, PATIENCE, |view| {
            let is = |addr: &str, role: &str| {
                instance(view, addr).is_some_and(|seen| seen["role"] == role)
            };
            view["diagnosis"]["name"] == "TwoMasters" && is(&candidate, "master")
        });
        holds("no command is sent to a halted group", || {
            times_told(&group.replicas[0]) == told && times_told(&group.master) == 0
        });
        resume(&daemon, &name);
        wait_until_follows(&daemon, &name, &group.replicas[0], &group.master);
        wait_for_entry(&daemon, &name, ("demotion", &candidate, "done"));
        assert_eq!(daemon.get("/master").body, name);
        assert_eq!(group.master.role(), "master");
    });
}

#[test]
fn with_retry_a_failed_failover_is_tried_again_without_an_operator() {
    on_each_kind(|kind| {
        play(|| {
            let mut group = Group::start(kind, 1);
            let name = group.master.addr();
            let candidate = group.replicas[0].addr();
            let args = ["-max_down_time=1", "-on_failed_failover=retry", "-failover_timeout=1"];
            let daemon = guard_with(&group, &args, &[(FAULT, PAUSE)]);
            if !lose_the_promotion(&mut group, &daemon, &candidate) {
                return false;
            }
            let entry = wait_for_entry(&daemon, &name, ("failover", &name, "failed"));
            assert_eq!(failed_servers(&entry), [&*candidate]);
            let view = daemon.group(&name).expect("it is guarded");
            assert_eq!((&view["status"], &view["master"]), (&"active".into(), &(&*name).into()));
            group.replicas[0].cont();
            daemon.wait_for_master(&candidate, PATIENCE);
            let entry = wait_for_failover(&daemon, &name);
            assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()));
            group.replicas[0].wait_for_role("master");
            holds("it stays", || daemon.get("/master").body == candidate);
            true
        });
    });
}

#[test]
fn an_attempt_that_changed_nothing_halts_nothing() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let name = group.master.addr();
        let candidate = group.replicas[0].addr();
        let fault = [(FAULT, "before-promote-send=fail")];
        let daemon = guard_with(&group, &["-failover_timeout=1"], &fault);
        group.master.kill9();
        wait_for_entry(&daemon, &name, ("failover", &name, "failed"));
        let view = daemon.group(&name).expect("it is guarded");
        // The next attempt may have begun.
        assert!(view["status"] == "active" || view["status"] == "failing_over", "{view:#}");
        let idle = daemon.wait_for(&name, PATIENCE, |view| {
            view["diagnosis"]["not_acting_because"].is_string() || view["master"] == candidate
        });
        assert_ne!(idle["status"], "halted");
        daemon.wait_for_master(&candidate, PATIENCE);
        let entry = wait_for_failover(&daemon, &name);
        assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()));
    });
}

#[test]
fn a_failover_step_that_fails_once_is_retried() {
    let points = [
        "before-decision-commit",
        "after-decision-commit",
        "after-promote-send",
        "after-promote-verify",
        "before-result-commit",
        "after-result-commit",
        "before-repoint",
        "after-first-repoint",
        "before-done-commit",
    ];
    on_each_kind(|kind| {
        for point in points {
            let mut group = Group::start(kind, 2);
            let name = group.master.addr();
            let fault = format!("{point}=fail");
            let daemon = guard_with(&group, &[], &[(FAULT, &fault)]);
            group.master.kill9();
            let new = wait_until(point, PATIENCE, || {
                let view = daemon.group(&name)?;
                assert_ne!(view["status"], "halted", "{point}");
                let is_done = view["status"] == "active" && view["master"] != name;
                is_done.then(|| view["master"].as_str().unwrap_or_default().to_owned())
            });
            daemon.wait_for_log(&format!("fault at {point}"), PATIENCE);
            let entry = wait_for_failover(&daemon, &name);
            assert_eq!(
                (&entry["outcome"], &entry["epoch"]),
                (&"done".into(), &1.into()),
                "{point}"
            );
            if point == "after-first-repoint" {
                assert!(failed_servers(&entry).is_empty(), "unknown is not failed: {entry:#}");
            }
            group.server(&new).wait_for_role("master");
            for replica in group.replicas.iter().filter(|replica| replica.addr() != new) {
                wait_until_follows(&daemon, &name, replica, group.server(&new));
            }
            let settled: Vec<String> = group.replicas.iter().map(Server::addr).collect();
            wait_until_guarded(&daemon, &name, &settled);
            assert_eq!(failovers(&daemon, &name).len(), 1, "{point}");
        }
    });
}

#[test]
fn a_demotion_whose_reply_is_lost_is_seen_to_have_happened() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let name = group.master.addr();
        let fault = [(FAULT, "after-first-repoint=fail")];
        let daemon = guard_with(&group, &[], &fault);
        group.master.kill9();
        daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
        group.master.restart();
        wait_until_follows(&daemon, &name, &group.master, &group.replicas[0]);
        daemon.wait_for_log("fault at after-first-repoint", PATIENCE);
        wait_for_entry(&daemon, &name, ("demotion", &name, "done"));
        let failed = daemon.history(&name).into_iter().find(|entry| entry["outcome"] == "failed");
        assert_eq!(failed, None);
    });
}
