//! Compares the stand-in with recordings of the stock server.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::common::ledisdb::{full_copies, serve_if_told};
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

    /// Whether the server closed it.
    fn is_closed(&mut self) -> bool {
        matches!(self.0.read(&mut [0; 1]), Ok(0) | Err(_))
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

/// One entry of the recording, with the ports of these servers.
fn listed(port: u16, acknowledged: u64) -> String {
    format!("*3\r\n$9\r\n127.0.0.1\r\n$5\r\n{port}\r\n$1\r\n{acknowledged}\r\n")
}

#[test]
fn replies_match_ledisdb_or_this_process_is_the_stand_in() {
    serve_if_told();
    let server = Server::start(KIND, &Options::new());
    let mut client = Client::of(&server);
    for (line, reply) in [
        ("PING", "+PONG\r\n"),
        ("PING hello", "+PONG\r\n"),
        ("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n"),
        ("INFO all", "$7\r\n# all\r\n\r\n"),
        ("INFO nosuch", "$10\r\n# nosuch\r\n\r\n"),
        ("INFO a b", "-invalid command param\r\n"),
        ("SLAVEOF h", "-invalid command param\r\n"),
        ("SLAVEOF h abc", "-strconv.ParseInt: parsing \"abc\": invalid syntax\r\n"),
        ("SLAVEOF h 40000", "-strconv.ParseInt: parsing \"40000\": value out of range\r\n"),
        ("SLAVEOF NO ONE", "+OK\r\n"),
        ("SLAVEOF NO ONE READONLY", "+OK\r\n"),
        ("SET k v", "-write not support in readonly mode\r\n"),
        ("SLAVEOF NO ONE", "+OK\r\n"),
        ("SET k v", "+OK\r\n"),
        ("SET k v EX 10", "-invalid command param\r\n"),
        ("GET nokey", "$-1\r\n"),
        ("GET k", "$1\r\nv\r\n"),
        ("SELECT 16", "-invalid db index 16, must in [0, 15]\r\n"),
        ("CONFIG GET databases", "*2\r\n$9\r\ndatabases\r\n$2\r\n16\r\n"),
        ("CONFIG GET repl-ping-*-period", "*0\r\n"),
        ("CONFIG SET a b", "-invalid command param\r\n"),
        ("CONFIG REWRITE", "-Running without a config file\r\n"),
        ("AUTH foo", "-authentication failure\r\n"),
        ("AUTH user pw", "-invalid command param\r\n"),
        ("SYNC 9999", "-invalid sync logid 9999 > 1 + 1\r\n"),
        ("REPLCONF capa eof", "-syntax error\r\n"),
    ] {
        client.expect(line, reply);
    }
    for unknown in [
        "REPLICAOF NO ONE",
        "CLIENT LIST",
        "HELLO 3",
        "COMMAND",
        "PUBLISH a b",
        "SUBSCRIBE a",
        "PSUBSCRIBE a",
        "MULTI",
        "EXEC",
        "WAIT 1 1",
        "DEBUG SLEEP 1",
        "PSYNC ? -1",
        "SENTINEL masters",
    ] {
        client.expect(unknown, "-command not found\r\n");
    }
    client.0.write_all(b"PING\r\n").expect("it takes bytes");
    assert!(client.is_closed(), "inline commands close the connection");
    let info = server.cmd(&["INFO", "server"]);
    let expected = format!(
        "# Server\r\nos:linux\r\nprocess_id:{}\r\naddr:{}\r\nhttp_addr:\r\nreadonly:false\r\n",
        server.pid(),
        server.addr()
    );
    assert!(info.starts_with(&expected) && info.ends_with("ledisdb_version:0.5\r\n"), "{info}");
}

#[test]
fn a_group_replies_as_in_the_recording() {
    let mut group = Group::start(KIND, 2);
    let (master, slaves) = (group.master.port(), [0, 1].map(|n| group.replicas[n].port()));
    let mut sorted = slaves;
    sorted.sort_unstable();
    let acknowledged = format!(
        "*3\r\n$6\r\nmaster\r\n:1\r\n*2\r\n{}{}",
        listed(sorted[0], 1),
        listed(sorted[1], 1)
    );
    wait_until("both acknowledged", PATIENCE, || {
        (role(&group.master).iter().filter(|word| *word == "1").count() == 3).then_some(())
    });
    let mut client = Client::of(&group.master);
    client.expect("ROLE", &acknowledged);
    // The recording has ports of four digits.
    client.expect(
        "INFO REPLICATION",
        &format!(
            "$187\r\n# Replication\r\nrole:master\r\npub_log_num:0\r\npub_log_ack_per_time:0\r\nslaveof:\r\n\
             slaves:127.0.0.1:{},127.0.0.1:{}\r\nlast_log_id:1\r\nfirst_log_id:1\r\ncommit_log_id:1\r\n\
             master_last_log_id:0\r\n\r\n",
            sorted[0], sorted[1]
        ),
    );
    let mut client = Client::of(&group.replicas[0]);
    client.expect(
        "ROLE",
        &format!("*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:{master}\r\n$9\r\nconnected\r\n:1\r\n"),
    );
    client.expect(
        "INFO REPLICATION",
        &format!(
            "$225\r\n# Replication\r\nrole:slave\r\npub_log_num:0\r\npub_log_ack_per_time:0\r\n\
             slaveof:127.0.0.1:{master}\r\nlast_log_id:1\r\nfirst_log_id:1\r\ncommit_log_id:1\r\nmaster_last_log_id:1\r\n\
             master_link_status:up\r\nslave_priority:100\r\nslave_repl_offset:1\r\n\r\n"
        ),
    );
    client.expect("SET k v", "-write not support in readonly mode\r\n");
    group.master.kill9();
    wait_for_state(&group.replicas[0], "connect");
    client.expect(
        "ROLE",
        &format!("*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:{master}\r\n$7\r\nconnect\r\n:1\r\n"),
    );
    client.expect("SLAVEOF NO ONE", "+OK\r\n");
    client.expect("ROLE", "*3\r\n$6\r\nmaster\r\n:1\r\n*0\r\n");
    client.expect("SET k v", "+OK\r\n");
    // The roles come from the flags again, and the data is kept.
    group.replicas[0].kill9();
    group.replicas[0].restart();
    assert_eq!(group.replicas[0].role(), "slave");
    assert_eq!(
        (group.replicas[0].offset(), group.replicas[0].cmd(&["GET", "k"])),
        (2, "v".to_owned())
    );
}

#[test]
fn a_password_is_required_before_any_known_command() {
    let server = Server::start(KIND, &Options::new().requirepass("pw"));
    let mut client = Client::of(&server);
    for (line, reply) in [
        ("INFO", "-not authenticated\r\n"),
        ("REPLICAOF NO ONE", "-command not found\r\n"),
        ("AUTH bad", "-authentication failure\r\n"),
    ] {
        client.send(line);
        let mut bytes = vec![0; reply.len()];
        client.0.read_exact(&mut bytes).expect("it answers");
        assert_eq!(String::from_utf8_lossy(&bytes), reply, "{line}");
    }
    client.expect("AUTH pw", "+OK\r\n");
    client.expect("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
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
    ahead.cmd(&["SLAVEOF", &new.ip(), &new.port().to_string(), "RESTART"]);
    wait_until("it has everything", PATIENCE, || {
        (ahead.cmd(&["GET", "later"]) == "2" && ahead.cmd(&["GET", "n"]) == "(nil)").then_some(())
    });
    assert_eq!(full_copies(new), 1);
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
    let (ip, port) = (group.master.ip(), group.master.port().to_string());
    group.replicas[0].cmd(&["SLAVEOF", &ip, &port, "RESTART"]);
    wait_until("it copies", PATIENCE, || (full_copies(&group.master) == 1).then_some(()));
    group.master.kill9();
    group.master.restart();
    wait_until("it copies again", PATIENCE, || (full_copies(&group.master) == 2).then_some(()));
}

#[test]
fn a_promotion_that_waits_for_a_hung_master_happens_when_that_wakes() {
    let mut group = Group::start(KIND, 1);
    group.replicas[0].kill9();
    group.master.stop();
    // It connects to a master that accepts the connection and does not answer.
    let restarted = std::thread::scope(|scope| {
        let replica = &mut group.replicas[0];
        scope.spawn(|| replica.restart()).join()
    });
    restarted.expect("INFO server is answered");
    let slave = &group.replicas[0];
    wait_until("it waits for its master", PATIENCE, || {
        slave.try_cmd(&["ROLE"]).is_err().then_some(())
    });
    assert_eq!(slave.cmd(&["PING"]), "PONG");
    for blocked in [&["SLAVEOF", "NO", "ONE"][..], &["ROLE"], &["INFO", "replication"]] {
        assert!(slave.try_cmd(blocked).is_err(), "{blocked:?}");
    }
    group.master.cont();
    slave.wait_for_role("master");
    assert_eq!(slave.cmd(&["SET", "k", "v"]), "OK");
}

#[test]
fn a_slave_that_loads_a_full_copy_reports_offset_0() {
    let options = Options::new().set("-load_ms", "5000");
    let group = Group::start_each(KIND, &Options::new(), &[options]);
    let slave = &group.replicas[0];
    slave.cmd(&["SLAVEOF", &group.master.ip(), &group.master.port().to_string(), "RESTART"]);
    // The slave reports `sync` while the copy is still in transit, and keeps its data until the
    // copy arrives.
    wait_until("it reads the copy", PATIENCE, || (slave.offset() == 0).then_some(()));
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
    let (ip, port) = (group.replicas[0].ip(), group.replicas[0].port().to_string());
    group.master.kill9();
    group.master.restart();
    group.replicas[0].promote_by_hand();
    for _ in 0..5 {
        group.replicas[0].cmd(&["INCR", "n"]);
    }
    let master = &group.master;
    master.cmd(&["SLAVEOF", &ip, &port, "RESTART"]);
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
    let (ip, port) = (group.master.ip(), group.master.port().to_string());
    group.replicas[0].cmd(&["SLAVEOF", &ip, &port, "RESTART"]);
    group.master.cmd(&["INCR", "n"]);
    wait_until("it has all", PATIENCE, || (group.replicas[0].offset() == 7).then_some(()));
    group.master.kill9();
    let [new, other] = &group.replicas[..] else { panic!("there are two") };
    new.promote_by_hand();
    new.cmd(&["INCR", "n"]);
    let (ip, port) = (new.ip(), new.port().to_string());
    other.cmd(&["SLAVEOF", &ip, &port, "RESTART"]);
    wait_until("it copies again and again", PATIENCE, || (full_copies(new) > 20).then_some(()));
    assert_eq!(other.cmd(&["GET", "n"]), "(nil)", "what it gets is old");
    copied_up_to(new, "FULLSYNC NEW");
    wait_until("it has everything", PATIENCE, || (other.cmd(&["GET", "n"]) == "7").then_some(()));
}

#[test]
fn slaveof_crashes_a_slave_that_is_loading_a_copy() {
    let (sends, loads) = ("-full_copy_ms", "-load_ms");
    for is_sent in [true, false] {
        let survives = is_sent;
        let takes = |name: &str, is_it: bool| {
            if is_it { Options::new().set(name, "2000") } else { Options::new() }
        };
        let group = Group::start_each(KIND, &takes(sends, is_sent), &[takes(loads, !is_sent)]);
        let slave = &group.replicas[0];
        slave.cmd(&["SLAVEOF", &group.master.ip(), &group.master.port().to_string(), "RESTART"]);
        wait_for_state(slave, "sync");
        // It keeps its data until the whole copy has arrived.
        wait_until("it has begun", PATIENCE, || {
            (slave.offset() == i64::from(is_sent)).then_some(())
        });
        let told = slave.try_cmd(&["SLAVEOF", "NO", "ONE"]);
        assert_eq!(told.is_ok(), survives);
        wait_until("it has ended, or goes on", PATIENCE, || {
            (slave.try_cmd(&["PING"]).is_ok() == survives).then_some(())
        });
    }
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
    assert!(group.replicas[0].try_cmd(&["FLUSHALL"]).is_err());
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
