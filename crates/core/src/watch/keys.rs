//! The current and past key counts of an instance. For a server that reports no key count but counts every write, the number
//! of writes is used.

use super::Watch;
use crate::event::ProbeSeq;
use crate::instance::Facts;
use crate::time::Time;

/// The key counts of one instance.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyCounts {
    /// The last count, and the time of its probe.
    last: Option<(u64, Time)>,
    /// The first count of the current data set.
    first: Option<u64>,
    /// The highest count of the current data set in this process.
    most: u64,
    /// The same, until it became a master.
    most_as_replica: u64,
    /// The last count of the previous process, and when that process was found to be gone.
    before: Option<(u64, Time)>,
    /// Whether the data that were counted last are gone, so that the number of keys is unknown.
    outdated: bool,
    /// Since when a request for the count has been unanswered.
    asked: Option<Time>,
    /// Whether the last answer that should have had a count had none.
    gives_none: bool,
}

impl Watch {
    /// The key count, if it comes from a probe sent at `since` or later.
    pub fn keys_since(&self, since: Time) -> Option<u64> {
        self.keys.last.filter(|(_, asked_at)| *asked_at >= since).map(|(keys, _)| keys)
    }

    /// The key count of the current process, if it has reported one for its current data set.
    pub fn keys_now(&self) -> Option<u64> {
        self.keys_since(self.process_since).filter(|_| !self.keys.outdated)
    }

    /// When the last probe that returned a key count was sent.
    pub fn keys_counted_at(&self) -> Option<Time> {
        self.keys.last.map(|(_, asked_at)| asked_at)
    }

    /// The first key count of the current data set in this process.
    pub fn keys_first(&self) -> Option<u64> {
        self.keys.first
    }

    /// The highest key count that a master had while it was a replica. 0 if this node has not seen that, or if the server had
    /// lost more than half of its keys in a restart.
    pub(crate) fn keys_inherited(&self) -> u64 {
        let KeyCounts { most_as_replica, before, .. } = self.keys;
        let has_lost = before.is_some_and(|(had, _)| most_as_replica < had / 2);
        if has_lost { 0 } else { most_as_replica }
    }

    /// The lower of the first and the last key count. Clients begin to fill an emptied master at once.
    pub(crate) fn keys_least(&self) -> Option<u64> {
        self.keys_now().min(self.keys.first)
    }

    /// The last key count of the previous process, if that process was found to be gone at `since` or later.
    pub fn keys_before(&self, since: Time) -> Option<u64> {
        self.keys.before.filter(|(_, at)| *at >= since).map(|(keys, _)| keys)
    }

    /// The highest key count of the current data set in this process.
    pub fn keys_most(&self) -> u64 {
        self.keys.most
    }

    /// Probes on a new connection, which also reads the key count, unless a probe sent at `since` or later is in flight.
    pub fn ask_keys(&mut self, now: Time, since: Time) {
        self.keys.asked.get_or_insert(now);
        if !self.schedule.is_asked(since) && self.trouble.is_none() {
            self.schedule.ask_keys(now, self.keys_counted_at());
        }
    }

    /// The answer to a probe had no key count. On a new connection that means that the server gives none. Otherwise a count
    /// that is still needed is requested again: the first request was lost in a hang, or overtaken by another probe.
    pub(super) fn note_no_count(&mut self, now: Time, seq: ProbeSeq) {
        self.keys.gives_none |= self.schedule.is_last_fresh(seq);
        if (self.keys.asked.is_some() || self.keys.outdated) && !self.keys.gives_none {
            self.schedule.ask_keys(now, self.keys_counted_at());
        }
    }

    /// Since when a request for the key count has been unanswered.
    pub fn keys_asked(&self) -> Option<Time> {
        self.keys.asked
    }
}

impl KeyCounts {
    /// Another process answers. If one ended before its keys were counted, the count of the process before it is kept.
    pub(super) fn begin_process(&mut self, now: Time) {
        let before = self.last.map(|(keys, _)| (keys, now)).or(self.before);
        *self = Self { before, ..Self::default() };
    }

    /// Takes in the facts that follow `before`. Returns whether the keys have to be counted again, because they may be gone.
    pub(super) fn update(
        &mut self,
        before: Option<&Facts>,
        facts: &Facts,
        is_loading: bool,
        is_flushed: bool,
    ) -> bool {
        let replaced = before.filter(|before| facts.may_have_dropped_data_of(before));
        if let Some(before) = replaced {
            // A master that begins a new history for its first replica keeps its data.
            if !before.is_master() || !facts.is_master() || facts.second_replication_id.is_some() {
                (self.outdated, self.first, self.most_as_replica) = (true, None, 0);
            }
            self.most = self.last.filter(|_| !self.outdated).map_or(0, |(keys, _)| keys);
        }
        // If a server counts every write and the count has dropped, the server has a different data set.
        let counted = facts.writes_counted();
        if counted.is_some_and(|writes| writes < self.most) && !is_flushed {
            self.most = 0;
        }
        if is_loading {
            // It holds only part of its data, so a count means nothing, and neither does a missing one.
            self.asked = None;
        } else if let Some(keys) = facts.keys.or(counted) {
            self.note_count(keys, facts.asked_at);
        }
        if !facts.is_master() {
            self.most_as_replica = self.most;
        }
        replaced.is_some() && self.last.is_some_and(|(_, asked_at)| asked_at < facts.asked_at)
    }

    /// Takes the count from an answer that arrived after a `newer` reading. The result of a command has no count of its own.
    pub(super) fn note_overtaken(&mut self, late: &Facts, newer: &Facts) {
        let is_same_data = late.run_id == newer.run_id && !newer.is_other_data(late);
        let is_latest = self.last.is_none_or(|(_, asked_at)| asked_at < late.asked_at);
        if let Some(keys) = late.keys.filter(|_| is_same_data && is_latest) {
            self.note_count(keys, late.asked_at);
        }
    }

    fn note_count(&mut self, keys: u64, asked_at: Time) {
        self.last = Some((keys, asked_at));
        self.first.get_or_insert(keys);
        (self.outdated, self.asked, self.gives_none) = (false, None, false);
        self.most = self.most.max(keys);
    }
}

impl Facts {
    /// Whether the data of an earlier reading may be gone. A server that deletes them for a full copy drops its backlog, and
    /// keeps reporting their history.
    fn may_have_dropped_data_of(&self, before: &Self) -> bool {
        let had_backlog = before.backlog_from.is_some();
        let has_left_copy = before.is_syncing() && (self.was_linked() || self.offset > 0);
        let is_promoted = self.is_master() && !before.is_master();
        self.is_other_data(before)
            || (had_backlog || has_left_copy) && self.may_have_failed_to_load()
            || (had_backlog && self.is_syncing() || is_promoted) && self.lacks_backlog()
    }
}
