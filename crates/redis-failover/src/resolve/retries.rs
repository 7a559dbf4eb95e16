//! When the name of an unreachable server is looked up again.
//!
//! The server may return at a new address, so a few names are looked up often. Hundreds at that rate would overload the name
//! server, which replicas and applications need, too. Then a name waits the longer, the longer its server has been away.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

/// The limits of the time between two lookups of one name.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The share of the budget that one lookup takes: 50 in a second.
const LOOKUP_COST: Duration = Duration::from_millis(20);
/// How much of the budget can be spent in advance.
const BURST: Duration = Duration::from_secs(1);

/// The lookups of one name since a connection was last accepted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LookupRetries {
    /// When the first and the last one began.
    span: Option<(Instant, Instant)>,
    is_asking: bool,
}

/// Limits the early lookups of all names together.
#[derive(Debug, Default)]
pub(super) struct RetryBudget {
    spent_until: Mutex<Option<Instant>>,
}

impl LookupRetries {
    /// Whether a lookup is due. If so, [`Self::end`] must follow.
    pub(super) fn try_begin(&mut self, now: Instant, budget: &RetryBudget) -> bool {
        let is_due = self.span.is_none_or(|(first, last)| {
            let (waited, pause) = (now - last, PAUSE_MAX.min(last - first));
            !self.is_asking && waited >= PAUSE_MIN && (budget.try_spend(now) || waited >= pause)
        });
        if is_due {
            let first = self.span.map_or(now, |(first, _)| first);
            *self = Self { span: Some((first, now)), is_asking: true };
        }
        is_due
    }

    pub(super) fn end(&mut self) {
        self.is_asking = false;
    }
}

impl RetryBudget {
    fn try_spend(&self, now: Instant) -> bool {
        let mut spent_until = lock(&self.spent_until);
        let from = spent_until.map_or(now, |until| until.max(now));
        let is_left = from < now + BURST;
        if is_left {
            *spent_until = Some(from + LOOKUP_COST);
        }
        is_left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lookups of each name in the second minute, if all servers are tried every 10 ms.
    fn lookups(names: usize) -> Vec<u32> {
        let (start, budget) = (Instant::now(), RetryBudget::default());
        let mut names = vec![(LookupRetries::default(), 0); names];
        for millis in (0..120_000).step_by(10) {
            for (retries, count) in &mut names {
                if retries.try_begin(start + Duration::from_millis(millis), &budget) {
                    retries.end();
                    *count += u32::from(millis >= 60_000);
                }
            }
        }
        names.into_iter().map(|(_, count)| count).collect()
    }

    #[test]
    fn a_few_names_are_looked_up_twenty_times_a_second() {
        assert_eq!(lookups(2), [60 * 20; 2]);
    }

    #[test]
    fn many_names_share_a_budget_and_each_is_looked_up_every_ten_seconds() {
        let counts = lookups(100);
        assert!(counts.iter().sum::<u32>() <= 60 * 50 + 100 * 6, "{counts:?}");
        assert!(counts.iter().all(|count| *count >= 6), "{counts:?}");
    }
}
