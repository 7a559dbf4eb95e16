//! Reloading the settings at run time: what changes, what needs a restart, and what happens after a
//! mistake.

use crate::common;

use std::fs;

use common::{Daemon, Group, PATIENCE, ServerKind, temporary_dir, wait_until};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A program with a file of settings that can be changed.
struct Configured {
    program: Daemon,
    path: std::path::PathBuf,
    _dir: tempfile::TempDir,
}

impl Configured {
    fn start(text: &str, env: &[(&str, &str)]) -> Self {
        let dir = temporary_dir();
        let path = dir.path().join("failover.toml");
        fs::write(&path, text).expect("the directory is ours");
        let config = format!("-config={}", path.display());
        let program = Daemon::start_with(&Daemon::binary(), &[&config], env);
        Self { program, path, _dir: dir }
    }

    fn write(&self, text: &str) {
        fs::write(&self.path, text).expect("the directory is ours");
    }

    fn max_down_time(&self, group: &str) -> Value {
        self.program.get(&format!("/v1/groups/{group}/settings")).json["settings"]
            ["max_down_time_ms"]["value"]
            .clone()
    }
}

fn section(name: &str, master: &str) -> String {
    format!("[[group]]\nname = \"{name}\"\nmaster = \"{master}\"\n")
}

#[test]
fn a_reload_adds_groups_changes_settings_and_names_those_that_need_a_restart() {
    let (one, two) = (Group::start(ServerKind::Redis, 1), Group::start(ServerKind::Redis, 1));
    let first = section("one", &one.master.addr());
    let node = Configured::start(&first, &[]);
    let program = &node.program;
    program.wait_until_healthy("one", &one.addrs());
    assert_eq!(node.max_down_time("one"), 3000);
    assert!(!program.log().contains("DEBUG"));

    let second = section("two", &two.master.addr()) + "max_down_time = 7\n";
    node.write(&format!(
        "max_down_time = 5\nlog_level = \"debug\"\nhttp_names = [\"a\"]\n{first}{second}"
    ));
    let answer = program.post("/v1/reload", "");
    assert_eq!(answer.status, 200, "{}", answer.body);
    assert_eq!(answer.json["added"], json!(["two"]));
    assert_eq!(answer.json["needs_restart"], json!(["http_names"]));
    program.wait_until_healthy("two", &two.addrs());
    assert_eq!((node.max_down_time("one"), node.max_down_time("two")), (json!(5000), json!(7000)));
    program.wait_for_log("these changes need a restart: http_names", PATIENCE);
    // A calm node logs nothing at this level, so a change has to be proposed.
    assert_eq!(program.post("/v1/groups/one/pause", "{}").status, 200);
    program.wait_for_log("DEBUG proposing", PATIENCE);

    let again = program.post("/v1/reload", "{}");
    assert_eq!((&again.json["added"], again.status), (&json!([]), 200));
}

#[test]
fn a_group_that_stays_registered_keeps_its_rules() {
    let group = Group::start(ServerKind::Redis, 1);
    let named = |name| section(name, &group.master.addr()) + "max_down_time = 7\n";
    let node = Configured::start(&named("one"), &[]);
    node.program.wait_until_healthy("one", &group.addrs());
    for text in [named("renamed"), String::new(), "masters_state = \"new\"".to_owned()] {
        node.write(&text);
        let answer = node.program.post("/v1/reload", "");
        let kept = json!(["the settings of the group one, which is still monitored"]);
        assert_eq!(answer.json["needs_restart"], kept, "{}", answer.body);
        assert_eq!(node.max_down_time("one"), 7000);
    }
    node.program.wait_for_log("the settings of the group renamed are not used", PATIENCE);
}

#[test]
fn a_group_that_was_renamed_in_the_file_is_warned_of_at_the_start() {
    let (group, dir) = (Group::start(ServerKind::Redis, 1), temporary_dir());
    let path = dir.path().join("failover.toml");
    let call = |name| fs::write(&path, section(name, &group.master.addr())).expect("it is ours");
    let mut cluster = common::Cluster::plan(1);
    cluster.set_for(0, &format!("-config={}", path.display()));
    call("one");
    cluster.start_all();
    cluster.wait_until_guarded("one", &group.addrs());
    cluster.kill9(0);
    call("renamed");
    cluster.start(0);
    cluster.node(0).wait_for_log("the settings of the group renamed are not used", PATIENCE);
}

/// The file names the first master of a group for years, also after that server was replaced.
#[test]
fn new_groups_are_registered_although_the_master_of_an_old_one_is_outdated() {
    let [mut one, two, three] = [(); 3].map(|()| Group::start(ServerKind::Redis, 1));
    let dir = temporary_dir();
    let path = dir.path().join("failover.toml");
    let mut text = String::new();
    let mut add = |name, group: &Group| {
        text += &section(name, &group.master.addr());
        fs::write(&path, &text).expect("it is ours");
    };
    let mut cluster = common::Cluster::plan(3).set(&format!("-config={}", path.display()));
    add("one", &one);
    cluster.start_all();
    cluster.wait_until_guarded("one", &one.addrs());
    one.master.kill9();
    cluster.wait_for_failover("one");
    let (node, forget) =
        (cluster.follower(), format!("/v1/groups/one/replicas/{}", one.master.addr()));
    wait_until("it is forgotten", PATIENCE, || {
        (cluster.node(node).delete(&forget).status == 200).then_some(())
    });

    add("two", &two);
    cluster.kill9(node);
    cluster.start(node);
    cluster.wait_until_guarded("two", &two.addrs());
    cluster.node(node).wait_for_log("a group named one is already monitored", PATIENCE);

    add("three", &three);
    cluster.leader_of_all();
    let answer = cluster.node(node).post("/v1/reload", "");
    assert_eq!(answer.json["added"], json!(["three"]), "{}", answer.body);
}

/// The first node that is reloaded registers the group for all.
#[test]
fn a_new_group_with_its_own_login_works_on_every_node() {
    let (mut group, dir) = (Group::start(ServerKind::Redis, 1), temporary_dir());
    for server in group.servers_mut() {
        server.change_password("own");
        server.cmd(&["CONFIG", "SET", "masterauth", "own"]);
    }
    let path = dir.path().join("failover.toml");
    fs::write(&path, "").expect("it is ours");
    let mut cluster = common::Cluster::plan(3).set(&format!("-config={}", path.display()));
    cluster.start_all();
    cluster.leader_of_all();
    fs::write(&path, section("new", &group.master.addr()) + "redis_password = 'own'")
        .expect("it is ours");
    for node in (0..3).map(|node| cluster.node(node)) {
        let answer = wait_until("the node has a leader", PATIENCE, || {
            Some(node.post("/v1/reload", "")).filter(|answer| answer.status == 200)
        });
        assert_eq!(answer.json["needs_restart"], json!([]), "{}", answer.body);
        cluster.wait_masters(&[&group.master.addr()], PATIENCE);
    }
    cluster.wait_until_guarded("new", &group.addrs());
    group.master.kill9();
    assert_eq!(cluster.wait_for_failover("new")["new_master"], group.replicas[0].addr());
}

#[test]
fn masters_state_new_replaces_only_what_has_changed_in_the_file() {
    let [mut one, two] = [(); 2].map(|()| Group::start(ServerKind::Redis, 1));
    let state = "masters_state = 'new'\n";
    let (bare, first) =
        (format!("masters = ['{}']\n", two.master.addr()), section("one", &one.master.addr()));
    let node = Configured::start(&[state, &first].concat(), &[]);
    let program = &node.program;
    program.wait_until_healthy("one", &one.addrs());
    one.master.kill9();
    let forget = format!("/v1/groups/one/replicas/{}", one.master.addr());
    wait_until("the first master is forgotten", PATIENCE, || {
        (program.delete(&forget).status == 200).then_some(())
    });

    for (text, groups) in [
        ([state, "", &first], 1),
        ([state, &bare, &first], 2),
        ([state, "", ""], 2),
        ([state, "", &first], 1),
    ] {
        node.write(&text.concat());
        assert_eq!(program.post("/v1/reload", "").status, 200, "{text:?}");
        assert_eq!(
            program.group("one").expect("it stays")["master"],
            one.replicas[0].addr(),
            "{text:?}"
        );
        assert_eq!(
            program.get("/v1/groups").json["groups"].as_array().map(Vec::len),
            Some(groups),
            "{text:?}"
        );
    }
}

#[test]
fn a_quorum_for_a_cluster_that_needs_a_restart_is_refused() {
    let node = Configured::start("", &[]);
    node.write("quorum = 2\nbroker = 'etcd'\ncluster_secret = 's'\n[etcd]\naddr = ['127.0.0.1:1']");
    let answer = node.program.post("/v1/reload", "");
    assert!(answer.status >= 400 && answer.body.contains("only 1 member"), "{}", answer.body);
}

#[test]
fn a_file_that_cannot_be_read_to_its_end_blocks_no_later_reload() {
    let (node, dir) = (Configured::start("", &[]), temporary_dir());
    let path = dir.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RWXU).expect("the directory is ours");
    node.write(&format!("redis_password_file = '{}'", path.display()));
    let answer = node.program.post("/v1/reload", "");
    assert!(answer.status >= 400 && answer.body.contains("is a pipe"), "{}", answer.body);
    node.write("");
    assert_eq!(node.program.post("/v1/reload", "").status, 200);
    let mut program = node.program;
    assert_eq!(program.stop().code(), Some(0));
}

#[test]
fn check_warns_of_a_broken_file_with_tokens() {
    let dir = temporary_dir();
    let (path, tokens) = (dir.path().join("failover.toml"), dir.path().join("tokens"));
    fs::write(&tokens, "three words here").expect("it is ours");
    fs::write(&path, format!("operate_tokens_file = '{}'", tokens.display())).expect("it is ours");
    let said = Daemon::run(&["check", path.to_str().expect("a plain path")], &[]).stdout;
    assert!(said.contains("none of its tokens would be accepted"), "{said}");
}

#[test]
fn an_invalid_file_is_refused_with_its_position_and_changes_nothing() {
    let group = Group::start(ServerKind::Redis, 1);
    let first = section("one", &group.master.addr());
    let node = Configured::start(&first, &[]);
    node.program.wait_until_healthy("one", &group.addrs());
    let place = |line: usize| format!("{}:{line}:", node.path.display());
    let taken =
        section("two", "127.0.0.1:1") + &format!("replicas = [\"{}\"]\n", group.master.addr());
    for (text, words) in [
        (format!("max_down_time = 5\nquorum = \"many\"\n{first}"), place(2)),
        (format!("max_down_time = 5\n{first}{first}"), place(6)),
        (format!("max_down_time = 5\n{first}{taken}"), group.master.addr()),
    ] {
        node.write(&text);
        let answer = node.program.post("/v1/reload", "");
        assert_eq!(answer.json["error"]["code"], "refused", "{text}: {}", answer.body);
        let message = answer.json["error"]["message"].as_str().expect("a sentence");
        assert!(message.contains(&words), "{words} in {message}");
        assert_eq!(node.max_down_time("one"), 3000, "{text}");
        assert_eq!(node.program.get("/v1/groups").json["groups"].as_array().map(Vec::len), Some(1));
    }
}

#[test]
fn a_password_that_was_changed_is_taken_over() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let text = |password: &str| {
        format!("redis_password = \"{password}\"\n{}", section("one", &group.master.addr()))
    };
    let node = Configured::start(&text("old"), &[]);
    node.program.wait_until_healthy("one", &group.addrs());
    node.write(&text("new"));
    assert_eq!(node.program.post("/v1/reload", "").status, 200);
    for server in std::iter::once(&mut group.master).chain(&mut group.replicas) {
        server.change_password("new");
        // Existing connections would stay logged in, so close them to force a new login.
        server.cmd(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    }
    node.program.wait_until_healthy("one", &group.addrs());
}

#[test]
fn sighup_reloads_the_settings_with_reload_on_hup() {
    let group = Group::start(ServerKind::Redis, 1);
    let first = section("one", &group.master.addr());
    let mut node = Configured::start(&first, &[("REDIS_FAILOVER_RELOAD_ON_HUP", "true")]);
    node.program.wait_until_healthy("one", &group.addrs());
    node.write(&format!("max_down_time = 5\n{first}"));
    node.program.process().signal(Signal::HUP);
    wait_until("the rules changed", PATIENCE, || (node.max_down_time("one") == 5000).then_some(()));
    node.write("nonsense");
    node.program.process().signal(Signal::HUP);
    node.program.wait_for_log("and stay as they were: ", PATIENCE);
    assert_eq!(node.program.stop().code(), Some(0));
}

#[test]
fn settings_that_came_from_a_pipe_are_not_replaced_by_the_defaults() {
    let dir = temporary_dir();
    let path = dir.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RWXU).expect("the directory is ours");
    let config = format!("-config={}", path.display());
    let writer = std::thread::spawn(move || fs::write(path, "max_down_time = 7\n"));
    let program = Daemon::start(&[&config]);
    writer.join().expect("it does not panic").expect("the program has read it");
    let answer = program.post("/v1/reload", "");
    assert!(answer.status >= 400 && answer.body.contains("it is a pipe"), "{}", answer.body);
}
