//! Failed repairs are retried with a growing delay.

use std::time::Duration;

use crate::addr::Addr;
use crate::group::backoff::Backoff;
use crate::group::{Group, Leading};
use crate::record::Kind;
use crate::time::Time;

/// The repairs of an instance that failed in a row.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Failing {
    /// The kind of the last failed repair.
    kind: Kind,
    backoff: Backoff,
}

impl Group {
    /// Whether the same kind of repair failed recently on an instance. Other kinds do not count: an instance whose full copy
    /// failed can still be demoted.
    pub(super) fn is_failing(&self, now: Time, addr: &Addr, kind: Kind) -> bool {
        self.members
            .failing(addr)
            .is_some_and(|last| last.kind == kind && last.backoff.waits(now).is_some())
    }

    /// Begins a repair, or says why not yet.
    pub(super) fn repair_unless_failing(
        &mut self,
        ctx: &Leading<'_>,
        addr: &Addr,
        kind: Kind,
        why: String,
        drift: bool,
    ) -> Option<String> {
        if self.is_failing(ctx.now, addr, kind) {
            return Some(waits_after_failure(addr, &why));
        }
        self.begin_repair(ctx, addr, kind, why, drift);
        None
    }

    /// A repair failed. Its pauses grow, but those of a second master stay short: the writes that it accepts meanwhile will
    /// be lost.
    pub(super) fn note_failure(&mut self, now: Time, addr: &Addr, kind: Kind) {
        let mut backoff = self.members.failing(addr).map(|last| last.backoff).unwrap_or_default();
        let longest = match kind == Kind::Demotion {
            true => self.policy.repair_interval,
            false => Duration::MAX,
        };
        backoff.fail(now, &self.policy, longest);
        self.members.note_failing(addr, Failing { kind, backoff });
    }
}

pub(super) fn waits_after_failure(addr: &Addr, why: &str) -> String {
    format!("the last repair of {addr} failed and is retried later: {why}")
}
