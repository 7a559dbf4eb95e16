//! The watches of a group's instances, by address.
//!
//! A sorted list, used like a map: most groups have two or three instances, and there are thousands of groups. A node of a
//! tree has room for eleven watches of half a kilobyte each, however few there are.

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
pub(crate) struct Watches(Vec<Watched>);

#[derive(Clone, Debug)]
struct Watched {
    addr: Addr,
    watch: Watch,
    /// How far a replica was behind when it was read.
    lag: Option<u64>,
    /// Set while a replica is behind its master, where only that shows whether it receives its writes.
    standstill: Option<Standstill>,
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
        Some(&self.find(addr)?.watch)
    }

    pub(crate) fn get_mut(&mut self, addr: &Addr) -> Option<&mut Watch> {
        Some(&mut self.find_mut(addr)?.watch)
    }

    fn find(&self, addr: &Addr) -> Option<&Watched> {
        self.0.iter().find(|one| one.addr == *addr)
    }

    fn find_mut(&mut self, addr: &Addr) -> Option<&mut Watched> {
        self.0.iter_mut().find(|one| one.addr == *addr)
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

    /// See [`Watch::keys_counted_at`].
    pub(crate) fn keys_counted_at(&self, addr: &Addr) -> Option<Time> {
        self.get(addr)?.keys_counted_at()
    }

    /// See [`Watch::last_address`].
    pub(crate) fn last_address(&self, name: &Addr) -> Option<&Addr> {
        self.get(name)?.last_address()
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
        self.0.len()
    }

    /// Inserts a watch, replacing any existing one.
    pub(crate) fn insert(&mut self, addr: Addr, watch: Watch) {
        self.0.retain(|one| one.addr != addr);
        // Lists that grow by doubling are half empty.
        self.0.reserve_exact(1);
        let at = self.0.partition_point(|one| one.addr < addr);
        self.0.insert(at, Watched { addr, watch, lag: None, standstill: None });
    }

    /// Watches exactly the instances of an entry. Returns those that were dropped.
    pub(super) fn follow(&mut self, now: Time, entry: &GroupEntry, policy: &Policy) -> Vec<Addr> {
        for addr in entry.instances.keys() {
            if self.get(addr).is_none() {
                self.insert(addr.clone(), Watch::new(now, addr, policy));
            }
        }
        let dropped = self.0.extract_if(.., |one| !entry.instances.contains_key(&one.addr));
        dropped.map(|one| one.addr).collect()
    }

    /// Records the lag of a replica right after it was read, because the master is read at other times and advances
    /// meanwhile.
    pub(crate) fn note_lag(&mut self, master: &Addr, replica: &Addr) {
        if let Some(of) = self.facts(master).map(|facts| facts.offset).filter(|_| replica != master)
            && let Some(Watched { watch, lag, .. }) = self.find_mut(replica)
        {
            *lag = watch.facts().map(|facts| of.saturating_sub(facts.offset));
        }
    }

    /// How far a replica was behind its master when it reported these facts.
    pub(crate) fn lag(&self, master: &Facts, replica: &Addr, facts: &Facts) -> u64 {
        let noted =
            self.find(replica).and_then(|one| one.lag).filter(|_| facts.asked_at < master.asked_at);
        noted.unwrap_or_else(|| master.offset.saturating_sub(facts.offset))
    }

    /// Whether the offset of a replica lies between those that the master reported before and after it.
    pub(crate) fn keeps_pace(&self, master: &Facts, replica: &Addr, facts: &Facts) -> bool {
        facts.offset <= master.offset && self.lag(master, replica, facts) == 0
    }

    /// Records how far the previous process of the master got. Its replicas show that only until they copy the present one.
    pub(crate) fn note_previous_offset(&mut self, master: &Addr) {
        let previous = self.get(master).and_then(Watch::previous_position);
        let Some(history) = previous.and_then(|it| it.history.as_ref()) else { return };
        let others = self.except(master).filter_map(|(_, watch)| watch.facts());
        let of_history = others.filter(|facts| facts.replication_id.as_ref() == Some(history));
        let most = of_history.map(|facts| facts.offset).max();
        if let (Some(offset), Some(watch)) = (most, self.get_mut(master)) {
            watch.note_previous_offset(offset);
        }
    }

    /// Records which replicas have a link and are behind the master.
    pub(crate) fn note_standstills(&mut self, master: &Addr) {
        let master = self.current_master(master).map(|facts| (facts.offset, facts.asked_at));
        for Watched { watch, standstill, .. } in &mut self.0 {
            *standstill = master.zip(watch.facts()).and_then(|((offset, since), facts)| {
                let noted = standstill.filter(|standstill| standstill.offset == facts.offset);
                let is_behind = facts.link_up() && facts.offset < offset;
                is_behind.then_some(noted.unwrap_or(Standstill { offset: facts.offset, since }))
            });
        }
    }

    /// Whether a replica with a link has received none of its master's new data for a long time.
    pub(crate) fn is_unfed(&self, replica: &Addr) -> bool {
        self.find(replica).is_some_and(|Watched { watch, standstill, .. }| {
            standstill.is_some_and(|it| watch.facts_since(it.since + FED_WITHIN).is_some())
        })
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&Addr, &Watch)> {
        self.0.iter().map(|one| (&one.addr, &one.watch))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Addr, &mut Watch)> {
        self.0.iter_mut().map(|one| (&one.addr, &mut one.watch))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Addr> {
        self.iter().map(|(addr, _)| addr)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Watch> {
        self.iter().map(|(_, watch)| watch)
    }
}
