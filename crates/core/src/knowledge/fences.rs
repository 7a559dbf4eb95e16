//! What is known of the fences of the instances (`min-replicas-to-write`). `procedures/fencing.rs` explains and sets them.

use std::collections::BTreeMap;

use super::See;
use crate::addr::Addr;
use crate::instance::{Facts, Fence, MinReplicas};
use crate::record::{Fenced, GroupEntry, Kept, Phase};
use crate::sentence::list;

impl MinReplicas {
    /// The same setting, lowered so that it stops no master.
    pub(crate) const fn lowered(self) -> Self {
        Self { to_write: 0, ..self }
    }
}

impl GroupEntry {
    /// What was decided about the setting of an instance.
    pub(crate) fn fenced(&self, addr: &Addr) -> Option<&Fenced> {
        self.instances.get(addr)?.fenced.as_ref()
    }

    /// The setting that was decided for an instance.
    pub(crate) fn fence_for(&self, addr: &Addr) -> Option<MinReplicas> {
        Some(self.fenced(addr)?.set)
    }
}

impl See<'_> {
    /// The fence as an instance reports it, unless the server belongs to another group.
    pub(crate) fn fence_of(&self, addr: &Addr) -> Option<Fence> {
        let facts = self.watches.current(addr)?;
        // An instance that seems to hold more data than this group ever had is asked and judged first.
        let may_be_stranger = || {
            let is_second = facts.is_master() && *addr != self.record.master;
            is_second && self.holds_more_than_ever(addr).is_some()
        };
        facts.fence.filter(|_| !may_be_stranger() && self.is_ours(addr))
    }

    /// Whether fencing is on, and a master with these facts refuses writes because no replica acknowledges them.
    pub(crate) fn is_stopped_by_fence(&self, facts: &Facts) -> bool {
        self.policy.fence().and(facts.fence).is_some_and(|it| it.set.is_on() && it.online == 0)
    }

    /// Whether a replica with these facts can acknowledge no write before it has a full copy, and is about to get one. It does
    /// not report that before the copy begins, which may have to wait for a snapshot that the master is writing.
    pub(crate) fn awaits_data(&self, addr: &Addr, facts: &Facts) -> bool {
        let is_queued =
            |master| self.record.is_listed_by(master, addr) && facts.needs_full_copy(master);
        facts.has_no_data()
            || !facts.is_master()
                && !facts.link_up()
                && self.facts_as_master().is_some_and(is_queued)
    }

    /// Lifts the fence of the next master in the decision that elects it, because its replicas attach only after the
    /// promotion.
    pub(crate) fn lower_candidate_fence(&self, entry: &mut GroupEntry) {
        let Some(saga) = &entry.saga else { return };
        let before = self.record.saga.as_ref().map(|saga| saga.phase);
        let is_undone = saga.phase == Phase::Undoing && before != Some(Phase::Undoing);
        let addr = if is_undone {
            entry.master.clone()
        } else if entry.epoch != self.record.epoch {
            saga.target.clone()
        } else {
            return;
        };
        let open = self.policy.fence().map(MinReplicas::lowered);
        entry.edit(&addr, |known| match &mut known.fenced {
            Some(fenced) => {
                (fenced.set, fenced.kept) = (open.unwrap_or(fenced.former), Kept::Unknown);
            }
            None => {
                let actual = self.watches.facts(&addr).and_then(|facts| facts.fence);
                let former = actual.map(|fence| fence.set).filter(|set| set.is_on());
                known.fenced = former.zip(open).map(|(former, set)| Fenced {
                    former,
                    set,
                    kept: Kept::Unknown,
                });
            }
        });
    }

    /// The instances that answer and do not have the setting, or do not show it, each with the reason.
    pub(crate) fn unable_to_fence(&self) -> impl Iterator<Item = (&Addr, String)> {
        let watches = self.watches.iter().filter(|_| self.policy.fence().is_some());
        watches.filter_map(|(addr, watch)| {
            let facts = watch.current().filter(|facts| facts.fence.is_none())?;
            let why = format!(
                "{} {} has no min-replicas-to-write, or does not allow redis-failover to read it with CONFIG GET",
                facts.flavor.name(),
                facts.version
            );
            Some((addr, why))
        })
    }

    /// The fencing problems of the group, to be appended to the reason of its diagnosis.
    pub(super) fn describe_fencing(&self) -> Option<String> {
        self.policy.fence()?;
        if let Some((addr, why)) = self.unable_to_fence().next() {
            return Some(format!("{addr} is not fenced: {why}"));
        }
        let master = &self.record.master;
        let fence = self.facts_as_master()?.fence?;
        match (fence.set.is_on(), fence.online) {
            (false, _) => Some(format!(
                "{master} is not fenced (min-replicas-to-write is 0) until a replica acknowledges its writes"
            )),
            (true, 0) => Some(format!(
                "{master} refuses writes (min-replicas-to-write is {}) until a replica acknowledges them, or until all \
                 replicas have been down, blocked or without data for {} s",
                fence.set.to_write, fence.set.max_lag_secs
            )),
            (true, _) => None,
        }
    }

    /// The instances whose setting is gone after their restart, in one sentence that gives each cause once.
    pub(super) fn describe_fences_not_durable(&self) -> Option<String> {
        let mut by_cause: BTreeMap<&str, Vec<&Addr>> = BTreeMap::new();
        for addr in self.record.instances.keys() {
            if let Some(Fenced { kept: Kept::Lost { why }, .. }) = self.record.fenced(addr) {
                by_cause.entry(why).or_default().push(addr);
            }
        }
        let lost =
            by_cause.iter().filter_map(|(why, all)| Some(format!("{} ({why})", list(all, ", ")?)));
        let lost = list(lost, ", ")?;
        Some(format!(
            "fencing does not survive a restart of {lost}: start each server with a configuration file that it may write"
        ))
    }
}
