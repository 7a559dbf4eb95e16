//! The copy that a master gives to replicas that need a full one. By itself it gives the last one that it made, which may
//! be days old and of other data, so it is told to make a new one first.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Repair;
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::knowledge::See;
use crate::knowledge::copies::awaits_full_copy;
use crate::plan::Plan;
use crate::plan::backoff::Backoff;
use crate::plan::commands::{Owner, SNAPSHOT_WITHIN};
use crate::record::FullCopy;
use crate::time::Time;

/// The copy that this leader told the recorded master to make.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    asked_at: Time,
    state: SnapshotState,
    backoff: Backoff,
}

#[derive(Debug, Default)]
enum SnapshotState {
    #[default]
    NotAsked,
    /// The master writes it.
    Begun,
    /// Replicas that take a full copy get this one.
    Made,
    /// It could not be made, for this reason.
    Failed(String),
}

impl Snapshot {
    /// Why no replica can take a full copy of the recorded master's data now; `None` when one can. Requests the snapshot if
    /// needed.
    pub(super) fn wait(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        let master = &see.record.master;
        let Some((watch, facts)) = see.master().zip(see.watches.current(master)) else {
            return Some(format!("{master} does not answer"));
        };
        if facts.log_is_empty {
            return Some(format!(
                "{master} has not been written to since it got its own copy, and no replica can follow it before that"
            ));
        }
        // A promotion, a restart or a flush begins another data set.
        if Some(self.asked_at)
            < watch.flushed_at().max(Some(watch.process_since().max(see.reign.since())))
        {
            self.forget();
        }
        let why = match &self.state {
            SnapshotState::Made => return None,
            SnapshotState::NotAsked | SnapshotState::Begun => {
                format!("{master} makes a new copy of its data")
            }
            SnapshotState::Failed(why) => {
                format!("{master} could not make a new copy of its data: {why}")
            }
        };
        if let Some(until) = self.backoff.pause_end(see.now) {
            plan.wake_at(until);
        } else {
            (self.asked_at, self.state) = (see.now, SnapshotState::Begun);
            self.backoff.hold(see.now + SNAPSHOT_WITHIN);
            // Another master may still be making one.
            plan.commands.forget(|owner| owner == Owner::Snapshot);
            plan.command(master, Command::Snapshot, Owner::Snapshot);
        }
        Some(why)
    }

    /// Whether the recorded master is making the copy.
    pub(super) fn is_begun(&self) -> bool {
        matches!(self.state, SnapshotState::Begun)
    }

    /// Forgets the copy, so that the next replica gets a new one.
    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }
}

impl Repair {
    /// The command to make a snapshot ended.
    pub(crate) fn snapshot_ended(&mut self, see: &See<'_>, result: CommandResult) {
        let snapshot = &mut self.snapshot;
        match result {
            _ if !snapshot.is_begun() => {}
            CommandResult::Done { .. } => snapshot.state = SnapshotState::Made,
            CommandResult::Refused(why)
            | CommandResult::NotSent(why)
            | CommandResult::Unknown(why) => {
                snapshot.backoff.fail(see.now, &see.policy, Duration::MAX);
                snapshot.state = SnapshotState::Failed(why);
            }
        }
    }

    /// The command to replace an old snapshot ended. If it failed, it is sent again after a pause.
    pub(crate) fn renewal_ended(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        result: CommandResult,
    ) {
        let (see, renewals) = (plan.see, &mut self.renewals);
        if let CommandResult::Done { .. } = result {
            renewals.backoff = Backoff::default();
            return;
        }
        renewals.given.clear();
        renewals.backoff.fail(see.now, &see.policy, Duration::MAX);
        if let CommandResult::Refused(why) | CommandResult::Unknown(why) = result {
            let sentence = format!(
                "{addr} could not make a new copy of its data: {why}; it is asked again, because a replica keeps loading its \
                 old copy; check the free space on its disk"
            );
            plan.warn(addr, sentence);
        }
    }
}

/// The new snapshots for replicas that keep loading an old one.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The replicas that were given one, and since when each followed that server.
    given: BTreeMap<Addr, Time>,
    backoff: Backoff,
}

impl Renewals {
    /// A replica that gets an old copy, from which the log of its master does not continue, copies again and again. While
    /// it reads a copy it must not get any command, which may be nearly always. So the server that it follows is told to
    /// make a new copy, once for each set of data that it has.
    pub(super) fn look(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        if let Some(until) = self.backoff.pause_end(see.now) {
            return plan.wake_at(until);
        }
        self.given.retain(|addr, _| see.record.instances.contains_key(addr));
        for (addr, watch) in see.watches.iter() {
            let reads = watch.current().filter(|facts| facts.reads_copy());
            let Some(of) = reads.and_then(|facts| see.record.followed_by(facts)) else { continue };
            let Some(source) = see.watches.serving(of) else { continue };
            // A server keeps its snapshot when it restarts with other data, is flushed, or takes a copy itself.
            let changed_at = source.follows_since().max(source.flushed_at().unwrap_or(Time::ZERO));
            let since = watch.follows_since().max(changed_at);
            // The master made a new one for a replica that was told to copy. Each copy reads all data of the master.
            let patience = match *of == see.record.master && changed_at < since {
                true if see.copy_state(addr) == Some(FullCopy::Told) => continue,
                true => see.policy.link_timeout,
                false => Duration::ZERO,
            };
            if !awaits_full_copy(see.copy_state(of))
                && see.now >= since + patience
                && self.given.insert(addr.clone(), since) != Some(since)
            {
                plan.command(of, Command::Snapshot, Owner::Renewal);
            }
        }
    }
}
