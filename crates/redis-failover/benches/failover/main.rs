//! `make bench`: measures the program's targets on real servers.
//!
//! Prints one table, and writes `target/bench.json` in the workspace. Names on the command line
//! select scenarios. These are compared with Sentinel:
//! `kill9 hang host shutdown leader switchover return hundred idle large`. The others are
//! `single flicker busy obstacles flood front emptied fencing together overload` and
//! `fleets commit tls stores takeover`. Environment variables:
//!
//! - `BENCH_QUICK=1`: few runs, to try the benchmark itself;
//! - `BENCH_ALONE=1`: without Sentinel, which takes most of the time;
//! - `BENCH_KIND=valkey`: Valkey instead of Redis; `ledisdb`: LedisDB;
//! - `BENCH_BINARY=path`: another build of the program.
//!
//! For the comparison, three Sentinel processes face the same faults in the same run. The same
//! observers write to every server and query every node each millisecond. Other load on the machine
//! adds noise, so compare medians and ratios.

#![allow(clippy::print_stdout, reason = "the table is what this program is for")]

mod bare;
mod cluster;
#[path = "../../tests/common/mod.rs"]
mod common;
mod cost;
mod emptied;
mod fake;
mod faults;
mod fencing;
mod fleets;
mod flood;
mod front;
mod hundred;
mod idle;
mod idle_sentinel;
mod large;
mod monitor;
mod obstacles;
mod perfect;
mod returning;
mod scenario;
mod sentinel;
mod spans;
mod stores;
mod switchover;
mod table;
mod tls;

use std::path::PathBuf;

use common::{Daemon, ServerKind};
use scenario::Bench;
use table::Row;

/// A name on the command line and what it runs.
type Scenario = (&'static str, fn(&Bench) -> Vec<Row>);

const SCENARIOS: [Scenario; 25] = [
    ("kill9", faults::kill9),
    ("hang", faults::hang),
    ("host", faults::host),
    ("shutdown", faults::shutdown),
    ("leader", faults::leader),
    ("switchover", switchover::switchover),
    ("return", returning::returning),
    ("hundred", hundred::hundred),
    ("single", scenario::single),
    ("flicker", scenario::flicker),
    ("busy", obstacles::busy),
    ("obstacles", obstacles::obstacles),
    ("flood", flood::flood),
    ("front", front::front),
    ("emptied", emptied::emptied),
    ("fencing", fencing::fencing),
    ("idle", idle::idle),
    ("large", large::large),
    ("together", large::together),
    ("overload", large::overload),
    ("fleets", fleets::fleets),
    ("commit", cluster::commit),
    ("tls", tls::kill9),
    ("stores", stores::kill9),
    ("takeover", stores::takeover),
];

fn main() {
    fake::serve_if_told();
    bare::probe_if_told();
    flood::ask_if_told();
    common::keep_on_disk();
    // Cargo adds a flag of its own.
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    for name in &wanted {
        let known = SCENARIOS.iter().any(|(known, _)| known == name);
        assert!(known, "{name:?} is none of {:?}", SCENARIOS.map(|(name, _)| name));
    }
    let bench = Bench {
        binary: std::env::var_os("BENCH_BINARY").map_or_else(Daemon::binary, PathBuf::from),
        kind: match std::env::var("BENCH_KIND").as_deref() {
            Err(_) | Ok("redis") => ServerKind::Redis,
            Ok("valkey") => ServerKind::Valkey,
            Ok("ledisdb") => ServerKind::Ledisdb,
            Ok(other) => panic!("BENCH_KIND is redis, valkey or ledisdb, not {other:?}"),
        },
        quick: std::env::var_os("BENCH_QUICK").is_some(),
        alone: std::env::var_os("BENCH_ALONE").is_some(),
    };
    let mut rows = Vec::new();
    for (name, run) in SCENARIOS {
        if wanted.is_empty() || wanted.iter().any(|w| w == name) {
            rows.extend(run(&bench));
            // Write after each scenario, so that a failing one does not lose the earlier figures.
            table::write_json(&rows);
        }
    }
    table::print(&rows);
}
