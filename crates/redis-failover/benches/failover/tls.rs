//! What encryption costs a failover: servers that speak TLS, beside the same without it.

use crate::common::certificates::{Authority, text};
use crate::common::encrypted::Encrypted;
use crate::common::{Group, Writer};
use crate::monitor::plan;
use crate::scenario::{Bench, RECOVERY_LIMIT, ms, progress, settle};
use crate::table::{Row, Target};

/// Three nodes. The runs with and without TLS take turns, so that a busy moment of the machine meets both.
pub(crate) fn kill9(bench: &Bench) -> Vec<Row> {
    let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
    let authority = Authority::new();
    let (cert, key) = authority.sign("node");
    let files = [
        format!("-redis_ca_file={}", text(&authority.file())),
        format!("-redis_cert_file={}", text(&cert)),
        format!("-redis_key_file={}", text(&key)),
    ];
    for run in 0..bench.runs(30) {
        let mut group = Group::start(bench.kind, 2);
        let addrs = group.addrs();
        plain.push(gap(bench, run, &mut group, &addrs, &[]));
        progress("3 nodes, kill -9 without TLS", run, plain[run]);
        let mut with_tls = Encrypted::start(bench.kind, &authority, "127.0.0.1", 2);
        let addrs = with_tls.addrs();
        encrypted.push(gap(bench, run, &mut with_tls.group, &addrs, &files));
        progress("3 nodes, kill -9 with TLS", run, encrypted[run]);
    }
    vec![
        bench.row("3 nodes, kill -9 without TLS, write gap", "ms", plain, Target::None, ""),
        bench.row("3 nodes, kill -9 with TLS, write gap", "ms", encrypted, Target::None, ""),
    ]
}

/// `addrs` are the addresses by which the nodes reach the servers, that of the master first.
fn gap(bench: &Bench, run: usize, group: &mut Group, addrs: &[String], files: &[String]) -> f64 {
    let mut cluster = plan(bench).set(&format!("-masters={}", addrs[0]));
    for file in files {
        cluster.set_for_all(file);
    }
    cluster.start_all();
    cluster.wait_until_guarded(&addrs[0], addrs);
    cluster.leader_of_all();
    group.wait_in_step();
    let mut writer = Writer::start(group);
    settle(run);
    let old = group.master.addr();
    let fault_at = group.master.kill9();
    let gap = writer.wait_for_gap(fault_at, &old, RECOVERY_LIMIT);
    writer.stop();
    ms(gap.length)
}
