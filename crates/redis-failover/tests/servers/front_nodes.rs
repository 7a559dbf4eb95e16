//! How fronts depend on nodes: the `front` command on nodes on other hosts, and a front inside a node on the leader.

use crate::common;

use std::process::Stdio;
use std::time::Duration;

use common::child::Owned;
use common::daemon::Launch;
use common::netns::{Host, Network};
use common::ports::Port;
use common::together::guard;
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

const HTTP_PORT: u16 = 11_000;
/// Less than it takes to miss the keepalives in a stream of events.
const NOTICE_WITHIN: Duration = Duration::from_secs(14);

/// Whether a connection from one host to the node on another is open.
fn is_connected(from: &Host, to: &Host) -> bool {
    let mut list = from.command("ss");
    list.args(["-Htn", "state", "established", "dst", &format!("{}:{HTTP_PORT}", to.ip())])
        .stdout(Stdio::piped());
    !list.output().expect("ss is installed").stdout.is_empty()
}

#[test]
fn it_changes_to_another_node_of_the_same_name_when_a_host_is_gone() {
    let Some(network) = Network::start(3) else { return };
    let (here, hosts) = (network.host(0), [network.host(1), network.host(2)]);
    let master = Server::start(ServerKind::Redis, &Options::new().on(here));
    let _nodes = hosts.map(|host| {
        let args =
            [&*format!("-masters={}", master.addr()), &format!("-addr={}:{HTTP_PORT}", host.ip())];
        Daemon::try_start(&Launch { host: Some(host), ..Launch::of(&args) }).expect("it starts")
    });
    here.give_name("nodes", &[&hosts[0].ip(), &hosts[1].ip()]);
    let mut front = here.command(Daemon::binary());
    front.args([
        "front",
        "--group",
        &master.addr(),
        "--nodes",
        &format!("http://nodes:{HTTP_PORT}"),
    ]);
    let _front = Owned::start(front).expect("the program can be started");
    wait_until("it listens", PATIENCE, || hosts.into_iter().find(|host| is_connected(here, host)));
    for gone in [0, 1, 0] {
        network.cut(here, hosts[gone]);
        wait_until("it listens only to the other node", NOTICE_WITHIN, || {
            (!is_connected(here, hosts[gone]) && is_connected(here, hosts[1 - gone])).then_some(())
        });
        network.heal(here, hosts[gone]);
    }
}

/// The master that it stored may have been replaced while it was down. Without a leader it uses that one in the end.
#[test]
fn the_front_of_a_restarted_node_waits_for_the_leader_first() {
    const WAIT: Duration = Duration::from_secs(2);
    let (group, port) = (Group::start(ServerKind::Redis, 1), Port::take());
    let (file, front) =
        (group.master.dir().join("failover.toml"), format!("127.0.0.1:{}", port.number()));
    let text = format!("[[front]]\nlisten = '{front}'\ngroup = '{}'", group.master.addr());
    std::fs::write(&file, text).expect("the directory is ours");
    let mut cluster = guard(&group, &[]);
    cluster.kill9_all();
    cluster.set_for(0, &format!("-config={}", file.display()));
    let started_at = common::now();
    cluster.start(0);
    let client = redis::Client::open(format!("redis://{front}/")).expect("a URL");
    wait_until("a write succeeds", PATIENCE, || {
        redis::cmd("SET").arg("key").arg(1).exec(&mut client.get_connection().ok()?).ok()
    });
    assert!(started_at.elapsed() >= WAIT);
}
