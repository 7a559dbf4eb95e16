//! A recorded master that restarted within its down time: does it still have its data? This is found out before any
//! instance follows it.
//!
//! Replicas reconnect to their master by themselves and copy what it has: within a second of its start, or six, they are as
//! empty as it is. An instance that still has the data is promoted before that. Offsets alone prove nothing here: a master
//! that loaded an append-only file has all its data, a new history, and counts from zero.

use std::time::Duration;

use super::amounts::{EMPTY_SHARE, describe_keys, is_copy, is_less, is_negligible};
use super::elect::judge;
use super::identity::same_process;
use super::reign::Restarted;
use super::{Context, Group};
use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::mutation::Mutation;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

mod at_risk;
mod dump;
mod loss;

/// How old the number of a master's keys may be when the master is replaced for having too few.
const COUNT_AGE_MAX: Duration = Duration::from_secs(1);

impl Group {
    /// Finds out whether a recorded master that restarted has its data; on every node, since the voters have to agree.
    pub(super) fn check_restart(&mut self, ctx: &Context<'_>) {
        let now = ctx.now;
        let (restarted, ask) = self.judge_restart(ctx);
        for addr in ask {
            if let Some(watch) = self.watches.get_mut(&addr) {
                watch.ask_keys(now, now - self.policy.corroboration_timeout);
            }
        }
        let facts = self.watches.facts(&self.record.master);
        let process = facts.and_then(|facts| facts.run_id.as_ref());
        self.output.note_news(self.reign.judge(restarted, process));
    }

    /// Why no instance is pointed at the recorded master although it answers as a master.
    pub(super) fn restart_in_doubt(&self) -> Option<String> {
        self.reign.restarted()?.describe(&self.record.master)
    }

    /// When the verdict on a restart changes without a new event.
    pub(super) fn restart_timeout(&self) -> Option<Time> {
        match self.reign.restarted() {
            Some(Restarted::Asking { until } | Restarted::Waiting { until, .. }) => Some(*until),
            Some(Restarted::Held(_) | Restarted::Emptied | Restarted::Kept) | None => None,
        }
    }

    /// The verdict, and the instances whose key count has to be read.
    fn judge_restart(&self, ctx: &Context<'_>) -> (Option<Restarted>, Vec<Addr>) {
        let now = ctx.now;
        let none = (None, Vec::new());
        if self.policy.has(Mutation::EmptyIsFollowed) {
            return none;
        }
        let master = &self.record.master;
        let watch = self.watches.serving(master);
        let Some(watch) = watch else { return none };
        let forgot = |facts: &Facts| facts.run_id.is_none() && !facts.is_master();
        if watch.lost_writes() || watch.facts().is_some_and(forgot) && watch.came_back_so() {
            return (Some(self.judge_lost_writes(now)), Vec::new());
        }
        let Some(recorded) = &self.record.master_run_id else { return none };
        // A master that restarted as a replica, because of an old configuration file, is judged the same way while there is
        // no other master.
        let answers_for_all = |facts: &&Facts| facts.is_master() || !self.has_another_master(now);
        let Some(facts) = watch.facts().filter(answers_for_all) else { return none };
        if facts.run_id.as_ref().is_none_or(|run_id| run_id == recorded) {
            return none;
        }
        // Another group's server behind the address has none of this group's data, however much it holds.
        let foreign = self.stranger_of(ctx, facts);
        let since = watch.process_since();
        // It may have become the recorded master long after it restarted, and was not asked before that.
        let until = since.max(self.reign.since()) + self.policy.corroboration_timeout;
        let asking = now < until;
        let mut ask = Vec::new();
        let keys = if foreign.is_some() { Some(0) } else { watch.keys_since(since) };
        if keys.is_none() && asking {
            ask.push(master.clone());
        }
        // Clients may have written a little by now.
        let misses = |count: Option<u64>| {
            keys.zip(count).is_some_and(|(keys, count)| is_negligible(keys, count))
        };
        let mut lost_all = keys == Some(0) || misses(watch.keys_before(Time::ZERO));
        let mut absent = Vec::new();
        let mut held = None;
        for (addr, other) in self.watches.except(master) {
            if !self.data_counts(ctx, addr) {
                continue;
            }
            // For an instance that has only just become suspect, its report from after the restart still counts, unless it
            // was loading then.
            let doubted = other.state() == State::Up && other.trouble_since().is_some();
            let doubted = doubted && other.loading_since().is_none();
            let says = |theirs: &&Facts| other.serves() || doubted && theirs.asked_at >= since;
            let Some(theirs) = other.facts().filter(says) else {
                // The data that it last had may be on its disk.
                lost_all |= misses(other.keys_since(Time::ZERO));
                absent.push(addr.to_string());
                continue;
            };
            if same_process(facts, theirs) || is_copy(facts, theirs) {
                continue;
            }
            let count = other.keys_since(since).filter(|_| theirs.asked_at >= since);
            if count.is_none() && asking {
                ask.push(addr.clone());
                continue;
            }
            // An instance that never reported a key count may have been loading until now, and was asked only recently.
            let silent =
                other.keys_asked().is_some_and(|at| now >= at + self.policy.corroboration_timeout);
            let tells = other.keys_since(Time::ZERO).is_some() || !silent;
            if theirs.asked_at < since || tells && count.is_none() {
                // Its answer or key count is still pending, and it may have all the lost data.
                lost_all |= misses(other.keys_since(Time::ZERO));
                ask.push(addr.clone());
                absent.push(addr.to_string());
                continue;
            }
            // An instance without a key count is judged by its offset alone.
            let counted = keys.zip(count);
            let less = counted.is_some_and(|(keys, other)| is_less(keys, other, EMPTY_SHARE));
            let nothing = counted.is_some_and(|(keys, other)| is_negligible(keys, other));
            let began = watch.keys_first().zip(count);
            let began_with_nothing = began.is_some_and(|(keys, other)| is_negligible(keys, other));
            // The data of an instance that was left behind long ago is no evidence against a master that has some data.
            let known_older = self.is_one_history(facts, theirs) || !nothing;
            let less = less && !(known_older && self.is_old(now, since, theirs));
            if !self.is_ahead(watch, other) && !less {
                continue;
            }
            match judge(&self.contest_if_emptied(now), addr) {
                Ok(_) => {
                    let counted = foreign.is_some() || keys.is_none();
                    let counted = counted || watch.keys_since(now - COUNT_AGE_MAX).is_some();
                    let ask = if counted { Vec::new() } else { vec![master.clone()] };
                    return (Some(self.without_data(now, !ask.is_empty())), ask);
                }
                // Clients may have written a little since, but that matters less than data that only this instance has.
                Err(why) if nothing || began_with_nothing && less => {
                    held.get_or_insert(format!(
                        "{master} restarted with less data than {addr} has, which is not promoted because it {why}; a \
                         forced failover promotes it anyway, and forgetting it keeps {master} as the master"
                    ));
                }
                Err(_) => {}
            }
        }
        // After a power cut the master may be seen a moment before its replicas are.
        if asking && !(ask.is_empty() && absent.is_empty()) {
            return (Some(Restarted::Asking { until }), ask);
        }
        if let Some(why) = held {
            return (Some(Restarted::Held(why)), ask);
        }
        // Writes that the master accepted since it came back empty do not end the wait, and neither does another restart.
        let waited_for = self.reign.patient_until().filter(|until| now < *until);
        lost_all |= waited_for.is_some();
        let patient = waited_for.unwrap_or(since + self.policy.empty_wait);
        if lost_all && !absent.is_empty() && now < patient {
            // Clients fill it meanwhile. An instance that comes back is compared with what it has by then.
            if watch.keys_now().is_some() && watch.keys_since(now - COUNT_AGE_MAX).is_none() {
                ask.push(master.clone());
            }
            let why = format!(
                "{master} restarted with {}, and {} may have its data but does not answer; no replica is pointed at \
                 {master} before {patient}",
                describe_keys(watch),
                absent.join(", ")
            );
            return (Some(Restarted::Waiting { until: patient, why }), ask);
        }
        if let Some(group) = foreign {
            let why = format!(
                "{master} has the data of the group {group}: its address was given to another server, which is left alone; \
                 no other instance can take over"
            );
            return (Some(Restarted::Held(why)), ask);
        }
        (Some(Restarted::Kept), ask)
    }

    /// A master without a run id has less data than it had: an instance that still has more is promoted, if that is
    /// possible.
    fn judge_lost_writes(&self, now: Time) -> Restarted {
        let rescue = self.contest_if_emptied(now);
        let mut held = None;
        for addr in self.survivors() {
            match judge(&rescue, addr) {
                Ok(_) => return Restarted::Emptied,
                Err(why) => {
                    held.get_or_insert(format!(
                        "{} has less data than before, and less than {addr}, which is not promoted because it {why}; a \
                         forced failover promotes it anyway, and forgetting it keeps {} as the master",
                        self.record.master, self.record.master
                    ));
                }
            }
        }
        held.map_or(Restarted::Kept, Restarted::Held)
    }

    /// Whether a master that restarted without its data is asked once more how much it holds, before it is replaced. It was
    /// counted a while ago, something else held its replacement up, and clients may have filled it meanwhile.
    pub(super) fn recount_emptied(&mut self, now: Time) -> bool {
        let master = self.record.master.clone();
        let counted = self.watches.get(&master).and_then(Watch::keys_counted_at);
        let old = counted.is_some_and(|at| now > at + self.policy.corroboration_timeout);
        // A master that never reported a key count is judged by other evidence.
        old && self.ask_key_count(now, &master)
    }

    /// What is concluded of a master that lacks data which another instance has. Clients may have filled it since it was
    /// counted, and it is only replaced for what it lacks now. So it is asked once more, and the answer is awaited for a
    /// moment.
    fn without_data(&self, now: Time, asked_again: bool) -> Restarted {
        let pause = self.policy.corroboration_timeout;
        let master = self.master();
        let said_at = master.and_then(Watch::last_reply);
        let until = match self.reign.restarted() {
            Some(Restarted::Emptied) => None,
            Some(Restarted::Asking { until }) if now < *until => Some(*until),
            // A master that does not answer will soon count as failing. That is a separate failure with its own timeout.
            Some(Restarted::Asking { until }) => {
                Some(now + pause).filter(|_| said_at < Some(*until - pause))
            }
            Some(Restarted::Waiting { .. } | Restarted::Held(_) | Restarted::Kept) | None => {
                Some(now + pause)
            }
        };
        match until.filter(|_| asked_again) {
            Some(until) => Restarted::Asking { until },
            None => Restarted::Emptied,
        }
    }

    /// Whether another instance of the group answers as a master, and not only because it restarted with an old role,
    /// together with the recorded one.
    fn has_another_master(&self, now: Time) -> bool {
        let by_old_file = self.follows_by_old_file();
        let mut others = self.others();
        others.any(|(_, watch)| {
            let heir = || watch.facts().is_some_and(|facts| self.is_heir(now, facts));
            watch.serves() && watch.is_master() && (!by_old_file || heir())
        })
    }

    /// An instance of the group that has so many keys that the intended master has less than this fraction of them.
    pub(super) fn holder_of_more(&self, master: &Addr, share: u64) -> Option<(&Addr, u64)> {
        let held = self.watches.get(master).and_then(Watch::keys_now)?;
        self.watches.except(master).find_map(|(addr, watch)| {
            let attached = self.record.is_attached(addr);
            let keys = watch.keys_now().filter(|keys| is_less(held, *keys, share))?;
            (attached && watch.serves()).then_some((addr, keys))
        })
    }

    /// Whether an instance that came back, or the master that it would follow, has not reported yet how much data it has,
    /// which they do on a new connection. An instance that has not reported it, or only before it was away, is asked and
    /// awaited for a moment. So is a master that seems to be almost empty and was counted before the instance: clients may
    /// have filled it since.
    pub(super) fn ask_missing_count(&mut self, now: Time, addr: &Addr) -> bool {
        let tells =
            |addr: &Addr| self.watches.get(addr).is_some_and(|watch| watch.keys_now().is_some());
        let silent = match (tells(&self.record.master), tells(addr)) {
            (true, false) => addr.clone(),
            (false, true) => self.record.master.clone(),
            // It may have been filled between that count and its silence.
            (true, true) if self.is_counted_before_absence(addr) => addr.clone(),
            (true, true) if self.keys_at_risk(addr).is_some() && self.is_counted_before(addr) => {
                self.record.master.clone()
            }
            // If neither reports a key count, the servers may not support it.
            (true, true) | (false, false) => return false,
        };
        self.ask_key_count(now, &silent)
    }

    /// Asks an instance how much it holds, unless it was asked for long enough.
    fn ask_key_count(&mut self, now: Time, addr: &Addr) -> bool {
        let Some(watch) = self.watches.get_mut(addr) else { return false };
        let until = watch.keys_asked().unwrap_or(now) + self.policy.corroboration_timeout;
        if now >= until {
            return false;
        }
        let since = watch.standing_since().max(watch.process_since());
        // Do not probe in a tight loop if the instance answers without a key count.
        let asked_at = watch.facts().map_or(Time::ZERO, |facts| facts.asked_at);
        let again_at = asked_at + self.policy.corroboration_timeout / 10;
        if now < again_at && asked_at >= since {
            self.alarm.wake_at(until.min(again_at));
        } else {
            watch.ask_keys(now, since);
            self.alarm.wake_at(until);
        }
        true
    }

    /// Whether the recorded master was counted before an instance was.
    pub(super) fn is_counted_before(&self, addr: &Addr) -> bool {
        let counted = |addr: &Addr| self.watches.get(addr).and_then(Watch::keys_counted_at);
        counted(&self.record.master) < counted(addr)
    }

    /// Whether an instance was away, and was not counted since.
    fn is_counted_before_absence(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_some_and(|watch| {
            let away_at = watch.comeback().and_then(|comeback| comeback.earliest);
            watch.keys_counted_at() < away_at
        })
    }

    /// Whether a replica had no link long before its master restarted, or does not say since when.
    fn is_old(&self, now: Time, restarted_at: Time, facts: &Facts) -> bool {
        match &facts.role {
            Role::Replica { link: Link::Down { since_secs }, .. } => {
                since_secs.is_none_or(|secs| {
                    secs > (now.since(restarted_at) + self.policy.max_link_down).as_secs()
                })
            }
            Role::Replica { link: Link::Up { .. } | Link::Syncing, .. } | Role::Master { .. } => {
                false
            }
        }
    }
}
