//! Gives the [schedule](crate::schedule) of an instance what it needs to know about that instance.

use std::time::Duration;

use super::Watch;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::policy::Policy;
use crate::schedule::{Condition, ROUND_TRIPS_TO_REPLY};
use crate::time::Time;
use crate::view::{How, State};

impl Watch {
    pub(super) fn condition(&self) -> Condition {
        match self.trouble_since() {
            None => Condition::Well { is_linked: self.facts().is_some_and(Facts::link_up) },
            Some(since) if self.state == State::Up => Condition::InDoubt(since),
            Some(since) => Condition::Lost(since),
        }
    }

    /// Asks for a probe by `at`, unless one that was sent at `since` or later is on its way.
    pub fn ask(&mut self, at: Time, since: Time) {
        let no_facts_at = self.last_reply.filter(|_| matches!(self.how, How::Busy | How::Auth));
        self.schedule.ask(at, since, self.condition(), no_facts_at);
    }

    /// About the longest time between two probes while it is lost.
    pub(crate) fn probe_gap(&self, policy: &Policy) -> Duration {
        self.schedule.probe_gap(policy)
    }

    /// The time within which an answer arrives unless it is held up, also on a new connection.
    pub(crate) fn usual_answer_within(&self, policy: &Policy) -> Duration {
        policy.corroboration_timeout + self.schedule.usual_wait() * ROUND_TRIPS_TO_REPLY
    }

    /// The policy has changed.
    pub(crate) fn reschedule(&mut self, now: Time, addr: &Addr, policy: &Policy) {
        self.schedule.reschedule(now, addr, self.condition(), policy);
    }

    /// There is a sign of life. Only the answer to a probe ends a silence, and the next regular one may come too late.
    pub(crate) fn recheck_trouble(&mut self, now: Time) {
        if self.trouble.is_some() {
            self.schedule.reconnect_now(now);
        }
    }

    /// Whether the answer that [`Self::ask`] wanted has come. True once for each question.
    pub fn take_awaited(&mut self) -> bool {
        self.facts.as_ref().is_some_and(|facts| self.schedule.take_awaited(facts.asked_at))
    }

    /// Probes a restarted master often while it loads its data. As soon as it is done, it accepts writes, and replicas copy it.
    pub fn hurry_loading(&mut self, now: Time, policy: &Policy) {
        if let Some(since) = self.loading_since().filter(|_| self.is_master()) {
            self.schedule.hurry(now, since, policy);
        }
    }

    /// Sets the number of failing instances. The higher it is, the less often a lost instance is probed.
    pub fn share_probes(&mut self, crowd: usize, policy: &Policy) {
        self.schedule.share_probes(crowd, policy);
    }

    /// Delays the probe after a refusal when many instances are in trouble; by at least `rush` once this one is down.
    pub fn delay_after_refusal(
        &mut self,
        now: Time,
        crowd: usize,
        rush: Duration,
        policy: &Policy,
    ) {
        let pause = if self.state == State::Down { rush } else { Duration::ZERO };
        self.schedule.delay_after_refusal(now, crowd, pause, policy);
    }

    /// Leaves a healthy instance alone for this time after its last reply, unless a decision waits for it.
    pub fn postpone_probe(&mut self, rush: Duration) {
        let may_wait = self.lost_since().is_none() && self.keys_asked().is_none();
        if let Some(last_reply) = self.last_reply.filter(|_| may_wait) {
            self.schedule.postpone(last_reply + rush);
        }
    }
}
