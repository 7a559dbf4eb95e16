//! The current failure of an instance, and when it makes the instance count as *down*.

use std::time::Duration;

use super::Watch;
use crate::event::Probed;
use crate::mutation::Mutation;
use crate::policy::Policy;
use crate::time::Time;
use crate::view::{Death, State};

/// A failure that no valid reply has ended yet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Outage {
    /// The end of the connection, the refusal, or the sending of the first unanswered probe.
    since: Time,
    /// Since when the host has refused connections.
    refused: Option<Time>,
    /// A new connection was accepted during this failure.
    accepted: bool,
    /// The last connection attempt got no answer at all.
    unreached: bool,
    /// When a connection was accepted again after unanswered attempts.
    reached: Option<Time>,
    /// A new connection was attempted during this failure.
    tried_fresh: bool,
    /// A probe went unanswered past its deadline, or was refused: more than an ended connection.
    away: bool,
    /// Silence does not count before this moment.
    down_not_before: Time,
    /// This node stalled: a refusal does not count until there is another one.
    needs_new_answer: bool,
}

impl Outage {
    pub(super) fn begin(since: Time) -> Self {
        Self { since, ..Self::default() }
    }

    /// The same failure without its times, to see whether a probe showed anything new.
    pub(super) fn without_times(self) -> Self {
        let none = Time::ZERO;
        Self {
            since: none,
            refused: self.refused.map(|_| none),
            reached: self.reached.map(|_| none),
            down_not_before: none,
            ..self
        }
    }

    /// The host refused a connection. Returns whether that is new.
    pub(super) fn note_refused(&mut self, now: Time) -> bool {
        let known = self.refused.is_some() && !self.needs_new_answer;
        self.refused.get_or_insert(now);
        (self.needs_new_answer, self.away, self.tried_fresh) = (false, true, true);
        !known
    }

    /// A probe failed in another way than by a refusal.
    pub(super) fn note_failed(&mut self, outcome: &Probed) {
        (self.refused, self.tried_fresh) = (None, true);
        self.away |= !matches!(outcome, Probed::Ended);
        self.accepted |= matches!(outcome, Probed::Ended | Probed::Garbage(_));
        self.unreached |= matches!(outcome, Probed::Unreachable(_));
    }

    /// The host accepted a connection. An instance that was down in another way gets the time to answer on it.
    pub(super) fn note_accepted(&mut self, now: Time, is_down: bool, policy: &Policy) {
        if is_down && (!self.accepted || self.refused.is_some()) {
            self.down_not_before = self.down_not_before.max(now + policy.corroboration_timeout);
        }
        (self.accepted, self.refused) = (true, None);
        if std::mem::take(&mut self.unreached) {
            self.reached = Some(now);
        }
    }

    /// A probe got no answer by its deadline.
    pub(super) fn note_overdue(&mut self) {
        self.away = true;
    }

    /// A probe was sent on a new connection. The first one gets some time, however late this node sends it.
    pub(super) fn note_probe(&mut self, now: Time, policy: &Policy) {
        if !std::mem::replace(&mut self.tried_fresh, true) {
            self.down_not_before = self.down_not_before.max(now + policy.max_down_time / 4);
        }
    }

    /// This node could not open that connection, so it counts as not tried, unless an earlier one was accepted or timed out.
    pub(super) fn note_not_sent(&mut self) {
        self.tried_fresh = self.accepted || self.unreached;
    }

    /// The instance had the time to answer and did not, which proves as much as another refusal.
    pub(super) fn note_proven(&mut self) {
        self.needs_new_answer = false;
    }

    /// This node has stalled for that long. Returns whether the instance has to be probed again: not if it was down and refused
    /// a connection a moment ago.
    pub(super) fn exclude_stall(
        &mut self,
        (now, stalled): (Time, Duration),
        was_down: bool,
        refused_at: Option<Time>,
        policy: &Policy,
    ) -> bool {
        self.down_not_before = now + policy.corroboration_timeout;
        let is_recent = refused_at.is_some_and(|at| now.since(at) <= policy.dead_interval);
        if was_down && self.refused.is_some() && is_recent {
            return false;
        }
        // An instance that was down has to fail once more, but not for the whole down time again.
        if !was_down {
            self.since = (self.since + stalled).min(now);
            self.refused = self.refused.map(|at| (at + stalled).min(now));
        }
        self.needs_new_answer = true;
        true
    }

    /// When the instance counts as down.
    pub(super) fn down_at(self, policy: &Policy) -> Option<Time> {
        let lasts = match policy.has(Mutation::Hasty) {
            true => policy.max_down_time / 10,
            false => policy.max_down_time,
        };
        let silent = self.tried_fresh.then_some((self.since + lasts).max(self.down_not_before));
        match self.refused.filter(|_| !self.needs_new_answer) {
            Some(since) => {
                let refused = since + policy.crash_down_time;
                Some(silent.map_or(refused, |silent| silent.min(refused)))
            }
            None => silent,
        }
    }
}

impl Watch {
    /// When the present trouble began.
    pub fn trouble_since(&self) -> Option<Time> {
        self.trouble.map(|trouble| trouble.since)
    }

    /// Whether it is in trouble, and still counts as up.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.trouble.is_some() && self.state == State::Up
    }

    /// Since when its host refuses connections, in the present trouble.
    pub fn refused_since(&self) -> Option<Time> {
        self.trouble.and_then(|trouble| trouble.refused)
    }

    /// Whether the instance is away: it refuses connections, or left a probe unanswered past its deadline.
    pub fn away(&self) -> bool {
        self.trouble.is_some_and(|trouble| trouble.away)
    }

    /// Whether the last attempt to reach it got no answer from its host.
    pub fn unreached(&self) -> bool {
        self.trouble.is_some_and(|trouble| trouble.unreached)
    }

    /// Whether it does not answer although its host accepts connections.
    pub(crate) fn hangs(&self) -> bool {
        self.trouble.is_some_and(|it| it.accepted && !it.unreached && it.refused.is_none())
    }

    /// When the host accepted a connection again after unanswered attempts, during the current failure.
    pub fn reached_at(&self) -> Option<Time> {
        self.trouble.and_then(|trouble| trouble.reached)
    }

    /// Whether the instance was down before this node stalled, and has since neither refused a connection nor had time to
    /// answer. No decision may rely on its state until then.
    pub fn needs_new_answer(&self) -> bool {
        self.state == State::Down && self.trouble.is_some_and(|trouble| trouble.needs_new_answer)
    }

    /// The kind of failure, if the instance is down.
    pub fn death(&self) -> Option<Death> {
        let trouble = self.trouble.filter(|_| self.state() == State::Down)?;
        Some(if trouble.refused.is_some() {
            Death::Refusing
        } else if trouble.accepted {
            Death::Hung
        } else {
            Death::Unreachable
        })
    }
}
