//! Commands in flight: their targets, and the procedures that wait for them. All results are handled here.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Context, Group};
use crate::addr::Addr;
use crate::event::{CommandId, CommandResult};
use crate::instance::{Facts, MinReplicas};
use crate::time::Time;

/// The procedure that waits for the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A failover, which promotes a candidate.
    Promotion,
    /// A change of master, which points a replica at the new one.
    Repointing,
    /// A repair.
    Repair,
    /// A switchover.
    Switchover(SwitchStep),
    /// The fence: an instance is to have this setting.
    Fence(MinReplicas),
    /// The stop of a second master, which has to refuse writes.
    Stop,
    /// The check of a silent master: a replica reconnects to it.
    Relink,
    /// A full copy that a replica needs: the master writes a new one.
    Snapshot,
}

/// What a command of a switchover is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SwitchStep {
    /// The old master takes no more writes for a while.
    Pause,
    /// It follows the candidate.
    Demote,
    /// The candidate becomes the master.
    Promote,
    /// The old master is the master again.
    Restore,
    /// It takes writes again.
    Unpause,
}

impl Owner {
    /// Whether the command belongs to the leader's current work. Later work does not wait for such commands.
    fn is_work(&self) -> bool {
        matches!(self, Self::Promotion | Self::Repointing | Self::Repair)
    }

    pub(super) fn is_switchover(&self) -> bool {
        matches!(self, Self::Switchover(_))
    }

    pub(super) fn is_fence(&self) -> bool {
        matches!(self, Self::Fence(_))
    }
}

/// A command in flight.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) to: Addr,
    pub(super) owner: Owner,
    pub(super) at: Time,
}

/// All commands of the group whose result is awaited.
#[derive(Debug, Default)]
pub(super) struct Commands(BTreeMap<CommandId, Sent>);

impl Commands {
    /// Records a command. If an owner sends two commands to one instance, only the newer is awaited.
    pub(super) fn note(&mut self, id: CommandId, sent: Sent) {
        self.0.retain(|_, older| older.owner != sent.owner || older.to != sent.to);
        self.0.insert(id, sent);
    }

    /// When the pending command of a matching owner was sent.
    pub(super) fn sent_at(&self, waits: impl Fn(&Owner) -> bool) -> Option<Time> {
        self.0.values().find(|sent| waits(&sent.owner)).map(|sent| sent.at)
    }

    /// Removes and returns an overdue command of a matching owner.
    pub(super) fn take_overdue(
        &mut self,
        now: Time,
        patience: Duration,
        waits: impl Fn(&Owner) -> bool,
    ) -> Option<Sent> {
        let is_overdue = |sent: &Sent| waits(&sent.owner) && now >= sent.at + patience;
        let id = *self.0.iter().find(|(_, sent)| is_overdue(sent))?.0;
        self.0.remove(&id)
    }

    /// Forgets the pending commands of the matching owners.
    pub(super) fn forget(&mut self, waits: impl Fn(&Owner) -> bool) {
        self.0.retain(|_, sent| !waits(&sent.owner));
    }

    /// Forgets the commands of the previous work when the leader starts other work.
    pub(super) fn forget_work(&mut self) {
        self.forget(Owner::is_work);
    }

    /// Another node leads, or this one under another token. A replica reconnects in either case.
    pub(super) fn leadership_changed(&mut self) {
        self.forget(|owner| *owner != Owner::Relink);
    }
}

impl Group {
    /// A command ended.
    pub fn commanded(&mut self, ctx: &Context<'_>, id: CommandId, result: CommandResult) {
        self.command_ended(ctx, id, result);
        self.react(ctx);
    }

    fn command_ended(&mut self, ctx: &Context<'_>, id: CommandId, result: CommandResult) {
        let Some(ctx) = &ctx.leading() else { return };
        let Some(sent) = self.commands.0.remove(&id) else { return };
        self.learn_from_end(ctx.now, &sent, &result);
        let Sent { to, owner, .. } = &sent;
        match owner {
            Owner::Promotion => self.promotion_ended(ctx, result),
            Owner::Repointing => self.repoint_ended(ctx, to, result),
            Owner::Repair => self.repair_ended(ctx, result),
            Owner::Switchover(_) => self.switchover_ended(ctx, &sent, &result),
            Owner::Fence(set) => self.fence_ended(ctx, (to, *set), &result),
            Owner::Stop => self.stop_ended(ctx.now, to, &result),
            Owner::Relink => self.relink_ended(ctx.now, to, &result),
            Owner::Snapshot => self.snapshot_ended(ctx.now, &result),
        }
    }

    /// Updates the known state of a server from the result of a command.
    fn learn_from_end(&mut self, now: Time, sent: &Sent, result: &CommandResult) {
        if matches!(sent.owner, Owner::Relink | Owner::Snapshot) {
            // A replica that reconnects has no link for that reason alone, and a copy may have taken an hour.
            return;
        }
        let Some(watch) = self.watches.get_mut(&sent.to) else { return };
        let is_named = watch.facts().map(|facts| facts.run_id.is_some());
        match result {
            CommandResult::Done { facts, .. } => {
                watch.read(now, Facts::clone(facts));
            }
            // Its connection is gone, and a server without a run id may have restarted since.
            CommandResult::Unknown(_) if is_named == Some(false) => watch.ended(now),
            // It may be another process than the one that was read last.
            CommandResult::Refused(_) if is_named == Some(true) => watch.ask(now, now),
            CommandResult::Unknown(_) | CommandResult::Refused(_) | CommandResult::NotSent(_) => {}
        }
    }

    /// This node did not send a command, and either will not lead any more in a moment or can send it again.
    pub(super) fn block_after_unsent(&mut self, now: Time, why: &str) {
        let why = format!("a command was not sent: {why}");
        self.lead.block(now + self.policy.corroboration_timeout, why);
    }
}
