//! *Manual* masters, which were made by hand: whether one has the data of the group, and the entry that adopts it.

use super::See;
use super::amounts::{EMPTY_SHARE, NOTHING_SHARE, is_copy};
use super::contest::Contest;
use super::diagnosis::Diagnosis;
use super::elect::judge_adoption;
use super::identity::same_process;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Step};
use crate::time::Time;
use crate::watch::{Death, Watch};

impl See<'_> {
    /// The master that was made by hand, when there is no doubt: the recorded master follows it or is down, and it has the
    /// history of the group. Of several masters, only one that feeds the recorded master by an operator's choice counts.
    pub(crate) fn manual_master(&self, since: Time) -> Option<&Addr> {
        if !self.record.confirmed {
            return None;
        }
        let read = |addr| self.current_since(addr, since);
        let mut masters: Vec<(&Addr, &Facts)> = Vec::new();
        for addr in self.watches.keys() {
            let Some(facts) = read(addr).filter(|facts| facts.takes_writes()) else { continue };
            if !masters.iter().any(|(_, known)| same_process(known, facts)) {
                masters.push((addr, facts));
            }
        }
        let recorded_facts = read(&self.record.master);
        if masters.len() > 1 && !self.has_role_by_restart() {
            masters
                .retain(|(_, manual)| recorded_facts.is_some_and(|facts| is_copy(manual, facts)));
        }
        let [(addr, manual)] = masters.as_slice() else { return None };
        if **addr == self.record.master {
            return None;
        }
        // The recorded master cannot lose data that it has already replicated, directly or through another server.
        let taken_over = recorded_facts.is_some_and(|facts| is_copy(manual, facts));
        let followed = match recorded_facts {
            Some(facts) => taken_over || self.record.followed_by(facts) == Some(*addr),
            None => self.watches.is_down(&self.record.master) && !self.is_death_disputed(),
        };
        let has_old_role = recorded_facts.is_some() && self.has_old_role(addr);
        // Without the history of the group its keys have to be counted, which only this node can ask for.
        let is_countable = self.reached_by(addr).is_none();
        let fits = taken_over && is_countable
            || !has_old_role && self.is_adoptable(manual)
            || self.is_adoptable_without_id(addr);
        (followed && fits).then_some(*addr)
    }

    /// Whether a master that names no history, as Redis before 4, was a linked replica while the recorded master had its role,
    /// and has not restarted since.
    fn is_adoptable_without_id(&self, addr: &Addr) -> bool {
        let Some((watch, facts)) = self.watches.get(addr).zip(self.watches.current(addr)) else {
            return false;
        };
        self.manners().finds_common
            && facts.replication_id.is_none()
            && self.record.is_attached(addr)
            && watch.process_heard_master() >= Some(self.reign.since())
    }

    /// A master that was made by hand and has crashed since. The recorded master, with these facts, was pointed at it and has
    /// received its history. Once it is adopted, it is replaced like any crashed master.
    pub(crate) fn crashed_manual_master(&self, facts: &Facts) -> Option<&Addr> {
        let manual = self.record.followed_by(facts).filter(|of| self.record.is_attached(of))?;
        let has_received = facts.was_linked()
            && self.record.is_new_history(facts.replication_id.as_ref()?)
            && !self.has_role_by_restart();
        // A server that is only silent may have any role by now.
        let refuses = self.watches.get(manual)?.death() == Some(Death::Refusing);
        let is_lost = refuses && !facts.link_up() && !self.is_up(manual);
        let is_master = |addr| self.current(addr).is_some_and(Facts::is_master);
        let is_undisputed = !self.watches.keys().any(is_master)
            && self.holder_of_more(&self.record.master, EMPTY_SHARE).is_none();
        (has_received && is_lost && is_undisputed).then_some(manual)
    }

    /// See [`Watch::has_old_role`]. This node cannot see whether an instance that it does not reach has restarted, and assumes
    /// so if the recorded master has.
    pub(crate) fn has_old_role(&self, addr: &Addr) -> bool {
        if self.reached_by(addr).is_some() {
            return !self.manners().keeps_role && self.has_role_by_restart();
        }
        let recorded = self.facts_of(&self.record.master);
        self.watches.get(addr).zip(recorded).is_some_and(|(watch, of)| watch.has_old_role(of))
    }

    /// Since when the newest master besides the recorded one has its role, and this node leads.
    pub(crate) fn other_master_since(&self) -> Option<Time> {
        let masters = self.others().filter(|(_, watch)| watch.takes_writes());
        let since = masters.map(|(_, watch)| watch.standing_since()).max()?;
        Some(since.max(self.term.since()))
    }

    /// The server that the recorded master follows, by the report of a node that reaches the master while this one does not.
    pub(crate) fn followed_by_unreached_master(&self) -> Option<(&NodeId, &Addr)> {
        let (node, facts) = self.facts_from_other_node(&self.record.master)?;
        let of = facts.follows().filter(|of| !self.is_another_server(facts, of))?;
        let lost_at = self.master()?.trouble_since().unwrap_or_default();
        (facts.asked_at >= self.reign.since().max(lost_at)).then_some((node, of))
    }

    /// An instance with so much more data that the server which the recorded master follows is not adopted, and its key count.
    pub(crate) fn outweighs_manual_master(&self, manual: &Addr) -> Option<(&Addr, u64)> {
        self.current(&self.record.master)?;
        // After a restart an old configuration file, not an operator, chose the data of that server.
        self.holder_of_more(
            manual,
            if self.has_role_by_restart() { EMPTY_SHARE } else { NOTHING_SHARE },
        )
    }

    /// Whether the recorded master has got its present role by a restart.
    pub(crate) fn has_role_by_restart(&self) -> bool {
        match self.manners().keeps_role {
            true => self.run_id_of(&self.record.master) != self.record.master_run_id,
            // Without a run id, check whether it was away and came back in this role.
            false => self.master().is_some_and(Watch::came_back_so),
        }
    }

    /// Whether a master that was made by hand has the data of the group's masters.
    pub(crate) fn is_adoptable(&self, facts: &Facts) -> bool {
        judge_adoption(&Contest { emptied: false, ..self.contest(None) }, facts).is_ok()
    }

    /// Whether the recorded master restarted, and follows another server only because its configuration file is older than
    /// its promotion. It has copied nothing yet.
    pub(crate) fn follows_by_old_file(&self) -> bool {
        self.master_facts().is_some_and(|facts| {
            facts.run_id.is_some()
                && facts.run_id != self.record.master_run_id
                && !facts.link_up()
                && self.record.followed_by(facts).is_some()
        })
    }

    /// The entry in which a master that was made by hand is the recorded one, and the history entry for the adoption.
    pub(crate) fn adopt(&self, master: &Addr, cause: Diagnosis) -> (GroupEntry, HistoryEntry) {
        let mut entry = self.record.draft();
        entry.make_master(master);
        entry.epoch += 1;
        self.owe_copies_of(master, &mut entry);
        let facts = self.facts_of(master);
        entry.master_run_id = facts.and_then(|facts| facts.run_id.clone());
        // A master that has crashed may never have been read as a master.
        let newest = if self.serves(master) { facts } else { self.master_facts() };
        if let Some(id) = newest.and_then(|facts| facts.replication_id.as_ref()) {
            entry.begin_history(id);
        }
        let old = &self.record.master;
        let is_ours = self.record.instances.get(master).is_some_and(|it| it.abandoned.is_some());
        let how = if is_ours { "by hand, or by a promotion that was given up" } else { "by hand" };
        let reason = format!("{master} was made the master {how}, and {old} follows it or is down");
        let history = HistoryEntry {
            epoch: entry.epoch,
            new_master: Some(master.clone()),
            cause: cause.name().to_owned(),
            steps: vec![Step::first("recorded", master, self.ctx.me)],
            ..self.new_history(Kind::Adoption, reason)
        };
        (entry, history.ended(self.now, Outcome::Done))
    }
}
