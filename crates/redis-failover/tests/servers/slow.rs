//! A service that is slow or never answers delays nothing else.

use crate::common;

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use common::child::Owned;
use common::http::Client;
use common::ports::Port;
use common::slow::{Mute, SlowNames};
use common::together::start_guard;
use common::{Cluster, Daemon, Group, PATIENCE, ServerKind, Told, Writer, child, turn, wait_until};
use rustix::process::Signal;

/// Less than the name server takes, and far more than a failover does.
const GAP_MAX: Duration = Duration::from_secs(4);

/// Kills the group's master, and waits until the three nodes have replaced it despite their other
/// work.
#[track_caller]
fn is_replaced_at_once(group: &mut Group, cluster: &Cluster) {
    let name = group.master.addr();
    let writer = Writer::start(group);
    let told = Told::start(cluster.node(cluster.leader()).http());
    let killed_at = group.master.kill9();
    let gap = writer.wait_for_gap(killed_at, &name, PATIENCE);
    assert!(gap.length < GAP_MAX, "{gap:?}");
    let told_at = told.wait_for(&gap.addr, killed_at, PATIENCE);
    assert!(told_at - killed_at < GAP_MAX, "told after {:?}", told_at - killed_at);
}

#[test]
fn a_name_server_that_takes_five_seconds_does_not_delay_a_failover() {
    const NAMES: usize = 100;
    let Some(names) = SlowNames::start() else { return };
    let mut group = Group::start(ServerKind::Redis, 2);
    let mut cluster = Cluster::plan(3);
    cluster.set_names(&names);
    let mut masters = vec![group.master.addr()];
    masters.extend((0..NAMES).map(|number| format!("master-{number}.redis.example:6379")));
    let cluster = start_guard_of(cluster, &group, &masters);
    let unresolved = || {
        let view = cluster.node(0).group(&masters[1])?;
        (view["instances"][0]["how"] == "unresolved").then_some(())
    };
    wait_until("a name is not resolved", PATIENCE, unresolved);
    is_replaced_at_once(&mut group, &cluster);
}

#[test]
fn five_hundred_silent_instances_do_not_delay_a_failover() {
    turn::alone();
    let mute = Mute::start(500);
    let mut group = Group::start(ServerKind::Redis, 2);
    let mut masters = vec![group.master.addr()];
    masters.extend_from_slice(mute.addrs());
    let cluster = start_guard_of(Cluster::plan(3), &group, &masters);
    is_replaced_at_once(&mut group, &cluster);
}

#[test]
fn a_silent_peer_does_not_delay_a_failover() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let mut cluster = start_guard(Cluster::plan(3), &group, &[]);
    let follower = cluster.follower();
    cluster.freeze(follower);
    is_replaced_at_once(&mut group, &cluster);
}

/// This happens with a stopped terminal, or a log collector that hangs.
#[test]
fn a_blocked_log_delays_neither_a_failover_nor_the_exit() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    group.wait_in_step();
    let (_nobody, mut log) = std::io::pipe().expect("a pipe");
    let room = rustix::pipe::fcntl_getpipe_size(&log).expect("it has a size");
    log.write_all(&vec![b'\n'; room]).expect("it fits");
    let port = Port::take();
    let http = format!("127.0.0.1:{}", port.number());
    let mut command = child::command(Daemon::binary());
    command.args([&format!("-addr={http}"), &format!("-masters={name}"), "-check_interval=100"]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    let mut program = Owned::start(command).expect("the program can be started");
    wait_until("the group is healthy", PATIENCE, || {
        let mut client = Client::new(http.parse().expect("an address"));
        let seen = client.request("GET", &format!("/v1/groups/{name}"), "").ok()?;
        (seen.json["group"]["diagnosis"]["name"] == "Healthy").then_some(())
    });

    let writer = Writer::start(&group);
    let killed_at = group.master.kill9();
    let gap = writer.wait_for_gap(killed_at, &name, PATIENCE);
    assert!(gap.length < GAP_MAX, "{gap:?}");
    program.signal(Signal::TERM);
    assert!(program.wait(PATIENCE).success(), "it does not wait for its last words either");
}

/// Three nodes that see every server of the group, and were given these masters too.
#[track_caller]
fn start_guard_of(mut cluster: Cluster, group: &Group, masters: &[String]) -> Cluster {
    cluster.set_for_all(&format!("-masters={}", masters.join(",")));
    cluster.start_all();
    cluster.wait_until_guarded(&group.master.addr(), &group.addrs());
    cluster.leader_of_all();
    group.wait_in_step();
    cluster
}
