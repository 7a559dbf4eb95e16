//! What is wrong with the other instances, while the recorded master works.

use std::fmt::Display;

use super::DiagnosisWithReason;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::diagnosis::Diagnosis;
use crate::view::State;
use crate::watch::Watch;

impl See<'_> {
    /// An instance that is a second master, or follows another server than the recorded master.
    pub(super) fn wrong_role(&self) -> Option<DiagnosisWithReason> {
        let master = &self.record.master;
        // An instance that answers late would end the report with every probe, and bring it back with every answer.
        let is_reported = matches!(
            self.conclusion.diagnosis(),
            Diagnosis::TwoMasters | Diagnosis::ReplicaOfWrongMaster
        );
        let counts = |watch: &Watch| watch.serves() || is_reported && watch.is_in_doubt();
        let others = || {
            self.others()
                .filter(|(addr, _)| !self.is_the_master_itself(addr))
                .filter_map(|(addr, watch)| Some((addr, watch.facts().filter(|_| counts(watch))?)))
        };
        if let Some((addr, _)) = others().find(|(_, facts)| facts.takes_writes()) {
            let why = format!("{addr} is a master, in addition to the recorded master {master}");
            return Some((Diagnosis::TwoMasters, why));
        }
        others().find_map(|(addr, facts)| {
            if self.is_misled(self.watches.get(addr)?) {
                let name = facts.follows()?;
                let why = format!(
                    "{addr} has a link to {name}, but not the data of the master {master}: on its host that name has led \
                     to another server"
                );
                return Some((Diagnosis::ReplicaOfWrongMaster, why));
            }
            let of = facts.follows().filter(|of| {
                !self.follows_recorded(addr, facts) && !self.is_unrecorded_address_of_master(of)
            })?;
            let why = format!("{addr} follows {of} instead of the recorded master {master}");
            Some((Diagnosis::ReplicaOfWrongMaster, why))
        })
    }

    /// A replica with far more writes than its master. Without a run id, nothing else shows a loss that this node has missed.
    pub(super) fn unseen_loss(&self) -> Option<DiagnosisWithReason> {
        // A replica that is read after its master may only seem to have more. That must neither begin nor end the report.
        let is_reported = self.conclusion.diagnosis() == Diagnosis::MasterRestartedEmpty;
        self.others().find_map(|(addr, watch)| {
            watch.current().filter(|facts| match is_reported {
                true => self.is_ahead_of_master(facts),
                false => self.was_ahead_of_master(watch, facts),
            })?;
            Some((Diagnosis::MasterRestartedEmpty, self.data_at_risk(addr)?))
        })
    }

    /// Why the replicas could not replace the master, or one of them falls behind.
    pub(super) fn wrong_with_replicas(&self) -> Option<DiagnosisWithReason> {
        let master = &self.record.master;
        let is_new = |watch: &Watch| {
            watch.state() == State::Unknown
                && watch.last_reply().is_none()
                && self.now.since(watch.since()) < self.policy.max_down_time
        };
        let waiting = |who: &dyn Display| {
            let why = format!("the master {master} answers; waiting for the first answer of {who}");
            Some((Diagnosis::NotYetSeen, why))
        };
        if let Some((addr, _)) = self.others().find(|(_, watch)| is_new(watch)) {
            return waiting(addr);
        }
        if self.others().next().is_none() {
            let mut listed = self.master_facts().into_iter().flat_map(Facts::replicas);
            if listed.any(|addr| !self.is_foreign(addr)) {
                return waiting(&"its replicas");
            }
            let why =
                format!("the master {master} answers, but has no replica that could replace it");
            return Some((Diagnosis::NoReplicas, why));
        }
        if let Some(why) = self.describe_broken_link() {
            if self.master_refuses_writes() && self.linked() == 0 {
                let why =
                    format!("the fence of the master {master} stops all writes, because {why}");
                return Some((Diagnosis::MasterMisconfigured, why));
            }
            return Some((Diagnosis::ReplicationBroken, why));
        }
        if let Some(why) = self.describe_dead_link() {
            return Some((Diagnosis::ReplicationBroken, why));
        }
        let reasons = self.why_no_candidate()?;
        let why =
            format!("the master {master} answers, but no replica could replace it: {reasons}");
        Some((Diagnosis::NoEligibleReplica, why))
    }
}
