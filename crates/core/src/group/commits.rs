//! Handles events from the broker: what was committed or not, and who leads.

use std::sync::Arc;
use std::time::Duration;

use super::{Context, Group, notices};
use crate::action::Action;
use crate::node::NodeId;
use crate::plan::proposals::Uncommitted;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Revision, Status};
use crate::time::Time;

impl Group {
    /// Dates the open change and the failovers from before this node received the group's changes individually. Those that
    /// `me` led have timestamps from this node's own clock.
    pub fn recall(
        &mut self,
        now: Time,
        me: &NodeId,
        entry: &GroupEntry,
        history: &[Arc<HistoryEntry>],
    ) {
        self.knowledge.record.date_saga(now, me);
        self.knowledge.failovers.recall(now, me, entry, history);
    }

    /// A change of this group was committed. `entry` may be newer than that change, as [`Event::Committed`] explains.
    ///
    /// [`Event::Committed`]: crate::event::Event::Committed
    pub fn committed(
        &mut self,
        ctx: &Context<'_>,
        mine: Option<u64>,
        entry: Arc<GroupEntry>,
        revision: Revision,
        history: Option<&HistoryEntry>,
    ) {
        let before = self.knowledge.record.commit(ctx, Arc::clone(&entry), revision);
        self.knowledge.failovers.note_commit(ctx.now, &entry, history);
        self.knowledge.note_entry(ctx.now, &before);
        if history.is_some_and(|ended| ended.promoted_other_than(&entry.master)) {
            // This node never had that master in its record, and what it knows of the present one is from before.
            self.knowledge.reign.note_missed_changes(ctx.now);
            self.knowledge.members.forget_followers();
        }
        if history.is_some_and(HistoryEntry::is_loss) {
            // Another node may notice the restart later than the leader.
            let margin =
                if mine.is_some() { Duration::ZERO } else { self.knowledge.policy.max_down_time };
            self.knowledge.reign.note_loss_recorded(ctx.now + margin);
        }
        if history.is_some_and(|ended| ended.kind != Kind::ReplicaEvent) {
            self.knowledge.reign.note_change_ended(ctx.now);
        }
        // During a rush the regular probe is soon enough, because the leader read the role at the promotion.
        if entry.master != before.master && !ctx.rushes {
            self.knowledge.watches.ask(&entry.master, ctx.now, ctx.now);
        }
        if history.is_some_and(|it| it.kind == Kind::Switchover && it.outcome != Outcome::Done) {
            // This node may have read the master while it was demoted or read-only.
            self.knowledge.watches.ask(&entry.master, ctx.now, ctx.now);
            self.knowledge.reign.note_switchover_failed(ctx.now);
        }
        self.orders.proposal.settle();
        if entry.status == Status::Active && before.status != Status::Active {
            self.lead.failover.reset_hold();
        }
        if entry.saga.is_none() {
            self.lead.switchover.end(&mut self.orders);
        }
        if entry.epoch != before.epoch {
            self.lead.failover.decided(mine.is_some());
            self.lead.switchover.decided(mine.is_some());
        }
        self.follow_record(ctx);
        // Hook events are handed out first, so that a program that stops after the other notices can rely on them.
        self.tell_hooks(ctx);
        let see = self.knowledge.see(ctx);
        self.orders.steps.committed(&see, &before);
        self.orders.announce(&see, notices::of_commit(&see, &before, history));
        self.lead.request.committed(&see, &mut self.orders, history);
        self.orders.mark_view_changed(true);
        self.react(ctx);
    }

    /// A proposal of this group was not committed.
    pub fn not_committed(&mut self, ctx: &Context<'_>, id: u64, why: &str) {
        self.proposal_lost(ctx, id, Uncommitted::Certainly, why);
    }

    /// The outcome of a proposal of this group is unknown. Another proposal with the same revision is safe in either case.
    pub fn unsettled(&mut self, ctx: &Context<'_>, id: u64, why: &str) {
        self.proposal_lost(ctx, id, Uncommitted::Possibly, why);
    }

    pub(crate) fn proposal_lost(
        &mut self,
        ctx: &Context<'_>,
        id: u64,
        lost: Uncommitted,
        why: &str,
    ) {
        if self.orders.proposal.id() != Some(id) {
            return;
        }
        self.orders.proposal.lost(lost);
        let see = self.knowledge.see(ctx);
        self.lead.request.proposal_lost(&see, &mut self.orders, lost, why);
        let why = match lost {
            Uncommitted::Certainly => format!("a decision was not committed: {why}"),
            Uncommitted::Possibly => {
                format!("it is not known whether a decision was committed: {why}")
            }
        };
        // Clients wait meanwhile when there is a switchover.
        let pause = match see.record.switched_from() {
            Some(_) => see.policy.corroboration_timeout / 4,
            None => see.policy.check_interval,
        };
        self.orders.block(ctx.now + pause, why);
        self.react(ctx);
    }

    /// Takes the current entry, after changes that this node did not receive individually.
    pub fn restored(&mut self, ctx: &Context<'_>, entry: Arc<GroupEntry>, revision: Revision) {
        let before = self.knowledge.record.replace(ctx, Arc::clone(&entry), revision);
        self.orders.steps.clear();
        self.knowledge.reign.note_missed_changes(ctx.now);
        self.knowledge.note_entry(ctx.now, &before);
        if entry.epoch != before.epoch {
            // The same master may have been replaced and promoted again, so its earlier replicas may have missed a failover.
            self.knowledge.members.forget_followers();
        }
        let see = self.knowledge.see(ctx);
        self.orders.announce(&see, notices::of_master(&see, &before, None));
        self.leadership_changed(ctx);
    }

    /// Another node leads, or this one under another token.
    pub fn leadership_changed(&mut self, ctx: &Context<'_>) {
        self.begin_term(ctx.now);
        self.tell_hooks(ctx);
        self.follow_record(ctx);
        self.run(ctx, |_, plan| {
            if let Some(target) = plan.see.record.target() {
                plan.note_step("resumed_by", target, None);
            }
        });
        self.standing_changed(ctx);
    }

    /// Evaluates the group again after a change outside its servers, such as new voters or settings. Operations in progress
    /// continue.
    pub fn standing_changed(&mut self, ctx: &Context<'_>) {
        self.knowledge.term.keep_only(ctx.voters);
        self.orders.voters.keep_only(ctx.voters);
        self.orders.mark_view_changed(true);
        self.react(ctx);
    }

    fn follow_record(&mut self, ctx: &Context<'_>) {
        for addr in self.knowledge.follow_record(ctx.now) {
            self.orders.push(Action::Forget { addr });
        }
    }
}
