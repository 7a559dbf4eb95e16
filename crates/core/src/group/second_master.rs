//! What an instance accepts while it is a master beside the recorded one: for how long, and how many bytes. That is lost
//! when the instance follows, so the history reports it.

use std::sync::Arc;

use super::Group;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::flavor::Manners;
use crate::instance::{Facts, ReplicationId};
use crate::time::{Time, millis};
use crate::watch::Watch;

/// The period, so far, during which an instance is a second master.
#[derive(Clone, Debug)]
pub(super) struct SecondMaster {
    run_id: Option<Arc<str>>,
    /// The history that it writes. If it reports another history, it has begun to replicate from its new master.
    history: Option<ReplicationId>,
    seen_at: Time,
    /// The latest moment before that at which it certainly served no client, or was last heard.
    earliest: Option<Time>,
    /// The offset from which its writes are counted.
    offset: u64,
    manners: Manners,
    /// Whether it counts the bytes that it accepts. A master that never had a replica counts its writes, or nothing.
    counts: bool,
    begin: Onset,
    /// Since when it refuses writes, and is a master still.
    until: Option<Time>,
    /// The recorded master was down meanwhile, so that clients may have kept using this one.
    alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Onset {
    /// It restarted. Without a replica it counts nothing.
    Started,
    /// The same process was silent for this node, and perhaps not for others.
    Silent,
    /// It became a master while this node was watching.
    Standing,
    /// It was already a master at this node's first probe, and may have accepted writes before.
    Found,
}

impl SecondMaster {
    fn open(watch: &Watch, facts: &Facts, master_since: Time) -> Self {
        let comeback = watch.comeback().filter(|_| watch.returned());
        let (begin, seen_at, earliest, offset) = match comeback {
            Some(comeback) if comeback.seen_at >= master_since => {
                let begin = match (comeback.offset, comeback.earliest) {
                    (Some(_), _) => Onset::Silent,
                    (None, Some(_)) => Onset::Started,
                    (None, None) => Onset::Found,
                };
                (begin, comeback.seen_at, comeback.earliest, comeback.offset)
            }
            Some(_) | None => {
                (Onset::Standing, watch.standing_since().max(master_since), None, None)
            }
        };
        Self {
            run_id: facts.run_id.clone(),
            history: facts.replication_id.clone(),
            seen_at,
            earliest,
            offset: offset.unwrap_or(facts.offset).min(facts.offset),
            manners: facts.flavor.manners(),
            counts: facts.flavor.manners().counts_alone || facts.backlog_from.is_some(),
            begin,
            until: None,
            alone: false,
        }
    }

    /// When it was first seen to serve beside the recorded master.
    pub(super) fn seen_at(&self) -> Time {
        self.seen_at
    }

    /// What is known of its beginning.
    pub(super) fn beginning(&self) -> String {
        let before = |at: Time| millis(self.seen_at.since(at));
        match (self.begin, self.earliest) {
            (Onset::Started, Some(at)) => {
                format!("it was restarted, and was not serving {:.1} ms before", before(at))
            }
            (Onset::Silent, Some(at)) => format!(
                "the same process was silent here for {:.0} ms, and may have served others meanwhile",
                before(at)
            ),
            (Onset::Started | Onset::Silent | Onset::Standing | Onset::Found, _) => {
                "it may have served before".to_owned()
            }
        }
    }

    /// How many bytes it accepted up to this offset; `None` if it may have accepted writes that it did not count.
    fn bytes(&self, offset: u64) -> Option<u64> {
        let taken = offset.checked_sub(self.offset).filter(|_| self.counts)?;
        match self.begin {
            Onset::Found => None,
            // Writes from before the first probe are already included in the starting offset.
            Onset::Started if taken == 0 => None,
            Onset::Standing if taken == 0 && !self.manners.counts_alone => None,
            Onset::Started | Onset::Standing | Onset::Silent => Some(taken),
        }
    }

    /// For how long it took writes, and how many, in one sentence.
    fn end(&self, now: Time, bytes: Option<u64>) -> String {
        let until = self.until.unwrap_or(now);
        let ms = |since: Time| millis(until.since(since));
        let seen = ms(self.seen_at);
        let span = match (self.begin, self.earliest) {
            (Onset::Started, Some(at)) => {
                format!("it accepted writes for {seen:.1} ms, and for {:.1} ms at most", ms(at))
            }
            (Onset::Silent, Some(at)) => format!(
                "it accepted writes for {seen:.1} ms, and perhaps in the {:.0} ms in which this node did not hear it",
                ms(at)
            ),
            (Onset::Started | Onset::Silent | Onset::Standing | Onset::Found, _) => {
                format!("it accepted writes for at least {seen:.1} ms")
            }
        };
        match bytes {
            Some(0) => format!("{span}; nothing was written to it"),
            Some(bytes) => {
                format!("{span}; {bytes} {} were written to it, and are lost", self.manners.unit)
            }
            None if self.counts => {
                format!("{span}; the number of writes that are lost is unknown")
            }
            None => format!(
                "{span}; the number of writes that are lost is unknown, because a master without a replica does not count them"
            ),
        }
    }
}

impl Group {
    /// Records each second master as soon as it is seen.
    pub(super) fn note_second_masters(&mut self) {
        for (addr, watch) in &self.watches {
            let Some(facts) = watch.current() else { continue };
            if *addr == self.record.master {
                self.members.end_second_master(addr);
            } else if facts.takes_writes() {
                let known = self.members.second_master(addr);
                if known.is_none_or(|second| second.run_id != facts.run_id) {
                    let second = SecondMaster::open(watch, facts, self.reign.since());
                    self.members.note_second_master(addr, second);
                }
            } else if facts.is_master() {
                if let Some(second) = self.members.second_master_mut(addr) {
                    second.until.get_or_insert(facts.asked_at);
                }
            } else if self.record.saga.is_none() {
                self.members.end_second_master(addr);
            }
        }
        if self.watches.is_down(&self.record.master) {
            self.members.second_masters_mut().for_each(|second| second.alone = true);
        }
    }

    /// Whether an instance that followed the recorded master was made a master by hand, and was one while that one was down.
    pub(super) fn stood_in(&self, addr: &Addr) -> bool {
        let program_did =
            self.record.instances.get(addr).is_none_or(|known| known.abandoned.is_some());
        let alone = self.members.second_master(addr).is_some_and(|second| second.alone);
        alone && !program_did && self.members.settled(addr).is_some()
    }

    /// Ends the time in which an instance was a second master: how it went, and how many bytes were written to it. `after`
    /// is what it reported with its demotion, before it replicated anything; a later offset belongs to another server.
    pub(super) fn end_second_master(
        &mut self,
        now: Time,
        addr: &Addr,
        after: Option<&Facts>,
    ) -> Option<(String, Option<u64>)> {
        let second = self.members.end_second_master(addr)?;
        let same = |facts: &&Facts| {
            facts.run_id == second.run_id && facts.replication_id == second.history
        };
        let left_at = |facts: &Facts| match second.manners.finds_common {
            true => Some(facts.offset),
            // By now it has dropped everything.
            false => facts.second_offset,
        };
        let bytes = after.filter(same).and_then(left_at).and_then(|at| second.bytes(at));
        Some((second.end(now, bytes), bytes))
    }
}

/// Whether the command that made an instance follow disconnected its clients, so that they look up the master again.
pub(super) fn clients_cut(result: &CommandResult) -> bool {
    match result {
        CommandResult::Done { facts, warnings } => {
            facts.flavor.manners().cuts_clients
                && !warnings.iter().any(|warning| warning.starts_with("CLIENT KILL"))
        }
        CommandResult::Refused(_) | CommandResult::NotSent(_) | CommandResult::Unknown(_) => false,
    }
}
