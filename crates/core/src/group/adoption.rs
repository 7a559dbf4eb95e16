//! Masters that were made by hand: whether one has the data of the group, and the entry that makes it the recorded master.

use super::contest::Contest;
use super::elect::judge_heir;
use super::identity::same_process;
use super::{Diagnosis, Group};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Step};
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

impl Group {
    /// The master that was made by hand, when there is no doubt: it is the only one, the recorded master follows it or is
    /// down, and it has the history of the group.
    pub(super) fn made_by_hand(&self, now: Time, since: Time) -> Option<Addr> {
        if !self.record.confirmed {
            return None;
        }
        let read = |watch: &Watch| -> Option<Facts> {
            watch.facts_since(since).filter(|_| watch.serves()).cloned()
        };
        let mut masters: Vec<(&Addr, Facts)> = Vec::new();
        for (addr, watch) in &self.watches {
            let Some(facts) = read(watch).filter(Facts::takes_writes) else { continue };
            if !masters.iter().any(|(_, known)| same_process(known, &facts)) {
                masters.push((addr, facts));
            }
        }
        let [(addr, heir)] = masters.as_slice() else { return None };
        if **addr == self.record.master {
            return None;
        }
        let recorded = self.master()?;
        let recorded_facts = read(recorded);
        // The recorded master cannot lose data that it has already replicated, directly or through another server.
        let taken_over = recorded_facts.as_ref().is_some_and(|facts| {
            facts.link_up()
                && facts.replication_id.is_some()
                && facts.replication_id == heir.replication_id
        });
        let followed = match &recorded_facts {
            Some(facts) => taken_over || self.record.followed_by(facts) == Some(*addr),
            None => recorded.state() == State::Down,
        };
        // If servers do not persist roles, an instance that returned as a master counts as promoted by hand only if it has
        // accepted writes since.
        let forgot = !heir.flavor.manners().keeps_role
            && self.watches.get(addr).is_some_and(Watch::returned)
            && recorded_facts.is_some_and(|facts| heir.offset <= facts.offset);
        let fits = taken_over || !forgot && self.is_heir(now, heir);
        (followed && fits).then(|| (*addr).clone())
    }

    /// Whether a master that was made by hand has the data of the group's masters.
    pub(super) fn is_heir(&self, now: Time, facts: &Facts) -> bool {
        judge_heir(&Contest { emptied: false, ..self.contest_if_dead_now(now) }, facts).is_ok()
    }

    /// Whether the recorded master restarted, and follows another server only because its configuration file is older than
    /// its promotion. It has copied nothing yet.
    pub(super) fn follows_by_old_file(&self) -> bool {
        let facts = self.watches.facts(&self.record.master);
        facts.is_some_and(|facts| {
            facts.run_id.is_some()
                && facts.run_id != self.record.master_run_id
                && !facts.link_up()
                && self.record.followed_by(facts).is_some()
        })
    }

    /// The entry in which a master that was made by hand is the recorded one, and the history entry for the adoption.
    pub(super) fn adopt(
        &self,
        now: Time,
        me: &NodeId,
        master: &Addr,
        cause: Diagnosis,
    ) -> (GroupEntry, HistoryEntry) {
        let mut entry = self.record.draft();
        entry.succeed(master);
        entry.epoch += 1;
        entry.history_next += 1;
        if let Some(known) = entry.instances.get_mut(master) {
            known.attached = true;
            known.abandoned = None;
        }
        self.owe_copies_of(master, &mut entry);
        let facts = self.watches.facts(master);
        entry.master_run_id = facts.and_then(|facts| facts.run_id.clone());
        if let Some(id) = facts.and_then(|facts| facts.replication_id.as_ref()) {
            entry.begin_history(id);
        }
        let old = &self.record.master;
        let reason =
            format!("{master} was made the master by hand, and {old} follows it or is down");
        let history = HistoryEntry {
            epoch: entry.epoch,
            new_master: Some(master.clone()),
            cause: cause.name().to_owned(),
            outcome: Outcome::Done,
            finished_at: Some(now),
            steps: vec![Step::first("recorded", master, me)],
            ..self.new_history((now, me), Kind::Adoption, reason)
        };
        (entry, history)
    }
}
