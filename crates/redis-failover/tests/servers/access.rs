//! Servers that allow the program only some commands.

use crate::common;

use common::scenario::{guard_with, on_each_kind, wait_for_failover};
use common::{Daemon, Group, Options, PATIENCE};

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
