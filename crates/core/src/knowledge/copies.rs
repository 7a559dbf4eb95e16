//! Full copies, for servers that do not detect that they need one (LedisDB).
//!
//! Such a replica continues from its own offset, whatever data it has. An instance that may have data which the recorded
//! master never had therefore owes a full copy from the promotion on, and gets it when it is told to follow.

use super::See;
use crate::action::Keep;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::record::{FullCopy, GroupEntry};
use crate::time::Time;
use crate::watch::Watch;

impl See<'_> {
    /// What an instance keeps of its data when it is told to follow the recorded master now.
    pub(crate) fn data_to_keep(&self, addr: &Addr) -> Keep {
        if self.manners().finds_common {
            return Keep::Common;
        }
        match (self.copy_state(addr), self.record.promoted().and_then(|saga| saga.promoted_at)) {
            (Some(FullCopy::Parted), _) => {
                Keep::UpTo(self.master_facts().map_or(0, |facts| facts.offset))
            }
            (None, Some(at)) => Keep::UpTo(at),
            (Some(FullCopy::Owed | FullCopy::Told), _) | (None, None) => Keep::Nothing,
        }
    }

    pub(crate) fn copy_state(&self, addr: &Addr) -> Option<FullCopy> {
        self.record.instances.get(addr).and_then(|known| known.copy)
    }

    /// Whether an instance belongs to the group, and has no full copy to begin or to finish.
    pub(super) fn needs_no_copy(&self, addr: &Addr) -> bool {
        self.record.is_attached(addr) && self.copy_state(addr).is_none()
    }

    /// Whether an instance is briefly detached from its master: it has a complete copy and the later writes.
    pub(crate) fn is_parted(&self, addr: &Addr, facts: &Facts) -> bool {
        self.copy_state(addr) == Some(FullCopy::Parted) && facts.is_master() && facts.read_only
    }

    /// Whether a link has stayed up for a while. It is also reported as up just before a copy begins.
    pub(crate) fn is_linked_since(&self, facts: &Facts, since: Time) -> bool {
        facts.link_up() && facts.asked_at >= since + self.policy.copied_after
    }

    /// Records, at the promotion of a new master with these facts, which instances need a full copy: all except those whose
    /// data is certainly a prefix of the master's.
    pub(crate) fn note_owed_copies(&self, entry: &mut GroupEntry, facts: &Facts) {
        if facts.flavor.manners().finds_common {
            return;
        }
        // A forced failover can promote an instance whose log is not that of the others.
        let is_same_log = !facts.log_is_empty && !awaits_full_copy(self.copy_state(&entry.master));
        let promoted_at = facts.second_offset.filter(|_| is_same_log);
        // An instance that is behind the beginning of the master's log would copy everything by itself, and get an old
        // copy.
        let from = facts.backlog_from.unwrap_or(0);
        for (addr, known) in &mut entry.instances {
            let has_prefix = promoted_at.is_some_and(|at| self.has_prefix(addr, from, at));
            let fits = *addr == entry.master || has_prefix;
            known.copy = (!fits).then_some(FullCopy::Owed);
        }
    }

    /// Notes that every other instance owes a copy of what this master has. It was not promoted by the program, so it is
    /// unknown where their data differ.
    pub(crate) fn owe_copies_of(&self, master: &Addr, entry: &mut GroupEntry) {
        if self.manners().finds_common {
            return;
        }
        for (addr, known) in &mut entry.instances {
            known.copy = (addr != master).then_some(FullCopy::Owed);
        }
    }

    /// Instances that missed the order to follow a new master need a full copy. Only that order checks that they are not ahead
    /// of it, and after a restart their flags may make them follow without one.
    pub(crate) fn owe_copies_of_missed(
        &self,
        entry: &mut GroupEntry,
        missed: impl Fn(&Addr) -> bool,
    ) {
        if self.manners().finds_common {
            return;
        }
        for (addr, known) in &mut entry.instances {
            if missed(addr) && *addr != entry.master && !self.follows(addr, Time::ZERO) {
                known.copy.get_or_insert(FullCopy::Owed);
            }
        }
    }

    /// Notes in the decision for a candidate which instances have other data than the rest. The next leader could not find
    /// that out.
    pub(super) fn note_other_data(&self, entry: &mut GroupEntry, candidate: &Addr) {
        let elected = self.facts_of(candidate).filter(|_| !self.manners().finds_common);
        let Some(elected) = elected else { return };
        if !self.record.follows_master(elected) && !self.is_parted(candidate, elected) {
            entry.edit(candidate, |known| known.copy = Some(FullCopy::Owed));
        }
        // Replicas may have copied what the master wrote after a loss.
        let Some(master) = self.master().filter(|_| self.reign.lacks_data()) else { return };
        let others = entry.instances.iter_mut().filter(|(addr, _)| *addr != candidate);
        for (addr, known) in others.filter(|(addr, _)| **addr != self.record.master) {
            // The master keeps accepting writes. A replica with as much data as the elected one has received none of them.
            let is_fed = self.watches.facts(addr).is_some_and(|theirs| {
                let follows = self.record.follows_master(theirs);
                let since = theirs.asked_at > master.process_since();
                follows && since && theirs.link_up() && theirs.offset < elected.offset
            });
            if is_fed {
                known.copy.get_or_insert(FullCopy::Owed);
            }
        }
    }

    /// Whether an instance accepts writes as a second master without owing a copy for it. After a restart it may be a replica
    /// again, and continue from its own data.
    pub(crate) fn diverges(&self, addr: &Addr) -> bool {
        let takes = |facts: &Facts| facts.takes_writes() && facts.asked_at >= self.reign.since();
        !self.manners().finds_common
            && *addr != self.record.master
            && self.watches.facts(addr).is_some_and(takes)
            && !awaits_full_copy(self.copy_state(addr))
    }

    /// Whether an instance may have got other data than the master since the open change began, without detecting that itself.
    pub(crate) fn has_left_history(&self, addr: &Addr) -> bool {
        let began_at = self.saga_began_at();
        let has_lost = |watch: &Watch| {
            watch.is_master() && watch.lost_writes() && watch.process_since() >= began_at
        };
        self.members.has_diverged(addr) || self.watches.get(addr).is_some_and(has_lost)
    }

    /// Whether an instance has the data of the previous master, up to an offset between `from` and `at`.
    fn has_prefix(&self, addr: &Addr, from: u64, at: u64) -> bool {
        let fits = |facts: &&Facts| (from..=at).contains(&facts.offset);
        let Some(facts) = self.watches.current(addr).filter(fits) else { return false };
        if self.copy_state(addr).is_some() {
            return self.is_parted(addr, facts) && self.is_same_side_of_loss(addr, at);
        }
        let is_fenced = *addr == self.record.master && facts.is_master() && facts.read_only;
        let has_its = is_fenced || self.record.follows_master(facts) && !facts.is_syncing();
        has_its && self.is_same_side_of_loss(addr, at)
    }

    /// Whether an instance and the new master, promoted at this offset, both have data from before the old master's data
    /// loss, or both from after it. True if there was no loss.
    fn is_same_side_of_loss(&self, addr: &Addr, at: u64) -> bool {
        let master = self.master().filter(|watch| watch.lost_writes());
        let Some(master) = master.and_then(Watch::facts) else { return true };
        let survived = self.survivors().any(|other| other == addr);
        // The master goes on accepting writes, so an offset above its last reading may still be from after the loss.
        let is_certain =
            self.watches.get(addr).zip(self.watches.facts(addr)).is_some_and(|(watch, facts)| {
                facts.offset == at || self.was_ahead_of_master(watch, facts)
            });
        if at > master.offset { survived && is_certain } else { !survived }
    }

    /// The highest offset that a replica had from the recorded master at this time, where only offsets show a loss of writes.
    pub(crate) fn replicated_by(&self, at: Time) -> Option<u64> {
        self.facts_as_master().filter(|_| !self.manners().finds_common)?;
        let offsets = self.others().filter_map(|(addr, watch)| {
            let facts = watch.facts().filter(|facts| self.record.follows_master(facts))?;
            let is_copy = self.copy_state(addr).is_none() && !self.members.has_diverged(addr);
            facts.writes_counted().filter(|_| is_copy && watch.offset_known_at() <= at)
        });
        offsets.max()
    }

    /// Whether a replica said that it had more than its master has, before that one was asked.
    pub(crate) fn was_ahead_of_master(&self, watch: &Watch, facts: &Facts) -> bool {
        let before = self.master_facts().is_some_and(|master| {
            // An instance that gets no writes, from clients or from a master, still has what it reported.
            let stands = !master.is_master() && !master.link_up();
            stands || watch.offset_known_at() <= master.asked_at
        });
        before && self.is_ahead_of_master(facts)
    }

    /// Whether a replica has more than its master had when they were read last. It may have got that meanwhile.
    pub(crate) fn is_ahead_of_master(&self, facts: &Facts) -> bool {
        let master = self.master_facts();
        let more = |master: &Facts| facts.offset > master.offset;
        !facts.flavor.manners().finds_common && !facts.is_syncing() && master.is_some_and(more)
    }

    /// Replicas that have more data than their master after it lost data. Once found, a replica still counts even if it was
    /// read after the master.
    pub(crate) fn survivors(&self) -> impl Iterator<Item = &Addr> {
        let found = self.reign.lacks_data();
        self.watches.iter().filter_map(move |(addr, watch)| {
            let facts = watch.current()?;
            let follows = self.follows_recorded(addr, facts);
            let more =
                self.was_ahead_of_master(watch, facts) || found && self.is_ahead_of_master(facts);
            (self.needs_no_copy(addr) && follows && more).then_some(addr)
        })
    }
}

/// Whether everything that an instance holds now will be gone.
pub(crate) fn awaits_full_copy(copy: Option<FullCopy>) -> bool {
    match copy {
        Some(FullCopy::Owed | FullCopy::Told) => true,
        Some(FullCopy::Parted) | None => false,
    }
}
