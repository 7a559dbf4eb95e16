//! The copy that a master gives to replicas that need a full one. By itself it gives the last one that it made, which may
//! be days old and of other data, so it is told to make a new one first.

use std::time::Duration;

use crate::action::Command;
use crate::event::CommandResult;
use crate::group::backoff::Backoff;
use crate::group::commands::Owner;
use crate::group::copies::{MADE_WITHIN, is_to_copy};
use crate::group::{Group, Leading};
use crate::record::FullCopy;
use crate::time::Time;
use crate::watch::Watch;

/// The copy that this leader told the recorded master to make.
#[derive(Debug, Default)]
pub(in crate::group) struct Snapshot {
    asked_at: Time,
    state: Progress,
    backoff: Backoff,
}

impl Snapshot {
    /// Whether the recorded master is making the copy.
    pub(super) fn is_begun(&self) -> bool {
        matches!(self.state, Progress::Begun)
    }

    /// Forgets the copy, so that the next replica gets a new one.
    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }
}

#[derive(Debug, Default)]
enum Progress {
    #[default]
    NotAsked,
    /// The master writes it.
    Begun,
    /// Replicas that take a full copy get this one.
    Made,
    /// It could not be made, for this reason.
    Failed(String),
}

impl Group {
    /// Why no replica can take a full copy of the recorded master's data now; `None` when one can. Requests the snapshot if
    /// needed.
    pub(super) fn wait_for_snapshot(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let master = self.record.master.clone();
        let watch = self.watches.serving(&master);
        let Some((watch, facts)) = watch.and_then(|watch| Some((watch, watch.facts()?))) else {
            return Some(format!("{master} does not answer"));
        };
        if facts.log_is_empty {
            return Some(format!(
                "{master} has not been written to since it got its own copy, and no replica can follow it before that"
            ));
        }
        let has_its_data_since = self.reign.since().max(watch.data_since());
        let snapshot = &mut self.lead.snapshot;
        if snapshot.asked_at < has_its_data_since {
            snapshot.forget();
        }
        let why = match &snapshot.state {
            Progress::Made => return None,
            Progress::NotAsked | Progress::Begun => {
                format!("{master} makes a new copy of its data")
            }
            Progress::Failed(why) => {
                format!("{master} could not make a new copy of its data: {why}")
            }
        };
        if let Some(until) = snapshot.backoff.waits(ctx.now) {
            self.alarm.wake_at(until);
        } else {
            (snapshot.asked_at, snapshot.state) = (ctx.now, Progress::Begun);
            snapshot.backoff.hold(ctx.now + MADE_WITHIN);
            // Another master may still be making one.
            self.commands.forget(|owner| *owner == Owner::Snapshot);
            self.command(ctx, &master, Command::Snapshot, Owner::Snapshot);
        }
        Some(why)
    }

    /// A replica that gets an old copy, from which the log of its master does not continue, copies again and again. While
    /// it reads a copy it must not get any command, which may be nearly always. So the server that it follows is told to
    /// make a new copy, once.
    pub(super) fn renew_old_copies(&mut self, ctx: &Leading<'_>) {
        let mut stuck = Vec::new();
        for (addr, watch) in self.watches.iter().filter(|(_, watch)| watch.serves()) {
            let reads = watch.facts().filter(|facts| facts.reads_copy());
            let Some(of) = reads.and_then(|facts| self.record.followed_by(facts)) else { continue };
            let since = watch.follows_since();
            // The master made a new one for a replica that was told to copy. Each copy reads all data of the master.
            let patience = match *of == self.record.master {
                true if self.copy_of(addr) == Some(FullCopy::Told) => continue,
                true => self.policy.link_timeout,
                false => Duration::ZERO,
            };
            let has_data = self.watches.serving(of).is_some();
            if has_data && !is_to_copy(self.copy_of(of)) && ctx.now >= since + patience {
                stuck.push((addr.clone(), since, of.clone()));
            }
        }
        for (addr, since, of) in stuck {
            if self.copies.note_renewed(addr, since) {
                self.command_untracked(ctx, &of, Command::Snapshot);
            }
        }
    }

    /// Handles the result of a snapshot command.
    pub(in crate::group) fn snapshot_ended(&mut self, now: Time, result: &CommandResult) {
        let snapshot = &mut self.lead.snapshot;
        if !snapshot.is_begun() {
            return;
        }
        snapshot.state = match result {
            CommandResult::Done { .. } => Progress::Made,
            CommandResult::Refused(why)
            | CommandResult::NotSent(why)
            | CommandResult::Unknown(why) => {
                snapshot.backoff.fail(now, &self.policy, Duration::MAX);
                Progress::Failed(why.clone())
            }
        };
    }
}

impl Watch {
    /// When the current data set began: at the last restart or flush.
    fn data_since(&self) -> Time {
        self.process_since().max(self.flushed_at().unwrap_or(Time::ZERO))
    }
}
