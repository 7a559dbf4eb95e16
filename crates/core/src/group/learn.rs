//! Learns about a group from its servers: its replicas, its history of writes, other names of an instance.

use std::collections::BTreeSet;

use super::identity::{is_left_out, twins};
use super::lineage::{is_foreign_history, newest_since};
use super::{Context, Group, Leading};
use crate::addr::Addr;
use crate::instance::{Facts, Role};
use crate::limits::{INSTANCES_PER_GROUP_MAX, LINEAGE_MAX};
use crate::record::{FullCopy, GroupEntry, Known};
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

impl Group {
    /// The server that a registered address leads to, when it is a replica.
    pub(crate) fn leads_to(&self) -> Option<&Addr> {
        self.watches.current(&self.record.master)?.follows()
    }

    /// Ignores earlier answers from an unconfirmed address until it has answered again.
    pub(crate) fn distrust(&mut self, now: Time) {
        if !self.record.confirmed {
            self.term.distrust(now);
        }
    }

    /// Finds out what a registered address is: a master, or a replica that leads to one.
    pub(super) fn register(&mut self, ctx: &Leading<'_>) {
        let master = &self.record.master;
        let Some(watch) = self.watches.get(master) else { return };
        if watch.state() == State::Down {
            self.register_dead(ctx);
            return;
        }
        let Some(facts) = watch.current() else { return };
        if facts.asked_at < self.term.since() {
            // The server may belong to another group under another name. Its answer reveals that, and only a leader can
            // merge two groups.
            let master = master.clone();
            self.watches.ask(&master, ctx.now, self.term.since());
            return;
        }
        if ctx.merging.contains(&self.name) {
            return;
        }
        let mut entry = self.record.draft();
        let what = match facts.follows() {
            None => {
                entry.confirmed = true;
                entry.flavor = Some(facts.flavor);
                entry.attach(master);
                format!("{master} is a master")
            }
            Some(of) if ctx.owners.of(of).is_some_and(|owner| *owner != self.name) => return,
            Some(of) => match self.record.called(of) {
                None => {
                    entry.master = of.clone();
                    entry.instances.insert(of.clone(), Known::default());
                    format!("{master} leads to {of}")
                }
                // A ring of replicas must not be followed for ever: a known one has to be a master.
                Some(of) => {
                    if !self.watches.current(of).is_some_and(Facts::is_master) {
                        return;
                    }
                    entry.master = of.clone();
                    format!("{master} leads to {of}")
                }
            },
        };
        self.propose(ctx, what, entry, None);
    }

    /// A master that was dead before it was ever asked is confirmed by the replicas that the operator listed, when they
    /// follow it. An address that only led to it does not count: it may be the middle of a chain below a living master.
    fn register_dead(&mut self, ctx: &Leading<'_>) {
        let mut entry = self.record.draft();
        let mut followers = Vec::new();
        let mut histories = BTreeSet::new();
        for (addr, known) in self.record.instances.iter().filter(|(_, known)| known.listed) {
            let Some(facts) = self.watches.current(addr) else { continue };
            if entry.follows_master(facts) && !known.attached {
                followers.push(addr.clone());
                histories.extend(facts.replication_id.clone().filter(|_| facts.was_linked()));
            }
        }
        if followers.is_empty() {
            return;
        }
        entry.confirmed = true;
        // Replicas with another name for the master are recognised by its history.
        if let (Some(id), 1) = (histories.first(), histories.len()) {
            entry.begin_history(id);
        }
        for addr in followers.iter().chain([&self.record.master]) {
            entry.attach(addr);
        }
        let what = format!("{} is the dead master of its listed replicas", self.record.master);
        self.propose(ctx, what, entry, None);
    }

    /// Proposes what was learned since the last time. Returns whether there was anything.
    pub(super) fn learn(&mut self, ctx: &Leading<'_>) -> bool {
        let mut entry = self.record.draft();
        while let Some((stays, goes)) = twins(&entry, &self.watches) {
            self.join(&mut entry, &stays, &goes);
        }
        let names_stranger = self.learn_from_master(ctx, &mut entry);
        self.reign.note_stranger(names_stranger);
        self.learn_names(&mut entry);
        self.learn_from_replicas(&mut entry);
        self.learn_copies(ctx.now, &mut entry);
        self.learn_of_loss(&mut entry);
        if entry == *self.record {
            return false;
        }
        let history = self.record_of_loss(ctx);
        entry.history_next += u64::from(history.is_some());
        self.propose(ctx, format!("what was learned about {}", self.name), entry, history);
        true
    }

    /// Returns whether the master names a replica that another group owns.
    fn learn_from_master(&self, ctx: &Context<'_>, entry: &mut GroupEntry) -> bool {
        let mut stranger = false;
        let Some(facts) = self.watches.current(&entry.master) else {
            return false;
        };
        let Role::Master { replicas } = &facts.role else { return false };
        entry.flavor = Some(facts.flavor);
        // The history of a master that may have lost its data is not recorded until that is settled.
        if self.restart_in_doubt().is_none() {
            entry.master_run_id.clone_from(&facts.run_id);
        }
        if let Some(id) = &facts.replication_id
            && entry.lineage.first() != Some(id)
            // A replica's later report of the history that it replicates takes precedence.
            && (!entry.lineage.contains(id)
                || newest_since(entry, &self.watches).is_none_or(|at| at <= facts.asked_at))
            && self.restart_in_doubt().is_none()
        {
            entry.begin_history(id);
        }
        if let Some(known) = entry.instances.get_mut(&entry.master) {
            known.attached = true;
            known.trouble = None;
        }
        for addr in replicas {
            let moved = entry.instance_of(addr).filter(|from| entry.has_moved(facts, from, addr));
            if let Some(known) = moved.cloned().and_then(|from| entry.instances.get_mut(&from)) {
                // The port is probed as a new instance, and replaces the other one if the same process answers.
                known.aliases.remove(addr);
            }
            match entry.instance_of(addr).cloned() {
                Some(addr) => entry.attach(&addr),
                None => {
                    let foreign = ctx.owners.of(addr).is_some_and(|owner| *owner != self.name);
                    stranger |= foreign;
                    if !foreign && entry.instances.len() < INSTANCES_PER_GROUP_MAX {
                        let known = Known { attached: true, ..Known::default() };
                        entry.instances.insert(addr.clone(), known);
                    }
                }
            }
        }
        stranger
    }

    /// A replica that the master lists follows it by some name. That may be a host name from a configuration file, which
    /// leads to the same server long after another one has become the master.
    fn learn_names(&self, entry: &mut GroupEntry) {
        let Some(master) = self.watches.current_master(&entry.master) else { return };
        for (addr, watch) in &self.watches {
            let Some(facts) = watch.facts().filter(|facts| watch.serves() && facts.link_up())
            else {
                continue;
            };
            let Some(name) = facts.follows().filter(|of| entry.instance_of(of).is_none()) else {
                continue;
            };
            // Its previous master may still list it for a moment.
            let since = master.asked_at >= watch.standing_since();
            if entry.is_listed_by(master, addr) {
                if since && facts.replication_id == master.replication_id {
                    entry.call_master(name);
                }
            } else if entry.called(name) == Some(&entry.master)
                && is_left_out(entry, &self.watches, addr)
            {
                // It was listed for a link that had ended, which a master that was cut off does not know.
                entry.forget_name(name);
            }
        }
    }

    fn learn_from_replicas(&self, entry: &mut GroupEntry) {
        let master = self.watches.get(&entry.master);
        let master_says = master.and_then(Watch::current);
        let mut settled = Vec::new();
        for (addr, watch) in self.watches.except(&entry.master) {
            let Some(facts) = watch.current() else { continue };
            if entry.follows_master(facts) {
                // A replica that hung first answers old probes, and reports a link whose loss it has not detected yet.
                let is_back = facts.asked_at >= watch.answers_since();
                let history = facts.replication_id.clone().filter(|_| facts.link_up() && is_back);
                // A replica that is cut off still reports its link as up.
                let heard = facts.link_last_io_secs().map(std::time::Duration::from_secs);
                let heard = heard.is_some_and(|ago| ago <= self.policy.ping_period);
                let is_news = master_says.is_none_or(|of| watch.history_since() > of.asked_at);
                let known =
                    watch.answers_since().max(self.term.since()).max(self.record.gave_up_at());
                let surely = facts.asked_at >= known;
                settled.push((addr.clone(), surely, history.map(|id| (id, heard && is_news))));
            }
        }
        // A replica of a process that was never checked may have copied an empty data set. A master that came back as a
        // replica passes on the history of another server.
        let judged = master.and_then(Watch::facts).is_none_or(|facts| {
            facts.is_master()
                && (facts.run_id == entry.master_run_id || self.reign.is_whole(&facts.run_id))
        }) && self.restart_in_doubt().is_none();
        for (addr, surely, history) in settled {
            // A master that restarted begins another history when its first replica connects, and may die before it is read
            // again: every replica with a link has the history of its master. The newest one is what the master reports, or
            // what a replica that just heard of it reported since then.
            if let Some((id, is_newest)) =
                history.filter(|(id, _)| !entry.lineage.contains(id) && judged)
                && !is_foreign_history(entry, &self.watches, &id)
            {
                let place = if is_newest { 0 } else { entry.lineage.len().min(1) };
                entry.lineage.insert(place, id);
                entry.lineage.truncate(LINEAGE_MAX);
            }
            if let Some(known) = entry.instances.get_mut(&addr) {
                known.attached = true;
                let forgets = !self.manners().finds_common;
                if surely && forgets && known.abandoned.is_some() {
                    // The instance may have been a master for a while and then restarted. While there is no master to copy
                    // from, its data is all that is left.
                    if master_says.is_some() && judged {
                        known.abandoned = None;
                        known.copy = Some(FullCopy::Owed);
                    }
                } else if surely {
                    // Its role was read: the promotion that was given up did not happen, or was undone.
                    known.abandoned = None;
                }
            }
        }
    }
}
