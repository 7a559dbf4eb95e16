//! Hooks: their answer to a failover, and the events that the leader hands out and removes from the record once delivered.

use super::{Context, Group};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::CommandId;
use crate::record::GroupEntry;

impl Group {
    /// The hooks were asked.
    pub fn vetted(&mut self, ctx: &Context<'_>, id: CommandId, veto: Option<String>) {
        self.run(ctx, |lead, plan| lead.failover.vetted(plan, id, veto));
        self.react(ctx);
    }

    /// Delivery to a hook succeeded or was abandoned. Without a name, this applies to all subscribed hooks.
    pub fn told(&mut self, ctx: &Context<'_>, number: u64, hook: Option<String>) {
        if ctx.leads() && self.entry().untold.iter().any(|news| news.number == number) {
            self.deliveries.note(number, hook);
            self.react(ctx);
        }
    }

    /// Writes the completed deliveries into an entry that is about to be proposed.
    pub fn put_told_into(&self, entry: &mut GroupEntry) {
        self.deliveries.put_into(entry);
    }

    /// Hands out the recorded occurrences that were not yet handed out under this leadership.
    pub(super) fn tell_hooks(&mut self, ctx: &Context<'_>) {
        self.deliveries.committed(&self.knowledge.record);
        let Some(token) = ctx.leadership.token() else { return };
        for occurrence in &self.knowledge.record.untold {
            if self.deliveries.hand_out(occurrence.number) {
                let (group, occurrence) =
                    (self.knowledge.name.clone(), Box::new(occurrence.clone()));
                self.orders.push(Action::Tell { group, token, occurrence });
            }
        }
    }

    /// Commits the completed deliveries when that delays nothing. Otherwise the next decision includes them.
    pub(super) fn record_deliveries(&mut self, ctx: &Context<'_>) {
        if !self.deliveries.is_empty()
            && (self.lead.has_nothing_in_flight(&self.orders) || self.lead.failover.is_stuck())
            && self.entry().saga.is_none()
            && self.orders.blocked().is_none()
            && !self.lead.request.is_open()
        {
            self.run(ctx, |_, plan| {
                plan.propose(
                    format!("hooks were told of {}", plan.see.name),
                    plan.see.record.draft(),
                    None,
                );
            });
        }
    }

    /// The recorded master and the reason of the diagnosis, when it is down for this node.
    pub fn master_down(&self) -> Option<(&Addr, &str)> {
        let GroupEntry { master, confirmed, .. } = self.entry();
        (*confirmed && self.knowledge.watches.is_down(master))
            .then_some((master, self.knowledge.conclusion.reason()))
    }
}
