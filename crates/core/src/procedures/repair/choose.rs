//! Chooses the instance that is repaired next, and proposes that.

use super::Repair;
use super::copy::{copies_last, copy_decided};
use super::defect::{Defect, Need};
use super::drift::count_undone;
use super::read_only::needs_read_only;
use crate::addr::Addr;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::record::{HistoryEntry, Kind, Step};
use crate::sentence::list;
use crate::watch::Watch;

/// Maximum number of skipped instances that one message names.
const REASONS_MAX: usize = 3;

impl Repair {
    /// Begins to repair one instance, if one needs it.
    pub(crate) fn consider(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        if let Some(why) = see.unsettled_restart() {
            return Some(why);
        }
        self.renewals.look(plan);
        self.dead_links.look(plan);
        recount_master_for_unreached(plan);
        let master = &see.record.master;
        let master_read_at = see.facts_of(master).filter(|facts| facts.is_master())?.asked_at;
        let defects: Vec<(&Addr, Defect)> = see
            .other_addrs()
            .filter_map(|addr| Some((addr, self.defect_of(plan, addr)?)))
            .collect();
        self.drifts
            .retain(|addr| defects.iter().any(|(of, defect)| *of == addr && defect.is_by_hand()));
        let (mut because, mut chosen, mut last) = (Vec::new(), None, None);
        for (addr, defect) in defects {
            match self.check(plan, addr, defect) {
                Err(why) => because.push(why),
                Ok(need)
                    if need.kind == Kind::Demotion && see.policy.has(Mutation::NobodyDemoted) => {}
                Ok(need)
                    if need.kind == Kind::Repair && see.policy.has(Mutation::NobodyRepointed) => {}
                Ok(need) if copies_last(see, addr) => last = Some((addr, need)),
                // A second master takes writes that will be lost; a replica of the wrong one only lags.
                Ok(need) if chosen.is_none() || need.kind == Kind::Demotion => {
                    chosen = Some((addr, need));
                }
                Ok(_) => {}
            }
        }
        let Some((addr, need)) = chosen.or(last) else {
            return list(because.iter().take(REASONS_MAX), "; ");
        };
        let why = &need.why;
        if !see.serves(master) {
            return Some(format!("{why}; no instance is pointed at {master} before it answers"));
        }
        // The master must have answered as one after the instance was seen; an older answer may be from before a switch. And
        // it must have been asked a moment ago: a delayed answer does not show the current state.
        let since =
            see.watches.get(addr)?.standing_since().max(see.now - see.policy.testimony_age_max);
        let since = since.max(self.drifts.due_at(&see.policy, addr));
        if master_read_at < since {
            plan.ask(master, since);
            return Some(format!("{why}; checking the recorded master first"));
        }
        if need.kind == Kind::Demotion && needs_read_only(see, addr) {
            self.read_only.order(plan, addr, false);
            return Some(format!("{why}; its writes are stopped first"));
        }
        self.begin(plan, addr, need);
        None
    }

    /// What an instance needs, if that can be done now.
    ///
    /// # Errors
    /// Why the instance is left alone, or has to wait.
    fn check(&mut self, plan: &mut Plan<'_>, addr: &Addr, defect: Defect) -> Result<Need, String> {
        let see = plan.see;
        let master = &see.record.master;
        let need = match defect {
            Defect::LeaveAlone(why) => return Err(why),
            Defect::Repair(need) if need.by_hand => {
                Need { why: self.drifts.judge(plan, addr, need.why)?, ..need }
            }
            Defect::Repair(need) => need,
        };
        let why = &need.why;
        if see.record.address_for(addr, master).is_none() {
            return Err(format!(
                "{why}; on the host of {addr}, {master} is a different server: register the group with an address that leads \
                 to its master from every host"
            ));
        }
        if plan.awaits_counts_to_follow(addr) {
            return Err(format!("{why}; asking it and the master how much data they have"));
        }
        if let Some(risk) = see.data_at_risk(addr) {
            return Err(risk);
        }
        self.failures.check(see.now, addr, &need)?;
        let mut wait = self.wait_for_other_copy(plan, addr).filter(|_| need.kind == Kind::Repair);
        if wait.is_none() && !needs_read_only(see, addr) {
            wait = self.wait_for_copy(plan, addr);
        }
        match wait {
            Some(wait) => Err(format!("{why}; {wait}")),
            None => Ok(need),
        }
    }

    /// Proposes the repair of an instance.
    pub(super) fn begin(&self, plan: &mut Plan<'_>, addr: &Addr, need: Need) {
        let see = plan.see;
        let (watch, is_master) = (see.watches.get(addr), *addr == see.record.master);
        let (name, started_at, note) = match (need.kind, see.members.second_master(addr)) {
            (Kind::Demotion, Some(second)) => {
                ("returned", second.seen_at(), Some(second.beginning()))
            }
            (Kind::Demotion, None) => ("returned", see.now, None),
            (_, _) => (
                "first_sign",
                watch.map_or(see.now, Watch::since).max(see.conclusion.since()),
                None,
            ),
        };
        let what = format!("repair in {}: {}", see.name, need.why);
        let history = HistoryEntry {
            // Restoring the role of the recorded master is a promotion like any other.
            epoch: see.record.epoch + u64::from(is_master),
            old_master: addr.clone(),
            new_master: Some(see.record.master.clone()),
            started_at: started_at.min(see.now),
            steps: vec![Step { note, ..Step::first(name, addr, see.ctx.me) }],
            ..see.new_history(need.kind, need.why)
        };
        let mut entry = see.open_saga(addr, history);
        if need.by_hand {
            count_undone(&mut entry, see.now);
        }
        entry.edit(addr, |known| known.copy = copy_decided(plan, addr));
        // As a replica it may have made up for the loss with the writes of another master.
        let has_lost =
            |watch: &Watch| watch.lost_writes() || watch.keys_before(see.reign.since()).is_some();
        if is_master && watch.is_some_and(has_lost) {
            see.owe_copies_of(addr, &mut entry);
        }
        plan.propose(what, entry, None);
    }
}

/// A second master that only another node reaches is left alone if it has far more keys than the recorded one, which may only
/// have been counted long ago.
fn recount_master_for_unreached(plan: &mut Plan<'_>) {
    let see = plan.see;
    let readings = see.other_addrs().filter_map(|addr| see.facts_from_other_node(addr));
    for (_, facts) in readings.filter(|(_, facts)| facts.is_master()) {
        plan.awaits_count(&see.record.master, facts.asked_at);
    }
}
