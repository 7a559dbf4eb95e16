//! Pausing a group on request, and what follows when the pause ends.
//!
//! A pause is in the record, so that it survives restarts and changes of leader. The current leader ends it when its time is
//! over. Before a pause ends every instance is asked once more: a master that was made by hand meanwhile is adopted when
//! there is no doubt, and otherwise reported as usual. Where another program acts on the group, a new master that lasts is
//! adopted during the pause already, because clients ask here as well.

use super::work::Work;
use super::{Group, Leading};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::mutation::Mutation;
use crate::record::{GroupEntry, Status};
use crate::time::Time;
use crate::watch::Watch;

/// When the final probes began for a group whose pause is ending.
#[derive(Debug, Default)]
pub(super) struct Unpausing(Option<Time>);

impl Group {
    /// The entry with which an operator's resume would be committed, when there is something to resume.
    pub fn resumed_entry(&self) -> Option<GroupEntry> {
        let status = match self.record.status {
            Status::Halted { .. } => Status::Active,
            Status::Paused { .. } => Status::Resuming,
            Status::Active | Status::Resuming => return None,
        };
        Some(GroupEntry { status, ..self.record.draft() })
    }

    /// The entry with which an operator's pause would be committed.
    ///
    /// # Errors
    /// A sentence that says why it cannot be paused, when something is being done to it or it is halted.
    pub fn paused_entry(
        &self,
        at: Time,
        reason: Option<String>,
        until: Option<Time>,
        others_act: bool,
    ) -> Result<GroupEntry, Refusal> {
        let name = &self.name;
        if self.record.saga.is_some() {
            let why =
                format!("another change of the group {name} must finish first; try again then");
            return Err((RefusalCode::Busy, why));
        }
        let others_act = others_act || self.is_left_to_others();
        if others_act && until.is_some() {
            let why = format!(
                "another program acts on the group {name}, so its pause cannot end by itself; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        let at = match self.record.status {
            Status::Halted { .. } => {
                let why = format!(
                    "the group {name} is halted, so nothing is done to it until you resume it"
                );
                return Err((RefusalCode::Refused, why));
            }
            Status::Paused { at, .. } => at,
            Status::Active | Status::Resuming => at,
        };
        Ok(GroupEntry {
            status: Status::Paused { reason, until, at, others_act },
            ..self.record.draft()
        })
    }

    /// Whether the group is paused because another program acts on it.
    pub(crate) fn is_left_to_others(&self) -> bool {
        matches!(self.record.status, Status::Paused { others_act: true, .. })
    }

    /// Does nothing to a halted group; the sentence says so, `None` that it is not halted.
    pub(super) fn keep_halted(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let Status::Halted { reason, .. } = &self.record.status else { return None };
        if self.policy.has(Mutation::HaltIgnored) {
            return None;
        }
        let why = format!("the group is halted until it is resumed: {reason}");
        if !self.lead.work().is_proposing() && self.lead.blocked().is_none() {
            self.learn_meanwhile(ctx);
        }
        Some(why)
    }

    /// Keeps learning about the instances, so that a master that restarted meanwhile is recognised when the group is
    /// resumed.
    fn learn_meanwhile(&mut self, ctx: &Leading<'_>) {
        if !self.record.confirmed {
            self.register(ctx);
            return;
        }
        if self.sees_dead(ctx.now).is_none() && !self.learn(ctx) {
            self.note_replicas(ctx);
        }
    }

    /// Keeps a pause, and ends it when its time is over; the sentence says why nothing is done, `None` that it is not
    /// paused.
    pub(super) fn keep_paused(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let over = match self.record.status {
            Status::Paused { .. } if self.policy.has(Mutation::PauseIgnored) => return None,
            Status::Active | Status::Halted { .. } => return None,
            Status::Resuming => true,
            Status::Paused { until, .. } => {
                if let Some(until) = until.filter(|until| *until > ctx.now) {
                    self.alarm.wake_at(until);
                }
                until.is_some_and(|until| until <= ctx.now)
            }
        };
        let why = self
            .record
            .describe_pause()
            .unwrap_or_else(|| "the pause of the group ends".to_owned());
        if self.lead.work().is_proposing() {
            return Some(why);
        }
        // Drop any prepared work. Manual changes during the pause count as new changes.
        self.lead.drifts.clear();
        self.turn_to(Work::Idle);
        self.conclusion.end_dissent();
        if over {
            self.end_pause(ctx);
        } else if !self.adopt_meanwhile(ctx) {
            self.learn_meanwhile(ctx);
        }
        Some(why)
    }

    /// Adopts a master that another program made, when it has been one for a while. Returns whether it did.
    fn adopt_meanwhile(&mut self, ctx: &Leading<'_>) -> bool {
        if !self.is_left_to_others() {
            return false;
        }
        let is_other =
            |(addr, watch): &(&Addr, &Watch)| **addr != self.record.master && watch.takes_writes();
        let others = self.watches.iter().filter(is_other);
        let Some(since) = others.map(|(_, watch)| watch.standing_since()).max() else {
            return false;
        };
        let due = since.max(self.term.since()) + self.policy.check_interval;
        if ctx.now < due {
            self.alarm.wake_at(due);
            return false;
        }
        if !self.hear_everyone(ctx.now, due) {
            return false;
        }
        let Some(master) = self.made_by_hand(ctx.now, due) else { return false };
        let (entry, history) = self.adopt(ctx.now, ctx.me, &master, self.conclusion.diagnosis());
        self.propose(ctx, format!("{master} is the master during the pause"), entry, Some(history));
        true
    }

    /// Reads the current role of all instances, and then activates the group with its current master.
    fn end_pause(&mut self, ctx: &Leading<'_>) {
        let since = *self.lead.unpausing.0.get_or_insert(ctx.now);
        if !self.hear_everyone(ctx.now, since) {
            return;
        }
        self.lead.unpausing.0 = None;
        let (entry, history) = match self.made_by_hand(ctx.now, since) {
            Some(master) => {
                let (entry, history) =
                    self.adopt(ctx.now, ctx.me, &master, self.conclusion.diagnosis());
                (entry, Some(history))
            }
            None => (self.record.draft(), None),
        };
        let entry = GroupEntry { status: Status::Active, ..entry };
        self.propose(ctx, format!("the pause of {} ends", self.name), entry, history);
    }
}
