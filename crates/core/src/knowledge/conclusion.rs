//! What is concluded about the group and shown to people: the named diagnosis, its reason, and why nothing is done.

use super::diagnosis::Diagnosis;
use crate::time::Time;

/// The last conclusion.
#[derive(Debug)]
pub(crate) struct Conclusion {
    diagnosis: Diagnosis,
    /// The reason at the time of the diagnosis.
    reason: String,
    since: Time,
    /// Why nothing is done although something is wrong.
    idle_because: Option<String>,
}

/// This node sees the master down, but others disagree or do not answer. Each variant has the reason.
#[derive(Clone, Debug)]
pub(crate) enum Dissent {
    /// A replica has news of the master, or voters see it up.
    Contradicted(String),
    /// Too few voters answer at all.
    QuorumLost(String),
}

impl Dissent {
    /// The dissent for too few votes, depending on whether voters are silent or see the master up.
    pub(crate) fn of_voters(are_silent: bool, why: String) -> Self {
        if are_silent { Self::QuorumLost(why) } else { Self::Contradicted(why) }
    }

    /// The sentence.
    pub(crate) fn why(&self) -> &str {
        match self {
            Self::Contradicted(why) | Self::QuorumLost(why) => why,
        }
    }
}

impl Conclusion {
    /// The initial state, before any instance has answered.
    pub(crate) fn new(now: Time) -> Self {
        Self {
            diagnosis: Diagnosis::NotYetSeen,
            reason: "no server has answered yet".to_owned(),
            since: now,
            idle_because: None,
        }
    }

    pub(crate) fn diagnosis(&self) -> Diagnosis {
        self.diagnosis
    }

    /// The reason at the time of the diagnosis.
    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }

    /// Since when the diagnosis is this one.
    pub(crate) fn since(&self) -> Time {
        self.since
    }

    /// Sets a new diagnosis.
    pub(crate) fn conclude(&mut self, now: Time, diagnosis: Diagnosis, reason: String) {
        self.diagnosis = diagnosis;
        self.since = now;
        self.reason = reason;
    }

    /// Why nothing is done although something is wrong.
    pub(crate) fn idle_because(&self) -> Option<&String> {
        self.idle_because.as_ref()
    }

    /// Notes why nothing is done although something is wrong.
    pub(crate) fn note_idle(&mut self, because: Option<String>) {
        self.idle_because = because;
    }
}
