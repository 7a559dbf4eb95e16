//! How a procedure asks the servers for newer reports. The answer comes as an event, after which it looks again.

use super::Plan;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::Note;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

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
        for addr in self.see.other_addrs() {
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

    /// Whether the recorded master was read a moment ago, and after any sign of trouble; asks it if not. An instance that is
    /// pointed at a master which has restarted empty loses its data, and a late answer may be from before that restart.
    pub(crate) fn confirm_master(&mut self) -> bool {
        let (see, master) = (self.see, &self.see.record.master);
        let Some(watch) = see.master() else { return false };
        let age_max = match see.reached_by(master) {
            Some(_) => see.policy.testimony_age_max,
            None => watch.usual_answer_within(&see.policy).min(see.policy.testimony_age_max),
        };
        let trouble = watch.trouble_since().unwrap_or_default();
        self.read_anywhere(master, trouble.max(see.now - age_max)).is_some()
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
        let slowest =
            see.watches.values().filter_map(Watch::last_round_trip).max().unwrap_or_default();
        let (least, most) = (see.policy.corroboration_timeout, see.policy.reading_wait_max());
        let deadline = since + (slowest * 2).clamp(least, most);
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
}
