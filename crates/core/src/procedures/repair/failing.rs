//! Failed repairs are retried with a growing delay.

use std::collections::BTreeMap;
use std::time::Duration;

use super::defect::Need;
use crate::addr::Addr;
use crate::knowledge::See;
use crate::plan::backoff::Backoff;
use crate::record::Kind;
use crate::time::Time;

/// The repairs of each instance that failed in a row, and the kind of the last one.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<Addr, (Backoff, Kind)>);

impl Failures {
    /// Other kinds of repair do not count: an instance whose full copy failed can still be demoted.
    ///
    /// # Errors
    /// A sentence, if the same kind of repair failed recently on the instance.
    pub(super) fn check(&self, now: Time, addr: &Addr, need: &Need) -> Result<(), String> {
        match self.0.get(addr) {
            Some((backoff, kind)) if *kind == need.kind && backoff.pause_end(now).is_some() => {
                Err(format!("the last repair of {addr} failed and is retried later: {}", need.why))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// A repair failed. Its pauses grow, but those of a second master stay short: the writes that it accepts meanwhile will
    /// be lost.
    pub(super) fn note(&mut self, see: &See<'_>, addr: &Addr, kind: Kind) {
        let (mut backoff, _) = self.0.remove(addr).unwrap_or((Backoff::default(), kind));
        let longest =
            if kind == Kind::Demotion { see.policy.repair_interval } else { Duration::MAX };
        backoff.fail(see.now, &see.policy, longest);
        self.0.insert(addr.clone(), (backoff, kind));
    }

    pub(super) fn forget(&mut self, addr: &Addr) {
        self.0.remove(addr);
    }

    /// Forgets the instances that are away: whatever made their repairs fail may be gone when they come back.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0.retain(|addr, _| see.watches.get(addr).is_some_and(|watch| !watch.away()));
    }
}
