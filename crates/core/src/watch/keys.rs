//! The current and past key counts of an instance. For a server that reports no key count but counts every write, the number
//! of writes is used.

use super::Watch;
use crate::instance::Facts;
use crate::time::Time;
use crate::view::How;

/// The key counts of one instance.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyCounts {
    /// The last count, and the time of its probe.
    last: Option<(u64, Time)>,
    /// The first count of the current data set.
    first: Option<u64>,
    /// The highest count of the current data set in this process.
    most: u64,
    /// The last count of the previous process, and when that process was found to be gone.
    before: Option<(u64, Time)>,
    /// Whether the data that were counted last are gone, so that the number of keys is unknown.
    outdated: bool,
    /// Since when a request for the count has been unanswered.
    asked: Option<Time>,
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

    /// The last key count of the previous process, if that process was found to be gone at `since` or later.
    pub fn keys_before(&self, since: Time) -> Option<u64> {
        self.keys.before.filter(|(_, at)| *at >= since).map(|(keys, _)| keys)
    }

    /// The highest key count of the current data set in this process.
    pub fn keys_most(&self) -> u64 {
        self.keys.most
    }

    /// Probes at once on a new connection, which also reads the key count, unless a probe sent at `since` or later is in
    /// flight.
    pub fn ask_keys(&mut self, now: Time, since: Time) {
        self.keys.asked.get_or_insert(now);
        if !self.schedule.is_asked(since) && self.trouble.is_none() {
            self.schedule.reconnect_now(now);
        }
    }

    /// Since when a request for the key count has been unanswered.
    pub fn keys_asked(&self) -> Option<Time> {
        self.keys.asked
    }

    /// Updates the counts from new facts. `another` means that the facts come from a new process.
    pub(super) fn count(&mut self, now: Time, facts: &Facts, another: bool) {
        if another {
            // If a process ended before its keys were counted, keep the count of the process before it.
            let before = self.keys.last.map(|(keys, _)| (keys, now)).or(self.keys.before);
            self.keys = KeyCounts { before, ..KeyCounts::default() };
            self.past.ended(self.facts.as_ref(), facts);
        }
        let other_data = self.facts.as_ref().is_some_and(|before| facts.is_other_data(before));
        if other_data {
            self.keys.most = 0;
            // A master that begins a new history for its first replica keeps its data.
            let renamed = |before: &Facts| {
                before.is_master() && facts.is_master() && facts.second_replication_id.is_none()
            };
            if !self.facts.as_ref().is_some_and(renamed) {
                self.keys.outdated = true;
                self.keys.first = None;
            }
        }
        // A loading instance holds only part of its data, so a missing count means nothing.
        self.keys.asked.take_if(|_| self.how == How::Loading);
        let counted = facts.writes_counted();
        if counted.is_some_and(|writes| writes < self.keys.most) && self.flushed_at().is_none() {
            // If a server counts every write and the count has dropped, the server has a different data set.
            self.keys.most = 0;
        }
        let reported = facts.keys.or(counted);
        if let Some(keys) = reported.filter(|_| self.how != How::Loading) {
            self.keys.last = Some((keys, facts.asked_at));
            self.keys.first.get_or_insert(keys);
            self.keys.outdated = false;
            self.keys.asked = None;
            self.keys.most = self.keys.most.max(keys);
        }
        if other_data && self.keys.last.is_some_and(|(_, asked_at)| asked_at < facts.asked_at) {
            // The counted keys may be gone. A probe on a new connection reads the count again.
            self.schedule.reconnect_now(now);
        }
    }
}
