//! Temporary blocks on new failovers. They survive a change of leader.
//!
//! A failover that failed, or was vetoed, is not tried again at once. Recent failovers delay the next one: a poison query
//! must not crash one replica after the other in milliseconds, and a flapping network must not move the master each time.
//!
//! Two nodes' clocks cannot be compared, so what counts is when this node learned of a failover. After a restart it treats
//! the failovers of other nodes as having just happened, and trusts the timestamps of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::addr::Addr;
use crate::node::NodeId;
use crate::policy::Policy;
use crate::record::{Attempt, GroupEntry, HistoryEntry, Kind, Outcome, Phase};
use crate::time::Time;
use crate::watch::Death;

/// This many failovers within `flapping_window` count as flapping.
const FLAPPING_FAILOVERS: usize = 3;

/// What forbids a new failover.
#[derive(Debug, Default)]
pub(super) struct Brakes {
    hold: Option<Hold>,
    /// How many failovers in a row failed and changed nothing, since the master was last healthy.
    failures: u32,
    /// When this node learned of the last failovers, by epoch.
    failovers: BTreeMap<u64, Time>,
}

/// A block on failovers, with its end time and reason.
#[derive(Debug)]
struct Hold {
    until: Time,
    why: String,
    /// After a failed failover, its candidates: any other candidate ends the hold. Empty after a veto.
    tried: Vec<Attempt>,
}

impl Brakes {
    /// Blocks failovers until `until`. After a failed failover, the block applies only to the candidates that it tried.
    pub(super) fn hold(&mut self, until: Time, why: String, tried: Vec<Attempt>) {
        self.hold = Some(Hold { until, why, tried });
    }

    /// Ends a hold whose time is over.
    pub(super) fn expire(&mut self, now: Time) {
        self.hold.take_if(|hold| hold.until <= now);
    }

    /// Ends the hold because a failover starts anyway.
    pub(super) fn end_hold(&mut self) {
        self.hold = None;
    }

    /// Clears the hold because the master is alive or an operator resumed the group. The next failure counts as a new one.
    pub(super) fn release(&mut self) {
        self.hold = None;
        self.failures = 0;
    }

    /// A candidate went away. It may be eligible when it comes back. The hold ends when none of the tried candidates is
    /// left.
    pub(super) fn forget_candidate(&mut self, addr: &Addr) {
        self.hold.take_if(|hold| {
            let failed = !hold.tried.is_empty();
            hold.tried.retain(|attempt| attempt.addr != *addr);
            failed && hold.tried.is_empty()
        });
    }

    /// Until when failovers are held up.
    pub(super) fn hold_until(&self) -> Option<Time> {
        self.hold.as_ref().map(|hold| hold.until)
    }

    /// The candidates of the failover that failed last.
    pub(super) fn tried(&self) -> &[Attempt] {
        self.hold.as_ref().map_or(&[], |hold| hold.tried.as_slice())
    }

    /// Why a failover is blocked, if it is. `has_candidate`: there is a candidate that was not tried yet.
    pub(super) fn forbids(&self, has_candidate: bool) -> Option<&str> {
        let hold = self.hold.as_ref()?;
        (!has_candidate || hold.tried.is_empty()).then_some(&hold.why)
    }

    /// How long a failover that failed is not tried again. Where nothing was changed, the candidate may only have been slow
    /// for a moment, and the group is without a master: the first waits are short.
    pub(super) fn wait_after_failure(&mut self, changed: bool, policy: &Policy) -> Duration {
        let longest = policy.failover_timeout;
        if changed {
            return longest;
        }
        self.failures += 1;
        policy.pause_after(self.failures).min(longest)
    }

    /// Loads the failovers from before this node received the group's changes individually. Those that `me` led have
    /// timestamps from this node's own clock.
    pub(super) fn recall(
        &mut self,
        now: Time,
        me: &NodeId,
        entry: &GroupEntry,
        history: &[Arc<HistoryEntry>],
    ) {
        for done in history.iter().filter(|entry| entry.kind == Kind::Failover) {
            if done.outcome == Outcome::Done && done.new_master.is_some() {
                let own = done.finished_at.filter(|_| done.leader == *me);
                self.note_failover(done.epoch, own.map_or(now, |at| at.min(now)));
            }
        }
        let open = entry.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted);
        if let Some(saga) = open.filter(|saga| saga.history.kind == Kind::Failover) {
            self.note_failover(saga.history.epoch, now);
        }
    }

    /// Records a commit if it is a failover.
    pub(super) fn note_commit(&mut self, now: Time, before: &GroupEntry, entry: &GroupEntry) {
        let kind = entry.saga.as_ref().map(|saga| saga.history.kind);
        if entry.master != before.master && kind == Some(Kind::Failover) {
            self.note_failover(entry.epoch, now);
        }
    }

    fn note_failover(&mut self, epoch: u64, at: Time) {
        self.failovers.entry(epoch).or_insert(at);
        while self.failovers.len() > FLAPPING_FAILOVERS {
            self.failovers.pop_first();
        }
    }

    /// Until when the group counts as flapping, if it does.
    pub(super) fn flapping_until(&self, now: Time, policy: &Policy) -> Option<Time> {
        if self.failovers.len() < FLAPPING_FAILOVERS {
            return None;
        }
        let first = self.failovers.values().min()?;
        let until = *first + policy.flapping_window;
        (now < until).then_some(until)
    }

    /// Why a group that is flapping is treated with care, in one sentence.
    pub(super) fn describe_flapping(&self, now: Time, policy: &Policy) -> Option<String> {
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
                let last = self.failovers.values().max()?;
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
