//! A service that is slow or never answers delays nothing else.

use crate::common;

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use common::child::Owned;
use common::http::Client;
use common::ports::Port;
use common::scenario::holds_for;
use common::slow::{Answers, Mute, SlowNames};
use common::store::{Agree, Store, on_each_external};
use common::together::start_guard;
use common::{Cluster, Daemon, Group, PATIENCE, ServerKind, Told, Writer, child, turn, wait_until};
use rustix::process::Signal;

/// Less than the name server takes, and far more than a failover does.
const GAP_MAX: Duration = Duration::from_secs(4);
const FAILURES: [Answers; 3] =
    [Answers::ServerFailure, Answers::AfterFiveSeconds, Answers::ServerFailure];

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

fn by_name(addr: impl AsRef<str>) -> String {
    addr.as_ref().replace("127.0.0.1", "here.example")
}

/// Runs the program with the name server of this node.
fn command_beside(node: &Daemon) -> std::process::Command {
    let mut command = child::command("nsenter");
    command.args(["--mount", "--target", &node.pid().to_string()]).arg(Daemon::binary());
    command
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
    let mut status = command_beside(node);
    status.args(["status", "--nodes", &by_name(node.http().to_string())]).stdout(Stdio::piped());
    let shown = status.output().expect("it runs");
    assert!(String::from_utf8_lossy(&shown.stdout).contains(&name), "{shown:?}");
    group.master.kill9();
    assert_eq!(cluster.wait_for_failover(&name)["outcome"], "done");
}

#[test]
fn a_front_spares_the_name_server_and_works_while_it_fails() {
    let Some(names) = SlowNames::start() else { return };
    names.answer(Answers::AtOnce);
    let (group, port, dir) =
        (Group::start(ServerKind::Redis, 1), Port::take(), common::temporary_dir());
    let name = by_name(group.master.addr());
    let (path, front) = (dir.path().join("failover.toml"), format!("127.0.0.1:{}", port.number()));
    let text = format!(
        "masters = ['{name}']\n[[front]]\nlisten = '{front}'\ngroup = '{name}'\nhold_max_ms = 3000\n"
    );
    std::fs::write(&path, text).expect("it is ours");
    let mut cluster =
        Cluster::plan(1).set(&format!("-config={}", path.display())).set("-max_down_time=30");
    cluster.set_names(&names);
    cluster.start_all();
    cluster.node(0).wait_for(&name, PATIENCE, |view| view["successor"].is_string());
    let mut client = redis::Client::open(format!("redis://{front}/")).expect("a URL");
    let mut new_client = || redis::cmd("PING").exec(&mut client);

    for answers in FAILURES.into_iter().flat_map(|failure| [Answers::AtOnce, failure]) {
        names.answer(answers);
        let start = common::now();
        holds_for(Duration::from_millis(1500), "new clients reach the master", || {
            (0..10).all(|_| new_client().is_ok())
        });
        let rate = f64::from(names.questions()) / (common::now() - start).as_secs_f64();
        assert!(rate < 80.0, "{rate} questions a second with {answers:?}");
    }

    names.answer(Answers::NoSuchName);
    wait_until("the last address is given up", PATIENCE, || new_client().err());
}

#[test]
fn the_front_command_finds_another_node_and_the_new_master_while_the_name_server_fails() {
    let Some(names) = SlowNames::start() else { return };
    names.answer(Answers::AtOnce);
    let (mut group, port) = (Group::start(ServerKind::Redis, 3), Port::take());
    let (name, listen) = (group.master.addr(), format!("127.0.0.1:{}", port.number()));
    let mut cluster = Cluster::plan(3);
    cluster.set_names(&names);
    let mut cluster = start_guard(cluster, &group, &["-cooldown=0"]);
    let nodes = [0, 1, 2].map(|node| by_name(cluster.node(node).http().to_string())).join(",");
    let mut front = command_beside(cluster.node(0));
    front.args(["front", "--group", &name, "--nodes", &nodes, "--listen", &listen]);
    let _front = Owned::start(front).expect("the program can be started");
    let mut client = redis::Client::open(format!("redis://{listen}/")).expect("a URL");
    let mut write = || redis::cmd("INCR").arg("a").exec(&mut client).ok();
    wait_until("the front serves", PATIENCE, &mut write);

    names.answer(Answers::ServerFailure);
    // The front follows the first node that answers, and stays with it.
    for node in [0, 1, 0] {
        cluster.kill9(node);
        let mut servers = group.replicas.iter_mut().chain([&mut group.master]);
        let masters = cluster.masters(2);
        servers.find(|server| masters == [server.addr()]).expect("it is ours").kill9();
        wait_until("writes reach the new master", PATIENCE, &mut write);
        cluster.start(node);
        cluster.node(2).wait_for(&name, PATIENCE, |view| {
            view["status"] == "active" && view["master"] != masters[0]
        });
    }
}

#[test]
fn a_store_is_reached_again_while_the_name_server_fails() {
    on_each_external(|agree| {
        let Some(names) = SlowNames::start() else { return };
        names.answer(Answers::AtOnce);
        let mut store = Store::start(agree, 1);
        let mut cluster = Cluster::plan(1).through(agree, &by_name(store.addrs()));
        cluster.set_names(&names);
        cluster.start_all();
        let commit = |port: u16| {
            let path = format!("/master?masters=127.0.0.1:{port}");
            wait_until("a group is added", PATIENCE, || {
                (cluster.node(0).post(&path, "").status == 200).then_some(())
            });
        };
        let unused = [(); 4].map(|()| Port::take());
        commit(unused[0].number());
        for (answers, port) in FAILURES.into_iter().zip(&unused[1..]) {
            names.answer(answers);
            store.kill9(0);
            store.restart(0);
            commit(port.number());
        }
    });
}

#[test]
fn a_hundred_names_that_are_gone_do_not_flood_the_name_server() {
    let Some(names) = SlowNames::start() else { return };
    names.answer(Answers::NoSuchName);
    let masters: Vec<_> = (0..100).map(|number| format!("master-{number}.example:6379")).collect();
    let mut cluster = Cluster::plan(1).set(&format!("-masters={}", masters.join(",")));
    cluster.set_names(&names);
    cluster.start_all();
    cluster
        .node(0)
        .wait_for(&masters[99], PATIENCE, |view| view["instances"][0]["how"] == "unresolved");
    wait_until("the lookups slow down", PATIENCE, || {
        let before = names.questions();
        std::thread::sleep(Duration::from_secs(2));
        (1..700).contains(&(names.questions() - before)).then_some(())
    });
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
