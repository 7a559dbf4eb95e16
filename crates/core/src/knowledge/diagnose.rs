//! The named conclusion about a group, with a one-sentence reason.
//!
//! The first problem counts: of the nodes, of the [`master`], then of the [`replicas`].

mod master;
mod replicas;

use super::See;
use super::conclusion::Dissent;
use super::context::Context;
use super::diagnosis::Diagnosis;
use super::elect::{describe_drawbacks, judge};
use crate::sentence::list;
use crate::time::ago;
use crate::view::{How, State};
use crate::watch::{Death, Watch};

/// A diagnosis and its reason.
type DiagnosisWithReason = (Diagnosis, String);

impl See<'_> {
    /// The reason of the current diagnosis, with current figures if the diagnosis still holds.
    pub(crate) fn reason(&self, dissent: Option<&Dissent>) -> String {
        let (diagnosis, reason) = self.diagnose(dissent);
        let reason = if diagnosis == self.conclusion.diagnosis() {
            reason
        } else if self.conclusion.diagnosis() == Diagnosis::Healthy
            && self.record.roles_are_changing()
        {
            // The stored reason is as old as the diagnosis, and may name another master.
            "the roles of its servers are being changed".to_owned()
        } else if self.conclusion.over_at().is_some() {
            format!("{}; this problem comes and goes", self.conclusion.reason())
        } else {
            self.conclusion.reason().to_owned()
        };
        let parts = [Some(reason), self.describe_replica_owned_by_other(), self.describe_fencing()];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// Diagnoses the group. `dissent` is what speaks against the death of its master.
    pub(crate) fn diagnose(&self, dissent: Option<&Dissent>) -> DiagnosisWithReason {
        let master = &self.record.master;
        let Some(watch) = self.master() else {
            return (Diagnosis::NotYetSeen, format!("{master} is not monitored yet"));
        };
        if !self.ctx.led {
            let why =
                "no leader is known, so no node acts on any group; this node continues to monitor";
            return (Diagnosis::QuorumLost, why.to_owned());
        }
        let shared = self.describe_shared_master().map(|why| (Diagnosis::MasterMisconfigured, why));
        // Only the owner of an address gets its answers.
        if let Some(shared) = shared.clone().filter(|_| self.is_foreign(master)) {
            return shared;
        }
        let isolated = self.reign.isolated_since().map(|_| Death::Unreachable);
        if let Some(death) = watch.death().or(isolated) {
            return self.dead(watch, death, dissent);
        }
        if let Some(why) = self.too_few_voters() {
            return (Diagnosis::QuorumLost, why);
        }
        let error = watch.describe_error();
        match watch.how() {
            How::Auth => (
                Diagnosis::AuthenticationFailed,
                format!(
                    "the master {master} refuses the login{error}; check redis_user, redis_password and the permissions of \
                     the user"
                ),
            ),
            _ if watch.state() == State::Unknown => {
                (Diagnosis::NotYetSeen, format!("{master} has not answered yet{error}"))
            }
            _ if watch.is_unprobed_since(self.now - self.policy.max_down_time) => (
                Diagnosis::MasterUnreachableFromHere,
                format!(
                    "the master {master} is not monitored from here{error}; check this node's limit of open files, and the \
                     free ports of its host"
                ),
            ),
            How::Busy => {
                let why = format!("the master {master} answers, but serves no clients{error}");
                (Diagnosis::MasterBusy, why)
            }
            How::Misconf => {
                let why = format!("the master {master} refuses writes{error}");
                (Diagnosis::MasterMisconfigured, why)
            }
            How::Loading => {
                let since = ago(self.now, watch.loading_began_at().unwrap_or(self.now));
                let why = format!("the master {master} has been loading its data for {since}");
                (Diagnosis::MasterLoading, why)
            }
            How::Replied | How::Refusing | How::Silent | How::Garbage | How::Unresolved => self
                .wrong_with_master(watch, dissent)
                .or_else(|| self.wrong_role())
                .or_else(|| self.unseen_loss())
                .or(shared)
                .or_else(|| self.wrong_with_replicas())
                .unwrap_or_else(|| self.healthy(watch)),
        }
    }

    /// Says so if too few voters are running to agree that a master is dead.
    fn too_few_voters(&self) -> Option<String> {
        let Context { voters, absent, .. } = *self.ctx;
        let quorum = match self.quorum() {
            Err(why) if !voters.is_empty() => {
                return Some(format!(
                    "{why}, so a dead master would not be replaced; lower the quorum, or add nodes"
                ));
            }
            quorum => quorum.ok()?,
        };
        let names = list(absent, " and ")?;
        let there = voters.iter().filter(|node| !absent.contains(node)).count();
        (there < quorum).then(|| {
            format!(
                "too few nodes are running and reachable ({there} of {}): {quorum} must agree that a master is dead; start {names}, \
                 or remove nodes that are gone for good with DELETE /v1/cluster/members/ADDRESS",
                voters.len()
            )
        })
    }

    /// The finding for a group that can be failed over.
    fn healthy(&self, watch: &Watch) -> DiagnosisWithReason {
        let healthy = self.describe_healthy(watch);
        if let Some(why) = self.describe_flapping() {
            return (Diagnosis::Flapping, format!("{healthy}; {why}"));
        }
        match self.describe_fences_not_durable() {
            Some(why) => (Diagnosis::FencingNotDurable, format!("{healthy}; {why}")),
            None => (Diagnosis::Healthy, healthy),
        }
    }

    fn describe_healthy(&self, watch: &Watch) -> String {
        let master = &self.record.master;
        if let Some(since) = watch.trouble_since() {
            return format!(
                "the master {master} has been suspected to be down for {}",
                ago(self.now, since)
            );
        }
        let mut reason = match self.linked() {
            0 => format!(
                "the master {master} answers, but no replica has a link to it at the moment"
            ),
            1 => format!("the master {master} answers and 1 of its replicas follows it"),
            count => format!("the master {master} answers and {count} of its replicas follow it"),
        };
        let contest = self.contest_since_trouble();
        for addr in self.other_addrs() {
            let Ok(facts) = judge(&contest, addr) else { continue };
            if let Some(poor) = describe_drawbacks(&contest, addr, facts) {
                reason = format!("{reason}; {poor}");
            }
        }
        let down = self.others().filter(|(_, watch)| watch.state() == State::Down);
        let down =
            down.map(|(addr, watch)| format!("{addr} has been down since {}", watch.since()));
        list(down, ", ").map(|down| format!("{reason}; {down}")).unwrap_or(reason)
    }

    /// Why each instance but the master could not be promoted, as one list; `None` if one could.
    fn why_no_candidate(&self) -> Option<String> {
        let why = |(addr, _)| Some(format!("{addr} {}", self.eligible(addr).err()?));
        Some(self.others().map(why).collect::<Option<Vec<_>>>()?.join("; "))
    }
}
