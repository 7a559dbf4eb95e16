//! Carries out the repair that the record names, and records how it ended.

use super::copy::{is_to_be_parted, note_parted};
use super::deposed::competing_master;
use super::{Awaited, Next, Repair};
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::plan::commands::{Owner, cut_clients, wrote_role};
use crate::record::{FullCopy, GroupEntry, HistoryEntry, Kind, Outcome};
use crate::time::Time;
use crate::view::How;
use crate::watch::Watch;

/// What an instance reported with the result of its command, and the warnings.
type Confirmation<'a> = (&'a Facts, &'a [String]);

impl Repair {
    /// Continues an open repair, including one that another leader began.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>, target: &Addr) {
        match self.next(plan, target) {
            Ok(Next::Wait) => {}
            Ok(Next::Command(command)) => {
                self.wait_until(plan.see.now + plan.see.policy.result_timeout(), None);
                plan.command(target, command, Owner::Repair);
            }
            Ok(Next::Done) => return self.end(plan, target, Ok(None)),
            Err(why) => return self.end(plan, target, Err(why)),
        }
        if let Some(sent) = self.sent {
            plan.wake_at(sent.deadline);
        }
    }

    /// What is next in the repair of an instance, or why it fails.
    fn next(&mut self, plan: &mut Plan<'_>, target: &Addr) -> Result<Next, String> {
        let see = plan.see;
        if see.sees_dead().is_some() && !see.serves(&see.record.master) {
            // A dead master is replaced first: no instance is pointed at it.
            return Err("the leader sees the recorded master down".to_owned());
        }
        let replaced = || format!("{target} was restarted or replaced since this was decided");
        if let Some(Awaited { deadline, unknown_at }) = self.sent {
            let ms = see.policy.promote_timeout.as_millis();
            return match unknown_at {
                Some(since) if is_repaired(plan, target, since) => Ok(Next::Done),
                Some(_) if is_replaced(see, target) => Err(replaced()),
                Some(_) | None if see.now < deadline => Ok(Next::Wait),
                Some(_) => Err(format!(
                    "there was no confirmation within {ms} ms, but the command may still take effect"
                )),
                None => Err("the command did not finish".to_owned()),
            };
        }
        if *target != see.record.master && see.reign.is_being_checked() {
            // The verdict comes in a moment, and the master may have kept its data.
            return Ok(Next::Wait);
        }
        let replaced = || is_replaced(see, target).then(replaced);
        if let Some(why) =
            see.unsettled_restart().or_else(replaced).or_else(|| see.not_ours_because(target))
        {
            return Err(why);
        }
        // Another leader may have decided the repair, based on facts that are now outdated.
        if *target == see.record.master {
            next_of_master(plan)
        } else {
            self.next_of_replica(plan, target)
        }
    }

    /// What is next when an instance is pointed at the recorded master.
    fn next_of_replica(&mut self, plan: &mut Plan<'_>, target: &Addr) -> Result<Next, String> {
        let see = plan.see;
        let Some(facts) = read_master(plan).filter(|_| plan.confirm_master()) else {
            return Ok(Next::Wait);
        };
        if !facts.is_master() {
            return Err(format!("the recorded master {} is a replica now", see.record.master));
        }
        // It restarted since this was decided, and does not report its data before it has loaded them.
        if see.watches.get(target).is_some_and(|watch| watch.how() == How::Loading) {
            return Err(format!("{target} is loading its data"));
        }
        if let Some((node, facts)) = see.facts_from_other_node(target)
            && facts.run_id != see.run_id_here(target)
            && !see.is_old_master(target, facts)
        {
            return Err(format!(
                "{target}, which only {node} reaches, has changed since this was decided"
            ));
        }
        if plan.awaits_counts_to_follow(target) {
            return Ok(Next::Wait);
        }
        see.data_at_risk(target).map_or_else(|| self.next_to_follow(plan, target), Err)
    }

    /// The command of a repair ended.
    pub(crate) fn command_ended(
        &mut self,
        plan: &mut Plan<'_>,
        target: &Addr,
        result: CommandResult,
    ) {
        let see = plan.see;
        match result {
            CommandResult::Done { facts, warnings } => {
                plan.publish_warnings(target, &warnings);
                if note_parted(plan, target, &facts) {
                    return self.stop(plan);
                }
                let end = check_result(see, target, &facts).map(|()| Some((&*facts, &*warnings)));
                self.end(plan, target, end.map_err(str::to_owned));
            }
            CommandResult::NotSent(why) => {
                plan.block_after_unsent(&why);
                self.stop(plan);
            }
            CommandResult::Refused(why) => self.end(plan, target, Err(why)),
            CommandResult::Unknown(_) => {
                // The command may have succeeded although writing the configuration file exceeded the timeout. The role will
                // show that.
                self.wait_until(see.now + see.policy.promote_timeout, Some(see.now));
                plan.ask(target, see.now);
            }
        }
    }

    /// Proposes the end of the repair. It may have succeeded without a confirmation, if only a later probe showed that.
    fn end(
        &mut self,
        plan: &mut Plan<'_>,
        target: &Addr,
        end: Result<Option<Confirmation<'_>>, String>,
    ) {
        let closed = match end {
            Ok(confirmation) => self.close_repaired(plan, target, confirmation),
            Err(why) => self.close_unrepaired(plan, target, &why),
        };
        let Some((entry, history)) = closed else { return };
        self.note_ended(plan.see.now);
        plan.ask(target, plan.see.now);
        plan.propose(format!("repair in {} ended", plan.see.name), entry, Some(history));
    }

    fn close_repaired(
        &mut self,
        plan: &mut Plan<'_>,
        target: &Addr,
        confirmation: Option<Confirmation<'_>>,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        let see = plan.see;
        let is_master = *target == see.record.master;
        let written = plan.end_second_master(target, confirmation.map(|(facts, _)| facts));
        let step = match see.record.saga.as_ref()?.history.kind == Kind::Repair {
            true if is_master => "promoted",
            true => {
                // A replica that continues from its own data may have passed one that is still loading its copy.
                if see.needs_full_copy(target) || self.other_copy(plan, target).is_none() {
                    self.note_repaired(target, see.now);
                }
                "repointed"
            }
            false => "demoted",
        };
        plan.note_step(step, target, written.as_ref().map(|(note, _)| note.clone()));
        if confirmation.is_some_and(|(facts, warnings)| cut_clients(facts, warnings)) {
            plan.note_step("clients_cut", target, None);
        }
        let (mut entry, mut history) = plan.draft_closed_saga(Outcome::Done)?;
        if let Some((note, bytes)) = written {
            history.add_reason(&note);
            history.bytes_possibly_lost = bytes;
        }
        // An instance that follows without having confirmed the command may have restarted with its old data.
        if confirmation.is_some() || see.copy_state(target) != Some(FullCopy::Owed) {
            plan.copies.note_followed(see.now, &mut entry, target);
            self.failures.forget(target);
        } else {
            self.failures.note(see, target, history.kind, "the command was not confirmed");
        }
        entry.edit(target, |known| known.abandoned = None);
        if confirmation.is_some_and(|(_, warnings)| wrote_role(warnings)) {
            entry.edit(target, |known| known.role_written = !is_master);
        }
        Some((entry, history))
    }

    fn close_unrepaired(
        &mut self,
        plan: &mut Plan<'_>,
        target: &Addr,
        why: &str,
    ) -> Option<(GroupEntry, HistoryEntry)> {
        plan.note_step("failed", target, Some(why.to_owned()));
        let (mut entry, mut history) = plan.draft_closed_saga(Outcome::Failed)?;
        if !is_replaced(plan.see, target) {
            self.failures.note(plan.see, target, history.kind, why);
        }
        // A change by hand that is still in effect was not undone.
        entry.drifts_undone.pop_if(|at| *at >= history.started_at);
        history.add_reason(&format!("the repair failed: {why}"));
        Some((entry, history))
    }
}

/// Checks what an instance reports with the result of its command. Only a failed repair delays the next one.
fn check_result(see: &See<'_>, target: &Addr, facts: &Facts) -> Result<(), &'static str> {
    // A demotion has succeeded when the writes have stopped.
    let is_repoint = see.record.saga.as_ref().is_some_and(|saga| saga.history.kind == Kind::Repair);
    match *target == see.record.master {
        true if !facts.takes_writes() => {
            Err("it is still a replica after it was made a master again")
        }
        false if facts.is_master() => Err("it is still a master after it was told to follow"),
        false if is_repoint && !see.follows_recorded(target, facts) => {
            Err("it follows another server after it was told to follow the master")
        }
        true | false => Ok(()),
    }
}

/// Whether another process answers than the one for which the repair was decided. It may have another problem, or belong to
/// another group.
fn is_replaced(see: &See<'_>, target: &Addr) -> bool {
    let processes = see.record.target_process().zip(see.run_id_of(target));
    processes.is_some_and(|(decided, found)| *decided != found)
}

/// The next step in restoring the role of the recorded master.
fn next_of_master(plan: &mut Plan<'_>) -> Result<Next, String> {
    let see = plan.see;
    if !plan.read_all_roles(see.term.since()) {
        return Ok(Next::Wait);
    }
    if let Some(other) = competing_master(see) {
        return Err(format!("{other} became a master meanwhile"));
    }
    Ok(match read_master(plan) {
        None => Next::Wait,
        Some(facts) if facts.takes_writes() => Next::Done,
        // A master that refuses writes needs the repair too.
        Some(facts) => Next::Command(see.promote_command(
            &see.record.master,
            facts.run_id.clone(),
            Some(facts.offset),
        )),
    })
}

/// What the recorded master reported under this leadership; asks when there is nothing yet.
fn read_master<'a>(plan: &mut Plan<'a>) -> Option<&'a Facts> {
    let see = plan.see;
    let (master, since) = (&see.record.master, see.term.since());
    let facts = see.current_since(master, since);
    // A loading server answers every probe with LOADING.
    let loads = |watch: &Watch| !watch.serves() && watch.last_reply() >= Some(since);
    if facts.is_none() && !see.master().is_some_and(loads) {
        plan.ask(master, since);
    }
    facts
}

/// Whether an instance was read since `since` and has the intended role.
fn is_repaired(plan: &Plan<'_>, addr: &Addr, since: Time) -> bool {
    let see = plan.see;
    match *addr == see.record.master {
        true => {
            see.master_facts().is_some_and(|facts| facts.asked_at >= since && facts.takes_writes())
        }
        false => see.follows(addr, since) && !is_to_be_parted(plan, addr),
    }
}
