//! What two readings of one instance tell together.

use std::time::Duration;

use super::Watch;
use crate::addr::Addr;
use crate::instance::{Facts, Link, ReplicationId, Role};
use crate::time::Time;

/// A full copy that an instance took from the master that it went on following.
#[derive(Clone, Debug)]
pub(crate) struct Copied {
    /// The master that it copied from, by the name that it has for it.
    pub(crate) of: Addr,
    /// The history that it got with it, which is the one that its master was on.
    pub(crate) id: ReplicationId,
    /// Whether it was seen taking it.
    pub(crate) was_seen: bool,
    /// When it was asked that showed it first.
    pub(crate) at: Time,
}

/// How far a process was when it was read last.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// The history that it was on.
    pub(crate) history: Option<ReplicationId>,
    /// The one that this continued.
    pub(crate) second: Option<ReplicationId>,
    /// Counted in both.
    pub(crate) offset: u64,
    pub(crate) read_at: Time,
}

/// What is remembered of what an instance was.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    /// The copy that it was seen to end.
    copied: Option<Copied>,
    /// How far the process before this one was.
    ended_at: Option<Box<Position>>,
    /// Whether the present process was a master when it was first read.
    began_as_master: bool,
    /// The offset that the instance had before it lost writes.
    lost_writes: Option<u64>,
    /// When the same process was first read with less than it had: its users emptied it.
    flushed_at: Option<Time>,
}

impl Past {
    /// The process that reported `last` has ended, and the next one reports `first`.
    pub(super) fn ended(&mut self, last: Option<&Facts>, first: &Facts) {
        self.began_as_master = first.is_master();
        self.ended_at = last.map(|facts| {
            Box::new(Position {
                history: facts.replication_id.clone(),
                second: facts.second_replication_id.clone(),
                offset: facts.offset,
                read_at: facts.asked_at,
            })
        });
    }
}

impl Watch {
    /// How far the process before this one was when it was read last.
    pub(crate) fn ended_at(&self) -> Option<&Position> {
        self.past.ended_at.as_deref()
    }

    /// Whether its process was a master when it was first read.
    pub(crate) fn began_as_master(&self) -> bool {
        self.past.began_as_master
    }

    /// Whether it came back from wherever it was in the role that it has now.
    pub fn came_back_so(&self) -> bool {
        let seen_at = self.absence.comeback().map(|comeback| comeback.seen_at);
        self.role_since == self.answers_since || seen_at == Some(self.role_since)
    }

    /// Whether it has less than the same address had, and no run id to tell why.
    pub fn lost_writes(&self) -> bool {
        self.past.lost_writes.is_some()
    }

    /// When its users emptied it, if they did since it is a master. It counts its writes from there on.
    pub fn flushed_at(&self) -> Option<Time> {
        self.past.flushed_at
    }

    /// Notes that it has less than it had. Writes that it accepts as a master since do not make up for that; data that it
    /// gets as a replica do, and a promotion since was decided with knowledge of what it had. Returns whether it lost
    /// something since the reading before.
    pub(super) fn see_loss(&mut self, facts: &Facts) -> bool {
        let Some(before) = &self.facts else { return false };
        let has_less = facts.lacks_writes_of(before);
        let stayed_master = before.is_master() && facts.is_master();
        // A process that ends, ends its connections.
        let is_flushed = has_less && stayed_master && self.doubted_at <= before.asked_at;
        let lost = has_less && !is_flushed;
        if is_flushed {
            self.past.flushed_at = Some(facts.asked_at);
        } else if lost || !stayed_master {
            self.past.flushed_at = None;
        }
        let had = Some(before.offset).filter(|_| lost).max(self.past.lost_writes);
        let same_role = before.is_master() == facts.is_master();
        let lacks = |had: &u64| facts.is_master() || facts.offset < *had;
        self.past.lost_writes = had.filter(|had| lost || same_role && lacks(had));
        lost
    }

    /// The copy that it has by now, where it was read before it had it too. Its master may have begun that history for it, and
    /// have died before it was read again.
    pub(crate) fn copied(&self) -> Option<&Copied> {
        self.past.copied.as_ref()
    }

    /// Notes the end of a copy: another history, of the master that it followed before. A short copy is over between two readings.
    pub(super) fn see_copied(&mut self, facts: &Facts) {
        let Some(before) = &self.facts else { return };
        let Role::Replica { master: of, link } = &facts.role else {
            self.past.copied = None;
            return;
        };
        let has = facts.replication_id.as_ref();
        self.past.copied.take_if(|copied| copied.of != *of || Some(&copied.id) != has);
        let Role::Replica { master, link: link_before } = &before.role else { return };
        let took = master == of && before.run_id == facts.run_id;
        let ended = *link != Link::Syncing && facts.is_other_data(before);
        if let Some(id) = has.filter(|_| took && ended) {
            let was_seen = *link_before == Link::Syncing;
            let (of, id, at) = (of.clone(), id.clone(), facts.asked_at);
            self.past.copied = Some(Copied { of, id, was_seen, at });
        }
    }

    /// When it was first read on the history that it has now.
    pub(crate) fn history_since(&self) -> Time {
        self.history_since
    }
}

impl Facts {
    /// When a replica last provably had news of its master: the offset grew since the reading before, or it heard from it so
    /// many whole seconds before this one.
    pub(super) fn news_of_master(&self, before: Option<&Self>) -> Option<Time> {
        if !self.link_up() {
            return None;
        }
        let said = self.link_last_io_secs();
        let said = said.map(|secs| self.asked_at - Duration::from_secs(secs.saturating_add(1)));
        let grown = before.filter(|before| before.link_up() && self.offset > before.offset);
        said.max(grown.map(|before| before.asked_at))
    }

    /// A master does not say how gladly it would be promoted: what it said as a replica holds.
    pub(super) fn keep_priority(&mut self, before: &Self) {
        if self.is_master() {
            self.priority = before.priority;
        }
    }
}
