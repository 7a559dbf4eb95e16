//! The watches of a group's instances, by address.
//!
//! A sorted list, used like a map: most groups have two or three instances, and there are thousands of groups. A node of a
//! tree has room for eleven watches of half a kilobyte each, however few there are.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::policy::Policy;
use crate::record::GroupEntry;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

/// A replica whose offset does not advance for this long, while its master is ahead, receives no data from that master.
const FED_WITHIN: Duration = Duration::from_secs(10);

/// What this node sees of each instance, in the order of the addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watches {
    watches: Vec<(Addr, Watch)>,
    /// How far replicas were behind when they were read.
    lags: BTreeMap<Addr, u64>,
    /// How far replicas were behind their master, where only that shows whether they receive its writes.
    standstills: BTreeMap<Addr, Standstill>,
}

#[derive(Clone, Copy, Debug)]
struct Standstill {
    /// The offset of the replica.
    offset: u64,
    /// The time of the probe that showed the master to be ahead.
    since: Time,
}

impl Watches {
    pub(crate) fn get(&self, addr: &Addr) -> Option<&Watch> {
        self.iter().find(|(known, _)| *known == addr).map(|(_, watch)| watch)
    }

    pub(crate) fn get_mut(&mut self, addr: &Addr) -> Option<&mut Watch> {
        self.iter_mut().find(|(known, _)| *known == addr).map(|(_, watch)| watch)
    }

    /// What an instance reported last.
    pub(crate) fn facts(&self, addr: &Addr) -> Option<&Facts> {
        self.get(addr)?.facts()
    }

    /// The watch of an instance, if it currently replies and is healthy.
    pub(crate) fn serving(&self, addr: &Addr) -> Option<&Watch> {
        self.get(addr).filter(|watch| watch.serves())
    }

    /// See [`Watch::current`].
    pub(crate) fn current(&self, addr: &Addr) -> Option<&Facts> {
        self.get(addr)?.current()
    }

    /// The facts of an instance that answers as a master now.
    pub(crate) fn current_master(&self, addr: &Addr) -> Option<&Facts> {
        self.current(addr).filter(|facts| facts.is_master())
    }

    /// See [`Watch::keys_now`].
    pub(crate) fn keys_now(&self, addr: &Addr) -> Option<u64> {
        self.get(addr)?.keys_now()
    }

    pub(crate) fn is_down(&self, addr: &Addr) -> bool {
        self.get(addr).is_some_and(|watch| watch.state() == State::Down)
    }

    /// All instances but one.
    pub(crate) fn except<'a>(
        &'a self,
        one: &Addr,
    ) -> impl DoubleEndedIterator<Item = (&'a Addr, &'a Watch)> {
        self.iter().filter(move |(addr, _)| *addr != one)
    }

    /// See [`Watch::ask`].
    pub(crate) fn ask(&mut self, addr: &Addr, at: Time, since: Time) {
        if let Some(watch) = self.get_mut(addr) {
            watch.ask(at, since);
        }
    }

    /// See [`Watch::ask_keys`].
    pub(crate) fn ask_keys(&mut self, addr: &Addr, now: Time, since: Time) {
        if let Some(watch) = self.get_mut(addr) {
            watch.ask_keys(now, since);
        }
    }

    /// Learns from the result of a command what it shows of the server.
    pub(crate) fn note_result(&mut self, now: Time, addr: &Addr, result: &CommandResult) {
        let Some(watch) = self.get_mut(addr) else { return };
        let has_run_id = watch.facts().map(|facts| facts.run_id.is_some());
        match result {
            CommandResult::Done { facts, .. } => {
                watch.read(now, Facts::clone(facts));
                watch.recheck_trouble(now);
            }
            // Its connection is gone, and a server without a run id may have restarted since.
            CommandResult::Unknown(_) if has_run_id == Some(false) => watch.ended(now),
            // It may be another process than the one that was read last.
            CommandResult::Refused(_) if has_run_id == Some(true) => watch.ask(now, now),
            CommandResult::Unknown(_) | CommandResult::Refused(_) | CommandResult::NotSent(_) => {}
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.watches.len()
    }

    /// Inserts a watch, replacing any existing one.
    pub(crate) fn insert(&mut self, addr: Addr, watch: Watch) {
        self.watches.retain(|(known, _)| *known != addr);
        // Lists that grow by doubling are half empty.
        self.watches.reserve_exact(1);
        let at = self.watches.partition_point(|(known, _)| *known < addr);
        self.watches.insert(at, (addr, watch));
    }

    /// Watches exactly the instances of an entry. Returns those that were dropped.
    pub(super) fn follow(&mut self, now: Time, entry: &GroupEntry, policy: &Policy) -> Vec<Addr> {
        for addr in entry.instances.keys() {
            if self.get(addr).is_none() {
                self.insert(addr.clone(), Watch::new(now, addr, policy));
            }
        }
        let is_kept = |addr: &Addr| entry.instances.contains_key(addr);
        self.lags.retain(|addr, _| is_kept(addr));
        self.standstills.retain(|addr, _| is_kept(addr));
        self.watches.extract_if(.., |(addr, _)| !is_kept(addr)).map(|(addr, _)| addr).collect()
    }

    /// Records the lag of a replica right after it was read, because the master is read at other times and advances
    /// meanwhile.
    pub(crate) fn note_lag(&mut self, master: &Addr, replica: &Addr) {
        let read = |addr| self.facts(addr);
        if let (Some(of), Some(facts)) = (read(master), read(replica))
            && replica != master
        {
            let lag = of.offset.saturating_sub(facts.offset);
            self.lags.insert(replica.clone(), lag);
        }
    }

    /// How far a replica was behind its master when it reported these facts.
    pub(crate) fn lag(&self, master: &Facts, replica: &Addr, facts: &Facts) -> u64 {
        let noted = self.lags.get(replica).filter(|_| facts.asked_at < master.asked_at);
        noted.copied().unwrap_or_else(|| master.offset.saturating_sub(facts.offset))
    }

    /// Whether the offset of a replica lies between those that the master reported before and after it.
    pub(crate) fn keeps_pace(&self, master: &Facts, replica: &Addr, facts: &Facts) -> bool {
        facts.offset <= master.offset && self.lag(master, replica, facts) == 0
    }

    /// Records which replicas have a link and are behind the master.
    pub(crate) fn note_standstills(&mut self, master: &Addr) {
        let Some(of) = self.current_master(master) else { return self.standstills.clear() };
        let standstills = self.iter().filter_map(|(addr, watch)| {
            let facts =
                watch.facts().filter(|facts| facts.link_up() && facts.offset < of.offset)?;
            let noted =
                self.standstills.get(addr).filter(|standstill| standstill.offset == facts.offset);
            let standstill = Standstill { offset: facts.offset, since: of.asked_at };
            Some((addr.clone(), noted.copied().unwrap_or(standstill)))
        });
        self.standstills = standstills.collect();
    }

    /// Whether a replica with a link has received none of its master's new data for a long time.
    pub(crate) fn is_unfed(&self, replica: &Addr) -> bool {
        let asked_at = self.get(replica).and_then(Watch::facts).map(|facts| facts.asked_at);
        self.standstills
            .get(replica)
            .is_some_and(|standstill| asked_at >= Some(standstill.since + FED_WITHIN))
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&Addr, &Watch)> {
        self.watches.iter().map(|(addr, watch)| (addr, watch))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Addr, &mut Watch)> {
        self.watches.iter_mut().map(|(addr, watch)| (&*addr, watch))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Addr> {
        self.iter().map(|(addr, _)| addr)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Watch> {
        self.iter().map(|(_, watch)| watch)
    }
}
