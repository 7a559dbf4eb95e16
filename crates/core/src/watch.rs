//! What this node sees of one instance.
//!
//! A watch turns the outcomes of probes, and their absence, into *up*, *down* or *unknown*. It decides nothing about groups.
//! `schedule.rs` decides when the probes are sent.

use std::sync::Arc;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::{Health, ProbeSeq, Probed};
use crate::instance::Facts;
use crate::policy::Policy;
use crate::schedule::Schedule;
use crate::time::Time;
pub use crate::view::Death;
use crate::view::{How, State};
use comeback::Absence;
pub use comeback::Comeback;
use keys::KeyCounts;
use mark::Mark;
pub(crate) use resolution::FormerAddress;
use resolution::Resolution;
use trouble::Outage;

mod comeback;
mod keys;
mod mark;
mod past;
mod probes;
mod query;
mod resolution;
mod trouble;

/// The shortest time in which a host can restart after it disappears without closing its connections.
const GONE_MIN: Duration = Duration::from_secs(5);

/// One node's view of one instance.
#[derive(Clone, Debug)]
pub struct Watch {
    facts: Option<Facts>,
    mark: Mark,
    how: How,
    /// The human-readable message from the server or the operating system.
    detail: Option<String>,
    state: State,
    since: Time,
    watched_since: Time,
    last_reply: Option<Time>,
    /// The last time at which it may have accepted writes, by its answers.
    served_at: Option<Time>,
    trouble: Option<Outage>,
    /// Since when this node has lacked the files or ports for a probe.
    unprobed_since: Option<Time>,
    loading: Option<Loading>,
    /// Since when all its answers have said that it is loading or busy.
    blocked_since: Option<Time>,
    /// Whether the instance was away (down, silent, or restarted) since it was last seen as a replica.
    returned: bool,
    /// The last absence of the instance, and how it ended.
    absence: Absence,
    /// Since when the instance has been seen with its current role, links and history without interruption.
    standing_since: Time,
    /// Since when the instance has been a master, or has followed its current master.
    follows_since: Time,
    /// When the current process was first read, or last finished loading its data.
    process_since: Time,
    keys: KeyCounts,
    /// The latest time at which the instance provably received data from its master.
    heard_master: Option<Time>,
    past: past::Past,
    /// When the instance was first seen with its current replication history.
    history_since: Time,
    /// Since when the instance has answered without a failure.
    answers_since: Time,
    /// The time of the last sign that the process may have been replaced, regardless of its run id.
    doubted_at: Time,
    schedule: Schedule,
    /// The resolved address that answered last, if the instance is known by a host name.
    socket: Option<Arc<Addr>>,
    resolution: Resolution,
}

/// An instance is loading its data from disk.
#[derive(Clone, Copy, Debug)]
struct Loading {
    since: Time,
    restarted: bool,
}

impl Watch {
    /// Starts watching an instance. The first probe is due at once.
    pub fn new(now: Time, addr: &Addr, policy: &Policy) -> Self {
        Self {
            facts: None,
            mark: Mark::default(),
            how: How::Silent,
            detail: None,
            state: State::Unknown,
            since: now,
            watched_since: now,
            last_reply: None,
            served_at: None,
            trouble: None,
            unprobed_since: None,
            loading: None,
            blocked_since: None,
            returned: true,
            absence: Absence::default(),
            standing_since: now,
            follows_since: now,
            process_since: now,
            keys: KeyCounts::default(),
            heard_master: None,
            past: past::Past::default(),
            history_since: now,
            answers_since: now,
            doubted_at: now,
            schedule: Schedule::new(now, addr, policy),
            socket: None,
            resolution: Resolution::default(),
        }
    }

    /// Handles the outcome of a probe. Returns whether anything other than an age may have changed.
    pub fn probed(&mut self, now: Time, seq: ProbeSeq, outcome: Probed, policy: &Policy) -> bool {
        if matches!(outcome, Probed::Replied { .. }) {
            self.schedule.note_wait(now);
        }
        let asked_at = self.schedule.probe_ended(seq).unwrap_or(now);
        self.socket =
            if let Probed::Replied { socket, .. } = &outcome { socket.clone() } else { None };
        let unprobed_since = self.unprobed_since.take();
        match outcome {
            Probed::Replied { .. } if self.schedule.is_stale(seq) => false,
            Probed::Replied { health, mut facts, socket } => {
                let before = self.last_reply;
                let mut changed =
                    facts.as_mut().is_some_and(|facts| self.mark.take_from(now, facts));
                if let Some(facts) =
                    facts.as_ref().filter(|it| self.has_new_mark_since(it.asked_at))
                {
                    // A host that reboots closes no connection, and a new one may answer before the old one is reset.
                    self.doubted_at = self.doubted_at.max(facts.asked_at);
                }
                let process = facts.as_ref().map(|facts| facts.run_id.clone());
                let has_no_count = facts.as_ref().is_some_and(|facts| facts.keys.is_none());
                changed |= self.replied(now, asked_at, health, facts, policy);
                if has_no_count && !self.how.is_blocked() {
                    self.note_no_count(now, seq);
                }
                if let Some(socket) = &socket {
                    self.resolution.answered(socket, asked_at, before, self.same_process_since());
                }
                if let Some(run_id) = process {
                    self.resolution.note_process(run_id);
                }
                changed
            }
            Probed::Refused => {
                self.doubted_at = now;
                let is_new = self.begin_trouble(asked_at).note_refused(now);
                let changed = is_new || self.how != How::Refusing || self.detail.is_some();
                self.how = How::Refusing;
                self.detail = None;
                self.absence.note_idle(asked_at);
                self.schedule.refused(now, self.condition(), policy);
                changed
            }
            Probed::Ended => {
                self.doubted_at = now;
                let before = self.signs();
                self.begin_trouble(asked_at).note_failed(&outcome);
                self.how = How::Silent;
                self.schedule.new_connection_closed(now, self.condition(), policy);
                before != self.signs()
            }
            Probed::NotAsked(why) => {
                self.unprobed_since = unprobed_since.or(Some(asked_at));
                self.schedule.not_sent(now, policy);
                if let Some(trouble) = self.trouble.as_mut().filter(|_| self.state != State::Down) {
                    trouble.note_not_sent();
                }
                self.detail = Some(why);
                true
            }
            Probed::Garbage(ref why)
            | Probed::Unreachable(ref why)
            | Probed::Unresolved(ref why) => {
                let before = self.signs();
                self.begin_trouble(asked_at).note_failed(&outcome);
                self.schedule.back_off(now, self.condition(), policy);
                self.how = if let Probed::Garbage(_) = outcome {
                    How::Garbage
                } else if let Probed::Unresolved(_) = outcome {
                    How::Unresolved
                } else {
                    How::Silent
                };
                self.detail.replace(why.clone()).as_ref() != Some(why) || before != self.signs()
            }
        }
    }

    /// A new connection was accepted. An instance that was dead in another way is now either back or hung, so it gets time
    /// to answer the probe on this connection. Returns whether this is new information.
    pub fn accepted(&mut self, now: Time, policy: &Policy) -> bool {
        let before = self.signs();
        if self.unprobed_since.take().is_some() || self.unreached() {
            self.detail = None;
        }
        if let Some(trouble) = &mut self.trouble {
            trouble.note_accepted(now, self.state == State::Down, policy);
            if self.how == How::Refusing {
                self.how = How::Silent;
            }
        }
        before != self.signs()
    }

    /// The connection ended, and this node did not close it. Probes again at once, on a new connection.
    pub fn ended(&mut self, now: Time) {
        self.doubted_at = now;
        self.begin_trouble(now);
        self.schedule.connection_ended(now);
    }

    /// Brings the state up to date. Returns whether it changed, or silence began.
    pub fn update(&mut self, now: Time, policy: &Policy) -> bool {
        let mut changed = false;
        if let Some(asked_at) = self.waits_since()
            && now >= asked_at + self.schedule.reply_deadline(policy)
        {
            changed = true;
            self.begin_trouble(asked_at).note_overdue();
            self.how = How::Silent;
            self.detail = None;
            self.schedule.reconnect_now(now);
        }
        let state = match self.trouble {
            Some(trouble) if trouble.down_at(policy).is_some_and(|at| now >= at) => {
                changed |= self.needs_new_answer();
                self.begin_trouble(now).note_proven();
                State::Down
            }
            Some(_) if self.needs_new_answer() => self.state,
            // An instance in doubt stays up, because a successful reconnect means that it was never down. An instance that
            // was down by a refusal and accepts connections again is unknown until it replies or times out.
            Some(_) if self.last_reply.is_some() && self.state == State::Up => State::Up,
            None if self.last_reply.is_some() && self.how != How::Auth => State::Up,
            Some(_) | None => State::Unknown,
        };
        if state == self.state {
            return changed;
        }
        self.state = state;
        self.since = self.trouble_since().filter(|_| state == State::Down).unwrap_or(now);
        true
    }

    /// The probe that is due, and whether it needs a new connection.
    #[must_use = "the probe was noted as sent"]
    pub fn due(&mut self, now: Time, policy: &Policy) -> Option<(ProbeSeq, bool)> {
        let probe = self.schedule.take_due(now, self.condition(), policy)?;
        if let Some(trouble) = &mut self.trouble {
            trouble.note_probe(now, policy);
        }
        Some(probe)
    }

    /// When the next probe is due, or the next deadline for a reply expires.
    pub fn timeout(&self, policy: &Policy) -> Time {
        let mut at = self.schedule.next_at();
        if let Some(asked_at) = self.waits_since() {
            at = at.min(asked_at + self.schedule.reply_deadline(policy));
        }
        if self.state() != State::Down
            && let Some(down) = self.trouble.and_then(|trouble| trouble.down_at(policy))
        {
            at = at.min(down);
        }
        at
    }

    fn replied(
        &mut self,
        now: Time,
        asked_at: Time,
        health: Health,
        facts: Option<Box<Facts>>,
        policy: &Policy,
    ) -> bool {
        let (trouble, was_away) = (self.trouble_since(), self.away());
        self.trouble = None;
        let mut changed = trouble.is_some() || self.last_reply.is_none();
        if let Some(since) = trouble {
            self.answers_since = now;
            if now.since(since) >= GONE_MIN {
                self.doubted_at = now;
            }
        }
        self.last_reply = Some(now);
        self.schedule.replied(now, trouble.is_some(), self.condition(), policy);
        let (how, detail) = match health {
            Health::Fine => (How::Replied, None),
            Health::Loading => (How::Loading, None),
            Health::Misconfigured(what) => (How::Misconf, Some(what)),
            Health::Busy(what) => (How::Busy, Some(what)),
            Health::Auth(what) => (How::Auth, Some(what)),
        };
        changed |= how != self.how;
        self.how = how;
        self.blocked_since = how.is_blocked().then(|| self.blocked_since.unwrap_or(now));
        self.detail = detail;
        // Without a run id, any closed connection may mean that the process restarted.
        let lacks_run_id = |after: &Facts| after.run_id.is_none() && trouble.is_some();
        let restarted = match (&self.facts, &facts) {
            (Some(before), Some(after)) => before.run_id != after.run_id || lacks_run_id(after),
            (_, None) | (None, Some(_)) => false,
        };
        let loaded = how != How::Loading && self.loading.is_some();
        if loaded {
            // The keys were not counted while the data was only partly loaded.
            self.process_since = asked_at;
            self.schedule.reconnect_now(now);
        }
        self.loading = match (how == How::Loading, self.loading) {
            (true, Some(loading)) => Some(loading),
            (true, None) => Some(Loading { since: now, restarted: restarted || trouble.is_some() }),
            (false, _) => None,
        };
        if how == How::Loading {
            self.absence.note_idle(asked_at);
        } else {
            // The answer may have waited during a stall of this node.
            self.served_at = Some(facts.as_ref().map_or(now, |facts| facts.asked_at));
        }
        let returned = was_away || restarted || self.state == State::Down;
        self.returned |= returned;
        if let Some(after) = facts.as_ref().filter(|_| returned || loaded || self.facts.is_none()) {
            self.absence.end(now, trouble, self.facts.as_ref().filter(|_| !loaded), after);
        }
        if trouble.is_some() {
            (self.standing_since, self.follows_since) = (now, now);
        }
        if let Some(facts) = facts {
            changed |= self.read(now, *facts);
        }
        changed
    }

    /// Stores facts from a probe or read right after a command. Returns whether more than ages and offsets changed.
    pub fn read(&mut self, now: Time, mut facts: Facts) -> bool {
        if let Some(newer) = self.facts.as_ref().filter(|known| known.asked_at > facts.asked_at) {
            if self.how != How::Loading {
                self.keys.note_overtaken(&facts, newer);
            }
            return false;
        }
        if let Some(before) = &self.facts {
            facts.keep_unreported(before);
        }
        if !facts.is_master() && facts.asked_at >= self.answers_since {
            self.returned = false;
        }
        self.heard_master = self.heard_master.max(facts.news_of_master(self.facts()));
        self.detect_copy(&facts);
        if self.facts().is_none_or(|before| before.replication_id != facts.replication_id) {
            self.history_since = facts.asked_at;
        }
        let lost = self.detect_loss(&facts);
        let before = self.facts.as_ref();
        let another = before.is_none_or(|before| before.run_id != facts.run_id) || lost;
        if another || self.how == How::Loading {
            self.process_since = facts.asked_at;
        }
        if another {
            self.past.ended(before, self.keys_since(Time::ZERO), &facts);
            self.keys.begin_process(now);
        }
        self.past.note_reading(now, before, &facts);
        if self.keys.update(before, &facts, self.how == How::Loading, self.flushed_at().is_some()) {
            // A probe on a new connection reads the count.
            self.schedule.reconnect_now(now);
        }
        let changed = before.is_none_or(|before| !before.same_standing(&facts));
        // Waits count from this time. They would never end if the memory use of a busy server restarted them.
        if before.is_none_or(|before| !before.same_replication(&facts)) {
            self.standing_since = now;
        }
        if before.is_none_or(|before| before.follows() != facts.follows()) {
            self.follows_since = now;
        }
        self.facts = Some(facts);
        changed || lost
    }

    /// This node has stalled for that long. Silence during that time proves nothing, and an earlier failure may be over: a failing
    /// instance is probed again, and is not down until it has had the time to answer.
    pub fn exclude_stall(&mut self, now: Time, stalled: Duration, policy: &Policy) {
        self.absence.note_stall(now);
        self.schedule.exclude_stall(now, stalled);
        if let Some(loading) = &mut self.loading {
            loading.since = (loading.since + stalled).min(now);
        }
        let was_down = self.state == State::Down;
        if let Some(trouble) = &mut self.trouble
            && trouble.exclude_stall((now, stalled), was_down, self.absence.idle_at(), policy)
        {
            self.schedule.reconnect_now(now);
        }
    }

    /// The signs of failure, without their timestamps.
    fn signs(&self) -> (How, Option<Outage>) {
        (self.how, self.trouble.map(Outage::without_times))
    }

    fn begin_trouble(&mut self, since: Time) -> &mut Outage {
        self.past.note_unlinked(since);
        self.trouble.get_or_insert(Outage::begin(since))
    }

    /// When the oldest unanswered probe was sent, unless the instance is already known to be away.
    pub(crate) fn waits_since(&self) -> Option<Time> {
        self.schedule.unanswered().next().filter(|_| !self.away())
    }
}

#[cfg(test)]
mod tests;
