//! Servers that are too far away for the time that a command has.

use super::super::finding::{Code, Finding};
use super::Case;
use crate::config::COMMAND_TIMEOUT_MAX;

/// A command may need two round trips, because a connection that was quiet is checked first.
pub(super) fn round_trip(case: &Case<'_>) -> Vec<Finding> {
    let timeout = case.policy.command_timeout;
    case.each(|addr, answers| {
        let needed = answers.round_trip * 5 / 2;
        if needed <= timeout {
            return None;
        }
        let message = format!(
            "{addr} takes {} ms to answer, and a command needs up to two answers within {} ms: a switchover with it \
             may be undone, and its promotion may need several attempts",
            answers.round_trip.as_millis(),
            timeout.as_millis()
        );
        let fix = if needed <= COMMAND_TIMEOUT_MAX {
            let ms = (answers.round_trip * 3).as_millis().next_multiple_of(100);
            format!(
                "if it is far away and not just busy, set command_timeout_ms = {} on every node",
                ms.min(COMMAND_TIMEOUT_MAX.as_millis())
            )
        } else {
            "if it is far away and not just busy, run the nodes closer to it".to_owned()
        };
        Some(Finding::warning(Code::DistantServer, addr, message, fix))
    })
}
