//! A hundred masters that die in the same instant.

use std::time::{Duration, Instant};

use crate::common::child::{Owned, kill9_together};
use crate::common::{Group, Writer, wait_until};
use crate::monitor::{Monitor, Who, both};
use crate::perfect;
use crate::scenario::{Bench, SETTLE, ms, progress};
use crate::spans::{self, Spans, spans_of};
use crate::table::{Row, Target};

const GROUPS: usize = 100;
/// Writing to two hundred servers every millisecond would use the whole machine.
const PERIOD: Duration = Duration::from_millis(20);
/// Requesting a hundred masters every millisecond would slow down the measured program.
const TOLD_PERIOD: Duration = Duration::from_millis(10);
/// Sentinel takes 20 s.
const LIMIT: Duration = Duration::from_secs(120);

/// What the clients of the killed servers saw.
struct Strike {
    killed_at: Instant,
    /// When all killed servers had exited.
    ended_at: Instant,
    /// The time from then to the first write of each group, shortest first.
    gaps: Vec<f64>,
}

struct Cost {
    strike: Strike,
    /// The time from the exit of the last server until a node reports all new masters.
    told: f64,
    /// The steps of each group's failover.
    spans: Vec<Spans>,
}

pub(crate) fn hundred(bench: &Bench) -> Vec<Row> {
    let (ours, sentinel) = both(bench, (5, 1), |who, _| kill_all(bench, who));
    let row = |name: &str, figure: fn(&Cost) -> f64, target| {
        let all = |costs: &[Cost]| costs.iter().map(figure).collect::<Vec<_>>();
        bench.row(name, "ms", all(&ours), target, "").beside(all(&sentinel))
    };
    let mut rows = vec![
        row(
            "100 masters at once, slowest first write after the last server's end",
            |c| c.strike.slowest(),
            Target::MedianAtMost(150.0),
        ),
        row(
            "100 masters at once, median first write after the last server's end",
            |c| c.strike.median(),
            Target::None,
        ),
        row("100 masters at once, a node tells of all after the last end", |c| c.told, {
            Target::None
        }),
        row("100 masters at once, from the kill to the last server's end", |c| c.strike.dying(), {
            Target::None
        }),
    ];
    let least: Vec<f64> = (0..bench.runs(5)).map(|_| least(bench).slowest()).collect();
    rows.push(bench.row(
        "100 masters at once, slowest first write, lower limit",
        "ms",
        least,
        Target::None,
        "",
    ));
    let all: Vec<&Spans> = ours.iter().flat_map(|cost| &cost.spans).collect();
    rows.extend(spans::rows(bench, "100 masters at once", &all));
    rows
}

fn kill_all(bench: &Bench, who: Who) -> Cost {
    let mut groups = start_groups(bench);
    let monitor = Monitor::start(bench, who, &groups);
    let told = monitor.told(TOLD_PERIOD, monitor.leader(), &groups);
    let strike = Strike::all(&mut groups);
    let told_at = groups
        .iter()
        .map(|group| told.wait_for(&group.replicas[0].addr(), strike.killed_at, LIMIT))
        .max()
        .expect("there are groups");
    let spans = groups.iter().map(|group| spans_of(&monitor, group)).collect();
    strike.progress(&format!("{who:?}"));
    Cost { told: ms(told_at.saturating_duration_since(strike.ended_at)), spans, strike }
}

/// The same with the ideal monitor of `perfect`.
fn least(bench: &Bench) -> Strike {
    let mut groups = start_groups(bench);
    let promoter = perfect::start(&groups);
    let strike = Strike::all(&mut groups);
    promoter.join().expect("it promotes all");
    strike.progress("perfect");
    strike
}

impl Strike {
    /// Kills all masters at once, and waits until each group is written to again.
    fn all(groups: &mut [Group]) -> Self {
        for group in &*groups {
            group.wait_in_step();
        }
        let mut writer = Writer::start_each(PERIOD, groups.iter().flat_map(Group::servers));
        for group in &*groups {
            writer.wait_for_write(&group.master.addr());
        }
        std::thread::sleep(SETTLE);
        let mut processes: Vec<&mut Owned> =
            groups.iter_mut().map(|group| group.master.process()).collect();
        let (killed_at, ended_at) = kill9_together(&mut processes);
        let gap = |group: &Group| {
            let replica = group.replicas[0].addr();
            let what = format!("{replica} takes writes");
            let first =
                wait_until(&what, LIMIT, || writer.first_write(killed_at, |addr| addr == replica));
            ms(first.ended_at.saturating_duration_since(ended_at))
        };
        let mut gaps: Vec<f64> = groups.iter().map(gap).collect();
        writer.stop();
        gaps.sort_by(f64::total_cmp);
        Self { killed_at, ended_at, gaps }
    }

    /// The time from the kill until all servers had exited.
    fn dying(&self) -> f64 {
        ms(self.ended_at - self.killed_at)
    }

    fn median(&self) -> f64 {
        self.gaps[self.gaps.len() / 2]
    }

    fn slowest(&self) -> f64 {
        self.gaps[self.gaps.len() - 1]
    }

    fn progress(&self, who: &str) {
        let what = format!("100 masters at once, {who}, gone after {:.1} ms", self.dying());
        progress(&what, 0, self.slowest());
    }
}

/// Starting a server is mostly waiting, so several are started at the same time.
fn start_groups(bench: &Bench) -> Vec<Group> {
    const AT_ONCE: usize = 4;
    let kind = bench.kind;
    std::thread::scope(|scope| {
        let parts: Vec<_> = (0..AT_ONCE)
            .map(|part| {
                let share = (part..GROUPS).step_by(AT_ONCE).count();
                scope.spawn(move || (0..share).map(|_| Group::start(kind, 1)).collect::<Vec<_>>())
            })
            .collect();
        parts.into_iter().flat_map(|part| part.join().expect("servers start")).collect()
    })
}
