//! How a procedure gets key counts that it can compare.
//!
//! Most probes do not count keys, so the last counts of two servers may be half a minute apart. Clients can fill or empty a group
//! in that time. A decision therefore names the moment from which it needs a count, and waits with [`Plan::awaits_count`].

use super::Plan;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::Note;
use crate::schedule::ROUND_TRIPS_TO_REPLY;
use crate::time::Time;
use crate::watch::Watch;

impl Plan<'_> {
    /// Asks an instance for its key count, unless its present data were counted at `since` or later. Returns whether the answer
    /// is still awaited. That ends after a moment, because some servers never give one.
    pub(crate) fn awaits_count(&mut self, addr: &Addr, since: Time) -> bool {
        let (now, policy) = (self.see.now, &self.see.policy);
        let is_uncounted = |watch: &&Watch| watch.keys_now().and(watch.keys_since(since)).is_none();
        let Some(watch) = self.see.watches.get(addr).filter(is_uncounted) else { return false };
        // The answer that ends a hang has taken as long as the hang.
        let round_trip = watch.last_round_trip().unwrap_or_default().min(policy.command_timeout);
        let timeout = policy.corroboration_timeout.max(round_trip * (ROUND_TRIPS_TO_REPLY + 1));
        let until = watch.keys_asked().unwrap_or(now) + timeout;
        if !self.waits_until(until) {
            return false;
        }
        let since = watch.standing_since().max(watch.process_since());
        self.note(Note::CountKeys { addr: addr.clone(), since });
        true
    }

    /// The same for all instances that answer.
    pub(crate) fn awaits_all_counts(&mut self, since: Time) -> bool {
        let mut is_awaited = false;
        for (addr, watch) in self.see.watches.iter() {
            is_awaited |= watch.serves() && self.awaits_count(addr, since);
        }
        is_awaited
    }

    /// Whether key counts are awaited because of a new copy. If the master restarted unseen, only a comparison with the other
    /// replicas shows whether the copy has the newest data or is empty.
    pub(crate) fn awaits_counts_of_new_copy(&mut self) -> bool {
        let see = self.see;
        let is_new_copy = |facts: &Facts| {
            let id = facts.replication_id.as_ref();
            facts.was_linked() && id.is_some_and(|id| see.record.is_new_history(id))
        };
        let copies = see.others().filter(|(_, watch)| watch.current().is_some_and(is_new_copy));
        let copied_at = copies.map(|(_, watch)| watch.history_since()).max();
        copied_at.is_some_and(|since| self.awaits_all_counts(since))
    }

    /// Whether an instance may be told to follow the recorded master now: their keys are counted, and no data would be lost.
    pub(crate) fn may_follow(&mut self, addr: &Addr) -> bool {
        !self.awaits_counts_to_follow(addr) && self.see.data_at_risk(addr).is_none()
    }

    /// Whether to wait for the key count of an instance that is about to be changed, or of the master that it would follow.
    pub(crate) fn awaits_counts_to_follow(&mut self, addr: &Addr) -> bool {
        let see = self.see;
        let master = &see.record.master;
        let Some(watch) = see.watches.get(addr) else { return false };
        if watch.keys_now().or(see.watches.keys_now(master)).is_none() {
            // The servers may not support a key count.
            return false;
        }
        // It may have been filled between its last count and its absence.
        let back_at = watch.comeback().and_then(|comeback| comeback.earliest).unwrap_or_default();
        let (since, master_since) = match see.keys_at_risk(addr) {
            None => (back_at, Time::ZERO),
            // The master seems to have far less. That has to hold after the last change of roles, and with the master
            // counted last.
            Some(_) => (
                back_at.max(watch.follows_since()).max(see.reign.since()),
                watch.keys_counted_at().unwrap_or_default(),
            ),
        };
        self.awaits_count(addr, since)
            || self.awaits_count(master, master_since)
            || self.recount_master_after(addr)
    }

    /// What seems to be more than this group ever had may only be what was written since the master was counted. This wait
    /// does not expire, because the instance may be the server of another group.
    fn recount_master_after(&mut self, addr: &Addr) -> bool {
        let see = self.see;
        let may_be_stranger =
            see.holds_more_than_ever(addr).is_some() && see.is_counted_after_master(addr);
        let Some(master) = see.master().filter(|_| may_be_stranger) else { return false };
        // A master that answers may never report a key count. One that only other nodes reach has not been asked, and is
        // awaited unless the history of the instance shows that it is the group's.
        let has_our_history =
            see.watches.facts(addr).is_some_and(|facts| see.record.shares_history(facts));
        if master.keys_counted_at().is_none() && (master.serves() || has_our_history) {
            return false;
        }
        if master.serves() {
            let since = see.watches.keys_counted_at(addr).unwrap_or(see.now);
            self.note(Note::CountKeys { addr: see.record.master.clone(), since });
        }
        self.wake_at(see.now + see.policy.corroboration_timeout / 10);
        true
    }
}
