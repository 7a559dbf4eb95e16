//! What an instance accepts while it is a master beside the recorded one: for how long, and how many bytes. That is lost
//! when the instance follows, so the history reports it.

use std::sync::Arc;

use crate::flavor::Manners;
use crate::instance::{Facts, ReplicationId};
use crate::time::{Time, millis};
use crate::watch::Watch;

/// The period, so far, during which an instance is a second master.
#[derive(Clone, Debug)]
pub(crate) struct SecondMaster {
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
    onset: Onset,
    /// Since when it refuses writes, and is a master still.
    until: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Onset {
    /// It restarted. Without a replica it counts nothing.
    Started,
    /// The same process was silent for this node, and perhaps not for others.
    Silent,
    /// It became a master while this node was watching.
    Standing,
    /// It may have accepted writes before: it was a master at this node's first probe, or was replaced because it had lost its
    /// data.
    Found,
}

impl SecondMaster {
    /// Begins, continues or ends the period after a reading of an instance other than the recorded master. An open change
    /// keeps the period until its history has reported it.
    pub(super) fn update(
        period: &mut Option<Box<Self>>,
        watch: &Watch,
        master_since: Time,
        is_changing: bool,
    ) {
        let Some(facts) = watch.current() else { return };
        if facts.takes_writes() {
            if period.as_ref().is_none_or(|second| second.run_id != facts.run_id) {
                *period = Some(Box::new(Self::open(watch, facts, master_since)));
            }
        } else if let Some(second) = period.as_mut().filter(|_| facts.is_master()) {
            second.until.get_or_insert(facts.asked_at);
        } else if !is_changing {
            *period = None;
        }
    }

    fn open(watch: &Watch, facts: &Facts, master_since: Time) -> Self {
        let comeback = watch.comeback().filter(|_| watch.returned());
        let (onset, seen_at, earliest, offset) = match comeback {
            Some(comeback) if comeback.seen_at >= master_since => {
                let onset = match (comeback.offset, comeback.earliest) {
                    (Some(_), _) => Onset::Silent,
                    (None, Some(_)) => Onset::Started,
                    (None, None) => Onset::Found,
                };
                (onset, comeback.seen_at, comeback.earliest, comeback.offset)
            }
            Some(_) | None => {
                let onset = if watch.lost_writes() { Onset::Found } else { Onset::Standing };
                (onset, watch.standing_since().max(master_since), None, None)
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
            onset,
            until: None,
        }
    }

    /// When it was first seen to serve beside the recorded master.
    pub(crate) fn seen_at(&self) -> Time {
        self.seen_at
    }

    /// What is known of its beginning.
    pub(crate) fn beginning(&self) -> String {
        let before = |at: Time| millis(self.seen_at.since(at));
        match (self.onset, self.earliest) {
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

    /// How many bytes it accepted up to its last offset as a master, or why that is unknown.
    fn bytes(&self, last_offset: Option<u64>) -> Result<u64, &'static str> {
        if !self.counts {
            return Err("a master without a replica does not count its writes");
        }
        let taken = last_offset.and_then(|offset| offset.checked_sub(self.offset));
        let taken = taken.ok_or("its last offset as a master could not be read")?;
        let may_have_missed_some = match self.onset {
            Onset::Found => true,
            // Writes from before the first probe are already included in the starting offset.
            Onset::Started => taken == 0,
            Onset::Standing => taken == 0 && !self.manners.counts_alone,
            Onset::Silent => false,
        };
        if may_have_missed_some {
            return Err("it may have accepted some before this node saw it as a master");
        }
        Ok(taken)
    }

    /// How the period went, and how many bytes were written. `after` is what the instance reported with its demotion, before
    /// it replicated anything; a later offset belongs to another server. `master` is what the recorded master reports.
    pub(crate) fn end(
        &self,
        now: Time,
        after: Option<&Facts>,
        master: Option<&Facts>,
    ) -> (String, Option<u64>) {
        let same =
            |facts: &&Facts| facts.run_id == self.run_id && facts.replication_id == self.history;
        let left_at = |facts: &Facts| match self.manners.finds_common {
            true => Some(facts.offset),
            // By now it has dropped everything.
            false => facts.second_offset,
        };
        // Writes between the last probe and the silence may have reached the recorded master, and are not lost.
        let successor = master
            .filter(|facts| self.history.is_some() && facts.second_replication_id == self.history);
        let shared = successor.and_then(|facts| facts.second_offset).unwrap_or(0);
        let last_offset = after.filter(same).and_then(left_at);
        let unshared = last_offset.unwrap_or(0).saturating_sub(shared);
        let taken = match after.filter(same).zip(master).and_then(written_since_branch) {
            Some(taken) if self.counts => Ok(taken),
            Some(_) | None => self.bytes(last_offset),
        };
        let bytes = taken.map(|taken| self.manners.possibly_written(taken.min(unshared)));
        let ping_period_secs = after.and_then(|facts| facts.ping_period_secs);
        (self.describe(now, bytes, ping_period_secs), bytes.ok())
    }

    /// Whether its pings in this period are enough to explain these bytes. If it does not say how often it pings, that may be
    /// every second.
    fn may_be_pings(&self, now: Time, bytes: u64, ping_period_secs: Option<u32>) -> bool {
        let span = now.since(self.earliest.unwrap_or(self.seen_at));
        let most = span.as_secs() / u64::from(ping_period_secs.unwrap_or(1).max(1)) + 1;
        self.manners.pings_in(bytes).is_some_and(|pings| pings <= most)
    }

    /// For how long it took writes, and how many, in one sentence.
    fn describe(
        &self,
        now: Time,
        bytes: Result<u64, &str>,
        ping_period_secs: Option<u32>,
    ) -> String {
        let until = self.until.unwrap_or(now);
        let ms = |since: Time| millis(until.since(since));
        let seen = ms(self.seen_at);
        let span = match (self.onset, self.earliest) {
            (Onset::Started, Some(at)) => {
                format!("it accepted writes for at least {seen:.1} ms and at most {:.1} ms", ms(at))
            }
            (Onset::Silent, Some(at)) => format!(
                "it accepted writes for {seen:.1} ms, and perhaps in the {:.0} ms in which it did not answer this node",
                ms(at)
            ),
            (Onset::Started | Onset::Silent | Onset::Standing | Onset::Found, _) => {
                format!("it accepted writes for at least {seen:.1} ms")
            }
        };
        match bytes {
            Ok(0) => format!("{span}; nothing was written to it in that time"),
            Ok(bytes) if self.may_be_pings(now, bytes, ping_period_secs) => format!(
                "{span}; its offset grew by {bytes} bytes, which may be only its own pings to its replicas"
            ),
            Ok(1) => {
                format!("{span}; {} was written to it, and is lost", self.manners.distance(1))
            }
            Ok(bytes) => {
                format!("{span}; {} were written to it, and are lost", self.manners.distance(bytes))
            }
            Err(why) => {
                format!("{span}; the number of writes that are lost is unknown, because {why}")
            }
        }
    }
}

/// How far a former replica has written since it left the history of the recorded master, also before this node noticed that.
fn written_since_branch((second, master): (&Facts, &Facts)) -> Option<u64> {
    let left = second.second_replication_id.as_ref()?;
    let left_at = second.second_offset.filter(|_| master.replication_id.as_ref() == Some(left))?;
    second.offset.checked_sub(left_at)
}
