//! Fencing commands, their results, and the messages for operators.

use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::commands::Owner;
use crate::group::{Context, Group, Leading};
use crate::instance::MinReplicas;
use crate::notice::What;
use crate::record::{GroupEntry, Kept};
use crate::time::Time;

/// After this long without a change by another program, an instance is set again at once the next time.
const FORGIVEN_AFTER: Duration = Duration::from_secs(3600);

impl Group {
    pub(super) fn command_fence(&mut self, ctx: &Leading<'_>, addr: &Addr, set: MinReplicas) {
        self.command(ctx, addr, Command::Fence { set }, Owner::Fence(set));
    }

    /// The deadline of the command in flight.
    pub(in crate::group) fn fence_timeout(&self) -> Option<Time> {
        self.commands.sent_at(Owner::is_fence).map(|at| at + self.policy.command_timeout * 2)
    }

    /// Whether a command is in flight. A command that times out has an unknown outcome.
    pub(in crate::group) fn fence_is_on_its_way(&mut self, ctx: &Context<'_>) -> bool {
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
            CommandResult::NotSent(why) => self.put_off(ctx.now, why),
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
                let before = self.lead.fences.unwritten.get(addr);
                let (again, _) = self.told_in_vain(ctx.now, before);
                self.lead.fences.unwritten.insert(addr.clone(), again);
            }
        }
        self.lead.fences.pauses.remove(addr);
        if self.record.leaving.is_some() {
            self.lead.fences.restored.insert(addr.clone());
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
        let (again, pause) = self.told_in_vain(ctx.now, self.lead.fences.pauses.get(addr));
        self.lead.fences.pauses.insert(addr.clone(), again);
        let sentence = format!(
            "min-replicas-to-write of {addr} could not be set: {why}; next attempt in {} s (the user of redis-failover \
             needs the permission for CONFIG SET)",
            pause.as_secs_f64()
        );
        self.publish(ctx.now, What::Warned { addr: Some(addr.clone()) }, sentence);
    }

    /// When a failed command may be retried, given any earlier failures.
    fn told_in_vain(&self, now: Time, before: Option<&(Time, u32)>) -> ((Time, u32), Duration) {
        let failures = before.map_or(1, |(_, failures)| failures + 1);
        let pause = self.policy.pause_after(failures);
        ((now + pause, failures), pause)
    }

    /// Another program changed the setting. It is set again, with a longer pause each time.
    pub(super) fn tell_undone(&mut self, now: Time, addr: &Addr, found: u32, set: MinReplicas) {
        let times = match self.lead.fences.undone.get(addr) {
            Some((until, times)) if now < *until + FORGIVEN_AFTER => times + 1,
            Some(_) | None => 1,
        };
        let again_at = now + self.policy.pause_after(times + 1);
        self.lead.fences.undone.insert(addr.clone(), (again_at, times));
        let sentence = format!(
            "min-replicas-to-write or min-replicas-max-lag of {addr} was changed by another program, or lost in a restart \
             (min-replicas-to-write is {found}); it is set to {} again, as long as fencing is on",
            set.to_write
        );
        self.publish(now, What::Warned { addr: Some(addr.clone()) }, sentence);
    }

    /// Reports, once under each leadership, which instances cannot be fenced at all.
    pub(super) fn tell_unable(&mut self, now: Time) {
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
    pub(in crate::group) fn fencing_in_words(&self) -> Option<String> {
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
