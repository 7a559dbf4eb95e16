//! Moving from Sentinels to nodes and back: with a Sentinel's file, and with `import` and
//! `takeover`.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;

use super::talk::{Said, Talk};
use super::trio::{DOWN_AFTER_MS, Numbers, Sentinel, three};
use super::writing_client;
use crate::common::certificates::{Authority, text};
use crate::common::child::{self, Owned};
use crate::common::daemon::{Ended, instance};
use crate::common::encrypted::Encrypted;
use crate::common::ports::Port;
use crate::common::pretended;
use crate::common::scenario::{holds_for, switch_over};
use crate::common::terminal::Terminal;
use crate::common::{Cluster, Daemon, Group, PATIENCE, ServerKind, wait_until};

/// Longer than a Sentinel needs to replace a master.
const ACTS_WITHIN: Duration = Duration::from_secs(5);

/// A Sentinel wrote its own file, and a node continues from that file on the same port.
#[test]
fn a_node_starts_from_the_file_of_a_sentinel_and_its_clients_follow() {
    for kind in ServerKind::all() {
        let mut group = Group::start(kind, 2);
        let mut sentinel = Sentinel::start(kind, &group, 1, "logfile sentinel.log\n");
        wait_until("the Sentinel wrote what it knows", PATIENCE, || {
            (sentinel.text().matches("known-").count() == 2).then_some(())
        });
        sentinel.stop();
        let before = sentinel.text();
        let file = format!("-sentinel={}", sentinel.file().display());
        let daemon = Daemon::start(&[&file, "-log_file=-"]);
        daemon.wait_until_healthy("cache", &group.addrs());
        let log = daemon.log();
        assert!(log.contains("ignored: latency-tracking-info-percentiles"), "{log}");
        let settings = daemon.get("/v1/groups/cache/settings").json;
        assert_eq!(settings["settings"]["max_down_time_ms"]["value"], DOWN_AFTER_MS);

        let (_client, mut lines) = writing_client(&[&sentinel.addr()]);
        group.master.kill9();
        let again = lines.next().expect("it goes on");
        assert!(again.starts_with("again "), "{again}");
        assert_eq!(sentinel.text(), before, "the file is never written to");
    }
}

/// Each node takes over the file and the port of a Sentinel. Sentinels act while two of the three
/// processes are Sentinels, and nodes act once two are nodes.
#[test]
fn sentinels_are_replaced_one_by_one_and_never_act_together_with_nodes() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let mut sentinels = three(ServerKind::Redis, &group);
    let addrs = sentinels.each_ref().map(Sentinel::addr);
    let numbers = Numbers::start(&addrs);
    let mut cluster = Cluster::plan(3);
    for (node, sentinel) in sentinels.iter().enumerate() {
        cluster.set_for(node, &format!("-sentinel={}", sentinel.file().display()));
    }
    sentinels[0].stop();
    cluster.start(0);
    // The two others act.
    let first = group.master.addr();
    group.master.kill9();
    let second = wait_until("a Sentinel names another master", PATIENCE, || {
        sentinels[1].master().filter(|master| *master != first)
    });
    numbers.wait_for_more();
    bring_back(&mut group, &first, &second);
    sentinels[1].stop();
    cluster.start(1);
    cluster.wait_until_guarded("cache", &group.addrs());
    // Now the nodes do, and the last Sentinel does not.
    group.server_mut(&second).kill9();
    let third = cluster.wait_for_failover("cache")["new_master"].as_str().expect("one").to_owned();
    numbers.wait_for_more();
    wait_until("the last Sentinel is told", PATIENCE, || {
        (sentinels[2].master()? == third).then_some(())
    });
    sentinels[2].stop();
    cluster.start(2);
    numbers.end(group.server(&third));
    let promoted: usize = group.servers().map(|server| server.times_promoted()).sum();
    assert_eq!(promoted, 2, "one for each master that died");
}

/// Waits until a paused group is ready for a failover.
fn wait_until_in_step(daemon: &Daemon, group: &Group) {
    daemon.wait_for("cache", PATIENCE, |view| {
        let is_ready = |addr: &String| {
            instance(view, addr).is_some_and(|seen| {
                seen["state"] == "up" && (seen["addr"] == view["master"] || seen["link"] == "up")
            })
        };
        view["status"] == "paused" && group.addrs().iter().all(is_ready)
    });
}

/// Starts a server again, as a replica. A Sentinel would take more than 10 s to make it one.
fn bring_back(group: &mut Group, old: &str, new: &str) {
    group.server_mut(old).restart();
    group.server(old).replica_of(group.server(new));
    group.server(old).wait_for_link(group.server(new));
}

fn run(sentinel: &Sentinel, cluster: &Cluster, args: &[&str]) -> Ended {
    let from = format!("--from={}", sentinel.addr());
    let nodes = format!("--nodes=http://{}", cluster.node(cluster.leader()).http());
    Daemon::run(&[&args[..1], &[&from, &nodes, "--yes"], &args[1..]].concat(), &[])
}

#[track_caller]
fn assert_ends(ended: &Ended, code: i32, words: &str) {
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert!(ended.code() == code && said.contains(words), "{}: {said}", ended.code());
}

/// Only the current monitor replaces each master that dies, and no write is lost.
#[test]
fn a_group_is_taken_over_from_sentinels_and_given_back() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let mut sentinels = three(ServerKind::Redis, &group);
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let numbers = Numbers::start(&sentinels.each_ref().map(Sentinel::addr));

    assert_ends(&run(&sentinels[0], &cluster, &["takeover", "cache"]), 2, "cache");
    assert_ends(&run(&sentinels[0], &cluster, &["import"]), 0, "cache: monitored and paused");
    // Before: the Sentinels act, and the node names their master.
    let first = group.master.addr();
    group.master.kill9();
    let second = wait_until("a Sentinel names another master", PATIENCE, || {
        sentinels[0].master().filter(|master| *master != first)
    });
    cluster.node(0).wait_for_master(&second, PATIENCE);
    bring_back(&mut group, &first, &second);
    wait_until_in_step(cluster.node(0), &group);

    // A Sentinel that cannot be reached may still act.
    sentinels[2].stop();
    assert_ends(&run(&sentinels[0], &cluster, &["takeover", "cache"]), 3, "may still act");
    assert_eq!(sentinels[0].field("quorum").as_deref(), Some("2"));
    sentinels[2].restart();
    wait_until("it is back", PATIENCE, || {
        (sentinels[2].master()? == second && sentinels[2].field("flags")? == "master").then_some(())
    });
    // A Sentinel that has just started may not see everything yet, and is a reason to refuse.
    wait_until("the nodes take over", PATIENCE, || {
        (run(&sentinels[0], &cluster, &["takeover", "cache"]).code() == 0).then_some(())
    });

    // After: the node acts, and the Sentinels go on naming the master.
    group.server_mut(&second).kill9();
    let entry = cluster.wait_for_failover("cache");
    let third = entry["new_master"].as_str().expect("there is one").to_owned();
    wait_until("all Sentinels are told", PATIENCE, || {
        sentinels.iter().all(|sentinel| sentinel.master().as_ref() == Some(&third)).then_some(())
    });
    numbers.wait_for_more();
    group.server_mut(&second).restart();
    cluster.wait_until_guarded("cache", &group.addrs());

    // Hand the group back, starting from an ordinary pause, during which the node would not follow
    // the Sentinels.
    wait_until("the group is paused", PATIENCE, || {
        (cluster.node(0).post("/v1/groups/cache/pause", "{}").status == 200).then_some(())
    });
    assert_ends(
        &run(&sentinels[1], &cluster, &["takeover", "--back", "cache"]),
        0,
        "The Sentinels act",
    );
    assert!(sentinels.iter().all(|sentinel| sentinel.field("quorum").as_deref() == Some("2")));
    group.server_mut(&third).kill9();
    let last = wait_until("a Sentinel names another master", PATIENCE, || {
        sentinels[0].master().filter(|master| *master != third)
    });
    numbers.wait_for_more();
    cluster.node(0).wait_for_master(&last, PATIENCE);
    numbers.end(group.server(&last));
    let promoted: usize = group.servers().map(|server| server.times_promoted()).sum();
    assert_eq!(promoted, 3, "one for each master that died");
}

#[test]
fn a_takeover_that_a_sentinel_refuses_is_undone_and_says_who_acts() {
    let group = Group::start(ServerKind::Redis, 1);
    let sentinels = three(ServerKind::Redis, &group);
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let (node, run) = (cluster.node(0), |args: &[&str]| run(&sentinels[0], &cluster, args));
    assert_ends(&run(&["import"]), 0, "monitored and paused");
    wait_until_in_step(node, &group);
    let tell = |index: usize, request: &str| {
        assert_eq!(Talk::to(&sentinels[index].addr()).ask(request), Said::Line("+OK".to_owned()));
    };
    let (refuse, obey) = ("ACL SETUSER default -sentinel|set", "ACL SETUSER default +@all");
    // How many Sentinels act, and the status of the group on the node.
    let assert_acting = |count: usize, status: &str| {
        let armed = sentinels.iter().filter(|one| one.field("quorum").as_deref() == Some("2"));
        assert_eq!(armed.count(), count);
        assert_eq!(node.group("cache").expect("it is known")["status"], status);
    };

    tell(2, refuse);
    assert_ends(&run(&["takeover", "cache"]), 3, "Everything was undone: the Sentinels act");
    assert_acting(3, "paused");

    // An earlier run was killed after it had stopped one Sentinel.
    tell(0, "SENTINEL SET cache quorum 1000002");
    assert_ends(&run(&["takeover", "cache"]), 3, "was already disabled");
    assert_acting(2, "paused");

    tell(2, obey);
    assert_ends(&run(&["takeover", "cache"]), 0, "The nodes act on cache, and the Sentinels do");
    assert_ends(&run(&["takeover", "cache"]), 0, "already");
    tell(2, refuse);
    assert_ends(&run(&["takeover", "--back", "cache"]), 3, "Everything was undone: the nodes act");
    assert_acting(0, "active");

    assert_eq!(node.post("/v1/groups/cache/pause", "{}").status, 200);
    assert_ends(&run(&["takeover", "--back", "cache"]), 3, "stays paused");
    assert_acting(0, "paused");
}

#[test]
fn a_takeover_that_left_nobody_acting_says_so_and_is_completed_after_the_master_died() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let sentinel = Sentinel::start(ServerKind::Redis, &group, 1, "");
    wait_until("the Sentinel answers", PATIENCE, || sentinel.master());
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let (node, run) = (cluster.node(0), |args: &[&str]| run(&sentinel, &cluster, args));
    assert_ends(&run(&["import"]), 0, "monitored and paused");
    wait_until_in_step(node, &group);
    Talk::to(&sentinel.addr()).ask("SENTINEL SET cache quorum 1000001");

    let dying = format!("--nodes={}", pretended::node(&node.get("/v1/groups/cache").json, None));
    let from = format!("--from={}", sentinel.addr());
    let ended = Daemon::run(&["takeover", "--back", &from, &dying, "--yes", "cache"], &[]);
    assert_ends(&ended, 4, "The nodes may have paused the group");

    // There is no hurry to act on servers that cannot be commanded.
    let mut locked_out = node.get("/v1/groups/cache").json;
    locked_out["group"]["instances"][0]["how"] = "auth".into();
    locked_out["broker"] = "raft".into();
    let locked_out = format!("--nodes={}", pretended::node(&locked_out, None));
    let ended = Daemon::run(&["takeover", &from, &locked_out, "--yes", "cache"], &[]);
    assert_ends(&ended, 3, "refuses the login of the node");

    group.master.kill9();
    node.wait_for("cache", PATIENCE, |view| {
        instance(view, &group.master.addr()).is_some_and(|seen| seen["state"] == "down")
    });
    assert_ends(&run(&["takeover", "--back", "cache"]), 3, "without --back");
    assert_ends(&run(&["takeover", "cache"]), 0, "The nodes act on cache");
    assert_eq!(cluster.wait_for_failover("cache")["new_master"], group.replicas[0].addr());
}

/// The node has taken the port of the last Sentinel, and a playbook runs again.
#[test]
fn nothing_is_imported_from_a_node() {
    let group = Group::start(ServerKind::Redis, 1);
    let (node, addr) = super::node(&group);
    let (from, nodes) = (format!("--from={addr}"), format!("--nodes={}", node.http()));
    assert_ends(&Daemon::run(&["import", &from, &nodes, "--yes"], &[]), 3, "not a Sentinel");
    assert_eq!(node.group("cache").expect("it is known")["status"], "active");
}

#[test]
fn a_group_is_not_given_to_sentinels_that_have_other_servers_under_its_name() {
    let (ours, theirs) = (Group::start(ServerKind::Redis, 1), Group::start(ServerKind::Redis, 1));
    let sentinel = Sentinel::start(ServerKind::Redis, &theirs, 1, "");
    wait_until("the Sentinel answers", PATIENCE, || sentinel.master());
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let node = cluster.node(cluster.leader());
    let body = format!(r#"{{"master":"{}"}}"#, ours.master.addr());
    assert_eq!(node.put("/v1/groups/cache", &body).status, 200);
    node.wait_until_healthy("cache", &ours.addrs());
    assert_ends(
        &run(&sentinel, &cluster, &["takeover", "--back", "cache"]),
        3,
        "no server in common",
    );
    assert_eq!(sentinel.master(), Some(theirs.master.addr()));
    assert_eq!(node.group("cache").expect("it is known")["status"], "active");
}

#[test]
fn the_nodes_go_on_acting_if_a_sentinel_stops_before_any_was_told_to_act() {
    let group = Group::start(ServerKind::Redis, 1);
    let mut sentinels = three(ServerKind::Redis, &group);
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let node = cluster.node(0);
    assert_ends(&run(&sentinels[0], &cluster, &["import"]), 0, "monitored and paused");
    wait_until_in_step(node, &group);
    assert_ends(&run(&sentinels[0], &cluster, &["takeover", "cache"]), 0, "The nodes act on cache");
    let line = format!(
        "{} takeover --back --from={} cache",
        Daemon::binary().display(),
        sentinels[0].addr()
    );
    let mut terminal = Terminal::run(&line, &node.http().to_string());
    terminal.wait_for("Continue? [y/N]");
    sentinels[2].stop();
    terminal.press("y\n");
    let shown = terminal.end();
    assert!(shown.contains("Everything was undone: the nodes act"), "{shown}");
    wait_until("they act", PATIENCE, || {
        node.group("cache").filter(|view| view["status"] == "active")
    });
}

#[test]
fn nodes_do_not_begin_to_act_beside_sentinels_by_accident() {
    let group = Group::start(ServerKind::Redis, 1);
    let sentinel = Sentinel::start(ServerKind::Redis, &group, 1, "");
    wait_until("the Sentinel answers", PATIENCE, || sentinel.master());
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let node = cluster.node(0);
    assert_ends(&run(&sentinel, &cluster, &["import", "--active"]), 0, "monitored and active");
    assert_ends(&run(&sentinel, &cluster, &["import"]), 0, "monitored and paused");
    let timed = r#"{"until_at":"2099-01-01T00:00:00Z"}"#;
    for (path, body, status) in [
        ("/v1/groups/cache/pause", "{}", 200),
        ("/v1/groups/cache/pause", timed, 409),
        ("/v1/pause", timed, 200),
        ("/v1/resume", "{}", 200),
    ] {
        assert_eq!(node.post(path, body).status, status, "{path} {body}");
        let reason = node.get("/v1/groups/cache").json["group"]["status_reason"].to_string();
        assert!(reason.contains("until it is resumed"), "{path} {body}: {reason}");
    }
    let resumed =
        Daemon::run(&["resume", "--yes", &format!("--nodes=http://{}", node.http())], &[]);
    assert_ends(&resumed, 0, "Resumed all but cache:");
}

#[test]
fn ctrl_c_stops_an_import_that_waits_for_a_master() {
    let mut group = Group::start(ServerKind::Redis, 0);
    let sentinel = Sentinel::start(ServerKind::Redis, &group, 1, "");
    wait_until("the Sentinel answers", PATIENCE, || sentinel.master());
    group.master.kill9();
    let node = Daemon::start(&[]);
    let mut command = child::command(Daemon::binary());
    let (from, nodes) =
        (format!("--from={}", sentinel.addr()), format!("--nodes=http://{}", node.http()));
    command.args(["import", &from, &nodes, "--yes"]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut import = Owned::start(command).expect("the program can be started");
    wait_until("the last setting is imported", PATIENCE, || {
        let answer = node.get("/v1/groups/cache/settings");
        (answer.json["settings"]["parallel_syncs"]["from"] == "request").then_some(())
    });
    import.signal(Signal::INT);
    assert_eq!(import.wait(PATIENCE).code(), Some(4));
}

#[test]
fn a_takeover_says_to_stop_the_sentinels_only_when_no_other_group_needs_them() {
    let (cache, other) = (Group::start(ServerKind::Redis, 1), Group::start(ServerKind::Redis, 1));
    let more = format!("sentinel monitor other 127.0.0.1 {} 1\n", other.master.port());
    let sentinel = Sentinel::start(ServerKind::Redis, &cache, 1, &more);
    wait_until("the Sentinel answers", PATIENCE, || sentinel.master());
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    assert_ends(&run(&sentinel, &cluster, &["import"]), 0, "monitored and paused");
    for (name, advice) in [("cache", "on 1 other group, such as other"), ("other", "Now stop")] {
        cluster.node(0).wait_for(name, PATIENCE, |view| view["diagnosis"]["name"] == "Healthy");
        assert_ends(&run(&sentinel, &cluster, &["takeover", name]), 0, advice);
    }
}

#[test]
fn resuming_all_groups_names_those_that_another_program_acts_on() {
    let (ports, node) = ([Port::take(), Port::take()], Daemon::start(&[]));
    for (name, port) in ["a", "b"].into_iter().zip(&ports) {
        let body = format!(r#"{{"master":"127.0.0.1:{}","paused":true}}"#, port.number());
        assert_eq!(node.put(&format!("/v1/groups/{name}"), &body).status, 200);
    }
    let resumed = Daemon::run(&["resume", "--yes", &format!("--nodes={}", node.http())], &[]);
    assert_ends(&resumed, 0, "Resumed all but a, b:");
}

#[test]
fn a_sentinel_learns_the_new_master_of_servers_that_use_tls() {
    for mode in ["on", "prefer"] {
        let authority = Authority::new();
        let group = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 1);
        let (addrs, ca, (cert, key)) = (group.addrs(), authority.file(), authority.sign("client"));
        let [ca, cert, key] = [&ca, &cert, &key].map(|file| text(file));
        let port = addrs[0].rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        let tls = format!(
            "tls-replication yes\ntls-ca-cert-file {ca}\ntls-cert-file {cert}\ntls-key-file {key}\n"
        );
        let sentinel = Sentinel::start_at(ServerKind::Redis, port, 1_000_001, &tls);
        let node = Daemon::start(&[
            &format!("-masters={}", addrs[0]),
            &format!("-redis_tls={mode}"),
            &format!("-redis_ca_file={ca}"),
            &format!("-redis_cert_file={cert}"),
            &format!("-redis_key_file={key}"),
        ]);
        assert_sentinel_follows_a_switchover(&sentinel, &node, &addrs);
    }
}

#[test]
fn groups_are_imported_and_taken_over_from_a_sentinel_that_uses_tls() {
    let (group, authority, port) =
        (Group::start(ServerKind::Redis, 1), Authority::new(), Port::take());
    let (ca, (cert, key)) = (authority.file(), authority.sign("sentinel.example"));
    let [ca, cert, key] = [&ca, &cert, &key].map(|file| text(file));
    let tls = format!(
        "tls-port {}\ntls-ca-cert-file {ca}\ntls-cert-file {cert}\ntls-key-file {key}\n",
        port.number()
    );
    let sentinel = Sentinel::start(ServerKind::Redis, &group, 1, &tls);
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    let from = format!("--from=127.0.0.1:{}", port.number());
    let nodes = format!("--nodes={}", cluster.node(0).http());
    let run = |args: &[&[&str]]| {
        let common =
            ["--yes", &from, &nodes, "--ca-file", ca, "--cert-file", cert, "--key-file", key];
        Daemon::run(&[&args.concat()[..], &common].concat(), &[])
    };
    wait_until("the Sentinel knows the replica", PATIENCE, || {
        sentinel.field("num-slaves").filter(|count| count == "1")
    });
    assert_ends(&run(&[&["import"]]), 1, "add --sentinel-tls");
    assert_ends(&run(&[&["import", "--sentinel-tls"]]), 1, "with --sentinel-server-name");
    let secure = ["--sentinel-tls", "--sentinel-server-name=sentinel.example"];
    assert_ends(&run(&[&["import"], &secure]), 0, "cache: monitored and paused");
    assert_ends(&run(&[&["takeover", "cache"], &secure]), 0, "cache");
    assert_eq!(sentinel.field("quorum").as_deref(), Some("1000001"));
}

#[test]
fn a_sentinel_learns_the_new_master_of_plain_servers_while_tls_is_preferred() {
    let (group, authority) = (Group::start(ServerKind::Redis, 1), Authority::new());
    let sentinel = Sentinel::start(ServerKind::Redis, &group, 1_000_001, "");
    let ca = format!("-redis_ca_file={}", text(&authority.file()));
    let masters = format!("-masters={}", group.master.addr());
    // The password is for other groups: these servers have none.
    let file = sentinel.file().with_file_name("password");
    std::fs::write(&file, "unused").expect("the directory is ours");
    let password = format!("-redis_password_file={}", file.display());
    let node = Daemon::start(&[&masters, "-redis_tls=prefer", &ca, &password]);
    assert_sentinel_follows_a_switchover(&sentinel, &node, &group.addrs());
}

/// `addrs` are the master and its only replica.
fn assert_sentinel_follows_a_switchover(sentinel: &Sentinel, node: &Daemon, addrs: &[String]) {
    node.wait_until_healthy(&addrs[0], addrs);
    wait_until("the Sentinel knows the replica", PATIENCE, || {
        sentinel.field("num-slaves").filter(|count| count == "1")
    });
    switch_over(node, &addrs[0], "{}");
    node.wait_for_log("running Sentinels were told about the new master", PATIENCE);
    assert_eq!(sentinel.master().as_ref(), Some(&addrs[1]));
}

#[test]
fn a_sentinel_learns_the_new_master_after_a_pause_and_a_password_change() {
    let mut group = Group::start(ServerKind::Redis, 1);
    for server in std::iter::once(&mut group.master).chain(&mut group.replicas) {
        server.change_password("new");
        server.cmd(&["CONFIG", "SET", "masterauth", "new"]);
    }
    let sentinel =
        Sentinel::start(ServerKind::Redis, &group, 1_000_001, "sentinel auth-pass cache new\n");
    let file = sentinel.file().with_file_name("password");
    std::fs::write(&file, "old").expect("the directory is ours");
    let node = Daemon::start(&[
        &format!("-sentinel={}", sentinel.file().display()),
        &format!("-redis_password_file={}", file.display()),
    ]);
    std::fs::write(&file, "new").expect("the directory is ours");
    node.wait_until_healthy("cache", &group.addrs());
    wait_until("the Sentinel knows the replica", PATIENCE, || {
        sentinel.field("num-slaves").filter(|count| count == "1")
    });
    switch_over(&node, "cache", "{}");
    wait_until("the group is paused", PATIENCE, || {
        (node.post("/v1/groups/cache/pause", "{}").status == 200).then_some(())
    });
    // Longer than the node waits before it notifies Sentinels.
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(node.post("/v1/groups/cache/resume", "{}").status, 200);
    wait_until("the Sentinel is told", PATIENCE, || {
        sentinel.master().filter(|master| *master == group.replicas[0].addr())
    });
}

/// This test is the Sentinel. It is silent at first, so the node still waits for it when the group is paused.
#[test]
fn a_paused_node_does_not_take_back_the_failover_of_a_sentinel() {
    let group = Group::start(ServerKind::Redis, 1);
    let (node, _) = super::node(&group);
    let (mut sentinel, mut asking) =
        (Talk::to(&group.master.addr()), Talk::to(&group.master.addr()));
    sentinel.ask("SUBSCRIBE __sentinel__:hello");
    let mut wait_for_subscribers = |count: &str| {
        wait_until(&format!("{count} listen"), PATIENCE, || {
            let said = format!("{:?}", asking.ask("PUBSUB NUMSUB __sentinel__:hello"));
            said.contains(&format!("Number({count:?})")).then_some(())
        });
    };
    for change in ["pause", "resume"] {
        assert_eq!(node.post(&format!("/v1/groups/cache/{change}"), "").status, 200);
    }
    wait_for_subscribers("2");
    assert_eq!(node.post("/v1/groups/cache/pause", "").status, 200);
    let hello = format!("127.0.0.1,1,id,7,cache,127.0.0.1,{},7", group.replicas[0].port());
    group.master.cmd(&["PUBLISH", "__sentinel__:hello", &hello]);
    wait_for_subscribers("1");
    group.master.cmd(&["PUBLISH", "__sentinel__:hello", "end"]);
    for expected in [&hello, "end"] {
        let message = format!("{:?}", sentinel.next());
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn users_of_the_file_do_not_lift_the_need_for_a_token() {
    let group = Group::start(ServerKind::Redis, 1);
    let mut sentinel = Sentinel::start(ServerKind::Redis, &group, 1, "user app on >p +ping\n");
    sentinel.stop();
    let tokens = sentinel.file().with_file_name("tokens");
    std::fs::write(&tokens, "ops 0123456789abcdef0123456789abcdef\n")
        .expect("the directory is ours");
    let node = Daemon::start(&[
        &format!("-sentinel={}", sentinel.file().display()),
        &format!("-operate_tokens_file={}", tokens.display()),
    ]);
    let mut talk = wait_until("the node answers", PATIENCE, || Talk::try_to(&sentinel.addr()));
    for before in ["PING", "AUTH default anything"] {
        talk.ask(before);
        let reply = format!("{:?}", talk.ask("SENTINEL REMOVE cache"));
        assert!(reply.contains("-NOPERM"), "{before}: {reply}");
    }
    talk.ask("AUTH ops 0123456789abcdef0123456789abcdef");
    talk.ask("SENTINEL REMOVE cache");
    node.wait_for_log(r#"ops sends SENTINEL REMOVE "cache""#, PATIENCE);

    let mut other = Talk::to(&sentinel.addr());
    other.ask("AUTH ops 0123456789abcdef0123456789abcdef");
    assert!(talk.ask("CLIENT LIST").text().contains(" user=ops "));
    for (user, count) in [("default", "0"), ("ops", "1")] {
        assert_eq!(talk.ask(&format!("CLIENT KILL USER {user}")), Said::Number(count.to_owned()));
    }
}

/// The master dies during the takeover.
#[test]
fn a_master_that_dies_during_a_takeover_is_replaced_once() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let sentinels = three(ServerKind::Redis, &group);
    let mut cluster = Cluster::plan(1);
    cluster.start_all();
    assert_ends(&run(&sentinels[0], &cluster, &["import"]), 0, "cache: monitored and paused");
    let numbers = Numbers::start(&sentinels.each_ref().map(Sentinel::addr));
    let old = group.master.addr();
    std::thread::scope(|scope| {
        let takeover = scope.spawn(|| run(&sentinels[0], &cluster, &["takeover", "cache"]));
        wait_until("the first Sentinel is stopped", PATIENCE, || {
            let quorum: u64 = sentinels[0].field("quorum")?.parse().ok()?;
            (quorum > 2).then_some(())
        });
        group.master.kill9();
        let ended = takeover.join().expect("no panic");
        assert!(matches!(ended.code(), 0 | 3), "{}{}", ended.stdout, ended.stderr);
    });
    let new = wait_until("a Sentinel names another master", PATIENCE, || {
        sentinels[0].master().filter(|master| *master != old)
    });
    numbers.wait_for_more();
    holds_for(ACTS_WITHIN, "nobody replaces it again", || {
        sentinels[0].master().as_ref() == Some(&new)
    });
    numbers.end(group.server(&new));
    let promoted: usize = group.servers().map(|server| server.times_promoted()).sum();
    assert_eq!(promoted, 1);
}

#[test]
fn the_groups_of_a_sentinel_are_printed_as_a_config_file() {
    let group = Group::start(ServerKind::Valkey, 1);
    let sentinel = Sentinel::start(ServerKind::Valkey, &group, 2, "requirepass secret\n");
    let from = format!("--from={}", sentinel.addr());
    wait_until("the Sentinel knows the replica", PATIENCE, || {
        let mut talk = Talk::try_to(&sentinel.addr())?;
        talk.ask("AUTH secret");
        let Said::List(_, replicas) = talk.ask("SENTINEL REPLICAS cache") else { return None };
        (replicas.len() == 1).then_some(())
    });
    let refused = Daemon::run(&["import", "--print", &from], &[]);
    assert_ends(&refused, 1, "give its password with --sentinel-password-file");
    let env = [("REDIS_FAILOVER_SENTINEL_PASSWORD", "secret")];
    let ended = Daemon::run(&["import", "--print", &from], &env);
    let (master, replica) = (group.master.addr(), group.replicas[0].addr());
    let expected = format!(
        "\n[[group]]\nname = \"cache\"\nmaster = \"{master}\"\nreplicas = [\"{replica}\"]\npaused = true\nquorum = 2\n\
         max_down_time = 3\nfailover_timeout = 5\nparallel_syncs = 1\n"
    );
    assert!(
        ended.code() == 0 && ended.stdout.ends_with(&expected),
        "{}{}",
        ended.stdout,
        ended.stderr
    );
}
