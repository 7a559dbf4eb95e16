//! Common setup, waits and assertions of scenarios.

use std::time::Duration;

use serde_json::Value;

use super::daemon::instance;
use super::http::Response;
use super::{Daemon, Group, PATIENCE, Server, ServerKind, now, wait_until};

/// The time limit for a decision after `kill -9`, from the program's first sign to the verified
/// promotion. It is far above the target, because a busy machine may stall for a second. It is
/// below the default `max_down_time`, which detection by silence would need.
pub const DECISION_MAX: Duration = Duration::from_secs(2);
/// The limit for the write gap that a client sees. It includes the exit of the killed process and
/// the disk: a promoted server writes its configuration before it accepts the first write.
pub const CRASH_GAP_MAX: Duration = Duration::from_millis(2500);
/// About ten times the target after SIGSTOP with `max_down_time` 1.
pub const HANG_GAP_MAX: Duration = Duration::from_secs(10);
/// Long enough to see a wrong decision, because decisions take milliseconds.
const WATCHED: Duration = Duration::from_millis(300);

/// The most attempts at a scene, because a busy machine may miss the critical moment.
pub const SCENES_MAX: usize = 5;

/// Repeats a scene until it returns true, which means that it reached the tested situation.
#[track_caller]
pub fn play(mut scene: impl FnMut() -> bool) {
    assert!((0..SCENES_MAX).any(|_| scene()), "none of {SCENES_MAX} scenes has come to its point");
}

/// Runs a scenario on every kind of server in parallel.
pub fn on_each_kind(play: impl Fn(ServerKind) + Sync) {
    super::turn::beside_others();
    std::thread::scope(|scope| {
        for kind in ServerKind::all() {
            let play = &play;
            scope.spawn(move || play(kind));
        }
    });
}

/// Starts the program for the group, and returns when it sees all servers. The group's name is its
/// master's address.
#[track_caller]
pub fn guard(group: &Group, args: &[&str]) -> Daemon {
    guard_with(group, args, &[])
}

/// The same with environment variables.
#[track_caller]
pub fn guard_with(group: &Group, args: &[&str], env: &[(&str, &str)]) -> Daemon {
    let masters = format!("-masters={}", group.master.addr());
    let mut all = vec!["-check_interval=100", &masters];
    all.extend(args);
    let daemon = Daemon::start_with(&Daemon::binary(), &all, env);
    wait_until_guarded(&daemon, &group.master.addr(), &group.addrs());
    daemon
}

/// The program with a config file of its own.
#[track_caller]
pub fn guard_by_file(config: &str) -> Daemon {
    guard_by_file_with(config, &[])
}

/// The same with environment variables.
#[track_caller]
pub fn guard_by_file_with(config: &str, env: &[(&str, &str)]) -> Daemon {
    let dir = super::temporary_dir();
    let path = dir.path().join("failover.toml");
    std::fs::write(&path, config).expect("the directory is ours");
    Daemon::start_with(&Daemon::binary(), &[&format!("-config={}", path.display())], env)
}

/// Returns when all instances are up, and each but the master has its link up.
#[track_caller]
pub fn wait_until_guarded(daemon: &Daemon, name: &str, addrs: &[String]) -> Value {
    daemon.wait_for(name, PATIENCE, |view| {
        let is_seen = |addr: &String| {
            instance(view, addr).is_some_and(|seen| {
                let settled = seen["addr"] == view["master"] || seen["link"] == "up";
                seen["state"] == "up" && settled
            })
        };
        view["status"] == "active" && addrs.iter().all(is_seen)
    })
}

/// Brings a restarted group in sync, and returns when the program has read its new replication
/// history.
#[track_caller]
pub fn settle(daemon: &Daemon, name: &str, group: &Group) {
    wait_until_guarded(daemon, name, &group.addrs());
    group.bring_in_step();
    let id = group.master.info("replication")["master_replid"].clone();
    daemon.wait_for(name, PATIENCE, |view| {
        let knows =
            |addr: &String| instance(view, addr).is_some_and(|seen| seen["replication_id"] == *id);
        group.addrs().iter().all(knows)
    });
}

/// Polls until the group has this diagnosis.
#[track_caller]
pub fn wait_for_diagnosis(daemon: &Daemon, name: &str, diagnosis: &str) -> Value {
    daemon.wait_for(name, PATIENCE, |view| view["diagnosis"]["name"] == diagnosis)
}

/// Waits until a dry run of a switchover finds a candidate.
#[track_caller]
pub fn wait_until_switchable(daemon: &Daemon, name: &str) {
    wait_until(&format!("{name} can be switched over"), PATIENCE, || {
        let plan = daemon.post(&format!("/v1/groups/{name}/switchover"), r#"{"dry_run":true}"#);
        (plan.status == 200).then_some(())
    });
}

/// Requests a switchover. Retries if a server answered too late, because on a busy machine the
/// switchover is then correctly refused or undone. Also retries while a repair or an election is
/// running.
#[track_caller]
pub fn switch_over(daemon: &Daemon, name: &str, body: &str) -> Value {
    wait_until(&format!("{name} has another master on request"), PATIENCE, || {
        let answer = daemon.post(&format!("/v1/groups/{name}/switchover"), body);
        let is_early = matches!(answer.error_code(), Some("busy" | "no_leader" | "no_quorum"));
        if is_early || is_refused_for_silence(&answer) {
            return None;
        }
        assert_eq!(answer.status, 200, "{}", answer.body);
        (answer.json["outcome"] != "undone").then_some(answer.json)
    })
}

/// Forces a failover to one server, and returns the answer. Retries if that server answered too
/// late, like [`switch_over`].
#[track_caller]
pub fn force_failover(daemon: &Daemon, name: &str, to: &str) -> Value {
    let body = format!(r#"{{"to":"{to}","force":true}}"#);
    let answer = wait_until(&format!("{to} answers the leader in time"), PATIENCE, || {
        let answer = daemon.post(&format!("/v1/groups/{name}/failover"), &body);
        (!is_refused_for_silence(&answer)).then_some(answer)
    });
    assert_eq!(answer.json["outcome"], "done", "{}", answer.body);
    answer.json
}

fn is_refused_for_silence(answer: &Response) -> bool {
    answer.error_code() == Some("refused") && answer.body.contains("does not answer")
}

/// The failovers of a group, newest first.
#[track_caller]
pub fn failovers(daemon: &Daemon, name: &str) -> Vec<Value> {
    daemon.history(name).into_iter().filter(|entry| entry["kind"] == "failover").collect()
}

/// Waits until the newest failover has ended, and returns its history entry.
#[track_caller]
pub fn wait_for_failover(daemon: &Daemon, name: &str) -> Value {
    wait_until("the failover has ended", PATIENCE, || {
        let newest = failovers(daemon, name).into_iter().next()?;
        (newest["outcome"] != "running").then_some(newest)
    })
}

/// Waits until an entry of this kind about this instance has ended as `outcome`.
#[track_caller]
pub fn wait_for_entry(
    daemon: &Daemon,
    name: &str,
    (kind, addr, outcome): (&str, &str, &str),
) -> Value {
    let what = format!("a {kind} of {addr} is {outcome}");
    wait_until(&what, PATIENCE, || {
        daemon.history(name).into_iter().find(|entry| {
            entry["kind"] == kind && entry["old_master"] == addr && entry["outcome"] == outcome
        })
    })
}

/// Waits until a returned old master was made a replica, and returns the history entry.
#[track_caller]
pub fn wait_for_demotion(daemon: &Daemon, name: &str) -> Value {
    wait_for_entry(daemon, name, ("demotion", name, "done"))
}

/// The demotions of a group, newest first.
pub fn demotions(daemon: &Daemon, name: &str) -> Vec<Value> {
    daemon.history(name).into_iter().filter(|entry| entry["kind"] == "demotion").collect()
}

/// Asserts that a demotion succeeded. Returns whether the entry says for how long and how much the
/// old master accepted writes. On a busy disk the reply may come too late, and then the entry only
/// shows that the server follows.
#[track_caller]
pub fn assert_demoted(entry: &Value, new: &str) -> bool {
    assert_eq!(entry["new_master"], new, "{entry:#}");
    assert!(entry["finished_at"].is_string(), "{entry:#}");
    let mut names = step_names(entry);
    names.retain(|name| *name != "resumed_by");
    if names == ["returned", "committed", "demoted"] {
        return false;
    }
    assert_eq!(names, ["returned", "committed", "demoted", "clients_cut"], "{entry:#}");
    let steps = entry["steps"].as_array().expect("the steps are a list");
    let demoted = steps.iter().find(|step| step["name"] == "demoted").expect("it is one of them");
    let window = demoted["note"].as_str().expect("the window is told");
    assert!(window.contains("it accepted writes for"), "{entry:#}");
    assert!(entry["reason"].as_str().is_some_and(|reason| reason.contains(window)), "{entry:#}");
    true
}

/// Checks a condition for a while, and fails as soon as it is false.
#[track_caller]
pub fn holds(what: &str, mut ask: impl FnMut() -> bool) {
    holds_for(WATCHED, what, &mut ask);
}

#[track_caller]
pub fn holds_for(span: Duration, what: &str, mut ask: impl FnMut() -> bool) {
    let started_at = now();
    while started_at.elapsed() < span {
        assert!(ask(), "after {:?} not so any more: {what}", started_at.elapsed());
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Asserts for a while that the group has had no failover, and that its epoch stays 0.
#[track_caller]
pub fn assert_left_alone(daemon: &Daemon, name: &str) {
    holds("nothing is done to the group", || {
        let view = daemon.group(name).expect("a group stays");
        view["epoch"] == 0 && failovers(daemon, name).is_empty()
    });
}

/// Asserts that no second failover happens.
#[track_caller]
pub fn assert_no_other_failover(daemon: &Daemon, name: &str, master: &str) {
    holds("one failover, one master", || {
        let view = daemon.group(name).expect("a group stays");
        view["epoch"] == 1 && view["master"] == master && failovers(daemon, name).len() == 1
    });
}

/// Waits until the server is a replica of the other with its link up, and the program reports that.
#[track_caller]
pub fn wait_until_follows(daemon: &Daemon, name: &str, replica: &Server, master: &Server) {
    replica.wait_for_link(master);
    daemon.wait_for(name, PATIENCE, |view| {
        instance(view, &replica.addr())
            .is_some_and(|seen| seen["role"] == "replica" && seen["link"] == "up")
    });
}

/// The names of an entry's steps, in order.
pub fn step_names(entry: &Value) -> Vec<&str> {
    let steps = entry["steps"].as_array().expect("the steps are a list");
    steps.iter().map(|step| step["name"].as_str().expect("a step has a name")).collect()
}

/// The servers that could not be made the master, in the order of the attempts.
pub fn failed_servers(entry: &Value) -> Vec<&str> {
    let steps = entry["steps"].as_array().expect("a list");
    let failed = steps.iter().filter(|step| step["name"] == "failed");
    failed.filter_map(|step| step["addr"].as_str()).collect()
}

/// The candidates of an entry as (address, rank, why it was refused).
pub fn ranking(entry: &Value) -> Vec<(&str, Option<u64>, Option<&str>)> {
    let places = entry["ranking"].as_array().expect("the ranking is a list");
    places
        .iter()
        .map(|place| {
            let addr = place["addr"].as_str().expect("a candidate has an address");
            (addr, place["rank"].as_u64(), place["refused"].as_str())
        })
        .collect()
}

/// Kills the master of a group in sync, and returns the entry of its failover; `None` if a
/// candidate did not answer in time.
#[track_caller]
pub fn elect_among_all(group: &mut Group, daemon: &Daemon, name: &str) -> Option<Value> {
    group.wait_in_step();
    group.master.kill9();
    Some(wait_for_failover(daemon, name)).filter(all_were_heard)
}

/// Whether every candidate answered before the election. A candidate that is late, for example on a
/// busy machine, is correctly passed over.
pub fn all_were_heard(entry: &Value) -> bool {
    let is_silent = |why: &str| why.contains("not answer");
    ranking(entry).iter().all(|(_, _, refused)| !refused.is_some_and(is_silent))
}

/// Asserts that a failover succeeded: the entry has every key, and every step has the right order
/// and time.
#[track_caller]
pub fn assert_whole(entry: &Value, (old, new, cause): (&str, &str, &str), repointed: usize) {
    let shown = || serde_json::to_string_pretty(entry).expect("JSON can be printed");
    for (key, wanted) in [("outcome", "done"), ("old_master", old), ("new_master", new)] {
        assert_eq!(entry[key], wanted, "{key} in {}", shown());
    }
    assert_eq!(entry["cause"], cause, "{}", shown());
    for key in ["id", "group", "leader", "reason", "started_at", "finished_at"] {
        assert!(entry[key].as_str().is_some_and(|text| !text.is_empty()), "{key} in {}", shown());
    }
    assert!(entry["write_gap_ms"].is_number(), "{}", shown());
    assert!(entry["bytes_possibly_lost"].is_u64(), "{}", shown());
    let before = [
        "first_sign",
        "down",
        "dead_agreed",
        "vetted",
        "committed",
        "promote_sent",
        "promoted",
        "recorded",
        "told",
    ];
    let names = step_names(entry);
    assert_eq!(names[..before.len().min(names.len())], before, "{}", shown());
    let count = |name| names.iter().filter(|step| **step == name).count();
    assert_eq!((count("repointed"), count("link_verified")), (repointed, repointed), "{}", shown());
    assert_eq!(names.len(), before.len() + 2 * repointed, "{}", shown());
    let steps = entry["steps"].as_array().expect("the steps are a list");
    let times: Vec<f64> =
        steps.iter().map(|step| step["at_ms"].as_f64().expect("a step has a time")).collect();
    assert!(times.is_sorted() && times[0] == 0.0, "{}", shown());
    for (number, place) in (1..).zip(entry["ranking"].as_array().expect("a list")) {
        if place["refused"].is_null() {
            assert_eq!(place["rank"], number, "{}", shown());
            assert!(place["offset"].as_u64().is_some_and(|offset| offset > 0), "{}", shown());
            assert!(place["priority"].is_u64(), "{}", shown());
        }
    }
}

/// How often the server got a command that sets or removes its master.
pub fn times_told(server: &Server) -> u64 {
    times_called(server, &["replicaof", "slaveof"])
}

/// How often the server has run these commands, together.
pub fn times_called(server: &Server, commands: &[&str]) -> u64 {
    let stats = server.info("commandstats");
    let calls = |name| {
        let stat = stats.get(&format!("cmdstat_{name}"))?;
        stat.strip_prefix("calls=")?.split(',').next()?.parse::<u64>().ok()
    };
    commands.iter().filter_map(calls).sum()
}
