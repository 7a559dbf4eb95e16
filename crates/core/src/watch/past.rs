//! Conclusions from comparing two readings of one instance.

use std::time::Duration;

use super::Watch;
use crate::addr::Addr;
use crate::formats::blocks_to_end_copy;
use crate::instance::{Facts, Link, ReplicationId, Role};
use crate::time::Time;
use crate::view::How;

/// A full copy that an instance took from the master that it went on following.
#[derive(Clone, Debug)]
pub(crate) struct TakenCopy {
    /// The source of the copy, by the address that the replica uses for it.
    pub(crate) of: Addr,
    /// The master's replication history, which the replica received with the copy.
    pub(crate) id: ReplicationId,
    /// Whether a probe saw the copy in progress.
    pub(crate) was_seen: bool,
    /// When the first probe that showed the copy was sent.
    pub(crate) at: Time,
}

/// The replication position of a process at its last reading.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// The replication history of the process.
    pub(crate) history: Option<ReplicationId>,
    /// The previous history, which `history` continues.
    pub(crate) second: Option<ReplicationId>,
    /// The offset, which both histories share.
    pub(crate) offset: u64,
    /// The highest offset of that history which any instance has reported. The process had at least that much.
    pub(crate) highest_offset: u64,
    /// The last key count of that very process.
    pub(crate) keys: Option<u64>,
    pub(crate) read_at: Time,
}

/// The remembered earlier states of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    /// The copy that the instance was seen to complete.
    copied: Option<TakenCopy>,
    /// The last position of the previous process.
    previous_position: Option<Box<Position>>,
    /// Whether the present process was a master when it was first read.
    began_as_master: bool,
    /// When the present process was last read as a master.
    was_master_at: Option<Time>,
    /// Since when it has been failing or without a link. An answer with a link, or as a master, ends that.
    unlinked_since: Option<Time>,
    /// It was seen to receive a full copy, and has had no link since.
    has_unfinished_copy: bool,
    /// When the first answer with the present offset arrived.
    offset_known_at: Time,
    /// An offset that the instance has reached since its last reading, as a replica shows.
    replicated: u64,
    /// The offset that the instance had before it lost writes.
    lost_writes: Option<u64>,
    /// When the same process was first seen with fewer writes than before, which means that a client flushed it.
    flushed_at: Option<Time>,
}

impl Past {
    /// The process that reported `last` and `keys` has ended, and the next one reports `first`.
    pub(super) fn ended(&mut self, last: Option<&Facts>, keys: Option<u64>, first: &Facts) {
        self.began_as_master = first.is_master();
        (self.was_master_at, self.has_unfinished_copy) = (None, false);
        self.previous_position = last.map(|facts| {
            Box::new(Position {
                history: facts.replication_id.clone(),
                second: facts.second_replication_id.clone(),
                offset: facts.offset,
                highest_offset: facts.offset,
                keys,
                read_at: facts.asked_at,
            })
        });
    }

    /// The present process reported these facts, which follow `before`.
    pub(super) fn note_reading(&mut self, now: Time, before: Option<&Facts>, facts: &Facts) {
        if before.is_none_or(|before| before.offset != facts.offset) {
            self.offset_known_at = now;
        }
        if facts.is_master() {
            self.was_master_at = Some(facts.asked_at);
        }
        match facts.is_master() || facts.link_up() {
            true => (self.unlinked_since, self.has_unfinished_copy) = (None, false),
            false => self.note_unlinked(facts.asked_at),
        }
        self.has_unfinished_copy |= facts.is_syncing();
    }

    /// The instance failed, or reported no link.
    pub(super) fn note_unlinked(&mut self, at: Time) {
        self.unlinked_since.get_or_insert(at);
    }
}

impl Watch {
    /// The position of the previous process at its last reading.
    pub(crate) fn previous_position(&self) -> Option<&Position> {
        self.past.previous_position.as_deref()
    }

    /// A replica has this offset in the history of the previous process.
    pub(crate) fn note_previous_offset(&mut self, offset: u64) {
        if let Some(position) = &mut self.past.previous_position {
            position.highest_offset = position.highest_offset.max(offset);
        }
    }

    /// [`Self::heard_master`], unless it has restarted since, and so may have older data.
    pub(crate) fn process_heard_master(&self) -> Option<Time> {
        self.heard_master
            .filter(|at| self.previous_position().is_none_or(|before| *at > before.read_at))
    }

    /// Whether its process was a master when it was first read.
    pub(crate) fn began_as_master(&self) -> bool {
        self.past.began_as_master
    }

    /// When the process with these facts was last read as a master.
    pub(crate) fn was_master_at(&self, process: &Facts) -> Option<Time> {
        self.past
            .was_master_at
            .filter(|_| self.facts().is_some_and(|of| of.run_id == process.run_id))
    }

    /// Since when it has been failing or without a link.
    pub(crate) fn unlinked_since(&self) -> Option<Time> {
        self.past.unlinked_since
    }

    /// Whether it may block when its role is changed, because it has to give up a stalled copy first.
    pub(crate) fn may_be_ending_copy(&self) -> bool {
        self.past.has_unfinished_copy
            && self.how != How::Refusing
            && self.facts().is_some_and(blocks_to_end_copy)
    }

    /// Whether the instance already had its current role when it came back.
    pub fn came_back_so(&self) -> bool {
        let seen_at = self.absence.comeback().map(|comeback| comeback.seen_at);
        self.follows_since == self.answers_since || seen_at == Some(self.follows_since)
    }

    /// Whether a master merely has its old role, and was not promoted by hand: servers of its kind do not persist roles, and
    /// it returned with no more data than the recorded master has.
    pub(crate) fn has_old_role(&self, recorded: &Facts) -> bool {
        let forgot =
            |facts: &Facts| !facts.flavor.manners().keeps_role && facts.offset <= recorded.offset;
        self.returned && self.facts().is_some_and(forgot)
    }

    /// Whether the instance has fewer writes than this address had before, and no run id that could explain it.
    pub fn lost_writes(&self) -> bool {
        self.past.lost_writes.is_some()
    }

    /// When a client flushed the instance, if that happened since it became a master. The write count restarts there.
    pub fn flushed_at(&self) -> Option<Time> {
        self.past.flushed_at
    }

    /// When the first answer with the present offset arrived.
    pub(crate) fn offset_known_at(&self) -> Time {
        self.past.offset_known_at
    }

    /// A replica has this offset from the instance, which has lost writes if it restarts with less.
    pub(crate) fn note_replicated(&mut self, offset: u64) {
        self.past.replicated = offset;
    }

    /// Records a loss of writes. Later writes that the instance accepts as a master do not cancel the loss. Data that it
    /// receives as a replica does, and so does a promotion, which was decided with the loss known. Returns whether the
    /// instance lost writes since the previous reading.
    pub(super) fn detect_loss(&mut self, facts: &Facts) -> bool {
        let replicated = std::mem::take(&mut self.past.replicated);
        let Some(before) = &self.facts else { return false };
        let has_less = facts.lacks_writes_of(before);
        let stayed_master = before.is_master() && facts.is_master();
        // A restart would have closed the connection, or changed the mark.
        let may_have_restarted = self.doubted_at > before.asked_at;
        let is_flushed = has_less && stayed_master && !may_have_restarted;
        let lost = has_less && !is_flushed || may_have_restarted && facts.offset < replicated;
        if is_flushed {
            self.past.flushed_at = Some(facts.asked_at);
        } else if lost || !stayed_master {
            self.past.flushed_at = None;
        }
        let had = lost.then_some(before.offset.max(replicated)).max(self.past.lost_writes);
        let same_role = before.is_master() == facts.is_master();
        let lacks = |had: &u64| facts.is_master() || facts.offset < *had;
        self.past.lost_writes = had.filter(|had| lost || same_role && lacks(had));
        lost
    }

    /// The completed copy, if the instance was also read before it. The master may have begun a new history for this copy,
    /// and died before it was read again.
    pub(crate) fn copied(&self) -> Option<&TakenCopy> {
        self.past.copied.as_ref()
    }

    /// Detects the end of a copy: the replica has a new history and the same master. A short copy can begin and end between
    /// two readings.
    pub(super) fn detect_copy(&mut self, facts: &Facts) {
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
            self.past.copied = Some(TakenCopy { of, id, was_seen, at });
        }
    }

    /// When the instance was first seen with its current replication history.
    pub(crate) fn history_since(&self) -> Time {
        self.history_since
    }
}

impl Facts {
    /// When a replica last provably received data from its master. The proof is an offset that grew since the previous
    /// reading, or the reported age of the last I/O in whole seconds.
    pub(crate) fn news_of_master(&self, before: Option<&Self>) -> Option<Time> {
        if !self.link_up() {
            return None;
        }
        let said = self.link_last_io_secs();
        let said = said.map(|secs| self.asked_at - Duration::from_secs(secs.saturating_add(1)));
        let grown = before.filter(|before| before.link_up() && self.offset > before.offset);
        said.max(grown.map(|before| before.asked_at))
    }

    /// A master does not report its priority, so the value that it reported as a replica is kept. So is the memory
    /// usage, which the first answer on a connection lacks.
    pub(super) fn keep_unreported(&mut self, before: &Self) {
        if self.run_id == before.run_id {
            self.memory = self.memory.or(before.memory);
        }
        if self.is_master() {
            self.priority = before.priority;
        }
    }
}
