//! Tests the README, the pages under `docs/` and the shipped file. Their commands run on real
//! servers, with free addresses instead of the documented ones. Text that cannot be run is checked.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use redis_failover::config::Config;
use serde_json::Value;

use crate::common::certificates::Authority;
use crate::common::ports::Port;
use crate::common::{
    self, Agree, Daemon, Group, Options, PATIENCE, Server, ServerKind, Store, wait_until,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const README: &str = "README.md";

fn file(name: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{name}")).expect("the repository has it")
}

/// The path and the text of the README and of every page under `docs/`.
fn pages() -> Vec<(String, String)> {
    let pages = fs::read_dir(format!("{ROOT}/docs")).expect("the repository has pages");
    let mut names: Vec<String> = pages
        .map(|page| page.expect("it is readable").file_name())
        .map(|name| format!("docs/{}", name.to_string_lossy()))
        .collect();
    names.push(README.to_owned());
    names.sort();
    names.into_iter().map(|name| (name.clone(), file(&name))).collect()
}

/// The code blocks of a page, including those in lists: the language and the lines of each.
fn blocks(text: &str) -> Vec<(String, Vec<String>)> {
    let (mut blocks, mut inside) = (Vec::new(), false);
    for line in text.lines() {
        if let Some(language) = line.trim().strip_prefix("```") {
            inside = !inside;
            if inside {
                blocks.push((language.to_owned(), Vec::new()));
            }
        } else if inside && let Some((_, lines)) = blocks.last_mut() {
            lines.push(line.to_owned());
        }
    }
    assert!(!inside, "a block has no end");
    blocks
}

/// The lines of all blocks of commands.
fn shell(text: &str) -> Vec<String> {
    let blocks = blocks(text).into_iter().filter(|(language, _)| language == "sh");
    blocks.flat_map(|(_, lines)| lines).map(|line| line.trim().to_owned()).collect()
}

/// The lines of all pages that begin with this command, each once.
fn commands(name: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for line in pages().iter().flat_map(|(_, text)| shell(text)) {
        if line.split(' ').next() == Some(name) && !found.contains(&line) {
            found.push(line);
        }
    }
    assert!(!found.is_empty(), "no page has a command {name}");
    found
}

/// Splits a line into words like a shell, as far as these lines need.
fn words(line: &str) -> Vec<String> {
    line.split(' ').map(|word| word.trim_matches('\'').to_owned()).collect()
}

/// Starts the program with the arguments that follow its name in a line.
fn start(line: &str) -> Daemon {
    let words = words(line);
    Daemon::start(&words.iter().skip(1).map(String::as_str).collect::<Vec<_>>())
}

/// Replaces the documented addresses with those of this test.
fn with_ours(line: &str, group: &Group, http: &str) -> String {
    let port = http.rsplit(':').next().expect("an address has a port");
    line.replace("127.0.0.1:6379", &group.master.addr())
        .replace("127.0.0.1:6380", &group.replicas[0].addr())
        .replace(":11000", &format!(":{port}"))
        .replace("./etc/", &format!("{ROOT}/etc/"))
}

#[test]
fn every_block_is_run_or_checked() {
    for (page, text) in pages() {
        for (language, lines) in blocks(&text) {
            match &*language {
                "sh" => {
                    for line in lines {
                        let name = line.trim().split(' ').next().unwrap_or_default();
                        let known =
                            ["make", "cargo", "redis-failover", "redis-cli", "curl", "http"];
                        assert!(known.contains(&name), "{page}: no test runs {line:?}");
                    }
                }
                "toml" => check_settings(&page, &lines.join("\n")),
                // Compiled as documentation of the library.
                "rust" | "rust,no_run" => {
                    let listed = file("crates/redis-failover/src/lib.rs");
                    assert!(
                        listed.contains(&page),
                        "lib.rs does not compile the examples of {page}"
                    );
                }
                // Program output. `balancer.rs` and `monitoring.rs` run the other two kinds.
                "text" | "haproxy" | "yaml" => {}
                other => panic!("{page} has a block of {other:?}, which no test understands"),
            }
        }
    }
}

/// Checks the settings of an example, using scripts and certificates that exist.
fn check_settings(page: &str, text: &str) {
    let dir = common::temporary_dir();
    let path = dir.path().join("example.toml");
    let authority = Authority::new();
    let (cert, key) = authority.sign("node");
    let existing = |line: &str| match line.split_once(" = ") {
        Some((name, _)) if name.ends_with("_script") => format!("{name} = \"/bin/true\"\n"),
        Some((name, _)) if name.ends_with("key_file") => format!("{name} = {key:?}\n"),
        Some((name, _)) if name.ends_with("cert_file") || name.ends_with("ca_file") => {
            format!("{name} = {cert:?}\n")
        }
        _ => format!("{line}\n"),
    };
    fs::write(&path, text.lines().map(existing).collect::<String>()).expect("it can be written");
    if let Err(error) = Config::from_file(&path) {
        panic!("{page}: {error}");
    }
}

#[test]
fn the_documented_start_commands_work() {
    let group = Group::start(ServerKind::Redis, 1);
    // sentinel/handover.rs runs the commands that involve Sentinels.
    let others = ["-raft_addr", "-zk_addr", "-etcd_addr", "--sentinel "];
    let starts = |line: &&String| {
        line.starts_with("redis-failover -") && !others.iter().any(|other| line.contains(other))
    };
    for line in commands("redis-failover").iter().filter(starts) {
        // Port 0: the system chooses one.
        let line = with_ours(line, &group, "127.0.0.1:0");
        let daemon = start(&line);
        if line.contains("-masters=") {
            daemon.wait_until_healthy(&group.master.addr(), &group.addrs());
        }
        assert_eq!(daemon.get("/v1/health").status, 200, "{line}");
    }
}

#[test]
fn the_commands_with_raft_make_a_cluster_of_three_and_one_of_one() {
    let group = Group::start(ServerKind::Redis, 1);
    let lines = commands("redis-failover").into_iter().filter(|line| line.contains("-raft_addr"));
    let (three, one): (Vec<String>, Vec<String>) = lines.partition(|line| line.contains(":12002"));
    assert_eq!((three.len(), one.len()), (3, 1));
    for lines in [three, one] {
        let ports: Vec<Port> = lines.iter().map(|_| Port::take()).collect();
        let dir = common::temporary_dir();
        let with_ports = |line: &String| {
            let mut line = line
                .replace("127.0.0.1:6379", &group.master.addr())
                .replace("=./var", &format!("={}/var", dir.path().display()));
            for (number, port) in ports.iter().enumerate() {
                let ours = format!("127.0.0.1:{}", port.number());
                line = line
                    .replace(&format!("127.0.0.1:1200{number}"), &ours)
                    .replace(&format!("127.0.0.1:1100{number}"), "127.0.0.1:0");
            }
            start(&line)
        };
        let nodes: Vec<Daemon> = lines.iter().map(with_ports).collect();
        for node in &nodes {
            node.wait_until_healthy(&group.master.addr(), &group.addrs());
            let members = wait_until("every node knows all members", PATIENCE, || {
                let members = node.get("/v1/cluster").json["members"].as_array().cloned()?;
                (members.len() == lines.len()).then_some(members)
            });
            let known = |port: &Port| {
                let addr = format!("127.0.0.1:{}", port.number());
                members.iter().any(|member| member["addr"] == addr.as_str())
            };
            assert!(ports.iter().all(known), "{members:?}");
        }
    }
}

/// Nodes that use ZooKeeper and etcd, and the move from one to the other.
#[test]
fn nodes_agree_through_a_store_and_move_to_another() {
    if Agree::external().len() < 2 {
        return;
    }
    let (zk, etcd) = (Store::shared(Agree::Zk), Store::shared(Agree::Etcd));
    let group = Group::start(ServerKind::Redis, 1);
    let stores = [
        ("10.0.0.5:2181,10.0.0.6:2181,10.0.0.7:2181", zk),
        ("10.0.0.5:2379,10.0.0.6:2379,10.0.0.7:2379", etcd),
    ];
    let lines: Vec<String> = commands("redis-failover")
        .into_iter()
        .map(|line| {
            let line = with_ours(&line, &group, "127.0.0.1:0");
            stores.iter().fold(line, |line, (named, store)| line.replace(named, &store.addrs()))
        })
        .collect();
    let only = |flag: &str| {
        let mut lines = lines.iter().filter(|line| line.contains(flag));
        let line = lines.next().expect("a page has it");
        assert_eq!(lines.next(), None);
        line
    };
    let mut old = start(only("-zk_addr"));
    old.wait_until_healthy(&group.master.addr(), &group.addrs());
    assert_eq!(old.post("/v1/pause", "{}").status, 200);
    let line = only(" migrate ");
    let args: Vec<String> = words(line).into_iter().skip(1).collect();
    let ended = Daemon::run(&args.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
    assert!(ended.status.success(), "{line}: {}", ended.stderr);
    old.stop();
    let new = start(only("-etcd_addr"));
    new.wait_for(&group.master.addr(), PATIENCE, |view| view["status"] == "paused");
}

/// Runs each page's commands in order, like a reader who confirms every plan.
#[test]
fn the_commands_do_what_the_pages_say() {
    let mut done = BTreeSet::new();
    for (page, text) in pages() {
        // Those that need brokers or Sentinels, or do not end, have tests of their own.
        let others = ["-", "front", "migrate", "import", "takeover"];
        let is_ours = |line: &String| {
            let rest = line.strip_prefix("redis-failover ");
            rest.is_some_and(|rest| !others.iter().any(|other| rest.starts_with(other)))
        };
        let lines: Vec<String> = shell(&text).into_iter().filter(is_ours).collect();
        if lines.is_empty() {
            continue;
        }
        let group = Group::start(ServerKind::Redis, 1);
        let daemon = Daemon::start(&[&format!("-masters={}", group.master.addr())]);
        let http = daemon.http().to_string();
        for line in lines {
            // Also while it is paused.
            daemon.wait_for(&group.master.addr(), PATIENCE, |view| {
                view["diagnosis"]["name"] == "Healthy"
            });
            let ours = with_ours(&line, &group, &http);
            // The shell's redirection is not part of the command.
            let words = words(ours.split(" > ").next().unwrap_or_default());
            let mut args: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
            let command = args[0].to_owned();
            let changes = ["switchover", "failover", "pause", "resume", "rule", "forget"];
            if changes.contains(&command.as_str()) || args.len() > 1 && command == "members" {
                args.push("--yes");
            }
            let ended = Daemon::run(&args, &[("REDIS_FAILOVER_NODES", &http)]);
            // A group of two has findings, a replica that is there is not forgotten, and a single node has no members.
            let is_refused = ["doctor", "forget"].contains(&command.as_str())
                || args.len() > 1 && command == "members";
            let code = if is_refused { 3 } else { 0 };
            assert_eq!(ended.code(), code, "{page}: {line}: {}{}", ended.stdout, ended.stderr);
            done.insert(command);
        }
    }
    for command in ["status", "history", "switchover", "doctor", "pause", "completions"] {
        assert!(done.contains(command), "no page has {command}: {done:?}");
    }
}

/// The rights of the program's user, as arguments of `redis-cli`: for newer servers, and for Redis
/// 6.0.
fn acl_rules() -> [Vec<String>; 2] {
    let lines = commands("redis-cli").into_iter().filter(|line| line.contains("ACL SETUSER"));
    let by_shell = |line: String| {
        let line = line.replacen("redis-cli", r"printf '%s\n'", 1);
        let printed = Command::new("sh").args(["-c", &line]).output().expect("there is a shell");
        String::from_utf8_lossy(&printed.stdout).lines().map(str::to_owned).collect()
    };
    let rules: Vec<Vec<String>> = lines.map(by_shell).collect();
    rules.try_into().expect("there are two")
}

/// A master and two replicas on which the program has exactly these rights, and all other clients
/// need a password.
fn group_with(kind: ServerKind, rule: &[String]) -> Group {
    assert_eq!(rule[..3], ["ACL", "SETUSER", "failover"]);
    let options = Options::new().requirepass("admin").masterauth("admin");
    let group = Group::start_with(kind, 2, &options.set("appendonly", "yes"));
    for server in group.servers() {
        server.cmd(&rule.iter().map(String::as_str).collect::<Vec<_>>());
        server.cmd(&["CONFIG", "REWRITE"]);
    }
    group
}

fn guard_as_user(group: &Group) -> Daemon {
    let masters = format!("-masters={}", group.master.addr());
    let args = [
        &masters,
        "-redis_user=failover",
        "-check_interval=100",
        "-fencing=min-replicas",
        "-log_level=debug",
    ];
    let env = [("REDIS_FAILOVER_REDIS_PASSWORD", "PASSWORD")];
    let daemon = Daemon::start_with(&Daemon::binary(), &args, &env);
    daemon.wait_until_healthy(&group.master.addr(), &group.addrs());
    daemon
}

/// Kills the master, and waits until it is back as a replica and nothing is left to be done.
fn fail_over(daemon: &Daemon, group: &mut Group) {
    let name = group.master.addr();
    group.wait_in_step();
    group.master.kill9();
    daemon.wait_for(&name, PATIENCE, |view| {
        view["master"] != name.as_str() && view["status"] == "active"
    });
    group.master.restart();
    group.master.wait_for_role("slave");
    daemon.wait_for(&name, PATIENCE, |_| {
        daemon.history(&name).iter().all(|entry| entry["outcome"] == "done")
    });
    group.wait_in_step();
}

/// What the doctor found, without its notes on the number of nodes.
fn findings(daemon: &Daemon, group: &Group) -> Vec<Value> {
    let answer = daemon.get(&format!("/v1/groups/{}/doctor", group.master.addr()));
    let found = answer.json["findings"].as_array().expect("a list");
    found.iter().filter(|found| found["code"] != "single_node").cloned().collect()
}

/// The first rule is enough for everything that the program does, and allows nothing else.
#[test]
fn the_acl_rule_is_enough_and_no_more() {
    let [rule, _] = acl_rules();
    for kind in ServerKind::all() {
        let mut group = group_with(kind, &rule);
        let daemon = guard_as_user(&group);
        let name = group.master.addr();
        assert_eq!(findings(&daemon, &group), Vec::<Value>::new(), "{kind:?}");
        let listeners = group.servers().map(listen_as_sentinel).collect::<Vec<_>>();
        fail_over(&daemon, &mut group);
        announce_until_told(&daemon, &group);
        drop(listeners);
        let switched = common::scenario::switch_over(&daemon, &name, "");
        assert_eq!(switched["outcome"], "done", "{kind:?}: {switched}");
        let mut used = BTreeSet::new();
        for server in group.servers() {
            assert_eq!(server.cmd(&["ACL", "LOG"]), "", "{kind:?} refused something");
            used.extend(commands_seen(server));
        }
        for allowed in rule.iter().filter_map(|word| word.strip_prefix('+')) {
            assert!(
                used.contains(allowed),
                "{kind:?}: {allowed} is allowed and not used: {used:?}"
            );
        }
        assert!(!daemon.log().contains("refused:"), "{}", daemon.log());
    }
}

/// Redis 6.0 supports neither a write-only pause nor channel rights. Newer servers stand in for it.
#[test]
fn the_acl_rule_of_redis_6_0_is_enough_without_what_it_lacks() {
    let [newer, rule] = acl_rules();
    let lacks: Vec<&String> = newer.iter().filter(|word| !rule.contains(word)).collect();
    let known =
        ["resetchannels", "&__sentinel__:hello", "+client|pause", "+client|unpause", "+acl|dryrun"];
    assert_eq!(lacks, known);
    for kind in ServerKind::all() {
        let mut group = group_with(kind, &rule);
        let daemon = guard_as_user(&group);
        let unasked = |found: &Value| found["code"] == "not_asked" && found["severity"] == "info";
        let found = findings(&daemon, &group);
        assert!(found.iter().all(unasked), "{kind:?}: {found:#?}");
        fail_over(&daemon, &mut group);
    }
}

/// Subscribes to the Sentinels' announcements, as a Sentinel does.
fn listen_as_sentinel(server: &Server) -> TcpStream {
    let mut stream = TcpStream::connect(server.addr()).expect("it is open");
    stream.write_all(b"AUTH admin\r\nSUBSCRIBE __sentinel__:hello\r\n").expect("it reads");
    stream
}

/// Announces the old master like an outdated Sentinel, and the new master once the program has
/// announced it.
fn announce_until_told(daemon: &Daemon, group: &Group) {
    let name = group.master.addr();
    let view = daemon.group(&name).expect("it is guarded");
    let master = view["master"].as_str().expect("an address").to_owned();
    let server = group.servers().find(|server| server.addr() == master).expect("it is one of them");
    let mut listener = listen_as_sentinel(server);
    listener.set_read_timeout(Some(Duration::from_millis(100))).expect("a time-out");
    let announce = |port: u16| {
        let text = format!("127.0.0.1,26379,{},1,{name},127.0.0.1,{port},1", "ab".repeat(20));
        server.cmd(&["PUBLISH", "__sentinel__:hello", &text]);
    };
    let told = format!(",127.0.0.1,{},2", server.port());
    let mut heard = String::new();
    wait_until("the program tells the new master", PATIENCE, || {
        announce(group.master.port());
        let mut some = [0; 4096];
        let count = listener.read(&mut some).unwrap_or(0);
        heard += &String::from_utf8_lossy(&some[..count]);
        heard.contains(&told).then_some(())
    });
    wait_until("it has said so", PATIENCE, || {
        announce(server.port());
        daemon.log().contains("were told about the new master").then_some(())
    });
}

/// The commands that a server has received since its start, in its own spelling.
fn commands_seen(server: &Server) -> BTreeSet<String> {
    let stats = server.info("commandstats");
    stats.keys().filter_map(|key| key.strip_prefix("cmdstat_").map(str::to_owned)).collect()
}

/// Runs the documented Sentinel commands in order.
#[test]
fn the_sentinel_commands_are_answered() {
    let group = Group::start(ServerKind::Redis, 1);
    let port = Port::take();
    let daemon = Daemon::start(&[&format!("-sentinel_addr=127.0.0.1:{}", port.number())]);
    let mut asked = 0;
    let lines = shell(&file("docs/sentinel.md")).into_iter();
    for line in lines.filter(|line| line.starts_with("redis-cli ")) {
        let line = line
            .replace(" 6379 ", &format!(" {} ", group.master.port()))
            .replace("-p 26379 ", &format!("-p {} ", port.number()));
        let words = words(&line);
        let answer = Command::new(&words[0]).arg("-e").args(&words[1..]).output();
        let answer = answer.expect("redis-cli is installed");
        assert!(answer.status.success(), "{line}: {answer:?}");
        // People do not type that fast.
        daemon.wait_until_healthy("cache", &group.addrs());
        asked += 1;
    }
    assert!(asked >= 5, "{asked}");
}

/// Runs the httpie and curl commands in order, as a reader of each page would.
#[test]
fn the_http_calls_are_answered() {
    for (page, text) in pages() {
        let is_call = |line: &String| line.starts_with("http ") || line.starts_with("curl ");
        let calls: Vec<String> = shell(&text).into_iter().filter(is_call).collect();
        if calls.is_empty() {
            continue;
        }
        let group = Group::start(ServerKind::Redis, 1);
        let masters = format!("-masters={}", group.master.addr());
        // In the README, the reader adds the master. The other pages assume a master, and that its
        // replicas are already found.
        let daemon = if page == README { Daemon::start(&[]) } else { Daemon::start(&[&masters]) };
        if page != README {
            daemon.wait_until_healthy(&group.master.addr(), &group.addrs());
            group.wait_in_step();
        }
        for call in calls {
            answer(&page, &call, &group, &daemon);
        }
    }
}

fn answer(page: &str, call: &str, group: &Group, daemon: &Daemon) {
    let http = daemon.http().to_string();
    let words = words(&with_ours(call, group, &http));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (method, url, body) = match words[..] {
        // `name==value` of httpie is a field of the query.
        ["http", method, url] => (method, format!("http://127.0.0.1{url}"), ""),
        ["http", method, url, field] => {
            (method, format!("http://127.0.0.1{url}?{}", field.replace("==", "=")), "")
        }
        ["curl", "-X", method, url] => (method, url.to_owned(), ""),
        ["curl", "-X", method, url, "-d", body] => (method, url.to_owned(), body),
        ["curl", url] => ("GET", url.to_owned(), ""),
        _ => panic!("{page}: a call that this test does not understand: {call}"),
    };
    let path = url.strip_prefix(&format!("http://{http}")).expect("it goes to the program");
    let response = daemon.request(method, path, body);
    if method != "GET" && path.starts_with("/v1/cluster/members") {
        // A single node understands the request, but refuses it.
        assert_eq!(response.error_code(), Some("refused"), "{page}: {call}: {}", response.body);
        return;
    }
    assert_eq!(response.status, 200, "{page}: {call}: {}", response.body);
    if (method, path) == ("GET", "/master") {
        assert_eq!(response.body, group.master.addr());
    }
    let dry_run = body.contains("dry_run");
    if path.ends_with("/switchover") && !dry_run {
        assert_eq!(response.json["outcome"], "done", "{page}: {call}: {}", response.body);
    }
}

/// Compares the table of routes and the tables of fields with what is served.
#[test]
fn the_http_reference_has_every_field_and_no_route_that_is_not_served() {
    let text = file("docs/http.md");
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let masters = format!("-masters={name}");
    let daemon = Daemon::start(&[&masters, "-notification_script=/bin/true"]);
    daemon.wait_until_healthy(&name, &group.addrs());
    group.wait_in_step();
    let (switchover, dry_run) = (format!("/v1/groups/{name}/switchover"), r#"{"dry_run":true}"#);
    let mut answers = vec![daemon.post(&switchover, dry_run), daemon.post(&switchover, "")];
    let reads = ["groups", "history", "cluster", "hooks", "health", "nothing"];
    answers.extend(reads.map(|path| daemon.get(&format!("/v1/{path}"))));
    answers.push(daemon.get(&format!("/v1/groups/{name}/doctor")));
    let mut keys = BTreeSet::new();
    answers.iter().for_each(|answer| keys_of(&answer.json, &mut keys));
    assert!(keys.len() > 60, "{keys:?}");
    let missing: Vec<&String> =
        keys.iter().filter(|key| !text.contains(&format!("`{key}`"))).collect();
    assert!(missing.is_empty(), "docs/http.md does not have {missing:?}");

    let mut routes = 0;
    let table = text.split("## Routes").nth(1).and_then(|rest| rest.split("\n## ").next());
    for row in table.expect("there is a table of routes").lines().skip(4) {
        let cell = row.split('|').nth(1).unwrap_or_default();
        // `POST`, `PUT /master` are two routes.
        let mut methods = Vec::new();
        for route in cell.split('`').skip(1).step_by(2) {
            let (method, path) = route.split_once(' ').unwrap_or((route, ""));
            methods.push(method);
            if path.is_empty() {
                continue;
            }
            let path = path.replace("{group}", &name).replace("{addr}", "127.0.0.1:1");
            for method in methods.drain(..) {
                if path == "/v1/events" {
                    // This response is an endless stream; `balancer.rs` reads it.
                    continue;
                }
                // An invalid body, so that the request changes nothing.
                let body = if method == "GET" { "" } else { "[" };
                let answer = daemon.request(method, &path, body);
                let unserved = ["not_found", "method_not_allowed"];
                let is_served = !answer.error_code().is_some_and(|code| unserved.contains(&code));
                assert!(is_served, "{method} {path}: {}", answer.body);
                routes += 1;
            }
        }
    }
    assert!(routes >= 20, "{routes}");
}

#[test]
fn every_code_of_the_doctor_is_in_the_manual() {
    let api: Value =
        serde_json::from_str(&file("crates/redis-failover/src/http/openapi/openapi.json"))
            .expect("JSON");
    let manual = file("docs/operations.md");
    for code in api["components"]["schemas"]["FindingCode"]["enum"].as_array().expect("a list") {
        assert!(manual.contains(&format!("`{}`", code.as_str().expect("a name"))), "{code}");
    }
}

fn keys_of(json: &Value, keys: &mut BTreeSet<String>) {
    match json {
        Value::Object(object) => {
            for (key, value) in object {
                keys.insert(key.clone());
                keys_of(value, keys);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| keys_of(item, keys)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn every_flag_that_is_named_exists() {
    let mut help = Daemon::run(&["--help"], &[]).stdout;
    let list = help.split("Commands:").nth(1).and_then(|rest| rest.split("\n\n").next());
    let commands = list.expect("there are commands").lines().filter_map(|line| {
        line.strip_prefix("  ").filter(|line| !line.starts_with(' '))?.split(' ').next()
    });
    let commands: Vec<String> = commands.map(str::to_owned).collect();
    assert!(commands.len() >= 10, "{commands:?}");
    for command in commands {
        help += &Daemon::run(&[&command, "--help"], &[]).stdout;
    }
    help += &Daemon::run(&["members", "add", "--help"], &[]).stdout;
    let known: BTreeSet<&str> =
        help.split_whitespace().filter_map(|word| word.strip_prefix("--")).collect();
    let mut named = BTreeSet::new();
    let shipped = file("etc/failover.toml");
    for text in pages().iter().map(|(_, text)| text).chain([&shipped]) {
        for word in text.split(|c: char| c.is_whitespace() || "`(),;".contains(c)) {
            let Some(flag) = word.strip_prefix('-') else { continue };
            let flag = flag.trim_start_matches('-').split('=').next().unwrap_or_default();
            let is_flag = |c: char| c.is_ascii_lowercase() || c == '_';
            if flag.len() > 1 && flag.chars().all(is_flag) {
                named.insert(flag.to_owned());
            }
        }
    }
    // Flags of cargo, of containers, of the simulator and of ledis-server, and channels of Sentinel.
    let cargo = ["locked", "path", "git", "open", "test", "nocapture"];
    let simulator = ["names", "except", "shrink", "scenario"];
    let others = ["ulimit", "rpl", "slaveof", "monitor", "odown", "sdown"];
    for flag in cargo.into_iter().chain(simulator).chain(others) {
        assert!(named.remove(flag), "nobody names {flag}");
    }
    assert!(named.len() >= 8, "{named:?}");
    for flag in named {
        assert!(known.contains(flag.as_str()), "there is no flag {flag}:\n{help}");
    }
}

/// Each key of the shipped file is a flag, and is in the reference with its default.
#[test]
fn every_key_of_the_file_is_a_flag_and_in_the_reference() {
    let help = Daemon::run(&["--help"], &[]).stdout;
    let reference = file("docs/configuration.md");
    let mut table = String::new();
    for line in file("etc/failover.toml").lines() {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            table = format!("{name}_");
        } else if let Some((key, value)) = line.split_once(" = ").filter(|_| !line.starts_with('#'))
        {
            let flag = format!("{table}{key}").replace("zk_base_dir", "zk_path");
            // A password on a command line is seen by everyone on the machine.
            let passwords = ["redis_password", "cluster_secret", "zk_password", "etcd_password"];
            let is_flag = !passwords.contains(&flag.as_str());
            assert_eq!(help.contains(&format!("--{flag} <")), is_flag, "{flag}");

            let row = reference.lines().find(|row| row.starts_with(&format!("| `{flag}`")));
            let row = row.unwrap_or_else(|| panic!("docs/configuration.md does not have {flag}"));
            let default = value.trim_matches('"');
            let is_given = !matches!(default, "" | "[]");
            assert!(!is_given || row.contains(&format!("| `{default}` |")), "{default}: {row}");
        }
    }
}

/// The anchor of a heading, as sites that render Markdown generate it.
fn anchor(heading: &str) -> String {
    let kept = |c: &char| c.is_alphanumeric() || "-_ ".contains(*c);
    heading.trim().to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-")
}

#[test]
fn the_links_and_the_targets_of_make_exist() {
    let makefile = file("Makefile");
    let others = ["ARCHITECTURE.md", "CHANGELOG.md"].map(|name| (name.to_owned(), file(name)));
    for (page, text) in pages().into_iter().chain(others) {
        for target in text.split("make ").skip(1) {
            let Some((before, _)) = text.split_once(&format!("make {target}")) else { continue };
            // In prose, `make` is also a verb. A variable assignment may precede the command.
            let is_command = before.ends_with(['`', '\n']) || before.ends_with("=ledisdb ");
            if !is_command {
                continue;
            }
            let is_name = |c: &char| c.is_ascii_lowercase() || *c == '-';
            let target: String = target.chars().take_while(is_name).collect();
            assert!(makefile.contains(&format!("\n{target}:")), "there is no target {target}");
        }
        let dir = Path::new(&page).parent().expect("it is a file");
        for link in text.split("](").skip(1) {
            let link = link.split(')').next().unwrap_or_default();
            if link.starts_with("http") {
                continue;
            }
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let path =
                if path.is_empty() { page.clone() } else { dir.join(path).display().to_string() };
            let there = fs::read_to_string(format!("{ROOT}/{path}"));
            let there = there.unwrap_or_else(|error| panic!("{page}: {link}: {error}"));
            let has = |line: &str| {
                line.starts_with('#') && anchor(line.trim_start_matches('#')) == heading
            };
            assert!(heading.is_empty() || there.lines().any(has), "{page}: no heading {link}");
        }
    }
    for line in commands("cargo") {
        let path = words(&line).pop().expect("a line has words");
        let manifest = Command::new("cargo")
            .args(["read-manifest", "--offline", "--manifest-path"])
            .arg(format!("{ROOT}/{path}/Cargo.toml"))
            .output()
            .expect("cargo runs this test");
        assert!(manifest.status.success(), "{line}");
    }
}

/// Every figure in the README is one of the measured figures.
#[test]
fn the_figures_of_the_readme_are_the_measured_ones() {
    let measured = file("docs/performance.md");
    let mut figures = 0;
    for figure in file(README).lines().flat_map(|line| line.split('|')) {
        if let Some(figure) = figure.trim().strip_suffix(" ms") {
            for part in figure.split(" / ").map(|part| part.trim_end_matches(" ms")) {
                assert!(measured.contains(part), "{part} is not in docs/performance.md");
            }
            figures += 1;
        }
    }
    assert!(figures >= 8, "{figures}");
}
