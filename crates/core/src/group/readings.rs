//! What the servers of a group have reported, and how a procedure asks for newer reports.

use std::sync::Arc;

use super::{Group, Leading};
use crate::addr::Addr;
use crate::flavor::Manners;
use crate::instance::{Facts, Flavor};
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

impl Group {
    /// How the servers of this group behave. The record knows it once a master answered; before that any instance that
    /// answered tells, and before that they count as Redis.
    pub(super) fn manners(&self) -> Manners {
        let reported = || self.watches.values().find_map(Watch::facts).map(|facts| facts.flavor);
        self.record.flavor.or_else(reported).unwrap_or(Flavor::Redis).manners()
    }

    /// The run id that this node read at an address and bases its decisions on. Another node may reach a different process
    /// there.
    pub(super) fn process_read(&self, addr: &Addr) -> Option<Arc<str>> {
        self.watches.facts(addr)?.run_id.clone()
    }

    /// The process behind an address, as it was last read here or by the node that reaches it.
    pub(super) fn run_id_of(&self, now: Time, addr: &Addr) -> Option<Arc<str>> {
        self.facts_of(now, addr).and_then(|facts| facts.run_id.clone())
    }

    /// Whether an instance was read since `since` and follows the recorded master.
    pub(super) fn follows(&self, addr: &Addr, since: Time) -> bool {
        let facts = self.watches.facts(addr);
        facts.is_some_and(|facts| facts.asked_at >= since && self.record.follows_master(facts))
    }

    /// Whether it receives the writes of the recorded master, directly or indirectly.
    pub(super) fn is_fed(&self, facts: &Facts) -> bool {
        facts.link_up()
            && facts.replication_id.is_some()
            && facts.replication_id.as_ref() == self.record.lineage.first()
    }

    /// The facts of the candidate from a probe sent at or after the given time. Starts a probe if there are none yet.
    pub(super) fn read_target(
        &mut self,
        ctx: &Leading<'_>,
        target: &Addr,
        since: Time,
    ) -> Option<Facts> {
        let facts = self.facts_of(ctx.now, target).filter(|facts| facts.asked_at >= since).cloned();
        if facts.is_none() {
            self.watches.ask(target, ctx.now, since);
            if self.watches.get(target).is_some_and(Watch::away) {
                self.ask_peers(ctx, since);
            }
        }
        facts
    }

    /// Probes all instances except the master at `at`, unless they were probed since `since`.
    pub(super) fn ask_replicas(&mut self, at: Time, since: Time) {
        for (addr, watch) in &mut self.watches {
            if *addr != self.record.master {
                watch.ask(at, since);
            }
        }
    }

    /// Probes all instances that were not read since `since`. Returns whether all have answered or timed out.
    pub(super) fn hear_everyone(&mut self, now: Time, since: Time) -> bool {
        let deadline = since + self.policy.corroboration_timeout;
        let mut unheard = false;
        for watch in self.watches.values_mut() {
            let old = watch.facts_since(since).is_none();
            if old && watch.state() != State::Down && now < deadline {
                watch.ask(now, since);
                unheard = true;
            }
        }
        if unheard {
            self.alarm.wake_at(deadline);
        }
        !unheard
    }
}
