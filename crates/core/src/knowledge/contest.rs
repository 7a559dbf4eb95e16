//! The inputs of an election, which all rules about candidates read.

use super::term::Term;
use super::watches::Watches;
use crate::policy::Policy;
use crate::record::{Attempt, GroupEntry};
use crate::time::Time;

/// The inputs of an election.
#[derive(Clone, Copy)]
pub(crate) struct Contest<'a> {
    pub(crate) entry: &'a GroupEntry,
    pub(crate) watches: &'a Watches,
    pub(crate) policy: &'a Policy,
    /// What the other nodes see: they may reach a candidate that is away for this one.
    pub(crate) term: &'a Term,
    /// Candidates that were tried already.
    pub(crate) tried: &'a [Attempt],
    /// When the master died; now, when it lives and the question is who could replace it.
    pub(crate) dead_since: Time,
    /// The recorded master lost its data. Every instance with data of the group is better than it, even one that has begun
    /// to copy what the master has now.
    pub(crate) emptied: bool,
    /// Only offsets from probes sent at or after this time count. Candidates that have not answered since are excluded.
    pub(crate) read_after: Option<Time>,
    pub(crate) now: Time,
}
