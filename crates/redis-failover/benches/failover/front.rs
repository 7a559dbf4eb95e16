//! What a front costs: the same requests sent to the server itself, through HAProxy and through a front.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::common::child::{Owned, command, cpu_time, memory_kb};
use crate::common::ports::Port;
use crate::common::{Daemon, Options, PATIENCE, Server, temporary_dir, wait_until};
use crate::scenario::{Bench, count, progress};
use crate::table::{Row, Target};

const RUNS: usize = 5;
const CLIENTS: &str = "50";
/// The loads of a run: pipeline depth, value size in bytes, and number of requests.
const LOADS: [(u32, u32, u32); 4] =
    [(1, 100, 100_000), (16, 100, 800_000), (1, 100_000, 20_000), (16, 100_000, 20_000)];
/// The number of idle connections, if there are enough descriptors.
const IDLE_MAX: u64 = 10_000;

/// A route to the server.
struct Way {
    name: &'static str,
    port: u16,
    /// The proxy process, if there is one.
    pid: Option<u32>,
}

/// The results of one run.
struct Figures {
    per_second: f64,
    median_ms: f64,
    p99_ms: f64,
    cpu_us: f64,
}

pub(crate) fn front(bench: &Bench) -> Vec<Row> {
    let server = Server::start(bench.kind, &Options::new().set("maxclients", "30000"));
    let (haproxy_port, front_port) = (Port::take(), Port::take());
    let haproxy = haproxy(&server, &haproxy_port);
    let node = bench.start(&[&format!("-masters={}", server.addr())]);
    let front = front_to(bench, &server, &node, &front_port);
    let ways = [
        Way { name: "directly", port: server.port(), pid: None },
        Way { name: "through HAProxy", port: haproxy_port.number(), pid: Some(haproxy.pid()) },
        Way { name: "through a front", port: front_port.number(), pid: Some(front.pid()) },
    ];
    for way in &ways {
        let connect = || TcpStream::connect(("127.0.0.1", way.port)).ok();
        wait_until("every way is open", PATIENCE, connect);
    }
    let mut rows = Vec::new();
    for (pipeline, bytes, requests) in LOADS {
        let mut figures: [Vec<Figures>; 3] = [const { Vec::new() }; 3];
        for run in 0..bench.runs(RUNS) {
            // Alternate the routes, so that other load on the machine affects all of them equally.
            for (way, figures) in ways.iter().zip(&mut figures) {
                let requests = if bench.quick { requests / 10 } else { requests };
                figures.push(way.measure(pipeline, bytes, requests));
                let what = format!("{bytes} bytes, {pipeline} at a time, {}", way.name);
                progress(&what, run, figures[run].per_second);
            }
        }
        for (way, figures) in ways.iter().zip(&figures) {
            let mut add = |what: &str, unit, figure: fn(&Figures) -> f64| {
                let name = format!("{bytes} bytes, {pipeline} at a time, {}: {what}", way.name);
                let values = figures.iter().map(figure).collect();
                rows.push(bench.row(&name, unit, values, Target::None, ""));
            };
            add("requests", "/s", |figures| figures.per_second);
            add("median", "ms", |figures| figures.median_ms);
            add("99th percentile", "ms", |figures| figures.p99_ms);
            if way.pid.is_some() {
                add("CPU for each request", "µs", |figures| figures.cpu_us);
            }
        }
    }
    for way in &ways {
        if let Some(pid) = way.pid {
            let name = format!("{}: memory of an idle connection", way.name);
            rows.push(bench.row(&name, "KB", vec![way.idle_kb(pid)], Target::None, ""));
        }
    }
    rows
}

fn haproxy(server: &Server, port: &Port) -> Owned {
    let dir = temporary_dir();
    let file = dir.path().join("haproxy.cfg");
    let text = format!(
        "global\n  maxconn {}\ndefaults\n  mode tcp\n  timeout connect 1s\n  timeout client 1h\n  timeout server 1h\n\
         listen redis\n  bind 127.0.0.1:{}\n  server redis {}\n",
        idle_connections() + 200,
        port.number(),
        server.addr()
    );
    std::fs::write(&file, text).expect("the directory is ours");
    let mut haproxy = command("haproxy");
    haproxy.arg("-db").arg("-f").arg(&file);
    let haproxy = Owned::start(haproxy).expect("haproxy is installed");
    // The proxy has read its file once it listens.
    let connect = || TcpStream::connect(("127.0.0.1", port.number())).ok();
    wait_until("HAProxy listens", PATIENCE, connect);
    haproxy
}

/// A front alone, without the work of a node.
fn front_to(bench: &Bench, server: &Server, node: &Daemon, port: &Port) -> Owned {
    let mut front = command(&bench.binary);
    front
        .args(["front", "--group", &server.addr(), "--nodes", &format!("http://{}", node.http())])
        .args(["--listen", &format!("127.0.0.1:{}", port.number())]);
    Owned::start(front).expect("the program can be started")
}

/// As many as fit below the limit of open files of both proxies, which need two for each.
fn idle_connections() -> u64 {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (limit / 2).saturating_sub(500).min(IDLE_MAX)
}

impl Way {
    /// Half of the requests write, half read.
    fn measure(&self, pipeline: u32, bytes: u32, requests: u32) -> Figures {
        let used = || self.pid.map(cpu_time).unwrap_or_default();
        let before = used();
        let answer = Command::new("redis-benchmark")
            .args([
                "--csv",
                "-t",
                "set,get",
                "-r",
                "100",
                "-c",
                CLIENTS,
                "-p",
                &self.port.to_string(),
            ])
            .args(["-P", &pipeline.to_string(), "-d", &bytes.to_string()])
            .args(["-n", &(requests / 2).to_string()])
            .output()
            .expect("redis-benchmark is installed");
        let used = used() - before;
        let text = String::from_utf8_lossy(&answer.stdout).into_owned();
        // "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms",…
        let tests: Vec<Vec<f64>> = text
            .lines()
            .skip(1)
            .map(|line| {
                line.split(',').filter_map(|field| field.trim_matches('"').parse().ok()).collect()
            })
            .collect();
        let [set, get] = &tests[..] else { panic!("{text}") };
        Figures {
            per_second: 2.0 / (1.0 / set[0] + 1.0 / get[0]),
            median_ms: f64::midpoint(set[3], get[3]),
            p99_ms: set[5].max(get[5]),
            cpu_us: used.as_secs_f64() * 1e6 / f64::from(requests),
        }
    }

    /// Each connection has had an answer, so it is connected to the server.
    fn idle_kb(&self, pid: u32) -> f64 {
        use std::io::{Read as _, Write as _};
        let (before, _) = memory_kb(pid);
        let connections: Vec<TcpStream> = (0..idle_connections())
            .map(|_| {
                let mut connection =
                    TcpStream::connect(("127.0.0.1", self.port)).expect("there is room");
                connection.write_all(b"PING\r\n").expect("it is open");
                connection.read_exact(&mut [0; 7]).expect("it is answered");
                connection
            })
            .collect();
        std::thread::sleep(Duration::from_secs(1));
        let (after, _) = memory_kb(pid);
        let more = usize::try_from(after.saturating_sub(before)).expect("it fits");
        count(more) / count(connections.len())
    }
}
