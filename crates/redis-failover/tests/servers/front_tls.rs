//! Fronts for servers with TLS.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use redis::Connection;
use redis_failover::config::{Config, FrontConfig};
use redis_failover::view::{GroupView, State};
use redis_failover::{GroupName, Guard};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::common::certificates::{Authority, text};
use crate::common::child::{Owned, command};
use crate::common::encrypted::Encrypted;
use crate::common::ports::Port;
use crate::common::scenario::{
    guard_by_file, switch_over, wait_until_guarded, wait_until_switchable,
};
use crate::common::{Daemon, PATIENCE, ServerKind, temporary_dir, wait_until};

const GROUP: &str = "shop";

/// A server that speaks only TLS, and only with clients that have a certificate. It refuses to resume sessions.
struct Server {
    process: Owned,
    port: Port,
    dir: tempfile::TempDir,
}

impl Server {
    /// With a certificate of this authority, and its key.
    fn start(authority: &Authority, [cert, key]: [&Path; 2], master: Option<&Self>) -> Self {
        let (port, dir) = (Port::take(), temporary_dir());
        let mut config = format!(
            "port 0\ntls-port {}\nbind 127.0.0.1\nsave \"\"\ndir {}\nrepl-diskless-sync-delay 0\ntls-replication yes\n\
             tls-session-caching no\ntls-ca-cert-file {}\ntls-cert-file {}\ntls-key-file {}\n",
            port.number(),
            text(dir.path()),
            text(&authority.file()),
            text(cert),
            text(key),
        );
        if let Some(master) = master {
            config += &format!("replicaof 127.0.0.1 {}\n", master.port.number());
        }
        std::fs::write(dir.path().join("redis.conf"), config).expect("the directory is ours");
        let process = Self::launch(dir.path());
        Self { process, port, dir }
    }

    fn launch(dir: &Path) -> Owned {
        let mut server = command("redis-server");
        server.arg(dir.join("redis.conf")).stdout(Stdio::null());
        Owned::start(server).expect("redis-server is installed")
    }

    fn addr(&self) -> String {
        format!("127.0.0.1:{}", self.port.number())
    }
}

fn connect(port: u16) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).expect("a URL");
    wait_until("the front accepts connections", PATIENCE, || client.get_connection().ok())
}

/// One client at each of several fronts. All increment the same key, and none reconnects.
struct Counter {
    clients: Vec<Connection>,
    count: i64,
}

impl Counter {
    fn connect(ports: &[u16]) -> Self {
        Self { clients: ports.iter().copied().map(connect).collect(), count: 0 }
    }

    #[track_caller]
    fn increment(&mut self) {
        for client in &mut self.clients {
            let value: i64 = redis::cmd("INCR").arg("a").query(client).expect("no error");
            self.count += 1;
            assert_eq!(value, self.count);
        }
    }
}

/// Starts a front as a separate process, and keeps its log.
fn front(port: &Port, node: &str, flags: &[String]) -> (Owned, PathBuf, tempfile::TempDir) {
    let dir = temporary_dir();
    let log = dir.path().join("log");
    let mut front = command(Daemon::binary());
    front
        .args(["front", "--group", GROUP, "--nodes", &format!("http://{node}")])
        .args(["--hold_max_ms", "20000", "--listen", &format!("127.0.0.1:{}", port.number())])
        .args(flags)
        .stderr(File::create(&log).expect("the directory is ours"));
    (Owned::start(front).expect("the program can be started"), log, dir)
}

/// A master, its replica, and a guard in this process.
struct Stage {
    /// Dropped first, because its fronts use threads of the runtime, which waits for them.
    guard: Arc<Guard>,
    runtime: Runtime,
    servers: [Server; 2],
    /// The flags for connecting to the servers.
    flags: Vec<String>,
}

impl Stage {
    /// With a front at this port.
    fn start(authority: &Authority, port: &Port) -> Self {
        let (cert, key) = authority.sign("127.0.0.1");
        let master = Server::start(authority, [&cert, &key], None);
        let replica = Server::start(authority, [&cert, &key], Some(&master));
        let (cert, key) = authority.sign("node");
        let files = [
            ("redis_ca_file", authority.file()),
            ("redis_cert_file", cert),
            ("redis_key_file", key),
        ];
        let settings = files.each_ref().map(|(key, path)| format!("{key} = '{}'\n", text(path)));
        let config = format!(
            "addr = '127.0.0.1:0'\ncheck_interval = 100\ncooldown = 0\n{}\
             [[group]]\nname = '{GROUP}'\nmaster = '{}'\n\
             [[front]]\nlisten = '127.0.0.1:{}'\ngroup = '{GROUP}'\n",
            settings.concat(),
            master.addr(),
            port.number()
        );
        let dir = temporary_dir();
        let path = dir.path().join("failover.toml");
        std::fs::write(&path, config).expect("the directory is ours");
        let config = Config::from_file(&path).expect("it fits together");
        let runtime = Runtime::new().expect("a runtime can be made");
        let guard = runtime.block_on(Guard::builder(config).start()).expect("it starts");
        let flags = files.map(|(key, path)| format!("--{key}={}", text(&path))).into();
        let stage = Self { runtime, guard: Arc::new(guard), servers: [master, replica], flags };
        stage.wait_until_whole();
        stage
    }

    fn wait_until_whole(&self) -> Arc<GroupView> {
        wait_until("both servers are in step", PATIENCE, || {
            let view = self.guard.group(GROUP)?;
            let is_up = |server: &Server| {
                view.instances.iter().any(|instance| {
                    instance.addr.to_string() == server.addr()
                        && instance.state == State::Up
                        && (instance.addr == view.master || instance.link == Some("up"))
                })
            };
            self.servers.iter().all(is_up).then_some(view)
        })
    }

    /// An address of the library.
    fn embedded(&self) -> u16 {
        let config = FrontConfig::new("127.0.0.1:0".parse().expect("an address"), GROUP);
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let port = listener.local_addr().expect("it is bound").port();
        let _inside = self.runtime.enter();
        let front = self.guard.front(&config);
        self.runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(front.carry(client));
            }
        });
        port
    }

    fn http(&self) -> String {
        self.guard.http_addr().expect("it serves HTTP").to_string()
    }
}

#[test]
fn servers_that_speak_only_tls_are_reached_through_every_change_of_master() {
    let (authority, ports) = (Authority::new(), [Port::take(), Port::take()]);
    let mut stage = Stage::start(&authority, &ports[0]);
    let (_front, ..) = front(&ports[1], &stage.http(), &stage.flags);
    let mut counter = Counter::connect(&[ports[0].number(), ports[1].number(), stage.embedded()]);
    counter.increment();
    let group = GroupName::new(GROUP).expect("a name");
    let old = stage.wait_until_whole().master.clone();
    let limit = Duration::from_secs(5);
    wait_until("it is switched", PATIENCE, || {
        let switched = stage.runtime.block_on(stage.guard.switchover(&group, None, limit, false));
        switched.ok().filter(|done| done.outcome == Some(redis_failover::view::Outcome::Done))
    });
    counter.increment();
    let new = stage.wait_until_whole().master.clone();
    assert_ne!(new, old);
    let master = stage.servers.iter_mut().find(|server| server.addr() == new.to_string());
    let master = master.expect("one of the two");
    master.process.kill9();
    counter.increment();
    master.process = Server::launch(master.dir.path());
    stage.wait_until_whole();
    counter.increment();
}

#[test]
fn every_new_client_reaches_a_server_that_does_not_resume_sessions() {
    let (authority, port) = (Authority::new(), Port::take());
    let _stage = Stage::start(&authority, &port);
    for count in 1..10 {
        assert_eq!(redis::cmd("INCR").arg("a").query(&mut connect(port.number())), Ok(count));
    }
}

#[test]
fn a_mismatch_of_tls_says_what_to_change() {
    let (authority, port) = (Authority::new(), Port::take());
    let stage = Stage::start(&authority, &port);
    let other = Authority::new();
    let stranger = format!("--redis_ca_file={}", text(&other.file()));
    let own = stage.flags.clone();
    for (flags, why) in [
        (vec![], "set redis_tls to on, and redis_ca_file"),
        (vec![own[0].clone()], "set redis_cert_file and redis_key_file"),
        (
            vec![stranger, own[1].clone(), own[2].clone()],
            "not signed by an authority in redis_ca_file",
        ),
    ] {
        let port = Port::take();
        let (_front, log, _dir) = front(&port, &stage.http(), &flags);
        let connect = || TcpStream::connect(("127.0.0.1", port.number())).ok();
        let mut client = BufReader::new(wait_until("the front listens", PATIENCE, connect));
        for _ in 0..2 {
            client.get_mut().write_all(b"INCR a\r\n").expect("it stays open");
            let mut answer = String::new();
            client.read_line(&mut answer).expect("it stays open");
            assert!(answer.starts_with("-NOTLS "), "{why}: {answer}");
        }
        // Another thread writes the log, possibly after the answer.
        let logged = || std::fs::read_to_string(&log).ok().filter(|log| log.contains(why));
        let log = wait_until(why, PATIENCE, logged);
        assert_eq!(log.matches(why).count(), 1, "{log}");
    }
    let value: i64 = redis::cmd("INCR").arg("a").query(&mut connect(port.number())).expect("ours");
    assert_eq!(value, 1, "what was refused was not executed");
}

/// The steps of `docs/security.md`, with one client at a front of the node and one at a `front` command.
#[test]
fn clients_stay_connected_while_their_group_moves_to_tls() {
    let (authority, ports) = (Authority::new(), [Port::take(), Port::take()]);
    let mut servers = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 2);
    let (plain, encrypted) = (servers.group.addrs(), servers.addrs());
    servers.replicate("no", 0, &plain[0]);
    let (cert, key) = authority.sign("node");
    let ca = authority.file();
    let settings = [
        ("redis_tls", "prefer"),
        ("redis_ca_file", text(&ca)),
        ("redis_cert_file", text(&cert)),
        ("redis_key_file", text(&key)),
    ];
    let daemon = guard_by_file(&format!(
        "cooldown = 0\n{}[[group]]\nname = '{GROUP}'\nmaster = '{}'\n\
         [[front]]\nlisten = '127.0.0.1:{}'\ngroup = '{GROUP}'\n",
        settings.map(|(key, value)| format!("{key} = '{value}'\n")).concat(),
        plain[0],
        ports[0].number()
    ));
    wait_until_guarded(&daemon, GROUP, &plain);
    let flags = settings.map(|(key, value)| format!("--{key}={value}"));
    let (_front, ..) = front(&ports[1], &daemon.http().to_string(), &flags);
    let mut counter = Counter::connect(&ports.each_ref().map(Port::number));
    counter.increment();

    servers.replicate("yes", 0, &encrypted[0]);
    counter.increment();
    wait_until_guarded(&daemon, GROUP, &encrypted[1..]);
    wait_until_switchable(&daemon, GROUP);
    let new =
        switch_over(&daemon, GROUP, "")["new_master"].as_str().expect("an address").to_owned();
    counter.increment();
    wait_until_guarded(&daemon, GROUP, &encrypted);

    servers.group.wait_in_step();
    for server in servers.group.servers() {
        server.cmd(&["CONFIG", "SET", "port", "0"]);
    }
    let master = encrypted.iter().position(|addr| *addr == new).expect("it has a TLS port");
    servers.group.server_mut(&plain[master]).kill9();
    counter.increment();
}
