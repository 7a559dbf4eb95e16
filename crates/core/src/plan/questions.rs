//! How a procedure asks the servers for newer reports. The answer comes as an event, after which it looks again.

use super::Plan;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::Note;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

/// A key count needs a new connection: TCP, TLS, the login, the question, and one to spare.
const ROUND_TRIPS_TO_COUNT: u32 = 5;

impl<'a> Plan<'a> {
    /// Probes an instance now, unless a probe that was sent at `since` or later is on its way.
    pub(crate) fn ask(&mut self, addr: &Addr, since: Time) {
        self.ask_at(addr, self.see.now, since);
    }

    /// The same, at a later time.
    pub(crate) fn ask_at(&mut self, addr: &Addr, at: Time, since: Time) {
        self.note(Note::Probe { addr: addr.clone(), at, since });
    }

    /// Probes all instances except the master at `at`, unless they were probed since now.
    pub(crate) fn ask_replicas(&mut self, at: Time) {
        for (addr, _) in self.see.others() {
            self.ask_at(addr, at, self.see.now);
        }
    }

    /// What an instance told this node at `since` or later. Asks it if there is no such answer yet.
    pub(crate) fn read(&mut self, addr: &Addr, since: Time) -> Option<&'a Facts> {
        let facts = self.see.watches.get(addr)?.facts_since(since);
        if facts.is_none() {
            self.ask(addr, since);
        }
        facts
    }

    /// The same, but through the other nodes if this one does not reach the instance, or cannot log in.
    pub(crate) fn read_anywhere(&mut self, addr: &Addr, since: Time) -> Option<&'a Facts> {
        let facts = self.see.facts_since(addr, since);
        if facts.is_none() {
            self.ask(addr, since);
            if self.see.watches.get(addr).is_some_and(Watch::is_out_of_reach) {
                self.ask_voters(since);
            }
        }
        facts
    }

    /// Reads all instances that some node reaches, unless they were read since `since`. Returns whether all have answered or
    /// timed out.
    pub(crate) fn read_all(&mut self, since: Time) -> bool {
        self.read_all_except(since, |watch| watch.state() == State::Down)
    }

    /// The same, with another test for the instances that this node has lost.
    pub(crate) fn read_all_except(&mut self, since: Time, is_lost: fn(&Watch) -> bool) -> bool {
        let see = self.see;
        // A distant instance gets longer, but not until a request expires.
        let slowest = see.watches.values().filter_map(Watch::round_trip).max().unwrap_or_default();
        let wait = see.policy.corroboration_timeout;
        let deadline = since + (slowest * 2).clamp(wait, wait * 4);
        let mut is_complete = true;
        for (addr, watch) in see.watches.iter() {
            if see.now >= deadline || see.facts_since(addr, since).is_some() {
                continue;
            }
            match see.reached_by(addr) {
                Some(_) => self.keep_asking_voters(since),
                None if is_lost(watch) => continue,
                None => self.ask(addr, since),
            }
            self.wake_at(deadline);
            is_complete = false;
        }
        is_complete
    }

    /// Like [`Self::read_all`], for a decision that needs no votes: without them this node does not know what the others reach.
    pub(crate) fn read_all_roles(&mut self, since: Time) -> bool {
        let has_reports =
            !self.see.watches.values().any(Watch::is_out_of_reach) || self.hear_voters(since);
        self.read_all(since) && has_reports
    }

    /// Whether an instance may be told to follow the recorded master now: their keys are counted, and no data would be lost.
    pub(crate) fn may_follow(&mut self, addr: &Addr) -> bool {
        !self.awaits_key_counts(addr) && self.see.data_at_risk(addr).is_none()
    }

    /// Whether to wait for the key count of an instance that is about to be changed, or of the master that it would follow.
    pub(crate) fn awaits_key_counts(&mut self, addr: &Addr) -> bool {
        self.ask_missing_count(addr) || self.recount_master_after(addr)
    }

    /// Servers report their key count on a new connection. An instance that has not reported it, or only before it was away,
    /// is asked and awaited for a moment. If the master seems to be almost empty beside it, both counts have to be from after
    /// the last change of roles, and the master's has to be the later one: clients may have filled or emptied the group.
    fn ask_missing_count(&mut self, addr: &Addr) -> bool {
        let see = self.see;
        let master = &see.record.master;
        let counted = |addr| see.watches.get(addr).filter(|watch| watch.keys_now().is_some());
        // It may have been filled between that count and its silence.
        let was_away_since = |watch: &Watch| {
            watch.keys_counted_at() < watch.comeback().and_then(|comeback| comeback.earliest)
        };
        match (counted(master), counted(addr)) {
            (Some(_), None) => self.ask_key_count(addr),
            (None, Some(_)) => self.ask_key_count(master),
            (Some(_), Some(watch)) if was_away_since(watch) => self.ask_key_count(addr),
            (Some(_), Some(_)) if see.keys_at_risk(addr).is_none() => false,
            (Some(_), Some(watch)) => {
                let since = watch.follows_since().max(see.reign.since());
                watch.keys_since(since).is_none() && self.ask_key_count(addr)
                    || see.is_counted_after_master(addr) && self.ask_key_count(master)
            }
            // The servers may not support a key count.
            (None, None) => false,
        }
    }

    /// What seems to be more than this group ever had may only be what was written since the master was counted.
    fn recount_master_after(&mut self, addr: &Addr) -> bool {
        let see = self.see;
        let is_doubted =
            see.holds_more_than_ever(addr).is_some() && see.is_counted_after_master(addr);
        let Some(master) = see.master().filter(|_| is_doubted) else { return false };
        // A master that answers may never report a key count. One that only other nodes reach has not been asked, and is
        // awaited unless the history of the instance shows that it is the group's.
        let has_our_history =
            see.watches.facts(addr).is_some_and(|facts| see.record.shares_history(facts));
        if master.keys_counted_at().is_none() && (master.serves() || has_our_history) {
            return false;
        }
        if master.serves() {
            let since = see.watches.get(addr).and_then(Watch::keys_counted_at).unwrap_or(see.now);
            self.note(Note::CountKeys { addr: see.record.master.clone(), since });
        }
        self.wake_at(see.now + see.policy.corroboration_timeout / 10);
        true
    }

    /// Whether to wait until all instances have counted their keys since `since`. Their last counts may be days apart.
    pub(crate) fn awaits_all_counts(&mut self, since: Time) -> bool {
        let see = self.see;
        let mut is_awaited = false;
        for (addr, watch) in see.watches.iter() {
            is_awaited |=
                watch.serves() && watch.keys_since(since).is_none() && self.ask_key_count(addr);
        }
        is_awaited
    }

    /// Asks an instance how much it holds. Returns false when it was asked for long enough.
    pub(crate) fn ask_key_count(&mut self, addr: &Addr) -> bool {
        let (now, policy) = (self.see.now, &self.see.policy);
        let Some(watch) = self.see.watches.get(addr) else { return false };
        // The answer that ends a hang has taken as long as the hang.
        let round_trip = watch.round_trip().unwrap_or_default().min(policy.command_timeout);
        let timeout = policy.corroboration_timeout.max(round_trip * ROUND_TRIPS_TO_COUNT);
        let until = watch.keys_asked().unwrap_or(now) + timeout;
        if now >= until {
            return false;
        }
        let since = watch.standing_since().max(watch.process_since());
        self.note(Note::CountKeys { addr: addr.clone(), since });
        self.wake_at(until);
        true
    }
}
