//! A failover that failed, or was vetoed, is not tried again at once.

use std::time::Duration;

use crate::knowledge::See;
use crate::plan::backoff::Backoff;
use crate::record::Attempt;
use crate::time::Time;

/// The wait before the next attempt.
#[derive(Debug, Default)]
pub(super) struct Hold {
    until: Option<Time>,
    why: String,
    /// After a failed failover, its candidates: any other candidate is tried at once. Empty after a veto.
    tried: Vec<Attempt>,
    /// The failovers in a row that failed and changed nothing, since the master was last healthy.
    failures: Backoff,
}

impl Hold {
    pub(super) fn begin(&mut self, until: Time, why: String, tried: Vec<Attempt>) {
        *self = Self { until: Some(until), why, tried, ..*self };
    }

    pub(super) fn end(&mut self) {
        *self = Self { failures: self.failures, ..Self::default() };
    }

    /// Ends the hold when its time is over, or when all its candidates went away: they may be eligible when they come back.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        let had_candidates = !self.tried.is_empty();
        self.tried.retain(|attempt| !see.is_away(&attempt.addr));
        if self.until.is_some_and(|until| until <= see.now)
            || had_candidates && self.tried.is_empty()
        {
            self.end();
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.until.is_some()
    }

    /// The candidates of the failover that failed last.
    pub(super) fn tried(&self) -> &[Attempt] {
        &self.tried
    }

    /// Until when and why a failover is blocked, if it is. `has_candidate`: there is a candidate that was not tried yet.
    pub(super) fn forbids(&self, has_candidate: bool) -> Option<(Time, &str)> {
        self.until.filter(|_| !has_candidate || self.tried.is_empty()).zip(Some(&self.why))
    }

    /// How long a failover that failed is not tried again. Where nothing was changed, the candidate may only have been slow
    /// for a moment, and the group is without a master: the first waits are short.
    pub(super) fn wait_after_failure(&mut self, changed: bool, see: &See<'_>) -> Duration {
        if changed {
            return see.policy.failover_timeout;
        }
        self.failures.fail(see.now, &see.policy, see.policy.failover_timeout)
    }
}
