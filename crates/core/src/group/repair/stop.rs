//! Stops the writes on a second master at once, where a server can be made read-only on its own. It becomes a replica by a
//! full copy, which may have to wait for others, and what it accepts until then would be lost.
//!
//! No decision is needed for that: the decision which made another instance the master already means that this one accepts
//! no writes.

use std::collections::BTreeMap;

use super::Defect;
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::backoff::Backoff;
use crate::group::commands::Owner;
use crate::group::{Group, Leading};
use crate::mutation::Mutation;
use crate::record::{Kind, Phase};
use crate::time::Time;
use crate::watch::Watch;

/// The second masters that were told to refuse writes, and have not confirmed it.
#[derive(Debug, Default)]
pub(in crate::group) struct Stops(BTreeMap<Addr, Backoff>);

impl Group {
    /// Stops writes on every instance that came back as a second master, regardless of other work in progress.
    pub(in crate::group) fn stop_second_masters(&mut self, ctx: &Leading<'_>) {
        let promotes = self.record.saga.as_ref().filter(|saga| saga.history.kind.promotes());
        let may = promotes.map_or(self.record.confirmed, |saga| saga.phase == Phase::Promoted);
        if self.manners().pause_ends
            || !may
            || self.restart_in_doubt().is_some()
            || self.policy.has(Mutation::NobodyDemoted)
        {
            return;
        }
        let mut returned: Vec<Addr> = self
            .watches
            .iter()
            .filter(|(addr, watch)| self.takes_writes_beside(addr, watch))
            .filter(|(addr, watch)| {
                let defect = watch.facts().map(|facts| self.defect_of(ctx, addr, watch, facts));
                matches!(defect, Some(Defect::Repair(Kind::Demotion, _)))
                    && self.record.address_for(addr, &self.record.master).is_some()
            })
            .map(|(addr, _)| addr.clone())
            .collect();
        returned.retain(|addr| {
            !self.wait_for_sizes(ctx.now, addr) && self.data_at_risk(addr).is_none()
        });
        for addr in returned {
            self.stop_writes(ctx, &addr);
        }
    }

    /// Whether an instance takes writes that can be stopped before it becomes a replica.
    pub(super) fn is_to_be_stopped(&self, addr: &Addr) -> bool {
        let watch = self.watches.get(addr);
        !self.manners().pause_ends
            && watch.is_some_and(|watch| self.takes_writes_beside(addr, watch))
    }

    fn takes_writes_beside(&self, addr: &Addr, watch: &Watch) -> bool {
        *addr != self.record.master && watch.takes_writes()
    }

    /// Stops writes on a second master, once the recorded master has confirmed its role after the second master was seen.
    pub(super) fn stop_writes(&mut self, ctx: &Leading<'_>, addr: &Addr) {
        let Some(seen_at) = self.watches.get(addr).map(Watch::standing_since) else { return };
        let seen_at = seen_at.max(ctx.now - self.policy.testimony_age_max);
        let master = &self.record.master;
        if self.watches.current_master(master).is_none()
            || self.watches.read_or_ask(master, ctx.now, seen_at).is_none()
        {
            return;
        }
        if let Some(until) = self.lead.stops.0.get(addr).and_then(|last| last.waits(ctx.now)) {
            self.alarm.wake_at(until);
            return;
        }
        // It is being told to follow.
        let target = self.record.saga.as_ref().map(|saga| &saga.target);
        if self.lead.work().is_repairing() && target == Some(addr) {
            return;
        }
        self.command(ctx, addr, Command::Part, Owner::Stop);
        let until = ctx.now + self.policy.command_timeout * 2;
        self.lead.stops.0.entry(addr.clone()).or_default().hold(until);
    }

    /// Handles the result of the command that stops writes on a second master.
    pub(in crate::group) fn stop_ended(&mut self, now: Time, addr: &Addr, result: &CommandResult) {
        if let CommandResult::Done { .. } = result {
            self.lead.stops.0.remove(addr);
        } else if let Some(backoff) = self.lead.stops.0.get_mut(addr) {
            backoff.fail(now, &self.policy, self.policy.repair_interval);
        }
    }
}
