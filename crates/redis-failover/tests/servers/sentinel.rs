//! Clients, tools and playbooks of Redis Sentinel. The same dialogue runs against a real Sentinel
//! and a node, and a real client's master is killed.

mod changes;
mod connections;
mod handover;
mod talk;
mod trio;

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::common;
use common::child::{self, Owned};
use common::ports::Port;
use common::scenario::holds_for;
use common::{
    Agree, Cluster, Daemon, Group, Options, PATIENCE, ServerKind, temporary_dir, wait_until,
};
use talk::{Said, Talk};

/// How long a client may take to write again after `kill -9` of the master. It has to notice the
/// failure, ask for the master and connect.
const CLIENT_GAP_MAX: Duration = Duration::from_secs(5);

/// The number of concurrent clients that flood the node.
const FLOOD_CLIENTS: usize = 20;
/// A failover takes 10 ms when nothing else runs, and here the clients need the processors, too.
const FLOOD_GAP_MAX_MS: f64 = 1000.0;

/// Longer than a removed group waits to be added again.
const AFTER_REMOVAL: Duration = Duration::from_secs(7);

/// The requests that both get after they have probed the servers. Only numbers, ids and versions
/// may differ in the answers.
const SAME: &[&str] = &[
    "PING",
    "PING hello",
    "HELLO",
    "HELLO 9",
    "HELLO x",
    "HELLO 2 FOO",
    "AUTH x",
    "AUTH somebody x",
    "AUTH a b c",
    "FOO a 'b c'",
    "SELECT 0",
    "ROLE",
    "INFO nothing",
    "CLIENT ID",
    "CLIENT GETNAME",
    "CLIENT SETNAME me",
    "CLIENT SETNAME 'a b'",
    "CLIENT GETNAME",
    "CLIENT KILL ID 99999",
    "CLIENT KILL 1.1.1.1:1",
    "CLIENT KILL TYPE foo",
    "CLIENT KILL TYPE master",
    "CLIENT KILL ID 0",
    "CLIENT KILL ADDR 1.1.1.1:1 SKIPME no",
    "CLIENT KILL LADDR 1.1.1.1:1",
    "CLIENT KILL USER somebody",
    "CLIENT KILL ID 1 SKIPME",
    "CLIENT KILL SKIPME perhaps",
    "CLIENT LIST TYPE master",
    "CLIENT LIST TYPE foo",
    "CLIENT LIST ID 99999",
    "CLIENT LIST ID x",
    "CLIENT LIST foo",
    "CLIENT REPLY ON",
    "COMMAND COUNT",
    "COMMAND INFO foo",
    "ACL GETUSER somebody",
    "CLIENT MAINT_NOTIFICATIONS on",
    "CLIENT TRACKING ON OPTIN",
    "CLIENT",
    "COMMAND FOO",
    "ACL WHOAMI",
    "ACL USERS",
    "PUBLISH a b",
    "PUBLISH __sentinel__:hello b",
    "SENTINEL",
    "SENTINEL FOO",
    "SENTINEL MASTERS",
    "SENTINEL MASTERS x",
    "SENTINEL MASTER cache",
    "SENTINEL MASTER x",
    "SENTINEL REPLICAS cache",
    "SENTINEL SLAVES cache",
    "SENTINEL SLAVES x",
    "SENTINEL SENTINELS cache",
    "SENTINEL GET-MASTER-ADDR-BY-NAME cache",
    "SENTINEL get-master-addr-by-name x",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 0 *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *",
    "SENTINEL CKQUORUM cache",
    "SENTINEL CKQUORUM x",
    "SENTINEL MYID",
    "SENTINEL INFO-CACHE x",
    "SENTINEL FAILOVER x",
    "SENTINEL SENTINELS x",
    "SENTINEL RESET x",
    "SENTINEL MONITOR a b c d",
    "SENTINEL MONITOR a 127.0.0.1 x 1",
    "SENTINEL MONITOR a 127.0.0.1 999999 1",
    "SENTINEL MONITOR a 127.0.0.1 1 0",
    "SENTINEL MONITOR a no.such.host.invalid 1 1",
    "SENTINEL MONITOR cache 127.0.0.1 1 1",
    "SENTINEL REMOVE x",
    "SENTINEL SET cache quorum",
    "SENTINEL SET cache foo 1",
    "SENTINEL SET cache quorum x",
    "SENTINEL SET cache quorum 0",
    "SENTINEL SET cache quorum 1 parallel-syncs",
    "SENTINEL SET cache quorum 1",
    "SENTINEL SET x quorum 1",
    "SENTINEL FLUSHCONFIG",
    "SENTINEL PENDING-SCRIPTS",
    "SENTINEL DEBUG",
    "SENTINEL DEBUG x 1",
    "SENTINEL DEBUG ping-period x",
    "SENTINEL CONFIG GET foo",
    "SENTINEL CONFIG GET announce-ip",
    "SENTINEL CONFIG SET foo bar",
    "SENTINEL SIMULATE-FAILURE help",
    "SENTINEL SIMULATE-FAILURE foo",
    "SUBSCRIBE a b",
    "PSUBSCRIBE *",
    "PING",
    "PING x",
    "SENTINEL MYID",
    "UNSUBSCRIBE a",
    "UNSUBSCRIBE",
    "PUNSUBSCRIBE",
    "SUBSCRIBE",
];

/// The commands that StackExchange.Redis sends to a Sentinel, in order, except for its name, which
/// Redis 7.0 does not accept. The library is in no registry that the tests can use.
const STACK_EXCHANGE: &[&str] = &[
    "CLIENT ID",
    "PING",
    "SENTINEL MASTERS",
    "SENTINEL GET-MASTER-ADDR-BY-NAME cache",
    "SENTINEL REPLICAS cache",
    "SENTINEL SENTINELS cache",
    "SUBSCRIBE +switch-master",
    "SUBSCRIBE +sentinel",
    "PING",
];

/// A real Sentinel that monitors a group as `cache`.
struct RealSentinel {
    _process: Owned,
    _dir: tempfile::TempDir,
    addr: String,
    _port: Port,
}

impl RealSentinel {
    fn start(kind: ServerKind, group: &Group, setting: &str) -> Self {
        let (port, dir) = (Port::take(), temporary_dir());
        let (master, number) = (group.master.port(), port.number());
        let config = dir.path().join("sentinel.conf");
        let text = format!(
            "port {number}\nbind 127.0.0.1\ndir {}\nsentinel monitor cache 127.0.0.1 {master} 1\n{setting}\n",
            dir.path().display()
        );
        std::fs::write(&config, text).expect("the directory is ours");
        let mut command = child::command(kind.program());
        command.arg(&config).arg("--sentinel").stdout(Stdio::null());
        let process = Owned::start(command).expect("the server can be started");
        Self { _process: process, _dir: dir, addr: format!("127.0.0.1:{number}"), _port: port }
    }
}

/// A node that guards a group as `cache`, and the address for its Sentinel clients.
fn node(group: &Group) -> (Daemon, String) {
    node_with(group, "")
}

/// The same with another setting.
fn node_with(group: &Group, setting: &str) -> (Daemon, String) {
    let dir = temporary_dir();
    let config = dir.path().join("node.toml");
    let text = format!(
        "sentinel_addr = \"127.0.0.1:0\"\n{setting}\n[[group]]\nname = \"cache\"\nmaster = \"{}\"\n",
        group.master.addr()
    );
    std::fs::write(&config, text).expect("the directory is ours");
    let daemon = Daemon::start(&[&format!("-config={}", config.display())]);
    daemon.wait_until_healthy("cache", &group.addrs());
    let said = "Sentinel clients are answered at ";
    daemon.wait_for_log(said, PATIENCE);
    let log = daemon.log();
    let (_, rest) = log.split_once(said).expect("it was waited for");
    let addr = rest.lines().next().expect("a line").trim().to_owned();
    (daemon, addr)
}

/// Waits until it knows the replica, and the replica's own report.
fn wait_until_informed(addr: &str) {
    let mut talk = Talk::to(addr);
    wait_until("the Sentinel knows the replica and its link", PATIENCE, || {
        let replicas = talk.ask("SENTINEL REPLICAS cache");
        let text = format!("{replicas:?}");
        (text.contains("\"ok\"") && text.contains("\"slave\"")).then_some(())
    });
}

#[test]
fn a_node_answers_what_a_real_sentinel_answers() {
    for kind in ServerKind::all() {
        let group = Group::start(kind, 1);
        let (_daemon, ours) = node(&group);
        let real = RealSentinel::start(kind, &group, "");
        wait_until("the real Sentinel answers", PATIENCE, || Talk::try_to(&real.addr));
        wait_until_informed(&real.addr);
        wait_until_informed(&ours);
        let has_own_wording = kind == ServerKind::Valkey && kind.release() > (8, 0);
        for hello in [None, Some("HELLO 3")] {
            let (mut ours, mut real) = (Talk::to(&ours), Talk::to(&real.addr));
            for request in hello.iter().chain(SAME) {
                let (ours, real) = (ours.ask_all(request), real.ask_all(request));
                let are_errors = [&ours, &real].iter().all(|it| it.concat().starts_with("\"-ERR "));
                if !(are_errors && has_own_wording) {
                    assert_eq!(ours, real, "{kind:?} {hello:?}: {request}");
                }
            }
        }
        for hello in ["HELLO 2 SETNAME app", "HELLO 3 SETNAME app"] {
            let (mut ours, mut real) = (Talk::to(&ours), Talk::to(&real.addr));
            // Clients use this field to distinguish a Sentinel from a server.
            let mode = ours.ask("INFO server").text();
            assert!(mode.contains("redis_mode:sentinel\r\n"), "{mode}");
            for request in [hello].iter().chain(STACK_EXCHANGE) {
                let (ours, real) = (ours.ask_all(request), real.ask_all(request));
                assert_eq!(ours, real, "{kind:?} {hello}: {request}");
            }
        }
        sections_have_sentinels_fields(&ours, &real.addr);
    }
}

#[test]
fn a_replica_that_is_not_announced_is_counted_and_not_listed() {
    for kind in ServerKind::all() {
        let hidden = Options::new().set("replica-announced", "no");
        let group = Group::start_each(kind, &Options::new(), &[Options::new(), hidden]);
        let (_daemon, addr) = node(&group);
        let mut talk = Talk::to(&addr);
        assert_eq!(talk.ask("SENTINEL MASTER cache").fields()["num-slaves"], "2");
        let mut wait_until_listed = |expected: [bool; 2]| {
            wait_until("exactly the announced replicas are listed", PATIENCE, || {
                let text = format!("{:?}", talk.ask("SENTINEL REPLICAS cache"));
                let listed = group.replicas.iter().map(|replica| text.contains(&replica.addr()));
                listed.eq(expected).then_some(())
            });
        };
        wait_until_listed([true, false]);
        group.replicas[0].cmd(&["CONFIG", "SET", "replica-announced", "no"]);
        group.replicas[1].cmd(&["CONFIG", "SET", "replica-announced", "yes"]);
        wait_until_listed([false, true]);
    }
}

/// The replies to a client that has to log in, and what it may do afterwards.
#[test]
fn a_password_is_asked_for_as_by_a_real_sentinel_and_allows_to_read() {
    let group = Group::start(ServerKind::Redis, 1);
    let dir = temporary_dir();
    let path = dir.path().join("password");
    std::fs::write(&path, "secret\n").expect("the directory is ours");
    let setting = format!("sentinel_password_file = \"{}\"", path.display());
    let (_daemon, ours_addr) = node_with(&group, &setting);
    let real = RealSentinel::start(ServerKind::Redis, &group, "requirepass secret");
    wait_until("the real Sentinel answers", PATIENCE, || Talk::try_to(&real.addr));
    let before = ["PING", "FOO bar", "SENTINEL MASTERS", "SUBSCRIBE a"];
    let wrong =
        ["AUTH wrong", "AUTH default wrong", "AUTH somebody secret", "HELLO 3 AUTH default x"];
    for login in ["AUTH secret", "AUTH default secret", "HELLO 3 AUTH default secret SETNAME me"] {
        let (mut ours, mut real) = (Talk::to(&ours_addr), Talk::to(&real.addr));
        let after = [login, "PING", "SENTINEL GET-MASTER-ADDR-BY-NAME cache", "CLIENT GETNAME"];
        for request in before.iter().chain(&wrong).chain(&after) {
            // Before the login, even the end marker of `ask_all` would get an error.
            let (ours, real) = (ours.ask(request).alike(), real.ask(request).alike());
            assert_eq!(ours, real, "{login}: {request}");
        }
        let told = format!("{:?}", Talk::to(&ours_addr).ask("HELLO 3"));
        assert!(told.contains("-NOAUTH HELLO must be called"), "{told}");
        for change in ["FAILOVER cache", "REMOVE cache", "RESET *", "SET cache quorum 1"] {
            let refusal = format!("{:?}", ours.ask(&format!("SENTINEL {change}")));
            assert!(
                refusal.contains("-NOPERM User default has no permissions to run"),
                "{refusal}"
            );
        }
    }
}

/// Checks that the Sentinel section of `INFO`, which programs read, has the same lines.
fn sections_have_sentinels_fields(ours: &str, real: &str) {
    let info = |addr: &str| Talk::to(addr).ask("INFO sentinel").text();
    let names = |text: &str| -> Vec<String> {
        text.lines().map(|line| line.split(':').next().unwrap_or_default().to_owned()).collect()
    };
    let (ours, real) = (info(ours), info(real));
    let mut expected = names(&real);
    // Older Sentinels lack this line.
    expected.insert(4, "sentinel_total_tilt".to_owned());
    expected.dedup();
    assert_eq!(names(&ours), expected);
    assert_eq!(ours.lines().last(), real.lines().last());
}

/// Subscribers are notified of the new master only once the node reports it, so that no client is
/// then sent to the old one.
#[test]
fn switch_master_is_published_only_when_every_answer_names_the_new_master() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let (_daemon, addr) = node(&group);
    let (mut events, mut talk) = (Talk::to(&addr), Talk::to(&addr));
    events.ask("SUBSCRIBE +switch-master");
    let old = group.master.port().to_string();
    group.master.kill9();
    let told = events.next();
    let now = talk.ask("SENTINEL GET-MASTER-ADDR-BY-NAME cache");
    let Said::List(_, now) = now else { panic!("{now:?}") };
    let [Said::Text(host), Said::Text(port)] = now.as_slice() else { panic!("{now:?}") };
    assert_ne!(*port, old);
    let text = format!("cache 127.0.0.1 {old} {host} {port}");
    let words = ["message", "+switch-master", &text].map(|word| Said::Text(word.to_owned()));
    assert_eq!(told, Said::List('*', words.to_vec()));
    let master = talk.ask("SENTINEL MASTER cache").fields();
    assert_eq!((&master["flags"], &master["port"]), (&"master".to_owned(), port));
    let listed = talk.ask("SENTINEL MASTERS");
    assert!(format!("{listed:?}").contains(&format!("\"port\"), Text(\"{port}\")")), "{listed:?}");
}

/// redis-py finds the master, and writes again after `kill -9` of it.
#[test]
fn a_dead_master_that_cannot_be_replaced_is_reported_as_down() {
    let mut group = Group::start(ServerKind::Redis, 1);
    group.replicas[0].cmd(&["CONFIG", "SET", "replica-priority", "0"]);
    let (_daemon, addr) = node(&group);
    let mut talk = Talk::to(&addr);
    let question = format!("SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 {} 1 *", group.master.port());
    let answer = |down: &str| {
        let number = |text: &str| Said::Number(text.to_owned());
        Said::List('*', vec![number(down), Said::Text("*".to_owned()), number("0")])
    };
    assert_eq!(talk.ask(&question), answer("0"));
    let cached = format!("{:?}", talk.ask("SENTINEL INFO-CACHE cache"));
    for line in ["role:master", "role:slave", "master_link_status:up", "slave_priority:0"] {
        assert!(cached.contains(line), "{line}: {cached}");
    }

    group.master.kill9();
    wait_until("it is down", PATIENCE, || (talk.ask(&question) == answer("1")).then_some(()));
    let flags = talk.ask("SENTINEL MASTER cache").fields().remove("flags").expect("it has flags");
    assert!(flags.contains("s_down"), "{flags}");
    let refusal = Said::Line("-NOGOODSLAVE No suitable replica to promote".to_owned());
    assert_eq!(talk.ask("SENTINEL FAILOVER cache"), refusal);
}

/// A redis-py client that writes to the group `cache`, and the lines that it prints from now on.
fn writing_client(nodes: &[&str]) -> (Owned, impl Iterator<Item = String> + use<>) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/sentinel/client.py");
    // Use Debian's Python, which has the package. Another one may come first in the path.
    let mut command = child::command("/usr/bin/python3");
    command.arg(script).arg("cache").args(nodes).stdout(Stdio::piped());
    let mut client = Owned::start(command).expect("python3 can be started");
    let stdout = client.child().stdout.take().expect("it is piped");
    let mut lines = BufReader::new(stdout).lines().map(|line| line.expect("it is text"));
    let first = lines.next();
    assert_eq!(first.as_deref(), Some("writes"), "python3-redis: run scripts/install-deps.sh");
    (client, lines)
}

#[test]
fn a_real_client_writes_again_after_its_master_was_killed() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let (_daemon, addr) = node(&group);
    let (_client, mut lines) = writing_client(&[&addr]);
    group.master.kill9();
    let again = lines.next().expect("it goes on");
    let gap = again.strip_prefix("again ").and_then(|ms| ms.parse::<f64>().ok());
    let gap = Duration::from_secs_f64(gap.expect("a time in ms") / 1000.0);
    println!("redis-py wrote again after {gap:?}");
    assert!(gap < CLIENT_GAP_MAX, "{gap:?}");
}

/// Clients that send endless requests, or never read their replies, only delay themselves.
#[test]
fn a_flood_of_clients_does_not_hold_up_a_failover() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let (daemon, addr) = node(&group);
    let ends = tokio_util::sync::CancellationToken::new();
    std::thread::scope(|scope| {
        let _also_after_a_panic = ends.clone().drop_guard();
        for client in 0..FLOOD_CLIENTS {
            let (addr, ends) = (&addr, &ends);
            scope.spawn(move || {
                let mut talk = Talk::to(addr);
                while !ends.is_cancelled() {
                    match client % 2 {
                        0 => drop(talk.ask("SENTINEL MASTERS")),
                        _ => talk.pour(&"SENTINEL REPLICAS cache\r\n".repeat(1000)),
                    }
                }
            });
        }
        let old = group.master.addr();
        group.master.kill9();
        let view = daemon.wait_for("cache", PATIENCE, |view| view["master"] != old.as_str());
        ends.cancel();
        assert_eq!(view["epoch"], 1);
    });
    let gap = &daemon.history("cache")[0]["write_gap_ms"];
    println!("writable again after {gap} ms");
    assert!(gap.as_f64().is_some_and(|gap| gap < FLOOD_GAP_MAX_MS), "{gap}");
}

/// A Sentinel may still have the port when a node takes its place.
#[test]
fn an_address_that_is_taken_is_tried_again_and_stops_nothing() {
    let port = Port::take();
    let taken = TcpListener::bind(("127.0.0.1", port.number())).expect("the port is ours");
    let addr = format!("127.0.0.1:{}", port.number());
    let daemon = Daemon::start(&[&format!("-sentinel_addr={addr}")]);
    daemon.wait_for_log(&format!("cannot listen on {addr} (sentinel_addr)"), PATIENCE);
    assert_eq!(daemon.get("/v1/health").status, 200);
    drop(taken);
    let mut talk = wait_until("clients are answered", PATIENCE, || Talk::try_to(&addr));
    assert_eq!(talk.ask("PING"), Said::Line("+PONG".to_owned()));
}

#[test]
fn config_get_reports_the_announced_address() {
    let port = Port::take();
    let addr = format!("127.0.0.1:{}", port.number());
    let _daemon =
        Daemon::start(&[&format!("-sentinel_addr={addr}"), "-sentinel_announce_addr=outside:7"]);
    let mut talk = wait_until("clients are answered", PATIENCE, || Talk::try_to(&addr));
    let fields = talk.ask("SENTINEL CONFIG GET announce-*").fields();
    assert_eq!([&fields["announce-ip"], &fields["announce-port"]], ["outside", "7"]);
}

/// Three nodes that guard nothing yet, and the Sentinel address of each.
fn three_nodes(agree: Agree) -> (Cluster, [String; 3], [Port; 3]) {
    let ports = [Port::take(), Port::take(), Port::take()];
    let addrs = ports.each_ref().map(|port| format!("127.0.0.1:{}", port.number()));
    // A server that takes longer than this to answer is not switched to.
    let mut cluster = Cluster::plan_by(agree, 3).set("-check_interval=500");
    for (node, addr) in addrs.iter().enumerate() {
        cluster.set_for(node, &format!("-sentinel_addr={addr}"));
    }
    cluster.start_all();
    (cluster, addrs, ports)
}

/// The recorded commands that a codis 3 dashboard sends to all Sentinels at the same time. It gives
/// up at the first error.
fn resync(addrs: &[String], master: &str) {
    let ok = Said::Line("+OK".to_owned());
    let (host, port) = master.split_once(':').expect("an address");
    let one = |addr: &str| {
        let mut talk = Talk::to(addr);
        assert_eq!(talk.ask("SENTINEL flushconfig"), ok);
        talk.ask("SENTINEL masters");
        for _ in 0..2 {
            if talk.ask("SENTINEL get-master-addr-by-name demo-1") != Said::Nothing {
                assert_eq!(talk.ask("SENTINEL remove demo-1"), ok);
            }
        }
        assert_eq!(talk.ask(&format!("SENTINEL monitor demo-1 {host} {port} 2")), ok);
        let settings = "parallel-syncs 1 down-after-milliseconds 2000 failover-timeout 10000";
        assert_eq!(talk.ask(&format!("SENTINEL set demo-1 {settings}")), ok);
    };
    std::thread::scope(|scope| addrs.iter().for_each(|addr| drop(scope.spawn(|| one(addr)))));
}

/// Which master a node names, as codis reads it.
fn named(addr: &str) -> Option<String> {
    let Said::List(_, masters) = Talk::to(addr).ask("SENTINEL masters") else { return None };
    let fields = masters.first()?.fields();
    fields["config-epoch"].parse::<u64>().expect("codis reads a number");
    assert_eq!(fields["name"], "demo-1");
    Some(format!("{}:{}", fields["ip"], fields["port"]))
}

#[test]
fn codis_drives_three_nodes_as_it_drives_sentinels() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let (cluster, addrs, _ports) = three_nodes(Agree::Raft);
    resync(&addrs, &group.master.addr());
    let master = Talk::to(&addrs[0]).ask("SENTINEL master demo-1").fields();
    assert_eq!(
        (&*master["down-after-milliseconds"], &*master["failover-timeout"]),
        ("2000", "10000")
    );
    cluster.wait_until_guarded("demo-1", &group.addrs());
    // Repeating this changes nothing: the group was never removed, and still has its history.
    let leader = cluster.leader();
    assert_eq!(cluster.node(leader).history("demo-1").len(), 0);
    resync(&addrs, &group.master.addr());
    let mut events = addrs.each_ref().map(|addr| Talk::to(addr));
    events.iter_mut().for_each(|events| drop(events.ask("SUBSCRIBE +switch-master")));
    let old = group.master.addr();
    group.master.kill9();
    for events in &mut events {
        assert!(format!("{:?}", events.next()).contains("demo-1 127.0.0.1"));
    }
    let new = named(&addrs[0]).expect("it is guarded");
    assert_ne!(new, old);
    assert!(addrs.iter().all(|addr| named(addr).as_ref() == Some(&new)));
    cluster.wait_for_failover("demo-1");

    // An operator promotes a server with codis, which removes the group, changes the roles itself,
    // and adds the group again.
    for addr in &addrs {
        assert_eq!(Talk::to(addr).ask("SENTINEL remove demo-1"), Said::Line("+OK".to_owned()));
        assert_eq!(named(addr), None);
    }
    let next = group.replicas.iter().find(|replica| replica.addr() != new).expect("there are two");
    next.cmd(&["REPLICAOF", "NO", "ONE"]);
    let port = next.port().to_string();
    group.server(&new).cmd(&["REPLICAOF", "127.0.0.1", &port]);
    resync(&addrs, &next.addr());
    for addr in &addrs {
        wait_until("it names the new master", PATIENCE, || {
            named(addr).filter(|master| *master == next.addr())
        });
    }
    holds_for(AFTER_REMOVAL, "the group stays, and its master, too", || {
        addrs.iter().all(|addr| named(addr) == Some(next.addr()))
    });
}

/// Every node lists the others by their client address, gives the same answers, and accepts changes
/// for the whole cluster.
#[test]
fn nodes_of_a_cluster_are_each_others_sentinels() {
    Agree::all().into_iter().for_each(are_each_others_sentinels);
}

fn are_each_others_sentinels(agree: Agree) {
    let group = Group::start(ServerKind::Redis, 1);
    let (cluster, addrs, _ports) = three_nodes(agree);
    let follower = cluster.follower();
    let mut talk = Talk::to(&addrs[follower]);
    let monitor = format!("SENTINEL MONITOR cache 127.0.0.1 {} 2", group.master.port());
    // A playbook sends the same commands to every node.
    for addr in &addrs {
        assert_eq!(Talk::to(addr).ask(&monitor), Said::Line("+OK".to_owned()));
    }
    cluster.wait_until_guarded("cache", &group.addrs());
    wait_until("the node knows the two others", PATIENCE, || {
        let Said::List(_, others) = talk.ask("SENTINEL SENTINELS cache") else { return None };
        let mut named: Vec<String> =
            others.iter().map(|one| format!("127.0.0.1:{}", one.fields()["port"])).collect();
        named.sort();
        let mut wanted = addrs.to_vec();
        wanted.remove(follower);
        wanted.sort();
        (named == wanted).then_some(())
    });
    let quorum = "+OK 3 usable Sentinels. Quorum and failover authorization can be reached";
    wait_until("the three are enough", PATIENCE, || {
        (talk.ask("SENTINEL CKQUORUM cache") == Said::Line(quorum.to_owned())).then_some(())
    });
    // A follower gets the request, the leader acts, and all nodes publish the events.
    let mut events = addrs.each_ref().map(|addr| Talk::to(addr));
    events.iter_mut().for_each(|events| drop(events.ask("SUBSCRIBE +switch-master")));
    assert_eq!(talk.ask("SENTINEL FAILOVER cache"), Said::Line("+OK".to_owned()));
    for events in &mut events {
        assert!(format!("{:?}", events.next()).contains("+switch-master"));
    }
    assert_eq!(talk.ask("SENTINEL REMOVE cache"), Said::Line("+OK".to_owned()));
    let unknown = talk.ask("SENTINEL GET-MASTER-ADDR-BY-NAME cache");
    assert_eq!(unknown, Said::Nothing);
}

/// Most clients use the first answer, so a node with an outdated master must not report it.
#[test]
fn a_node_that_missed_a_failover_never_names_the_old_master() {
    for agree in Agree::all() {
        let mut group = Group::start(ServerKind::Redis, 2);
        let (mut cluster, addrs, _ports) = three_nodes(agree);
        let monitor = format!("SENTINEL MONITOR cache 127.0.0.1 {} 2", group.master.port());
        assert_eq!(Talk::to(&addrs[0]).ask(&monitor), Said::Line("+OK".to_owned()));
        cluster.wait_until_guarded("cache", &group.addrs());
        let away = cluster.follower();
        cluster.kill9(away);
        group.master.kill9();
        cluster.wait_for_failover("cache");
        let question = "SENTINEL GET-MASTER-ADDR-BY-NAME cache";
        let old = group.master.port().to_string();
        std::thread::scope(|scope| {
            let first = scope.spawn(|| {
                wait_until("the node names a master", PATIENCE, || {
                    let answer = Talk::try_to(&addrs[away])?.ask(question);
                    (answer != Said::Nothing).then_some(answer)
                })
            });
            cluster.start(away);
            let named = format!("{:?}", first.join().expect("it names one"));
            assert!(!named.contains(&old), "{agree:?}: {named} instead of another than {old}");
        });
    }
}

/// A node that was removed and keeps running is like one that is cut off from the others and still reaches the servers.
#[test]
fn a_node_that_is_not_told_of_a_change_sends_clients_to_the_next_node() {
    let group = Group::start(ServerKind::Redis, 1);
    let (mut cluster, addrs, _ports) = three_nodes(Agree::Raft);
    let monitor = format!("SENTINEL MONITOR cache 127.0.0.1 {} 2", group.master.port());
    assert_eq!(Talk::to(&addrs[0]).ask(&monitor), Said::Line("+OK".to_owned()));
    cluster.wait_until_guarded("cache", &group.addrs());
    let (leader, away) = (cluster.leader(), cluster.follower());
    let removed = cluster.node(away).delete(&format!("/v1/cluster/members/{}", cluster.id(away)));
    assert_eq!(removed.json["members"].as_array().map(Vec::len), Some(2), "{}", removed.body);
    cluster.set_member(away, false);
    let _client = writing_client(&[&addrs[away], &addrs[leader]]);
    let switched = cluster.node(leader).post("/v1/groups/cache/switchover", "{}");
    assert_eq!(switched.status, 200, "{}", switched.body);

    let written = || Talk::to(&group.replicas[0].addr()).ask("GET written").text();
    let before = written();
    wait_until("the client writes to the new master", PATIENCE, || {
        (written() != before).then_some(())
    });
    let mut talk = Talk::to(&addrs[away]);
    wait_until("the node names no master", PATIENCE, || {
        (talk.ask("SENTINEL GET-MASTER-ADDR-BY-NAME cache") == Said::Nothing).then_some(())
    });
    let refusal = talk.ask("SENTINEL MASTER cache");
    assert!(matches!(&refusal, Said::Line(why) if why.contains("ask another node")), "{refusal:?}");
}
