//! The phase in which only the pause was sent. Any doubt aborts the switchover.

use super::{Order, Switching};
use crate::action::Command;
use crate::addr::Addr;
use crate::group::{Context, Group, Leading};
use crate::instance::Facts;
use crate::mutation::Mutation;

/// Whether the old master may be demoted.
#[derive(Debug)]
pub(super) enum Bridge {
    /// Not yet.
    Wait,
    /// The old master's writes are paused, if it supports that, and the candidate has all data.
    Ready,
    /// The old master must not be demoted, for this reason.
    Doubt(String),
}

impl Group {
    /// Pauses the writes, once under each leadership, and waits until the candidate has all writes of the master.
    pub(super) fn bridge(&mut self, ctx: &Leading<'_>, s: &mut Switching, target: &Addr) -> Bridge {
        if let Some(why) = s.undo.clone().or_else(|| self.doubt(ctx, s, target)) {
            return Bridge::Doubt(why);
        }
        let old = self.record.master.clone();
        let master = self.watches.facts(&old);
        let pauses = master.is_some_and(|facts| facts.can_pause_writes);
        if pauses && s.paused_until.is_none() {
            let left = s.deadline.since(ctx.now);
            s.paused_until = Some(s.deadline);
            let ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
            self.order(ctx, (&old, Order::Pause), Command::Pause { ms });
            return Bridge::Wait;
        }
        if s.offset.is_none() && !pauses {
            s.offset = self.read_since(ctx, &old, s.since).map(|facts| facts.offset);
        }
        let Some(offset) = s.offset else { return Bridge::Wait };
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
            if !std::mem::replace(&mut s.equal, true) {
                self.record.note_step(
                    ctx,
                    "offsets_equal",
                    Some(target),
                    Some(format!("at offset {offset}")),
                );
            }
            return Bridge::Ready;
        }
        self.ask_densely(ctx, target);
        Bridge::Wait
    }

    fn doubt(&self, ctx: &Context<'_>, s: &Switching, target: &Addr) -> Option<String> {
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
