//! What decisions can ask of a watch. Nothing is changed here.

use super::{Comeback, Watch};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::time::Time;
use crate::view::{How, State};

impl Watch {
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

    /// When it was first read as a master, or as a replica of its present master, without a gap since.
    pub fn follows_since(&self) -> Time {
        self.role_since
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

    /// Where an instance that is known by a name answered the last probe.
    pub(crate) fn socket(&self) -> Option<&Addr> {
        self.socket.as_deref()
    }

    /// Whether another node has to be asked about it: it is away for this one, or does not let this one in.
    pub fn is_out_of_reach(&self) -> bool {
        self.away() || self.how == How::Auth
    }

    /// Whether it was asked for the first time, and had no time to answer yet.
    pub fn is_unheard(&self) -> bool {
        self.last_reply.is_none() && self.trouble.is_none()
    }

    /// Whether it answers, but cannot be used: it refuses the login, is busy, or is loading its data.
    pub fn says_nothing(&self) -> bool {
        self.last_reply.is_some() && self.trouble.is_none() && !self.serves()
    }
}
