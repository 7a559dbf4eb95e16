//! Measures the processor time and the memory of a process that probes idle servers.

use std::time::Duration;

use crate::common::child::{cpu_time, memory_kb};
use crate::common::now;
use crate::fake::Fleet;
use crate::scenario::{Bench, progress};

const WINDOW: Duration = Duration::from_secs(5);
/// The startup work is over after this time.
const WARM_UP: Duration = Duration::from_secs(5);

/// The processor time of a process in several windows, as percent of a core and as microseconds per
/// probe.
#[derive(Default)]
pub(crate) struct Cost {
    pub(crate) percent: Vec<f64>,
    pub(crate) per_probe_us: Vec<f64>,
    pub(crate) memory_mb: Vec<f64>,
}

pub(crate) fn measure(bench: &Bench, what: &str, pid: u32, fleet: &Fleet) -> Cost {
    std::thread::sleep(WARM_UP);
    let mut cost = Cost { percent: Vec::new(), per_probe_us: Vec::new(), memory_mb: Vec::new() };
    for run in 0..if bench.quick { 1 } else { 5 } {
        let (before, from, probes) = (cpu_time(pid), now(), fleet.probes());
        std::thread::sleep(WINDOW);
        let used = (cpu_time(pid) - before).as_secs_f64();
        let probes = u32::try_from(fleet.probes() - probes).expect("a few thousand a second");
        cost.percent.push(100.0 * used / from.elapsed().as_secs_f64());
        cost.per_probe_us.push(1e6 * used / f64::from(probes.max(1)));
        let (resident_kb, _) = memory_kb(pid);
        cost.memory_mb.push(f64::from(u32::try_from(resident_kb).expect("it fits")) / 1024.0);
        progress(
            &format!("{} idle groups, {what}, % of a core", fleet.groups()),
            run,
            cost.percent[run],
        );
    }
    cost
}
