//! The delays after recent failovers, and how they are reported.

use crate::common;

use common::scenario::{failovers, guard, holds, on_each_kind, wait_for_failover};
use common::{Daemon, Group, PATIENCE};

#[test]
fn flapping_delays_a_failover_after_a_crash_and_the_cooldown_after_a_hang() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 2);
        let name = group.master.addr();
        let daemon = guard(&group, &["-max_down_time=3", "-cooldown=600"]);
        for count in 1..=4_u64 {
            let view = daemon.group(&name).expect("it is guarded");
            let master = view["master"].as_str().expect("an address").to_owned();
            group.server_mut(&master).kill9();
            daemon.wait_for(&name, PATIENCE, |view| view["epoch"] == count);
            let entry = wait_for_failover(&daemon, &name);
            assert_eq!(entry["outcome"], "done", "{entry:#}");
            let gap = entry["write_gap_ms"].as_f64().expect("it is known");
            assert_eq!(gap >= 3000.0, count == 4, "failover {count} took {gap} ms");
            group.server_mut(&master).restart();
            daemon.wait_for(&name, PATIENCE, |view| {
                let seen = common::daemon::instance(view, &master);
                seen.is_some_and(|seen| seen["role"] == "replica" && seen["link"] == "up")
            });
        }
        let view = daemon.wait_for(&name, PATIENCE, |view| view["diagnosis"]["name"] == "Flapping");
        let why = view["diagnosis"]["not_acting_because"].as_str().expect("a sentence");
        assert!(why.contains("3 failovers within 60 s"), "{why}");
        let url = format!("http://{}", daemon.http());
        let shown = ["status", "doctor"]
            .map(|command| Daemon::run(&[command, "--nodes", &url], &[]).stdout);
        for text in shown.into_iter().chain([daemon.get("/v1/health").body]) {
            assert_eq!(text.matches("3 failovers within").count(), 1, "{text}");
        }

        // The master hangs a few minutes before the next failover is allowed.
        let master = view["master"].as_str().expect("an address").to_owned();
        group.server_mut(&master).stop();
        daemon.wait_for(&name, PATIENCE, |view| {
            let why = view["diagnosis"]["not_acting_because"].as_str().unwrap_or_default();
            view["diagnosis"]["name"] == "MasterHung" && why.contains("cooldown")
        });
        holds("it is not replaced", || failovers(&daemon, &name).len() == 4);
        group.server_mut(&master).cont();
    });
}
