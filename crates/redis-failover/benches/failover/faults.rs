//! A master that dies, hangs or is shut down, and one that dies together with the node that guards it.

use std::time::{Duration, Instant};

use crate::common::child::kill9_together;
use crate::common::writer::{Outcome, Write};
use crate::common::{Group, Network, Options, now};
use crate::monitor::{Stage, both};
use crate::perfect;
use crate::scenario::{Bench, RECOVERY_LIMIT, count, ms};
use crate::spans::{self, Spans, spans_of};
use crate::table::{Row, Target};

/// The wait after the new master is reported. It exceeds the down time of both monitors, so that a
/// second failover would be seen.
const QUIET: Duration = Duration::from_millis(1500);

/// What one failover cost, in milliseconds and writes.
struct Cost {
    gap: f64,
    /// The gap from the end of the master's process. The time before that does not depend on the
    /// monitor.
    gap_after_end: f64,
    /// When the first node reports the new master, measured from the fault and from the first
    /// write.
    told: f64,
    told_after_write: f64,
    /// The same for the last node.
    told_by_all_after_write: f64,
    /// When a client of the old master first got no answer from it.
    end_seen: f64,
    lost: f64,
    promotions: f64,
    spans: Spans,
}

impl Cost {
    /// Measures the failover after a fault. The fault must be complete when this is called.
    fn of(stage: &mut Stage, fault_at: Instant, nodes: &[usize]) -> Self {
        let ended_at = now();
        let old = stage.group().master.addr();
        let gap = stage.writer.wait_for_gap(fault_at, &old, RECOVERY_LIMIT);
        let (first, last) = stage.told_by(nodes, &gap.addr, fault_at);
        let lost = stage.writer.lost(&old, stage.group().server(&gap.addr));
        std::thread::sleep(QUIET);
        stage.writer.stop();
        let writes = stage.writer.writes(&old);
        let failed = |write: &&Write| {
            write.answered_at >= fault_at && write.outcome != Outcome::Acknowledged
        };
        let end_seen = writes.iter().find(failed).map_or(fault_at, |write| write.answered_at);
        let after = |told: Instant| ms(told - fault_at) - ms(gap.length);
        Self {
            gap: ms(gap.length),
            gap_after_end: ms(gap.ended_at.saturating_duration_since(ended_at)),
            told: ms(first - fault_at),
            told_after_write: after(first),
            told_by_all_after_write: after(last),
            end_seen: ms(end_seen.saturating_duration_since(fault_at)),
            lost: count(lost),
            spans: spans_of(&stage.monitor, stage.group()),
            promotions: count(stage.promotions()),
        }
    }
}

fn costs(
    bench: &Bench,
    what: &str,
    runs: (usize, usize),
    strike: impl Fn(&mut Stage) -> Instant,
) -> (Vec<Cost>, Vec<Cost>) {
    both(bench, runs, |who, run| {
        let mut stage = Stage::set(bench, who, run);
        let fault_at = strike(&mut stage);
        let cost = Cost::of(&mut stage, fault_at, &[0, 1, 2]);
        stage.progress(what, run, cost.gap);
        cost
    })
}

/// A row over all runs, with our figure and Sentinel's.
fn row(
    bench: &Bench,
    name: &str,
    unit: &'static str,
    (ours, sentinel): &(Vec<Cost>, Vec<Cost>),
    figure: fn(&Cost) -> f64,
    target: Target,
) -> Row {
    let all = |costs: &[Cost]| costs.iter().map(figure).collect::<Vec<_>>();
    bench.row(name, unit, all(ours), target, "").beside(all(sentinel))
}

pub(crate) fn kill9(bench: &Bench) -> Vec<Row> {
    let costs = costs(bench, "kill -9", (50, 7), |stage| stage.master().kill9());
    let parts = parts(bench, &costs.0);
    let row = |name, unit, figure, target| row(bench, name, unit, &costs, figure, target);
    let least = (0..bench.runs(20)).map(|_| perfect::gap(bench)).collect();
    let mut rows = vec![
        row("kill -9, write gap", "ms", |c| c.gap, Target::MedianAndMax(8.0, 40.0)),
        bench.row("kill -9, write gap, lower limit", "ms", least, Target::None, ""),
        row("kill -9, the first node tells", "ms", |c| c.told, Target::None),
        row(
            "kill -9, the first node tells, after the first write",
            "ms",
            |c| c.told_after_write,
            Target::MedianAtMost(3.0),
        ),
        row(
            "kill -9, every node tells, after the first write",
            "ms",
            |c| c.told_by_all_after_write,
            Target::MedianAtMost(3.0),
        ),
        row("kill -9, acknowledged writes lost", "writes", |c| c.lost, Target::None),
        row("kill -9, promotions", "count", |c| c.promotions, Target::Always(1.0)),
    ];
    rows.extend(parts);
    rows
}

/// The time of each step. Before the first step, the only known time is when a client of the dead
/// master lost its connection.
fn parts(bench: &Bench, costs: &[Cost]) -> Vec<Row> {
    let name = "kill -9, from the kill until a client sees the end of its connection";
    let seen = costs.iter().map(|cost| cost.end_seen * 1000.0).collect();
    let mut rows = vec![bench.row(name, "us", seen, Target::None, "")];
    let all: Vec<&Spans> = costs.iter().map(|cost| &cost.spans).collect();
    rows.extend(spans::rows(bench, "kill -9", &all));
    rows
}

/// `max_down_time` 1 s, half of `check_interval` 100 ms until the next probe, and what the failover itself takes.
pub(crate) fn hang(bench: &Bench) -> Vec<Row> {
    let costs = costs(bench, "SIGSTOP", (20, 5), |stage| stage.master().stop());
    let row = |name, unit, figure, target| row(bench, name, unit, &costs, figure, target);
    vec![
        row("SIGSTOP, write gap", "ms", |c| c.gap, Target::MedianAndMax(1065.0, 1140.0)),
        row("SIGSTOP, the first node tells", "ms", |c| c.told, Target::None),
        row(
            "SIGSTOP, every node tells, after the first write",
            "ms",
            |c| c.told_by_all_after_write,
            Target::MedianAtMost(3.0),
        ),
        row("SIGSTOP, promotions", "count", |c| c.promotions, Target::Always(1.0)),
    ]
}

/// The master's host is gone, and no connection ends. There are no rows without network namespaces.
pub(crate) fn host(bench: &Bench) -> Vec<Row> {
    if Network::start(0).is_none() {
        return Vec::new();
    }
    let costs = both(bench, (10, 7), |who, run| {
        let network = Network::start(3).expect("network namespaces are available");
        let on: Vec<Options> = network.hosts().iter().map(|host| Options::new().on(host)).collect();
        let group = Group::start_each(bench.kind, &on[0], &on[1..]);
        let mut stage = Stage::with_group(bench, who, group, run);
        let fault_at = now();
        network.unplug(network.host(0));
        let cost = Cost::of(&mut stage, fault_at, &[0, 1, 2]);
        stage.progress("lost host", run, cost.gap);
        cost
    });
    let row = |name, unit, figure, target| row(bench, name, unit, &costs, figure, target);
    vec![
        row("lost host, write gap", "ms", |c| c.gap, Target::None),
        row("lost host, the first node tells", "ms", |c| c.told, Target::None),
        row("lost host, promotions", "count", |c| c.promotions, Target::Always(1.0)),
    ]
}

/// The server accepts no writes while it waits for its replicas, which is part of the gap.
pub(crate) fn shutdown(bench: &Bench) -> Vec<Row> {
    let costs = costs(bench, "SHUTDOWN", (10, 5), |stage| stage.master().shutdown());
    let row = |name, unit, figure, target| row(bench, name, unit, &costs, figure, target);
    vec![
        row("SHUTDOWN NOSAVE, write gap", "ms", |c| c.gap, Target::None),
        row("SHUTDOWN NOSAVE, write gap after the server's end", "ms", |c| c.gap_after_end, {
            Target::MedianAndMax(8.0, 40.0)
        }),
        row("SHUTDOWN NOSAVE, the first node tells", "ms", |c| c.told, Target::None),
        row("SHUTDOWN NOSAVE, acknowledged writes lost", "writes", |c| c.lost, Target::None),
        row("SHUTDOWN NOSAVE, promotions", "count", |c| c.promotions, Target::Always(1.0)),
    ]
}

/// The leader and the master die in the same instant.
pub(crate) fn leader(bench: &Bench) -> Vec<Row> {
    let costs = both(bench, (10, 5), |who, run| {
        let mut stage = Stage::set(bench, who, run);
        let leader = stage.monitor.leader();
        let mut both = [stage.monitor.process(leader), stage.groups[0].master.process()];
        if run % 2 == 1 {
            both.swap(0, 1);
        }
        let (fault_at, _) = kill9_together(&mut both);
        stage.monitor.bury(leader);
        let left: Vec<usize> = [0, 1, 2].into_iter().filter(|node| *node != leader).collect();
        let cost = Cost::of(&mut stage, fault_at, &left);
        stage.progress("leader and master", run, cost.gap);
        cost
    });
    let row = |name, unit, figure, target| row(bench, name, unit, &costs, figure, target);
    vec![
        row("leader and master kill -9 at once, write gap", "ms", |c| c.gap, {
            Target::MedianAtMost(700.0)
        }),
        row("leader and master kill -9 at once, a node tells", "ms", |c| c.told, Target::None),
        row(
            "leader and master kill -9 at once, promotions",
            "count",
            |c| c.promotions,
            Target::Always(1.0),
        ),
    ]
}
