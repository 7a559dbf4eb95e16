//! Failed repairs are retried with a growing delay.

use std::collections::BTreeMap;
use std::time::Duration;

use super::defect::Need;
use crate::addr::Addr;
use crate::knowledge::See;
use crate::plan::backoff::Backoff;
use crate::record::Kind;
use crate::time::Time;
use crate::view::How;
use crate::watch::Watch;

/// The repairs of each instance that failed in a row.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<Addr, LastFailure>);

#[derive(Debug)]
struct LastFailure {
    at: Time,
    kind: Kind,
    why: String,
    backoff: Backoff,
    /// The instance refused writes then.
    was_misconfigured: bool,
}

impl Failures {
    /// Other kinds of repair do not count: an instance whose full copy failed can still be demoted.
    ///
    /// # Errors
    /// A sentence, if the same kind of repair failed recently on the instance.
    pub(super) fn check(&self, now: Time, addr: &Addr, need: &Need) -> Result<(), String> {
        match self.0.get(addr) {
            Some(last) if last.kind == need.kind && last.backoff.pause_end(now).is_some() => {
                Err(format!(
                    "{}; the last repair of {addr} failed, and is retried later: {}",
                    need.why, last.why
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// A repair failed. Its pauses grow, but those of a second master stay short: the writes that it accepts meanwhile will
    /// be lost.
    pub(super) fn note(&mut self, see: &See<'_>, addr: &Addr, kind: Kind, why: &str) {
        let mut backoff = self.0.get(addr).map(|last| last.backoff).unwrap_or_default();
        let longest =
            if kind == Kind::Demotion { see.policy.repair_interval } else { Duration::MAX };
        backoff.fail(see.now, &see.policy, longest);
        let was_misconfigured = see.watches.get(addr).is_some_and(|it| it.how() == How::Misconf);
        let (at, why) = (see.now, why.to_owned());
        self.0.insert(addr.clone(), LastFailure { at, kind, why, backoff, was_misconfigured });
    }

    pub(super) fn forget(&mut self, addr: &Addr) {
        self.0.remove(addr);
    }

    /// Forgets the instances that may have restarted since, or accept writes again: whatever made their repairs fail may be gone.
    /// What happens during the next repair does not count, because its command can block a server or end its connection.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0.retain(|addr, last| {
            let is_the_same = |watch: &Watch| {
                let is_mended = last.was_misconfigured && watch.how() == How::Replied;
                watch.doubted_at() <= last.at && !is_mended
            };
            see.record.target() == Some(addr) || see.watches.get(addr).is_some_and(is_the_same)
        });
    }
}
