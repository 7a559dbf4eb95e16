//! Fencing: keeps an old master from accepting writes that would be lost, with `min-replicas-to-write` on every instance.
//!
//! A fenced master accepts writes only while a replica acknowledges them. So a master that was replaced without knowing it
//! stops by itself, and one that restarts does not begin. A healthy master must never be stopped: the setting is raised on
//! a master that has a replica, lowered on an instance that is about to be promoted, and lowered on a master that has
//! certainly lost its last replica.
//!
//! The setting of each instance is decided in the record, together with the value from before. The leader compares it with
//! what the instance reports, and commands the difference. So nothing is lost when a leader dies between the two, and
//! nothing is done twice.

use std::time::Duration;

use super::{Context, Group, Leading};
use crate::addr::Addr;
use crate::instance::{Facts, Fence, MinReplicas, Role};
use crate::limits::FENCE_REPLICAS;
use crate::mutation::Mutation;
use crate::record::{Fenced, GroupEntry, HistoryEntry, Kept, Kind, Known, Outcome, Phase};
use crate::time::Time;
use crate::view::{FencingView, State};

mod leaving;
mod send;

pub(super) use leaving::Removal;
pub(super) use send::{Fences, not_durable};

/// More replicas than any server has: a master with this setting accepts no writes.
const NEVER_ENOUGH: u32 = 1_000_000;

/// The setting that stops writes on a second master that cannot be made a replica.
fn stopped(actual: &Fence) -> MinReplicas {
    MinReplicas { to_write: NEVER_ENOUGH, max_lag_secs: actual.set.max_lag_secs.max(1) }
}

/// What an instance is to be set to; `None` when it is left as it is.
fn wanted(
    fence: Option<MinReplicas>,
    known: &Known,
    actual: &Fence,
    (is_master, is_lost): (bool, bool),
) -> Option<MinReplicas> {
    let decided = known.fenced.as_ref();
    let Some(on) = fence else { return decided.map(|decided| decided.former) };
    if !is_master || actual.online >= FENCE_REPLICAS {
        return Some(on);
    }
    // From here on, the instance is a master whose writes would stop at once if the setting were raised.
    let is_open = !actual.set.is_on() || decided.is_some_and(|decided| decided.set.to_write == 0);
    match (is_open, decided) {
        (true, None) if !actual.set.is_on() => None,
        (true, _) => Some(open(on)),
        (false, _) if is_lost => Some(open(on)),
        (false, _) => Some(on),
    }
}

/// The setting that stops no master.
const fn open(on: MinReplicas) -> MinReplicas {
    MinReplicas { to_write: 0, ..on }
}

impl Group {
    /// Brings the instances' settings to what they should be, one command at a time.
    pub(super) fn consider_fencing(&mut self, ctx: &Leading<'_>) {
        let fence = self.policy.fence();
        let concerned = fence.is_some()
            || self.record.instances.values().any(|known| known.fenced.is_some())
            || self.watches.keys().any(|addr| self.is_stranded(addr));

        let forgets = self.policy.has(Mutation::FenceForgotten);
        if forgets || !concerned || !self.is_idle() || self.wait_for_fence(ctx) {
            return;
        }
        let Some(facts) = self.watches.current_master(&self.record.master) else {
            return;
        };
        // The state of the replicas is unknown until it is known which instances belong to the master.
        let may_be_lost = fence.is_some()
            && !self.policy.has(Mutation::FenceKept)
            && facts.fence.is_some_and(|actual| actual.set.is_on() && actual.online == 0);
        let lost = if may_be_lost { self.confirm_replicas_lost(ctx) } else { None };
        let entry = self.fenced_entry(ctx, lost.is_some());
        if entry != *self.record {
            self.propose_fences(ctx, entry, lost);
            return;
        }
        self.warn_unable(ctx.now);
        self.send_fence(ctx);
    }

    /// The entry with the target setting of every instance that answers.
    fn fenced_entry(&self, ctx: &Context<'_>, is_lost: bool) -> GroupEntry {
        let fence = self.policy.fence();
        let mut entry = self.record.draft();
        for (addr, known) in &mut entry.instances {
            let Some(actual) = self.fence_of(ctx, addr) else { continue };
            let is_master = *addr == self.record.master;
            // An instance that was never seen attached may belong to another group.
            if known.fenced.is_none() && !(known.attached || is_master) {
                continue;
            }
            let is_stranded = self.is_stranded(addr);
            let set = match is_stranded {
                true => Some(stopped(&actual)),
                false => wanted(fence, known, &actual, (is_master, is_lost)),
            };
            let Some(set) = set else { continue };
            match &mut known.fenced {
                None if actual.set == set => {}
                None => {
                    known.fenced = Some(Fenced { former: actual.set, set, kept: Kept::Unknown });
                }
                Some(fenced) if fenced.set != set => {
                    fenced.set = set;
                    fenced.kept = Kept::Unknown;
                }
                Some(fenced) => {
                    let is_back = fence.is_none() && !is_stranded && actual.set == fenced.former;
                    if is_back && fenced.kept != Kept::Unknown {
                        known.fenced = None;
                    }
                }
            }
        }
        entry
    }

    fn propose_fences(&mut self, ctx: &Leading<'_>, mut entry: GroupEntry, lost: Option<String>) {
        let what = format!("what min-replicas-to-write of the instances of {} is", self.name);
        let to_write = |entry: &GroupEntry| {
            let known = entry.instances.get(&entry.master);
            known.and_then(|known| known.fenced.as_ref()).map(|fenced| fenced.set.to_write)
        };
        let reason = match (to_write(&self.record), to_write(&entry)) {
            (before, Some(0)) if before != Some(0) => lost,
            (Some(0), Some(1..)) => {
                let master = &self.record.master;
                Some(format!(
                    "min-replicas-to-write of {master} is raised to {FENCE_REPLICAS} again, since a replica acknowledges"
                ))
            }
            (_, _) => None,
        };
        // The change is complete as soon as it is decided.
        let history = reason.map(|reason| HistoryEntry {
            new_master: Some(entry.master.clone()),
            outcome: Outcome::Done,
            finished_at: Some(ctx.now),
            ..self.new_history((ctx.now, ctx.me), Kind::Repair, reason)
        });
        entry.history_next += u64::from(history.is_some());
        self.propose(ctx, what, entry, history);
    }

    /// Whether the master waits for replicas that are all lost, so that it would wait for ever; the sentence says why.
    fn confirm_replicas_lost(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let max_lag = Duration::from_secs(self.policy.fence()?.max_lag_secs.into());
        let at = self.replicas_lost_since(ctx)? + max_lag;
        if ctx.now < at {
            self.alarm.wake_at(at);
            return None;
        }
        // An earlier report of the master may be about a replica that is only slow.
        self.watches.read_or_ask(&self.record.master, ctx.now, at)?;
        let is_replica = |addr: &&Addr| {
            **addr != self.record.master && self.not_ours_because(ctx, addr).is_none()
        };
        let lost: Vec<Addr> = self.watches.keys().filter(is_replica).cloned().collect();
        if !self.confirm_with_voters(ctx, at, &lost) {
            return None;
        }
        let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
        let lost = match lost.as_slice() {
            [] => "no replica is known".to_owned(),
            [one] => format!("its last replica {one} is down or needs a full copy"),
            [..] => format!("its replicas {} are down or need full copies", lost.join(", ")),
        };
        Some(format!(
            "min-replicas-to-write of {} is lowered to 0, because {lost} and otherwise all writes would be refused",
            self.record.master
        ))
    }

    /// Since when no instance but the master could be promoted; `None` when one could, or may be able to.
    fn replicas_lost_since(&self, ctx: &Context<'_>) -> Option<Time> {
        let master = self.master()?;
        let Role::Master { replicas } = &master.facts()?.role else { return None };
        if replicas.iter().any(|addr| self.record.instance_of(addr).is_none()) {
            return None;
        }
        let mut since = Time::ZERO;
        for (addr, watch) in self.others() {
            let facts = watch.current();
            since = since.max(match watch.state() {
                State::Down => watch.since(),
                // A server that does not belong to the group is not a replica of this master.
                State::Up if self.not_ours_because(ctx, addr).is_some() => watch.standing_since(),
                State::Up if facts.is_some_and(Facts::has_no_data) => watch.standing_since(),
                State::Up | State::Unknown => return None,
            });
        }
        Some(since)
    }

    /// Whether a quorum of the voters, asked since `since`, sees these replicas lost, and no voter sees one that could be
    /// promoted.
    fn confirm_with_voters(&mut self, ctx: &Leading<'_>, since: Time, lost: &[Addr]) -> bool {
        let Ok(quorum) = self.policy.quorum_of(ctx.voters.len()) else { return false };
        let asked = since.max(self.term.since());
        self.ask_peers(ctx, asked);
        let mut votes = usize::from(ctx.voters.contains(ctx.me));
        let (mut waits, mut denies) = (false, false);
        for node in ctx.voters.iter().filter(|node| *node != ctx.me) {
            match self.term.peers.sees_lost(node, lost, asked, ctx.now, &self.policy) {
                Some(true) => votes += 1,
                Some(false) => denies = true,
                // Give a voter that may disagree time to answer.
                None => waits |= self.term.peers.may_answer(node, ctx.now, &self.policy),
            }
        }
        if denies || votes < quorum || waits {
            self.alarm.wake_at(ctx.now + self.policy.testimony_timeout / 4);
            return false;
        }
        true
    }

    /// Lifts the fence of the next master in the decision that elects it, because its replicas attach only after the
    /// promotion.
    pub(super) fn open_candidate(&self, entry: &mut GroupEntry) {
        let Some(saga) = &entry.saga else { return };
        let before = self.record.saga.as_ref().map(|saga| saga.phase);
        let is_candidate = entry.epoch != self.record.epoch;
        let is_undone = saga.phase == Phase::Undoing && before != Some(Phase::Undoing);
        // The recorded master, which became a replica by hand.
        let is_brought_back = before.is_none() && saga.target == entry.master;
        let addr = if is_candidate {
            saga.target.clone()
        } else if is_undone || is_brought_back {
            entry.master.clone()
        } else {
            return;
        };
        let Some(known) = entry.instances.get_mut(&addr) else { return };
        match (self.policy.fence(), &mut known.fenced) {
            (on, Some(fenced)) => {
                fenced.set = on.map_or(fenced.former, open);
                fenced.kept = Kept::Unknown;
            }
            (Some(on), None) => {
                let facts = self.watches.facts(&addr);
                let actual = facts.and_then(|facts| facts.fence).map(|fence| fence.set);
                known.fenced = actual.filter(|actual| actual.is_on()).map(|former| Fenced {
                    former,
                    set: open(on),
                    kept: Kept::Unknown,
                });
            }
            (None, None) => {}
        }
    }

    /// The fence as an instance reports it, unless the server belongs to another group.
    fn fence_of(&self, ctx: &Context<'_>, addr: &Addr) -> Option<Fence> {
        let facts = self.watches.current(addr)?;
        // An instance that seems to hold more data than this group ever had is asked and judged first.
        let is_doubted = || {
            let is_second = facts.is_master() && *addr != self.record.master;
            is_second && self.holds_more_than_ever(addr).is_some()
        };
        facts.fence.filter(|_| !is_doubted() && self.not_ours_because(ctx, addr).is_none())
    }

    /// The displayed fencing state: what the master reports, or else what was decided.
    pub(super) fn fencing_view(&self) -> FencingView {
        let facts = self.watches.facts(&self.record.master);
        let said = facts.filter(|facts| facts.is_master()).and_then(|facts| facts.fence);
        let decided = self.record.instances.get(&self.record.master);
        let decided = decided.and_then(|known| known.fenced.as_ref()).map(|fenced| fenced.set);
        let set = said.map(|fence| fence.set).or(decided);
        FencingView {
            mode: self.policy.fencing.name(),
            min_replicas: self.policy.fence().and(set).map(|set| set.to_write),
        }
    }
}
