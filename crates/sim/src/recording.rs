//! Replays the journal of a real node with the current core.

use std::fmt;
use std::io::{BufRead, Read as _};

use failover_core::journal::{Departure, Line, Replay};
use failover_core::time::Time;

use crate::journal;

/// The maximum line length. It is enough for a record of twenty thousand groups.
const LINE_BYTES_MAX: u64 = 256 << 20;

/// The summary of a replay in which the core repeated all recorded actions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// How often the node was started.
    pub runs: u64,
    /// The number of events.
    pub events: u64,
    /// The number of actions.
    pub actions: u64,
    /// Whether the last line is incomplete.
    pub is_torn: bool,
}

/// Why a replay stopped early.
#[derive(Clone, Debug, PartialEq)]
pub struct Stopped {
    /// The line number, counted from 1.
    pub line: u64,
    /// The reason.
    pub why: StopReason,
}

/// Why a line could not be replayed.
#[derive(Clone, Debug, PartialEq)]
pub enum StopReason {
    /// The line cannot be read, for this reason.
    Unreadable(String),
    /// The core's actions differ from the recorded ones.
    Departed(Departure),
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, why } = self;
        match why {
            StopReason::Unreadable(why) => write!(f, "line {line} is not a journal entry: {why}"),
            StopReason::Departed(departure) => write!(f, "line {line}: {departure}"),
        }
    }
}

/// Replays a journal, and describes its entries in readable lines.
///
/// # Errors
/// Returns the line at which the replay stopped, and the reason.
pub fn replay(mut text: impl BufRead, mut say: impl FnMut(&str)) -> Result<Replayed, Stopped> {
    let mut replayed = Replayed::default();
    let mut replay = Replay::new();
    let mut now = Time::ZERO;
    let mut bytes = Vec::new();
    let mut strange = None;
    let mut bytes_end_a_line = true;
    for number in 1.. {
        let stopped = |why| Stopped { line: number, why };
        bytes_end_a_line = bytes.ends_with(b"\n");
        bytes.clear();
        let read = text.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
        let read = read.map_err(|why| stopped(StopReason::Unreadable(why.to_string())))?;
        if read == 0 {
            break;
        }
        let parsed: Result<Line<'_>, _> = serde_json::from_slice(&bytes);
        if let Some(strange) = strange.take()
            && !matches!(parsed, Ok(Line::Began { .. }))
        {
            return Err(strange);
        }
        let line = match parsed {
            Ok(line) => line,
            // A killed process can leave an incomplete line, which is the last line of its run.
            Err(why) => {
                strange = Some(stopped(StopReason::Unreadable(why.to_string())));
                continue;
            }
        };
        let readable = match &line {
            Line::Began { me, .. } => {
                replayed.runs += 1;
                Some(format!("the node {me} starts"))
            }
            Line::Happened { at, event } => {
                replayed.events += 1;
                now = *at;
                Some(journal::event(event))
            }
            Line::Passed { at } => {
                now = *at;
                None
            }
            Line::Testified { at, group } => {
                now = *at;
                Some(format!("<- asked what it sees of {group}"))
            }
            Line::Did(action) => {
                replayed.actions += 1;
                Some(journal::action(action))
            }
        };
        if let Some(readable) = readable {
            say(&format!("{now} {readable}"));
        }
        replay.take(line).map_err(|departure| stopped(StopReason::Departed(departure)))?;
    }
    replayed.is_torn = strange.is_some();
    match strange {
        Some(strange) if bytes_end_a_line => Err(strange),
        Some(_) | None => Ok(replayed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_journal_is_refused_and_a_truncated_one_is_accepted() {
        let of = |text: &str| replay(text.as_bytes(), |_| {});
        assert_eq!(of(""), Ok(Replayed::default()));
        let stopped = of("{\"passed\":{\"at\":1}}\n").expect_err("no beginning");
        assert_eq!(stopped, Stopped { line: 1, why: StopReason::Departed(Departure::NotBegun) });
        let began = r#"{"began":{"version":1,"me":"a","policies":{}}}"#;
        let stopped = of(&format!("{began}\nnonsense\n")).expect_err("nonsense");
        assert!(stopped.to_string().starts_with("line 2 is not a journal entry"), "{stopped}");
        let torn = format!("{began}\n{{\"pass");
        let replayed = Replayed { runs: 1, is_torn: true, ..Replayed::default() };
        assert_eq!(of(&torn), Ok(replayed), "its beginning counts");
        let replayed = Replayed { runs: 2, ..Replayed::default() };
        assert_eq!(of(&format!("{torn}\n{began}\n")), Ok(replayed), "another run follows");
        assert!(of(&format!("{torn}\n")).is_err());
    }
}
