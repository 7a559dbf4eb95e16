//! The operator commands, with real servers and nodes: their output, their effects and their exit
//! status.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::common::child::{self, Owned};
use crate::common::daemon::Ended;
use crate::common::ports::Port;
use crate::common::pretended::{self, http};
use crate::common::scenario::{wait_for_diagnosis, wait_for_failover};
use crate::common::terminal::Terminal;
use crate::common::{Cluster, Daemon, Group, PATIENCE, ServerKind, wait_until};

/// Runs a command against these nodes, without a terminal.
#[track_caller]
fn run(nodes: &str, args: &[&str]) -> Ended {
    Daemon::run(args, &[("REDIS_FAILOVER_NODES", nodes)])
}

/// The same, and asserts the exit status.
#[track_caller]
fn ends(nodes: &str, args: &[&str], code: i32) -> Ended {
    let ended = run(nodes, args);
    assert_eq!(ended.code(), code, "{args:?}: {}{}", ended.stdout, ended.stderr);
    assert!(ended.stderr.is_empty() || code != 0, "{args:?}: {}", ended.stderr);
    ended
}

/// What `--format json` prints, and nothing else.
#[track_caller]
fn json_of(nodes: &str, args: &[&str], code: i32) -> Value {
    let ended = ends(nodes, &[args, &["--format", "json"]].concat(), code);
    serde_json::from_str(&ended.stdout).unwrap_or_else(|error| panic!("{error}: {}", ended.stdout))
}

fn guard(group: &Group, args: &[&str]) -> Daemon {
    let masters = format!("-masters={}", group.master.addr());
    let daemon = Daemon::start(&[&[masters.as_str(), "-check_interval=500"], args].concat());
    daemon.wait_until_healthy(&group.master.addr(), &group.addrs());
    group.wait_in_step();
    daemon
}

#[test]
fn commands_explain_that_no_node_runs_or_no_group_is_monitored() {
    let port = Port::take();
    let nobody = format!("127.0.0.1:{}", port.number());
    for args in [&["status"][..], &["top"], &["history"], &["pause", "--yes"], &["members"]] {
        let ended = ends(&nobody, args, 1);
        assert_eq!(
            ended.stderr,
            format!(
                "redis-failover: cannot reach a node at {nobody} (connection refused): start the node, or name one that runs \
                 with --nodes\n"
            )
        );
    }
    let daemon = Daemon::start(&[]);
    let said = ends(&daemon.http().to_string(), &["status"], 0).stdout;
    let words = format!("curl -X POST 'http://{}/master?masters=HOST:PORT'", daemon.http());
    assert!(said.contains("No group is monitored yet") && said.contains(&words), "{said}");
}

/// Such a node must not look like a healthy one without groups.
#[test]
fn commands_explain_that_a_node_has_never_reached_its_cluster() {
    let mut cluster = Cluster::plan(3);
    cluster.start(0);
    let lonely = cluster.node(0).http().to_string();
    let said = ends(&lonely, &["status"], 0).stdout;
    assert!(said.contains("Problem: this node has no stored data"), "{said}");
    assert!(said.contains("knows no group") && !said.contains("the only node"), "{said}");
    assert!(
        ends(&lonely, &["members"], 0).stdout.contains("Problem: this node has no stored data")
    );
    assert!(ends(&lonely, &["doctor"], 1).stderr.contains("nothing was examined"));
    assert!(ends(&lonely, &["status", "a"], 1).stderr.contains("it has no leader"));

    let group = Group::start(ServerKind::Redis, 0);
    let daemon = guard(&group, &[]);
    let both = format!("{lonely},{}", daemon.http());
    let said = ends(&both, &["resume", &group.master.addr(), "--yes"], 0).stdout;
    assert!(said.contains("Nothing was paused or halted"), "{said}");
}

#[test]
fn commands_work_through_any_node_that_answers() {
    let group = Group::start(ServerKind::Redis, 2);
    let mut cluster = Cluster::plan(3).set(&format!("-masters={}", group.master.addr()));
    cluster.start_all();
    let name = group.master.addr();
    cluster.wait_until_guarded(&name, &group.addrs());
    group.wait_in_step();
    let dead = cluster.follower();
    let alive = (0..3).find(|node| *node != dead && *node != cluster.leader()).expect("a third");
    let nodes = format!("http://{},{}", cluster.node(dead).http(), cluster.node(alive).http());
    cluster.kill9(dead);
    wait_until("the dead node is missed", PATIENCE, || {
        ends(&nodes, &["members"], 0).stdout.contains("SILENT").then_some(())
    });
    // This comes from the leader, which may notice it later.
    let said = wait_until("the leader misses it", PATIENCE, || {
        let said = ends(&nodes, &["status"], 0).stdout;
        said.contains("2 of 3 nodes answer, 2 are needed").then_some(said)
    });
    assert!(said.contains("2 of 2 ready"), "{said}");
    // Only the leader knows who would take over.
    wait_until("the successor is named", PATIENCE, || {
        let said = ends(&nodes, &["status", &name], 0).stdout;
        (said.contains("first") && said.contains("if needed")).then_some(())
    });
    let said = wait_until("it is switched", PATIENCE, || {
        let ended = run(&nodes, &["switchover", &name, "--yes"]);
        assert!(matches!(ended.code(), 0 | 3), "{}", ended.stderr);
        (ended.code() == 0).then_some(ended.stdout)
    });
    assert!(said.contains(&format!("is the master of {name} now: no writes for")), "{said}");
    assert_ne!(cluster.masters(alive), std::slice::from_ref(&name));
    assert_eq!(ends(&nodes, &["doctor", &name], 3).stderr, "");
}

/// The system accepts connections for a process that hangs. A change that went there must not be sent to another node.
#[test]
fn a_change_is_not_sent_to_a_node_that_hangs() {
    let group = Group::start(ServerKind::Redis, 1);
    let (mut hung, daemon) = (Daemon::start(&[]), guard(&group, &[]));
    let nodes = format!("{},{}", hung.http(), daemon.http());
    hung.process().stop();
    wait_until("it is switched", PATIENCE, || {
        let ended = run(&nodes, &["switchover", &group.master.addr(), "--yes"]);
        assert!(matches!(ended.code(), 0 | 3), "{}", ended.stderr);
        (ended.code() == 0).then_some(())
    });
    assert_eq!(daemon.get("/master").body, group.replicas[0].addr());
}

#[test]
fn removing_a_node_warns_of_a_quorum_that_needs_it() {
    let group = Group::start(ServerKind::Redis, 1);
    for (quorum, warns) in [("-quorum=0", false), ("-quorum=3", true)] {
        let cluster = crate::common::together::start_guard(Cluster::plan(3), &group, &[quorum]);
        let nodes = cluster.node(cluster.leader()).http().to_string();
        let plan = ends(&nodes, &["members", "remove", cluster.id(0)], 3).stderr;
        assert_eq!(plan.contains("its master is never replaced"), warns, "{plan}");
    }
}

#[test]
fn nothing_is_changed_without_confirmation() {
    let group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let replica = group.replicas[0].addr();
    for args in [
        &["switchover", &name][..],
        &["failover", &name, "--force"],
        &["pause", &name],
        &["pause"],
        &["resume", &name],
        &["rule", &name, &replica, "never"],
        &["forget", &name, &replica],
        &["members", "remove", "127.0.0.1:1"],
    ] {
        let ended = ends(&nodes, args, 3);
        assert_eq!(ended.stdout, "");
        let refusal =
            "nothing was changed: there is no terminal to ask for confirmation; add --yes";
        assert!(ended.stderr.contains(refusal), "{args:?}: {}", ended.stderr);
        assert!(ended.stderr.contains("  - "), "{args:?} has no plan: {}", ended.stderr);
    }
    let plan = ends(&nodes, &["switchover", &name, "--dry-run"], 0).stdout;
    assert!(
        plan.starts_with(&format!("switchover of {name} from {name} to {replica}\n")),
        "{plan}"
    );
    assert_eq!(json_of(&nodes, &["switchover", &name, "--dry-run"], 0)["dry_run"], true);
    assert_eq!(daemon.history(&name), Vec::<Value>::new());
    let view = daemon.group(&name).expect("it is known");
    assert_eq!((&view["status"], &view["instances"][1]["rule"]), (&json!("active"), &Value::Null));
}

#[test]
fn resume_warns_if_no_replica_can_replace_the_dead_master() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let warns = || {
        let said = ends(&nodes, &["resume", &name], 3).stderr;
        said.split_whitespace().collect::<Vec<_>>().join(" ").contains("no replica is eligible")
    };
    ends(&nodes, &["pause", &name, "--yes"], 0);
    group.master.kill9();
    daemon.wait_for(&name, PATIENCE, |view| {
        view["instances"][0]["state"] == "down" && view["instances"][1]["eligible"] == true
    });
    assert!(!warns());
    group.replicas[0].kill9();
    wait_until("resume warns", PATIENCE, || warns().then_some(()));
}

#[test]
fn resume_warns_of_a_second_master_and_its_advice_keeps_that_one() {
    let group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let second = &group.replicas[0];
    let asked = || {
        ends(&nodes, &["resume", &name], 3).stderr.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    ends(&nodes, &["pause", &name, "--yes"], 0);
    second.promote_by_hand();
    second.cmd(&["SET", "own", "1"]);
    wait_for_diagnosis(&daemon, &name, "TwoMasters");
    let advice = format!("to keep {} instead, first make {name} its replica", second.addr());
    assert!(asked().contains(&advice), "{}", asked());

    group.master.replica_of(second);
    wait_for_diagnosis(&daemon, &name, "MasterBecameReplica");
    assert!(!asked().contains("warning"), "{}", asked());
    ends(&nodes, &["resume", &name, "--yes"], 0);
    daemon.wait_for_master(&second.addr(), PATIENCE);
    assert_eq!(second.cmd(&["GET", "own"]), "1");
}

#[test]
fn commands_pause_a_group_set_rules_and_show_its_history() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let replica = group.replicas[0].addr();
    // Escape sequences in a reason must not reach the terminal.
    let reason = "new\u{1b}[2Jswitch";
    ends(&nodes, &["pause", &name, "--for", "2h", "--reason", reason, "--yes"], 0);
    let said = ends(&nodes, &["status", &name], 0).stdout;
    assert!(said.contains(&format!("{name}: paused")), "{said}");
    assert!(said.contains("new\\u{1b}[2Jswitch") && !said.contains('\u{1b}'), "{said}");
    let plan = ends(&nodes, &["pause", "--for", "1m"], 3).stderr;
    assert!(plan.contains(&format!("the end of the pause of {name}")), "{plan}");
    let paused = json_of(&nodes, &["status", &name], 0);
    assert_eq!(paused["group"]["status"], "paused");
    ends(&nodes, &["resume", "--yes"], 0);
    assert_eq!(daemon.group(&name).expect("it is known")["status"], "active");

    ends(&nodes, &["rule", &name, &replica, "never", "--yes"], 0);
    let said = ends(&nodes, &["status", &name], 0).stdout;
    assert!(said.contains("RULE") && said.contains("cannot take over"), "{said}");
    ends(&nodes, &["rule", &name, &replica, "none", "--yes"], 0);
    assert!(!ends(&nodes, &["status", &name], 0).stdout.contains("RULE"));

    // Both are refused: the replica is attached, and the master is healthy.
    let refused = json_of(&nodes, &["forget", &name, &replica, "--yes"], 3);
    assert_eq!(refused["error"]["code"], "refused");
    assert_eq!(json_of(&nodes, &["failover", &name, "--yes"], 3)["error"]["code"], "refused");
    assert_eq!(json_of(&nodes, &["status", "nobody"], 2)["error"]["code"], "unknown_group");

    group.master.kill9();
    daemon.wait_for(&name, PATIENCE, |view| {
        view["master"] != name.as_str() && view["status"] == "active"
    });
    let said = ends(&nodes, &["history", &name], 0).stdout;
    assert!(said.contains("failover") && said.contains("no writes for"), "{said}");
    let entry = json_of(&nodes, &["history", &name, "1"], 0);
    assert_eq!((&entry["kind"], &entry["id"]), (&json!("failover"), &json!(format!("{name}-1"))));
    let said = ends(&nodes, &["history", &name, &format!("{name}-1")], 0).stdout;
    for words in ["dead_agreed", "promoted", "CANDIDATE", "MasterCrashed"] {
        assert!(said.contains(words), "{words}: {said}");
    }
    let none = ends(&nodes, &["history", &name, "77"], 2).stderr;
    assert!(none.contains("has no entry 77"), "{none}");
    ends(&nodes, &["forget", &name, &name, "--yes"], 0);
}

#[test]
fn removing_a_rule_says_that_the_configured_one_applies() {
    let group = Group::start(ServerKind::Redis, 1);
    let (master, replica) = (group.master.addr(), group.replicas[0].addr());
    let file = group.master.dir().join("failover.toml");
    let text = format!(
        "[[group]]\nname = 'cache'\nmaster = '{master}'\n[[group.instance]]\naddr = '{replica}'\nrule = 'prefer'"
    );
    std::fs::write(&file, text).expect("the directory is ours");
    let daemon = Daemon::start(&[&format!("-config={}", file.display())]);
    daemon.wait_until_healthy("cache", &group.addrs());
    let said =
        ends(&daemon.http().to_string(), &["rule", "cache", &replica, "none", "--yes"], 0).stdout;
    assert!(said.contains("still has the rule prefer of the configuration file"), "{said}");
}

/// Through a tunnel, the address of the remote leader leads to a node on the user's host.
#[test]
fn a_node_of_another_cluster_at_the_address_of_the_leader_is_not_asked() {
    let group = Group::start(ServerKind::Redis, 1);
    let (local, name) = (guard(&group, &[]), group.master.addr());
    let http_addr = local.http().to_string();
    let leader = json!({ "id": "far:2", "http": http_addr, "role": "leader", "reachable": true });
    let cluster = json!({ "node": "far:1", "leader": "far:2", "as_of": "2099-01-01T00:00:00Z", "members": [leader] });
    let refusal = json!({ "error": { "code": "no_leader", "message": "ask the leader", "leader": http_addr } });
    let tunnel = pretended::node(&cluster, Some(http("503 Service Unavailable", &refusal)));
    for args in
        [&["switchover", &name, "--yes"][..], &["rule", &name, &name, "never", "--for=1h", "--yes"]]
    {
        assert!(ends(&tunnel, args, 1).stderr.contains("ask the leader"), "{args:?}");
    }
    let view = local.group(&name).expect("it is known");
    assert!(view["master"] == name && !view.to_string().contains("never"), "{view:#}");
}

#[test]
fn an_unknown_outcome_is_never_reported_as_a_failure() {
    let replaced = |outcome: &str| {
        json!({
            "id": "shop-7", "group": "shop", "old_master": "a:1", "new_master": "a:1", "epoch": 3, "outcome": outcome,
            "reason": "a:2 did not catch up", "write_gap_ms": null, "bytes_possibly_lost": null, "dry_run": false,
            "plan": [], "warnings": [],
        })
    };
    let error = |code: &str, leader: Option<&str>| json!({ "error": { "code": code, "message": "a sentence", "leader": leader } });
    for (answer, code, words) in [
        // The connection ends without an answer, so the request must not be repeated on the other
        // node.
        (String::new(), 4, "it may have been done, or may still be"),
        (http("504 Gateway Timeout", &error("unknown_outcome", None)), 4, "a sentence"),
        (
            http("200 OK", &replaced("running")),
            4,
            "it is not known how the switchover of shop ended",
        ),
        (http("200 OK", &replaced("undone")), 3, "was undone, and a:1 is still the master of shop"),
        (http("200 OK", &replaced("failed")), 3, "see redis-failover history shop 7"),
        (http("409 Conflict", &error("busy", None)), 3, "a sentence"),
        (http("400 Bad Request", &error("bad_request", None)), 2, "a sentence"),
    ] {
        let (node, asked) = pretended::once(answer);
        let other = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        other.set_nonblocking(true).expect("a listener can be asked");
        let nodes = format!("{node},{}", other.local_addr().expect("it is bound"));
        let ended = ends(&nodes, &["switchover", "shop", "--yes"], code);
        assert!(ended.stderr.contains(words), "{words}: {}", ended.stderr);
        assert!(asked.join().expect("it answered").starts_with("POST "));
        // On a busy machine the other node is asked for a sign of life, too.
        for stream in other.incoming().map_while(Result::ok) {
            let request = std::io::read_to_string(stream).expect("the command has ended");
            assert!(!request.starts_with("POST "), "{words}: another node got the change");
        }
    }
    // A node that certainly did nothing names the leader, which is asked next.
    let (leader, asked) = pretended::once(http("200 OK", &replaced("done")));
    let (node, _) =
        pretended::once(http("503 Service Unavailable", &error("no_leader", Some(&leader))));
    ends(&node, &["switchover", "shop", "--yes", "--timeout", "700"], 0);
    let asked = asked.join().expect("it answered");
    assert!(asked.starts_with("POST /v1/groups/shop/switchover HTTP/1.1\r\n"), "{asked}");
    assert!(asked.contains("\"timeout_ms\":700"), "{asked}");
}

#[test]
fn a_closed_stdout_is_not_an_error() {
    let daemon = Daemon::start(&[]);
    for args in [&["status"][..], &["status", "--watch", "1"], &["completions", "bash"]] {
        let mut command = child::command(Daemon::binary());
        command.env("REDIS_FAILOVER_NODES", daemon.http().to_string()).args(args);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Owned::start(command).expect("the program can be started");
        drop(process.child().stdout.take());
        assert_eq!(process.wait(PATIENCE).code(), Some(0), "{args:?}");
        let mut said = String::new();
        let mut stderr = process.child().stderr.take().expect("it is piped");
        stderr.read_to_string(&mut said).expect("it is text");
        assert_eq!(said, "", "{args:?}");
    }
}

#[test]
fn a_command_at_a_terminal_asks_for_confirmation() {
    let group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let line = format!("{} switchover {name}", Daemon::binary().display());
    for (keys, words, status) in
        [("n\n", "nothing was changed", "status 3"), ("y\n", "is the master of", "status 0")]
    {
        let mut terminal = Terminal::run(&line, &nodes);
        terminal.wait_for("Continue? [y/N]");
        terminal.press(keys);
        let shown = terminal.end();
        assert!(shown.contains(words) && shown.contains(status), "{shown}");
    }
    daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
}

#[test]
fn a_plan_is_not_carried_out_if_the_master_changed_before_it_was_confirmed() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let daemon = guard(&group, &[]);
    let (nodes, name) = (daemon.http().to_string(), group.master.addr());
    let mut terminal =
        Terminal::run(&format!("{} failover {name} --force", Daemon::binary().display()), &nodes);
    terminal.wait_for("Continue? [y/N]");
    group.master.kill9();
    wait_for_failover(&daemon, &name);
    terminal.press("y\n");
    let shown = terminal.end();
    assert_eq!(daemon.group(&name).expect("it is known")["epoch"], 1, "{shown}");
    assert!(shown.contains("nothing was changed") && shown.contains("status 3"), "{shown}");
}

#[test]
fn top_shows_what_happens_and_gives_the_terminal_back() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let daemon = guard(&group, &[]);
    let line = format!("{} top", Daemon::binary().display());
    let mut terminal = Terminal::run(&line, &daemon.http().to_string());
    terminal.wait_for("2 of 2 ready");
    // This causes no line in the log.
    group.replicas[1].cmd(&["CONFIG", "SET", "replica-priority", "0"]);
    terminal.wait_for("1 of 2 ready");
    group.master.kill9();
    terminal.wait_for("is the master since epoch");
    terminal.press("q");
    let shown = terminal.end();
    let (_, after) = shown.split_once("\u{1b}[?1049l").expect("it leaves the second screen");
    assert!(after.contains("status 0"), "{after}");
    assert!(after.contains(" icanon") && after.contains(" echo "), "{after}");
    // Without a terminal there is nothing to show it on.
    let refused = ends(&daemon.http().to_string(), &["top"], 2);
    assert!(refused.stderr.contains("top needs a terminal"), "{}", refused.stderr);
}

#[test]
fn top_shows_a_failover_that_happened_while_its_node_was_hanging() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let mut cluster = crate::common::together::guard(&group, &[]);
    let leader = cluster.leader_of_all();
    let nodes = [leader, (leader + 1) % 3].map(|node| cluster.node(node).http().to_string());
    let terminal = Terminal::run(&format!("{} top", Daemon::binary().display()), &nodes.join(","));
    terminal.wait_for("1 of 1 ready");
    cluster.freeze(leader);
    group.master.kill9();
    wait_until("it shows the failover", PATIENCE * 3, || {
        let shown = terminal.shown();
        (shown.contains("has replaced") || shown.contains("is the master since")).then_some(())
    });
}

/// It asks for the nodes every few seconds, which must not count as a sign of life of the stream.
#[test]
fn top_notices_that_its_events_have_stopped() {
    let group = Group::start(ServerKind::Redis, 1);
    let mut daemon = guard(&group, &[]);
    let terminal =
        Terminal::run(&format!("{} top", Daemon::binary().display()), &daemon.http().to_string());
    terminal.wait_for("1 of 1 ready");
    daemon.freeze();
    wait_until("it gives the stream up", PATIENCE * 3, || {
        terminal.shown().contains("has sent nothing for").then_some(())
    });
}

/// The completions that bash offers after these words.
fn completed(words: &[&str]) -> Vec<String> {
    let script = Daemon::run(&["completions", "bash"], &[]).stdout;
    let last = words.len() - 1;
    let line = format!(
        "{script}\nCOMP_WORDS=({}); COMP_CWORD={last}\n\
         _redis_failover_any_dashes redis-failover \"{}\" \"{}\"; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
        words.join(" "),
        words[last],
        words[last - 1],
    );
    let answer = child::command("bash").args(["--norc", "-c", &line]).output();
    let answer = answer.expect("bash is installed");
    assert_eq!(String::from_utf8_lossy(&answer.stderr), "");
    String::from_utf8_lossy(&answer.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_and_flags_with_one_dash_or_two() {
    let commands = completed(&["redis-failover", "\"\""]);
    assert!(commands.iter().any(|word| word == "status"), "{commands:?}");
    assert!(!commands.iter().any(|word| word.starts_with('-')), "{commands:?}");
    assert_eq!(completed(&["redis-failover", "sw"]), ["switchover"]);
    assert_eq!(completed(&["redis-failover", "-mast"]), ["-masters", "-masters_state"]);
    assert_eq!(completed(&["redis-failover", "--mast"]), ["--masters", "--masters_state"]);
    assert_eq!(completed(&["redis-failover", "status", "--form"]), ["--format"]);
    assert_eq!(completed(&["redis-failover", "status", "--format", "j"]), ["json"]);
    assert_eq!(completed(&["redis-failover", "status", "-format", "j"]), ["json"]);
    assert_eq!(completed(&["redis-failover", "--log_level", "d"]), ["debug"]);
    assert_eq!(completed(&["redis-failover", "-fencing", "=", "m"]), ["min-replicas"]);
    assert_eq!(completed(&["redis-failover", "-cluster_open", "\"\""]), ["true", "false"]);
}

#[test]
fn words_in_the_wrong_order_are_explained() {
    for (args, words) in [
        (&["members", "--format=json", "remove", "a:1"][..], "write the flags after remove"),
        (&["help", "status"], "no command \"help\"; see redis-failover status --help"),
    ] {
        let said = ends("127.0.0.1:1", args, 2).stderr;
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn the_manual_has_a_page_for_each_command() {
    let page = Daemon::run(&["man"], &[]).stdout;
    for words in [".TH redis-failover", "raft_addr", "switchover", "REDIS_FAILOVER_"] {
        assert!(page.contains(words), "{words}: {page}");
    }
    let page = Daemon::run(&["man", "switchover"], &[]).stdout;
    assert!(page.contains(".TH redis-failover-switchover") && page.contains("dry"), "{page}");
    let page = Daemon::run(&["man", "members", "add"], &[]).stdout;
    assert!(page.contains(".TH redis-failover-members-add"), "{page}");
    assert_eq!(Daemon::run(&["man", "swichover"], &[]).code(), 2);
}
