//! Hook events: the leader hands them out for delivery, and removes them from the record once they are delivered.

use super::{Context, Group};
use crate::action::Action;
use crate::addr::Addr;
use crate::record::GroupEntry;

impl Group {
    /// Delivery to a hook succeeded or was abandoned. Without a name, this applies to all subscribed hooks.
    pub fn told(&mut self, ctx: &Context<'_>, number: u64, hook: Option<String>) {
        let untold = &self.record.untold;
        if ctx.leads() && untold.iter().any(|news| news.number == number) {
            self.lead.deliveries.note(number, hook);
            self.react(ctx);
        }
    }

    /// Writes the completed deliveries into an entry that is about to be proposed.
    pub fn put_told_into(&self, entry: &mut GroupEntry) {
        self.lead.deliveries.put_into(entry);
    }

    /// Hands out the recorded occurrences that were not yet handed out under this leadership.
    pub(super) fn tell_hooks(&mut self, ctx: &Context<'_>) {
        self.lead.deliveries.committed(&self.record);
        let Some(ctx) = &ctx.leading() else { return };
        for occurrence in &self.record.untold {
            if self.lead.deliveries.hand_out(occurrence.number) {
                self.output.push(Action::Tell {
                    group: self.name.clone(),
                    token: ctx.token,
                    occurrence: Box::new(occurrence.clone()),
                });
            }
        }
    }

    /// Commits the completed deliveries when the group is idle. Otherwise the next decision includes them.
    pub(super) fn record_deliveries(&mut self, ctx: &Context<'_>) {
        let Some(ctx) = &ctx.leading() else { return };
        // This does not delay a failover that is on hold, or that waits for voters that see the master up.
        let is_held = self.brakes.hold_until().is_some() || self.conclusion.dissent().is_some();
        let waits = self.lead.work().doubt().is_some() && is_held;
        let idle = (self.lead.work().is_idle() || waits)
            && self.record.saga.is_none()
            && self.lead.blocked().is_none()
            && !self.lead.request.is_open();
        if idle && !self.lead.deliveries.is_empty() {
            let what = format!("hooks were told of {}", self.name);
            self.propose(ctx, what, self.record.draft(), None);
        }
    }

    /// The recorded master and the reason of the diagnosis, when it is down for this node.
    pub fn master_down(&self) -> Option<(&Addr, &str)> {
        let master = &self.record.master;
        (self.watches.is_down(master) && self.record.confirmed)
            .then_some((master, self.conclusion.reason()))
    }
}
