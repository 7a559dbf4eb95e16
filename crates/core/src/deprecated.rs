//! Names that programs may still use. Nothing in this project does.

use std::time::Duration;

use crate::fleet::Fleet;
use crate::group::Group;
use crate::journal::{Recorded, Scribe};
use crate::limits::{FIRST_PROBE_WAIT, FIRST_PROBES_MAX, LOST_PROBES_PER_SECOND_MAX};
use crate::node::GroupName;
use crate::policy::Policy;
use crate::time::Time;
use crate::watch::Watch;

/// See [`FIRST_PROBES_MAX`].
#[deprecated(note = "use `FIRST_PROBES_MAX`")]
pub const FIRST_LOOKS_MAX: usize = FIRST_PROBES_MAX;
/// See [`FIRST_PROBE_WAIT`].
#[deprecated(note = "use `FIRST_PROBE_WAIT`")]
pub const FIRST_LOOK_PATIENCE: Duration = FIRST_PROBE_WAIT;
/// See [`LOST_PROBES_PER_SECOND_MAX`].
#[deprecated(note = "use `LOST_PROBES_PER_SECOND_MAX`")]
pub const LOST_LOOKS_PER_SECOND_MAX: u32 = LOST_PROBES_PER_SECOND_MAX;

impl Fleet {
    /// Does nothing.
    #[deprecated(note = "`view` is always up to date")]
    pub fn catch_up(&mut self, _name: &GroupName) {}
}

impl<S: Scribe> Recorded<S> {
    /// Does nothing.
    #[deprecated(note = "`view` is always up to date")]
    pub fn catch_up(&mut self, _name: &GroupName) {}
}

impl Group {
    /// See [`Self::exclude_stall`].
    #[deprecated(note = "use `exclude_stall`")]
    pub fn discard(&mut self, now: Time, stalled: Duration) {
        self.exclude_stall(now, stalled);
    }
}

impl Watch {
    /// See [`Self::exclude_stall`].
    #[deprecated(note = "use `exclude_stall`, which takes `now` first")]
    pub fn discard(&mut self, stalled: Duration, now: Time, policy: &Policy) {
        self.exclude_stall(now, stalled, policy);
    }

    /// See [`Self::needs_new_answer`].
    #[deprecated(note = "use `needs_new_answer`")]
    pub fn is_asked_anew(&self) -> bool {
        self.needs_new_answer()
    }

    /// See [`Self::share_probes`].
    #[deprecated(note = "use `share_probes`")]
    pub fn share_looks(&mut self, crowd: usize, policy: &Policy) {
        self.share_probes(crowd, policy);
    }

    /// See [`Self::delay_after_refusal`].
    #[deprecated(note = "use `delay_after_refusal`")]
    pub fn make_room(&mut self, now: Time, crowd: usize, rush: Duration, policy: &Policy) {
        self.delay_after_refusal(now, crowd, rush, policy);
    }

    /// See [`Self::postpone_probe`].
    #[deprecated(note = "use `postpone_probe`")]
    pub fn put_off(&mut self, rush: Duration) {
        self.postpone_probe(rush);
    }
}
