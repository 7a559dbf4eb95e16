//! What is wrong with the recorded master: it is dead, has lost its data or its role, or refuses writes.

use super::DiagnosisWithReason;
use crate::knowledge::See;
use crate::knowledge::conclusion::Dissent;
use crate::knowledge::diagnosis::Diagnosis;
use crate::knowledge::elect::IN_CLUSTER_MODE;
use crate::knowledge::reign::Restarted;
use crate::record::Phase;
use crate::sentence::size;
use crate::view::State;
use crate::watch::{Death, Watch};

impl See<'_> {
    /// How the master died, or what prevents its replacement.
    pub(super) fn dead(
        &self,
        watch: &Watch,
        death: Death,
        dissent: Option<&Dissent>,
    ) -> DiagnosisWithReason {
        let died = self.describe_death(death);
        let answering = self
            .others()
            .any(|(addr, watch)| watch.state() == State::Up || self.peer_facts(addr).is_some());
        match dissent {
            // The others may see the group, and this node is the one that is cut off.
            Some(Dissent::Contradicted(why)) => {
                if let Some((node, of)) = self.followed_by_unreached_master() {
                    let why = format!(
                        "{died}; however, it reports to {node} that it is a replica of {of}"
                    );
                    return (Diagnosis::MasterBecameReplica, why);
                }
                return (Diagnosis::MasterUnreachableFromHere, format!("{died}; however, {why}"));
            }
            Some(Dissent::QuorumLost(why)) if answering => {
                return (Diagnosis::QuorumLost, format!("{died}; however, {why}"));
            }
            Some(Dissent::QuorumLost(_)) | None => {}
        }
        // A new group has no failover yet that could find a dissent.
        if let Some(node) = self.reached_by(&self.record.master).filter(|_| !self.record.confirmed)
        {
            let why = format!("{died}; however, {node} reaches it");
            return (Diagnosis::MasterUnreachableFromHere, why);
        }
        if !answering {
            let why = match self.others().next() {
                None => format!("{died}; no other instance of the group is known"),
                Some(_) => format!("{died}; no other instance of the group answers either"),
            };
            return (Diagnosis::WholeGroupUnreachable, why);
        }
        if let Some(reasons) = self.why_no_candidate().filter(|_| !self.is_candidate_promoted()) {
            let why = format!("{died}, and no replica can take over: {reasons}");
            return (Diagnosis::NoEligibleReplica, why);
        }
        let first_sign = watch.trouble_since().unwrap_or(watch.since());
        let is_flapping = self.describe_flapping().is_some();
        match self.failover_delay(death, first_sign) {
            Some((_, why)) if is_flapping && self.now < first_sign + self.policy.max_down_time => {
                (Diagnosis::Flapping, format!("{died}; {why}"))
            }
            Some((_, why)) => (Diagnosis::of_death(death), format!("{died}; {why}")),
            None => (Diagnosis::of_death(death), died),
        }
    }

    /// Whether the elected process answers as a master, which the record does not say yet.
    fn is_candidate_promoted(&self) -> bool {
        self.record.promotion().filter(|saga| saga.phase == Phase::Decided).is_some_and(|saga| {
            let facts = self.watches.current_master(&saga.target);
            facts.is_some_and(|facts| facts.run_id == saga.target_run_id)
        })
    }

    /// What is wrong with a master that answers, before its replicas are looked at.
    pub(super) fn wrong_with_master(
        &self,
        watch: &Watch,
        dissent: Option<&Dissent>,
    ) -> Option<DiagnosisWithReason> {
        let master = &self.record.master;
        match self.reign.restarted() {
            Some(Restarted::Emptied) => {
                let against = dissent.map(|dissent| format!("; however, {}", dissent.why()));
                let why = self.describe_death(Death::Emptied) + &against.unwrap_or_default();
                return Some((Diagnosis::MasterRestartedEmpty, why));
            }
            Some(Restarted::Waiting { why, .. } | Restarted::Held(why)) => {
                return Some((Diagnosis::MasterRestartedEmpty, why.clone()));
            }
            // It is too early for an all-clear, and for another warning.
            Some(asking @ Restarted::Asking { .. }) => {
                return Some(self.conclusion.diagnosis()).zip(asking.describe(master));
            }
            Some(Restarted::Kept) | None => {}
        }
        if let Some(of) = watch.facts_since(self.reign.since()).and_then(|facts| facts.follows()) {
            let why = format!("the recorded master {master} is a replica of {of}");
            return Some((Diagnosis::MasterBecameReplica, why));
        }
        if let Some(saga) = self.record.promoted() {
            if let Some(why) = self.describe_stuck_change() {
                return Some((Diagnosis::ReplicationBroken, why));
            }
            if self.other_addrs().all(|addr| self.watches.is_down(addr)) {
                return self.wrong_with_replicas();
            }
            let epoch = saga.history.epoch;
            let mut why = format!(
                "{master} is the master since epoch {epoch}, and the change is being completed"
            );
            if self.now >= self.reign.since() + self.policy.promote_timeout {
                why.extend(self.describe_unlinked().map(|unlinked| format!(": {unlinked}")));
            }
            return Some((Diagnosis::Healthy, why));
        }
        if !watch.facts()?.is_master() {
            let why = format!("{master} was promoted, and has not answered since");
            return Some((Diagnosis::NotYetSeen, why));
        }
        let why = self.misconfigured()?;
        Some((Diagnosis::MasterMisconfigured, format!("the master {master} {why}")))
    }

    /// Why its own configuration makes the master unusable for a group, as the rest of a sentence about it.
    fn misconfigured(&self) -> Option<String> {
        let facts = self.master_facts()?;
        if facts.is_clustered {
            return Some(format!(
                "{IN_CLUSTER_MODE}: it cannot be replaced from here; leave failovers to the cluster itself, or start the \
                 servers with cluster-enabled no"
            ));
        }
        self.why_writes_are_refused().or_else(|| facts.flavor.unfit_port(self.record.master.port()))
    }

    /// Whether the master refuses writes although it answers: by its own settings, or until its fence is lifted.
    pub(crate) fn master_refuses_writes(&self) -> bool {
        self.facts_as_master().is_some_and(|facts| self.is_stopped_by_fence(facts))
            || self.why_writes_are_refused().is_some()
    }

    /// Why a master that answers refuses writes by its own settings, as the rest of a sentence about it.
    fn why_writes_are_refused(&self) -> Option<String> {
        let facts = self.facts_as_master()?;
        if facts.read_only && self.record.switched_from().is_none() {
            return Some(
                "refuses all writes: it was made read-only, by hand or by its start options"
                    .to_owned(),
            );
        }
        if let Some(memory) = facts.memory.filter(|_| facts.is_full()) {
            let (used, max) = (size(memory.used), size(memory.max));
            return Some(format!(
                "refuses writes: it uses {used} of memory and may use {max} (maxmemory)"
            ));
        }
        // With fencing, this program lifts the limit by itself.
        let fence =
            facts.fence.filter(|fence| fence.set.is_on() && self.policy.fence().is_none())?;
        // `online` leaves out replicas that are a little late, and still count for the master.
        let (needs, has) = (fence.set.to_write, self.linked().max(fence.online as usize));
        (has < needs as usize).then(|| {
            format!("refuses writes: min-replicas-to-write is {needs}, and the number of its working replicas is {has}")
        })
    }
}
