//! Servers that use TLS. They also have a plain port here, which only the rig uses.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use crate::common;
use crate::etcd_users::{PASSWORD, enable_users};

use common::certificates::{Authority, text};
use common::child::{self, Owned};
use common::daemon::instance;
use common::encrypted::Encrypted;
use common::ports::Port;
use common::scenario::{
    assert_left_alone, failovers, on_each_kind, switch_over, wait_for_demotion, wait_for_failover,
    wait_until_guarded, wait_until_switchable,
};
use common::secure::Secure;
use common::{Agree, Cluster, Daemon, Group, PATIENCE, ServerKind, wait_until};

/// The program with these files, guarding this master.
fn guard(master: &str, authority: &Authority, args: &[&str]) -> Daemon {
    let masters = format!("-masters={master}");
    let ca = format!("-redis_ca_file={}", text(&authority.file()));
    let mut all = vec!["-check_interval=100", "-max_down_time=1", &masters, &ca];
    all.extend(args);
    Daemon::start(&all)
}

/// Flags with the certificate that the program shows to the servers.
fn own_certificate(cert: &Path, key: &Path) -> [String; 2] {
    [format!("-redis_cert_file={}", text(cert)), format!("-redis_key_file={}", text(key))]
}

#[test]
fn a_master_that_speaks_tls_is_replaced_and_brought_back() {
    on_each_kind(|kind| {
        let authority = Authority::new();
        let mut group = Encrypted::start(kind, &authority, "127.0.0.1", 2);
        let (cert, key) = authority.sign("node");
        let [cert, key] = own_certificate(&cert, &key);
        let addrs = group.addrs();
        let name = &addrs[0];
        let daemon = guard(name, &authority, &[&cert, &key]);
        wait_until_guarded(&daemon, name, &addrs);
        group.group.master.kill9();
        let failover = wait_for_failover(&daemon, name);
        assert_eq!(
            (&failover["outcome"], &failover["cause"]),
            (&"done".into(), &"MasterCrashed".into())
        );
        let new = failover["new_master"].as_str().expect("an address").to_owned();
        assert_eq!(group.server(&new).role(), "master");
        let other = addrs[1..].iter().find(|addr| **addr != new).expect("there are two");
        wait_until("the other one copies from it", PATIENCE, || {
            let info = group.server(other).info("replication");
            let follows_it = new.ends_with(&format!(":{}", info["master_port"]));
            (follows_it && info["master_link_status"] == "up").then_some(())
        });
        group.group.master.restart();
        wait_for_demotion(&daemon, name);
        wait_until("the old master copies from it", PATIENCE, || {
            (group.group.master.info("replication")["master_link_status"] == "up").then_some(())
        });
    });
}

#[test]
fn the_doctor_warns_of_certificates_that_expire_soon() {
    let mut authority = Authority::new();
    for (days, expected) in [(100, 0), (2, 3)] {
        authority.time_left = Some(std::time::Duration::from_secs(days * 24 * 3600));
        let group = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 1);
        let (cert, key) = authority.sign("node");
        let [cert, key] = own_certificate(&cert, &key);
        let addrs = group.addrs();
        let daemon = guard(&addrs[0], &authority, &[&cert, &key]);
        wait_until_guarded(&daemon, &addrs[0], &addrs);
        let report = daemon.get(&format!("/v1/groups/{}/doctor", addrs[0]));
        let findings = report.json["findings"].as_array().expect("a list").iter();
        let expiring = findings.filter(|finding| finding["code"] == "certificate_expires");
        assert_eq!(expiring.count(), expected, "two servers and the node: {}", report.body);
    }
}

/// A TLS mistake neither lets a connection through nor makes a server count as dead.
#[test]
fn a_tls_mistake_is_reported_and_no_server_counts_as_dead() {
    let authority = Authority::new();
    let group = Encrypted::start(ServerKind::Redis, &authority, "db.internal", 1);
    let addrs = group.addrs();
    let plain = group.group.master.addr();
    let (cert, key) = authority.sign("node");
    let [cert, key] = own_certificate(&cert, &key);
    let own = [&*cert, &*key];
    let stranger = Authority::new();
    for (master, authority, args, why) in [
        (&addrs[0], &authority, &own[..], "set redis_server_name"),
        (&addrs[0], &stranger, &own[..], "not signed by an authority in redis_ca_file"),
        (&addrs[0], &authority, &["-redis_server_name=db.internal"][..], "redis_cert_file"),
        (&plain, &authority, &own[..], "only one side uses TLS"),
    ] {
        let daemon = guard(master, authority, args);
        let view = daemon.wait_for(master, PATIENCE, |view| view.to_string().contains(why));
        assert_ne!(view["diagnosis"]["name"], "MasterCrashed", "{view}");
        assert_left_alone(&daemon, master);
    }
    let without_tls = Daemon::start(&["-check_interval=100", &format!("-masters={}", addrs[0])]);
    without_tls.wait_for(&addrs[0], PATIENCE, |view| view.to_string().contains("TLS"));
    assert_left_alone(&without_tls, &addrs[0]);
    // The servers are guarded if the expected name is their own, or if any name is accepted.
    for name in ["db.internal", "*"] {
        let name = format!("-redis_server_name={name}");
        let daemon = guard(&addrs[0], &authority, &[&cert, &key, &name]);
        wait_until_guarded(&daemon, &addrs[0], &addrs);
        assert!(failovers(&daemon, &addrs[0]).is_empty());
    }
}

#[test]
fn a_renewed_certificate_is_shown_to_the_servers_without_a_restart() {
    let (authority, former) = (Authority::new(), Authority::new());
    let group = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 1);
    let (addrs, (cert, key)) = (group.addrs(), former.sign("node"));
    let flags = own_certificate(&cert, &key);
    let daemon = guard(&addrs[0], &authority, &[&flags[0], &flags[1]]);
    daemon.wait_for(&addrs[0], PATIENCE, |view| {
        view.to_string().contains("refuses the certificate in redis_cert_file")
    });
    let renewed = authority.sign("node");
    fs::copy(renewed.0, cert).expect("the directory is ours");
    fs::copy(renewed.1, key).expect("the directory is ours");
    wait_until_guarded(&daemon, &addrs[0], &addrs);
}

/// During a migration, some of a group's servers are reached with TLS and some without.
#[test]
fn servers_with_and_without_tls_are_guarded_together() {
    let authority = Authority::new();
    let mut group = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 1);
    let (cert, key) = authority.sign("node");
    let [cert, key] = own_certificate(&cert, &key);
    // The master is registered under its plain port, and its replica names its TLS port.
    let name = group.group.master.addr();
    let daemon = guard(&name, &authority, &["-redis_tls=prefer", &cert, &key]);
    let replica = group.addrs()[1].clone();
    wait_until_guarded(&daemon, &name, &[name.clone(), replica.clone()]);
    group.group.master.kill9();
    let failover = wait_for_failover(&daemon, &name);
    assert_eq!(failover["new_master"], *replica);
    group.group.master.restart();
    wait_until("the old master copies from it", PATIENCE, || {
        (group.group.master.info("replication").get("master_link_status")? == "up").then_some(())
    });
    // The new master lists it by its TLS port, but it still counts as one server.
    wait_for_instances(&daemon, &name, &group.addrs());
}

/// Returns when the group has these instances and no others.
#[track_caller]
fn wait_for_instances(daemon: &Daemon, name: &str, addrs: &[String]) {
    wait_until("no other instance is left", PATIENCE, || {
        let view = wait_until_guarded(daemon, name, addrs);
        (view["instances"].as_array()?.len() == addrs.len()).then_some(())
    });
}

/// The steps of `docs/security.md`, in both directions.
#[test]
fn a_group_is_moved_from_tls_and_to_it() {
    let authority = Authority::new();
    let servers = Encrypted::start(ServerKind::Redis, &authority, "127.0.0.1", 2);
    let (cert, key) = authority.sign("node");
    let flags = own_certificate(&cert, &key);
    let (plain, encrypted) = (servers.group.addrs(), servers.addrs());
    let name = &encrypted[0];
    let daemon = guard(name, &authority, &["-redis_tls=prefer", &flags[0], &flags[1]]);
    wait_for_instances(&daemon, name, &encrypted);
    let rule =
        daemon.put(&format!("/v1/groups/{name}/rules/{}", encrypted[2]), r#"{"rule":"never"}"#);
    assert_eq!(rule.status, 200, "{}", rule.body);
    for (master, setting, from, to) in
        [(0, "no", &encrypted, &plain), (1, "yes", &plain, &encrypted)]
    {
        servers.replicate(setting, master, &to[master]);
        let mut halfway = to.clone();
        halfway[master].clone_from(&from[master]);
        wait_for_instances(&daemon, name, &halfway);
        // The other port of the master has to be known first.
        wait_until_switchable(&daemon, name);
        assert_eq!(switch_over(&daemon, name, "")["new_master"], to[1 - master]);
        wait_for_instances(&daemon, name, to);
        let view = daemon.group(name).expect("it is guarded");
        assert_eq!(instance(&view, &to[2]).expect("it has moved")["rule"], "never", "{view}");
    }
}

/// etcd that speaks only TLS, and only with clients that have a certificate.
fn etcd(authority: &Authority, ports: &[Port; 2], dir: &Path) -> Owned {
    let (cert, key) = authority.sign("127.0.0.1");
    let [clients, peers] = ports.each_ref().map(Port::number);
    let (clients, peers) =
        (format!("https://127.0.0.1:{clients}"), format!("http://127.0.0.1:{peers}"));
    let mut command = child::command("etcd");
    command.args(["--name=e", "--client-cert-auth", "--heartbeat-interval=50", "--bcrypt-cost=4"]);
    for (flag, value) in [
        ("data-dir", text(dir)),
        ("listen-client-urls", &clients),
        ("advertise-client-urls", &clients),
        ("listen-peer-urls", &peers),
        ("initial-advertise-peer-urls", &peers),
        ("initial-cluster", &format!("e={peers}")),
        ("trusted-ca-file", text(&authority.file())),
        ("cert-file", text(&cert)),
        ("key-file", text(&key)),
    ] {
        command.arg(format!("--{flag}={value}"));
    }
    command.stdout(Stdio::null()).stderr(Stdio::null());
    Owned::start(command).expect("it is installed")
}

#[test]
fn nodes_agree_through_an_etcd_that_wants_certificates() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let authority = Authority::new();
    let (ports, dir) = ([Port::take(), Port::take()], common::temporary_dir());
    let _etcd = etcd(&authority, &ports, dir.path());
    let (cert, key) = authority.sign("node");
    let mut group = Group::start(ServerKind::Redis, 1);
    let start = |more: &[String]| {
        let mut flags = vec![
            format!("-etcd_addr=https://127.0.0.1:{}", ports[0].number()),
            format!("-etcd_ca_file={}", text(&authority.file())),
            format!("-masters={}", group.master.addr()),
            "-check_interval=100".to_owned(),
            "-etcd_prefix=/guard".to_owned(),
            "-etcd_user=guard".to_owned(),
        ];
        flags.extend_from_slice(more);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        Daemon::start_with(&Daemon::binary(), &flags, &PASSWORD)
    };
    let stranger = start(&[]);
    stranger.wait_for_log("set etcd_cert_file and etcd_key_file", PATIENCE);
    drop(stranger);
    let own =
        [format!("-etcd_cert_file={}", text(&cert)), format!("-etcd_key_file={}", text(&key))];
    let daemon = start(&own);
    let name = group.master.addr();
    wait_until_guarded(&daemon, &name, &group.addrs());

    // With users, etcd requires a different certificate. The node reports that, and uses the new
    // one without a restart.
    let nameless = authority.sign_without_cn("nameless");
    let addr = ([127, 0, 0, 1], ports[0].number()).into();
    let admin = Secure::new(addr, &authority.file(), Some(&nameless));
    enable_users("/guard", |path, body| {
        let answer = admin.post(path, &body.to_string()).expect("it answers");
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    });
    wait_until("the node names the cause", PATIENCE, || {
        daemon.get("/v1/health").body.contains("common name (CN)").then_some(())
    });
    fs::copy(&nameless.0, &cert).expect("the directory is ours");
    fs::copy(&nameless.1, &key).expect("the directory is ours");
    wait_until("it works again", PATIENCE, || {
        (daemon.get("/v1/health").status == 200).then_some(())
    });
    group.wait_in_step();
    group.master.kill9();
    assert_eq!(wait_for_failover(&daemon, &name)["outcome"], "done");
}

/// The jars that Debian's ZooKeeper needs for TLS, in addition to those that it lists itself.
const ZOOKEEPER_JARS: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar:\
                              /usr/share/java/netty-codec.jar:/usr/share/java/netty-resolver.jar";

/// A ZooKeeper that speaks only TLS, and only with clients that have a certificate.
fn zookeeper(authority: &Authority, port: &Port, dir: &Path) -> Owned {
    let (cert, key) = authority.sign("127.0.0.1");
    let read = |path: &Path| fs::read_to_string(path).expect("the authority wrote it");
    let store = dir.join("store.pem");
    fs::write(&store, read(&key) + &read(&cert)).expect("the directory is ours");
    let config = format!(
        "tickTime=500\ndataDir={}\nsecureClientPort={}\nsecureClientPortAddress=127.0.0.1\n\
         maxSessionTimeout=60000\nadmin.enableServer=false\nforceSync=no\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}\n",
        text(&dir.join("data")),
        port.number(),
        text(&store),
        text(&authority.file())
    );
    let path = dir.join("zoo.cfg");
    fs::write(&path, config).expect("the directory is ours");
    let mut command = child::command("java");
    command.args(["-Xmx64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]);
    command.args([ZOOKEEPER_JARS, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]).arg(path);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    Owned::start(command).expect("it is installed")
}

#[test]
fn nodes_agree_through_a_zookeeper_that_wants_certificates() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (authority, other) = (Authority::new(), Authority::new());
    let (port, dir) = (Port::take(), common::temporary_dir());
    let _zookeeper = zookeeper(&authority, &port, dir.path());
    let addr = format!("127.0.0.1:{}", port.number());
    let (cert, key) = authority.sign("node");
    let trusted = dir.path().join("trusted.pem");
    fs::copy(other.file(), &trusted).expect("the directory is ours");
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = Cluster::plan(3)
        .through(Agree::Zk, &addr)
        // Nothing here waits for the end of a session, and other tests may keep the machine busy.
        .set("-zk_session_timeout_ms=8000")
        .set(&format!("-zk_ca_file={}", text(&trusted)))
        .set(&format!("-masters={name}"));

    cluster.start(0);
    cluster.node(0).wait_for_log("not signed by an authority in zk_ca_file", PATIENCE * 3);
    // The file is read again for the next connection.
    fs::copy(authority.file(), &trusted).expect("the directory is ours");
    cluster.node(0).wait_for_log("set zk_cert_file and zk_key_file", PATIENCE);
    cluster.stop(0);

    cluster.set_for_all(&format!("-zk_cert_file={}", text(&cert)));
    cluster.set_for_all(&format!("-zk_key_file={}", text(&key)));
    cluster.start_all();
    cluster.wait_until_guarded(&name, &group.addrs());
    group.wait_in_step();
    group.master.kill9();
    assert_eq!(cluster.wait_for_failover(&name)["outcome"], "done");
}

/// Redis accepts all of these.
#[test]
fn a_certificate_or_key_that_is_not_supported_is_named_with_a_remedy() {
    let dir = common::temporary_dir();
    let [cert, key] = ["cert", "key"].map(|name| dir.path().join(name));
    let openssl = |args: &str| {
        let mut openssl = child::command("openssl");
        let made = openssl.args(args.split(' ')).current_dir(dir.path()).output();
        assert!(made.expect("openssl is installed").status.success(), "{args}");
    };
    let make = |curve: &str| {
        openssl(&format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN=db -keyout key -out cert"
        ));
    };
    make("P-521");
    let [own_cert, own_key] = own_certificate(&cert, &key);
    let ca = format!("-redis_ca_file={}", text(&cert));
    let refusal = Daemon::run(&[&ca, &own_cert, &own_key], &[]).stderr;
    assert!(refusal.contains("has a key that is not supported: use RSA"), "{refusal}");

    make("P-256");
    let port = Port::take();
    let options = common::Options::new()
        .set("tls-port", &port.number().to_string())
        .set("tls-auth-clients", "no")
        .set("tls-cert-file", text(&cert))
        .set("tls-key-file", text(&key));
    let _server = common::Server::start(ServerKind::Redis, &options);
    let master = format!("127.0.0.1:{}", port.number());
    let daemon = Daemon::start(&[&ca, "-redis_server_name=*", &format!("-masters={master}")]);
    daemon.wait_for(&master, PATIENCE, |view| view.to_string().contains("with basicConstraints"));
}
