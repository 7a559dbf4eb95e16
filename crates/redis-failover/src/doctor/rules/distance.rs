//! Servers and nodes that are too far away for the time that they have to answer.

use super::super::finding::{Code, Finding, FindingSeverity};
use super::Case;
use crate::config::COMMAND_TIMEOUT_MAX;

/// A command may need two round trips, because a connection that was quiet is checked first.
pub(super) fn servers(case: &Case<'_>) -> Vec<Finding> {
    let timeout = case.policy.command_timeout;
    let (severity, means) = match case.answered().all(|(_, answers)| answers.round_trip > timeout) {
        true => (FindingSeverity::Error, "while this node leads, a failover may never succeed"),
        false => (FindingSeverity::Warning, "a switchover with it, or its promotion, may fail"),
    };
    case.each(|addr, answers| {
        let advised = answers.round_trip * 3;
        if answers.round_trip * 5 / 2 <= timeout && advised <= COMMAND_TIMEOUT_MAX {
            return None;
        }
        let message = format!(
            "{addr} takes {} ms to answer, which is too long for the command timeout of {} ms: {means}",
            answers.round_trip.as_millis(),
            timeout.as_millis()
        );
        let fix = if advised <= COMMAND_TIMEOUT_MAX {
            format!(
                "if it is far away and not just busy, set command_timeout_ms = {} on every node",
                advised.as_millis().next_multiple_of(100)
            )
        } else {
            "if it is far away and not just busy, run the nodes closer to it".to_owned()
        };
        Some(Finding::new(severity, Code::DistantServer, Some(addr), message, fix))
    })
}

/// The others are a majority without a distant node, so nothing else shows the problem until one of them is down.
pub(super) fn nodes(case: &Case<'_>) -> Vec<Finding> {
    let timing = &case.cluster.timing;
    let slowest = timing.round_trips.iter().max_by_key(|(_, round_trip)| round_trip);
    let Some(((node, round_trip), election_max)) = slowest.zip(timing.election_max) else {
        return Vec::new();
    };
    if *round_trip * 2 <= election_max {
        return Vec::new();
    }
    let message = format!(
        "the node {node} takes {} ms to answer, and raft_election_max_ms is {}: when its vote is needed there may be no \
         leader, and a dead master is not replaced",
        round_trip.as_millis(),
        election_max.as_millis()
    );
    let min = (round_trip.as_millis() * 2).next_multiple_of(100);
    let fix = format!(
        "if it is far away and not just busy, set raft_election_min_ms = {min} and raft_election_max_ms = {} on every node; \
         ask the doctor at that node too, because the servers may be far from it",
        min * 2
    );
    vec![Finding::new(FindingSeverity::Warning, Code::DistantNode, None, message, fix)]
}
