//! Finds instances that need a [full copy](crate::knowledge::copies) because of external events: a server accepted its own
//! writes, lost its order to copy, or its master's data was replaced. Also finds those that need no repair after their copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::addr::Addr;
use crate::knowledge::See;
use crate::knowledge::copies::awaits_full_copy;
use crate::knowledge::reign::Restarted;
use crate::plan::Plan;
use crate::plan::copies::AfterCopy;
use crate::record::{FullCopy, GroupEntry};
use crate::time::Time;
use crate::watch::Watch;

/// An instance that restarted during its copy has lost the order and may hold a partial copy. An instance that accepted its
/// own writes has data that its master never had.
pub(super) fn learn_of_own_data(plan: &mut Plan<'_>, entry: &mut GroupEntry) {
    let see = plan.see;
    for (addr, known) in &mut entry.instances {
        let watch = see.watches.serving(addr);
        // An instance that completed its copy would appear to be still detached when it refuses writes.
        let shows = known.copy.is_some() || watch.is_some_and(|watch| !watch.is_master());
        if shows && see.members.has_diverged(addr) && !awaits_full_copy(known.copy) {
            known.copy = Some(FullCopy::Owed);
        }
        // After the order of another leader, a complete copy looks like a restart with other data.
        if known.copy == Some(FullCopy::Told) && plan.copies.told_at(addr).is_none() {
            match watch.and_then(Watch::facts) {
                Some(facts) if facts.is_syncing() => {}
                Some(_) => known.copy = Some(FullCopy::Owed),
                None => continue,
            }
        }
        plan.copies.follow(see.now, addr, known.copy);
        if plan
            .copies
            .told_at(addr)
            .zip(watch)
            .is_some_and(|(told, watch)| watch.doubted_at() > told)
        {
            known.copy = Some(FullCopy::Owed);
        }
    }
}

/// A [busy](AfterCopy::Busy) replica keeps its order to copy, and is a normal replica otherwise.
pub(super) fn learn_of_busy_replicas(plan: &mut Plan<'_>, entry: &mut GroupEntry) {
    for (addr, known) in &mut entry.instances {
        if known.copy == Some(FullCopy::Told) && plan.copied(addr) == Some(AfterCopy::Busy) {
            known.copy = None;
            let sentence = format!(
                "{addr} has its full copy; until the next change of master it copies everything again if \
                 its link is lost, because the command that ends this can freeze a server that is receiving writes"
            );
            plan.warn(addr, sentence);
        }
    }
}

/// The instances that copy, or copied, the master's data from after its loss, and when that loss was.
#[derive(Debug, Default)]
pub(super) struct CopiedAfterLoss(BTreeMap<Addr, Time>);

impl CopiedAfterLoss {
    /// A master lost its data, or its users emptied it. Its replicas continue from where they were as soon as it has more
    /// than they do, and have other data from then on. So have replicas that took a full copy before the loss. A replica
    /// that still has more than a master that lost its data is not counted.
    pub(super) fn learn(&mut self, plan: &Plan<'_>, entry: &mut GroupEntry) {
        let see = plan.see;
        let master = see.watches.get(&entry.master);
        let flushed_at = master.and_then(Watch::flushed_at).filter(|at| *at >= see.reign.since());
        let master = master.filter(|watch| watch.lost_writes() || flushed_at.is_some());
        let Some((master, facts)) = master.zip(master.and_then(Watch::facts)) else {
            return self.0.clear();
        };
        let lost_at = flushed_at.unwrap_or(master.process_since());
        // A leader that began long after the loss finds the copies complete, and no replica could take over if all had to
        // copy again now.
        if lost_at < see.term.since() - see.policy.link_timeout {
            return;
        }
        let goes_on = flushed_at.is_some() || see.reign.restarted() == Some(&Restarted::Kept);
        for (addr, known) in entry.instances.iter_mut().filter(|(addr, _)| **addr != entry.master) {
            let is_behind = match known.copy {
                Some(FullCopy::Owed) => false,
                Some(FullCopy::Told) => plan.copies.told_at(addr).is_some_and(|at| at < lost_at),
                Some(FullCopy::Parted) => true,
                None if flushed_at.is_some() => !has_copied_for_earlier_leader(see, addr, lost_at),
                None => see.watches.current(addr).is_some_and(|theirs| {
                    let follows = see.record.follows_master(theirs) && theirs.link_up();
                    follows && theirs.asked_at > lost_at && theirs.offset <= facts.offset
                }),
            };
            if is_behind && goes_on && self.0.get(addr) != Some(&lost_at) {
                known.copy = Some(FullCopy::Owed);
            } else if known.copy.is_some() && !is_behind {
                self.0.insert(addr.clone(), lost_at);
            }
        }
    }
}

/// Whether an earlier leader gave an instance its copy after a flush. That leader may have seen the flush one probe earlier than
/// this node, and would have repeated a copy from before it.
fn has_copied_for_earlier_leader(see: &See<'_>, addr: &Addr, flushed_at: Time) -> bool {
    let Some(copy) = see.members.last_copy(addr) else { return false };
    // A node that catches up learns of all steps at once, and cannot tell when they were taken.
    let is_dated = copy.end.since(copy.start) >= see.policy.copied_after / 2;
    flushed_at < see.term.since()
        && is_dated
        && copy.start >= flushed_at - see.policy.check_interval
}

/// The mark of the process that took the last full copy of each instance.
#[derive(Debug, Default)]
pub(super) struct CopyReceivers(BTreeMap<Addr, Arc<str>>);

impl CopyReceivers {
    /// An outdated name can lead the order for a copy to another server. When the name reaches its own server, and the other one
    /// answers as another instance, the copy is still owed.
    pub(super) fn learn(&mut self, see: &See<'_>, entry: &mut GroupEntry) {
        self.0.retain(|addr, _| {
            let is_replica = *addr != entry.master && entry.instances.contains_key(addr);
            is_replica && see.copy_state(addr) != Some(FullCopy::Owed)
        });
        for (addr, watch) in see.others() {
            let Some(mark) = watch.mark() else { continue };
            match self.0.get(addr) {
                None if see.copy_state(addr) == Some(FullCopy::Told) => {
                    self.0.insert(addr.clone(), Arc::clone(mark));
                }
                Some(receiver) if receiver != mark && answers(see, receiver) => {
                    entry.edit(addr, |known| known.copy = Some(FullCopy::Owed));
                }
                Some(_) | None => {}
            }
        }
    }
}

fn answers(see: &See<'_>, mark: &Arc<str>) -> bool {
    see.watches.values().any(|watch| watch.serves() && watch.mark() == Some(mark))
}
