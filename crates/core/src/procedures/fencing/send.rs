//! Fencing commands, their results, and the messages for operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Fences;
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::MinReplicas;
use crate::knowledge::See;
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
pub(super) struct FenceRetries(BTreeMap<Addr, FenceBackoffs>);

/// What has gone wrong with the setting of one process.
#[derive(Debug, Default)]
struct FenceBackoffs {
    run_id: Option<Arc<str>>,
    /// The command failed.
    failed: Backoff,
    /// The setting was applied but not persisted. This does not delay a different setting.
    unwritten: Backoff,
    /// Another program changed the setting.
    undone: Backoff,
    /// The log has said that it cannot be fenced.
    is_reported: bool,
}

impl FenceRetries {
    /// Forgets the processes that have ended or left the group. The next one at that address gets its setting at once.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0.retain(|addr, pauses| {
            see.watches.facts(addr).is_some_and(|facts| facts.run_id == pauses.run_id)
        });
    }

    fn of(&mut self, see: &See<'_>, addr: &Addr) -> &mut FenceBackoffs {
        let new = || FenceBackoffs { run_id: see.run_id_here(addr), ..FenceBackoffs::default() };
        self.0.entry(addr.clone()).or_insert_with(new)
    }

    /// The instances whose last command failed, and until when each gets no other.
    pub(super) fn waiting(&self, now: Time) -> impl Iterator<Item = (&Addr, Time)> {
        self.0.iter().filter_map(move |(addr, pauses)| Some((addr, pauses.failed.pause_end(now)?)))
    }

    /// Sends the decided setting to the next instance that lacks it, the master last.
    pub(super) fn send_next(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        for (addr, why) in see.unable_to_fence() {
            if !std::mem::replace(&mut self.of(see, addr).is_reported, true) {
                plan.warn(addr, format!("{addr} cannot be fenced: {why}"));
            }
        }
        let mut waits = Vec::new();
        for addr in see.other_addrs().chain([&see.record.master]) {
            let Some(fenced) = see.record.fenced(addr) else { continue };
            let Some(actual) = see.fence_of(addr) else { continue };
            let is_set = actual.set == fenced.set;
            if is_set && fenced.kept == Kept::Written {
                continue;
            }
            // Another program changed it since, or it restarted without it.
            let is_undone = !is_set && fenced.kept != Kept::Unknown;
            let pauses = self.of(see, addr);
            let last = if is_undone { pauses.undone } else { pauses.failed };
            let unwritten = pauses.unwritten.pause_end(see.now).filter(|_| is_set);
            if let Some(until) = last.pause_end(see.now).max(unwritten) {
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
        let see = plan.see;
        let pause = self.of(see, addr).failed.fail(see.now, &see.policy, Duration::MAX);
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
        let backoff = &mut self.of(plan.see, addr).undone;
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
        plan.commands.is_pending(is_for_fence)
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
        let pauses = self.retries.of(see, addr);
        pauses.failed = Backoff::default();
        let (kept, what, sentence) = if warnings.is_empty() {
            pauses.unwritten = Backoff::default();
            let what = What::Fenced { addr: addr.clone(), to_write };
            (Kept::Written, what, format!("{setting}, with a max-lag of {max_lag_secs} s"))
        } else {
            pauses.unwritten.fail(see.now, &see.policy, Duration::MAX);
            let why = warnings.join("; ");
            let sentence = format!(
                "{setting} only until it restarts: {why}; start it with a configuration file that it may write"
            );
            (Kept::Lost { why }, What::Warned { addr: Some(addr.clone()) }, sentence)
        };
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
