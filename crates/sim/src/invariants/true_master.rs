//! The record names a new master only if that server is a master. A failover that fails after it may have changed a server
//! halts the group, unless the master is back. LedisDB restarts in its initial role, and is promoted again.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::policy::{OnFailedFailover, Policy};
use failover_core::record::{GroupEntry, Kind, Phase, Status};
use failover_core::time::Time;

use super::{Observation, Truth};
use crate::model_redis::{ModelRole, ProcessState};

/// A server that restarted while its promotion was being recorded was read before the restart.
const RESTARTED_BEFORE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct TrueMaster {
    policy: Policy,
    /// A server keeps its state until it misses an answer: it is probed within two intervals, and has one more to answer.
    answered_before: Duration,
    /// The processes that were sent a promotion during the current failover, and when.
    sent: Vec<(usize, u32, Time)>,
    /// When the last proposal was made. A leader cannot take it back for what it learns before the commit.
    proposed_at: Time,
}

impl TrueMaster {
    pub(crate) fn new(policy: Policy) -> Self {
        Self {
            answered_before: policy.check_interval * 3,
            policy,
            sent: Vec::new(),
            proposed_at: Time::ZERO,
        }
    }

    /// Whether the leader had time to notice a restart. After a pause it relies on an answer for a little longer.
    fn could_be_known(&self, restart: Time, truth: &Truth<'_>) -> bool {
        let was_paused = truth.reachability.all_awake_for(truth.now) < truth.now.since(restart);
        let age = self.proposed_at.since(restart);
        age > if was_paused { self.policy.testimony_age_max } else { RESTARTED_BEFORE }
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        if let Observation::Sent { addr, command, .. } = seen
            && let Command::Promote { run_id, at_least, .. } = command
            && let Some(server) = truth.index(addr)
            // A command on the connection to a process that has ended does not reach the next one.
            && run_id.as_ref().is_none_or(|id| *id == truth.servers[server].run_id_text())
            // A server that rejects the program executes none of its commands.
            && truth.servers[server].probe_fault().is_none()
            // A server that is loading a full copy is checked first, and gets no command.
            && !truth.servers[server].is_loading_copy()
            // A promotion does not change a server that is already a master.
            && truth.servers[server].role() != ModelRole::Master
            // A server that has lost writes fails the offset check, and is not promoted.
            && at_least.is_none_or(|at_least| truth.servers[server].offset() >= at_least)
        {
            self.sent.push((server, truth.servers[server].life(), truth.now));
        }
        if let Observation::Proposed { .. } = seen {
            self.proposed_at = truth.now;
        }
        let Observation::Committed { before: Some(before) } = seen else { return Ok(()) };
        let Some(entry) = truth.entry else { return Ok(()) };
        self.check_new_master(before, entry, truth)?;
        self.check_halt(before, entry, truth)
    }

    /// A commit that changes the master names a server that is one.
    fn check_new_master(
        &self,
        before: &GroupEntry,
        entry: &GroupEntry,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        if entry.master != before.master
            // A registration follows a chain of replicas one address at a time.
            && entry.confirmed
            && let Some(new) = truth.index(&entry.master)
            // A server that gets another name was the recorded master before.
            && entry.instance_of(&before.master) != Some(&entry.master)
            && before.instance_of(&entry.master) != Some(&before.master)
            && truth.servers[new].role() != ModelRole::Master
            // Changes since the server was read do not count.
            && truth.servers[new].running() == ProcessState::Up
            && self.could_be_known(truth.servers[new].state_since(), truth)
            && !truth.changed_by_hand[new]
        {
            return Err(format!("{} is recorded as the master, but is a replica", entry.master));
        }
        Ok(())
    }

    /// A commit that gives up a failover halts the group, if a promotion may have changed a server.
    fn check_halt(
        &mut self,
        before: &GroupEntry,
        entry: &GroupEntry,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let failed = before.saga.as_ref().is_some_and(|saga| {
            saga.phase == Phase::Decided
                && matches!(saga.history.kind, Kind::Failover | Kind::ManualFailover)
        }) && entry.saga.is_none()
            && entry.master == before.master;
        if before.saga.is_none() {
            self.sent.clear();
        }
        // Ignore a command to a server that has since restarted as a replica. A server that now rejects the program and is
        // still a replica began to reject it before the command arrived.
        let sent = failed
            && std::mem::take(&mut self.sent).into_iter().any(|(server, life, sent_at)| {
                let server = &truth.servers[server];
                let deaf = server.probe_fault().is_some() || server.is_flushed_for_copy();
                // A new link shows that the master came back, and that the command changed nothing.
                let is_fed_again = Some(server.role()) == truth.recorded.map(ModelRole::Replica)
                    && server.is_link_up()
                    && server.linked_at() > sent_at;
                server.life() == life && !deaf && !is_fed_again
                    || server.role() == ModelRole::Master
            });
        let retries = self.policy.on_failed_failover == OnFailedFailover::Retry;
        // A master that answered recently does not count as dead.
        let serves = truth.index(&before.master).is_some_and(|index| {
            let server = &truth.servers[index];
            let answered = match server.running() {
                ProcessState::Up => true,
                ProcessState::Hung | ProcessState::Dead => {
                    // The time for which a node was paused does not count as silence.
                    let silent = truth.now.since(server.state_since());
                    silent.min(truth.reachability.all_awake_for(truth.now)) <= self.answered_before
                        || truth.reachability.lost_for(index, truth.now).is_zero()
                }
            };
            (server.role() == ModelRole::Master || server.is_ledisdb()) && answered
        });
        if sent && !retries && !serves && entry.status == Status::Active {
            return Err(format!(
                "the failover of {} was abandoned after a promotion was sent, but the group is not halted",
                before.master
            ));
        }
        Ok(())
    }
}
