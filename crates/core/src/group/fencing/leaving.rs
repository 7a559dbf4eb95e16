//! When a group is removed, the original settings of its servers are restored, and then it leaves the record. No other
//! action is taken on it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::addr::Addr;
use crate::group::work::Work;
use crate::group::{Group, Leading};
use crate::notice::What;
use crate::record::{GroupEntry, Kept};
use crate::time::Time;
use crate::view::State;

/// How far this leader is with a group that is being removed.
#[derive(Debug, Default)]
pub(in crate::group) struct Removal {
    since: Option<Time>,
    /// The instances that have their original settings again.
    restored: BTreeSet<Addr>,
}

impl Removal {
    fn cancel(&mut self) {
        *self = Self::default();
    }

    pub(super) fn note_restored(&mut self, addr: &Addr) {
        self.restored.insert(addr.clone());
    }
}

impl Group {
    /// The entry to commit for a request to remove the group; `None`: it is removed at once, because no setting has to be
    /// restored.
    pub(crate) fn leaving_entry(&self, now: Time) -> Option<GroupEntry> {
        let mut entry = self.record.draft();
        let mut changed = false;
        for fenced in entry.instances.values_mut().filter_map(|known| known.fenced.as_mut()) {
            fenced.set = fenced.former;
            fenced.kept = Kept::Unknown;
            changed = true;
        }
        entry.leaving = Some(now);
        changed.then_some(entry)
    }

    /// The entry that cancels a pending removal of the group.
    pub(crate) fn staying_entry(&self) -> Option<GroupEntry> {
        self.record.leaving.map(|_| GroupEntry { leaving: None, ..self.record.draft() })
    }

    /// Restores the changed settings, one command at a time, and removes the group. Returns whether the group is being
    /// removed.
    pub(in crate::group) fn drive_leaving(&mut self, ctx: &Leading<'_>) -> bool {
        if self.record.leaving.is_none() {
            self.lead.removal.cancel();
            return false;
        }
        let since = *self.lead.removal.since.get_or_insert(ctx.now);
        let deadline = since + self.policy.removal_timeout;
        if self.lead.work().is_proposing() {
            return true;
        }
        self.turn_to(Work::Idle);
        if self.wait_for_fence(ctx) {
            return true;
        }
        let mut waits = false;
        let mut left = Vec::new();
        let mut next = None;
        for (addr, known) in &self.record.instances {
            let Some(fenced) = &known.fenced else { continue };
            if self.lead.removal.restored.contains(addr) {
                continue;
            }
            let paused = self.lead.fences.waiting(ctx.now).any(|(other, _)| other == addr);
            let down = self.watches.get(addr).is_none_or(|watch| watch.state() == State::Down);
            if self.fence_of(ctx, addr).is_some() && !paused && ctx.now < deadline {
                next.get_or_insert((addr.clone(), fenced.set));
            } else if down || ctx.now >= deadline {
                left.push((addr.clone(), fenced.clone()));
            } else {
                waits = true;
            }
        }
        if let Some((addr, set)) = next {
            self.command_fence(ctx, &addr, set);
            return true;
        }
        if waits {
            let at = self.lead.fences.waiting(ctx.now).fold(deadline, |at, (_, end)| at.min(end));
            self.alarm.wake_at(at.max(ctx.now + Duration::from_millis(1)));
            return true;
        }
        for (addr, fenced) in left {
            self.warn_left(ctx.now, &addr, fenced.former.to_write);
        }
        let what = format!("{} is no longer monitored", self.name);
        self.propose_end(ctx, what);
        true
    }

    fn warn_left(&mut self, now: Time, addr: &Addr, former: u32) {
        let fence = self.watches.facts(addr).and_then(|facts| facts.fence);
        let stays = match fence {
            Some(fence) => fence.set.to_write.to_string(),
            None => "what the program set it to".to_owned(),
        };
        let sentence = format!(
            "{addr} could not be reached when its group was removed: its min-replicas-to-write remains {stays}, and was \
             {former} before; restore it by hand when the server is back"
        );
        self.publish(now, What::Warned { addr: Some(addr.clone()) }, sentence);
    }
}
