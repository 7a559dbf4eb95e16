//! The listeners of the program: clients that speak TLS, and too many clients.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;

use crate::common;

use common::certificates::{Authority, text};
use common::http::Client;
use common::ports::Port;
use common::secure::Secure;
use common::{Daemon, Group, PATIENCE, ServerKind, wait_until};

const HERE: &str = "127.0.0.1";
/// More than the processors of most machines. The clients run in this process.
const FLOOD_CLIENTS: usize = 8;
/// A failover takes 10 ms when nothing else runs, and here the clients need the processors, too.
const FLOOD_GAP_MAX_MS: f64 = 1000.0;

/// Flags with the certificate that listeners show.
fn shown((cert, key): &(PathBuf, PathBuf)) -> [String; 2] {
    [format!("-tls_cert_file={}", text(cert)), format!("-tls_key_file={}", text(key))]
}

fn start(flags: &[String]) -> Daemon {
    let mut args = vec!["-addr=tls://127.0.0.1:0"];
    args.extend(flags.iter().map(String::as_str));
    Daemon::start(&args)
}

#[test]
fn every_listener_speaks_tls_if_its_address_says_so() {
    let authority = Authority::new();
    let port = Port::take();
    let mut flags = shown(&authority.sign(HERE)).to_vec();
    flags.push(format!("-sentinel_addr=tls://{HERE}:{}", port.number()));
    let daemon = start(&flags);
    let http = Secure::new(daemon.http(), &authority.file(), None);
    let answer = http.get("/v1/cluster").expect("an answer");
    let shown = format!("https://{}", daemon.http());
    assert_eq!(answer.json["members"][0]["http"], *shown, "{}", answer.body);
    let sentinel = ([127, 0, 0, 1], port.number()).into();
    let clients = Secure::new(sentinel, &authority.file(), None);
    assert_eq!(clients.command("PING").expect("a reply"), "+PONG");

    // A client that does not use TLS gets an error that says so.
    let told = Client::new(daemon.http()).request("GET", "/master", "").expect("an answer");
    assert_eq!(told.status, 400);
    assert!(told.json["error"]["message"].as_str().expect("a text").contains("https://"));
    let mut plain = TcpStream::connect(sentinel).expect("it listens");
    plain.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    plain.write_all(b"PING\r\n").expect("it reads");
    let mut told = String::new();
    plain.read_to_string(&mut told).expect("it closes");
    assert!(told.starts_with("-ERR") && told.contains("TLS"), "{told}");

    // Silent clients do not block other clients.
    let silent: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(daemon.http()).expect("it listens")).collect();
    assert_eq!(http.get("/master").expect("an answer").status, 200);
    drop(silent);
}

#[test]
fn a_new_certificate_is_used_without_a_restart_and_a_broken_one_is_not() {
    let (old, new) = (Authority::new(), Authority::new());
    let files = old.sign(HERE);
    let daemon = start(&shown(&files));
    let with = |authority: &Authority| Secure::new(daemon.http(), &authority.file(), None);
    assert_eq!(with(&old).get("/master").expect("an answer").status, 200);
    fs::write(&files.0, "no certificate").expect("the directory is ours");
    wait_until("the log names the file", PATIENCE, || {
        assert_eq!(with(&old).get("/master").expect("the last good one").status, 200);
        daemon.log().contains(text(&files.0)).then_some(())
    });
    let (cert, key) = new.sign(HERE);
    fs::copy(cert, &files.0).expect("the directory is ours");
    fs::copy(key, &files.1).expect("the directory is ours");
    wait_until("the new one is shown", PATIENCE, || with(&new).get("/master").ok());
    assert!(with(&old).get("/master").is_err(), "it is signed by another one");
}

#[test]
fn commands_reach_nodes_that_want_a_certificate() {
    let authority = Authority::new();
    let ca = authority.file();
    let mut flags = shown(&authority.sign(HERE)).to_vec();
    flags.push(format!("-tls_client_ca_file={}", text(&ca)));
    let daemon = start(&flags);
    let own = authority.sign("client");
    assert_eq!(Secure::new(daemon.http(), &ca, Some(&own)).get("/master").expect("it").status, 200);
    assert!(Secure::new(daemon.http(), &ca, None).get("/master").is_err());

    let stranger = Authority::new();
    let url = format!("https://{}", daemon.http());
    let (cert, key) = (text(&own.0), text(&own.1));
    let run = |args: &[&str]| {
        let mut all = vec!["status", "--nodes", &url];
        all.extend(args);
        Daemon::run(&all, &[])
    };
    let seen = run(&["--ca-file", text(&ca), "--cert-file", cert, "--key-file", key]);
    assert_eq!(seen.code(), 0, "{}", seen.stderr);
    assert!(seen.stdout.contains(&format!("POST '{url}/master?")), "{}", seen.stdout);
    for (args, why) in [
        (&["--ca-file", text(&ca)][..], "requires a client certificate"),
        (&["--ca-file", text(&stranger.file())], "not signed by an authority in --ca-file"),
        (&[], "name its authority in --ca-file"),
        (&["--ca-file", "missing"], "missing cannot be read"),
        (&["--ca-file", text(&ca), "--cert-file", cert], "--cert-file needs --key-file"),
    ] {
        let ended = run(args);
        assert!(ended.code() > 0 && ended.stderr.contains(why), "{why}: {}", ended.stderr);
        assert!(!ended.stderr.contains("start one"), "it runs: {}", ended.stderr);
    }
    let plain = Daemon::run(&["status", &format!("--nodes=http://{}", daemon.http())], &[]);
    assert!(plain.stderr.contains("https://"), "{}", plain.stderr);
}

#[test]
fn a_certificate_that_no_listener_uses_is_reported() {
    let authority = Authority::new();
    let [cert, key] = shown(&authority.sign(HERE));
    Daemon::start(&[&cert, &key]).wait_for_log("tls_cert_file is not used", PATIENCE);
}

#[test]
fn a_token_replaces_a_certificate_and_a_password_does_not() {
    let (authority, dir, port) = (Authority::new(), common::temporary_dir(), Port::take());
    let mut flags = shown(&authority.sign(HERE)).to_vec();
    flags.push(format!("-tls_client_ca_file={}", text(&authority.file())));
    flags.push(format!("-sentinel_addr=tls://{HERE}:{}", port.number()));
    for (flag, line) in [("operate_tokens_file", "ops token"), ("sentinel_password_file", "word")] {
        let path = dir.path().join(flag);
        fs::write(&path, line).expect("the directory is ours");
        flags.push(format!("-{flag}={}", text(&path)));
    }
    let daemon = start(&flags);
    let own = authority.sign("client");
    for (certificate, login, is_let_in) in [
        (Some(&own), "AUTH word", true),
        (None, "AUTH word", false),
        (None, "AUTH ops token", true),
    ] {
        let sentinel = ([127, 0, 0, 1], port.number()).into();
        let reply = Secure::new(sentinel, &authority.file(), certificate).command(login);
        assert_eq!(reply.expect("a reply") == "+OK", is_let_in, "{login} with {certificate:?}");
    }
    let stranger = Secure::new(daemon.http(), &authority.file(), None);
    assert_eq!(stranger.get("/master").expect("an answer").status, 401);
    assert_eq!(stranger.get("/v1/live").expect("an answer").status, 200);
}

/// Commands use the addresses that nodes report for each other.
#[test]
fn nodes_name_each_other_with_the_right_scheme() {
    let authority = Authority::new();
    let certificate = shown(&authority.sign(HERE));
    let ports = [Port::take(), Port::take()];
    let addrs = ports.each_ref().map(|port| format!("{HERE}:{}", port.number()));
    let cluster = format!("-raft_cluster={}", addrs.join(","));
    let nodes = addrs.each_ref().map(|addr| {
        let mut flags = certificate.to_vec();
        flags.extend([
            format!("-raft_addr={addr}"),
            "-raft_data_dir=data".to_owned(),
            cluster.clone(),
        ]);
        start(&flags)
    });
    let wanted: Vec<String> = nodes.iter().map(|node| format!("https://{}", node.http())).collect();
    for node in &nodes {
        let client = Secure::new(node.http(), &authority.file(), None);
        wait_until("it knows both", PATIENCE, || {
            let view = client.get("/v1/cluster").ok()?.json;
            let members = view["members"].as_array()?;
            let named = |url: &String| members.iter().any(|member| member["http"] == **url);
            wanted.iter().all(named).then_some(())
        });
    }
}

/// A key exchange takes more time than any request.
#[test]
fn a_flood_of_clients_with_tls_does_not_hold_up_a_failover() {
    let authority = Authority::new();
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut flags = shown(&authority.sign(HERE)).to_vec();
    flags.extend([format!("-masters={name}"), "-check_interval=100".to_owned()]);
    let daemon = start(&flags);
    let client = Secure::new(daemon.http(), &authority.file(), None);
    let read = |what: &str| client.get(what).expect("an answer").json;
    wait_until("the replicas are known", PATIENCE, || {
        read("/v1/groups")["groups"][0]["successor"].is_string().then_some(())
    });
    group.wait_in_step();
    let ends = tokio_util::sync::CancellationToken::new();
    std::thread::scope(|scope| {
        let _also_after_a_panic = ends.clone().drop_guard();
        for _ in 0..FLOOD_CLIENTS {
            scope.spawn(|| {
                while !ends.is_cancelled() {
                    // A client may be disconnected to make room for others.
                    let _ = client.get("/v1/live");
                }
            });
        }
        group.master.kill9();
        wait_until("there is a new master", PATIENCE, || {
            let answer = client.get("/master").ok()?;
            (answer.status == 200 && answer.body != name).then_some(())
        });
        ends.cancel();
    });
    let gap = read("/v1/history")["history"][0]["write_gap_ms"].clone();
    println!("writable again after {gap} ms");
    assert!(gap.as_f64().is_some_and(|gap| gap < FLOOD_GAP_MAX_MS), "{gap}");
}

#[test]
fn sentinel_clients_of_all_addresses_share_the_open_files_that_instances_do_not_need() {
    let (port, dir, binary) = (Port::take(), common::temporary_dir(), Daemon::binary());
    let path = dir.path().join("sentinel.conf");
    let text =
        format!("port {}\nbind 127.0.0.1 127.0.0.2\ndir {}\n", port.number(), dir.path().display());
    fs::write(&path, text).expect("it is ours");
    let [binary, path] = [&binary, &path].map(|path| path.to_str().expect("it is ASCII"));
    let args = ["--nofile=128:128", "--", binary, "--sentinel", path, "-broker=none"];
    let daemon = Daemon::start_with("prlimit".as_ref(), &args, &[]);
    let connect = |host| {
        let mut client = redis::Client::open((host, port.number()))?.get_connection()?;
        redis::cmd("PING").exec(&mut client).map(|()| client)
    };
    // 16 of the reserve, and half of the 64 for instances.
    let mut clients: Vec<_> = (0..48).map(|_| connect("127.0.0.1").expect("it fits")).collect();
    assert!(connect("127.0.0.2").is_err());
    daemon.wait_for_log("refuses new clients, because 48 are connected", PATIENCE);
    clients.pop();
    wait_until("its place is free", PATIENCE, || connect("127.0.0.2").ok());

    let ports: Vec<_> = (0..8).map(|_| Port::take()).collect();
    let masters: Vec<_> = ports.iter().map(|port| format!("{HERE}:{}", port.number())).collect();
    assert_eq!(daemon.post("/master", &format!("masters={}", masters.join(","))).status, 200);
    wait_until("clients make room for the instances", PATIENCE, || {
        clients.retain_mut(|client| redis::cmd("PING").exec(client).is_ok());
        (clients.len() == 40).then_some(())
    });
    assert!(connect("127.0.0.2").is_err());
}
