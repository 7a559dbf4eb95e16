//! Local state for each server of a group, in addition to current observations (`Watches`) and committed state (`Known`).

use std::collections::BTreeMap;

use super::failover::Relink;
use super::repair::Failing;
use super::second_master::SecondMaster;
use super::settled::Settled;
use crate::addr::Addr;
use crate::time::Time;

/// One server.
#[derive(Debug, Default)]
struct Member {
    /// Set if this process was seen to follow the recorded master.
    settled: Option<Settled>,
    /// The writes that it accepts as a second master. Rarely set.
    second_master: Option<Box<SecondMaster>>,
    /// The key count of the last process at this address that belonged to the group and has ended.
    keys_left: u64,
    /// Its last repair failed.
    failing: Option<Failing>,
    /// It was told to reconnect to its master.
    relink: Option<Relink>,
    /// When the history last said that it is in trouble.
    trouble_reported: Option<Time>,
    /// When the history last said that it is back.
    return_reported: Option<Time>,
}

/// The servers that have any local state.
#[derive(Debug, Default)]
pub(super) struct Members(BTreeMap<Addr, Member>);

impl Members {
    fn note(&mut self, addr: &Addr) -> &mut Member {
        self.0.entry(addr.clone()).or_default()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Addr) -> bool) {
        self.0.retain(|addr, _| keeps(addr));
    }

    /// How an instance was seen to follow the recorded master.
    pub(super) fn settled(&self, addr: &Addr) -> Option<&Settled> {
        self.0.get(addr)?.settled.as_ref()
    }

    /// Records that an instance follows the recorded master; `None`: its process has changed.
    pub(super) fn note_settled(&mut self, addr: &Addr, settled: Option<Settled>) {
        self.note(addr).settled = settled;
    }

    /// Another instance is the recorded master: none was seen to follow it yet.
    pub(super) fn forget_settled(&mut self) {
        self.0.values_mut().for_each(|member| member.settled = None);
    }

    /// The writes that an instance accepts as a second master.
    pub(super) fn second_master(&self, addr: &Addr) -> Option<&SecondMaster> {
        self.0.get(addr)?.second_master.as_deref()
    }

    pub(super) fn second_master_mut(&mut self, addr: &Addr) -> Option<&mut SecondMaster> {
        self.0.get_mut(addr)?.second_master.as_deref_mut()
    }

    pub(super) fn second_masters_mut(&mut self) -> impl Iterator<Item = &mut SecondMaster> {
        self.0.values_mut().filter_map(|member| member.second_master.as_deref_mut())
    }

    /// Records that an instance is a second master.
    pub(super) fn note_second_master(&mut self, addr: &Addr, second: SecondMaster) {
        self.note(addr).second_master = Some(Box::new(second));
    }

    /// Records that an instance is no longer a second master.
    pub(super) fn end_second_master(&mut self, addr: &Addr) -> Option<Box<SecondMaster>> {
        self.0.get_mut(addr)?.second_master.take()
    }

    /// How many keys the group is known to have left at an address.
    pub(super) fn keys_left(&self, addr: &Addr) -> u64 {
        self.0.get(addr).map_or(0, |member| member.keys_left)
    }

    pub(super) fn note_keys_left(&mut self, addr: &Addr, keys: u64) {
        self.note(addr).keys_left = keys;
    }

    /// The recent failed repairs of an instance.
    pub(super) fn failing(&self, addr: &Addr) -> Option<&Failing> {
        self.0.get(addr)?.failing.as_ref()
    }

    /// Records that the last repair of an instance failed.
    pub(super) fn note_failing(&mut self, addr: &Addr, failing: Failing) {
        self.note(addr).failing = Some(failing);
    }

    /// Forgets the failed repairs of an instance, because their cause is gone.
    pub(super) fn forget_failure(&mut self, addr: &Addr) {
        if let Some(member) = self.0.get_mut(addr) {
            member.failing = None;
        }
    }

    /// The last order for an instance to reconnect to its master.
    pub(super) fn relink(&self, addr: &Addr) -> Option<Relink> {
        self.0.get(addr)?.relink
    }

    pub(super) fn note_relink(&mut self, addr: &Addr, relink: Relink) {
        self.note(addr).relink = Some(relink);
    }

    /// When the history last said that an instance is in trouble, or that it is back.
    pub(super) fn reported_at(&self, addr: &Addr, in_trouble: bool) -> Option<Time> {
        let member = self.0.get(addr)?;
        if in_trouble { member.trouble_reported } else { member.return_reported }
    }

    /// The history is about to say that an instance is in trouble, or that it is back.
    pub(super) fn note_reported(&mut self, addr: &Addr, in_trouble: bool, now: Time) {
        let member = self.note(addr);
        let reported =
            if in_trouble { &mut member.trouble_reported } else { &mut member.return_reported };
        *reported = Some(now);
    }
}
