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
use crate::schedule::{Schedule, reply_deadline};
use crate::time::Time;
pub use crate::view::Death;
use crate::view::{How, State};
use comeback::Absence;
pub use comeback::Comeback;
use home::Home;
use keys::Keys;
pub(crate) use pulse::Pulse;
use trouble::{Loading, Outage, down_at};

mod comeback;
mod home;
mod keys;
mod past;
mod probes;
mod pulse;
mod trouble;

/// A host that goes without a word, so that no connection to it ends, is back after this time at the earliest.
const GONE_MIN: Duration = Duration::from_secs(5);

/// One node's sight of one instance.
#[derive(Clone, Debug)]
pub struct Watch {
    facts: Option<Facts>,
    how: How,
    /// What the server or the system said, for people.
    detail: Option<String>,
    state: State,
    since: Time,
    last_reply: Option<Time>,
    trouble: Option<Outage>,
    loading: Option<Loading>,
    /// Whether it was away (down, silent, or restarted) since it was last seen as a replica.
    returned: bool,
    /// How it was away, and came back.
    absence: Absence,
    /// When it was first read in the role that it has now, without a gap since.
    standing_since: Time,
    /// Since when it is a master, or follows its present master.
    role_since: Time,
    /// When the process that it is now was first read, or read its data last.
    process_since: Time,
    keys: Keys,
    /// How far it was, when it has less since.
    lost_writes: Option<u64>,
    /// The latest moment at which it provably had news from its master.
    heard_master: Option<Time>,
    past: past::Past,
    /// When it was first read on the history that it has now.
    history_since: Time,
    /// Since when it answers without trouble.
    answers_since: Time,
    /// When there was last a sign that its process may be another one, whatever name that has.
    doubted_at: Time,
    schedule: Schedule,
    /// Where it was reached last, when it is known by a name.
    pub(crate) socket: Option<Arc<Addr>>,
    home: Home,
}

impl Watch {
    /// Begins to look at an instance, at once.
    pub fn new(now: Time, addr: &Addr, policy: &Policy) -> Self {
        Self {
            facts: None,
            how: How::Silent,
            detail: None,
            state: State::Unknown,
            since: now,
            last_reply: None,
            trouble: None,
            loading: None,
            returned: true,
            absence: Absence::default(),
            standing_since: now,
            role_since: now,
            process_since: now,
            keys: Keys::default(),
            lost_writes: None,
            heard_master: None,
            past: past::Past::default(),
            history_since: now,
            answers_since: now,
            doubted_at: now,
            schedule: Schedule::new(now, addr, policy),
            socket: None,
            home: Home::default(),
        }
    }

    /// The facts it last reported.
    pub fn facts(&self) -> Option<&Facts> {
        self.facts.as_ref()
    }

    /// How its state is known.
    pub fn how(&self) -> How {
        self.how
    }

    /// What was said, for people.
    pub fn detail(&self) -> Option<&str> {
        self.detail.as_deref()
    }

    /// Whether it is up; as of the last call that took the time. Whatever is decided goes by this.
    pub fn state(&self) -> State {
        if self.is_asked_anew() { State::Unknown } else { self.state }
    }

    /// The same for people: what was down before this node was paused is down until something else is known.
    pub fn shown_state(&self) -> State {
        self.state
    }

    /// Since when the state is this one.
    pub fn since(&self) -> Time {
        self.since
    }

    /// When it last gave a valid reply.
    pub fn last_reply(&self) -> Option<Time> {
        self.last_reply
    }

    /// When the present trouble began.
    pub fn trouble_since(&self) -> Option<Time> {
        self.trouble.map(|trouble| trouble.since)
    }

    /// When it was first read as a master, or as a replica of its present master, without a gap since.
    pub fn follows_since(&self) -> Time {
        self.role_since
    }

    /// Since when its host refuses connections, in the present trouble.
    pub fn refused_since(&self) -> Option<Time> {
        self.trouble.and_then(|trouble| trouble.refused)
    }

    /// Since when it answers without trouble; what it was asked before may have been answered before a command that lay
    /// in its socket was executed.
    pub fn answers_since(&self) -> Time {
        self.answers_since
    }

    /// When there was last a sign that its process may be another one: its connection ended, connections were refused, or it
    /// was silent for so long that its host may have restarted. One that is only slow to answer gives none.
    pub fn doubted_at(&self) -> Time {
        self.doubted_at
    }

    /// Whether it is away now: it refuses, or let a question go unanswered past its deadline.
    pub fn away(&self) -> bool {
        self.trouble.is_some_and(|trouble| trouble.away)
    }

    /// Whether the last attempt to reach it got no answer from its host.
    pub fn unreached(&self) -> bool {
        self.trouble.is_some_and(|trouble| trouble.unreached)
    }

    /// When its host accepted a connection again, in the present trouble, after some had got no answer.
    pub fn reached_at(&self) -> Option<Time> {
        self.trouble.and_then(|trouble| trouble.reached)
    }

    /// Whether it was away since it was last seen as a replica.
    pub fn returned(&self) -> bool {
        self.returned
    }

    /// How it came back when it was away last.
    pub fn comeback(&self) -> Option<Comeback> {
        self.absence.comeback()
    }

    /// When it was first read in the role that it has now, without a gap since.
    pub fn standing_since(&self) -> Time {
        self.standing_since
    }

    /// When the process that it is now was first read, or read its data last: what it holds is counted from there on.
    pub fn process_since(&self) -> Time {
        self.process_since
    }

    /// The latest moment at which it provably had news from its master.
    pub fn heard_master(&self) -> Option<Time> {
        self.heard_master
    }

    /// Whether it was last read as a master.
    pub fn is_master(&self) -> bool {
        self.facts.as_ref().is_some_and(Facts::is_master)
    }

    /// Whether it replies now, and well.
    pub fn serves(&self) -> bool {
        self.trouble.is_none()
            && self.last_reply.is_some()
            && matches!(self.how, How::Replied | How::Misconf)
    }

    /// The last facts, if the instance still [serves](Self::serves).
    pub(crate) fn current(&self) -> Option<&Facts> {
        self.facts().filter(|_| self.serves())
    }

    /// Whether the instance answers now, as a master that accepts writes.
    pub(crate) fn takes_writes(&self) -> bool {
        self.current().is_some_and(Facts::takes_writes)
    }

    /// Since when it has been in trouble, or loading after a restart.
    pub fn lost_since(&self) -> Option<Time> {
        self.trouble_since().or(self.loading_since())
    }

    /// Since when it has been loading after a restart.
    pub fn loading_since(&self) -> Option<Time> {
        self.loading.filter(|loading| loading.restarted).map(|loading| loading.since)
    }

    /// Takes the outcome of a probe. Returns whether more than an age may have changed by it.
    pub fn probed(&mut self, now: Time, seq: ProbeSeq, outcome: Probed, policy: &Policy) -> bool {
        let asked_at = self.schedule.probe_ended(seq).unwrap_or(now);
        match outcome {
            Probed::Replied { .. } if self.schedule.is_stale(seq) => false,
            Probed::Replied { health, facts, socket } => {
                if let Some(socket) = &socket {
                    self.home.answered(socket, self.last_reply);
                }
                self.replied(now, asked_at, health, facts, policy)
            }
            Probed::Refused => {
                self.doubted_at = now;
                let trouble = self.begin_trouble(asked_at);
                // Only its age: a dead instance refuses many times a second.
                let known = trouble.refused.is_some() && !trouble.unproven && trouble.away;
                trouble.refused.get_or_insert(now);
                trouble.unproven = false;
                trouble.away = true;
                trouble.tried_fresh = true;
                let changed = !known || self.how != How::Refusing || self.detail.is_some();
                self.how = How::Refusing;
                self.detail = None;
                self.absence.idle(asked_at);
                self.schedule.refused(now, self.condition(), policy);
                changed
            }
            Probed::Ended => {
                self.doubted_at = now;
                let before = self.signs();
                let trouble = self.begin_trouble(asked_at);
                trouble.refused = None;
                trouble.accepted = true;
                trouble.tried_fresh = true;
                self.how = How::Silent;
                self.schedule.closed(now, self.condition(), policy);
                before != self.signs()
            }
            Probed::Garbage(what) => {
                let accepted = |trouble: &mut Outage| trouble.accepted = true;
                self.schedule.back_off(now, self.condition(), policy);
                self.fail(asked_at, How::Garbage, what, accepted)
            }
            Probed::NotAsked(why) => {
                self.schedule.not_sent(now, policy);
                self.detail = Some(why);
                true
            }
            Probed::Unreachable(why) => {
                let unreached = |trouble: &mut Outage| trouble.unreached = true;
                self.schedule.back_off(now, self.condition(), policy);
                self.fail(asked_at, How::Silent, why, unreached)
            }
            Probed::Unresolved(why) => {
                self.schedule.back_off(now, self.condition(), policy);
                self.fail(asked_at, How::Unresolved, why, |_| {})
            }
        }
    }

    /// A fresh connection was accepted. One that was dead in another way until now is back, or hangs: it gets the time to
    /// answer what it was asked on it. Returns whether that says more than was known.
    pub fn accepted(&mut self, now: Time, policy: &Policy) -> bool {
        let before = self.signs();
        if let Some(trouble) = &mut self.trouble {
            let news = !trouble.accepted || trouble.refused.is_some();
            if news && self.state == State::Down {
                trouble.not_before = trouble.not_before.max(now + policy.corroboration_timeout);
            }
            trouble.accepted = true;
            if std::mem::take(&mut trouble.unreached) {
                trouble.reached = Some(now);
            }
            trouble.refused = None;
            if self.how == How::Refusing {
                self.how = How::Silent;
            }
        }
        before != self.signs()
    }

    /// The connection ended without our doing: look again at once, on a fresh one.
    pub fn ended(&mut self, now: Time) {
        self.doubted_at = now;
        self.begin_trouble(now);
        self.schedule.connection_ended(now);
    }

    /// Brings the state up to date. Returns whether it changed, or silence began.
    pub fn update(&mut self, now: Time, policy: &Policy) -> bool {
        let mut changed = false;
        if let Some(asked_at) = self.waits_since()
            && now >= asked_at + reply_deadline(policy)
        {
            changed = true;
            let trouble = self.begin_trouble(asked_at);
            trouble.away = true;
            self.how = How::Silent;
            self.detail = None;
            self.schedule.reconnect_now(now);
        }
        let state = match self.trouble {
            Some(trouble) if down_at(&trouble, policy).is_some_and(|at| now >= at) => {
                changed |= self.answer_missed();
                State::Down
            }
            Some(_) if self.is_asked_anew() => self.state,
            // In doubt it stays up: an ended connection that comes back was never down. What was down by a refusal and
            // accepts connections again is neither, until it replies or its silence is long enough.
            Some(_) if self.last_reply.is_some() && self.state == State::Up => State::Up,
            None if self.last_reply.is_some() && self.how != How::Auth => State::Up,
            Some(_) | None => State::Unknown,
        };
        if state == self.state {
            return changed;
        }
        self.state = state;
        self.since = match (state, self.trouble) {
            (State::Down, Some(trouble)) => trouble.since,
            (State::Up | State::Down | State::Unknown, _) => now,
        };
        true
    }

    /// The probe that is due, with whether it wants a fresh connection.
    #[must_use = "the probe was noted as sent"]
    pub fn due(&mut self, now: Time, policy: &Policy) -> Option<(ProbeSeq, bool)> {
        let probe = self.schedule.take_due(now, self.condition(), policy)?;
        if let Some(trouble) = &mut self.trouble {
            trouble.tried_fresh = true;
        }
        Some(probe)
    }

    /// When something is to be done next: a probe, or a verdict on silence.
    pub fn timeout(&self, policy: &Policy) -> Time {
        let mut at = self.schedule.next_at();
        if let Some(asked_at) = self.waits_since() {
            at = at.min(asked_at + reply_deadline(policy));
        }
        if self.state() != State::Down
            && let Some(down) = self.trouble.and_then(|trouble| down_at(&trouble, policy))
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
        let trouble = self.trouble.take();
        let was_away = trouble.is_some_and(|trouble| trouble.away);
        let mut changed = trouble.is_some() || self.last_reply.is_none();
        if let Some(trouble) = trouble {
            self.answers_since = now;
            if now.since(trouble.since) >= GONE_MIN {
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
        self.detail = detail;
        // A process without a name may be another one whenever its connection ended.
        let nameless = |after: &Facts| after.run_id.is_none() && trouble.is_some();
        let restarted = match (&self.facts, &facts) {
            (Some(before), Some(after)) => before.run_id != after.run_id || nameless(after),
            (_, None) | (None, Some(_)) => false,
        };
        let loaded = how != How::Loading && self.loading.is_some();
        if loaded {
            // What it holds was not counted while it read a part of it.
            self.process_since = asked_at;
            self.schedule.reconnect_now(now);
        }
        self.loading = match (how == How::Loading, self.loading) {
            (true, Some(loading)) => Some(loading),
            (true, None) => Some(Loading { since: now, restarted: restarted || trouble.is_some() }),
            (false, _) => None,
        };
        if how == How::Loading {
            self.absence.idle(asked_at);
        }
        let returned = was_away || restarted || self.state == State::Down;
        self.returned |= returned;
        if let Some(after) = facts.as_ref().filter(|_| returned || loaded || self.facts.is_none()) {
            let since = trouble.map(|trouble| trouble.since);
            self.absence.end(now, since, self.facts.as_ref().filter(|_| !loaded), after);
        }
        if trouble.is_some() {
            (self.standing_since, self.role_since) = (now, now);
        }
        if let Some(facts) = facts {
            changed |= self.read(now, *facts);
        }
        changed
    }

    /// Takes facts that were read, by a probe or right after a command. Returns whether more than ages and offsets
    /// changed.
    pub fn read(&mut self, now: Time, mut facts: Facts) -> bool {
        if self.facts.as_ref().is_some_and(|before| before.asked_at > facts.asked_at) {
            return false;
        }
        if let Some(before) = &self.facts {
            facts.keep_priority(before);
        }
        if !facts.is_master() && facts.asked_at >= self.answers_since {
            self.returned = false;
        }
        self.hear_master(&facts);
        self.see_copied(&facts);
        self.see_history(&facts);
        let lost = self.see_loss(&facts);
        let before = self.facts.as_ref();
        let another = before.is_none_or(|before| before.run_id != facts.run_id) || lost;
        if another || self.how == How::Loading {
            self.process_since = facts.asked_at;
        }
        self.count(now, &facts, another);
        let changed = self.facts.as_ref().is_none_or(|before| !before.same_standing(&facts));
        if changed {
            self.standing_since = now;
        }
        if self.facts.as_ref().is_none_or(|before| before.follows() != facts.follows()) {
            self.role_since = now;
        }
        self.facts = Some(facts);
        changed || lost
    }

    /// When the oldest unanswered probe was sent, unless the instance is already known to be away.
    fn waits_since(&self) -> Option<Time> {
        self.schedule.unanswered().next().filter(|_| !self.away())
    }
}

#[cfg(test)]
mod tests;
