//! The cost of encryption in a failover, compared with no encryption. TLS is used from the
//! application to a front, from the front to the servers, between the servers, and from the nodes
//! to the servers. Messages between the nodes are encrypted too.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::common::certificates::{Authority, text};
use crate::common::encrypted::Encrypted;
use crate::common::ports::Port;
use crate::common::secure::{Secure, command};
use crate::common::{Cluster, Group, Writer, temporary_dir, wait_until};
use crate::monitor::plan;
use crate::scenario::{Bench, RECOVERY_LIMIT, ms, progress, settle};
use crate::table::{Row, Target};

/// Milliseconds from the kill until a server takes a write, and until the client of a front has its answer.
type Gaps = (f64, f64);

/// Uses three nodes. Runs with and without TLS alternate, so that other load on the machine affects
/// both.
pub(crate) fn kill9(bench: &Bench) -> Vec<Row> {
    let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
    let port = Port::take();
    let front = SocketAddr::from(([127, 0, 0, 1], port.number()));
    for run in 0..bench.runs(30) {
        plain.push(without_tls(bench, run, front));
        progress("3 nodes, kill -9 without TLS", run, plain[run].0);
        encrypted.push(with_tls(bench, run, front));
        progress("3 nodes, kill -9 with TLS", run, encrypted[run].0);
    }
    let mut rows = Vec::new();
    for (how, gaps) in [("without TLS", plain), ("with TLS", encrypted)] {
        let (direct, carried) = gaps.into_iter().unzip();
        for (what, gaps) in [("write gap", direct), ("through a front", carried)] {
            let name = format!("3 nodes, kill -9 {how}, {what}");
            rows.push(bench.row(&name, "ms", gaps, Target::None, ""));
        }
    }
    rows
}

fn without_tls(bench: &Bench, run: usize, front: SocketAddr) -> Gaps {
    let mut group = Group::start(bench.kind, 2);
    let _nodes = guard(bench, &group.addrs(), "", &front.to_string());
    gaps(run, &mut group, TcpStream::connect(front).expect("the front listens"))
}

fn with_tls(bench: &Bench, run: usize, front: SocketAddr) -> Gaps {
    let authority = Authority::new();
    let mut servers = Encrypted::start(bench.kind, &authority, "127.0.0.1", 2);
    let (ca, own) = (authority.file(), authority.sign("127.0.0.1"));
    let mut settings = "cluster_secret = 'only the nodes know this'\n".to_owned();
    for (key, file) in [
        ("redis_ca_file", &ca),
        ("redis_cert_file", &own.0),
        ("redis_key_file", &own.1),
        ("tls_client_ca_file", &ca),
        ("tls_cert_file", &own.0),
        ("tls_key_file", &own.1),
    ] {
        settings += &format!("{key} = '{}'\n", text(file));
    }
    let _nodes = guard(bench, &servers.addrs(), &settings, &format!("tls://{front}"));
    gaps(run, &mut servers.group, Secure::new(front, &ca, Some(&own)).connect())
}

/// Nodes that reach the servers at `addrs`, the master first. The first node has the front.
fn guard(bench: &Bench, addrs: &[String], settings: &str, front: &str) -> Cluster {
    let (name, dir) = (&addrs[0], temporary_dir());
    let config = |file: &str, content: &str| {
        let path = dir.path().join(file);
        fs::write(&path, content).expect("the directory is ours");
        format!("-config={}", text(&path))
    };
    let mut cluster = plan(bench).set(&format!("-masters={name}")).set(&config("all", settings));
    let with_front = format!("{settings}[[front]]\nlisten = '{front}'\ngroup = '{name}'\n");
    cluster.set_for(0, &config("first", &with_front));
    cluster.start_all();
    cluster.wait_until_guarded(name, addrs);
    cluster.leader_of_all();
    cluster
}

fn gaps(run: usize, group: &mut Group, mut client: impl Read + Write) -> Gaps {
    let mut write = || {
        wait_until("the front takes a write", RECOVERY_LIMIT, || {
            (command(&mut client, "SET front 1").expect("a reply") == "+OK").then_some(())
        });
    };
    write();
    group.wait_in_step();
    let mut writer = Writer::start(group);
    settle(run);
    let old = group.master.addr();
    let fault_at = group.master.kill9();
    write();
    let carried = fault_at.elapsed();
    let gap = writer.wait_for_gap(fault_at, &old, RECOVERY_LIMIT);
    writer.stop();
    (ms(gap.length), ms(carried))
}
