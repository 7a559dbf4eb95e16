//! Pauses the writes on the old master until the candidate has caught up. Any doubt aborts the switchover.

use super::{SwitchStep, Switching};
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::{Context, Group, Leading};
use crate::instance::Facts;
use crate::mutation::Mutation;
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
}

/// Whether the old master may be demoted.
#[derive(Debug)]
pub(super) enum CatchUp {
    /// Not yet.
    Wait,
    /// The old master's writes are paused, if it supports that, and the candidate has all data.
    Ready,
    /// The old master must not be demoted, for this reason.
    Abort(String),
}

impl Group {
    /// Pauses the writes, once under each leadership, and waits until the candidate has all writes of the master.
    pub(super) fn catch_up(
        &mut self,
        ctx: &Leading<'_>,
        s: &mut Switching,
        target: &Addr,
    ) -> CatchUp {
        if let Some(why) = s.abort_reason.clone().or_else(|| self.reason_to_abort(ctx, s, target)) {
            return CatchUp::Abort(why);
        }
        let old = self.record.master.clone();
        let master = self.watches.facts(&old);
        let pauses = master.is_some_and(|facts| facts.can_pause_writes);
        if pauses && !s.pause.is_sent {
            let left = s.deadline.since(ctx.now);
            s.pause.is_sent = true;
            let ms = whole_millis(left);
            self.order(ctx, (&old, SwitchStep::Pause), Command::Pause { ms });
            return CatchUp::Wait;
        }
        if s.pause.offset.is_none() && !pauses {
            s.pause.offset =
                self.watches.read_or_ask(&old, ctx.now, s.since).map(|facts| facts.offset);
        }
        let Some(offset) = s.pause.offset else { return CatchUp::Wait };
        // A candidate that has less now may have more in a moment. PINGs to replicas go on during a pause, so the offset
        // still grows.
        let candidate = self.watches.facts(target);
        let master = self.watches.facts(&old);
        // A replica that has not learned yet that its master began another history may have any offset in the old one.
        let astray = candidate.zip(master).is_some_and(|(candidate, master)| {
            let (theirs, its) = (&candidate.replication_id, &master.replication_id);
            theirs.is_some() && its.is_some() && theirs != its
        });
        let rushed = self.policy.has(Mutation::SwitchoverRushed);
        if candidate.is_some_and(|facts| facts.offset >= offset && !astray) || rushed {
            if !std::mem::replace(&mut s.pause.is_caught_up, true) {
                self.record.note_step(
                    ctx,
                    "offsets_equal",
                    Some(target),
                    Some(format!("at offset {offset}")),
                );
            }
            return CatchUp::Ready;
        }
        self.ask_soon(ctx, target);
        CatchUp::Wait
    }

    /// Handles the result of the command that pauses the writes.
    pub(super) fn pause_ended(
        &mut self,
        ctx: &Context<'_>,
        s: &mut Switching,
        addr: &Addr,
        result: &CommandResult,
    ) {
        match result {
            CommandResult::Done { facts, .. } => {
                let note = format!("at offset {}", facts.offset);
                self.record.note_step(ctx, "write_paused", Some(addr), Some(note));
                s.pause.offset = Some(facts.offset);
            }
            CommandResult::Refused(why) => {
                // An earlier leader may still have paused the writes.
                s.pause.is_released = s.mine;
                s.abort(format!("the writes on {addr} could not be paused: {why}"));
            }
            CommandResult::Unknown(why) => {
                s.abort(format!("it is unknown whether the writes on {addr} are paused: {why}"));
            }
            CommandResult::NotSent(_) => s.pause.is_sent = false,
        }
    }

    /// Ends the pause, without retries: the pause expires by itself, and clients are redirected anyway.
    pub(super) fn release(&mut self, ctx: &Leading<'_>, s: &mut Switching) {
        let Some(old) = self.record.switched_from().cloned() else { return };
        let facts = self.watches.facts(&old);
        // A pause that does not expire keeps the old master from acting as a second master. It ends when the old master
        // follows.
        let pauses = |facts: &Facts| facts.can_pause_writes && facts.flavor.manners().pause_ends;
        if !self.awaits_switchover() && !s.pause.is_released && facts.is_some_and(pauses) {
            s.pause.is_released = true;
            self.order(ctx, (&old, SwitchStep::Unpause), Command::Unpause);
        }
    }

    /// Whether writes are unblocked. Retries ending the pause until that succeeds or the pause expires.
    pub(super) fn ensure_released(&mut self, ctx: &Leading<'_>, s: &mut Switching) -> bool {
        let old = self.record.master.clone();
        let facts = self.watches.facts(&old);
        let pauses = facts.is_some_and(|facts| facts.can_pause_writes);
        let ends = facts.is_some_and(|facts| facts.flavor.manners().pause_ends);
        let never = s.mine && !s.pause.is_sent;
        let gone = self.is_gone(&old);
        if s.pause.is_released || never || gone || !pauses || ends && ctx.now >= s.deadline {
            return true;
        }
        if !self.awaits_switchover() && ctx.now >= s.retry_at {
            self.order(ctx, (&old, SwitchStep::Unpause), Command::Unpause);
        }
        false
    }

    fn reason_to_abort(&self, ctx: &Context<'_>, s: &Switching, target: &Addr) -> Option<String> {
        let master = &self.record.master;
        match self.watches.current(master) {
            None => return Some(format!("{master} does not answer any more")),
            Some(facts) if !facts.is_master() => {
                return Some(format!("{master} is not a master any more"));
            }
            Some(_) => {}
        }
        if ctx.now + self.policy.command_timeout >= s.deadline {
            return Some(format!("{target} did not catch up in time"));
        }
        let Some(facts) = self.watches.current(target) else {
            return Some(format!("{target} does not answer any more"));
        };
        let elected = self.record.target_process();
        if facts.run_id.as_ref() != elected {
            return Some(format!("{target} restarted"));
        }
        if self.record.followed_by(facts) != Some(master) {
            return Some(format!("{target} does not follow {master} any more"));
        }
        (!Facts::link_up(facts)).then(|| format!("{target} lost its link to {master}"))
    }
}
