//! The elections that a group holds. They differ in what they assume about the master.

use super::{Ineligible, judge};
use crate::addr::Addr;
use crate::knowledge::See;
use crate::knowledge::contest::Contest;
use crate::watch::Watch;

impl See<'_> {
    /// The election if the master died now, among all instances that have ever answered.
    pub(crate) fn contest_if_dead_now(&self) -> Contest<'_> {
        Contest {
            entry: &self.record,
            watches: &self.watches,
            policy: &self.policy,
            term: &self.term,
            tried: &[],
            dead_since: self.now,
            emptied: self.reign.is_emptied(),
            read_after: None,
            now: self.now,
        }
    }

    /// The election for a successor to a master that lost its data.
    pub(crate) fn contest_if_emptied(&self) -> Contest<'_> {
        Contest { emptied: true, ..self.contest_if_dead_now() }
    }

    /// The election if the master died when its present trouble began, or now if it has none.
    pub(crate) fn contest_since_trouble(&self) -> Contest<'_> {
        let dead_since = self.master().and_then(Watch::lost_since).unwrap_or(self.now);
        Contest { dead_since, ..self.contest_if_dead_now() }
    }

    /// The election for a master that this node sees dead. Any other master is assumed to die now, even if it is in trouble.
    pub(crate) fn contest_since_death(&self) -> Contest<'_> {
        let dead_since = self.sees_dead().map_or(self.now, |seen| seen.sign);
        Contest { dead_since, ..self.contest_if_dead_now() }
    }

    /// Whether an instance could replace the master, or why not.
    pub(crate) fn eligible(&self, addr: &Addr) -> Result<(), Ineligible> {
        if *addr == self.record.master {
            return Err("is the recorded master".into());
        }
        judge(&self.contest_since_trouble(), addr).map(|_| ())
    }

    /// Whether the instance answers and belongs to the group. That is enough if the operator forces this instance.
    pub(crate) fn could_serve(&self, addr: &Addr) -> bool {
        self.watches.current(addr).is_some() && self.record.is_attached(addr)
    }
}
