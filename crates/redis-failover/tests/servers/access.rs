//! Servers that allow the program only some commands.

use std::net::TcpStream;

use crate::common;

use common::scenario::{guard_with, on_each_kind, wait_for_failover};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

/// Many Sentinel users gave its user the rights that Sentinel's documentation lists, including
/// `SLAVEOF`.
#[test]
fn the_rights_of_sentinels_documentation_are_enough_for_a_failover() {
    on_each_kind(|kind| {
        let rules = "on >secret allchannels +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info \
                     +client|setname +client|kill +script|kill";
        let mut group = Group::start_with(kind, 2, &Options::new().user("sentinel", rules));
        let env = [
            ("REDIS_FAILOVER_REDIS_USER", "sentinel"),
            ("REDIS_FAILOVER_REDIS_PASSWORD", "secret"),
        ];
        let daemon = guard_with(&group, &[], &env);
        let name = group.master.addr();
        group.wait_in_step();
        group.master.kill9();
        let failover = wait_for_failover(&daemon, &name);
        assert_eq!(failover["outcome"], "done", "{failover}");
        let steps = failover["steps"].as_array().expect("a list");
        assert!(steps.iter().all(|step| step["name"] != "failed"), "{failover}");
        group.master.restart();
        group.master.wait_for_role("slave");
    });
}

/// Without an early warning, the problem would only show when the master dies.
#[test]
fn adding_a_group_reports_what_would_make_its_first_failover_fail() {
    on_each_kind(|kind| {
        let renamed = Options::new()
            .set("rename-command", "REPLICAOF \"\"")
            .set("rename-command", "SLAVEOF \"\"");
        let allowed = "on >secret ~* &* +@all -replicaof -slaveof";
        let denied = Options::new().user("guard", allowed);
        for (options, env, why) in [
            (
                denied,
                &[
                    ("REDIS_FAILOVER_REDIS_USER", "guard"),
                    ("REDIS_FAILOVER_REDIS_PASSWORD", "secret"),
                ][..],
                "+replicaof",
            ),
            (renamed, &[][..], "REPLICAOF"),
        ] {
            let group = Group::start_with(kind, 1, &options);
            let daemon = Daemon::start_with(&Daemon::binary(), &["-check_interval=100"], env);
            let name = group.master.addr();
            let added = daemon.post(&format!("/master?masters={name}"), "");
            assert_eq!(added.status, 200, "{}", added.body);
            assert!(added.body.contains(why), "{kind:?}: {:?}", added.body);
            daemon.wait_for_log("the next failover would fail", PATIENCE);
            let health = daemon.get("/v1/health");
            assert_eq!(health.status, 200, "{}", health.body);
            assert!(health.json["problems"].to_string().contains(why), "{}", health.body);
            let again = daemon.post(&format!("/master?masters={name}"), "");
            assert_eq!(again.body, "", "it is known already");
            common::scenario::wait_until_guarded(&daemon, &name, &group.addrs());
            let plan = common::scenario::switch_over(&daemon, &name, r#"{"dry_run":true}"#);
            assert!(plan["warnings"].to_string().contains(why), "{plan}");
        }
    });
}

/// `ACL SETUSER` leaves `requirepass` as it was.
#[test]
fn a_masterauth_is_compared_with_all_passwords_of_the_default_user() {
    for (masterauth, is_refused) in [("new", false), ("wrong", true)] {
        let options = Options::new().user("guard", "on >secret ~* &* +@all");
        let mut group = Group::start_with(ServerKind::Redis, 1, &options);
        for server in group.servers_mut() {
            server.change_password("old");
            server.cmd(&["ACL", "SETUSER", "default", ">new"]);
            server.cmd(&["CONFIG", "SET", "masterauth", masterauth]);
        }
        let env =
            [("REDIS_FAILOVER_REDIS_USER", "guard"), ("REDIS_FAILOVER_REDIS_PASSWORD", "secret")];
        let daemon = Daemon::start_with(&Daemon::binary(), &[], &env);
        let added = daemon.post(&format!("/master?masters={}", group.master.addr()), "");
        assert_eq!(
            (added.status, added.body.contains("masterauth")),
            (200, is_refused),
            "{}",
            added.body
        );
    }
}

/// The probes go on over their old connection, and see nothing wrong.
#[test]
fn a_replica_that_accepts_no_new_connection_is_reported_until_it_does_again() {
    let group = Group::start_with(ServerKind::Redis, 1, &Options::new().set("maxclients", "20"));
    let daemon = guard_with(&group, &[], &[]);
    let (name, replica) = (group.master.addr(), group.replicas[0].addr());
    let crowd: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(&replica).expect("it listens")).collect();
    // A new instance makes the node examine the group again.
    let second = Server::start(ServerKind::Redis, &Options::new());
    second.replica_of(&group.master);
    let is_reported = |view: &serde_json::Value| {
        view["diagnosis"]["reason"].as_str().is_some_and(|why| why.contains("not on a new one"))
    };
    let shown = || daemon.group(&name).expect("it is guarded");
    wait_until("it is reported", PATIENCE * 3, || is_reported(&shown()).then_some(()));
    drop(crowd);
    wait_until("the report ends", PATIENCE * 3, || (!is_reported(&shown())).then_some(()));
}
