//! One group: its events, its diagnosis and the actions that follow.
//!
//! Every event ends in `Group::step`, the only decision table. It runs on every node; only the leader proposes and commands.
//! A server is changed in this order: the leader proposes the change, the broker commits it, the leader commands the server
//! and proposes the result. The record therefore shows a new leader how far the previous one got.
//!
//! # A failover, function by function
//!
//! 1. The connection to the master ends, and the next one is refused. [`Group::ended`] and [`Group::probed`] (`probing.rs`)
//!    receive these events; the replicas are probed at the same time.
//! 2. `Group::step` finds that this node sees the master dead: `sees_dead` in `death.rs`.
//! 3. `consider_failover` (`failover/doubt.rs`) asks the other voters and the replicas, until no objection remains.
//! 4. `elect_and_vet` (`failover/vet.rs`) chooses the most advanced replica and asks the hooks. [`Group::vetted`] receives
//!    their answer, and proposes the failover under a new epoch.
//! 5. [`Group::committed`] (`commits.rs`) receives the decision. `drive_promotion` (`failover/promote.rs`) checks that the
//!    master is still dead (`failover/due.rs`), and commands the promotion.
//! 6. [`Group::commanded`] (`commands.rs`) receives the result of the command. `propose_new_master` (`candidate.rs`)
//!    proposes it; when that is committed, clients and hooks are notified.
//! 7. `drive_repointing` (`repoint.rs`) points the other replicas at the new master, and `finish_change` closes
//!    the change.
//!
//! A switchover (`switchover.rs`) and a repair (`repair.rs`) work the same way: one function begins the change, another
//! continues it at each step of the group, and `commands.rs` delivers the results of its commands.

use std::sync::Arc;

use crate::addr::Addr;
use crate::node::{GroupName, Leadership};
use crate::notice::What;
use crate::policy::Policy;
use crate::record::{GroupEntry, Kind, Phase, Revision};
use crate::time::{Time, first};
use crate::watch::Watch;

// The state of a group: each file owns one type.
mod backoff;
mod brakes;
mod candidate;
mod commands;
mod conclusion;
mod context;
mod lead;
mod member;
mod output;
mod record;
mod reign;
mod settings;
mod term;
mod watches;
mod work;

// Events that arrive.
mod commits;
mod probing;
mod request;

// Conclusions about the servers.
mod adoption;
mod amounts;
mod contest;
mod copies;
mod corroborate;
mod death;
mod drift;
mod elect;
mod identity;
mod learn;
mod lineage;
mod names;
mod quorum;
mod readings;
mod restart;
mod rules;
mod second_master;
mod settled;
mod strangers;

// The procedures of the leader. None of them calls another.
mod failover;
mod fencing;
mod pause;
mod repair;
mod repoint;
mod switchover;

// Reports to operators and hooks.
mod diagnose;
mod diagnosis;
mod hooks;
mod notices;
mod replicas;
mod view;

use brakes::Brakes;
use commands::Commands;
pub(crate) use commits::Uncommitted;
use conclusion::Conclusion;
pub use context::Context;
use context::Leading;
use copies::Copies;
use death::SeenDeath;
pub use diagnosis::Diagnosis;
use lead::Lead;
use member::Members;
use output::GroupOutput;
use probing::Probing;
use record::RecordedGroup;
use reign::Reign;
pub(crate) use request::{ChangeKind, RequestedChange};
use settings::GroupPolicy;
use term::Term;
pub(crate) use watches::Watches;
use work::{Alarm, Work};

/// One guarded group.
///
/// Each field has its own type, and only the file of that type changes its contents.
#[derive(Debug)]
pub struct Group {
    name: GroupName,
    /// The effective policy: the configuration, plus the settings that were changed on request.
    policy: GroupPolicy,
    /// What the nodes agree on.
    record: RecordedGroup,
    /// What this node sees of each instance.
    watches: Watches,
    /// What this node remembers of each instance.
    members: Members,
    /// Full copies, for servers that do not detect by themselves that they need one.
    copies: Copies,
    /// What this node has learned about the recorded master since it became the master.
    reign: Reign,
    /// Conditions that temporarily forbid a new failover.
    brakes: Brakes,
    /// The present leadership, and what the other nodes see under it.
    term: Term,
    /// What this node does while it leads.
    lead: Lead,
    /// This node's commands in flight.
    commands: Commands,
    /// The current diagnosis.
    conclusion: Conclusion,
    /// When the group is evaluated again if no event arrives.
    alarm: Alarm,
    /// Whether the instances are probed, and when their answers are worth a decision.
    probing: Probing,
    /// The actions that the driver has to carry out.
    output: GroupOutput,
}

impl Group {
    /// Begins to guard a group that was committed.
    pub fn new(
        now: Time,
        name: GroupName,
        policy: Arc<Policy>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Self {
        let watches = entry
            .instances
            .keys()
            .map(|addr| (addr.clone(), Watch::new(now, addr, &policy)))
            .collect();
        Self {
            name,
            policy: GroupPolicy::new(policy, &entry),
            record: RecordedGroup::new(now, entry, revision),
            watches,
            members: Members::default(),
            copies: Copies::default(),
            reign: Reign::begin(now),
            brakes: Brakes::default(),
            term: Term::begin(now),
            lead: Lead::default(),
            commands: Commands::default(),
            conclusion: Conclusion::new(now),
            alarm: Alarm::default(),
            probing: Probing::new(now),
            output: GroupOutput::new(),
        }
    }

    /// The committed entry.
    pub fn entry(&self) -> &GroupEntry {
        &self.record
    }

    /// The revision of the committed entry.
    pub fn revision(&self) -> Revision {
        self.record.revision()
    }

    /// Whether anything other than ages changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        self.output.take_news()
    }

    /// Time passed. Spurious calls are harmless.
    pub fn handle_timeout(&mut self, ctx: &Context<'_>) {
        let mut changed = false;
        let mut turned = Vec::new();
        for (addr, watch) in &mut self.watches {
            if watch.timeout(&self.policy) > ctx.now {
                continue;
            }
            let before = (watch.shown_state(), watch.since());
            watch.share_looks(ctx.crowd, &self.policy);
            changed |= watch.update(ctx.now, &self.policy);
            if watch.shown_state() != before.0 {
                turned.push((addr.clone(), before));
            }
        }
        for (addr, before) in turned {
            self.announce_state(ctx.now, &addr, before);
        }
        self.output.note_news(changed);
        if changed {
            self.react(ctx);
        } else if self.work_timeout().is_some_and(|at| at <= ctx.now) {
            self.step(ctx);
        }
        self.send_due_probes(ctx);
    }

    /// When `handle_timeout` wants to be called next.
    pub fn poll_timeout(&self) -> Option<Time> {
        first([self.probe_timeout(), self.work_timeout()])
    }

    /// What this node sees of the recorded master.
    fn master(&self) -> Option<&Watch> {
        self.watches.get(&self.record.master)
    }

    /// What this node sees of all instances except the recorded master.
    fn others(&self) -> impl DoubleEndedIterator<Item = (&Addr, &Watch)> {
        self.watches.except(&self.record.master)
    }

    /// Forgets the operations in progress, which belonged to the old term. The record says where to continue.
    fn begin_term(&mut self, now: Time) {
        (self.term, self.lead) = (Term::begin(now), Lead::default());
        self.commands.leadership_changed();
        self.copies.leadership_changed();
    }

    /// Evaluates the group after an event.
    fn react(&mut self, ctx: &Context<'_>) {
        self.probing.note_news(ctx.now);
        self.step(ctx);
    }

    /// The only decision table: updates the known state, takes the actions that are due, and updates the diagnosis.
    fn step(&mut self, ctx: &Context<'_>) {
        self.probing.note_decision(ctx.now);
        self.brakes.expire(ctx.now);
        self.lead.unblock(ctx.now);
        if !self.manners().finds_common {
            self.watches.note_standstills(&self.record.master);
        }
        self.note_settled();
        self.note_keys_left();
        self.check_restart(ctx);
        self.note_second_masters();
        self.share_suspicion(ctx);
        self.conclusion.note_idle(None);
        self.drop_late_request(ctx);
        self.alarm.clear();
        let because = match &ctx.leading() {
            Some(ctx) => self.act(ctx),
            None => Some(self.follow_leader(ctx)),
        };
        self.record_deliveries(ctx);
        if !self.record.roles_are_changing() && self.record.leaving.is_none() {
            self.conclude(ctx);
        }
        self.conclude_idle(ctx.now, because);
        self.send_due_probes(ctx);
    }

    /// This node is not the leader. Returns a sentence that says so.
    fn follow_leader(&mut self, ctx: &Context<'_>) -> String {
        self.conclusion.end_dissent();
        match ctx.leadership {
            Leadership::Follower { leader } => {
                format!("{leader} is the leader; this node only monitors")
            }
            Leadership::Leader(_) | Leadership::None => {
                "no leader is known; this node only monitors".to_owned()
            }
        }
    }

    /// Takes the next action, unless it is forbidden or waits for an answer. Returns the reason if no action is taken.
    fn act(&mut self, ctx: &Leading<'_>) -> Option<String> {
        // The wait for a fencing command must time out on every path below.
        self.wait_for_fence(ctx);
        if self.lead.blocked().is_none() && self.drive_leaving(ctx) {
            return None;
        }
        if let Some(why) = self.keep_halted(ctx) {
            return Some(why);
        }
        if let Some((_, why)) = self.lead.blocked() {
            return Some(why.clone());
        }
        if let Some(why) = self.keep_paused(ctx) {
            return Some(why);
        }
        if self.wait_for_answer(ctx) {
            return None;
        }
        self.stop_second_masters(ctx);
        match self.record.saga.as_ref().map(|saga| (saga.history.kind, saga.phase)) {
            Some((kind, phase)) => self.continue_change(ctx, kind, phase),
            None => self.begin(ctx),
        }
    }

    /// Chooses the procedure that continues the open change, which another leader may have begun.
    fn continue_change(&mut self, ctx: &Leading<'_>, kind: Kind, phase: Phase) -> Option<String> {
        match (kind, phase) {
            // The last two kinds are complete as soon as they are decided, so they never occur here.
            (Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent, _) => {
                self.drive_repair(ctx);
            }
            (Kind::Failover | Kind::ManualFailover, Phase::Decided) => self.drive_promotion(ctx),
            (Kind::Failover | Kind::ManualFailover, Phase::Promoted) => self.drive_repointing(ctx),
            (Kind::Switchover, Phase::Decided) | (_, Phase::Demoting | Phase::Undoing) => {
                self.drive_switchover(ctx);
            }
            (Kind::Switchover, Phase::Promoted) => {
                // The writes on the old master are still paused.
                self.drive_switchover(ctx);
                self.drive_repointing(ctx);
            }
        }
        let waits = self.lead.work().doubt().is_some();
        self.conclusion.dissent().filter(|_| waits).map(|dissent| dissent.why().to_owned())
    }

    /// Begins a change, if one is needed.
    fn begin(&mut self, ctx: &Leading<'_>) -> Option<String> {
        if !self.record.confirmed {
            self.register(ctx);
            return Some(
                "the master has never reported to be a master, so the members of the group are unknown"
                    .to_owned(),
            );
        }
        if self.lead.request.is_open() && self.consider_request(ctx) {
            if let Some((doubt, until)) = self.lead.work().doubt().zip(self.request_due()) {
                // The master is checked again when the request is decided.
                self.lead.work_mut().doubt_until(until.max(doubt.again_at()));
            }
            return None;
        }
        if self.master_is_asked_again() {
            self.lead.work_mut().doubt_until(ctx.now + self.policy.check_interval);
            return Some("this node was paused; checking the master again".to_owned());
        }
        match self.sees_dead(ctx.now) {
            Some(seen) => self.replace_master(ctx, &seen),
            None => self.maintain(ctx),
        }
    }

    /// Handles a master that this node considers dead.
    fn replace_master(&mut self, ctx: &Leading<'_>, seen: &SeenDeath) -> Option<String> {
        // Learn from the replicas before the election: the master may have begun a new replication history since it was last
        // read, and only they can still report that.
        if self.learn(ctx) {
            return Some(
                "the replication history that the replicas report is recorded first".to_owned(),
            );
        }
        let because = self.consider_failover(ctx, seen);
        // Only this node is cut off from the master. That must not delay the repair of a second master that returns.
        if self.conclusion.dissent().is_some()
            && self.reached_by(ctx.now, &self.record.master).is_some()
        {
            self.consider_repair(ctx);
        }
        because
    }

    /// Repairs other faults, one at a time, while the master is not dead.
    fn maintain(&mut self, ctx: &Leading<'_>) -> Option<String> {
        self.turn_to(Work::Idle);
        self.conclusion.end_dissent();
        if self.watches.serving(&self.record.master).is_some() {
            self.brakes.release();
        }
        if let Some(why) = self.consider_deposed(ctx) {
            self.note_replicas(ctx);
            return Some(why).filter(|_| self.lead.work().is_idle());
        }
        if self.lead.work().is_proposing() || self.learn(ctx) {
            return None;
        }
        let because = self.consider_repair(ctx);
        self.consider_fencing(ctx);
        self.note_replicas(ctx);
        because
    }

    /// Records why no action is taken although the group is unhealthy.
    fn conclude_idle(&mut self, now: Time, because: Option<String>) {
        let diagnosis = self.conclusion.diagnosis();
        if diagnosis == Diagnosis::Healthy {
            return;
        }
        let work = self.lead.work();
        let is_idle = (work.is_idle() || work.doubt().is_some()) && self.record.saga.is_none();
        let by_itself = || diagnosis.why_idle().filter(|_| is_idle).map(str::to_owned);
        let flapping = || self.brakes.describe_flapping(now, &self.policy).filter(|_| is_idle);
        let because = because.or_else(by_itself).or_else(flapping);
        self.conclusion.note_idle(because);
    }

    /// Diagnoses the group, and publishes the diagnosis if it changed.
    fn conclude(&mut self, ctx: &Context<'_>) {
        if self.master_is_asked_again() {
            return;
        }
        let assessment = diagnose::diagnose(self, ctx);
        let diagnosis = assessment.diagnosis;
        if diagnosis == self.conclusion.diagnosis() {
            return;
        }
        let reason = assessment.reason();
        self.output.note_news(true);
        let what = What::Diagnosed {
            name: diagnosis.name().to_owned(),
            healthy: diagnosis == Diagnosis::Healthy,
        };
        self.publish(ctx.now, what, format!("{}: {reason}", diagnosis.name()));
        self.conclusion.conclude(ctx.now, diagnosis, reason);
    }
}
