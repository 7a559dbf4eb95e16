//! A recorded master that restarted within its down time: does it still have its data? This is found out before any
//! instance follows it.
//!
//! Replicas reconnect to their master by themselves and copy what it has: within a second of its start, or six, they are as
//! empty as it is. An instance that still has the data is promoted before that. Offsets alone prove nothing here: a master
//! that loaded an append-only file has all its data and a new history, and may count from zero.

use std::cmp::Reverse;
use std::time::Duration;

use super::See;
use super::amounts::{EMPTY_SHARE, KEYS_MIN, describe_keys, is_copy, is_less, is_negligible};
use super::elect::judge;
use super::identity::same_process;
use super::reign::Restarted;
use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::mutation::Mutation;
use crate::time::Time;
use crate::view::{Death, State};
use crate::watch::Watch;

mod dump;
mod loss;

/// How old the number of a master's keys may be when the master is replaced for having too few.
const COUNT_AGE_MAX: Duration = Duration::from_secs(1);

/// The new process of the recorded master.
struct NewProcess<'a> {
    watch: &'a Watch,
    facts: &'a Facts,
    /// How many keys of this group it has, if it has said so.
    keys: Option<u64>,
    /// Whether the first answers of the other instances are still awaited.
    is_asking: bool,
}

/// What another instance has, compared with a master that restarted.
enum Compared {
    /// Nothing that the master lacks.
    NoMore,
    /// It has only just been asked for its key count.
    Asked,
    /// Its answer or key count is still pending, and it may have all the lost data.
    Uncounted,
    /// It does not answer. The data that it last had may be on its disk.
    Absent,
    /// It has more. `is_much`: so much that the master must not be followed, even if this instance cannot take over.
    More { is_much: bool },
}

/// What the other instances have, compared with a master that restarted.
#[derive(Default)]
struct Comparison<'a> {
    /// Whether one of them has data that the master lacks, and can take over. The rest is incomplete then.
    has_successor: bool,
    /// Those that have much more data and cannot take over, with the reason.
    refused: Vec<(&'a Addr, String)>,
    /// Those that have not said what they have.
    absent: Vec<(&'a Addr, &'a Watch)>,
}

impl See<'_> {
    /// Why no instance is pointed at the recorded master although it answers as a master.
    pub(crate) fn unsettled_restart(&self) -> Option<String> {
        let master = &self.record.master;
        let reported = || {
            // This node may have lost its path to the master, and not have noticed yet.
            let read_at = self.master_facts().map(|facts| facts.asked_at);
            let mut newer =
                self.reports_on_master().filter(|report| Some(report.asked_at) > read_at);
            newer
                .any(|report| report.death_of(master) == Some(Death::Emptied))
                .then_some(&Restarted::Emptied)
        };
        self.reign.restarted().or_else(reported)?.describe(master)
    }

    /// The verdict, if the master has restarted. Adds the instances whose key count has to be read to `ask`.
    pub(super) fn judge_restart(&self, ask: &mut Vec<Addr>) -> Option<Restarted> {
        if self.policy.has(Mutation::EmptyIsFollowed) {
            return None;
        }
        let watch = self.watches.serving(&self.record.master)?;
        let facts = watch.facts()?;
        let is_replica_without_id = facts.run_id.is_none() && !facts.is_master();
        if is_replica_without_id && facts.asked_at < self.reign.since() {
            // It said so before its promotion.
            return None;
        }
        if watch.lost_writes() || is_replica_without_id && watch.came_back_so() {
            return Some(self.judge_lost_writes(ask));
        }
        let is_new = facts.run_id.as_ref()? != self.record.master_run_id.as_ref()?;
        // A master that restarted as a replica, because of an old configuration file, is judged the same way while there is
        // no other master.
        (is_new && (facts.is_master() || !self.has_another_master()))
            .then(|| self.judge_new_process(watch, facts, ask))
    }

    fn judge_new_process(&self, watch: &Watch, facts: &Facts, ask: &mut Vec<Addr>) -> Restarted {
        let (now, master, since) = (self.now, &self.record.master, watch.process_since());
        if facts.asked_at < self.record.process_known_at() {
            // Only a newer answer shows a restart. A master that gives none soon counts as failing.
            return self.ask_master_again(ask);
        }
        // Another group's server behind the address has none of this group's data, however much it holds.
        let foreign = self.other_group_at_master(watch, facts);
        let keys = if foreign.is_some() { Some(0) } else { watch.keys_since(since) };
        // It may have become the recorded master long after it restarted, and an instance may have joined since.
        let joined_at = self.watches.values().map(Watch::watched_since);
        let asked_since = joined_at.fold(since.max(self.reign.since()), Time::max);
        let until = asked_since + self.policy.corroboration_timeout;
        let new = NewProcess { watch, facts, keys, is_asking: now < until };
        let is_count_old = watch.keys_since(now - COUNT_AGE_MAX).is_none();
        if keys.is_none() && new.is_asking {
            ask.push(master.clone());
        }
        let Comparison { has_successor, refused, absent } = self.compare_all(&new, ask);
        if has_successor {
            let recount = foreign.is_none() && keys.is_some() && is_count_old;
            *ask = recount.then(|| master.clone()).into_iter().collect();
            return self.judge_missing_data(recount);
        }
        // After a power cut the master may be seen a moment before its replicas are.
        if new.is_asking && !(ask.is_empty() && absent.is_empty()) {
            return Restarted::Asking { until };
        }
        if let Some(held) = self.hold_for(refused) {
            return held;
        }
        if let Some(waiting) = self.wait_for_absent(&new, &absent) {
            // Clients fill it meanwhile. An instance that comes back is compared with what it has by then.
            if watch.keys_now().is_some() && is_count_old {
                ask.push(master.clone());
            }
            return waiting;
        }
        // After a power cut all machines are busy. An instance that had more is awaited until it would count as down.
        let until = asked_since + self.policy.max_down_time;
        let is_better_one_slow = absent.iter().any(|(_, other)| {
            other.state() == State::Up
                && other.facts().is_some_and(|theirs| self.is_ahead(watch, theirs, Some(other)))
        });
        if is_better_one_slow && now < until {
            return Restarted::Asking { until };
        }
        foreign.map_or(Restarted::Kept, |group| {
            Restarted::Held(format!(
                "{master} has the data of the group {group}: its address was given to another server, which is left alone; \
                 no other instance can take over"
            ))
        })
    }

    /// Compares each other instance. Adds those whose key count has to be read to `ask`.
    fn compare_all(&self, new: &NewProcess<'_>, ask: &mut Vec<Addr>) -> Comparison<'_> {
        let mut found = Comparison::default();
        let is_held = matches!(self.reign.restarted(), Some(Restarted::Held(_)));
        for (addr, other) in self.others().filter(|(addr, _)| self.may_hold_group_data(addr)) {
            match self.compare(new, addr, other) {
                Compared::NoMore if self.was_promoted_for_loss(new, addr, other) => {
                    let why = "lacks the many writes that the master has accepted since";
                    found.refused.push((addr, why.to_owned()));
                }
                // It blocks again, as when the operator has chosen it. The wait for absent instances may have ended long ago.
                Compared::Absent | Compared::Uncounted
                    if is_held && self.was_promoted_for_loss(new, addr, other) =>
                {
                    found.refused.push((addr, "does not answer".to_owned()));
                }
                Compared::NoMore => {}
                Compared::Asked => ask.push(addr.clone()),
                Compared::Uncounted => {
                    ask.push(addr.clone());
                    found.absent.push((addr, other));
                }
                Compared::Absent => found.absent.push((addr, other)),
                Compared::More { is_much } => match judge(&self.contest_if_emptied(), addr) {
                    Ok(_) => return Comparison { has_successor: true, ..found },
                    Err(why) if is_much => found.refused.push((addr, why)),
                    Err(_) => {}
                },
            }
        }
        found
    }

    /// Whether a candidate that confirmed its promotion too late has the data that the master came back without. Unlike a
    /// replica it does not copy the master by itself, so only a demotion would delete them.
    fn was_promoted_for_loss(&self, new: &NewProcess<'_>, addr: &Addr, other: &Watch) -> bool {
        let counts = new.watch.keys_least().zip(other.keys_now());
        self.record.instances.get(addr).is_some_and(|known| known.abandoned.is_some())
            && other.facts().is_some_and(|it| it.is_master() && !same_process(new.facts, it))
            && counts
                .is_some_and(|(least, theirs)| theirs >= KEYS_MIN && is_negligible(least, theirs))
    }

    /// The verdict while a master that has lost nearly all its data waits for instances that may still have them.
    fn wait_for_absent(
        &self,
        new: &NewProcess<'_>,
        absent: &[(&Addr, &Watch)],
    ) -> Option<Restarted> {
        let (master, watch) = (&self.record.master, new.watch);
        let least = new.keys.into_iter().chain(watch.keys_least()).min();
        let misses =
            |count| least.zip(count).is_some_and(|(keys, count)| is_negligible(keys, count));
        let lost_all = least == Some(0)
            || misses(watch.keys_before(Time::ZERO))
            || absent.iter().any(|(_, other)| misses(other.keys_since(Time::ZERO)));
        // Writes that the master accepted since it came back empty do not end the wait, and neither does another restart.
        let waited_for = self.reign.wait_ends_at().filter(|until| self.now < *until);
        let until = waited_for.unwrap_or(watch.process_since() + self.policy.empty_wait);
        ((lost_all || waited_for.is_some()) && !absent.is_empty() && self.now < until).then(|| {
            let names: Vec<String> = absent.iter().map(|(addr, _)| addr.to_string()).collect();
            let why = format!(
                "{master} restarted with {}, and there is no answer yet from {}, which may have its data; no replica \
                 is pointed at {master} before {until}",
                describe_keys(watch),
                names.join(", ")
            );
            Restarted::Waiting { until, why }
        })
    }

    fn compare(&self, new: &NewProcess<'_>, addr: &Addr, other: &Watch) -> Compared {
        let since = new.watch.process_since();
        // For an instance that has only just become suspect, its report from after the restart still counts, unless it was
        // loading then.
        let is_failing = other.is_in_doubt() && other.loading_since().is_none();
        let says = |theirs: &&Facts| other.serves() || is_failing && theirs.asked_at >= since;
        let Some(theirs) = other.facts().filter(says) else {
            return self.compare_through_other_node(new, addr).unwrap_or(Compared::Absent);
        };
        if same_process(new.facts, theirs) || is_copy(new.facts, theirs) {
            return Compared::NoMore;
        }
        let count = other.keys_since(since);
        if count.is_none() && new.is_asking {
            return Compared::Asked;
        }
        // An instance that never reported a key count may have been loading until now, and was asked only recently.
        let silent =
            other.keys_asked().is_some_and(|at| self.now >= at + self.policy.corroboration_timeout);
        let tells = other.keys_since(Time::ZERO).is_some() || !silent;
        if theirs.asked_at < since || tells && count.is_none() {
            return Compared::Uncounted;
        }
        self.compare_data(new, theirs, count, Some(other))
    }

    /// Compares an instance that only another node reaches. That node may reach a different server at the address, so its
    /// reading counts only if the instance can take over, and never as proof that nothing is lost.
    fn compare_through_other_node(&self, new: &NewProcess<'_>, addr: &Addr) -> Option<Compared> {
        let contest = self.contest_if_emptied();
        self.reached_by(addr)?;
        let theirs = judge(&contest, addr).ok()?;
        let count = theirs.keys.filter(|_| theirs.asked_at >= new.watch.process_since())?;
        let compared = self.compare_data(new, theirs, Some(count), None);
        matches!(compared, Compared::More { .. }).then_some(compared)
    }

    /// Compares what an instance reported after the restart. Without a key count it is judged by its offset alone.
    fn compare_data(
        &self,
        new: &NewProcess<'_>,
        theirs: &Facts,
        count: Option<u64>,
        their_watch: Option<&Watch>,
    ) -> Compared {
        let since = new.watch.process_since();
        let is_nothing =
            |keys: Option<u64>| keys.zip(count).is_some_and(|(keys, of)| is_negligible(keys, of));
        let less = new.keys.zip(count).is_some_and(|(keys, of)| is_less(keys, of, EMPTY_SHARE));
        let nothing = is_nothing(new.keys);
        // Clients may have written a little since, but that matters less than data that only this instance has.
        let was_empty = nothing || is_nothing(new.watch.keys_least()) || self.reign.was_empty();
        // The data of an instance that was left behind long ago is no evidence against a master that came back with some data.
        let known_older = self.is_one_history(new.facts, theirs) || !was_empty;
        let less = less && !(known_older && self.was_cut_off(since, theirs));
        if !self.is_ahead(new.watch, theirs, their_watch) && !less {
            return Compared::NoMore;
        }
        // A node that has started since does not know what the master had at first.
        let is_up_to_date =
            theirs.was_linked() && theirs.replication_id.as_ref() == self.record.lineage.first();
        Compared::More { is_much: nothing || less && (was_empty || is_up_to_date) }
    }

    /// A master without a run id has less data than it had: an instance that still has more is promoted, if that is
    /// possible.
    fn judge_lost_writes(&self, ask: &mut Vec<Addr>) -> Restarted {
        let mut refused = Vec::new();
        for addr in self.survivors() {
            let Err(why) = judge(&self.contest_if_emptied(), addr) else {
                return Restarted::Emptied;
            };
            refused.push((addr, why));
        }
        // A replica that answered after the master was asked may have more only for that reason.
        let asked_at = self.master_facts().map(|facts| facts.asked_at);
        let is_unclear = |watch: &Watch| {
            watch.last_reply() > asked_at
                && watch.current().is_some_and(|facts| self.is_ahead_of_master(facts))
        };
        let is_open = self.reign.restarted() != Some(&Restarted::Kept);
        match self.hold_for(refused) {
            Some(held) => held,
            None if is_open && self.watches.values().any(is_unclear) => self.ask_master_again(ask),
            None => Restarted::Kept,
        }
    }

    /// The verdict if these instances have more data than the master, and cannot be promoted. It names the one with the most.
    fn hold_for(&self, refused: Vec<(&Addr, String)>) -> Option<Restarted> {
        let master = &self.record.master;
        let (addr, why) =
            refused.into_iter().min_by_key(|(addr, _)| Reverse(self.watches.keys_now(addr)))?;
        Some(Restarted::Held(format!(
            "{master} restarted with less data than {addr} has, which is not promoted because it {why}; a forced failover \
             to {addr} promotes it anyway, and forgetting it keeps {master} as the master"
        )))
    }

    fn ask_master_again(&self, ask: &mut Vec<Addr>) -> Restarted {
        ask.push(self.record.master.clone());
        let again = self.now + self.policy.corroboration_timeout;
        let until = self.reign.timeout().filter(|until| self.now < *until && *until < again);
        Restarted::Asking { until: until.unwrap_or(again) }
    }

    /// What is concluded of a master that lacks data which another instance has. Clients may have filled it since it was
    /// counted, and it is only replaced for what it lacks now. So it is asked once more, and the answer is awaited for a
    /// moment.
    fn judge_missing_data(&self, asked_again: bool) -> Restarted {
        let (now, pause) = (self.now, self.policy.corroboration_timeout);
        let said_at = self.master().and_then(Watch::last_reply);
        let until = match self.reign.restarted() {
            Some(Restarted::Emptied) => None,
            Some(Restarted::Asking { until }) if now < *until => Some(*until),
            // A master that does not answer will soon count as failing. That is a separate failure with its own timeout.
            Some(Restarted::Asking { until }) => {
                (said_at < Some(*until - pause)).then_some(now + pause)
            }
            Some(Restarted::Waiting { .. } | Restarted::Held(_) | Restarted::Kept) | None => {
                Some(now + pause)
            }
        };
        until
            .filter(|_| asked_again)
            .map_or(Restarted::Emptied, |until| Restarted::Asking { until })
    }

    /// Whether another instance of the group answers as a master, and not only because it restarted with an old role,
    /// together with the recorded one.
    fn has_another_master(&self) -> bool {
        let by_old_file = self.follows_by_old_file();
        let mut masters = self.other_addrs().filter_map(|addr| self.watches.current_master(addr));
        masters.any(|facts| !by_old_file || self.is_adoptable(facts))
    }

    /// Whether a replica had no link long before its master restarted, or does not say since when.
    pub(crate) fn was_cut_off(&self, restarted_at: Time, facts: &Facts) -> bool {
        let Role::Replica { link: Link::Down { since_secs }, .. } = &facts.role else {
            return false;
        };
        let long = self.now.since(restarted_at) + self.policy.max_link_down;
        since_secs.is_none_or(|secs| secs > long.as_secs())
    }
}
