//! A failover while many clients repeatedly send requests, subscribe and connect, as Sentinel
//! clients or through fronts.

use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::setpriority_process;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::child::{Owned, command};
use crate::common::ports::Port;
use crate::common::{Group, PATIENCE, temporary_dir, wait_until};
use crate::monitor::{NODES, Stage, plan};
use crate::scenario::{Bench, RECOVERY_LIMIT, ms, progress};
use crate::table::{Row, Target};

const RUNS: usize = 10;
/// This variable holds the kind of port and the addresses that a process floods.
const PROCESS: &str = "BENCH_FLOOD";
const CLIENTS: usize = 300;
/// The interval between the requests of each client. Together they send 6,000 a second.
const PERIOD: Duration = Duration::from_millis(50);
/// Longer than any answer.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// What is flooded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ports {
    Sentinel,
    Fronts,
}

impl Ports {
    /// The requests that clients send in turn, and whether each uses a new connection.
    fn questions(self) -> [(&'static str, bool); 3] {
        match self {
            Self::Sentinel => [
                ("SENTINEL MASTERS\r\n", false),
                ("PSUBSCRIBE *\r\n", false),
                ("SENTINEL MASTERS\r\n", true),
            ],
            Self::Fronts => {
                [("GET flood\r\n", false), ("INCR flood\r\n", false), ("INCR flood\r\n", true)]
            }
        }
    }
}

pub(crate) fn flood(bench: &Bench) -> Vec<Row> {
    let (mut calm, mut asked, mut carried) = (Vec::new(), Vec::new(), Vec::new());
    // Alternate the cases, so that other load on the machine affects all of them equally.
    for run in 0..bench.runs(RUNS) {
        calm.push(gap(bench, None, run));
        progress("without a flood", run, calm[run]);
        asked.push(gap(bench, Some(Ports::Sentinel), run));
        progress("in a flood of Sentinel clients", run, asked[run]);
        carried.push(gap(bench, Some(Ports::Fronts), run));
        progress("in a flood of clients at fronts", run, carried[run]);
    }
    let mut sorted = calm.clone();
    sorted.sort_by(f64::total_cmp);
    // The clients, the nodes and the servers share the same processors here.
    let twice = (2.0 * sorted[sorted.len() / 2]).ceil();
    vec![
        bench.row("kill -9 without clients, write gap", "ms", calm, Target::None, ""),
        bench.row(
            "kill -9 while 300 Sentinel clients ask 6,000 times a second, write gap",
            "ms",
            asked,
            Target::MedianAtMost(twice),
            "",
        ),
        bench.row(
            "kill -9 while 300 clients send 6,000 requests a second to fronts, write gap",
            "ms",
            carried,
            Target::MedianAtMost(twice),
            "",
        ),
    ]
}

fn gap(bench: &Bench, flooded: Option<Ports>, run: usize) -> f64 {
    let ports: [Port; NODES] = std::array::from_fn(|_| Port::take());
    let addrs = ports.each_ref().map(|port| format!("127.0.0.1:{}", port.number()));
    let dir = temporary_dir();
    let plan = |group: &Group| {
        let mut cluster = plan(bench);
        for (node, addr) in addrs.iter().enumerate() {
            let flag = if flooded == Some(Ports::Fronts) {
                let file = dir.path().join(format!("{node}.toml"));
                let group = group.master.addr();
                let text = format!("[[front]]\nlisten = '{addr}'\ngroup = '{group}'\n");
                std::fs::write(&file, text).expect("the directory is ours");
                format!("-config={}", file.display())
            } else {
                format!("-sentinel_addr={addr}")
            };
            cluster.set_for(node, &flag);
        }
        cluster
    };
    let mut stage = Stage::through(bench, plan, run);
    let _flood = flooded.map(|ports| start(ports, &addrs));
    let old = stage.group().master.addr();
    let killed_at = stage.master().kill9();
    let gap = stage.writer.wait_for_gap(killed_at, &old, RECOVERY_LIMIT);
    stage.writer.stop();
    ms(gap.length)
}

/// Returns when every client has had an answer.
fn start(ports: Ports, addrs: &[String]) -> Owned {
    let myself = std::env::current_exe().expect("the program has a path");
    let mut command = command(myself);
    let ready = tempfile::NamedTempFile::new().expect("a file can be made");
    command
        .env(PROCESS, format!("{ports:?} {}", addrs.join(",")))
        .stdout(ready.reopen().expect("it is there"));
    let process = Owned::start(command).expect("this program can be started again");
    wait_until("every client is answered", PATIENCE, || {
        let answered = std::fs::metadata(ready.path()).expect("it is there").len();
        (answered >= CLIENTS as u64).then_some(())
    });
    process
}

/// If this process was started as the clients, sends requests until it is killed.
pub(crate) fn ask_if_told() {
    let Ok(told) = std::env::var(PROCESS) else { return };
    let (name, addrs) = told.split_once(' ').expect("both are told");
    let ports = if name == "Fronts" { Ports::Fronts } else { Ports::Sentinel };
    // Real clients run on other processors.
    setpriority_process(None, 19).expect("every process may give way");
    let addrs: Vec<SocketAddr> =
        addrs.split(',').map(|addr| addr.parse().expect("an address")).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime can be made").block_on(async {
        for number in 0..CLIENTS {
            let question = ports.questions()[number / NODES % 3];
            tokio::spawn(client(addrs[number % addrs.len()], question));
            tokio::time::sleep(PERIOD / u32::try_from(CLIENTS).expect("a few")).await;
        }
        std::future::pending::<()>().await;
    });
}

async fn client(addr: SocketAddr, (question, connects): (&str, bool)) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut answer = vec![0; ANSWER_BYTES_MAX];
    let mut open = None;
    for round in 0..u64::MAX {
        ticks.tick().await;
        let stream = match open.take() {
            Some(stream) if !connects => Ok(stream),
            _ => TcpStream::connect(addr).await,
        };
        let Ok(mut stream) = stream else { continue };
        let asked = stream.write_all(question.as_bytes()).await;
        if asked.is_err() || !matches!(stream.read(&mut answer).await, Ok(1..)) {
            continue;
        }
        if round == 0 {
            print!(".");
            let _ = std::io::Write::flush(&mut std::io::stdout());
        }
        open = Some(stream);
    }
}
