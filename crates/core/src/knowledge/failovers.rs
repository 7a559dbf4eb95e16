//! Recent failovers delay the next one: a poison query must not crash one replica after the other in milliseconds, and a
//! flapping network must not move the master each time.
//!
//! Two nodes' clocks may differ, so what counts is when this node learned of a failover. After a restart it trusts the
//! timestamps of its own failovers, and treats the last one of each other node as having just happened, if it is less than an hour
//! old.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::See;
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome};
use crate::time::Time;
use crate::watch::Death;

/// This many failovers within `flapping_window` count as flapping.
const FLAPPING_FAILOVERS: usize = 3;

/// How far the clock of another node may be behind. With a larger error, a restarted node only misses a cooldown.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(3600);

/// When this node learned of the last failovers, by epoch.
#[derive(Debug, Default)]
pub(crate) struct RecentFailovers(BTreeMap<u64, Time>);

impl RecentFailovers {
    /// Loads the failovers from before this node received the group's changes individually. Those that `me` led have
    /// timestamps from this node's own clock.
    pub(crate) fn recall(
        &mut self,
        now: Time,
        me: &NodeId,
        entry: &GroupEntry,
        history: &[Arc<HistoryEntry>],
    ) {
        // Epochs are used again after a backup was restored, or the group was registered again.
        self.0.retain(|epoch, _| *epoch <= entry.epoch);
        let mut clock_errors = BTreeMap::from([(me, Duration::ZERO)]);
        for done in history.iter().rev().filter(|it| is_done_failover(it)).take(FLAPPING_FAILOVERS)
        {
            let at = done.finished_at.unwrap_or(now);
            // One error for each clock keeps the time between its failovers.
            let error =
                clock_errors.entry(&done.leader).or_insert(now.since(at).min(CLOCK_ERROR_MAX));
            self.note_failover(done.epoch, (at + *error).min(now));
        }
        self.note_commit(now, entry, None);
    }

    /// Records a commit if it is a failover. A node that is behind may learn only of its end.
    pub(crate) fn note_commit(
        &mut self,
        now: Time,
        entry: &GroupEntry,
        ended: Option<&HistoryEntry>,
    ) {
        if let Some(done) = ended.filter(|ended| is_done_failover(ended)) {
            self.note_failover(done.epoch, now);
        }
        if let Some(saga) = entry.promoted().filter(|saga| saga.history.kind == Kind::Failover) {
            self.note_failover(saga.history.epoch, now);
        }
    }

    fn note_failover(&mut self, epoch: u64, at: Time) {
        self.0.entry(epoch).or_insert(at);
        while self.0.len() > FLAPPING_FAILOVERS {
            self.0.pop_first();
        }
    }
}

fn is_done_failover(entry: &HistoryEntry) -> bool {
    entry.kind == Kind::Failover && entry.outcome == Outcome::Done && entry.new_master.is_some()
}

impl See<'_> {
    /// What applies to a group that is flapping, and why, in one sentence; `None` if it is not flapping.
    pub(crate) fn describe_flapping(&self) -> Option<String> {
        let (times, policy) = (&self.failovers.0, &self.policy);
        let until = *times.values().min()? + policy.flapping_window;
        (times.len() >= FLAPPING_FAILOVERS && self.now < until).then(|| {
            format!(
                "until {until} a dead master is only replaced after {} s (max_down_time), because there were \
                 {FLAPPING_FAILOVERS} failovers within {} s",
                policy.max_down_time.as_secs_f64(),
                policy.flapping_window.as_secs_f64()
            )
        })
    }

    /// Until when and why earlier failovers delay the replacement of a master that has been dead since `first_sign`.
    pub(crate) fn failover_delay(&self, death: Death, first_sign: Time) -> Option<(Time, String)> {
        let (now, policy, flapping) = (self.now, &self.policy, self.describe_flapping());
        let may_be_alive = match death {
            // Its replicas are wiped within a second: there is nothing left to wait for.
            Death::Emptied => return None,
            Death::Refusing | Death::Loading => false,
            Death::Hung => true,
            // In a group that flaps the cooldown stays: the wait for a restart would count from `first_sign`, which may be long
            // before the crash.
            Death::Unreachable => flapping.is_some() || !self.is_crash_reported(),
        };
        let down_at = first_sign + policy.max_down_time;
        if now < down_at && flapping.is_some() {
            return Some(down_at).zip(flapping);
        }
        let until = *self.failovers.0.values().max()? + policy.cooldown;
        (may_be_alive && now < until).then(|| {
            let why = format!(
                "the last failover was less than {} s ago (cooldown): a silent master is not replaced before {until}, but one \
                 that refuses connections is",
                policy.cooldown.as_secs_f64()
            );
            (until, why)
        })
    }
}
