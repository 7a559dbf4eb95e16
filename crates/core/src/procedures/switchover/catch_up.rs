//! Pauses the writes on the old master until the candidate has caught up. Any doubt aborts the switchover.

use super::{SwitchoverState, ask_soon, command_old_master, is_old_master_gone};
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::plan::commands::SwitchStep;
use crate::time::whole_millis;

/// The pause of the writes on the old master.
#[derive(Debug, Default)]
pub(super) struct WritePause {
    is_sent: bool,
    is_released: bool,
    /// The offset of the old master when it stopped accepting writes.
    offset: Option<u64>,
    /// Whether the candidate has reached that offset.
    is_caught_up: bool,
}

impl WritePause {
    /// The offset at which the writes stopped; 0 if it is unknown.
    pub(super) fn offset(&self) -> u64 {
        self.offset.unwrap_or_default()
    }

    pub(super) fn note_released(&mut self) {
        self.is_released = true;
    }

    pub(super) fn note_unreleased(&mut self) {
        self.is_released = false;
    }
}

impl SwitchoverState {
    /// Pauses the writes, once under each leadership. Returns whether the candidate has all writes of the master.
    ///
    /// # Errors
    /// Why the old master must not be demoted.
    pub(super) fn catch_up(&mut self, plan: &mut Plan<'_>, target: &Addr) -> Result<bool, String> {
        let see = plan.see;
        let (master, candidate) = self.check_both(see, target)?;
        if master.can_pause_writes && !self.pause.is_sent {
            self.pause.is_sent = true;
            command_old_master(
                plan,
                SwitchStep::Pause,
                Command::Pause { ms: whole_millis(self.deadline.since(see.now)) },
            );
            return Ok(false);
        }
        if self.pause.offset.is_none() && !master.can_pause_writes {
            self.pause.offset = plan.read(&see.record.master, self.since).map(|facts| facts.offset);
        }
        let Some(offset) = self.pause.offset else { return Ok(false) };
        // A replica that has not learned yet that its master began another history may have any offset in the old one.
        let histories = candidate.replication_id.as_ref().zip(master.replication_id.as_ref());
        let has_all =
            candidate.offset >= offset && histories.is_none_or(|(theirs, its)| theirs == its);
        if !has_all && !see.policy.has(Mutation::SwitchoverRushed) {
            // PINGs to replicas go on during a pause, so the offset still grows.
            ask_soon(plan, target);
            return Ok(false);
        }
        if !std::mem::replace(&mut self.pause.is_caught_up, true) {
            plan.note_step("offsets_equal", target, Some(format!("at offset {offset}")));
        }
        Ok(true)
    }

    /// What the old master and the candidate report, or why the switchover cannot go on.
    fn check_both<'a>(
        &self,
        see: &'a See<'_>,
        target: &Addr,
    ) -> Result<(&'a Facts, &'a Facts), String> {
        if let Some(why) = &self.abort_reason {
            return Err(why.clone());
        }
        let old = &see.record.master;
        let read = |addr: &Addr| {
            see.watches.current(addr).ok_or_else(|| format!("{addr} does not answer any more"))
        };
        let master = read(old)?;
        if see.is_unrelated(old) {
            return Err(format!("{old} restarted, or is another server now"));
        }
        if !master.is_master() {
            return Err(format!("{old} is not a master any more"));
        }
        if see.now + see.policy.command_timeout >= self.deadline {
            // The time may have gone into a commit or a change of leader.
            let is_behind = self.pause.offset.is_some() && !self.pause.is_caught_up;
            return Err(match is_behind {
                true => format!("{target} did not catch up in time"),
                false => format!("the time ran out before {old} could be demoted"),
            });
        }
        let candidate = read(target)?;
        if candidate.run_id.as_ref() != see.record.target_process() {
            Err(format!("{target} restarted"))
        } else if !see.record.follows_master(candidate) {
            Err(format!("{target} does not follow {old} any more"))
        } else if !candidate.link_up() {
            Err(format!("{target} lost its link to {old}"))
        } else {
            Ok((master, candidate))
        }
    }

    /// Handles the result of the command that pauses the writes.
    pub(super) fn pause_ended(&mut self, plan: &mut Plan<'_>, addr: &Addr, result: &CommandResult) {
        match result {
            CommandResult::Done { facts, .. } => {
                plan.note_step("write_paused", addr, Some(format!("at offset {}", facts.offset)));
                self.pause.offset = Some(facts.offset);
            }
            CommandResult::Refused(why) => {
                // An earlier leader may still have paused the writes.
                self.pause.is_released = self.is_decided_here;
                self.abort(format!("the writes on {addr} could not be paused: {why}"));
            }
            CommandResult::Unknown(why) => {
                self.abort(format!("it is unknown whether the writes on {addr} are paused: {why}"));
            }
            CommandResult::NotSent(_) => self.pause.is_sent = false,
        }
    }

    /// Ends the pause. A command that was sent is not repeated: the pause expires by itself, and clients are redirected anyway.
    pub(super) fn release(&mut self, plan: &mut Plan<'_>, old: &Addr) {
        // A pause that does not expire keeps the old master from acting as a second master. It ends when the old master
        // follows.
        let pauses = |facts: &Facts| facts.can_pause_writes && facts.flavor.manners().pause_ends;
        if plan.see.watches.facts(old).is_some_and(pauses) && !self.pause.is_released {
            self.pause.is_released = true;
            command_old_master(plan, SwitchStep::Unpause, Command::Unpause);
        }
    }

    /// Whether writes are unblocked. Retries ending the pause until that succeeds or the pause expires.
    pub(super) fn ensure_released(&self, plan: &mut Plan<'_>) -> bool {
        let see = plan.see;
        let may_be_paused = |facts: &Facts| {
            facts.can_pause_writes
                && !(facts.flavor.manners().pause_ends && see.now >= self.deadline)
        };
        let is_paused = (self.pause.is_sent || !self.is_decided_here)
            && !self.pause.is_released
            && !is_old_master_gone(see)
            && see.master_facts().is_some_and(may_be_paused);
        if is_paused && see.now >= self.retry_at {
            command_old_master(plan, SwitchStep::Unpause, Command::Unpause);
        }
        !is_paused
    }
}
