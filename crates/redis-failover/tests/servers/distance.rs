//! Servers on another continent: every answer takes longer than a command may by default.

use crate::common;

use std::time::Duration;

use common::scenario::{switch_over, wait_until_guarded};
use common::wire::Wire;
use common::{Daemon, Options, PATIENCE, Server, ServerKind, wait_until};
use serde_json::Value;

const ONE_WAY: Duration = Duration::from_millis(125);

/// A server that everybody but the test reaches through a slow wire.
struct Distant {
    server: Server,
    wire: Wire,
}

impl Distant {
    fn start() -> Self {
        let server = Server::start(ServerKind::Redis, &Options::new());
        let wire = Wire::taking(ONE_WAY, &server.addr());
        server.cmd(&["CONFIG", "SET", "replica-announce-port", &wire.port().to_string()]);
        Self { server, wire }
    }

    fn wait_for_link(&self, master: &Self) {
        let linked = Some((master.wire.addr(), true));
        wait_until("the link is up", PATIENCE, || {
            (self.server.master_link() == linked).then_some(())
        });
    }
}

/// A master, its replica, and a node that monitors them.
fn distant_group(flags: &[&str]) -> ([Distant; 2], Daemon) {
    let [master, replica] = [Distant::start(), Distant::start()];
    replica.server.cmd(&["REPLICAOF", "127.0.0.1", &master.wire.port().to_string()]);
    replica.wait_for_link(&master);
    let name = master.wire.addr();
    let daemon = Daemon::start(&[&[&*format!("-masters={name}")], flags].concat());
    wait_until_guarded(&daemon, &name, &[name.clone(), replica.wire.addr()]);
    ([master, replica], daemon)
}

fn distant_servers(daemon: &Daemon, name: &str) -> Vec<Value> {
    let answer = daemon.get(&format!("/v1/groups/{name}/doctor"));
    let findings = answer.json["findings"].as_array().expect("findings are a list");
    findings.iter().filter(|found| found["code"] == "distant_server").cloned().collect()
}

#[test]
fn the_doctor_advises_a_longer_command_timeout() {
    let ([master, _replica], daemon) = distant_group(&[]);
    wait_until("both servers are reported", PATIENCE, || {
        let found = distant_servers(&daemon, &master.wire.addr());
        let advises = |found: &Value| found["fix"].to_string().contains("set command_timeout_ms");
        (found.len() == 2 && found.iter().all(advises)).then_some(())
    });
}

#[test]
fn with_a_longer_command_timeout_switchovers_succeed() {
    let ([mut master, mut replica], daemon) = distant_group(&["-command_timeout_ms=1000"]);
    let name = master.wire.addr();
    wait_until("the doctor is content", PATIENCE, || {
        distant_servers(&daemon, &name).is_empty().then_some(())
    });
    for _ in 0..3 {
        let entry = switch_over(&daemon, &name, "");
        assert_eq!(entry["outcome"], "done", "{entry}");
        std::mem::swap(&mut master, &mut replica);
        assert_eq!(master.server.role(), "master");
        replica.wait_for_link(&master);
    }
}

#[test]
fn an_old_master_is_demoted_although_every_answer_takes_longer_than_the_check_interval() {
    let flags = ["-command_timeout_ms=1000", "-check_interval=100", "-cooldown=0"];
    let ([mut master, mut replica], daemon) = distant_group(&flags);
    for _ in 0..3 {
        master.server.stop();
        daemon.wait_for_master(&replica.wire.addr(), PATIENCE);
        master.server.cont();
        std::mem::swap(&mut master, &mut replica);
        replica.wait_for_link(&master);
    }
}
