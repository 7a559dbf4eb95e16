//! What all procedures need besides their turn: the results of their commands, and their end.

use std::time::Duration;

use super::{Context, Group, Lead};
use crate::action::Action;
use crate::event::{CommandId, CommandResult};
use crate::knowledge::See;
use crate::plan::commands::{Owner, Sent};
use crate::plan::{Orders, Plan};
use crate::time::{Time, first};

impl Lead {
    /// Gives the result of a command to the procedure that sent it.
    fn command_ended(&mut self, plan: &mut Plan<'_>, sent: &Sent, result: CommandResult) {
        let (see, addr) = (plan.see, &sent.to);
        match sent.owner {
            Owner::Failover => self.failover.promotion_ended(plan, result),
            Owner::Relink => self.failover.relink_ended(plan, addr, &result),
            Owner::Repoint => self.repoint.command_ended(plan, addr, result),
            Owner::Repair => self.repair.command_ended(plan, addr, result),
            Owner::ReadOnly => self.repair.read_only_ended(see, addr, &result),
            Owner::Snapshot => self.repair.snapshot_ended(see, result),
            Owner::Renewal => self.repair.renewal_ended(plan, addr, result),
            Owner::Switchover(_) => self.switchover.command_ended(plan, sent, &result),
            Owner::Fence(set) => {
                let is_idle = self.has_nothing_in_flight(plan) && see.record.saga.is_none();
                self.fencing.command_ended(plan, addr, set, result, is_idle);
            }
        }
    }

    /// Of the three procedures of which only one runs at a time, stops the other two.
    pub(super) fn stop_all_but(&mut self, orders: &mut Orders, next: Owner) {
        if next != Owner::Failover {
            self.failover.stop(orders);
        }
        if next != Owner::Repoint {
            self.repoint.stop(orders);
        }
        if next != Owner::Repair {
            self.repair.stop(orders);
        }
    }

    /// Stops the three procedures of which only one runs at a time.
    pub(super) fn stop_exclusive(&mut self, orders: &mut Orders) {
        self.failover.stop(orders);
        self.repoint.stop(orders);
        self.repair.stop(orders);
    }

    /// Whether no proposal is awaited, and none of the procedures that run one at a time has begun.
    pub(super) fn has_nothing_in_flight(&self, orders: &Orders) -> bool {
        !orders.is_proposing()
            && self.failover.is_idle()
            && self.repoint.is_idle()
            && self.repair.is_idle()
    }

    /// Forgets what no longer applies, on every node.
    pub(super) fn expire(&mut self, see: &See<'_>, orders: &mut Orders) {
        self.failover.expire(see);
        self.repair.expire(see);
        self.fencing.expire(see);
        self.replicas.expire(see);
        self.request.expire(see, orders);
    }

    /// What outlives a change of leader. The record says where to continue the rest.
    pub(super) fn next_term(self) -> Self {
        let Self { failover, repair, learning, replicas, .. } = self;
        Self {
            failover: failover.next_term(),
            repair: repair.next_term(),
            learning,
            replicas,
            ..Self::default()
        }
    }
}

impl Group {
    /// A command ended.
    pub fn commanded(&mut self, ctx: &Context<'_>, id: CommandId, result: CommandResult) {
        if let Some(sent) = self.orders.commands.take(id).filter(|_| ctx.leads()) {
            // A replica that reconnects has no link for that reason alone, and a copy may have taken an hour.
            if !matches!(sent.owner, Owner::Relink | Owner::Snapshot | Owner::Renewal) {
                self.knowledge.watches.note_result(ctx.now, &sent.to, &result);
            }
            self.run(ctx, |lead, plan| lead.command_ended(plan, &sent, result));
        }
        self.react(ctx);
    }

    /// This node stalled. Silence during that time proves nothing.
    pub fn exclude_stall(&mut self, now: Time, stalled: Duration) {
        for (_, watch) in self.knowledge.watches.iter_mut() {
            watch.exclude_stall(now, stalled, &self.knowledge.policy);
        }
        self.lead.failover.exclude_stall(now, stalled);
        self.lead.repoint.exclude_stall(now, stalled);
        self.lead.repair.exclude_stall(stalled);
        self.lead.switchover.exclude_stall(stalled);
        self.lead.fencing.exclude_stall(stalled);
    }

    /// When `handle_timeout` wants to be called next.
    pub fn poll_timeout(&self) -> Option<Time> {
        first([self.probe_timeout(), self.work_timeout()])
    }

    /// The next timeout of the group, apart from those of its instances.
    pub(super) fn work_timeout(&self) -> Option<Time> {
        first([self.knowledge.reign.timeout(), self.orders.timeout()])
    }

    /// Whether no operation is in progress, on this node or in the record.
    pub(crate) fn is_idle(&self) -> bool {
        self.lead.has_nothing_in_flight(&self.orders) && self.entry().saga.is_none()
    }

    /// The actions that were asked for since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        self.orders.take_actions()
    }
}
