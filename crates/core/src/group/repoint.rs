//! The last part of a failover or a switchover: points the other replicas at the new master, `parallel_syncs` at a time, and
//! verifies each.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::commands::Owner;
use crate::group::second_master::{SecondMaster, clients_cut};
use crate::group::strangers::wrote_role;
use crate::group::work::Work;
use crate::group::{Context, Group, Leading};
use crate::instance::Facts;
use crate::notice::What;
use crate::policy::Policy;
use crate::record::Outcome;
use crate::time::Time;
use crate::view::{How, State};
use crate::watch::Watch;

/// The delay before a completed failover is checked again during a rush (many failures at once).
const RUSH_REST: Duration = Duration::from_millis(250);

/// The progress of repointing the other replicas to the new master.
#[derive(Debug)]
pub(super) struct Repointing {
    since: Time,
    waiting: Vec<Addr>,
    active: BTreeMap<Addr, InProgress>,
    /// Replicas that could not be repointed, and since when; they are repaired later.
    failed: BTreeMap<Addr, Time>,
    /// Replicas that accepted the command, and whether they persisted it.
    told: BTreeMap<Addr, bool>,
    again_at: Time,
}

/// One replica that is being repointed.
#[derive(Debug)]
struct InProgress {
    /// The result of its command was received.
    is_heard: bool,
    since: Time,
    /// Why it is not known whether the command was executed.
    unknown: Option<String>,
}

/// The pause until a replica that was told to follow is asked for its link again: a partial resync takes milliseconds,
/// and a full one is not hurried by asking.
fn link_pause(policy: &Policy, age: Duration) -> Duration {
    let step = policy.corroboration_interval;
    if age < step * 20 {
        step
    } else if age < policy.promote_timeout {
        step * 20
    } else {
        policy.check_interval
    }
}

impl Repointing {
    /// Excludes the time during which this node was paused.
    pub(super) fn exclude_pause(&mut self, now: Time, stalled: Duration) {
        let times = self.active.values_mut().map(|active| &mut active.since);
        for since in times.chain([&mut self.since]) {
            *since = (*since + stalled).min(now);
        }
    }

    /// The next timeout of the repointing.
    pub(super) fn timeout(&self, policy: &Policy) -> Time {
        let overdue = self.active.values().map(|active| active.since + policy.link_timeout);
        overdue.fold(self.again_at.min(self.since + policy.failover_timeout), Time::min)
    }
}

impl Group {
    /// Points the other replicas at the new master, `parallel_syncs` at a time, and verifies each.
    pub(super) fn drive_repointing(&mut self, ctx: &Leading<'_>) {
        let down = self.watches.is_down(&self.record.master);
        if down && self.reached_by(ctx.now, &self.record.master).is_none() {
            self.finish_change(ctx, Some("the new master died while its replicas were repointed"));
            return;
        }
        if let Some(why) = self.restart_in_doubt() {
            // A replica that is pointed at it now loses its data.
            self.finish_change(ctx, Some(&why));
            return;
        }
        let master = self.record.master.clone();
        let certain = self.term.since().max(self.reign.since());
        let read = self.facts_of(ctx.now, &master);
        if read.is_some_and(|facts| !facts.is_master() && facts.asked_at >= certain) {
            self.finish_change(ctx, Some("the new master became a replica"));
            return;
        }
        if !matches!(self.lead.work(), Work::Repointing(_)) {
            let is_master =
                |facts: &Facts| facts.is_master() && facts.asked_at >= self.term.since();
            if !read.is_some_and(is_master) {
                // Another leader promoted it, and it may have died together with that leader. No instance is demoted for a
                // dead master.
                self.read_target(ctx, &master, certain);
                return;
            }
            let mut waiting: Vec<Addr> = self
                .others()
                .filter(|(_, watch)| watch.shown_state() != State::Down)
                .filter(|(_, watch)| watch.last_reply().is_some())
                .filter(|(_, watch)| !watch.facts().is_some_and(Facts::reads_copy))
                // An instance that is loading refuses the command, as does one that refuses the login. It is pointed at the
                // master when it serves; now it would only count as failed.
                .filter(|(_, watch)| !matches!(watch.how(), How::Loading | How::Auth))
                // A full copy is a repair of its own: one after the other, and longer than a failover.
                .filter(|(addr, _)| {
                    self.record.instances.get(*addr).is_none_or(|known| known.copy.is_none())
                })
                // An instance that was never seen attached may be the master of another group, and so may one that was
                // given the address of another server.
                .filter(|(addr, _)| {
                    self.record.is_attached(addr)
                        && self.not_ours_because(ctx, addr).is_none()
                        && !self.stood_in(addr)
                        && self.record.address_for(addr, &master).is_some()
                })
                .map(|(addr, _)| addr.clone())
                .rev()
                .collect();
            // The new master may have copied, right before it was promoted, what a master without its data had.
            let uncounted =
                waiting.iter().filter(|addr| self.wait_for_sizes(ctx.now, addr)).count();
            if uncounted > 0 {
                return;
            }
            waiting.retain(|addr| self.data_at_risk(addr).is_none());
            // The last in the list goes first. That is the old master of a switchover, because clients still use it; then
            // the instances that answer, since the others may delay everything. Where histories are not compared the old
            // master goes last: it passes on new writes, and a replica that gets them that way has more than the new master
            // began with.
            waiting.sort_by_key(|addr| {
                let serves = self.watches.serving(addr).is_some();
                let was_master = Some(addr) == self.record.switched_from();
                (was_master == self.manners().finds_common, serves)
            });
            self.turn_to(Work::Repointing(Repointing {
                since: ctx.now,
                waiting,
                active: BTreeMap::new(),
                failed: BTreeMap::new(),
                told: BTreeMap::new(),
                again_at: ctx.now,
            }));
        }
        self.verify_links(ctx);
        self.demote_returned(ctx);
        self.start_repoints(ctx);
        let Work::Repointing(work) = self.lead.work_mut() else { return };
        work.again_at = ctx.now + link_pause(&self.policy, ctx.now.since(work.since));
        let over = ctx.now >= work.since + self.policy.failover_timeout;
        if over || (work.waiting.is_empty() && work.active.is_empty()) {
            if ctx.rushes && !over {
                // The end of the failover is recorded after the other groups have their new masters.
                work.again_at = ctx.now + RUSH_REST;
                return;
            }
            let note = over.then_some("failover_timeout passed before every replica was verified");
            self.finish_change(ctx, note);
        }
    }

    fn verify_links(&mut self, ctx: &Context<'_>) {
        let Work::Repointing(work) = self.lead.work_mut() else { return };
        let mut verified = Vec::new();
        let mut failed = Vec::new();
        let mut returned = Vec::new();
        for (addr, active) in work.active.iter().filter(|(_, active)| active.is_heard) {
            let Some(watch) = self.watches.get_mut(addr) else { continue };
            let facts = watch.facts_since(active.since);
            let of = facts.and_then(|facts| self.record.followed_by(facts));
            let follows = of == Some(&self.record.master);
            let overdue = ctx.now >= active.since + self.policy.promote_timeout;
            let began = watch.answers_since().max(watch.process_since());
            if began > active.since && facts.is_some_and(Facts::takes_writes) {
                // The instance has restarted: the new process received no command and accepts writes.
                returned.push(addr.clone());
            } else if follows && facts.is_some_and(Facts::link_up) {
                verified.push((addr.clone(), active.unknown.clone()));
            } else if watch.state() == State::Down {
                failed.push((addr.clone(), "it went down".to_owned()));
            } else if let Some(why) = active.unknown.as_ref().filter(|_| overdue && !follows) {
                failed.push((addr.clone(), why.clone()));
            } else if ctx.now >= active.since + self.policy.link_timeout {
                let secs = self.policy.link_timeout.as_secs();
                failed.push((addr.clone(), format!("its link was not up within {secs} s")));
            } else {
                let pause = link_pause(&self.policy, ctx.now.since(active.since));
                watch.ask(ctx.now + pause, active.since);
            }
        }
        for addr in verified.iter().map(|(addr, _)| addr).chain(&returned) {
            work.active.remove(addr);
        }
        for (addr, _) in &failed {
            work.active.remove(addr);
        }
        for (addr, unknown) in verified {
            if unknown.is_some() {
                self.record.note_step(ctx, "repointed", Some(&addr), unknown);
            }
            self.record.note_step(ctx, "link_verified", Some(&addr), None);
        }
        for (addr, why) in failed {
            self.repoint_failed(ctx, &addr, &why);
        }
    }

    fn start_repoints(&mut self, ctx: &Leading<'_>) {
        loop {
            let Work::Repointing(work) = self.lead.work_mut() else { return };
            if work.active.len() >= self.policy.parallel_syncs {
                return;
            }
            let others = !work.active.is_empty();
            if others && !self.manners().finds_common && self.is_next_the_old_master() {
                return;
            }
            let Work::Repointing(work) = self.lead.work_mut() else { return };
            let Some(addr) = work.waiting.pop() else { return };
            self.repoint(ctx, addr);
        }
    }

    fn is_next_the_old_master(&self) -> bool {
        let Work::Repointing(work) = self.lead.work() else { return false };
        let next = work.waiting.last();
        next.is_some() && next == self.record.switched_from()
    }

    /// An instance that comes back as a master while others are repointed is told at once: it accepts writes, and a full
    /// sync of another one may take long.
    fn demote_returned(&mut self, ctx: &Leading<'_>) {
        let master = &self.record.master;
        let Work::Repointing(work) = self.lead.work() else { return };
        // Servers that can be made read-only separately have already been stopped.
        if !self.manners().pause_ends {
            return;
        }
        if !self.watches.get(master).is_some_and(Watch::takes_writes) {
            return;
        }
        let mut returned: Vec<Addr> = self
            .watches
            .iter()
            .filter(|(addr, watch)| *addr != master && watch.takes_writes())
            .filter(|(addr, _)| !work.active.contains_key(*addr))
            // An earlier failure does not count if the instance has come back since.
            .filter(|(addr, watch)| {
                let back = watch.answers_since().max(watch.process_since());
                work.failed.get(*addr).is_none_or(|failed_at| back > *failed_at)
            })
            .filter(|(addr, watch)| {
                self.record.instances.get(*addr).is_some_and(|known| {
                    let left_behind = watch.returned() || self.members.settled(addr).is_none();
                    known.attached && (left_behind || known.abandoned.is_some())
                })
            })
            .filter(|(addr, _)| self.not_ours_because(ctx, addr).is_none())
            .map(|(addr, _)| addr.clone())
            .collect();
        returned.retain(|addr| {
            !self.wait_for_sizes(ctx.now, addr) && self.data_at_risk(addr).is_none()
        });
        // A delayed answer does not prove that there is a master now.
        let lately = ctx.now - self.policy.testimony_age_max;
        if !returned.is_empty()
            && self.watches.read_or_ask(&self.record.master, ctx.now, lately).is_none()
        {
            return;
        }
        let Work::Repointing(work) = self.lead.work_mut() else { return };
        work.waiting.retain(|addr| !returned.contains(addr));
        for addr in returned {
            let note = self.members.second_master(&addr).map(SecondMaster::beginning);
            self.record.note_step(ctx, "returned", Some(&addr), note);
            self.repoint(ctx, addr);
        }
    }

    fn repoint(&mut self, ctx: &Leading<'_>, addr: Addr) {
        self.command(ctx, &addr, self.follow(&addr), Owner::Repointing);
        if let Work::Repointing(work) = self.lead.work_mut() {
            work.active.insert(addr, InProgress { is_heard: false, since: ctx.now, unknown: None });
        }
    }

    /// The command of a repointing ended.
    pub(super) fn repoint_ended(&mut self, ctx: &Context<'_>, addr: &Addr, result: CommandResult) {
        let addr = addr.clone();
        let copies = self.record.instances.get(&addr).is_some_and(|known| known.copy.is_some());
        let Work::Repointing(work) = self.lead.work_mut() else { return };
        let Some(active) = work.active.get_mut(&addr) else { return };
        active.is_heard = true;
        let cut = clients_cut(&result);
        match result {
            CommandResult::Done { facts, warnings } => {
                work.again_at = ctx.now;
                work.told.insert(addr.clone(), wrote_role(&warnings));
                if copies {
                    // A full copy is not awaited here: the rest of it is a repair.
                    work.active.remove(&addr);
                }
                self.warn(ctx.now, &addr, &warnings);
                let second = self.end_second_master(ctx.now, &addr, Some(&*facts));
                let demoted = second.is_some();
                if let Some((note, _)) = second {
                    self.record.note_step(ctx, "demoted", Some(&addr), Some(note));
                }
                self.record.note_step(ctx, "repointed", Some(&addr), None);
                if cut && (demoted || self.record.switched_from().is_some_and(|old| *old == addr)) {
                    // Its clients were disconnected by the same command.
                    self.record.note_step(ctx, "clients_cut", Some(&addr), None);
                }
                let sentence =
                    format!("{addr} was told to follow the new master {}", self.record.master);
                self.publish(ctx.now, What::Repointed { addr }, sentence);
            }
            CommandResult::Unknown(why) => {
                active.since = ctx.now;
                active.unknown = Some(why);
                work.again_at = ctx.now;
            }
            CommandResult::NotSent(why) => {
                work.active.remove(&addr);
                work.waiting.push(addr);
                self.block_after_unsent(ctx.now, &why);
            }
            CommandResult::Refused(why) => {
                work.active.remove(&addr);
                self.repoint_failed(ctx, &addr, &why);
            }
        }
    }

    fn repoint_failed(&mut self, ctx: &Context<'_>, addr: &Addr, why: &str) {
        if let Work::Repointing(work) = self.lead.work_mut() {
            work.failed.insert(addr.clone(), ctx.now);
        }
        self.record.note_step(
            ctx,
            "failed",
            Some(addr),
            Some(format!("could not be repointed: {why}")),
        );
        let sentence = format!(
            "{addr} could not be pointed at the new master {}: {why}; this is retried as a repair",
            self.record.master
        );
        self.publish(ctx.now, What::RepointFailed { addr: addr.clone() }, sentence);
    }

    /// The promotion holds; what is left over is repaired later.
    fn finish_change(&mut self, ctx: &Leading<'_>, note: Option<&str>) {
        let (mut told, mut missed) = (BTreeMap::new(), Vec::new());
        if let Work::Repointing(work) = self.lead.work_mut() {
            let is_reached =
                |addr: &Addr| work.told.contains_key(addr) || work.active.contains_key(addr);
            missed.extend(self.watches.keys().filter(|addr| !is_reached(addr)).cloned());
            told = std::mem::take(&mut work.told);
        }
        let Some((mut entry, mut history)) = self.record.close_saga(ctx.now, Outcome::Done) else {
            return;
        };
        for (addr, wrote) in &told {
            if let Some(known) = entry.instances.get_mut(addr) {
                known.role_written = *wrote;
            }
        }
        let told: Vec<Addr> = told.into_keys().collect();
        self.note_copies(ctx.now, &mut entry, &told);
        self.owe_copies_of_missed(&mut entry, &missed);
        if let Some(note) = note {
            history.reason = format!("{}; {note}", history.reason);
        }
        if let Some(why) = self.not_fenced_because(&history.old_master) {
            history.reason = format!("{}; {why}", history.reason);
        }
        self.propose(
            ctx,
            format!("the change of master of {} is finished", self.name),
            entry,
            Some(history),
        );
    }

    /// Why the old master may still accept writes after a failover has done all it could.
    fn not_fenced_because(&self, old: &Addr) -> Option<String> {
        self.policy.fence()?;
        let master = &self.record.master;
        if self.follows(old, self.reign.since()) {
            return None;
        }
        let known = self.record.instances.get(old).and_then(|known| known.fenced.as_ref());
        if known.is_some_and(|fenced| fenced.set.to_write == 0) {
            return Some(format!(
                "the old master {old} is not fenced, because no replica followed it when it was lost"
            ));
        }
        let missing: Vec<String> = self
            .record
            .instances
            .iter()
            .filter(|(addr, known)| known.attached && *addr != old && *addr != master)
            .filter(|(addr, _)| !self.follows(addr, Time::ZERO))
            .map(|(addr, _)| addr.to_string())
            .collect();
        (!missing.is_empty()).then(|| {
            format!(
                "the old master {old} is not fenced until {} no longer follow it",
                missing.join(", ")
            )
        })
    }
}
