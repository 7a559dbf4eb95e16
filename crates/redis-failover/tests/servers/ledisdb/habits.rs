//! The habits of LedisDB that the program and the simulator's model are built for.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::common::ledisdb::{CopyInTransit, full_copies, order_copy, wait_until_connecting};
use crate::common::{Group, Options, PATIENCE, Server, ServerKind, now, wait_until};

const KIND: ServerKind = ServerKind::Ledisdb;

/// A client that reads raw bytes.
struct Client(TcpStream);

impl Client {
    fn of(server: &Server) -> Self {
        let stream = TcpStream::connect(server.addr()).expect("it listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket can wait");
        Self(stream)
    }

    fn send(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let mut request = format!("*{}\r\n", words.len());
        for word in &words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        self.0.write_all(request.as_bytes()).expect("it takes commands");
    }

    /// Sends a command whose words contain no spaces, and expects exactly these bytes.
    #[track_caller]
    fn expect(&mut self, line: &str, reply: &str) {
        self.send(line);
        let mut bytes = vec![0; reply.len()];
        self.0.read_exact(&mut bytes).expect("it answers");
        assert_eq!(String::from_utf8_lossy(&bytes), reply, "{line}");
        // No further bytes follow the reply.
        self.send("PING");
        let mut pong = [0; 7];
        self.0.read_exact(&mut pong).expect("it answers");
        assert_eq!(&pong, b"+PONG\r\n", "{line} is answered with more than {reply:?}");
    }
}

fn role(server: &Server) -> Vec<String> {
    server.cmd(&["ROLE"]).lines().map(str::to_owned).collect()
}

fn wait_for_state(server: &Server, state: &str) {
    wait_until(&format!("its ROLE says {state}"), PATIENCE, || {
        (role(server).get(3).map(String::as_str) == Some(state)).then_some(())
    });
}

/// Repeats the slaves' current `SLAVEOF` until their master no longer lists them, which happens
/// four times out of five.
pub(crate) fn make_forgotten(master: &Server, slaves: &[&Server]) {
    let listed = || master.info("replication").get("slaves").cloned().unwrap_or_default();
    wait_until("the master has forgotten its slaves", PATIENCE, || {
        for slave in slaves.iter().filter(|slave| listed().contains(&slave.addr())) {
            slave.replica_of(master);
        }
        let told_at = now();
        // It notices the end of the old connection within a second.
        while !listed().is_empty() {
            if told_at.elapsed() > Duration::from_millis(1500) {
                return None;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Some(())
    });
}

#[test]
fn a_master_forgets_a_slave_after_a_second_slaveof_until_it_is_reattached() {
    let group = Group::start(KIND, 1);
    let slave = &group.replicas[0];
    assert_eq!(role(&group.master).len(), 5);
    make_forgotten(&group.master, &[slave]);
    group.master.cmd(&["SET", "k", "v"]);
    wait_until("it replicates all the same", PATIENCE, || {
        (slave.cmd(&["GET", "k"]) == "v").then_some(())
    });
    slave.cmd(&["SLAVEOF", "NO", "ONE", "READONLY"]);
    // When the master notices that a connection has ended, it removes the slave that registered on
    // it.
    wait_until("the master is alone with us", PATIENCE, || {
        (group.master.info("server")["resp_client_num"] == "1").then_some(())
    });
    slave.replica_of(&group.master);
    wait_until("it is back", PATIENCE, || (role(&group.master).len() == 5).then_some(()));
    let since = now();
    while since.elapsed() < Duration::from_millis(1500) {
        assert_eq!(role(&group.master).len(), 5, "and stays");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn replication_does_not_check_for_a_common_history() {
    let mut group = Group::start(KIND, 1);
    group.master.kill9();
    let new = &group.replicas[0];
    new.promote_by_hand();
    new.cmd(&["SET", "d", "new"]);
    group.master.restart();
    // The server has the same number of writes, but different ones, and continues from that offset.
    group.master.cmd(&["SET", "d", "old"]);
    group.master.replica_of(new);
    new.cmd(&["SET", "later", "1"]);
    wait_until("it follows", PATIENCE, || {
        (group.master.cmd(&["GET", "later"]) == "1").then_some(())
    });
    assert_eq!(group.master.cmd(&["GET", "d"]), "old", "silently diverged");
    // A server that is ahead never syncs, and its state shows that only briefly.
    let ahead = Server::start(KIND, &Options::new());
    for _ in 0..20 {
        ahead.cmd(&["INCR", "n"]);
    }
    ahead.replica_of(new);
    let mut states = std::collections::BTreeSet::new();
    wait_until("its link flickers", PATIENCE, || {
        states.insert(role(&ahead)[3].clone());
        (states.len() == 2).then_some(())
    });
    new.cmd(&["SET", "later", "2"]);
    assert_eq!(ahead.cmd(&["GET", "later"]), "(nil)");
    // A full copy fixes that, and is repeated whenever the link is lost.
    order_copy(&ahead, new);
    wait_until("it has everything", PATIENCE, || {
        (ahead.cmd(&["GET", "later"]) == "2" && ahead.cmd(&["GET", "n"]) == "(nil)").then_some(())
    });
    assert_eq!(full_copies(&ahead), 1);
    assert_eq!(role(&ahead)[4], "0", "its log is empty, which ROLE takes for its position");
    let info = ahead.info("replication");
    assert_eq!(
        (&*info["last_log_id"], &*info["slave_repl_offset"]),
        ("0", &*info["commit_log_id"])
    );
    let position = info["commit_log_id"].parse::<u64>().expect("a number");
    ahead.promote_by_hand();
    let mut client = Client::of(&ahead);
    let next = position + 1;
    client.expect(&format!("SYNC {next}"), &format!("-invalid sync logid {next} > 0 + 1\r\n"));
    ahead.cmd(&["SET", "first", "1"]);
    client.send(&format!("SYNC {next}"));
    let mut first = [0; 1];
    client.0.read_exact(&mut first).expect("it answers");
    assert_eq!(&first, b"$");
}

#[test]
fn a_requested_full_copy_is_repeated_whenever_the_link_is_lost() {
    let mut group = Group::start(KIND, 1);
    order_copy(&group.replicas[0], &group.master);
    wait_until("it copies", PATIENCE, || (full_copies(&group.replicas[0]) == 1).then_some(()));
    group.master.kill9();
    group.master.restart();
    wait_until("it copies again", PATIENCE, || {
        (full_copies(&group.replicas[0]) == 2).then_some(())
    });
}

#[test]
fn a_promotion_that_waits_for_a_hung_master_happens_when_that_wakes() {
    let mut group = Group::start(KIND, 1);
    group.replicas[0].kill9();
    group.master.stop();
    // It connects to a master that accepts the connection and does not answer.
    group.replicas[0].restart();
    let slave = &group.replicas[0];
    wait_until_connecting(&group.master);
    assert_eq!(role(slave)[3], "connect");
    for blocked in [&["SLAVEOF", "NO", "ONE"][..], &["ROLE"], &["INFO", "replication"]] {
        assert!(slave.try_cmd(blocked).is_err(), "{blocked:?}");
    }
    assert_eq!(slave.cmd(&["PING"]), "PONG");
    group.master.cont();
    slave.wait_for_role("master");
    assert_eq!(slave.cmd(&["SET", "k", "v"]), "OK");
}

#[test]
fn a_slave_that_loads_a_full_copy_reports_offset_0() {
    let group = Group::start(KIND, 1);
    let slave = &group.replicas[0];
    let copy = CopyInTransit::order(slave, &group.master);
    assert_eq!(slave.offset(), 1, "it keeps its data until the copy arrives");
    let copy = copy.arrive(slave);
    assert_eq!(role(slave)[3], "sync");
    let info = slave.info("replication");
    for (name, value) in [
        ("master_link_status", "up"),
        ("last_log_id", "0"),
        ("commit_log_id", "0"),
        ("slave_repl_offset", "0"),
    ] {
        assert_eq!(info[name], value, "{name}");
    }
    copy.finish();
    wait_for_state(slave, "connected");
    assert_eq!(slave.cmd(&["GET", "rig:ready"]), "1");
}

/// The id of the last write in the snapshot that a master sends for a full copy.
fn copied_up_to(master: &Server, command: &str) -> u64 {
    let mut client = Client::of(master);
    client.send(command);
    let mut head = String::new();
    while !head.ends_with("\r\n") {
        let mut byte = [0; 1];
        client.0.read_exact(&mut byte).expect("it answers");
        head.push(char::from(byte[0]));
    }
    assert!(head.starts_with('$'), "{head}");
    let mut commit = [0; 8];
    client.0.read_exact(&mut commit).expect("it sends a copy");
    u64::from_be_bytes(commit)
}

#[test]
fn fullsync_sends_the_old_snapshot_unless_a_new_one_is_requested() {
    let mut group = Group::start(KIND, 1);
    let master = &group.master;
    assert_eq!(copied_up_to(master, "FULLSYNC"), 1);
    master.cmd(&["SET", "k", "v"]);
    assert_eq!(copied_up_to(master, "FULLSYNC"), 1);
    let replica = &group.replicas[0];
    wait_until("its slave has it", PATIENCE, || (replica.cmd(&["GET", "k"]) == "v").then_some(()));
    // The snapshot survives a restart, and even the loss of the server's own data.
    group.master.kill9();
    group.master.restart();
    group.replicas[0].promote_by_hand();
    for _ in 0..5 {
        group.replicas[0].cmd(&["INCR", "n"]);
    }
    let master = &group.master;
    order_copy(master, &group.replicas[0]);
    wait_until("it has a copy", PATIENCE, || (master.cmd(&["GET", "n"]) == "5").then_some(()));
    assert_eq!(copied_up_to(master, "FULLSYNC"), 1);
    assert_eq!(copied_up_to(master, "FULLSYNC NEW"), 7);
    assert_eq!(copied_up_to(master, "FULLSYNC"), 7);
}

#[test]
fn a_snapshot_older_than_the_log_is_copied_again_and_again() {
    let mut group = Group::start(KIND, 2);
    assert_eq!(copied_up_to(&group.replicas[0], "FULLSYNC"), 1);
    for _ in 0..5 {
        group.master.cmd(&["INCR", "n"]);
    }
    // Its log begins with the first write after its own copy.
    order_copy(&group.replicas[0], &group.master);
    group.master.cmd(&["INCR", "n"]);
    wait_until("it has all", PATIENCE, || (group.replicas[0].offset() == 7).then_some(()));
    group.master.kill9();
    let [new, other] = &group.replicas[..] else { panic!("there are two") };
    new.promote_by_hand();
    new.cmd(&["INCR", "n"]);
    order_copy(other, new);
    wait_until("it copies again and again", PATIENCE, || (full_copies(other) > 20).then_some(()));
    assert_eq!(other.cmd(&["GET", "n"]), "(nil)", "what it gets is old");
    copied_up_to(new, "FULLSYNC NEW");
    wait_until("it has everything", PATIENCE, || (other.cmd(&["GET", "n"]) == "7").then_some(()));
}

#[test]
fn slaveof_crashes_a_slave_that_is_loading_a_copy() {
    let mut group = Group::start(KIND, 1);
    let slave = &group.replicas[0];
    let copy = CopyInTransit::order(slave, &group.master).arrive(slave);
    assert!(slave.try_cmd(&["SLAVEOF", "NO", "ONE"]).is_err(), "it waits for the copy");
    copy.finish();
    group.replicas[0].process().wait(PATIENCE);
    assert!(group.replicas[0].log().contains("nil pointer dereference"));
}

#[test]
fn flushing_a_master_restarts_its_log() {
    let group = Group::start(KIND, 1);
    let process = || group.master.info("server")["process_id"].clone();
    let before = process();
    group.master.cmd(&["FLUSHALL"]);
    assert_eq!((group.master.offset(), process()), (0, before));
    group.master.cmd(&["SET", "k", "v"]);
    assert_eq!(group.master.offset(), 1);
    assert_eq!(group.replicas[0].cmd(&["GET", "rig:ready"]), "1", "its slaves are not told");
}

#[test]
fn high_ports_are_shown_by_info_alone() {
    let master = Server::start(KIND, &Options::new());
    let of = format!("{} {}", master.ip(), master.port());
    let slave = Server::start(KIND, &Options::new().high_port().set("replicaof", &of));
    assert!(slave.port() > 32_767);
    // The slave reports itself as connected before it has registered.
    wait_until("the master lists it", PATIENCE, || {
        (master.info("replication").get("slaves") == Some(&slave.addr())).then_some(())
    });
    Client::of(&master)
        .expect("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*1\r\n*3\r\n$0\r\n\r\n$1\r\n0\r\n$1\r\n0\r\n");
}
