//! Recent failovers delay the next one: a poison query must not crash one replica after the other in milliseconds, and a
//! flapping network must not move the master each time.
//!
//! Two nodes' clocks may differ, so what counts is when this node learned of a failover. After a restart it trusts the
//! timestamps of its own failovers, and treats the last one of each other node as having just happened, if it is less than an hour
//! old.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::node::NodeId;
use crate::policy::Policy;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Phase};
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
        let is_done = |entry: &&Arc<HistoryEntry>| {
            entry.kind == Kind::Failover
                && entry.outcome == Outcome::Done
                && entry.new_master.is_some()
        };
        let mut clock_errors = BTreeMap::from([(me, Duration::ZERO)]);
        for done in history.iter().rev().filter(is_done).take(FLAPPING_FAILOVERS) {
            let at = done.finished_at.unwrap_or(now);
            // One error for each clock keeps the time between its failovers.
            let error =
                clock_errors.entry(&done.leader).or_insert(now.since(at).min(CLOCK_ERROR_MAX));
            self.note_failover(done.epoch, (at + *error).min(now));
        }
        let open = entry.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted);
        if let Some(saga) = open.filter(|saga| saga.history.kind == Kind::Failover) {
            self.note_failover(saga.history.epoch, now);
        }
    }

    /// Records a commit if it is a failover.
    pub(crate) fn note_commit(&mut self, now: Time, before: &GroupEntry, entry: &GroupEntry) {
        let kind = entry.saga.as_ref().map(|saga| saga.history.kind);
        if entry.master != before.master && kind == Some(Kind::Failover) {
            self.note_failover(entry.epoch, now);
        }
    }

    fn note_failover(&mut self, epoch: u64, at: Time) {
        self.0.entry(epoch).or_insert(at);
        while self.0.len() > FLAPPING_FAILOVERS {
            self.0.pop_first();
        }
    }

    /// Until when the group counts as flapping, if it does.
    fn flapping_until(&self, now: Time, policy: &Policy) -> Option<Time> {
        if self.0.len() < FLAPPING_FAILOVERS {
            return None;
        }
        let first = self.0.values().min()?;
        let until = *first + policy.flapping_window;
        (now < until).then_some(until)
    }

    pub(crate) fn is_flapping(&self, now: Time, policy: &Policy) -> bool {
        self.flapping_until(now, policy).is_some()
    }

    /// What applies to a group that is flapping, and why, in one sentence; `None` if it is not flapping.
    pub(crate) fn describe_flapping(&self, now: Time, policy: &Policy) -> Option<String> {
        let until = self.flapping_until(now, policy)?;
        Some(format!(
            "until {until} a dead master is only replaced after {} s (max_down_time), because there were \
             {FLAPPING_FAILOVERS} failovers within {} s",
            policy.max_down_time.as_secs_f64(),
            policy.flapping_window.as_secs_f64()
        ))
    }

    /// Until when, and why, a master that is dead since `sign` is not replaced yet because of the failovers before.
    pub(super) fn delay(
        &self,
        now: Time,
        policy: &Policy,
        death: Death,
        sign: Time,
    ) -> Option<(Time, String)> {
        if death == Death::Emptied {
            // Its replicas are wiped within a second: there is nothing left to wait for.
            return None;
        }
        let patient = sign + policy.max_down_time;
        if now < patient
            && let Some(why) = self.describe_flapping(now, policy)
        {
            return Some((patient, why));
        }
        match death {
            Death::Refusing | Death::Loading | Death::Emptied => None,
            Death::Hung | Death::Unreachable => {
                let last = self.0.values().max()?;
                let until = *last + policy.cooldown;
                (now < until).then(|| {
                    let why = format!(
                        "the last failover was less than {} s ago (cooldown): a silent master is not replaced before \
                         {until}, but one that refuses connections is",
                        policy.cooldown.as_secs_f64()
                    );
                    (until, why)
                })
            }
        }
    }
}
