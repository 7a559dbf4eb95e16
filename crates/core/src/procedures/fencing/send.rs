//! Fencing commands, their results, and the messages for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Fences;
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::MinReplicas;
use crate::notice::What;
use crate::plan::Plan;
use crate::plan::backoff::Backoff;
use crate::plan::commands::Owner;
use crate::record::Kept;
use crate::time::Time;

/// After this long without a change by another program, an instance is set again at once the next time.
const FORGIVEN_AFTER: Duration = Duration::from_secs(3600);

/// When the leader may send each instance its setting again.
#[derive(Debug, Default)]
pub(super) struct FenceRetries {
    /// The command failed.
    failed: BTreeMap<Addr, Backoff>,
    /// The setting was applied but not persisted. This does not delay a different setting.
    unwritten: BTreeMap<Addr, Backoff>,
    /// Another program changed the setting.
    undone: BTreeMap<Addr, Backoff>,
    /// Instances that were already reported as impossible to fence.
    unable: BTreeSet<Addr>,
}

impl FenceRetries {
    /// The instances whose last command failed, and until when each gets no other.
    pub(super) fn waiting(&self, now: Time) -> impl Iterator<Item = (&Addr, Time)> {
        self.failed.iter().filter_map(move |(addr, backoff)| Some((addr, backoff.pause_end(now)?)))
    }

    /// Sends the decided setting to the next instance that lacks it, the master last.
    pub(super) fn send_next(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        for (addr, why) in see.unable_to_fence() {
            if self.unable.insert(addr.clone()) {
                plan.warn(addr, format!("{addr} cannot be fenced: {why}"));
            }
        }
        let mut waits = Vec::new();
        for addr in see.other_addrs().chain([&see.record.master]) {
            let Some(fenced) = see.record.fenced(addr) else {
                continue;
            };
            let Some(actual) = see.fence_of(addr) else { continue };
            let is_set = actual.set == fenced.set;
            if is_set && fenced.kept == Kept::Written {
                continue;
            }
            // Another program changed it since, or it restarted without it.
            let is_undone = !is_set && fenced.kept != Kept::Unknown;
            let backoffs = if is_undone { &self.undone } else { &self.failed };
            let backoffs = [backoffs.get(addr), self.unwritten.get(addr).filter(|_| is_set)];
            if let Some(until) =
                backoffs.iter().flatten().filter_map(|backoff| backoff.pause_end(see.now)).max()
            {
                waits.push(until);
                continue;
            }
            if is_undone {
                self.note_undone(plan, addr, actual.set.to_write, fenced.set);
            }
            return send(plan, addr, fenced.set);
        }
        waits.into_iter().for_each(|until| plan.wake_at(until));
    }

    fn note_failed(&mut self, plan: &mut Plan<'_>, addr: &Addr, why: &str) {
        let pause = self.failed.entry(addr.clone()).or_default().fail(
            plan.see.now,
            &plan.see.policy,
            Duration::MAX,
        );
        let advice = match why.contains("NOPERM") {
            true => " (the user of redis-failover needs the permission for CONFIG SET)",
            false => "",
        };
        let sentence = format!(
            "min-replicas-to-write of {addr} could not be set: {why}; next attempt in {} s{advice}",
            pause.as_secs_f64()
        );
        plan.warn(addr, sentence);
    }

    /// Another program changed the setting. It is set again, with a longer pause each time.
    fn note_undone(&mut self, plan: &mut Plan<'_>, addr: &Addr, found: u32, set: MinReplicas) {
        let (now, policy) = (plan.see.now, &plan.see.policy);
        let backoff = self.undone.entry(addr.clone()).or_default();
        if backoff.pause_end(now - FORGIVEN_AFTER).is_none() {
            // Skip the first, short pause: the other program may answer at once.
            *backoff = Backoff::default();
            backoff.fail(now, policy, Duration::MAX);
        }
        backoff.fail(now, policy, Duration::MAX);
        let sentence = format!(
            "min-replicas-to-write or min-replicas-max-lag of {addr} was changed by another program, or lost in a restart \
             (min-replicas-to-write is {found}); it is set to {} again, as long as fencing is on",
            set.to_write
        );
        plan.warn(addr, sentence);
    }
}

impl Fences {
    /// Whether a command is in flight. A command that times out has an unknown outcome.
    pub(crate) fn poll_command(&mut self, plan: &mut Plan<'_>) -> bool {
        if let Some(sent) = plan.take_overdue(is_for_fence) {
            self.retries.note_failed(plan, &sent.to, "the outcome is unknown");
        }
        plan.commands.sent_at(is_for_fence).is_some()
    }

    /// The command with this setting ended. Its result is recorded only if the group `is_idle`; else it is sent again.
    pub(crate) fn command_ended(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        set: MinReplicas,
        result: CommandResult,
        is_idle: bool,
    ) {
        match result {
            // Something else was decided meanwhile.
            CommandResult::Done { .. } if plan.see.record.fence_for(addr) != Some(set) => {}
            CommandResult::Done { warnings, .. } => self.applied(plan, addr, &warnings, is_idle),
            CommandResult::NotSent(why) => plan.block_after_unsent(&why),
            CommandResult::Refused(why) | CommandResult::Unknown(why) => {
                plan.ask(addr, plan.see.now);
                self.retries.note_failed(plan, addr, &why);
            }
        }
    }

    /// The instance applied the decided setting. With warnings it has not persisted it.
    fn applied(&mut self, plan: &mut Plan<'_>, addr: &Addr, warnings: &[String], is_idle: bool) {
        let see = plan.see;
        let mut entry = see.record.draft();
        let Some(fenced) = entry.instances.get_mut(addr).and_then(|known| known.fenced.as_mut())
        else {
            return;
        };
        let MinReplicas { to_write, max_lag_secs } = fenced.set;
        let setting = format!("min-replicas-to-write of {addr} is {to_write}");
        let (kept, what, sentence) = if warnings.is_empty() {
            self.retries.unwritten.remove(addr);
            let what = What::Fenced { addr: addr.clone(), to_write };
            (Kept::Written, what, format!("{setting}, with a max-lag of {max_lag_secs} s"))
        } else {
            self.retries.unwritten.entry(addr.clone()).or_default().fail(
                see.now,
                &see.policy,
                Duration::MAX,
            );
            let why = warnings.join("; ");
            let sentence = format!(
                "{setting} only until it restarts: {why}; start it with a configuration file that it may write"
            );
            (Kept::Lost { why }, What::Warned { addr: Some(addr.clone()) }, sentence)
        };
        self.retries.failed.remove(addr);
        if see.record.leaving.is_some() {
            self.removal.note_restored(addr);
        }
        if fenced.kept != kept {
            fenced.kept = kept;
            plan.publish(what, sentence);
            if is_idle && see.record.leaving.is_none() {
                plan.propose(format!("{addr} was fenced as decided"), entry, None);
            }
        }
    }
}

pub(super) fn send(plan: &mut Plan<'_>, addr: &Addr, set: MinReplicas) {
    plan.command(addr, Command::Fence { set }, Owner::Fence(set));
}

fn is_for_fence(owner: Owner) -> bool {
    matches!(owner, Owner::Fence(_))
}
