//! Read-only queries of a watch.

use std::time::Duration;

use super::{Comeback, Watch};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::time::Time;
use crate::view::{How, State};

impl Watch {
    /// The facts that the instance last reported.
    pub fn facts(&self) -> Option<&Facts> {
        self.facts.as_ref()
    }

    /// The last facts, if they come from a probe sent at `since` or later.
    pub(crate) fn facts_since(&self, since: Time) -> Option<&Facts> {
        self.facts().filter(|facts| facts.asked_at >= since)
    }

    /// How its state is known.
    pub fn how(&self) -> How {
        self.how
    }

    /// The human-readable message from the server or the operating system.
    pub fn detail(&self) -> Option<&str> {
        self.detail.as_deref()
    }

    /// That message in parentheses, to be appended to a sentence; empty if there is none.
    pub(crate) fn describe_error(&self) -> String {
        self.detail().map(|detail| format!(" ({detail})")).unwrap_or_default()
    }

    /// The state as of the last call that passed in the time. All decisions use this state.
    pub fn state(&self) -> State {
        if self.needs_new_answer() { State::Unknown } else { self.state }
    }

    /// The state for display: an instance that was down before this node stalled stays down until there is new evidence.
    pub fn shown_state(&self) -> State {
        self.state
    }

    /// When the current state began.
    pub fn since(&self) -> Time {
        self.since
    }

    /// When it last gave a valid reply.
    pub fn last_reply(&self) -> Option<Time> {
        self.last_reply
    }

    /// When it last answered without loading its data.
    pub(crate) fn served_at(&self) -> Option<Time> {
        self.served_at
    }

    /// Since when the instance has been seen as a master, or as a replica of its current master, without interruption.
    pub fn follows_since(&self) -> Time {
        self.follows_since
    }

    /// Since when the instance has answered without a failure. It may have answered earlier probes before it executed a
    /// command that was waiting in its socket.
    pub fn answers_since(&self) -> Time {
        self.answers_since
    }

    /// The time of the last sign that the process may have been replaced: a closed or refused connection, another mark, or a
    /// silence long enough for a host restart. A slow answer is not such a sign.
    pub fn doubted_at(&self) -> Time {
        self.doubted_at
    }

    /// Whether it was away since it was last seen as a replica.
    pub fn returned(&self) -> bool {
        self.returned
    }

    /// How the instance came back from its last absence.
    pub fn comeback(&self) -> Option<Comeback> {
        self.absence.comeback()
    }

    /// Since when the instance has been seen with its current role, links and history without interruption. The links of a
    /// master are its replicas.
    pub fn standing_since(&self) -> Time {
        self.standing_since
    }

    /// When the current process was first read, or last finished loading its data. Key counts are valid from this time.
    pub fn process_since(&self) -> Time {
        self.process_since
    }

    /// The same, or the start of the silence before that. The process may have served clients while this node did not reach it.
    pub(crate) fn process_may_serve_since(&self) -> Time {
        let earliest = self.comeback().and_then(|comeback| comeback.earliest);
        earliest.map_or(self.process_since, |at| at.min(self.process_since))
    }

    /// Since when this node has known the instance.
    pub(crate) fn watched_since(&self) -> Time {
        self.watched_since
    }

    /// The latest time at which the instance provably received data from its master.
    pub fn heard_master(&self) -> Option<Time> {
        self.heard_master
    }

    /// Whether it was last read as a master.
    pub fn is_master(&self) -> bool {
        self.facts.as_ref().is_some_and(Facts::is_master)
    }

    /// Whether the instance currently replies and is usable.
    pub fn serves(&self) -> bool {
        self.trouble.is_none() && matches!(self.how, How::Replied | How::Misconf)
    }

    /// The last facts, if the instance still [serves](Self::serves).
    pub(crate) fn current(&self) -> Option<&Facts> {
        self.facts().filter(|_| self.serves())
    }

    /// How long its last answer took, if the instance still answers with facts.
    pub(crate) fn last_round_trip(&self) -> Option<Duration> {
        let loads = self.trouble.is_none() && self.how == How::Loading;
        let facts = self.facts().filter(|_| self.serves() || loads)?;
        Some(self.last_reply?.since(facts.asked_at))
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

    /// Since when the instance has been loading its data, also without a restart.
    pub(crate) fn loading_began_at(&self) -> Option<Time> {
        self.loading.map(|loading| loading.since)
    }

    /// Since when all its answers have said that it is loading or busy.
    pub(crate) fn blocked_since(&self) -> Option<Time> {
        self.blocked_since
    }

    /// Where an instance that is known by a name answered the last probe.
    pub(crate) fn socket(&self) -> Option<&Addr> {
        self.socket.as_deref()
    }

    /// Whether another node must be asked about the instance, because this node cannot reach it or cannot log in.
    pub fn is_out_of_reach(&self) -> bool {
        self.away() || self.how == How::Auth
    }

    /// Whether this node has lacked the files or ports for a probe since `at`. The instance keeps its last state meanwhile.
    pub(crate) fn is_unprobed_since(&self, at: Time) -> bool {
        self.unprobed_since.is_some_and(|since| since <= at)
    }

    /// Whether the instance has not yet had time to answer its first probe.
    pub fn is_unheard(&self) -> bool {
        self.last_reply.is_none() && self.trouble.is_none()
    }

    /// Whether it answers, but cannot be used: it refuses the login, is busy, or is loading its data.
    pub fn says_nothing(&self) -> bool {
        self.last_reply.is_some() && self.trouble.is_none() && !self.serves()
    }
}
