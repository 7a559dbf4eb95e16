//! A supervisor restarts a crashed master at once, without its data. No replica may be wiped
//! because of that.

use crate::common;

use std::time::Duration;

use serde_json::Value;

use common::scenario::{
    failovers, guard, on_each_kind, play, settle, times_called, wait_for_entry, wait_for_failover,
};
use common::script::Script;
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, together, wait_until};

/// How long a supervisor takes to restart a server.
const SUPERVISOR: Duration = Duration::from_millis(50);
/// The number of keys in a group. One key belongs to the rig.
const KEYS: &str = "1001";

fn filled(kind: ServerKind, replicas: usize, options: &Options) -> Group {
    let group = Group::start_with(kind, replicas, options);
    fill(&group);
    group
}

fn fill(group: &Group) {
    group.master.fill(1000);
    group.wait_in_step();
    for server in group.servers() {
        assert_eq!(server.cmd(&["DBSIZE"]), KEYS);
    }
}

/// Kills the server and restarts it, like a supervisor.
fn crash(server: &mut Server) {
    server.kill9();
    std::thread::sleep(SUPERVISOR);
    server.restart();
}

fn wait_until_whole(daemon: &Daemon, name: &str, group: &Group) -> Value {
    let view = daemon.wait_for(name, PATIENCE, |view| {
        let up = |seen: &Value| seen["role"] == "master" || seen["link"] == "up";
        let seen = view["instances"].as_array().expect("a list");
        view["diagnosis"]["name"] == "Healthy" && seen.iter().all(up)
    });
    for server in group.servers() {
        let what = format!("{} has every key", server.addr());
        wait_until(&what, PATIENCE, || {
            server.try_cmd(&["DBSIZE"]).is_ok_and(|keys| keys == KEYS).then_some(())
        });
    }
    view
}

/// Replicas try to connect once a second. If one connects right after the restart, and the master
/// sends its copy without a delay, no monitor can act in time.
fn was_copied_at_once(restarted: &Server) -> bool {
    restarted.info("stats")["sync_full"] != "0"
}

/// Waits until no replica would try to connect for a while. Each acknowledges the stream at the same moment of its second.
fn wait_for_gap_in_retries(group: &Group) {
    let mut counts = Vec::new();
    wait_until("all replicas have just acknowledged", PATIENCE, || {
        let calls = times_called(&group.master, &["replconf"]);
        counts.push((common::now(), calls));
        let (_, before) =
            counts.iter().find(|(at, _)| at.elapsed() < Duration::from_millis(600))?;
        (calls >= before + group.replicas.len() as u64).then_some(())
    });
}

fn every_key_survives(kind: ServerKind, crash_down_time: &str, delay: &str, replicas: usize) {
    play(|| survives_one_crash(kind, crash_down_time, delay, replicas));
}

/// Returns whether there was time to save the keys.
fn survives_one_crash(
    kind: ServerKind,
    crash_down_time: &str,
    delay: &str,
    replicas: usize,
) -> bool {
    let options = Options::new().set("repl-diskless-sync-delay", delay);
    let mut group = filled(kind, replicas, &options);
    let name = group.master.addr();
    let crash_down_time = format!("-crash_down_time={crash_down_time}");
    let daemon = guard(&group, &["-check_interval=100", &crash_down_time]);
    settle(&daemon, &name, &group);
    if crash_down_time.ends_with('0') {
        // The crash is the cause only while the master is gone.
        group.master.kill9();
        daemon.wait_for(&name, PATIENCE, |view| view["master"] != name.as_str());
        group.master.restart();
    } else {
        wait_for_gap_in_retries(&group);
        crash(&mut group.master);
    }
    let entry = wait_for_failover(&daemon, &name);
    if delay == "0" && was_copied_at_once(&group.master) {
        return false;
    }
    assert_eq!(entry["outcome"], "done", "{entry:#}");
    let cause = entry["cause"].as_str().expect("a name");
    let wanted =
        if crash_down_time.ends_with('3') { "MasterRestartedEmpty" } else { "MasterCrashed" };
    assert_eq!(cause, wanted, "{entry:#}");
    let view = wait_until_whole(&daemon, &name, &group);
    assert_ne!(view["master"], name.as_str());
    assert_eq!(failovers(&daemon, &name).len(), 1);
    true
}

#[test]
fn every_key_survives_a_master_that_restarts_empty() {
    on_each_kind(|kind| {
        for delay in ["0", "5"] {
            every_key_survives(kind, "3", delay, 2);
        }
        every_key_survives(kind, "3", "0", 1);
    });
}

#[test]
fn every_key_survives_a_master_that_restarts_empty_with_crash_down_time_0() {
    on_each_kind(|kind| {
        for (delay, replicas) in [("0", 1), ("5", 2)] {
            every_key_survives(kind, "0", delay, replicas);
        }
    });
}

#[test]
fn a_master_that_restarts_with_its_data_keeps_its_role() {
    on_each_kind(|kind| {
        for (name, value) in [("appendonly", "yes"), ("save", "3600 1")] {
            let options = Options::new().set(name, value).set("appendfsync", "always");
            let mut group = filled(kind, 1, &options);
            let addr = group.master.addr();
            let daemon = guard(&group, &["-check_interval=100", "-crash_down_time=3"]);
            settle(&daemon, &addr, &group);
            if name == "save" {
                group.master.save();
            }
            let before = process_of(&daemon, &addr);
            crash(&mut group.master);
            daemon.wait_for(&addr, PATIENCE, |view| {
                view["diagnosis"]["name"] == "Healthy" && run_id(view) != before
            });
            wait_until_whole(&daemon, &addr, &group);
            assert_eq!(failovers(&daemon, &addr), Vec::<Value>::new(), "{name}");
            // Its next death is handled as usual.
            group.master.kill9();
            let entry = wait_for_failover(&daemon, &addr);
            assert_eq!(entry["cause"], "MasterCrashed", "{entry:#}");
        }
    });
}

#[test]
fn a_master_that_restarts_with_a_dump_of_unknown_age_is_replaced() {
    on_each_kind(|kind| {
        let options =
            Options::new().set("repl-diskless-sync", "yes").set("repl-diskless-sync-delay", "0");
        let (master, replica) = (Server::start(kind, &options), Server::start(kind, &options));
        // A dump from before the first replica names no history in any version.
        master.cmd(&["SET", "balance", "old"]);
        master.save();
        master.cmd(&["SET", "balance", "new"]);
        replica.replica_of(&master);
        replica.wait_for_link(&master);
        master.cmd(&["CONFIG", "SET", "repl-diskless-sync-delay", "5"]);
        master.cmd(&["CONFIG", "REWRITE"]);
        let mut group = Group { master, replicas: vec![replica] };
        let name = group.master.addr();
        let daemon = guard(&group, &["-check_interval=100", "-crash_down_time=3"]);
        settle(&daemon, &name, &group);
        crash(&mut group.master);
        let entry = wait_for_failover(&daemon, &name);
        assert_eq!(entry["cause"], "MasterRestartedEmpty", "{entry:#}");
        group.master.wait_for_link(&group.replicas[0]);
        assert_eq!(group.master.cmd(&["GET", "balance"]), "new");
    });
}

fn run_id(view: &Value) -> String {
    view["instances"][0]["run_id"].as_str().unwrap_or_default().to_owned()
}

fn process_of(daemon: &Daemon, addr: &str) -> String {
    run_id(&daemon.group(addr).expect("it is guarded"))
}

#[test]
fn three_nodes_replace_an_empty_master_before_its_replicas_are_wiped() {
    play(|| {
        let options = Options::new().set("repl-diskless-sync-delay", "0");
        let mut group = filled(ServerKind::Redis, 2, &options);
        let name = group.master.addr();
        let args = ["-check_interval=100", "-max_down_time=3", "-crash_down_time=3"];
        let cluster = together::guard(&group, &args);
        wait_for_gap_in_retries(&group);
        crash(&mut group.master);
        wait_for_failover(cluster.node(0), &name);
        if was_copied_at_once(&group.master) {
            return false;
        }
        let entry = cluster.wait_for_failover(&name);
        assert_eq!(entry["cause"], "MasterRestartedEmpty", "{entry:#}");
        assert_eq!(entry["outcome"], "done", "{entry:#}");
        let daemon = cluster.node(cluster.leader());
        wait_until_whole(daemon, &name, &group);
        true
    });
}

#[test]
fn the_history_records_the_loss_when_all_replicas_were_already_wiped() {
    // The guard is stopped while this happens, so it cannot save the data.
    let kind = ServerKind::Redis;
    let mut group = filled(kind, 1, &Options::new().set("repl-diskless-sync-delay", "0"));
    let name = group.master.addr();
    let mut daemon = guard(&group, &["-check_interval=100", "-crash_down_time=3"]);
    settle(&daemon, &name, &group);
    daemon.freeze();
    crash(&mut group.master);
    group.replicas[0].wait_for_link(&group.master);
    assert_eq!(group.replicas[0].cmd(&["DBSIZE"]), "0");
    daemon.thaw();
    let entry = wait_for_entry(&daemon, &name, ("failover", &name, "failed"));
    assert_eq!(entry["cause"], "MasterRestartedEmpty", "{entry:#}");
    let reason = entry["reason"].as_str().expect("a sentence");
    assert!(
        reason.contains("1001 keys at the last count") && reason.contains("backup"),
        "{reason}"
    );
    daemon.wait_for_log("data was lost", PATIENCE);
    daemon.wait_for(&name, PATIENCE, |view| view["diagnosis"]["name"] == "Healthy");
}

/// The replica that answers copies the empty master after 5 s, long before the other one counts as down.
#[test]
fn every_key_survives_a_master_that_restarts_empty_while_a_replica_hangs() {
    let options = Options::new().set("repl-diskless-sync-delay", "5");
    let mut group = filled(ServerKind::Redis, 2, &options);
    let name = group.master.addr();
    let daemon = guard(&group, &["-check_interval=100", "-crash_down_time=3", "-max_down_time=30"]);
    settle(&daemon, &name, &group);
    group.replicas[0].stop();
    crash(&mut group.master);
    let survivor = &group.replicas[1];
    wait_until("it is promoted or wiped", PATIENCE, || {
        let is_wiped = survivor.try_cmd(&["DBSIZE"]).is_ok_and(|keys| keys != KEYS);
        (is_wiped || survivor.role() == "master").then_some(())
    });
    assert_eq!(survivor.cmd(&["DBSIZE"]), KEYS);
    group.replicas[0].cont();
    wait_until_whole(&daemon, &name, &group);
}

/// The old dump has a key, so only the count from before the crash shows how much is missing.
#[test]
fn a_group_that_was_filled_a_moment_ago_waits_for_the_replica_that_has_its_data() {
    let options = Options::new().set("repl-diskless-sync-delay", "5");
    let mut group = Group::start_with(ServerKind::Redis, 1, &options);
    let name = group.master.addr();
    let daemon = guard(&group, &["-check_interval=100", "-crash_down_time=2", "-max_down_time=2"]);
    settle(&daemon, &name, &group);
    group.master.save();
    fill(&group);
    group.replicas[0].stop();
    daemon.wait_for(&name, PATIENCE, |view| view["instances"][1]["state"] == "down");
    crash(&mut group.master);
    daemon.wait_for(&name, PATIENCE, |view| {
        view["diagnosis"]["reason"].as_str().is_some_and(|why| why.contains("may have its data"))
    });
    group.replicas[0].cont();
    wait_until_whole(&daemon, &name, &group);
}

#[test]
fn an_empty_copy_is_not_promoted_in_a_group_that_was_filled_after_its_last_count() {
    let options = Options::new().set("repl-diskless-sync-delay", "0");
    let mut group = Group::start_with(ServerKind::Redis, 2, &options);
    let name = group.master.addr();
    let mut daemon = guard(&group, &["-check_interval=100"]);
    settle(&daemon, &name, &group);
    daemon.freeze();
    fill(&group);
    group.replicas[0].stop();
    crash(&mut group.master);
    group.master.cmd(&["SET", "after", "the restart"]);
    wait_until("a replica has copied the empty master", PATIENCE, || {
        group.replicas[1].try_cmd(&["DBSIZE"]).ok().filter(|keys| keys == "1")
    });
    group.master.kill9();
    group.replicas[0].cont();
    daemon.thaw();
    let entry = wait_for_failover(&daemon, &name);
    assert_eq!(entry["new_master"], group.replicas[0].addr(), "{entry:#}");
    group.master.restart();
    wait_until_whole(&daemon, &name, &group);
}

/// Until it follows, the new master has the only copy of each write.
#[test]
fn the_other_replica_does_not_wait_for_the_full_copy_of_the_emptied_master() {
    on_each_kind(|kind| {
        let mut group = filled(kind, 2, &Options::new());
        let name = group.master.addr();
        let daemon = guard(&group, &["-check_interval=100", "-crash_down_time=3"]);
        for _ in 0..3 {
            let view = wait_until_whole(&daemon, &name, &group);
            let old = view["master"].as_str().expect("an address");
            for server in group.servers() {
                server.cmd(&["CONFIG", "SET", "repl-diskless-sync-delay", "300"]);
            }
            // An earlier full copy may have left this file.
            std::fs::remove_file(group.server(old).dir().join("data/dump.rdb")).ok();
            group.server(old).cmd(&["CONFIG", "REWRITE"]);
            crash(group.server_mut(old));
            let view = daemon.wait_for(&name, PATIENCE, |view| view["master"] != old);
            let new = group.server(view["master"].as_str().expect("an address"));
            let other =
                group.servers().find(|server| ![old, &new.addr()].contains(&&*server.addr()));
            // After 10 s, a full copy that has not begun delays no replica anyway.
            wait_until("the other replica follows", Duration::from_secs(8), || {
                other?.master_link().filter(|link| *link == (new.addr(), true))
            });
            assert_eq!(group.server(old).cmd(&["DBSIZE"]), "0");
            new.cmd(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        }
    });
}

/// The data are lost then. A promotion would not bring them back, and only add a second master.
#[test]
fn no_replica_is_promoted_that_copied_the_empty_master_while_a_hook_ran() {
    let mut group = filled(ServerKind::Redis, 2, &Options::new());
    let name = group.master.addr();
    // After a short hook the candidate is not read again, and on a busy machine a reading counts for longer.
    let hook = Script::new("sleep 1; until [ -e go ]; do kill -0 $PPID || exit; sleep 0.01; done");
    let flag = hook.flag("before_failover_script");
    let daemon = guard(
        &group,
        &["-check_interval=5000", "-crash_down_time=3", "-before_failover_timeout_ms=30000", &flag],
    );
    settle(&daemon, &name, &group);
    for _ in 0..3 {
        wait_until_whole(&daemon, &name, &group);
        let before = failovers(&daemon, &name).len();
        std::fs::remove_file(hook.file("go")).ok();
        std::fs::remove_file(group.master.dir().join("data/dump.rdb")).ok();
        wait_for_gap_in_retries(&group);
        crash(&mut group.master);
        for replica in &group.replicas {
            wait_until("it has copied the empty master", PATIENCE, || {
                replica.try_cmd(&["DBSIZE"]).ok().filter(|keys| keys == "0")
            });
        }
        std::fs::write(hook.file("go"), "").expect("the directory is ours");
        wait_until("another failover has ended", PATIENCE, || {
            let has_ended = |entry: &&Value| entry["outcome"] != "running";
            (failovers(&daemon, &name).iter().filter(has_ended).count() > before).then_some(())
        });
        for replica in &group.replicas {
            assert_eq!(times_called(replica, &["replicaof", "slaveof"]), 0);
        }
        group.master.cmd(&["SET", "after", "the restart"]);
        fill(&group);
    }
}
