//! Records in the history when replicas go down and come back, and forgets replicas that are permanently gone.
//!
//! The last reported state of a replica is in the record, so that no leader reports it twice. A flapping replica is reported
//! at most once a minute in each direction.

use std::time::Duration;

use super::elect::ago;
use super::identity::follows_recorded;
use super::{Group, Leading};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::instance::{Link, Role};
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Trouble};
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

/// The shortest pause between two entries of the same kind for one replica.
const EVENT_PAUSE: Duration = Duration::from_secs(60);

impl Group {
    /// Puts into the history that a replica went away, lost its link for long, or is back.
    pub(super) fn note_replicas(&mut self, ctx: &Leading<'_>) {
        let master = self.master();
        let lives = master.is_some_and(|watch| watch.serves() && watch.trouble_since().is_none());
        if !lives || !self.is_idle() {
            return;
        }
        let mut news = None;
        for (addr, watch) in self.watches.except(&self.record.master) {
            let Some(known) = self.record.instances.get(addr) else { continue };
            let Some(now_in) = self.trouble_of(ctx.now, addr, watch) else { continue };
            if now_in == known.trouble {
                continue;
            }
            let again_at = self
                .members
                .reported_at(addr, now_in.is_some())
                .map(|reported| reported + EVENT_PAUSE)
                .filter(|again_at| *again_at > ctx.now);
            match again_at {
                Some(at) => self.alarm.wake_at(at),
                None => {
                    news = news.or_else(|| {
                        let reason = self.describe_trouble(ctx.now, addr, watch, now_in);
                        Some((addr.clone(), now_in, reason))
                    });
                }
            }
        }
        let Some((addr, now_in, reason)) = news else {
            // A replica's first answer may predate its return, and its next answer does not count as a change by itself.
            if self.record.instances.values().any(|known| known.trouble.is_some()) {
                let at = ctx.now + self.policy.check_interval;
                self.alarm.wake_at(at);
            }
            return;
        };
        self.members.note_reported(&addr, now_in.is_some(), ctx.now);
        let mut entry = self.record.draft();
        if let Some(known) = entry.instances.get_mut(&addr) {
            known.trouble = now_in;
        }
        let what = format!("a replica of {}: {reason}", self.name);
        let history = self.replica_event((ctx.now, ctx.me), &mut entry, &addr, reason);
        self.propose(ctx, what, entry, Some(history));
    }

    /// What is wrong with a replica of the recorded master; `None` when the instance is not such a replica, or when that is
    /// not clear.
    fn trouble_of(&self, now: Time, addr: &Addr, watch: &Watch) -> Option<Option<Trouble>> {
        let facts = watch.facts()?;
        if !follows_recorded(&self.record, &self.watches, addr, facts) {
            return None;
        }
        match watch.state() {
            State::Unknown => None,
            State::Down => Some(Some(Trouble::Down)),
            State::Up if !watch.serves() || facts.asked_at < watch.answers_since() => None,
            State::Up => match &facts.role {
                Role::Replica { link: Link::Up { .. }, .. } => Some(None),
                Role::Replica { link: Link::Down { .. }, .. } => {
                    let lost = now.since(watch.standing_since());
                    (lost >= self.policy.max_down_time).then_some(Some(Trouble::Link))
                }
                Role::Replica { link: Link::Syncing, .. } | Role::Master { .. } => None,
            },
        }
    }

    fn describe_trouble(
        &self,
        now: Time,
        addr: &Addr,
        watch: &Watch,
        trouble: Option<Trouble>,
    ) -> String {
        let master = &self.record.master;
        match trouble {
            None => format!("the replica {addr} is back and follows {master}"),
            Some(Trouble::Down) => {
                let since = ago(now, watch.since());
                format!("the replica {addr} went down {since} ago")
            }
            Some(Trouble::Link) => {
                let since = ago(now, watch.standing_since());
                format!("the replica {addr} answers, but has no link to {master} for {since}")
            }
        }
    }

    /// The entry without a replica that is permanently gone, and the history entry for its removal.
    ///
    /// # Errors
    /// A sentence that says why it cannot be forgotten.
    pub fn forgotten_entry(
        &self,
        now: Time,
        me: &NodeId,
        addr: &Addr,
    ) -> Result<(GroupEntry, HistoryEntry), Refusal> {
        let (name, master) = (&self.name, &self.record.master);
        let addr = self.instance_named(addr)?;
        if addr == master {
            let why = format!(
                "{addr} is the recorded master of the group {name}, not a replica; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        if self.record.saga.is_some() {
            let why = format!(
                "another change of the group {name} is in progress; try again when it has finished"
            );
            return Err((RefusalCode::Busy, why));
        }
        let listed =
            self.watches.current(master).is_some_and(|of| self.record.is_listed_by(of, addr));
        let linked = self.watches.current(addr).filter(|facts| facts.link_up());
        let attached = linked.is_some_and(|facts| self.record.follows_master(facts));
        if listed || attached {
            let why = format!(
                "{addr} is attached to the master {master} and would be found again at once: shut it down or point it \
                 elsewhere first; nothing was changed"
            );
            return Err((RefusalCode::Refused, why));
        }
        let mut entry = self.record.draft();
        let fenced = entry.instances.remove(addr).and_then(|known| known.fenced);
        let reason = match fenced {
            None => format!("{addr} was forgotten on request"),
            Some(fenced) => format!(
                "{addr} was forgotten on request; its min-replicas-to-write remains {}, and was {} before redis-failover set it",
                fenced.set.to_write, fenced.former.to_write
            ),
        };
        let history = self.replica_event((now, me), &mut entry, addr, reason);
        Ok((entry, history))
    }

    /// An entry of history about a replica, numbered in `entry`.
    fn replica_event(
        &self,
        (now, me): (Time, &NodeId),
        entry: &mut GroupEntry,
        addr: &Addr,
        reason: String,
    ) -> HistoryEntry {
        entry.history_next += 1;
        HistoryEntry {
            old_master: addr.clone(),
            outcome: Outcome::Done,
            finished_at: Some(now),
            ..self.new_history((now, me), Kind::ReplicaEvent, reason)
        }
    }
}
