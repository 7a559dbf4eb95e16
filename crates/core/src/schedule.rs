//! When instances are probed. This module has all the rules for it; what an answer means is decided in [`crate::watch`].
//!
//! Each instance has a [`Schedule`]: the time of its next probe, and the probes that have no answer yet.
//!
//! # Calm groups
//!
//! An instance is probed once in `check_interval`, at its own place on a [`grid`], so that the load is even. A replica with a
//! working link is probed half as often, because the end of a connection is noticed without a probe. An instance that always
//! needs longer than that to answer is probed less often, and is not in doubt.
//!
//! Nearly all answers repeat the last one. A calm group notes them and makes no new decision (`Group::probed`).
//!
//! New groups are probed a few hundred at a time ([`StartQueue`]), because the first probe costs most.
//!
//! # Doubt
//!
//! | what happens | next probe | function |
//! |---|---|---|
//! | a decision needs fresh facts | when it asks for them, unless a probe is on its way | [`Schedule::ask`] |
//! | a decision needs a key count | on a new connection, until one answers; after 50 ms if the last one brought none | [`Schedule::ask_keys`] |
//! | the connection ends | at once, on a new connection | [`Schedule::connection_ended`] |
//! | a probe has no answer within [`Schedule::reply_deadline`] | at once, on a new connection | [`Schedule::reconnect_now`] |
//! | the new connection fails | after 1, 2, 4 … 25 ms; later once in `dead_interval` | [`Schedule::back_off`] |
//! | a restarted master loads its data | after 25 ms; later once in `dead_interval` | [`Schedule::hurry`] |
//! | the instance answers again | on the grid | [`Schedule::replied`] |
//!
//! When the connection to a master ends, its replicas are probed at the same time (`Group::ended`).
//!
//! # A hundred deaths at once
//!
//! Replacing many masters takes all the processor time of a node. The probes that prove a death are never delayed, but others
//! are. The [`Crowd`] counts the instances that are in trouble:
//!
//! - Those that are down share a fixed number of probes a second ([`Schedule::share_probes`]), and a refused connection is
//!   tried again later ([`Schedule::delay_after_refusal`]).
//! - While the crowd grows quickly, which is called a *rush*, healthy instances get a [`rush_pause`] after each answer,
//!   unless a decision waits for their facts or their key count.
//!
//! # Overload
//!
//! Silence is counted from the moment when a probe is due and taken, so no probe may wait in a queue after that. The [`Timers`]
//! wake a few groups at a time, and the driver sends their probes and reads all answers before it asks for more. A node that
//! cannot keep up therefore probes less often, and does not take its own delay for silence of the servers.

use std::collections::VecDeque;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::ProbeSeq;
use crate::policy::{DENSE_INSTANCES_MAX, LOST_PROBES_PER_SECOND_MAX, Policy};
use crate::time::Time;

mod crowd;
mod grid;
mod start;
mod timers;

pub(crate) use crowd::{Crowd, rush_pause};
pub(crate) use start::StartQueue;
pub(crate) use timers::{Timer, Timers};

/// Most unanswered probes of one instance that are remembered.
pub(crate) const UNANSWERED_MAX: usize = 8;
/// The first pause before a connection is opened again.
const RECONNECT_MIN: Duration = Duration::from_millis(1);
/// The same after a refused connection: no server starts sooner, and its replacement needs the processors.
const RESTART_MIN: Duration = Duration::from_millis(8);
/// The pause after a probe that did not bring what was asked for. Without it the instance would be asked as fast as it answers.
const NO_FACTS_PAUSE: Duration = Duration::from_millis(50);
/// A probe on a new connection needs round trips for TCP, TLS, the login and the question.
pub(crate) const ROUND_TRIPS_TO_REPLY: u32 = 4;

/// The state of an instance, as far as it matters for its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// It answers. `is_linked`: it is a replica with a working link.
    Well { is_linked: bool },
    /// It has not answered since this moment, and the next probes decide whether it is down.
    InDoubt(Time),
    /// It has not answered since this moment, and more probes prove nothing new.
    Lost(Time),
}

impl Condition {
    fn trouble_since(self) -> Option<Time> {
        match self {
            Self::Well { .. } => None,
            Self::InDoubt(since) | Self::Lost(since) => Some(since),
        }
    }
}

/// When one instance is probed.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    next_at: Time,
    /// Whether the next probe uses a new connection.
    next_is_fresh: bool,
    last_sent: ProbeSeq,
    /// The last probe that used a new connection.
    last_fresh: ProbeSeq,
    /// When that probe was sent.
    last_fresh_at: Time,
    /// The last probe before a connection ended. Replies up to this one are outdated.
    last_stale: ProbeSeq,
    /// Probes without an answer and when they were sent, the oldest first.
    unanswered: VecDeque<(ProbeSeq, Time)>,
    /// How long the last two replies were awaited.
    waits: [Duration; 2],
    /// A decision waits for the answer to a probe of this moment or later.
    awaited: Option<Time>,
    /// No extra probe is sent before this moment, because this node could not open a connection.
    no_extra_probe_before: Time,
    /// The pause after the next failed connection.
    backoff: Duration,
    /// The shortest pause between probes while the instance is lost.
    lost_pause: Duration,
    /// Its place on the grid.
    phase: Duration,
}

impl Schedule {
    /// The first probe is due at once.
    pub(crate) fn new(now: Time, addr: &Addr, policy: &Policy) -> Self {
        Self {
            next_at: now,
            next_is_fresh: true,
            last_sent: 0,
            last_fresh: 0,
            last_fresh_at: Time::ZERO,
            last_stale: 0,
            unanswered: VecDeque::new(),
            waits: [Duration::ZERO; 2],
            awaited: None,
            no_extra_probe_before: Time::ZERO,
            backoff: RECONNECT_MIN,
            lost_pause: Duration::ZERO,
            phase: grid::phase_of(addr, policy),
        }
    }

    pub(crate) fn next_at(&self) -> Time {
        self.next_at
    }

    /// How long a probe may stay unanswered before the instance is in doubt.
    pub(crate) fn reply_deadline(&self, policy: &Policy) -> Duration {
        let needed = self.usual_wait() * ROUND_TRIPS_TO_REPLY;
        policy.check_interval.max(needed).min(policy.max_down_time / 2)
    }

    /// About the longest time between two probes of a lost instance.
    pub(crate) fn probe_gap(&self, policy: &Policy) -> Duration {
        self.reply_deadline(policy) + self.lost_pause
    }

    /// A reply has arrived, which ends the oldest probe.
    pub(crate) fn note_wait(&mut self, now: Time) {
        if let Some((_, sent_at)) = self.unanswered.front() {
            self.waits = [self.waits[1], now.since(*sent_at)];
        }
    }

    /// The shorter of the last two waits, because a single late reply proves nothing.
    pub(crate) fn usual_wait(&self) -> Duration {
        self.waits[0].min(self.waits[1])
    }

    /// When the probes without an answer were sent, the oldest first.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = Time> {
        self.unanswered.iter().map(|(_, sent_at)| *sent_at)
    }

    /// Whether a probe of this moment or later is on its way.
    pub(crate) fn is_asked(&self, since: Time) -> bool {
        self.unanswered().any(|sent_at| sent_at >= since)
    }

    /// Whether this probe was sent before a connection ended.
    pub(crate) fn is_stale(&self, seq: ProbeSeq) -> bool {
        seq <= self.last_stale
    }

    /// Whether this is the last probe that used a new connection.
    pub(crate) fn is_last_fresh(&self, seq: ProbeSeq) -> bool {
        seq == self.last_fresh
    }

    /// Takes the probe that is due, and says whether it needs a new connection.
    pub(crate) fn take_due(
        &mut self,
        now: Time,
        condition: Condition,
        policy: &Policy,
    ) -> Option<(ProbeSeq, bool)> {
        if now < self.next_at {
            return None;
        }
        let in_trouble = condition.trouble_since().is_some();
        let fresh = std::mem::take(&mut self.next_is_fresh) || in_trouble;
        self.last_sent += 1;
        if fresh {
            (self.last_fresh, self.last_fresh_at) = (self.last_sent, now);
        }
        if self.unanswered.len() == UNANSWERED_MAX {
            // The oldest stays: silence is counted from it.
            self.unanswered.remove(1);
        }
        self.unanswered.push_back((self.last_sent, now));
        self.next_at = match in_trouble {
            true => now + self.reply_deadline(policy).max(self.pause_min(condition)),
            false => self.next_regular(now, condition, policy),
        };
        Some((self.last_sent, fresh))
    }

    /// A probe has ended, and so have all earlier ones. Returns when it was sent.
    pub(crate) fn probe_ended(&mut self, seq: ProbeSeq) -> Option<Time> {
        let ended = self.unanswered.partition_point(|(sent, _)| *sent <= seq);
        self.unanswered.drain(..ended).next_back().map(|(_, sent_at)| sent_at)
    }

    /// The instance gave a valid reply. `recovered`: that ended its trouble.
    pub(crate) fn replied(&mut self, now: Time, recovered: bool, is: Condition, policy: &Policy) {
        self.backoff = RECONNECT_MIN;
        if recovered || self.next_at <= now {
            self.next_at = self.next_regular(now, is, policy);
        }
        let given_up = self.unanswered.iter().any(|(seq, _)| *seq == self.last_fresh);
        if !self.unanswered.is_empty() && (recovered || given_up) {
            // These probes were sent during the silence that is over, or on a new connection that is closed when the old one
            // answers. Their missing answers say nothing about the present.
            self.unanswered.clear();
            self.next_at = now;
            self.next_is_fresh |= given_up && !recovered;
        }
    }

    /// A decision waits for a probe of the moment `since` or later, which is sent by `at`. An instance in trouble keeps its own
    /// pace. `no_facts_at` is the time of the last reply, if that brought no facts.
    pub(crate) fn ask(&mut self, at: Time, since: Time, is: Condition, no_facts_at: Option<Time>) {
        let earliest = no_facts_at.map_or(at, |reply| at.max(reply + NO_FACTS_PAUSE));
        if !self.is_asked(since) && is.trouble_since().is_none() {
            self.next_at = self.next_at.min(earliest.max(self.no_extra_probe_before));
        }
        self.awaited = self.awaited.max(Some(since));
    }

    /// Whether a decision waits for facts of this age. True once for each [`Self::ask`].
    pub(crate) fn take_awaited(&mut self, facts_of: Time) -> bool {
        self.awaited.take_if(|since| facts_of >= *since).is_some()
    }

    /// A decision waits for the key count, which a probe on a new connection always reads. `counted_at` is when the last probe
    /// that brought one was sent.
    pub(crate) fn ask_keys(&mut self, now: Time, counted_at: Option<Time>) {
        let brought_none = counted_at < Some(self.last_fresh_at);
        let at = if brought_none { now.max(self.last_fresh_at + NO_FACTS_PAUSE) } else { now };
        self.next_at = self.next_at.min(at);
        self.next_is_fresh = true;
    }

    /// The next probe is due now, on a new connection.
    pub(crate) fn reconnect_now(&mut self, now: Time) {
        self.next_at = now;
        self.next_is_fresh = true;
    }

    /// The other side ended a working connection.
    pub(crate) fn connection_ended(&mut self, now: Time) {
        self.unanswered.clear();
        self.last_stale = self.last_sent;
        self.backoff = RECONNECT_MIN;
        self.reconnect_now(now);
    }

    /// A new connection failed. The pause before the next one doubles each time.
    pub(crate) fn back_off(&mut self, now: Time, condition: Condition, policy: &Policy) {
        let is_recent = |since| now.since(since) < policy.reconnect_dense;
        let pause = match condition.trouble_since().is_some_and(is_recent) {
            true => self.backoff,
            false => self.backoff.max(policy.dead_interval),
        };
        self.backoff = (self.backoff * 2).min(policy.reconnect_interval_max);
        self.next_at = now + pause.max(self.pause_min(condition));
        self.next_is_fresh = true;
    }

    /// A new connection was refused.
    pub(crate) fn refused(&mut self, now: Time, condition: Condition, policy: &Policy) {
        self.backoff = self.backoff.max(RESTART_MIN);
        self.back_off(now, condition, policy);
    }

    /// A new connection was accepted and closed. A host does that while it removes a dead process, and refuses connections a
    /// moment later, so the first retry has no pause.
    pub(crate) fn new_connection_closed(
        &mut self,
        now: Time,
        condition: Condition,
        policy: &Policy,
    ) {
        let is_first = self.backoff == RECONNECT_MIN;
        self.back_off(now, condition, policy);
        if is_first {
            self.next_at = now + self.pause_min(condition);
        }
    }

    /// This node could not send the probe, which says nothing about the instance.
    pub(crate) fn not_sent(&mut self, now: Time, policy: &Policy) {
        self.unanswered.clear();
        self.no_extra_probe_before = now + NO_FACTS_PAUSE;
        self.next_at = now + self.reply_deadline(policy);
    }

    /// Probes an instance that answers as often as one that has been down since this moment.
    pub(crate) fn hurry(&mut self, now: Time, since: Time, policy: &Policy) {
        let is_recent = now.since(since) < policy.reconnect_dense;
        let pause = if is_recent { policy.reconnect_interval_max } else { policy.dead_interval };
        self.next_at = self.next_at.min(now + pause.max(self.lost_pause));
    }

    /// Limits the probes of a lost instance to its share, when `crowd` instances are in trouble.
    pub(crate) fn share_probes(&mut self, crowd: usize, policy: &Policy) {
        let crowd = u32::try_from(crowd).unwrap_or(u32::MAX);
        let pause = Duration::from_secs(1) * crowd / LOST_PROBES_PER_SECOND_MAX;
        self.lost_pause =
            if pause <= policy.reconnect_interval_max { Duration::ZERO } else { pause };
    }

    /// Delays the probe after a refusal by the size of the crowd, and at least by `pause`. One refusal is proof enough.
    pub(crate) fn delay_after_refusal(
        &mut self,
        now: Time,
        crowd: usize,
        pause: Duration,
        policy: &Policy,
    ) {
        let by_crowd = match u32::try_from(crowd.div_ceil(DENSE_INSTANCES_MAX)).unwrap_or(u32::MAX)
        {
            0 | 1 => Duration::ZERO,
            times => policy.reconnect_interval_max.saturating_mul(times).min(policy.check_interval),
        };
        self.next_at = self.next_at.max(now + pause.max(by_crowd));
    }

    /// Moves to the grid of a new `check_interval`, without waiting for the end of the old one.
    pub(crate) fn reschedule(&mut self, now: Time, addr: &Addr, is: Condition, policy: &Policy) {
        self.phase = grid::phase_of(addr, policy);
        self.next_at = self.next_at.min(self.next_regular(now, is, policy));
    }

    /// Delays the next probe, unless a decision waits for it.
    pub(crate) fn postpone(&mut self, until: Time) {
        if self.awaited.is_none() {
            self.next_at = self.next_at.max(until);
        }
    }

    /// This node stalled. That time does not count as silence of the instance.
    pub(crate) fn exclude_stall(&mut self, now: Time, stalled: Duration) {
        for (_, sent_at) in &mut self.unanswered {
            *sent_at = (*sent_at + stalled).min(now);
        }
    }

    fn next_regular(&self, now: Time, condition: Condition, policy: &Policy) -> Time {
        let is_linked = condition == Condition::Well { is_linked: true };
        let intervals = if is_linked { policy.settled_replica_intervals.max(1) } else { 1 };
        let wait = self.usual_wait().min(self.reply_deadline(policy));
        let from = if wait > policy.check_interval { now + wait } else { now };
        grid::next(from, policy.check_interval * intervals, self.phase)
    }

    /// A lost instance that accepts connections again is not hurried either: among many it may answer late, and each new
    /// connection would replace the last one before that.
    fn pause_min(&self, condition: Condition) -> Duration {
        if matches!(condition, Condition::Lost(_)) { self.lost_pause } else { Duration::ZERO }
    }
}
