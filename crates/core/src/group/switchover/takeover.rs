//! After the demotion: promotes the candidate, or establishes that it was not promoted.

use super::{SwitchStep, Switching};
use crate::addr::Addr;
use crate::group::{Group, Leading};
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::watch::Watch;

impl Group {
    /// The old master is a replica: the candidate becomes master, once it has the last byte.
    pub(super) fn drive_takeover(&mut self, ctx: &Leading<'_>, s: &mut Switching, target: &Addr) {
        let Some((since, offset)) = s.demoted else { return };
        let elected = self.record.target_process().cloned();
        let watch = self.watches.get(target);
        let facts = watch.and_then(Watch::facts);
        let over = ctx.now >= since + self.policy.promote_timeout;
        let doubt = match (watch, facts) {
            (Some(_), Some(facts)) if facts.run_id != elected => {
                Some(format!("{target} restarted, and may have lost its data"))
            }
            (Some(_), Some(_)) if self.is_gone(target) => {
                Some(format!("{target} became unreachable"))
            }
            (Some(_), Some(facts)) if over => Some(format!(
                "{target} could not be promoted within {} ms (it is at offset {} of {offset})",
                self.policy.promote_timeout.as_millis(),
                facts.offset
            )),
            (Some(_), Some(_)) => None,
            (None, _) | (_, None) => Some(format!("{target} is not known any more")),
        };
        if let Some(why) = doubt {
            self.begin_undoing(ctx, s, why);
            return;
        }
        let rushed = self.policy.has(Mutation::SwitchoverRushed);
        if facts.is_some_and(|facts| facts.offset < offset) && !rushed {
            self.ask_soon(ctx, target);
            return;
        }
        self.record.note_step(ctx, "promote_sent", Some(target), None);
        let promote = self.promote(target, elected, Some(offset));
        self.order(ctx, (target, SwitchStep::Promote), promote);
    }

    /// Records the candidate as master, as soon as the old master is no longer a master.
    pub(super) fn take_over(
        &mut self,
        ctx: &Leading<'_>,
        s: &mut Switching,
        (old, target): (&Addr, &Addr),
        facts: &Facts,
    ) {
        let elected = self.record.target_process().cloned();
        if facts.run_id != elected {
            let why = format!("{target} restarted as a master, and may have lost its data");
            self.begin_undoing(ctx, s, why);
            return;
        }
        let waited = ctx.now >= s.since + self.policy.promote_timeout;
        if s.demoted.is_none() && !self.confirm_demotion(ctx, s, old) && !waited {
            if s.demotion_unknown.is_none() && ctx.now >= s.retry_at {
                self.send_demotion(ctx, target);
            }
            return;
        }
        if let Err(why) = self.propose_new_master(ctx, target, facts) {
            self.begin_undoing(ctx, s, format!("{target} lost data: {why}"));
        }
    }
}
