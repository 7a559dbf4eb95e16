//! Finds out whether a master that was made by hand may be adopted. Every adoption of a running server asks here.

use super::Plan;
use crate::addr::Addr;
use crate::time::Time;

/// What is known of a master that may have taken the place of the recorded one.
pub(crate) enum Heir<'a> {
    /// Roles or key counts are awaited.
    Asking,
    /// There is no such master, or none without doubt.
    None,
    /// There is one, but this other instance has far more keys.
    Outweighed { by: &'a Addr, keys: u64 },
    /// This master may be adopted.
    Found(&'a Addr),
}

impl<'a> Plan<'a> {
    /// Judges by what all instances report at `since` or later, and asks for what is missing.
    pub(crate) fn seek_heir(&mut self, since: Time) -> Heir<'a> {
        let see = self.see;
        if !self.read_all_roles(since) {
            return Heir::Asking;
        }
        let Some(heir) = see.made_by_hand(since) else { return Heir::None };
        if self.awaits_all_counts(since) {
            return Heir::Asking;
        }
        see.outweighs_heir(heir)
            .map_or(Heir::Found(heir), |(by, keys)| Heir::Outweighed { by, keys })
    }
}
