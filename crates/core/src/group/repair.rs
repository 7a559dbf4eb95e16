//! Bringing stragglers back: an instance that returned as a master, and a replica that missed its repointing.
//!
//! A repair is decided, recorded, carried out and recorded again like a failover, one at a time per group. Nothing is
//! repaired unless the recorded master answers as a master.

use std::time::Duration;

use super::commands::Owner;
use super::second_master::clients_cut;
use super::strangers::wrote_role;
use super::work::Work;
use super::{Context, Group, Leading};
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Step};
use crate::time::Time;
use crate::view::How;
use crate::watch::Watch;

mod copy;
mod defect;
mod deposed;
mod failing;
mod snapshot;
mod stop;

use defect::Defect;
pub(super) use failing::Failing;
use failing::waits_after_failure;
pub(super) use snapshot::Snapshot;
pub(super) use stop::Stops;

/// A repair whose command is in flight, or has an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct Repairing {
    deadline: Time,
    /// Since when the command may have taken effect.
    unknown_at: Option<Time>,
}

impl Repairing {
    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Excludes the time during which this node was paused.
    pub(super) fn exclude_pause(&mut self, stalled: Duration) {
        self.deadline = self.deadline + stalled;
    }
}

/// What is next in a repair.
enum RepairStep {
    /// Something has to be answered first.
    Wait,
    Command(Command),
    /// The instance has the intended role.
    Done,
}

/// Maximum number of skipped instances that one message names.
const REASONS_MAX: usize = 3;

impl Group {
    /// Repairs one instance, if one needs it; the sentence says why one that looks wrong is left alone.
    pub(super) fn consider_repair(&mut self, ctx: &Leading<'_>) -> Option<String> {
        if let Some(why) = self.restart_in_doubt() {
            return Some(why);
        }
        self.renew_old_copies(ctx);
        let master_facts =
            self.facts_of(ctx.now, &self.record.master).filter(|facts| facts.is_master())?;
        let (master_serves, master_read_at) = (self.master_serves(ctx.now), master_facts.asked_at);
        let defects: Vec<(Addr, Defect)> = self
            .watches
            .iter()
            .filter(|(addr, watch)| **addr != self.record.master && watch.serves())
            .filter_map(|(addr, watch)| {
                Some((addr.clone(), self.defect_of(ctx, addr, watch, watch.facts()?)))
            })
            .collect();
        let drifts = |addr: &Addr| {
            defects
                .iter()
                .any(|(other, defect)| other == addr && matches!(defect, Defect::Drift(..)))
        };
        self.lead.drifts.retain(drifts);
        let mut because: Vec<String> = Vec::new();
        let mut chosen: Option<(Addr, Kind, String, bool)> = None;
        for (addr, defect) in defects {
            let drift = matches!(defect, Defect::Drift(..));
            let due = match defect {
                Defect::Nothing => continue,
                Defect::LeaveAlone(why) => Err(why),
                Defect::Repair(kind, why) => Ok((kind, why)),
                Defect::Drift(kind, why) => {
                    self.judge_drift(ctx.now, &addr, why).map(|why| (kind, why))
                }
            };
            let (kind, why) = match due {
                Ok(repair) => repair,
                Err(why) => {
                    because.push(why);
                    continue;
                }
            };
            if self.record.address_for(&addr, &self.record.master).is_none() {
                because.push(format!(
                    "{why}; on the host of {addr}, {} is a different server: register the group with an address that leads \
                     to its master from every host",
                    self.record.master
                ));
                continue;
            }
            if self.wait_for_sizes(ctx.now, &addr) {
                because.push(format!("{why}; asking it and the master how much data they have"));
                continue;
            }
            if let Some(keys) = self.data_at_risk(&addr) {
                because.push(self.describe_risk(&addr, keys));
                continue;
            }
            let left = match kind == Kind::Demotion {
                true => Mutation::NobodyDemoted,
                false => Mutation::NobodyRepointed,
            };
            if self.policy.has(left) {
                continue;
            }
            if self.is_failing(ctx.now, &addr, kind) {
                because.push(waits_after_failure(&addr, &why));
            } else if let Some(other) =
                self.is_copying(ctx.now, &addr).filter(|_| kind == Kind::Repair)
            {
                because.push(format!("{why}; waiting until {other} has its copy"));
            } else if !self.is_to_be_stopped(&addr)
                && let Some(wait) = self.wait_for_copy(ctx, &addr)
            {
                because.push(format!("{why}; {wait}"));
            } else if chosen.is_none() || kind == Kind::Demotion {
                // A second master takes writes that will be lost; a replica of the wrong one only lags.
                chosen = Some((addr, kind, why, drift));
            }
        }
        let Some((addr, kind, why, drift)) = chosen else {
            because.truncate(REASONS_MAX);
            return (!because.is_empty()).then(|| because.join("; "));
        };
        if !master_serves {
            return Some(format!(
                "{why}; no instance is pointed at {} before it answers",
                self.record.master
            ));
        }
        // The master must have answered as one after the instance was seen; an older answer may be from before a switch. And
        // it must have been asked a moment ago: a delayed answer does not show the current state.
        let seen_at = self.watches.get(&addr).map(Watch::standing_since)?;
        let seen_at = seen_at.max(ctx.now - self.policy.testimony_age_max);
        let seen_at = if drift { seen_at.max(self.undo_due_at(&addr)) } else { seen_at };
        if master_read_at < seen_at {
            self.watches.ask(&self.record.master, ctx.now, seen_at);
            return Some(format!("{why}; checking the recorded master first"));
        }
        if kind == Kind::Demotion && self.is_to_be_stopped(&addr) {
            self.stop_writes(ctx, &addr);
            return Some(format!("{why}; its writes are stopped first"));
        }
        self.begin_repair(ctx, &addr, kind, why, drift);
        None
    }

    fn begin_repair(
        &mut self,
        ctx: &Leading<'_>,
        addr: &Addr,
        kind: Kind,
        why: String,
        drift: bool,
    ) {
        // Restoring the role of the recorded master is a promotion like any other.
        let epoch = self.record.epoch + u64::from(*addr == self.record.master);
        let watch = self.watches.get(addr);
        let second = self.members.second_master(addr).filter(|_| kind == Kind::Demotion);
        let (name, started_at, note) = match second {
            Some(second) => ("returned", second.seen_at(), Some(second.beginning())),
            None if kind == Kind::Demotion => ("returned", ctx.now, None),
            None => {
                let since =
                    watch.map_or(ctx.now, |watch| watch.since().max(self.conclusion.since()));
                ("first_sign", since, None)
            }
        };
        let started_at = started_at.min(ctx.now);
        let history = HistoryEntry {
            epoch,
            old_master: addr.clone(),
            new_master: Some(self.record.master.clone()),
            started_at,
            steps: vec![Step { note, ..Step::first(name, addr, ctx.me) }],
            ..self.new_history((ctx.now, ctx.me), kind, why.clone())
        };
        let mut entry = self.record.open_saga(addr.clone(), self.process_read(addr), history);
        if drift {
            entry.drifts_undone = self.drifts_with(ctx.now);
        }
        if let Some(known) = entry.instances.get_mut(addr) {
            known.copy = self.copy_decided(addr);
        }
        if *addr == self.record.master && watch.is_some_and(Watch::lost_writes) {
            self.owe_copies_of(addr, &mut entry);
        }
        self.propose(ctx, format!("repair in {}: {why}", self.name), entry, None);
    }

    /// Whether the recorded master answers this node, or one that reaches it.
    fn master_serves(&self, now: Time) -> bool {
        let master = &self.record.master;
        self.watches.serving(master).is_some() || self.reached_by(now, master).is_some()
    }

    /// Continues an open repair, including one that another leader began.
    pub(super) fn drive_repair(&mut self, ctx: &Leading<'_>) {
        let Some(target) = self.record.target().cloned() else { return };
        match self.next_of_repair(ctx, &target) {
            Ok(RepairStep::Wait) => {}
            Ok(RepairStep::Command(command)) => {
                let deadline = ctx.now + self.policy.command_timeout * 2;
                self.turn_to(Work::Repairing(Repairing { deadline, unknown_at: None }));
                self.command(ctx, &target, command, Owner::Repair);
            }
            Ok(RepairStep::Done) => self.end_repair(ctx, &target, Ok(Repaired::default())),
            Err(why) => self.end_repair(ctx, &target, Err(why)),
        }
    }

    /// What is next in the repair of an instance, or why it fails.
    fn next_of_repair(&mut self, ctx: &Leading<'_>, target: &Addr) -> Result<RepairStep, String> {
        if self.sees_dead(ctx.now).is_some() && !self.master_serves(ctx.now) {
            // A dead master is replaced first: no instance is pointed at it.
            return Err("the recorded master died".to_owned());
        }
        if let Work::Repairing(repairing) = self.lead.work() {
            let Repairing { deadline, unknown_at } = *repairing;
            return match unknown_at {
                Some(since) if self.is_repaired(target, since) => Ok(RepairStep::Done),
                Some(_) | None if ctx.now < deadline => Ok(RepairStep::Wait),
                Some(_) => Err(format!(
                    "there was no confirmation within {} ms",
                    self.policy.promote_timeout.as_millis()
                )),
                None => Err("the command did not finish".to_owned()),
            };
        }
        if let Some(why) = self.restart_in_doubt() {
            return Err(why);
        }
        let decided_for = self.record.target_process();
        let found = self.process_read(target);
        if decided_for.is_some() && found.is_some() && found.as_ref() != decided_for {
            // The problem of the previous process may not apply to this process, which may belong to another group.
            return Err(format!("{target} was restarted or replaced since this was decided"));
        }
        if let Some(why) = self.not_ours_because(ctx, target) {
            return Err(why);
        }
        // Another leader may have decided the repair, based on facts that are now outdated.
        match *target == self.record.master {
            true => self.next_of_master(ctx),
            false => self.next_of_replica(ctx, target),
        }
    }

    /// The next step in restoring the role of the recorded master.
    fn next_of_master(&mut self, ctx: &Context<'_>) -> Result<RepairStep, String> {
        if !self.hear_everyone(ctx.now, self.term.since()) {
            return Ok(RepairStep::Wait);
        }
        if let Some(other) = self.rival(ctx.now) {
            return Err(format!("{other} became a master meanwhile"));
        }
        let Some(facts) = self.read_master(ctx.now) else { return Ok(RepairStep::Wait) };
        // A master that refuses writes still needs the repair.
        if facts.takes_writes() {
            return Ok(RepairStep::Done);
        }
        Ok(RepairStep::Command(self.promote(&self.record.master, facts.run_id, Some(facts.offset))))
    }

    /// What is next when an instance is pointed at the recorded master.
    fn next_of_replica(&mut self, ctx: &Leading<'_>, target: &Addr) -> Result<RepairStep, String> {
        let Some(facts) = self.read_master(ctx.now) else { return Ok(RepairStep::Wait) };
        if !facts.is_master() {
            let master = &self.record.master;
            return Err(format!("the recorded master {master} reports to be a replica"));
        }
        // It restarted since this was decided, and does not report its data before it has loaded them.
        if self.watches.get(target).is_some_and(|watch| watch.how() == How::Loading) {
            return Err(format!("{target} is loading its data"));
        }
        if self.wait_for_sizes(ctx.now, target) {
            return Ok(RepairStep::Wait);
        }
        if let Some(missed) = self.data_at_risk(target) {
            return Err(self.describe_risk(target, missed));
        }
        let command = self.command_to_return(ctx, target)?;
        Ok(command.map_or(RepairStep::Wait, RepairStep::Command))
    }

    /// What the recorded master reported under this leadership; asks when there is nothing yet.
    fn read_master(&mut self, now: Time) -> Option<Facts> {
        let (master, since) = (&self.record.master, self.term.since());
        let facts = self.facts_of(now, master).filter(|_| self.master_serves(now));
        let read = facts.filter(|facts| facts.asked_at >= since).cloned();
        // A loading server answers every probe with LOADING.
        let loads = |watch: &Watch| !watch.serves() && watch.last_reply() >= Some(since);
        if read.is_none()
            && let Some(watch) = self.watches.get_mut(master).filter(|watch| !loads(watch))
        {
            watch.ask(now, since);
        }
        read
    }

    /// The command of a repair ended.
    pub(super) fn repair_ended(&mut self, ctx: &Leading<'_>, result: CommandResult) {
        let Some(target) = self.record.target().cloned() else { return };
        let cut = clients_cut(&result);
        let end = match result {
            CommandResult::Done { facts, warnings } => {
                self.warn(ctx.now, &target, &warnings);
                if self.note_parted(ctx, &target, &facts) {
                    self.turn_to(Work::Idle);
                    return;
                }
                let is_one = match target == self.record.master {
                    true => facts.takes_writes(),
                    false => facts.is_master(),
                };
                match (is_one, target == self.record.master) {
                    (true, false) => {
                        Err("it is still a master after it was told to follow".to_owned())
                    }
                    (false, true) => {
                        Err("it is still a replica after it was made a master again".to_owned())
                    }
                    (true, true) | (false, false) => {
                        let wrote = wrote_role(&warnings);
                        Ok(Repaired { facts: Some(facts), cut, wrote })
                    }
                }
            }
            CommandResult::NotSent(why) => {
                self.block_after_unsent(ctx.now, &why);
                self.turn_to(Work::Idle);
                return;
            }
            CommandResult::Refused(why) => Err(why),
            CommandResult::Unknown(_) => {
                // The command may have succeeded although writing the configuration file exceeded the timeout. The role will
                // show that.
                if let Work::Repairing(repairing) = self.lead.work_mut() {
                    repairing.deadline = ctx.now + self.policy.promote_timeout;
                    repairing.unknown_at = Some(ctx.now);
                }
                self.watches.ask(&target, ctx.now, ctx.now);
                return;
            }
        };
        self.end_repair(ctx, &target, end);
    }

    /// Whether an instance was read since `since` and has the intended role.
    fn is_repaired(&self, addr: &Addr, since: Time) -> bool {
        if *addr != self.record.master {
            return self.follows(addr, since) && !self.is_to_be_parted(addr);
        }
        let facts = self.watches.facts(addr);
        facts.is_some_and(|facts| facts.asked_at >= since && facts.takes_writes())
    }

    fn end_repair(&mut self, ctx: &Leading<'_>, target: &Addr, end: Result<Repaired, String>) {
        let closed = match end {
            Ok(repaired) => self.close_repaired(ctx, target, &repaired),
            Err(why) => self.close_unrepaired(ctx, target, &why),
        };
        let Some((entry, history)) = closed else { return };
        self.watches.ask(target, ctx.now, ctx.now);
        self.propose(ctx, format!("repair in {} ended", self.name), entry, Some(history));
    }

    fn close_repaired(
        &mut self,
        ctx: &Context<'_>,
        target: &Addr,
        repaired: &Repaired,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        let taken = self.end_second_master(ctx.now, target, repaired.facts.as_deref());
        let step = match self.record.saga.as_ref()?.history.kind == Kind::Repair {
            true if *target == self.record.master => "promoted",
            true => {
                self.copies.note_repaired(target, ctx.now);
                "repointed"
            }
            false => "demoted",
        };
        let note = taken.as_ref().map(|(note, _)| note.clone());
        self.record.note_step(ctx, step, Some(target), note);
        if repaired.cut {
            self.record.note_step(ctx, "clients_cut", Some(target), None);
        }
        let (mut entry, mut history) = self.record.close_saga(ctx.now, Outcome::Done)?;
        if let Some((note, bytes)) = taken {
            history.reason = format!("{}; {note}", history.reason);
            history.bytes_possibly_lost = bytes;
        }
        // An instance that follows without having confirmed the command may have restarted with its old data.
        if repaired.facts.is_some() || !self.owes_copy(target) {
            self.note_copies(ctx.now, &mut entry, std::slice::from_ref(target));
        }
        self.members.forget_failure(target);
        if let Some(known) = entry.instances.get_mut(target) {
            known.abandoned = None;
            if repaired.wrote {
                known.role_written = *target != self.record.master;
            }
        }
        Some((entry, history))
    }

    fn close_unrepaired(
        &mut self,
        ctx: &Context<'_>,
        target: &Addr,
        why: &str,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        self.record.note_step(ctx, "failed", Some(target), Some(why.to_owned()));
        let (mut entry, mut history) = self.record.close_saga(ctx.now, Outcome::Failed)?;
        self.note_failure(ctx.now, target, history.kind);
        // A change by hand that is still in effect was not undone.
        entry.drifts_undone.pop_if(|at| *at >= history.started_at);
        history.reason = format!("{}; it failed: {why}", history.reason);
        Some((entry, history))
    }
}

/// The result of a successful repair. The default is for a command whose result was not received.
#[derive(Default)]
struct Repaired {
    /// What it reported right after; `None` when that was read later only.
    facts: Option<Box<Facts>>,
    /// The command also disconnected its clients.
    cut: bool,
    /// The instance persisted its role.
    wrote: bool,
}
