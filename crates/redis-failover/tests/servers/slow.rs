//! A service that is slow or never answers delays nothing else.

use crate::common;

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use common::child::Owned;
use common::http::Client;
use common::ports::Port;
use common::slow::{Mute, SlowNames};
use common::store::{Agree, Store};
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

/// Every lookup takes that long while the first of two name servers is down.
#[test]
fn servers_and_etcd_are_reached_by_names_that_take_five_seconds() {
    let Some(names) = SlowNames::start().filter(|_| Agree::Etcd.is_there()) else { return };
    let (mut group, port, dir) =
        (Group::start(ServerKind::Redis, 1), Port::take(), common::temporary_dir());
    let by_name = |addr: String| addr.replace("127.0.0.1", "here.example");
    let (name, front) = (by_name(group.master.addr()), format!("127.0.0.1:{}", port.number()));
    let path = dir.path().join("failover.toml");
    let text = format!(
        "masters = ['{name}']\n[[front]]\nlisten = '{front}'\ngroup = '{name}'\nhold_max_ms = 30000\n"
    );
    std::fs::write(&path, text).expect("it is ours");
    let mut cluster = Cluster::plan(1)
        .through(Agree::Etcd, &by_name(Store::shared(Agree::Etcd).addrs()))
        .set(&format!("-config={}", path.display()));
    cluster.set_names(&names);
    cluster.start_all();
    cluster.node(0).wait_for(&name, PATIENCE * 2, |view| view["successor"].is_string());
    let mut client = redis::Client::open(format!("redis://{front}/")).expect("a URL");
    redis::cmd("PING").exec(&mut client).expect("the front reaches the master");
    let node = cluster.node(0);
    let mut status = child::command("nsenter");
    status.args(["--mount", "--target", &node.pid().to_string()]).arg(Daemon::binary());
    status.args(["status", "--nodes", &by_name(node.http().to_string())]).stdout(Stdio::piped());
    let shown = status.output().expect("it runs");
    assert!(String::from_utf8_lossy(&shown.stdout).contains(&name), "{shown:?}");
    group.master.kill9();
    assert_eq!(cluster.wait_for_failover(&name)["outcome"], "done");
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

/// A pipe that is not read stands in for a disk that hangs.
#[test]
fn a_blocked_log_of_raft_does_not_delay_a_failover() {
    let (mut group, dir) = (Group::start(ServerKind::Redis, 2), common::temporary_dir());
    let path = dir.path().join("raft.log");
    assert!(child::command("mkfifo").arg(&path).status().is_ok_and(|status| status.success()));
    let mut pipe = std::fs::File::options().read(true).write(true).open(path).expect("it is ours");
    rustix::io::ioctl_fionbio(&pipe, true).expect("a pipe need not block");
    while pipe.write(&[0; 4096]).is_ok() {}
    let flag = format!("-raft_log_dir={}", dir.path().display());
    let cluster = start_guard(Cluster::plan(3), &group, &[&flag]);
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
