//! Fencing commands, their results, and the messages for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::backoff::Backoff;
use crate::group::commands::Owner;
use crate::group::{Context, Group, Leading};
use crate::instance::MinReplicas;
use crate::notice::What;
use crate::record::{GroupEntry, Kept};
use crate::time::Time;

/// After this long without a change by another program, an instance is set again at once the next time.
const FORGIVEN_AFTER: Duration = Duration::from_secs(3600);

/// When the leader may send each instance its setting again.
#[derive(Debug, Default)]
pub(in crate::group) struct Fences {
    /// The command failed.
    failed: BTreeMap<Addr, Backoff>,
    /// The setting was applied but not persisted. This does not delay a different setting.
    unwritten: BTreeMap<Addr, Backoff>,
    /// Another program changed the setting.
    undone: BTreeMap<Addr, Backoff>,
    /// Instances that were already reported as impossible to fence.
    unable: BTreeSet<Addr>,
}

impl Fences {
    /// The instances whose last command failed, and until when each gets no other.
    pub(super) fn waiting(&self, now: Time) -> impl Iterator<Item = (&Addr, Time)> {
        self.failed.iter().filter_map(move |(addr, backoff)| Some((addr, backoff.waits(now)?)))
    }
}

impl Group {
    /// Sends the decided setting to the next instance that lacks it, the master last.
    pub(super) fn send_fence(&mut self, ctx: &Leading<'_>) {
        let mut next: Option<(Addr, MinReplicas)> = None;
        let mut wakes = Vec::new();
        let mut undone = None;
        for (addr, known) in &self.record.instances {
            let Some(fenced) = &known.fenced else { continue };
            let Some(actual) = self.fence_of(ctx, addr) else { continue };
            let is_set = actual.set == fenced.set;
            if is_set && fenced.kept == Kept::Written {
                continue;
            }
            // Another program changed it since, or it restarted without it.
            let is_undone = !is_set && fenced.kept != Kept::Unknown;
            let fences = &self.lead.fences;
            let backoffs = if is_undone { &fences.undone } else { &fences.failed };
            let backoffs = [backoffs.get(addr), fences.unwritten.get(addr).filter(|_| is_set)];
            if let Some(until) = backoffs.iter().flatten().filter_map(|b| b.waits(ctx.now)).max() {
                wakes.push(until);
                continue;
            }
            let is_master = *addr == self.record.master;
            if next.is_none() || !is_master {
                undone = is_undone.then_some(actual.set.to_write);
                next = Some((addr.clone(), fenced.set));
            }
            if !is_master {
                break;
            }
        }
        if let Some((addr, set)) = next {
            if let Some(found) = undone {
                self.warn_undone(ctx.now, &addr, found, set);
            }
            self.command_fence(ctx, &addr, set);
        } else if let Some(at) = wakes.into_iter().min() {
            self.alarm.wake_at(at);
        }
    }

    pub(super) fn command_fence(&mut self, ctx: &Leading<'_>, addr: &Addr, set: MinReplicas) {
        self.command(ctx, addr, Command::Fence { set }, Owner::Fence(set));
    }

    /// The deadline of the command in flight.
    pub(in crate::group) fn fence_timeout(&self) -> Option<Time> {
        self.commands.sent_at(Owner::is_fence).map(|at| at + self.policy.command_timeout * 2)
    }

    /// Whether a command is in flight. A command that times out has an unknown outcome.
    pub(in crate::group) fn wait_for_fence(&mut self, ctx: &Context<'_>) -> bool {
        let patience = self.policy.command_timeout * 2;
        if let Some(sent) = self.commands.take_overdue(ctx.now, patience, Owner::is_fence) {
            self.fence_failed(ctx, &sent.to, "the outcome is unknown");
        }
        self.commands.sent_at(Owner::is_fence).is_some()
    }

    /// Handles the result of a fencing command.
    pub(in crate::group) fn fence_ended(
        &mut self,
        ctx: &Leading<'_>,
        (addr, set): (&Addr, MinReplicas),
        result: &CommandResult,
    ) {
        match result {
            CommandResult::Done { warnings, .. } => {
                let kept = match warnings.as_slice() {
                    [] => Kept::Written,
                    [..] => Kept::Lost { why: warnings.join("; ") },
                };
                self.fence_is_set(ctx, (addr, set), kept);
            }
            CommandResult::NotSent(why) => self.block_after_unsent(ctx.now, why),
            CommandResult::Refused(why) | CommandResult::Unknown(why) => {
                self.watches.ask(addr, ctx.now, ctx.now);
                self.fence_failed(ctx, addr, why);
            }
        }
    }

    /// The instance applied the setting. Records whether it persisted it.
    fn fence_is_set(&mut self, ctx: &Leading<'_>, (addr, set): (&Addr, MinReplicas), kept: Kept) {
        let mut entry = self.record.draft();
        let known = entry.instances.get_mut(addr).and_then(|known| known.fenced.as_mut());
        // Something else was decided meanwhile.
        let Some(fenced) = known.filter(|fenced| fenced.set == set) else { return };
        match &kept {
            Kept::Written | Kept::Unknown => {
                self.lead.fences.unwritten.remove(addr);
            }
            Kept::Lost { .. } => {
                let backoff = self.lead.fences.unwritten.entry(addr.clone()).or_default();
                backoff.fail(ctx.now, &self.policy, Duration::MAX);
            }
        }
        self.lead.fences.failed.remove(addr);
        if self.record.leaving.is_some() {
            self.lead.removal.note_restored(addr);
        }
        let news = fenced.kept != kept;
        let MinReplicas { to_write, max_lag_secs } = set;
        if !news {
            return;
        }
        fenced.kept = kept.clone();
        let (what, sentence) = match kept {
            Kept::Written | Kept::Unknown => (
                What::Fenced { addr: addr.clone(), to_write },
                format!(
                    "min-replicas-to-write of {addr} is {to_write}, with a max-lag of {max_lag_secs} s"
                ),
            ),
            Kept::Lost { why } => (
                What::Warned { addr: Some(addr.clone()) },
                format!(
                    "min-replicas-to-write of {addr} is {to_write} only until it restarts: {why}; start it with a \
                     configuration file that it may write"
                ),
            ),
        };
        self.publish(ctx.now, what, sentence);
        if self.is_idle() && self.record.leaving.is_none() {
            let what = format!("{addr} was fenced as decided");
            self.propose(ctx, what, entry, None);
        }
    }

    fn fence_failed(&mut self, ctx: &Context<'_>, addr: &Addr, why: &str) {
        let backoff = self.lead.fences.failed.entry(addr.clone()).or_default();
        let pause = backoff.fail(ctx.now, &self.policy, Duration::MAX);
        let sentence = format!(
            "min-replicas-to-write of {addr} could not be set: {why}; next attempt in {} s (the user of redis-failover \
             needs the permission for CONFIG SET)",
            pause.as_secs_f64()
        );
        self.publish(ctx.now, What::Warned { addr: Some(addr.clone()) }, sentence);
    }

    /// Another program changed the setting. It is set again, with a longer pause each time.
    fn warn_undone(&mut self, now: Time, addr: &Addr, found: u32, set: MinReplicas) {
        let backoff = self.lead.fences.undone.entry(addr.clone()).or_default();
        if backoff.waits(now - FORGIVEN_AFTER).is_none() {
            // Skip the first, short pause: the other program may answer at once.
            *backoff = Backoff::default();
            backoff.fail(now, &self.policy, Duration::MAX);
        }
        backoff.fail(now, &self.policy, Duration::MAX);
        let sentence = format!(
            "min-replicas-to-write or min-replicas-max-lag of {addr} was changed by another program, or lost in a restart \
             (min-replicas-to-write is {found}); it is set to {} again, as long as fencing is on",
            set.to_write
        );
        self.publish(now, What::Warned { addr: Some(addr.clone()) }, sentence);
    }

    /// Reports, once under each leadership, which instances cannot be fenced at all.
    pub(super) fn warn_unable(&mut self, now: Time) {
        for (addr, why) in self.unable_to_fence() {
            if self.lead.fences.unable.insert(addr.clone()) {
                let sentence = format!("{addr} cannot be fenced: {why}");
                self.publish(now, What::Warned { addr: Some(addr) }, sentence);
            }
        }
    }

    /// Instances that answer and do not have the setting, or do not show it.
    fn unable_to_fence(&self) -> Vec<(Addr, String)> {
        if self.policy.fence().is_none() {
            return Vec::new();
        }
        let serving = self.watches.iter().filter(|(_, watch)| watch.serves());
        let facts = serving.filter_map(|(addr, watch)| Some((addr, watch.facts()?)));
        facts
            .filter(|(_, facts)| facts.fence.is_none())
            .map(|(addr, facts)| {
                let why = format!(
                    "{} {} has no min-replicas-to-write, or does not allow redis-failover to read it with CONFIG GET",
                    facts.flavor.name(),
                    facts.version
                );
                (addr.clone(), why)
            })
            .collect()
    }

    /// The fencing problems of the group, to be appended to the reason of its diagnosis.
    pub(in crate::group) fn describe_fencing(&self) -> Option<String> {
        self.policy.fence()?;
        let unable = self.unable_to_fence();
        if let Some((addr, why)) = unable.first() {
            return Some(format!("{addr} is not fenced: {why}"));
        }
        let master = &self.record.master;
        let facts = self.watches.facts(master)?;
        let fence = facts.fence.filter(|_| facts.is_master())?;
        match (fence.set.is_on(), fence.online) {
            (false, _) => Some(format!(
                "{master} is not fenced (min-replicas-to-write is 0) until a replica acknowledges its writes"
            )),
            (true, 0) => Some(format!(
                "{master} refuses writes (min-replicas-to-write is {}) until a replica acknowledges them, or until all \
                 replicas have been down or without data for {} s",
                fence.set.to_write, fence.set.max_lag_secs
            )),
            (true, _) => None,
        }
    }
}

/// The instances whose setting is gone after their restart, in one sentence.
pub(in crate::group) fn not_durable(entry: &GroupEntry) -> Option<String> {
    let lost: Vec<String> = entry
        .instances
        .iter()
        .filter_map(|(addr, known)| match &known.fenced.as_ref()?.kept {
            Kept::Lost { why } => Some(format!("{addr} ({why})")),
            Kept::Written | Kept::Unknown => None,
        })
        .collect();
    (!lost.is_empty()).then(|| {
        format!(
            "fencing does not outlast a restart of {}: start it with a configuration file that it may write",
            lost.join(", ")
        )
    })
}
