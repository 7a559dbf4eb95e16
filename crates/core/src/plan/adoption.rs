//! Finds out whether a master that was made by hand may be adopted. Every adoption of a running server asks here.

use super::Plan;
use crate::addr::Addr;
use crate::time::Time;

/// What is known of a master that may have taken the place of the recorded one.
pub(crate) enum Adoption<'a> {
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
    pub(crate) fn seek_adoption(&mut self, since: Time) -> Adoption<'a> {
        let see = self.see;
        if !self.read_all_roles(since) {
            return Adoption::Asking;
        }
        let Some(manual) = see.manual_master(since) else { return Adoption::None };
        if self.awaits_all_counts(since) {
            return Adoption::Asking;
        }
        see.outweighs_manual_master(manual)
            .map_or(Adoption::Found(manual), |(by, keys)| Adoption::Outweighed { by, keys })
    }
}
