//! Finds instances that need a full copy because of external events: a server accepted its own writes, lost its order to
//! copy, or its master's data was replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::is_to_copy;
use crate::addr::Addr;
use crate::group::Group;
use crate::group::reign::Restarted;
use crate::record::{FullCopy, GroupEntry};
use crate::time::Time;
use crate::watch::Watch;

/// The state of full copies that is not in the record, including those in progress.
#[derive(Debug, Default)]
pub(in crate::group) struct Copies {
    /// When instances were told to load a full copy, by this leadership.
    told: BTreeMap<Addr, Time>,
    /// Instances that copy, or copied, the master's data from after its data loss, and when.
    copied_after_loss: BTreeMap<Addr, Time>,
    /// Instances that accepted writes as a second master and have not loaded a full copy since, for servers that do not
    /// detect this.
    strays: BTreeSet<Addr>,
    /// Replicas that were given a new snapshot because they kept loading an old one, and since when each followed that
    /// server.
    renewed: BTreeMap<Addr, Time>,
    /// The replica that was repaired last, and when: it may be taking over a full copy.
    repaired: Option<(Addr, Time)>,
}

impl Copies {
    /// Forgets the operations in progress, which belonged to the previous leadership.
    pub(in crate::group) fn leadership_changed(&mut self) {
        self.told.clear();
    }

    /// A replica was pointed at the recorded master, and may take over a full copy of it.
    pub(in crate::group) fn note_repaired(&mut self, addr: &Addr, now: Time) {
        self.repaired = Some((addr.clone(), now));
    }

    /// Forgets state that applied to a previous master or is now in the record.
    pub(in crate::group) fn committed(&mut self, before: &GroupEntry, entry: &GroupEntry) {
        if entry.master != before.master {
            self.strays.clear();
        }
        self.strays
            .retain(|addr| entry.instances.get(addr).is_some_and(|known| !is_to_copy(known.copy)));
    }

    /// The replica that was repaired last, and when.
    pub(in crate::group) fn repaired(&self) -> Option<&(Addr, Time)> {
        self.repaired.as_ref()
    }

    /// When this leader told an instance to load a full copy.
    pub(in crate::group) fn told_at(&self, addr: &Addr) -> Option<Time> {
        self.told.get(addr).copied()
    }

    /// Records a new snapshot for a replica that follows its master since `since`. Returns false if it had one already.
    pub(in crate::group) fn note_renewed(&mut self, addr: Addr, since: Time) -> bool {
        self.renewed.insert(addr, since) != Some(since)
    }
}

impl Group {
    /// Notes that instances follow as they were told to.
    pub(in crate::group) fn note_copies(
        &mut self,
        now: Time,
        entry: &mut GroupEntry,
        followed: &[Addr],
    ) {
        for addr in followed {
            let Some(known) = entry.instances.get_mut(addr) else { continue };
            known.copy = match known.copy {
                Some(FullCopy::Owed | FullCopy::Told) => {
                    self.copies.told.insert(addr.clone(), now);
                    Some(FullCopy::Told)
                }
                Some(FullCopy::Parted) | None => None,
            };
        }
    }

    /// Records an instance that accepts writes as a second master, even if there is no leader to repair it. After a restart
    /// it may be a replica again and continue from its diverged data.
    pub(in crate::group) fn note_stray(&mut self, addr: &Addr) {
        if self.manners().finds_common || *addr == self.record.master {
            return;
        }
        let facts = self.watches.facts(addr);
        let strays =
            facts.is_some_and(|facts| facts.takes_writes() && facts.asked_at >= self.reign.since());
        if strays && !is_to_copy(self.copy_of(addr)) {
            self.copies.strays.insert(addr.clone());
        }
    }

    /// An instance that restarted during its copy has lost the order and may hold a partial copy. An instance that accepted
    /// its own writes has data that its master never had.
    pub(in crate::group) fn learn_copies(&mut self, now: Time, entry: &mut GroupEntry) {
        for (addr, known) in &mut entry.instances {
            let watch = self.watches.serving(addr);
            // An instance that completed its copy would appear to be still detached when it refuses writes.
            let shows = known.copy.is_some() || watch.is_some_and(|watch| !watch.is_master());
            if shows && self.copies.strays.contains(addr) && !is_to_copy(known.copy) {
                known.copy = Some(FullCopy::Owed);
            }
            if known.copy != Some(FullCopy::Told) {
                self.copies.told.remove(addr);
                continue;
            }
            let told = *self.copies.told.entry(addr.clone()).or_insert(now);
            if watch.is_some_and(|watch| watch.doubted_at() > told) {
                known.copy = Some(FullCopy::Owed);
            }
        }
    }

    /// A master that lost its data is replaced: replicas that copied what it wrote after the loss have other data than the
    /// new master.
    pub(in crate::group) fn owe_copies_of_new_data(
        &self,
        entry: &mut GroupEntry,
        candidate: &Addr,
    ) {
        let Some(master) = self.master() else { return };
        let elected = self.watches.facts(candidate);
        let Some(elected) = elected.filter(|_| !self.manners().finds_common) else { return };
        let others = entry.instances.iter_mut().filter(|(addr, _)| *addr != candidate);
        for (addr, known) in others.filter(|(addr, _)| **addr != self.record.master) {
            let read = self.watches.facts(addr);
            // The master keeps accepting writes. A replica with as much data as the elected one has received none of them.
            let is_fed = read.is_some_and(|theirs| {
                let follows = self.record.follows_master(theirs);
                let since = theirs.asked_at > master.process_since();
                follows && since && theirs.link_up() && theirs.offset < elected.offset
            });
            if known.copy.is_none() && is_fed {
                known.copy = Some(FullCopy::Owed);
            }
        }
    }

    /// A master lost its data, or its users emptied it. Its replicas continue from where they were as soon as it has more
    /// than they do, and have other data from then on. So have replicas that took a full copy before the loss. A replica
    /// that still has more than a master that lost its data is not counted.
    pub(in crate::group) fn learn_of_loss(&mut self, entry: &mut GroupEntry) {
        let master = self.watches.get(&entry.master);
        let flushed_at = master.and_then(Watch::flushed_at).filter(|at| *at >= self.reign.since());
        let master = master.filter(|watch| watch.lost_writes() || flushed_at.is_some());
        let Some((master, facts)) = master.and_then(|watch| Some((watch, watch.facts()?))) else {
            self.copies.copied_after_loss.clear();
            return;
        };
        let lost_at = flushed_at.unwrap_or(master.process_since());
        // A leader that began long after the loss finds the copies complete, and no replica could take over if all had to
        // copy again now.
        if lost_at < self.term.since() - self.policy.link_timeout {
            return;
        }
        let goes_on = flushed_at.is_some() || self.reign.restarted() == Some(&Restarted::Kept);
        let others = entry.instances.iter_mut().filter(|(addr, _)| **addr != entry.master);
        for (addr, known) in others {
            let is_behind = match known.copy {
                Some(FullCopy::Owed) => false,
                Some(FullCopy::Told) => self.copies.told.get(addr).is_some_and(|at| *at < lost_at),
                Some(FullCopy::Parted) => true,
                None => {
                    let read = self.watches.current(addr);
                    flushed_at.is_some()
                        || read.filter(|theirs| theirs.asked_at > lost_at).is_some_and(|theirs| {
                            let of = self.record.followed_by(theirs);
                            let follows = of == Some(&self.record.master) && theirs.link_up();
                            follows && theirs.offset <= facts.offset
                        })
                }
            };
            let done = self.copies.copied_after_loss.get(addr) == Some(&lost_at);
            if is_behind && !done && goes_on {
                known.copy = Some(FullCopy::Owed);
            } else if known.copy.is_some() && !is_behind {
                self.copies.copied_after_loss.insert(addr.clone(), lost_at);
            }
        }
    }
}
