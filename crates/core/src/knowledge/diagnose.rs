//! The named conclusion about a group, with a one-sentence reason.

use std::fmt::Display;
use std::time::Duration;

use super::See;
use super::conclusion::Dissent;
use super::context::Context;
use super::diagnosis::Diagnosis;
use super::elect::{IN_CLUSTER_MODE, describe_drawbacks, judge, size};
use super::identity::same_process;
use super::reign::Restarted;
use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::record::Phase;
use crate::time::ago;
use crate::view::{How, State};
use crate::watch::{Death, Watch};

/// How long a replica may wait for its first copy: a master begins it 5 s after the first request, for all replicas that
/// have asked by then (`repl-diskless-sync-delay`), and the link is down meanwhile.
const FIRST_COPY_WITHIN: Duration = Duration::from_secs(10);

/// A diagnosis and its reason.
type Finding = (Diagnosis, String);

impl See<'_> {
    /// The reason of the current diagnosis, with current figures if the diagnosis still holds.
    pub(crate) fn reason(&self, dissent: Option<&Dissent>) -> String {
        let (diagnosis, reason) = self.diagnose(dissent);
        let reason = if diagnosis == self.conclusion.diagnosis() {
            reason
        } else if self.conclusion.over_at().is_some() {
            format!("{}; this problem comes and goes", self.conclusion.reason())
        } else {
            self.conclusion.reason().to_owned()
        };
        match self.describe_fencing() {
            Some(fencing) => format!("{reason}; {fencing}"),
            None => reason,
        }
    }

    /// Diagnoses the group. `dissent` is what speaks against the death of its master.
    pub(crate) fn diagnose(&self, dissent: Option<&Dissent>) -> Finding {
        let master = &self.record.master;
        let Some(watch) = self.master() else {
            return (Diagnosis::NotYetSeen, format!("{master} is not monitored yet"));
        };
        if !self.ctx.led {
            let why =
                "no leader is known, so no node acts on any group; this node continues to monitor";
            return (Diagnosis::QuorumLost, why.to_owned());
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
                .or_else(|| self.wrong_with_replicas())
                .unwrap_or_else(|| self.healthy(watch)),
        }
    }

    /// Says so if too few voters are running to agree that a master is dead.
    fn too_few_voters(&self) -> Option<String> {
        let Context { voters, absent, .. } = *self.ctx;
        let quorum = match self.policy.quorum_of(voters.len()) {
            Err(why) if !voters.is_empty() => {
                return Some(format!(
                    "{why}, so a dead master would not be replaced; lower the quorum, or add nodes"
                ));
            }
            quorum => quorum.ok().filter(|_| !absent.is_empty())?,
        };
        let there = voters.iter().filter(|node| !absent.contains(node)).count();
        let names: Vec<String> = absent.iter().map(ToString::to_string).collect();
        (there < quorum).then(|| {
            format!(
                "too few nodes are running and reachable ({there} of {}): {quorum} must agree that a master is dead; start {}, \
                 or remove nodes that are gone for good with DELETE /v1/cluster/members/ADDRESS",
                voters.len(),
                names.join(" and ")
            )
        })
    }

    fn dead(&self, watch: &Watch, death: Death, dissent: Option<&Dissent>) -> Finding {
        let died = self.describe_death(death);
        let answering = self.others().any(|(addr, watch)| {
            watch.state() == State::Up || self.term.facts(self.now, &self.policy, addr).is_some()
        });
        match dissent {
            // The others may see the group, and this node is the one that is cut off.
            Some(Dissent::Contradicted(why)) => {
                if let Some((node, of)) = self.followed_by_unreached_master() {
                    let why =
                        format!("{died}, but it reports to {node} that it is a replica of {of}");
                    return (Diagnosis::MasterBecameReplica, why);
                }
                return (Diagnosis::MasterUnreachableFromHere, format!("{died}, but {why}"));
            }
            Some(Dissent::QuorumLost(why)) if answering => {
                return (Diagnosis::QuorumLost, format!("{died}, but {why}"));
            }
            Some(Dissent::QuorumLost(_)) | None => {}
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
        let sign = watch.trouble_since().unwrap_or(watch.since());
        let is_flapping = self.failovers.is_flapping(self.now, &self.policy);
        match self.failover_delay(death, sign) {
            Some((_, why)) if is_flapping && self.now < sign + self.policy.max_down_time => {
                (Diagnosis::Flapping, format!("{died}; {why}"))
            }
            Some((_, why)) => (Diagnosis::of_death(death), format!("{died}; {why}")),
            None => (Diagnosis::of_death(death), died),
        }
    }

    /// Whether the elected process answers as a master, which the record does not say yet.
    fn is_candidate_promoted(&self) -> bool {
        let saga = self.record.saga.as_ref().filter(|saga| saga.phase == Phase::Decided);
        saga.filter(|saga| saga.history.kind.promotes()).is_some_and(|saga| {
            let facts = self.watches.current_master(&saga.target);
            facts.is_some_and(|facts| facts.run_id == saga.target_run_id)
        })
    }

    /// What is wrong with a master that answers, before its replicas are looked at.
    fn wrong_with_master(&self, watch: &Watch, dissent: Option<&Dissent>) -> Option<Finding> {
        let master = &self.record.master;
        match self.reign.restarted() {
            Some(Restarted::Emptied) => {
                let but = dissent.map(|dissent| format!(", but {}", dissent.why()));
                let why = self.describe_death(Death::Emptied) + &but.unwrap_or_default();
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
        if let Some(saga) = self.record.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted) {
            if let Some(why) = self.describe_stuck_change() {
                return Some((Diagnosis::ReplicationBroken, why));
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
        let fence = self.policy.fence().and_then(|_| self.facts_as_master()?.fence);
        fence.is_some_and(|fence| fence.set.is_on() && fence.online == 0)
            || self.why_writes_are_refused().is_some()
    }

    /// Why a master that answers refuses writes by its own settings, as the rest of a sentence about it.
    fn why_writes_are_refused(&self) -> Option<String> {
        let facts = self.master_facts().filter(|facts| facts.is_master())?;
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

    /// The number of replicas that answer and have a link.
    fn linked(&self) -> usize {
        self.others().filter(|(_, watch)| watch.current().is_some_and(Facts::link_up)).count()
    }

    /// An instance that is a second master, or follows another server than the recorded master.
    fn wrong_role(&self) -> Option<Finding> {
        let master = &self.record.master;
        // An instance that answers late would end the report with every probe, and bring it back with every answer.
        let is_reported = matches!(
            self.conclusion.diagnosis(),
            Diagnosis::TwoMasters | Diagnosis::ReplicaOfWrongMaster
        );
        let counts = |watch: &Watch| watch.serves() || is_reported && watch.is_in_doubt();
        let others = || {
            self.others()
                .filter_map(|(addr, watch)| Some((addr, watch.facts().filter(|_| counts(watch))?)))
        };
        let is_itself =
            |facts| self.master_facts().is_some_and(|master| same_process(master, facts));
        if let Some((addr, _)) =
            others().find(|(_, facts)| facts.takes_writes() && !is_itself(facts))
        {
            let why = format!("{addr} is a master, in addition to the recorded master {master}");
            return Some((Diagnosis::TwoMasters, why));
        }
        others().find_map(|(addr, facts)| {
            let of = facts.follows().filter(|_| !self.follows_recorded(addr, facts))?;
            let why = format!("{addr} follows {of} instead of the recorded master {master}");
            Some((Diagnosis::ReplicaOfWrongMaster, why))
        })
    }

    /// A replica with far more writes than its master. Without a run id, nothing else shows a loss that this node has missed.
    fn unseen_loss(&self) -> Option<Finding> {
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
    fn wrong_with_replicas(&self) -> Option<Finding> {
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
            let role = self.master_facts().map(|facts| &facts.role);
            if matches!(role, Some(Role::Master { replicas }) if !replicas.is_empty()) {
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
        let mut up = self.others().filter(|(_, watch)| watch.state() == State::Up);
        if let Some((addr, _)) = up.find(|(addr, _)| self.watches.is_unfed(addr)) {
            let why = format!(
                "{addr} receives nothing from {master} although its link is up: check the network between them, and restart \
                 the replica if this lasts"
            );
            return Some((Diagnosis::ReplicationBroken, why));
        }
        let reasons = self.why_no_candidate()?;
        let why =
            format!("the master {master} answers, but no replica could replace it: {reasons}");
        Some((Diagnosis::NoEligibleReplica, why))
    }

    /// Names the replicas that answer and do not receive the writes of a new master that serves; `None` if all do.
    pub(crate) fn describe_unlinked(&self) -> Option<String> {
        self.watches.serving(&self.record.master)?;
        let is_unlinked = |addr: &&Addr| {
            let is_linked = |facts| self.record.follows_master(facts) && Facts::link_up(facts);
            let is_replica = self.record.is_attached(addr) && self.is_ours(addr);
            is_replica && self.watches.current(addr).is_some_and(|facts| !is_linked(facts))
        };
        let addrs = self.others().map(|(addr, _)| addr).filter(is_unlinked);
        let addrs: Vec<String> = addrs.map(Addr::to_string).collect();
        let verb = if addrs.len() == 1 { "has" } else { "have" };
        (!addrs.is_empty())
            .then(|| format!("{} {verb} no link to the new master yet", addrs.join(", ")))
    }

    /// Names a replica that was pointed at the new master, and has had the time to connect or to begin a copy.
    fn describe_stuck_change(&self) -> Option<String> {
        let is_stuck = |(addr, watch): &(&Addr, &Watch)| {
            self.follows(addr, watch.standing_since() + FIRST_COPY_WITHIN)
                && self.is_link_broken(watch)
        };
        let ((addr, _), master) = (self.others().find(is_stuck)?, &self.record.master);
        Some(format!(
            "{addr} gets no link to the new master {master}: check its masterauth, its log, and the network between them"
        ))
    }

    /// Whether the link of a replica has been down for so long that it is not expected to come up by itself.
    pub(crate) fn is_link_broken(&self, watch: &Watch) -> bool {
        // The link of LedisDB can flicker, so one reading does not show that it stays down.
        let facts = watch.current().filter(|facts| facts.asked_at > watch.standing_since());
        let Some(Role::Replica { link: Link::Down { since_secs }, .. }) =
            facts.map(|facts| &facts.role)
        else {
            return false;
        };
        let first = if since_secs.is_none() { FIRST_COPY_WITHIN } else { Duration::ZERO };
        self.now.since(watch.standing_since()) >= self.policy.max_down_time.max(first)
    }

    /// Names a replica whose link is broken, or was reported so and may only flicker.
    fn describe_broken_link(&self) -> Option<String> {
        let tells_time = self.manners().tells_last_io;
        let was_broken = self.conclusion.diagnosis() == Diagnosis::ReplicationBroken;
        self.others().rev().find_map(|(addr, watch)| {
            let facts = watch.current()?;
            let Role::Replica { link, .. } = &facts.role else { return None };
            let is_linked = self.is_linked_since(facts, watch.standing_since());
            let flickers = !tells_time && was_broken && !is_linked && !facts.is_syncing();
            (flickers || self.is_link_broken(watch)).then(|| match link {
                Link::Down { since_secs: None } => format!(
                    "{addr} has not completed a synchronisation with its master since it became a replica"
                ),
                Link::Down { since_secs: Some(secs) } if tells_time => {
                    format!("the link of {addr} to its master has been down for {secs} s")
                }
                Link::Down { .. } | Link::Up { .. } | Link::Syncing => {
                    format!("the link of {addr} to its master is down")
                }
            })
        })
    }

    /// The finding for a group that can be failed over.
    fn healthy(&self, watch: &Watch) -> Finding {
        let healthy = self.describe_healthy(watch);
        if let Some(why) = self.failovers.describe_flapping(self.now, &self.policy) {
            return (Diagnosis::Flapping, format!("{healthy}; {why}"));
        }
        match self.describe_fences_not_durable() {
            Some(why) => (Diagnosis::FencingNotDurable, format!("{healthy}, but {why}")),
            None => (Diagnosis::Healthy, healthy),
        }
    }

    fn describe_healthy(&self, watch: &Watch) -> String {
        let master = &self.record.master;
        if let Some(since) = watch.trouble_since() {
            return format!("the master {master} has been in doubt for {}", ago(self.now, since));
        }
        let mut reason = match self.linked() {
            0 => format!(
                "the master {master} answers, but no replica has a link to it at the moment"
            ),
            1 => format!("the master {master} answers and 1 of its replicas follows it"),
            count => format!("the master {master} answers and {count} of its replicas follow it"),
        };
        let contest = self.contest_since_trouble();
        for (addr, _) in self.others() {
            let Ok(facts) = judge(&contest, addr) else { continue };
            if let Some(poor) = describe_drawbacks(&contest, addr, facts) {
                reason = format!("{reason}; {poor}");
            }
        }
        let down = self.others().filter(|(_, watch)| watch.state() == State::Down);
        let down: Vec<String> = down
            .map(|(addr, watch)| format!("{addr} has been down since {}", watch.since()))
            .collect();
        if down.is_empty() { reason } else { format!("{reason}; {}", down.join(", ")) }
    }

    /// Why each instance but the master could not be promoted, as one list; `None` if one could.
    fn why_no_candidate(&self) -> Option<String> {
        let why = |(addr, _)| Some(format!("{addr} {}", self.eligible(addr).err()?));
        Some(self.others().map(why).collect::<Option<Vec<_>>>()?.join("; "))
    }
}
