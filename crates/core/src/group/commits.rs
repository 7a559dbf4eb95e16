//! Handles events from the broker: what was committed or not, and who leads.

use std::sync::Arc;

use super::work::Work;
use super::{Context, Group};
use crate::action::Action;
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Revision, Status};
use crate::time::Time;
use crate::watch::Watch;

/// How sure it is that a proposal was not committed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Uncommitted {
    /// It will never be committed.
    Certainly,
    /// It may have been committed, or may still be.
    Possibly,
}

impl Group {
    /// Loads the failovers from before this node received the group's changes individually. Those that `me` led have
    /// timestamps from this node's own clock.
    pub fn recall(
        &mut self,
        now: Time,
        me: &NodeId,
        entry: &GroupEntry,
        history: &[Arc<HistoryEntry>],
    ) {
        self.brakes.recall(now, me, entry, history);
    }

    /// A change of this group was committed.
    pub fn committed(
        &mut self,
        ctx: &Context<'_>,
        mine: Option<u64>,
        entry: Arc<GroupEntry>,
        revision: Revision,
        history: Option<&HistoryEntry>,
    ) {
        let before = self.record.commit(ctx, entry, revision);
        if self.lead.work().is_proposing() {
            // The pending proposal was either this commit, or has an outdated revision and will never be committed.
            self.turn_to(Work::Idle);
        }
        self.brakes.note_commit(ctx.now, &before, &self.record);
        if self.record.status == Status::Active && before.status != Status::Active {
            self.brakes.release();
        }
        self.copies.committed(&before, &self.record);
        if self.record.saga.is_none() {
            self.end_switchover();
        }
        if self.record.master != before.master {
            self.members.forget_settled();
            self.reign.succeed(ctx.now);
            // During a rush the regular probe is soon enough, because the leader read the role at the promotion.
            if !ctx.rushes
                && let Some(watch) = self.watches.get_mut(&self.record.master)
            {
                watch.ask(ctx.now, ctx.now);
            }
        }
        if self.record.epoch != before.epoch {
            self.lead.candidate.decided(self.record.epoch, mine.is_some());
        }
        self.follow_entry(ctx);
        // Hook events are handed out first, so that a program that stops after the other notices can rely on them.
        self.tell_hooks(ctx);
        self.announce_commit(ctx.now, &before, history);
        self.answer_request(history);
        self.request_overtaken();
        self.record.forget_beginning();
        self.output.note_news(true);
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
        if matches!(self.lead.work(), Work::Proposing(waiting) if *waiting == id) {
            self.turn_to(Work::Idle);
            self.request_lost(lost, why);
            let why = match lost {
                Uncommitted::Certainly => format!("a decision was not committed: {why}"),
                Uncommitted::Possibly => {
                    format!("it is not known whether a decision was committed: {why}")
                }
            };
            self.lead.block(ctx.now + self.pause_after_loss(), why);
            self.react(ctx);
        }
    }

    /// Takes the current entry, after changes that this node did not receive individually.
    pub fn restored(&mut self, ctx: &Context<'_>, entry: Arc<GroupEntry>, revision: Revision) {
        let before = self.record.restore(ctx, entry, revision);
        self.reign.restore(ctx.now);
        if self.record.epoch != before.epoch {
            // The same master may have been replaced and promoted again, so its earlier replicas may have missed a failover.
            self.members.forget_settled();
        }
        self.copies.committed(&before, &self.record);
        if self.record.master != before.master {
            self.members.forget_settled();
            self.reign.succeed(ctx.now);
            self.announce_master(ctx.now, &before);
        }
        self.leadership_changed(ctx);
    }

    /// Another node leads, or this one under another token.
    pub fn leadership_changed(&mut self, ctx: &Context<'_>) {
        // A client that waits for a change is told that another leader has it now.
        self.request_deposed();
        self.begin_term(ctx.now);
        self.tell_hooks(ctx);
        self.follow_entry(ctx);
        let open = self.record.target().cloned();
        if let Some(target) = open.filter(|_| ctx.leads()) {
            self.record.note_step(ctx, "resumed_by", Some(&target), None);
        }
        self.standing_changed(ctx);
    }

    /// The membership changed. Operations in progress continue.
    pub fn standing_changed(&mut self, ctx: &Context<'_>) {
        self.forget_former_voters(ctx);
        self.output.note_news(true);
        self.react(ctx);
    }

    /// Watches exactly the instances that the entry names.
    fn follow_entry(&mut self, ctx: &Context<'_>) {
        self.policy.follow(&self.record);
        for addr in self.record.instances.keys() {
            if !self.watches.contains_key(addr) {
                self.watches.insert(addr.clone(), Watch::new(ctx.now, addr, &self.policy));
            }
        }
        let (entry, output) = (&self.record, &mut self.output);
        self.watches.retain(|addr| {
            let kept = entry.instances.contains_key(addr);
            if !kept {
                output.push(Action::Forget { addr: addr.clone() });
            }
            kept
        });
        self.members.retain(|addr| entry.instances.contains_key(addr));
    }
}
