//! The duration of each step of a failover, from the program's history.

use crate::common::scenario::failovers;
use crate::common::{Group, PATIENCE, wait_until};
use crate::monitor::Monitor;
use crate::scenario::Bench;
use crate::table::{Row, Target};

/// The steps of one failover, each with the milliseconds since the one before it.
pub(crate) type Spans = Vec<(String, f64)>;

const PARTS: [(&str, &str); 8] = [
    ("from the first sign until the port is known to refuse", "down"),
    ("until a quorum and the replicas agree", "dead_agreed"),
    ("until the hooks were asked", "vetted"),
    ("until the decision is committed", "committed"),
    ("until the promotion is sent", "promote_sent"),
    ("until the new master has answered", "promoted"),
    ("until that is recorded", "recorded"),
    ("until it is told", "told"),
];

/// Waits for the end of a group's failover. Ignores one that was decided and undone for lack of
/// processor time. Sentinel records no steps.
pub(crate) fn spans_of(monitor: &Monitor, group: &Group) -> Spans {
    let Monitor::Ours(cluster) = monitor else { return Vec::new() };
    let name = group.master.addr();
    let entry = wait_until(&format!("the failover of {name} is done"), PATIENCE, || {
        let node = cluster.node(*cluster.answering().first()?);
        failovers(node, &name).into_iter().find(|entry| entry["outcome"] == "done")
    });
    let mut before = 0.0;
    let mut spans = Vec::new();
    for step in entry["steps"].as_array().expect("the steps are a list") {
        let at = step["at_ms"].as_f64().expect("a step has a time");
        spans.push((step["name"].as_str().expect("a step has a name").to_owned(), at - before));
        before = at;
    }
    spans
}

/// A row for each step, over all of these failovers.
pub(crate) fn rows(bench: &Bench, what: &str, failovers: &[&Spans]) -> Vec<Row> {
    let row = |(part, step): &(&str, &str)| {
        let took = failovers.iter().filter_map(|spans| {
            spans.iter().find(|(name, _)| name == step).map(|(_, span)| span * 1000.0)
        });
        bench.row(&format!("{what}, {part}"), "us", took.collect(), Target::None, "")
    };
    PARTS.iter().map(row).collect()
}
