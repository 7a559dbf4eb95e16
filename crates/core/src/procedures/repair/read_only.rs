//! Stops the writes on a second master at once, where a server can be made read-only on its own. It becomes a replica by a
//! full copy, which may have to wait for others, and what it accepts until then would be lost.
//!
//! No decision is needed for that: the decision which made another instance the master already means that this one accepts
//! no writes.

use std::collections::BTreeMap;

use super::Repair;
use super::defect::{Defect, Need};
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::plan::backoff::Backoff;
use crate::plan::commands::Owner;
use crate::record::Kind;
use crate::watch::Watch;

/// The second masters that were told to refuse writes, and have not confirmed it.
#[derive(Debug, Default)]
pub(super) struct ReadOnlyOrders(BTreeMap<Addr, Backoff>);

impl ReadOnlyOrders {
    /// Forgets the processes that have ended or left the group. The next one at that address is stopped at once.
    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0
            .retain(|addr, _| see.watches.get(addr).is_some_and(|it| it.refused_since().is_none()));
    }

    /// Stops writes on a second master, once the recorded master has confirmed its role after the second master was seen.
    /// Nothing is sent to one that `is_told` to follow right now.
    pub(super) fn order(&mut self, plan: &mut Plan<'_>, addr: &Addr, is_told: bool) {
        let see = plan.see;
        let Some(seen_at) = see.watches.get(addr).map(Watch::standing_since) else { return };
        let (master, since) =
            (&see.record.master, seen_at.max(see.now - see.policy.testimony_age_max));
        if !see.serves(master) || !plan.read_anywhere(master, since).is_some_and(Facts::is_master) {
            return;
        }
        if let Some(until) = self.0.get(addr).and_then(|last| last.pause_end(see.now)) {
            plan.wake_at(until);
        } else if !is_told {
            plan.command(addr, Command::Part, Owner::ReadOnly);
            self.0.entry(addr.clone()).or_default().hold(see.now + see.policy.result_timeout());
        }
    }
}

impl Repair {
    /// Stops writes on every instance that came back as a second master, regardless of other work in progress.
    pub(crate) fn stop_second_masters(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let has_master = see.record.confirmed && !see.record.awaits_new_master();
        if see.manners().pause_ends
            || !has_master
            || see.unsettled_restart().is_some()
            || see.policy.has(Mutation::NobodyDemoted)
        {
            return;
        }
        for addr in see.other_addrs().filter(|addr| needs_read_only(see, addr)) {
            if let Some(Defect::Repair(Need { kind: Kind::Demotion, by_hand: false, .. })) =
                self.defect_of(plan, addr)
                && see.record.address_for(addr, &see.record.master).is_some()
                && plan.may_follow(addr)
            {
                self.read_only.order(
                    plan,
                    addr,
                    !self.is_idle() && see.record.target() == Some(addr),
                );
            }
        }
    }

    /// The command that stops writes on a second master ended.
    pub(crate) fn read_only_ended(&mut self, see: &See<'_>, addr: &Addr, result: &CommandResult) {
        if let CommandResult::Done { .. } = result {
            self.read_only.0.remove(addr);
        } else if let Some(backoff) = self.read_only.0.get_mut(addr) {
            backoff.fail(see.now, &see.policy, see.policy.repair_interval);
        }
    }
}

/// Whether a second master takes writes that can be stopped before it becomes a replica.
pub(super) fn needs_read_only(see: &See<'_>, addr: &Addr) -> bool {
    !see.manners().pause_ends && see.watches.get(addr).is_some_and(Watch::takes_writes)
}
