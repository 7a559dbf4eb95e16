//! The timeline of the open change. Steps are noted here as they happen, and reach the record with the next proposal.

use super::Plan;
use crate::addr::Addr;
use crate::knowledge::See;
use crate::limits::STEPS_MAX;
use crate::node::{Leadership, NodeId};
use crate::record::{GroupEntry, HistoryEntry, Outcome, Saga, Step};
use crate::time::millis;

/// The steps that are not in the record yet. They stay until they are: the proposal that carries them may be lost.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    noted: Vec<Step>,
    /// What the old master had beyond the new one when it was told to follow, in bytes.
    lost: Option<u64>,
}

impl Steps {
    /// Follows a commit, on every node. If the leader dies before its next proposal, the next leader has these steps.
    pub(crate) fn committed(&mut self, see: &See<'_>, before: &GroupEntry) {
        let Some(saga) = &see.record.saga else { return self.clear() };
        // Another node may have noted a step too: one that names no instance happens once.
        let is_same =
            |a: &Step, b: &Step| a == b || a.addr.is_none() && b.addr.is_none() && a.name == b.name;
        self.noted.retain(|step| !saga.history.steps.iter().any(|known| is_same(known, step)));
        if before.saga.is_none() {
            self.note(see, &saga.history.leader, "committed", None, None);
        }
        if see.record.master != before.master {
            let by = match see.ctx.leadership {
                Leadership::Follower { leader } => leader,
                Leadership::Leader(_) | Leadership::None => see.ctx.me,
            };
            self.note(see, by, "recorded", None, None);
            self.note(see, by, "told", None, None);
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The open change with all its steps.
    pub(crate) fn added_to(&self, record: &GroupEntry) -> Option<Saga> {
        let mut saga = record.saga.clone()?;
        saga.history.steps.extend(self.noted.iter().cloned());
        saga.history.bytes_possibly_lost = saga.history.bytes_possibly_lost.max(self.lost);
        Some(saga)
    }

    fn note(
        &mut self,
        see: &See<'_>,
        by: &NodeId,
        name: &str,
        addr: Option<&Addr>,
        note: Option<String>,
    ) {
        let Some(saga) = &see.record.saga else { return };
        if saga.history.steps.len() + self.noted.len() < STEPS_MAX {
            let (name, addr, at_ms) =
                (name.to_owned(), addr.cloned(), millis(see.record.saga_age(see.now)));
            self.noted.push(Step { name, addr, at_ms, node: by.clone(), note });
        }
    }
}

impl Plan<'_> {
    /// Notes a step of the open change.
    pub(crate) fn note_step(&mut self, name: &str, addr: &Addr, note: Option<String>) {
        self.orders.steps.note(self.see, self.see.ctx.me, name, Some(addr), note);
    }

    /// Notes how many bytes the open change loses, if that is known.
    pub(crate) fn note_lost(&mut self, bytes: Option<u64>) {
        self.orders.steps.lost = self.orders.steps.lost.max(bytes);
    }

    /// The open change with all its steps.
    pub(crate) fn saga(&self) -> Option<Saga> {
        self.steps.added_to(&self.see.record)
    }

    /// The entry without the open change, and the finished history of that change.
    pub(crate) fn draft_closed_saga(&self, outcome: Outcome) -> Option<(GroupEntry, HistoryEntry)> {
        let history = self.saga()?.history.ended(self.see.now, outcome);
        Some((GroupEntry { saga: None, ..self.see.record.draft() }, history))
    }
}
