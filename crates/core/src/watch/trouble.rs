//! What is wrong with an instance for the moment, and when that becomes *down*.

use std::time::Duration;

use super::Watch;
use crate::mutation::Mutation;
use crate::policy::Policy;
use crate::time::Time;
use crate::view::{Death, How, State};

/// Something is wrong since a moment, and no valid reply came after it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Outage {
    /// The end of the connection, the refusal, or the sending of the first unanswered probe.
    pub(super) since: Time,
    /// Its host refuses connections since then.
    pub(super) refused: Option<Time>,
    /// A fresh connection was accepted since it began.
    pub(super) accepted: bool,
    /// The last one that was tried got no answer at all.
    pub(super) unreached: bool,
    /// When one was accepted again after some had got no answer.
    pub(super) reached: Option<Time>,
    /// A fresh connection was tried since it began.
    pub(super) tried_fresh: bool,
    /// A probe went unanswered past its deadline, or was refused: more than an ended connection.
    pub(super) away: bool,
    /// Silence does not count before this moment.
    pub(super) not_before: Time,
    /// This node was paused: a refusal does not count until there is another one.
    pub(super) unproven: bool,
}

impl Outage {
    /// The same trouble, whenever it began: two that differ are not the same news.
    pub(super) fn without_times(self) -> Self {
        let none = Time::ZERO;
        Self {
            since: none,
            refused: self.refused.map(|_| none),
            reached: self.reached.map(|_| none),
            not_before: none,
            ..self
        }
    }
}

impl Watch {
    /// It cannot be asked, or does not answer as a server does. Returns whether that says more than was known.
    pub(super) fn fail(
        &mut self,
        since: Time,
        how: How,
        detail: String,
        note: impl FnOnce(&mut Outage),
    ) -> bool {
        let before = self.signs();
        self.how = how;
        let trouble = self.begin_trouble(since);
        trouble.refused = None;
        trouble.away = true;
        trouble.tried_fresh = true;
        note(trouble);
        let is_new = self.detail.as_ref() != Some(&detail);
        self.detail = Some(detail);
        is_new || before != self.signs()
    }

    /// Silence of a time in which this node itself was paused proves nothing, and what was known before it may be over:
    /// whatever is in trouble is looked at again, and is not down until that had time to be answered.
    pub fn discard(&mut self, stalled: Duration, now: Time, policy: &Policy) {
        self.absence.awake(now);
        self.schedule.discard(now, stalled);
        if let Some(loading) = &mut self.loading {
            loading.since = (loading.since + stalled).min(now);
        }
        let was_down = self.state == State::Down;
        let refused_at = self.absence.idle_at();
        let Some(trouble) = &mut self.trouble else { return };
        trouble.not_before = now + policy.corroboration_timeout;
        let is_young = refused_at.is_some_and(|at| now.since(at) <= policy.dead_interval);
        if was_down && trouble.refused.is_some() && is_young {
            // That is no older than what is known of it on any day.
            return;
        }
        // One that was found down has to refuse, or be silent, once more, and not for as long as it took to find that.
        if !was_down {
            trouble.since = (trouble.since + stalled).min(now);
            trouble.refused = trouble.refused.map(|at| (at + stalled).min(now));
        }
        trouble.unproven = true;
        self.schedule.reconnect_now(now);
    }

    /// Whether it was down before this node was paused, and was neither heard to refuse since nor had the time to answer: until
    /// then nothing is to be concluded from it.
    pub fn is_asked_anew(&self) -> bool {
        self.state == State::Down && self.trouble.is_some_and(|trouble| trouble.unproven)
    }

    /// It had the time to answer and did not, which proves as much as another refusal. Returns whether it was waited for.
    pub(super) fn answer_missed(&mut self) -> bool {
        let asked = self.is_asked_anew();
        if let Some(trouble) = &mut self.trouble {
            trouble.unproven = false;
        }
        asked
    }

    /// What is wrong, without times.
    pub(super) fn signs(&self) -> (How, Option<Outage>) {
        (self.how, self.trouble.map(Outage::without_times))
    }

    pub(super) fn begin_trouble(&mut self, since: Time) -> &mut Outage {
        self.trouble.get_or_insert(Outage {
            since,
            refused: None,
            accepted: false,
            unreached: false,
            reached: None,
            tried_fresh: false,
            away: false,
            not_before: Time::ZERO,
            unproven: false,
        })
    }
}

/// It is reading its data from disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loading {
    pub(super) since: Time,
    pub(super) restarted: bool,
}

/// When trouble becomes down.
pub(super) fn down_at(trouble: &Outage, policy: &Policy) -> Option<Time> {
    let lasts = match policy.has(Mutation::Hasty) {
        true => policy.max_down_time / 10,
        false => policy.max_down_time,
    };
    let silent = trouble.tried_fresh.then_some((trouble.since + lasts).max(trouble.not_before));
    match trouble.refused.filter(|_| !trouble.unproven) {
        Some(since) => {
            let refused = since + policy.crash_down_time;
            Some(silent.map_or(refused, |silent| silent.min(refused)))
        }
        None => silent,
    }
}

impl Watch {
    /// How it is dead, when it is down.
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
