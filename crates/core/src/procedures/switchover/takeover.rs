//! After the demotion: promotes the candidate, or establishes that it was not promoted.

use super::{SwitchoverState, ask_soon, is_down, send_demotion};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::plan::commands::{Owner, SwitchStep};

impl SwitchoverState {
    /// The old master is a replica: the candidate becomes master, once it has the last byte.
    pub(super) fn promote(&mut self, plan: &mut Plan<'_>, target: &Addr) {
        let see = plan.see;
        let Some((since, offset)) = self.demoted else { return };
        let (elected, timeout) = (see.record.target_process(), see.policy.promote_timeout);
        let cannot_pause = see.master_facts().is_some_and(|old| !old.can_pause_writes);
        let why = match see.watches.facts(target) {
            None => format!("{target} is not known any more"),
            Some(facts) if facts.run_id.as_ref() != elected => {
                format!(
                    "{target} restarted and may have lost its data, or its address leads to another server now"
                )
            }
            Some(_) if is_down(see, target) => format!("{target} became unreachable"),
            // Such a master disconnects its replicas when it is demoted, so nothing more can arrive.
            Some(facts) if cannot_pause && facts.offset < offset && !facts.link_up() => format!(
                "{target} did not get the last {} bytes of a master that cannot pause writes; try again, best with its writers \
                 stopped, or give up such writes with a forced failover",
                offset - facts.offset
            ),
            Some(facts) if see.now >= since + timeout => format!(
                "{target} could not be promoted within {} ms (it is at offset {} of {offset})",
                timeout.as_millis(),
                facts.offset
            ),
            Some(facts) if facts.offset < offset && !see.policy.has(Mutation::SwitchoverRushed) => {
                return ask_soon(plan, target);
            }
            Some(_) => {
                plan.note_step("promote_sent", target, None);
                let promote = see.promote_command(target, elected.cloned(), Some(offset));
                return plan.command(target, promote, Owner::Switchover(SwitchStep::Promote));
            }
        };
        self.begin_undoing(plan, target, why);
    }

    /// Records the candidate as master, as soon as the old master is no longer a master, or another server has its address.
    pub(super) fn record_new_master(&mut self, plan: &mut Plan<'_>, target: &Addr, facts: &Facts) {
        let see = plan.see;
        if facts.run_id.as_ref() != see.record.target_process() {
            let why = format!(
                "{target} restarted as a master and may have lost its data, or its address leads to another server now"
            );
            self.begin_undoing(plan, target, why);
        } else if !see.is_unrelated(&see.record.master)
            && !self.confirm_demotion(plan)
            && see.now < self.since + see.policy.promote_timeout
        {
            if self.may_demote(see) {
                send_demotion(plan, target);
            }
        } else if let Err(why) = plan.propose_new_master(target, facts) {
            self.begin_undoing(plan, target, format!("{target} lost data: {why}"));
        }
    }
}
