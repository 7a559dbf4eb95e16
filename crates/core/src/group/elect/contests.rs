//! The elections that a group holds. They differ in what they assume about the master.

use super::{Ineligible, judge};
use crate::addr::Addr;
use crate::group::Group;
use crate::group::contest::Contest;
use crate::time::Time;
use crate::watch::Watch;

impl Group {
    /// The election if the master died now, among all instances that have ever answered.
    pub(in crate::group) fn contest_if_dead_now(&self, now: Time) -> Contest<'_> {
        Contest {
            entry: &self.record,
            watches: &self.watches,
            policy: &self.policy,
            peers: &self.term.peers,
            tried: &[],
            dead_since: now,
            emptied: self.reign.is_emptied(),
            read_after: None,
            now,
        }
    }

    /// The election for a successor to a master that lost its data.
    pub(in crate::group) fn contest_if_emptied(&self, now: Time) -> Contest<'_> {
        Contest { emptied: true, ..self.contest_if_dead_now(now) }
    }

    /// The election if the master died when its present trouble began, or now if it has none.
    pub(in crate::group) fn contest_since_trouble(&self, now: Time) -> Contest<'_> {
        let dead_since = self.master().and_then(Watch::lost_since).unwrap_or(now);
        Contest { dead_since, ..self.contest_if_dead_now(now) }
    }

    /// The election for a master that this node sees dead. Any other master is assumed to die now, even if it is in trouble.
    pub(in crate::group) fn contest_since_death(
        &self,
        now: Time,
        read_after: Option<Time>,
    ) -> Contest<'_> {
        let dead_since = self.sees_dead(now).map_or(now, |seen| seen.sign);
        Contest { dead_since, read_after, ..self.contest_if_dead_now(now) }
    }

    /// Whether an instance could replace the master, or why not.
    pub(in crate::group) fn eligible(&self, now: Time, addr: &Addr) -> Result<(), Ineligible> {
        if *addr == self.record.master {
            return Err("is the recorded master".into());
        }
        judge(&self.contest_since_trouble(now), addr).map(|_| ())
    }

    /// Whether the instance answers and belongs to the group. That is enough if the operator forces this instance.
    pub(in crate::group) fn could_serve(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_some_and(|watch| watch.current().is_some())
            && self.record.is_attached(addr)
    }
}
