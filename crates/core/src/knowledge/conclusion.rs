//! What is concluded about the group and shown to people: the named diagnosis, its reason, and why nothing is done.

use std::time::Duration;

use super::diagnosis::Diagnosis;
use crate::time::Time;
use crate::view::Severity;

/// The problems that come and go while a replica takes one full copy after another.
const RECURRING: [Diagnosis; 2] = [Diagnosis::NoEligibleReplica, Diagnosis::MasterRestartedEmpty];
/// After so many relapses, a moment without the problem no longer ends its diagnosis.
const RELAPSES_MAX: u32 = 5;
/// How long such a problem must be absent to count as over.
const OVER_AFTER: Duration = Duration::from_secs(10);
/// How long an error lasts before the log says why nothing is done. A change by hand is undone earlier.
const EXPLAIN_AFTER: Duration = Duration::from_secs(15);

/// The last conclusion.
#[derive(Debug)]
pub(crate) struct Conclusion {
    diagnosis: Diagnosis,
    /// The reason at the time of the diagnosis.
    reason: String,
    since: Time,
    /// When the diagnosis was last found to hold.
    found_at: Time,
    /// How often a [`RECURRING`] problem began under this master, with only short breaks and no other error in between.
    relapses: u32,
    /// Why nothing is done although something is wrong.
    idle_because: Option<String>,
    /// The log has said that for this diagnosis.
    is_explained: bool,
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
            found_at: now,
            relapses: 0,
            idle_because: None,
            is_explained: false,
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
        let was_break = now < self.since + OVER_AFTER
            && (self.diagnosis.severity(false) < Severity::Error
                || self.diagnosis.is_milder_than(diagnosis));
        if !was_break && !RECURRING.contains(&self.diagnosis) {
            self.forget_relapses();
        }
        self.relapses = self.relapses.saturating_add(u32::from(RECURRING.contains(&diagnosis)));
        self.diagnosis = diagnosis;
        self.since = now;
        self.found_at = now;
        self.reason = reason;
        self.is_explained = false;
    }

    /// Notes that the diagnosis still holds.
    pub(crate) fn confirm(&mut self, now: Time) {
        self.found_at = now;
    }

    /// If the problem comes and goes: when it counts as over, unless it is found again.
    pub(crate) fn over_at(&self) -> Option<Time> {
        (self.relapses >= RELAPSES_MAX && RECURRING.contains(&self.diagnosis))
            .then(|| self.found_at + OVER_AFTER)
    }

    /// Lets the next problem count as the first.
    pub(crate) fn forget_relapses(&mut self) {
        self.relapses = 0;
    }

    /// Why nothing is done although something is wrong.
    pub(crate) fn idle_because(&self) -> Option<&String> {
        self.idle_because.as_ref()
    }

    /// Notes why nothing is done although something is wrong.
    pub(crate) fn note_idle(&mut self, because: Option<String>) {
        self.idle_because = because;
    }

    /// A sentence for the log on why an error lasts, once for each diagnosis.
    pub(crate) fn take_explanation(&mut self, now: Time) -> Option<String> {
        let is_due = !self.is_explained
            && self.diagnosis.severity(false) == Severity::Error
            && now >= self.since + EXPLAIN_AFTER;
        let why = self.idle_because.as_ref().filter(|why| is_due && !self.reason.contains(*why))?;
        self.is_explained = true;
        Some(format!("still {}; not acting: {why}", self.diagnosis.name()))
    }
}
