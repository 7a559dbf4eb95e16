//! The last part of a failover or a switchover: points the other replicas at the new master, `parallel_syncs` at a time, and
//! verifies each. What is left over is repaired later.
//!
//! A replica that can continue from its own data does not wait for the full copy of another one. Meanwhile the new master would
//! have no replica, and its backlog would move on until this replica needs a full copy too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::second_master::SecondMaster;
use crate::notice::What;
use crate::plan::commands::{Owner, wrote_role};
use crate::plan::{Orders, Plan};
use crate::policy::Policy;
use crate::record::Outcome;
use crate::time::Time;
use crate::view::{How, State};
use crate::watch::Watch;
use report::{not_fenced_because, report_repointed};

mod report;

/// The delay before a completed failover is checked again during a rush (many failures at once).
const RUSH_REST: Duration = Duration::from_millis(250);

/// How long a replica without a link delays the next one. It tries to connect once a second.
const LINK_PATIENCE: Duration = Duration::from_secs(2);
/// The same for a replica that needs a full copy, which its master may wait some seconds to begin.
const COPY_PATIENCE: Duration = Duration::from_secs(10);

/// The repointing of the replicas, if it has begun.
#[derive(Debug, Default)]
pub(crate) struct Repoint(Option<Progress>);

#[derive(Debug, Default)]
struct Progress {
    since: Time,
    /// The last in the list goes first.
    waiting: Vec<Addr>,
    /// Instances that could not be told at first.
    left_out: Vec<Addr>,
    active: BTreeMap<Addr, Active>,
    /// Replicas that could not be repointed, and since when.
    failed: BTreeMap<Addr, Time>,
    /// Replicas that accepted the command, and whether they persisted it.
    accepted: BTreeMap<Addr, bool>,
}

/// One replica that is being repointed.
#[derive(Debug)]
struct Active {
    since: Time,
    /// It was known to need a full copy when it was told.
    needed_copy: bool,
    /// The result of its command was received.
    has_result: bool,
    /// Why it is not known whether the command was executed.
    unknown: Option<String>,
}

impl Repoint {
    /// The new master is committed: takes the next steps, and closes the change after the last one.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        if let Some(why) = reason_to_stop(see) {
            return self.finish(plan, Some(&why));
        }
        if self.0.is_none() {
            self.0 = Progress::begin(plan);
        }
        let Some(progress) = &mut self.0 else { return self.await_role(plan) };
        progress.verify_links(plan);
        progress.demote_returned(plan);
        progress.add_returned_replicas(see);
        progress.start_next(plan);
        let deadline = progress.since + see.policy.failover_timeout;
        if see.now >= deadline {
            self.finish(plan, Some("failover_timeout passed before every replica was verified"));
        } else if !progress.waiting.is_empty() || !progress.active.is_empty() {
            plan.wake_at(
                deadline.min(see.now + link_pause(&see.policy, see.now.since(progress.since))),
            );
        } else if see.ctx.rushes {
            // The end of the failover is recorded after the other groups have their new masters.
            plan.wake_at(see.now + RUSH_REST);
        } else {
            self.finish(plan, None);
        }
    }

    /// The command to a replica ended.
    pub(crate) fn command_ended(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        result: CommandResult,
    ) {
        let see = plan.see;
        let Some(progress) = &mut self.0 else { return };
        let Some(active) = progress.active.remove(addr) else { return };
        let active = Active { has_result: true, ..active };
        match result {
            CommandResult::Done { facts, warnings } => {
                progress.accepted.insert(addr.clone(), wrote_role(&warnings));
                // A full copy is not awaited here: the rest of it is a repair.
                if see.copy_state(addr).is_none() {
                    progress.active.insert(addr.clone(), active);
                }
                report_repointed(plan, addr, &facts, &warnings);
            }
            CommandResult::Unknown(why) => {
                progress
                    .active
                    .insert(addr.clone(), Active { since: see.now, unknown: Some(why), ..active });
            }
            CommandResult::NotSent(why) => {
                progress.waiting.push(addr.clone());
                plan.block_after_unsent(&why);
            }
            CommandResult::Refused(why) => progress.give_up(plan, addr, &why),
        }
    }

    /// Stops, because a proposal was made or another procedure runs.
    pub(crate) fn stop(&mut self, orders: &mut Orders) {
        self.0 = None;
        orders.commands.forget(|owner| owner == Owner::Repoint);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    /// This node stalled: that time does not count.
    pub(crate) fn exclude_stall(&mut self, now: Time, stalled: Duration) {
        let Some(progress) = &mut self.0 else { return };
        let times = progress.active.values_mut().map(|active| &mut active.since);
        for since in times.chain([&mut progress.since]) {
            *since = (*since + stalled).min(now);
        }
    }

    /// Limits the wait for a new master that answers only with errors, because an open change blocks the operator's requests.
    fn await_role(&self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let deadline = see.term.since().max(see.reign.since()) + see.policy.failover_timeout;
        // Only a later answer counts, because this node may have stalled until now.
        if see.master().and_then(Watch::last_reply) >= Some(deadline) {
            self.finish(
                plan,
                Some("the new master did not report its role within failover_timeout"),
            );
        } else {
            plan.wake_at(deadline.max(see.now + see.policy.check_interval));
        }
    }

    /// Closes the change. The promotion holds, whatever became of the replicas.
    fn finish(&self, plan: &mut Plan<'_>, note: Option<&str>) {
        let see = plan.see;
        let Some((mut entry, mut history)) = plan.draft_closed_saga(Outcome::Done) else { return };
        if let Some(Progress { accepted, active, .. }) = &self.0 {
            for (addr, wrote) in accepted {
                entry.edit(addr, |known| known.role_written = *wrote);
                plan.copies.note_followed(see.now, &mut entry, addr);
            }
            // An order in flight may never arrive. Only a reading shows then that the replica is not ahead.
            let was_read = |addr: &Addr| see.facts_since(addr, see.saga_began_at()).is_some();
            see.owe_copies_of_missed(&mut entry, |addr| {
                !(accepted.contains_key(addr) || active.contains_key(addr) && was_read(addr))
            });
        }
        for note in note.into_iter().chain(not_fenced_because(see, &history.old_master).as_deref())
        {
            history.add_reason(note);
        }
        plan.propose(
            format!("the change of master of {} is finished", see.name),
            entry,
            Some(history),
        );
    }
}

impl Progress {
    /// Chooses the replicas and their order; `None` until the new master has answered as one.
    fn begin(plan: &mut Plan<'_>) -> Option<Self> {
        let see = plan.see;
        let master = &see.record.master;
        if !see.facts_since(master, see.term.since()).is_some_and(Facts::is_master) {
            // Another leader promoted it, and it may have died together with that leader. No instance is demoted for a dead master.
            plan.read_anywhere(master, see.term.since().max(see.reign.since()));
            return None;
        }
        let (mut waiting, left_out): (Vec<Addr>, _) = see
            .others()
            .rev()
            .map(|(addr, _)| addr.clone())
            .partition(|addr| can_follow(see, addr));
        // The old master of a switchover goes first, because clients still use it; then the instances that answer, since the
        // others may delay everything. Where histories are not compared the old master goes last: it passes on new writes, and a
        // replica that gets them that way has more than the new master began with.
        waiting.sort_by_key(|addr| {
            let was_master = Some(addr) == see.record.switched_from();
            (was_master == see.manners().finds_common, see.watches.serving(addr).is_some())
        });
        Some(Self { since: see.now, waiting, left_out, ..Self::default() })
    }

    fn verify_links(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let mut failed = Vec::new();
        self.active.retain(|addr, active| {
            let Some(watch) = see.watches.get(addr).filter(|_| active.has_result) else {
                return true;
            };
            let facts = watch.facts_since(active.since);
            let follows = facts.is_some_and(|facts| see.record.follows_master(facts));
            let age = see.now.since(active.since);
            if back_since(watch) > active.since && facts.is_some_and(Facts::takes_writes) {
                // The instance has restarted: the new process received no command and accepts writes.
            } else if watch.process_since() > active.since && facts.is_some() && !follows {
                // The new process has its old configuration, and is told again.
                self.left_out.push(addr.clone());
            } else if follows && facts.is_some_and(Facts::link_up) {
                if active.unknown.is_some() {
                    plan.note_step("repointed", addr, active.unknown.take());
                }
                plan.note_step("link_verified", addr, None);
            } else if watch.state() == State::Down {
                failed.push((addr.clone(), "it went down".to_owned()));
            } else if let Some(why) =
                active.unknown.take_if(|_| !follows && age >= see.policy.promote_timeout)
            {
                failed.push((addr.clone(), why));
            } else if age >= see.policy.link_timeout {
                let secs = see.policy.link_timeout.as_secs();
                failed.push((addr.clone(), format!("its link was not up within {secs} s")));
            } else {
                plan.ask_at(addr, see.now + link_pause(&see.policy, age), active.since);
                return true;
            }
            false
        });
        for (addr, why) in failed {
            self.give_up(plan, &addr, &why);
        }
    }

    /// An instance that comes back as a master while others are repointed is told at once: it accepts writes, and a full
    /// sync of another one may take long.
    fn demote_returned(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        // Servers that can be made read-only separately have already been stopped.
        if !see.manners().pause_ends || !see.master().is_some_and(Watch::takes_writes) {
            return;
        }
        let mut returned = Vec::new();
        for (addr, watch) in see.others().filter(|(_, watch)| watch.takes_writes()) {
            let by_hand = !watch.returned() && see.was_promoted_by_hand(addr)
                || see.members.stood_in_for(addr).is_some();
            // An earlier failure does not count if the instance has come back since.
            let has_failed = self.failed.get(addr).is_some_and(|at| back_since(watch) <= *at);
            if !self.active.contains_key(addr)
                && !has_failed
                && !by_hand
                && see.record.is_attached(addr)
                && see.is_ours(addr)
                && plan.may_follow(addr)
            {
                returned.push(addr);
            }
        }
        if returned.is_empty() || !plan.confirm_master() {
            return;
        }
        self.waiting.retain(|addr| !returned.contains(&addr));
        for addr in returned {
            plan.note_step(
                "returned",
                addr,
                see.members.second_master(addr).map(SecondMaster::beginning),
            );
            self.send_follow(plan, addr.clone());
        }
    }

    /// Repairs begin only after this change, so a replica that comes back meanwhile joins the others.
    fn add_returned_replicas(&mut self, see: &See<'_>) {
        let is_back = |addr: &mut Addr| {
            let followed =
                see.watches.current(addr).and_then(|facts| see.record.followed_by(facts));
            followed.is_some_and(|of| *of != see.record.master) && can_follow(see, addr)
        };
        self.waiting.extend(self.left_out.extract_if(.., is_back));
    }

    fn start_next(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        while self.waiting.iter().any(|addr| self.has_room_for(see, addr))
            && plan.confirm_master()
            && let Some(addr) = self.take_next(plan)
        {
            // Another server may have got the address while it waited. And the new master may have copied, right before it
            // was promoted, what a master without its data had.
            if see.is_ours(&addr)
                && see.data_at_risk(&addr).is_none()
                && !see.has_left_history(&addr)
            {
                self.send_follow(plan, addr);
            }
        }
    }

    /// Whether fewer than `parallel_syncs` replicas delay the next one. One that cannot connect does so only for a while.
    fn has_room_for(&self, see: &See<'_>, next: &Addr) -> bool {
        let delays = |(addr, active): &(&Addr, &Active)| {
            let patience = if see.needs_full_copy(addr) { COPY_PATIENCE } else { LINK_PATIENCE };
            let syncs = see.now < active.since + patience
                || see.watches.facts(addr).is_some_and(Facts::is_syncing);
            syncs && (!active.needed_copy || see.needs_full_copy(next))
        };
        self.active.iter().filter(delays).count() < see.policy.parallel_syncs
    }

    /// The first waiting replica that has room, and whose key count is not awaited.
    fn take_next(&mut self, plan: &mut Plan<'_>) -> Option<Addr> {
        let see = plan.see;
        let others_remain = self.active.len() + self.waiting.len() > 1;
        let goes_last =
            see.record.switched_from().filter(|_| others_remain && !see.manners().finds_common);
        let is_ready = |addr: &Addr| {
            Some(addr) != goes_last
                && self.has_room_for(see, addr)
                && !plan.awaits_counts_to_follow(addr)
        };
        let next = self.waiting.iter().rposition(is_ready)?;
        Some(self.waiting.remove(next))
    }

    fn send_follow(&mut self, plan: &mut Plan<'_>, addr: Addr) {
        plan.command(&addr, plan.see.follow_command(&addr), Owner::Repoint);
        let (since, needed_copy) = (plan.see.now, plan.see.needs_full_copy(&addr));
        self.active.insert(addr, Active { since, needed_copy, has_result: false, unknown: None });
    }

    fn give_up(&mut self, plan: &mut Plan<'_>, addr: &Addr, why: &str) {
        self.failed.insert(addr.clone(), plan.see.now);
        plan.note_step("failed", addr, Some(format!("could not be repointed: {why}")));
        let master = &plan.see.record.master;
        let sentence = format!(
            "{addr} could not be pointed at the new master {master}: {why}; this is retried as a repair"
        );
        plan.publish(What::RepointFailed { addr: addr.clone() }, sentence);
    }
}

/// Why no more replicas are pointed at the new master.
fn reason_to_stop(see: &See<'_>) -> Option<String> {
    let master = &see.record.master;
    if see.watches.is_down(master) && see.reached_by(master).is_none() {
        return Some(
            "the leader saw the new master go down while its replicas were repointed".to_owned(),
        );
    }
    // Only a repair undoes a promotion by hand, and it must not wait for a slow link.
    let has_left = |(addr, watch): &(&Addr, &Watch)| {
        watch.takes_writes() && !watch.returned() && see.members.followed(addr).is_some()
    };
    if let Some((addr, _)) = see.others().find(has_left) {
        return Some(format!("{addr} was made a master by hand before every replica was verified"));
    }
    let since = see.term.since().max(see.reign.since());
    let is_replica = see.facts_since(master, since).is_some_and(|facts| !facts.is_master());
    // A replica that is pointed at a master without its data loses its own.
    see.unsettled_restart()
        .or_else(|| is_replica.then(|| "the new master became a replica".to_owned()))
}

/// Whether an instance can be pointed at the new master as a part of the change.
fn can_follow(see: &See<'_>, addr: &Addr) -> bool {
    let Some(watch) = see.watches.get(addr) else { return false };
    watch.shown_state() != State::Down
        && watch.last_reply().is_some()
        && !watch.facts().is_some_and(Facts::reads_copy)
        // It would refuse the command, and only count as failed. It is pointed at the master when it serves.
        && !matches!(watch.how(), How::Loading | How::Busy | How::Auth)
        // A full copy is a repair of its own: one after the other, and longer than a failover.
        && see.copy_state(addr).is_none()
        && see.has_only_group_data(addr)
        && !see.is_the_master_itself(addr)
        && see.record.address_for(addr, &see.record.master).is_some()
}

/// Since when the present process of an instance answers.
fn back_since(watch: &Watch) -> Time {
    watch.answers_since().max(watch.process_since())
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
