//! Servers that are too far away for the time that a command has.

use super::super::finding::{Code, Finding};
use super::Case;
use crate::config::COMMAND_TIMEOUT_MAX;

/// A command may need two round trips, because a connection that was quiet is checked first.
pub(super) fn round_trip(case: &Case<'_>) -> Vec<Finding> {
    let timeout = case.policy.command_timeout;
    case.each(|addr, answers| {
        let advised = answers.round_trip * 3;
        if answers.round_trip * 5 / 2 <= timeout && advised <= COMMAND_TIMEOUT_MAX {
            return None;
        }
        let message = format!(
            "{addr} takes {} ms to answer, which is too long for commands that have {} ms: a switchover with it may be \
             undone, and its promotion may need several attempts",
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
        Some(Finding::warning(Code::DistantServer, addr, message, fix))
    })
}
