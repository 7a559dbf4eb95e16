//! Roles that were changed by hand: undone after a while, adopted when there is no doubt, and never reverted endlessly.
//!
//! A change counts as made by hand if the same process changed its role without being away. A server that was away and now
//! has another role has returned (see `repair.rs`), or is another server that was given the address.

use std::collections::BTreeMap;

use super::elect::{Contest, judge_heir};
use super::identity::same_process;
use super::restart::{EMPTY_SHARE, NOTHING_SHARE};
use super::{Diagnosis, Group, Leading};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::node::NodeId;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Step};
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

/// How many changes by hand are undone in one group within [`DRIFT_WINDOW`]. Further changes are intentional, or another
/// monitor makes them.
pub(super) const DRIFTS_MAX: usize = 3;
const DRIFT_WINDOW: std::time::Duration = std::time::Duration::from_secs(3600);

/// Since when the role of an instance, changed by hand, is not what it should be.
#[derive(Debug, Default)]
pub(super) struct Drifts(BTreeMap<Addr, Time>);

impl Drifts {
    /// Notes a change, if it is new. Returns when it was first seen.
    fn note(&mut self, addr: &Addr, now: Time) -> Time {
        *self.0.entry(addr.clone()).or_insert(now)
    }

    /// Whether an instance has a manual change that is still in effect.
    pub(super) fn stands(&self, addr: &Addr) -> bool {
        self.0.contains_key(addr)
    }

    /// Forgets the changes that are over.
    pub(super) fn retain(&mut self, stands: impl Fn(&Addr) -> bool) {
        self.0.retain(|addr, _| stands(addr));
    }

    /// Forgets all changes, so that later ones count as new.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Group {
    /// Decides how to handle a manual change: leave it for a while, or permanently if it was undone too often.
    /// Returns why it is undone now, or as the error why it is left.
    pub(super) fn judge_drift(
        &mut self,
        now: Time,
        addr: &Addr,
        why: String,
    ) -> Result<String, String> {
        // Record the start of the change, even while nothing is undone.
        self.lead.drifts.note(addr, now);
        if let Some(until) = self.drift_limit(now) {
            self.alarm.wake_at(until);
            return Err(format!(
                "{why}; manual changes were undone {DRIFTS_MAX} times within an hour, and are only reported until {until}: \
                 stop the program or person that makes them, or pause the group"
            ));
        }
        self.tolerate_drift(now, addr, why)
    }

    /// Leaves a possibly intentional change in place for a while.
    fn tolerate_drift(&mut self, now: Time, addr: &Addr, why: String) -> Result<String, String> {
        let since = self.lead.drifts.note(addr, now);
        let at = since + self.policy.drift_wait;
        if now < at {
            self.alarm.wake_at(at);
            return Err(format!("{why}; this is undone at {at}, unless it has changed by then"));
        }
        Ok(format!("{why}; this lasted {} s", now.since(since).as_secs()))
    }

    /// Until when manual changes are no longer undone.
    fn drift_limit(&self, now: Time) -> Option<Time> {
        // These times are by the clock of the leader of that time. A time that is in the future for this clock cannot be
        // dated, and is ignored.
        let mut undone = self.record.drifts_undone.iter().rev().filter(|at| **at <= now);
        let until = *undone.nth(DRIFTS_MAX - 1)? + DRIFT_WINDOW;
        (now < until).then_some(until)
    }

    /// The changes by hand that were undone, with one more, as the record keeps them.
    pub(super) fn drifts_with(&self, now: Time) -> Vec<Time> {
        let undone = self.record.drifts_undone.iter().copied().chain([now]);
        let excess = (self.record.drifts_undone.len() + 1).saturating_sub(DRIFTS_MAX);
        undone.skip(excess).collect()
    }

    /// The recorded master was made a replica by hand. The server that it follows is adopted if it is a master; else the
    /// recorded master is made the master again. The sentence says why neither is done yet; `None`: it is a master.
    pub(super) fn consider_deposed(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let master = self.record.master.clone();
        let watch = self.watches.serving(&master)?;
        let facts = watch.facts_since(self.reign.since())?;
        let Some(of) = facts.follows().cloned() else {
            let refuses = facts.read_only;
            return refuses.then(|| self.consider_refusing(ctx)).flatten();
        };
        if self.is_another_server(facts, &of) {
            return Some(format!(
                "at {master} this node reaches another server than the previous leader did: a replica of {of}, which is the \
                 master. This node does nothing. Register the group with an address that leads to the same server from \
                 every node"
            ));
        }
        // What was read before this leadership may be outdated: another leader may have acted on it.
        let standing_since = watch.standing_since().max(self.term.since());
        let restarted = match self.manners().keeps_role {
            true => facts.run_id != self.record.master_run_id,
            // Without a run id, check whether it was away and came back in this role.
            false => watch.came_back_so(),
        };
        let known = facts.replication_id.as_ref().is_none_or(|id| self.record.lineage.contains(id));
        // A process that was just started has another history, but keeps its data until it has a link.
        let ours = known || restarted && !facts.link_up();
        let what = match restarted {
            true => format!("{master} restarted as a replica of {of}"),
            false => format!("{master} was made a replica of {of} by hand"),
        };
        if !self.hear_everyone(ctx.now, standing_since) {
            return Some(format!("{what}; asking every instance for its role"));
        }
        if let Some(heir) = self.made_by_hand(ctx.now, standing_since) {
            // An old configuration file, not an operator, chose the data of that server.
            let share = if restarted { EMPTY_SHARE } else { NOTHING_SHARE };
            if let Some((other, keys)) = self.holder_of_more(&heir, share) {
                return Some(format!(
                    "{what}, which has much less data than {other} with {keys} {}: choose the master with a failover",
                    self.manners().holds
                ));
            }
            let (entry, history) =
                self.adopt(ctx.now, ctx.me, &heir, Diagnosis::MasterBecameReplica);
            self.propose(
                ctx,
                format!("{heir} is adopted as the master of {}", self.name),
                entry,
                Some(history),
            );
            return Some(what);
        }
        if !ours {
            return Some(format!(
                "{what}, and has already copied its data, so that this cannot be undone. Promote an instance of the group \
                 with a forced failover, or remove the group and register its new master"
            ));
        }
        if let Some(other) = self.rival(ctx.now) {
            return Some(format!(
                "{what}, and the master {other} may lack some of its data: choose the master with a failover, or point \
                 {master} back"
            ));
        }
        if let Some(doubt) = self.restart_in_doubt() {
            return Some(doubt);
        }
        if let Some((other, keys)) = self.holder_of_more(&master, NOTHING_SHARE) {
            return Some(format!(
                "{what}, and has almost no data, while {other} has {keys} {}: choose the master with a failover",
                self.manners().holds
            ));
        }
        let by_old_file = restarted && self.record.called(&of).is_some();
        let due = match restarted {
            // A ring of replicas without a master is never wanted.
            true if by_old_file => Ok(format!("{what}, and there is no master")),
            // Its configuration file has a name that is unknown here. Repeated restarts do not count as a conflict with an
            // operator.
            true => self.tolerate_drift(ctx.now, &master, what),
            false => self.judge_drift(ctx.now, &master, what),
        };
        match due {
            Ok(why) if !by_old_file && !self.hear_everyone(ctx.now, self.undo_due_at(&master)) => {
                Some(format!("{why}; asking every instance for its role"))
            }
            Ok(why) => self.repair_unless_failing(ctx, &master, Kind::Repair, why, !restarted),
            Err(why) => Some(why),
        }
    }

    /// The recorded master refuses writes, and not because of our switchover. This is undone like a manual change.
    fn consider_refusing(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let master = self.record.master.clone();
        let what = format!("{master} was made to refuse all writes");
        match self.judge_drift(ctx.now, &master, what) {
            Ok(why) => self.repair_unless_failing(ctx, &master, Kind::Repair, why, true),
            Err(why) => Some(why),
        }
    }

    /// A master that prevents the recorded master, now a replica, from being promoted again: it has the same data, or the
    /// recorded master follows it. A master that merely returned is made a replica afterwards.
    pub(super) fn rival(&self, now: Time) -> Option<&Addr> {
        let recorded = self.watches.facts(&self.record.master);
        let followed = recorded.and_then(|facts| self.record.followed_by(facts));
        // If servers do not persist roles, a master that returned with no more data than the recorded master merely has its
        // old role.
        let forgot = |watch: &Watch, facts: &Facts| {
            !facts.flavor.manners().keeps_role
                && watch.returned()
                && recorded.is_some_and(|recorded| facts.offset <= recorded.offset)
        };
        let is_rival = |addr: &Addr, watch: &Watch, facts: &Facts| {
            let heir = facts.replication_id.is_none() || self.is_heir(now, facts);
            let followed = followed == Some(addr) && !self.follows_by_old_file();
            facts.takes_writes() && (heir || followed) && !forgot(watch, facts)
        };
        let mut others = self.others();
        let rival = others.find(|(addr, watch)| {
            watch.current().is_some_and(|facts| is_rival(addr, watch, facts))
        });
        rival.map(|(addr, _)| addr)
    }

    /// Whether the recorded master restarted, and follows another server only because its configuration file is older than
    /// its promotion. It has copied nothing yet.
    pub(super) fn follows_by_old_file(&self) -> bool {
        let facts = self.watches.facts(&self.record.master);
        facts.is_some_and(|facts| {
            facts.run_id.is_some()
                && facts.run_id != self.record.master_run_id
                && !facts.link_up()
                && self.record.followed_by(facts).is_some()
        })
    }

    /// The time from which a manual change is old enough to be undone. Earlier readings may show an incomplete change.
    pub(super) fn undo_due_at(&self, addr: &Addr) -> Time {
        let since = self.lead.drifts.0.get(addr);
        since.map_or(Time::ZERO, |since| *since + self.policy.drift_wait)
    }

    /// Probes all instances that were not read since `since`. Returns whether all have answered or timed out.
    pub(super) fn hear_everyone(&mut self, now: Time, since: Time) -> bool {
        let deadline = since + self.policy.corroboration_timeout;
        let mut unheard = false;
        for watch in self.watches.values_mut() {
            let old = watch.facts_since(since).is_none();
            if old && watch.state() != State::Down && now < deadline {
                watch.ask(now, since);
                unheard = true;
            }
        }
        if unheard {
            self.alarm.wake_at(deadline);
        }
        !unheard
    }

    /// The master that was made by hand, when there is no doubt: it is the only one, the recorded master follows it or is
    /// down, and it has the history of the group.
    pub(super) fn made_by_hand(&self, now: Time, since: Time) -> Option<Addr> {
        if !self.record.confirmed {
            return None;
        }
        let read = |watch: &Watch| -> Option<Facts> {
            watch.facts_since(since).filter(|_| watch.serves()).cloned()
        };
        let mut masters: Vec<(&Addr, Facts)> = Vec::new();
        for (addr, watch) in &self.watches {
            let Some(facts) = read(watch).filter(Facts::takes_writes) else { continue };
            if !masters.iter().any(|(_, known)| same_process(known, &facts)) {
                masters.push((addr, facts));
            }
        }
        let [(addr, heir)] = masters.as_slice() else { return None };
        if **addr == self.record.master {
            return None;
        }
        let recorded = self.master()?;
        let recorded_facts = read(recorded);
        // The recorded master cannot lose data that it has already replicated, directly or through another server.
        let taken_over = recorded_facts.as_ref().is_some_and(|facts| {
            facts.link_up()
                && facts.replication_id.is_some()
                && facts.replication_id == heir.replication_id
        });
        let followed = match &recorded_facts {
            Some(facts) => taken_over || self.record.followed_by(facts) == Some(*addr),
            None => recorded.state() == State::Down,
        };
        // If servers do not persist roles, an instance that returned as a master counts as promoted by hand only if it has
        // accepted writes since.
        let forgot = !heir.flavor.manners().keeps_role
            && self.watches.get(addr).is_some_and(Watch::returned)
            && recorded_facts.is_some_and(|facts| heir.offset <= facts.offset);
        let fits = taken_over || !forgot && self.is_heir(now, heir);
        (followed && fits).then(|| (*addr).clone())
    }

    /// Whether a master that was made by hand has the data of the group's masters.
    pub(super) fn is_heir(&self, now: Time, facts: &Facts) -> bool {
        judge_heir(&Contest { emptied: false, ..self.contest_if_dead_now(now) }, facts).is_ok()
    }

    /// The entry in which a master that was made by hand is the recorded one, and the history entry for the adoption.
    pub(super) fn adopt(
        &self,
        now: Time,
        me: &NodeId,
        master: &Addr,
        cause: Diagnosis,
    ) -> (GroupEntry, HistoryEntry) {
        let mut entry = self.record.draft();
        entry.succeed(master);
        entry.epoch += 1;
        entry.history_next += 1;
        if let Some(known) = entry.instances.get_mut(master) {
            known.attached = true;
            known.abandoned = None;
        }
        self.owe_copies_of(master, &mut entry);
        let facts = self.watches.facts(master);
        entry.master_run_id = facts.and_then(|facts| facts.run_id.clone());
        if let Some(id) = facts.and_then(|facts| facts.replication_id.as_ref()) {
            entry.begin_history(id);
        }
        let old = &self.record.master;
        let reason =
            format!("{master} was made the master by hand, and {old} follows it or is down");
        let history = HistoryEntry {
            epoch: entry.epoch,
            new_master: Some(master.clone()),
            cause: cause.name().to_owned(),
            outcome: Outcome::Done,
            finished_at: Some(now),
            steps: vec![Step::first("recorded", master, me)],
            ..self.new_history((now, me), Kind::Adoption, reason)
        };
        (entry, history)
    }
}
