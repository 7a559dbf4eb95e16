//! Who may read and who may change something.

use std::fs;
use std::path::Path;

use crate::common;

use common::certificates::text;
use common::ports::Port;
use common::scenario::guard;
use common::{Daemon, Group, PATIENCE, ServerKind, wait_until};

fn file(dir: &Path, name: &str, content: &str) -> String {
    let path = dir.join(name);
    fs::write(&path, content).expect("the directory is ours");
    text(&path).to_owned()
}

#[test]
fn a_change_takes_a_token_and_the_history_has_its_name() {
    let dir = common::temporary_dir();
    let operate = file(dir.path(), "operate", "# people\nalice t0ken-a\n");
    let read = file(dir.path(), "read", "grafana second\n");
    let port = Port::take();
    let sentinel = port.number().to_string();
    let flags =
        [format!("-operate_tokens_file={operate}"), format!("-sentinel_addr=127.0.0.1:{sentinel}")];
    let group = Group::start(ServerKind::Redis, 1);
    let daemon = guard(&group, &["-check_interval=500", &flags[0], &flags[1]]);
    let name = group.master.addr();
    daemon.wait_until_healthy(&name, &group.addrs());
    group.wait_in_step();

    let refused = daemon.post(&format!("/v1/groups/{name}/switchover"), "");
    assert_eq!(refused.error_code(), Some("unauthorized"), "{}", refused.body);
    let url = format!("http://{}", daemon.http());
    let status = Daemon::run(&["status", &name, "--nodes", &url], &[]).stdout;
    assert!(status.contains("first"), "reading needs no right to change anything: {status}");
    let switchover = |args: &[&str]| {
        let mut all = vec!["switchover", &name, "--yes", "--nodes", &url];
        all.extend(args);
        Daemon::run(&all, &[])
    };
    let without = switchover(&[]);
    assert_eq!(without.code(), 2, "{}", without.stderr);
    assert!(without.stderr.contains("--token-file"), "{}", without.stderr);
    let done = switchover(&["--token-file", &operate]);
    assert_eq!(done.code(), 0, "{}{}", done.stdout, done.stderr);
    let asked_for = || {
        let entry = daemon.history(&name).first().cloned().expect("an entry");
        entry["reason"].as_str().expect("a text").to_owned()
    };
    assert!(asked_for().ends_with("was asked for by alice"), "{}", asked_for());

    // The same tokens at the Sentinel endpoint, and a new one without a restart.
    file(dir.path(), "operate", "alice t0ken-a\nbob t0ken-b\n");
    daemon.wait_until_healthy(&name, &group.addrs());
    group.wait_in_step();
    let cli = |login: &[&str], command: &[&str]| {
        let mut all = vec!["-p", &*sentinel];
        all.extend(login);
        all.extend(command);
        let ended = std::process::Command::new("redis-cli").args(all).output();
        String::from_utf8_lossy(&ended.expect("redis-cli is installed").stdout).into_owned()
    };
    let failover = ["SENTINEL", "FAILOVER", &*name];
    assert!(cli(&[], &failover).contains("NOPERM"));
    assert!(cli(&[], &["SENTINEL", "MASTERS"]).contains(&name));
    let bob = ["--user", "bob", "--pass", "t0ken-b", "--no-auth-warning"];
    wait_until("the new token is valid", PATIENCE, || {
        cli(&bob, &["ACL", "WHOAMI"]).starts_with("bob").then_some(())
    });
    assert!(cli(&bob, &failover).starts_with("OK"));
    wait_until("it is done", PATIENCE, || asked_for().ends_with("by bob").then_some(()));
    assert!(!daemon.log().contains("t0ken"), "{}", daemon.log());
    drop(daemon);

    // With read tokens, other clients cannot read, but health checks still work.
    let daemon = Daemon::start(&[&format!("-read_tokens_file={read}")]);
    assert_eq!(daemon.get("/master").status, 401);
    assert_eq!(daemon.get("/v1/live").status, 200);
    assert!(daemon.log().contains("until operate_tokens_file is set"), "{}", daemon.log());
    let url = format!("http://{}", daemon.http());
    let env = [("REDIS_FAILOVER_TOKEN_FILE", &*read), ("REDIS_FAILOVER_NODES", &url)];
    assert_eq!(Daemon::run(&["status"], &env).code(), 0);
    let forbidden = Daemon::run(&["pause", "--yes"], &env);
    assert!(forbidden.code() > 0, "{}", forbidden.stdout);
}

#[test]
fn a_node_that_lets_everybody_in_warns_at_the_start() {
    let open = Daemon::start(&["-addr=:0"]);
    open.wait_for_log("anyone who can reach :0 (addr) can replace masters", PATIENCE);
    let here = Daemon::start(&[]);
    assert!(!here.log().contains("anyone who can reach"), "{}", here.log());
}
