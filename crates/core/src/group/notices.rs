//! The notices for observations and commits. Every node publishes commits, so that subscribers on any node receive them.

use super::Group;
use super::diagnose::detail;
use crate::addr::Addr;
use crate::notice::What;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Phase, Saga, Status};
use crate::time::{Time, millis};
use crate::view::{How, State};

impl Group {
    /// Announces that an instance went down or came (back) up.
    pub(super) fn announce_state(&mut self, now: Time, addr: &Addr, before: (State, Time)) {
        let Some(watch) = self.watches.get(addr) else { return };
        let (was, since) = before;
        let role = if *addr == self.record.master { "master" } else { "instance" };
        match (was, watch.shown_state()) {
            (State::Up | State::Unknown, State::Down) => {
                let how = match watch.how() {
                    How::Refusing => "connection refused",
                    How::Unresolved => "its host name cannot be resolved",
                    How::Garbage => "it does not speak the Redis protocol",
                    How::Replied
                    | How::Silent
                    | How::Loading
                    | How::Auth
                    | How::Misconf
                    | How::Busy => "it sends no valid reply",
                };
                let first = millis(now.since(watch.since()));
                let sentence = format!(
                    "the {role} {addr} is down: {how}{}; first sign {first:.1} ms ago",
                    detail(watch)
                );
                self.publish(now, What::InstanceDown { addr: addr.clone() }, sentence);
            }
            (State::Down | State::Unknown, State::Up) => {
                let says = match watch.facts() {
                    Some(facts) => match facts.follows() {
                        None => format!("it is a master at offset {}", facts.offset),
                        Some(of) => format!("it is a replica of {of} at offset {}", facts.offset),
                    },
                    None => "its role is not known yet".to_owned(),
                };
                let away = match was {
                    State::Down => format!(" after {:.0} ms", millis(now.since(since))),
                    State::Up | State::Unknown => String::new(),
                };
                let sentence = format!("the {role} {addr} answers{away}: {says}");
                self.publish(now, What::InstanceUp { addr: addr.clone() }, sentence);
            }
            (State::Up | State::Down | State::Unknown, _) => {}
        }
    }

    /// Publishes the notices for a committed change.
    pub(super) fn announce_commit(
        &mut self,
        now: Time,
        before: &GroupEntry,
        history: Option<&HistoryEntry>,
    ) {
        self.announce_instances(now, before);
        self.announce_saga(now, before);
        if self.record.master != before.master {
            match history.is_some_and(|history| history.kind == Kind::Adoption) {
                true => self.announce_adoption(now, before),
                false => self.announce_master(now, before),
            }
        }
        if let Some(history) = history {
            self.announce_end(now, history);
        }
        if before.status == self.record.status {
            return;
        }
        match &self.record.status {
            Status::Halted { .. } if matches!(before.status, Status::Halted { .. }) => {}
            Status::Halted { reason, .. } => {
                let sentence = format!(
                    "the group is halted, and nothing is done to it until you resume it (POST /v1/groups/{}/resume): {reason}",
                    self.name
                );
                self.publish(now, What::Halted, sentence);
            }
            Status::Active => {
                self.publish(now, What::Resumed, "the group was resumed".to_owned());
            }
            Status::Paused { .. } => {
                let sentence = format!(
                    "{}; it is monitored, but not changed",
                    self.record.describe_pause().unwrap_or_default()
                );
                self.publish(now, What::Paused, sentence);
            }
            Status::Resuming => {}
        }
    }

    fn announce_instances(&mut self, now: Time, before: &GroupEntry) {
        let found: Vec<Addr> = self
            .record
            .instances
            .keys()
            .filter(|addr| !before.instances.contains_key(addr))
            .cloned()
            .collect();
        for addr in found {
            let sentence = format!("{addr} belongs to the group and is monitored from now on");
            self.publish(now, What::InstanceFound { addr }, sentence);
        }
    }

    fn announce_saga(&mut self, now: Time, before: &GroupEntry) {
        let Some(saga) = self.record.saga.clone() else { return };
        match saga.history.kind {
            Kind::Failover | Kind::ManualFailover => {}
            Kind::Switchover => return self.announce_switchover(now, before, &saga),
            Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent => return,
        }
        if saga.phase != Phase::Decided {
            return;
        }
        if let Some(attempt) = saga.attempts.last()
            && before
                .saga
                .as_ref()
                .is_some_and(|before| before.attempts.len() < saga.attempts.len())
        {
            let what =
                What::CandidateAbandoned { addr: attempt.addr.clone(), epoch: attempt.epoch };
            let sentence = format!(
                "the promotion of {} under epoch {} was abandoned: {}",
                attempt.addr, attempt.epoch, attempt.reason
            );
            self.publish(now, what, sentence);
        }
        if before.epoch != self.record.epoch {
            let what = What::FailoverDecided {
                old_master: saga.history.old_master.clone(),
                candidate: saga.target.clone(),
                epoch: self.record.epoch,
            };
            let place = saga.history.ranking.iter().find(|place| place.addr == saga.target);
            let offset = place.and_then(|place| place.offset).unwrap_or_default();
            let priority = place.and_then(|place| place.priority).unwrap_or_default();
            let sentence = format!(
                "failover decided under epoch {}: {} (offset {offset}, priority {priority}) replaces {}, because {}",
                self.record.epoch, saga.target, saga.history.old_master, saga.history.reason
            );
            self.publish(now, what, sentence);
        }
    }

    fn announce_switchover(&mut self, now: Time, before: &GroupEntry, saga: &Saga) {
        if before.epoch == self.record.epoch {
            return;
        }
        let what = What::SwitchoverDecided {
            old_master: saga.history.old_master.clone(),
            candidate: saga.target.clone(),
            epoch: self.record.epoch,
        };
        let sentence = format!(
            "switchover decided under epoch {}: {} replaces {}",
            self.record.epoch, saga.target, saga.history.old_master
        );
        self.publish(now, what, sentence);
    }

    pub(super) fn announce_master(&mut self, now: Time, before: &GroupEntry) {
        let master = self.record.master.clone();
        let promoted = |saga: &Saga| saga.phase == Phase::Promoted;
        let fresh = self.record.saga.as_ref().is_some_and(promoted);
        if !fresh && self.record.epoch == before.epoch {
            let sentence = format!("{} leads to the master {master}", before.master);
            self.publish(now, What::MasterFound { master }, sentence);
            return;
        }
        let verified = if fresh {
            let gap = millis(self.record.saga_age(now));
            format!(", verified and recorded {gap:.1} ms after the first sign")
        } else {
            // This node was too far behind to hear of it when it happened.
            String::new()
        };
        let sentence = format!(
            "{master} is the master since epoch {}{verified}; before it was {}",
            self.record.epoch, before.master
        );
        let what = What::MasterChanged {
            old_master: before.master.clone(),
            new_master: master,
            epoch: self.record.epoch,
        };
        self.publish(now, what, sentence);
    }

    fn announce_adoption(&mut self, now: Time, before: &GroupEntry) {
        let (old_master, new_master) = (before.master.clone(), self.record.master.clone());
        let epoch = self.record.epoch;
        let sentence = format!(
            "{new_master} was made the master by hand in place of {old_master}, and is the recorded one since epoch {epoch}"
        );
        self.publish(now, What::MasterChanged { old_master, new_master, epoch }, sentence);
    }

    fn announce_end(&mut self, now: Time, history: &HistoryEntry) {
        let took = millis(self.record.saga_age(now));
        let target = history.new_master.clone().unwrap_or_else(|| history.old_master.clone());
        let (what, sentence) = match (history.kind, history.outcome) {
            // Each node announces up and down from its own observations.
            (Kind::ReplicaEvent, _) => {
                (What::ReplicaEvent { addr: history.old_master.clone() }, history.reason.clone())
            }
            // Already announced as a change of master.
            (Kind::Adoption, _) => return,
            (Kind::Failover | Kind::ManualFailover, Outcome::Done | Outcome::Running) => (
                What::FailoverDone { new_master: target.clone() },
                format!("the failover to {target} finished after {took:.1} ms"),
            ),
            (Kind::Failover | Kind::ManualFailover, Outcome::Failed) => {
                (What::FailoverFailed, format!("the failover failed: {}", history.reason))
            }
            (Kind::Failover | Kind::ManualFailover, Outcome::Vetoed) => {
                (What::FailoverVetoed, format!("the failover was vetoed: {}", history.reason))
            }
            (Kind::Failover | Kind::ManualFailover, Outcome::Undone) => (
                What::FailoverUndone,
                format!(
                    "the failover is no longer needed, and nothing was changed: {}",
                    history.reason
                ),
            ),
            (Kind::Switchover, Outcome::Done | Outcome::Running) => (
                What::SwitchoverDone { new_master: target.clone() },
                format!("the switchover to {target} finished after {took:.1} ms"),
            ),
            (Kind::Switchover, Outcome::Undone | Outcome::Vetoed) => (
                What::SwitchoverUndone,
                format!(
                    "the switchover was undone, and {target} remains the master: {}",
                    history.reason
                ),
            ),
            (Kind::Switchover, Outcome::Failed) => {
                (What::SwitchoverFailed, format!("the switchover failed: {}", history.reason))
            }
            // A change of a master's fence, which is complete as soon as it is decided.
            (Kind::Repair, Outcome::Done) if history.steps.is_empty() => {
                (What::Repaired { addr: history.old_master.clone() }, history.reason.clone())
            }
            (Kind::Demotion | Kind::Repair, Outcome::Done | Outcome::Running) => (
                What::Repaired { addr: history.old_master.clone() },
                format!("{}: done after {took:.1} ms", history.reason),
            ),
            (
                Kind::Demotion | Kind::Repair,
                Outcome::Failed | Outcome::Vetoed | Outcome::Undone,
            ) => (
                What::RepairFailed { addr: history.old_master.clone() },
                format!("repair failed: {}", history.reason),
            ),
        };
        self.publish(now, what, sentence);
    }
}
