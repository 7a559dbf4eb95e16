//! When a group is removed, the original settings of its servers are restored, and then it leaves the record. No other
//! action is taken on it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Fences;
use super::send::send;
use crate::addr::Addr;
use crate::plan::Plan;
use crate::time::Time;

/// How far this leader is with a group that is being removed.
#[derive(Debug, Default)]
pub(super) struct Removal {
    since: Option<Time>,
    /// The instances that have their original settings again.
    restored: BTreeSet<Addr>,
}

impl Removal {
    pub(super) fn note_restored(&mut self, addr: &Addr) {
        self.restored.insert(addr.clone());
    }

    pub(super) fn exclude_stall(&mut self, stalled: Duration) {
        self.since = self.since.map(|since| since + stalled);
    }
}

impl Fences {
    /// Restores the changed settings, one command at a time, and then removes the group.
    pub(crate) fn leave(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let deadline = *self.removal.since.get_or_insert(see.now) + see.policy.removal_timeout;
        if plan.is_proposing() || self.poll_command(plan) {
            return;
        }
        let fenced = see
            .record
            .instances
            .iter()
            .filter_map(|(addr, known)| Some((addr, known.fenced.as_ref()?)));
        let left: Vec<_> =
            fenced.filter(|(addr, _)| !self.removal.restored.contains(addr)).collect();
        if see.now < deadline {
            let waiting = || self.retries.waiting(see.now);
            let is_ready =
                |addr| see.fence_of(addr).is_some() && waiting().all(|(other, _)| other != addr);
            if let Some((addr, fenced)) = left.iter().find(|(addr, _)| is_ready(addr)) {
                return send(plan, addr, fenced.set);
            }
            if !left.iter().all(|(addr, _)| see.watches.is_down(addr)) {
                let at = waiting().fold(deadline, |at, (_, end)| at.min(end));
                return plan.wake_at(at.max(see.now + Duration::from_millis(1)));
            }
        }
        for (addr, fenced) in left {
            let fence = see.watches.facts(addr).and_then(|facts| facts.fence);
            // A command to set it may have arrived after the last reading.
            let fence = fence.filter(|fence| fence.set != fenced.former);
            let stays = fence.map_or("at the value that redis-failover set".to_owned(), |fence| {
                fence.set.to_write.to_string()
            });
            let sentence = format!(
                "{addr} could not be reached when its group was removed: its min-replicas-to-write remains {stays}, and was \
                 {} before; restore it by hand when the server is back",
                fenced.former.to_write
            );
            plan.warn(addr, sentence);
        }
        plan.propose_end(format!("{} is no longer monitored", see.name));
    }
}
