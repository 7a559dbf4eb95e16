//! The assumptions under which candidates are judged. The elections of a group differ only in these.

use std::ops::Deref;

use super::See;
use crate::addr::Addr;
use crate::record::Attempt;
use crate::time::Time;

/// What is known of a group, and what an election assumes about its master.
#[derive(Clone, Copy)]
pub(crate) struct Contest<'a> {
    pub(crate) see: &'a See<'a>,
    /// Candidates that were tried already.
    pub(crate) tried: &'a [Attempt],
    /// Instances that take no part, as if they were not in the group.
    pub(crate) left_out: &'a [&'a Addr],
    /// This node's first sign of the master's death, which may have happened much earlier. It is now if the master lives, and
    /// the question is who could replace it.
    pub(crate) dead_since: Time,
    /// The recorded master lost its data. Every instance with data of the group is better than it, even one that has begun
    /// to copy what the master has now.
    pub(crate) emptied: bool,
    /// Only offsets from probes sent at or after this time count. Candidates that have not answered since are excluded.
    pub(crate) read_after: Option<Time>,
}

impl<'a> Deref for Contest<'a> {
    type Target = See<'a>;

    fn deref(&self) -> &See<'a> {
        self.see
    }
}

impl See<'_> {
    /// The election if the master died at this time, or now, among all instances that have ever answered.
    pub(crate) fn contest(&self, dead_since: Option<Time>) -> Contest<'_> {
        Contest {
            see: self,
            tried: &[],
            left_out: &[],
            dead_since: dead_since.unwrap_or(self.now),
            emptied: self.reign.is_emptied(),
            read_after: None,
        }
    }

    /// The election for a successor to a master that lost its data.
    pub(crate) fn contest_if_emptied(&self) -> Contest<'_> {
        Contest { emptied: true, ..self.contest(None) }
    }

    /// The election if the master died when its present trouble began, or now if it has none.
    pub(crate) fn contest_since_trouble(&self) -> Contest<'_> {
        self.contest(self.master_lost_since())
    }

    /// The election for a master that this node sees dead. Any other master is assumed to die now, even if it is in trouble.
    pub(crate) fn contest_since_death(&self) -> Contest<'_> {
        self.contest(self.sees_dead().map(|seen| seen.first_sign))
    }
}
