//! One group: what happens to it, what is concluded, and what is done about it.
//!
//! Whatever happens ends in `Group::step`, the one decision table. It runs on every node; only the leader proposes and
//! commands. A server is changed in this order: the change is proposed, the broker commits it, the server is commanded, and the
//! result is proposed. So a new leader finds in the record how far the last one came.
//!
//! # A failover, function by function
//!
//! 1. The connection to the master ends, and the next one is refused. [`Group::ended`] and [`Group::probed`] (`probing.rs`) hear
//!    of it; the replicas are asked at the same time.
//! 2. `Group::step` finds that this node sees the master dead: `sees_dead` in `death.rs`.
//! 3. `consider_failover` (`failover/doubt.rs`) asks the other voters and hears the replicas, until nothing speaks against it.
//! 4. `elect_and_vet` (`failover/vet.rs`) chooses the most advanced replica and asks the hooks. [`Group::vetted`] hears them, and
//!    proposes the failover under a new epoch.
//! 5. [`Group::committed`] (`commits.rs`) takes the decision. `drive_promotion` (`failover/promote.rs`) makes sure that the master is
//!    still dead (`failover/due.rs`), and commands the promotion.
//! 6. [`Group::commanded`] (`commands.rs`) hears the end of the command. `promoted` proposes the new master; when that is
//!    committed, clients and hooks are told.
//! 7. `drive_repointing` (`failover/repoint.rs`) points the other replicas at the new master, and `finish_failover` closes the
//!    change.
//!
//! A switchover (`switchover.rs`) and a repair (`repair.rs`) go the same way: begun by one function, continued by another whenever
//! the group is looked at, and told of the end of their commands by `commands.rs`.

use std::sync::Arc;

use crate::node::{GroupName, Leadership};
use crate::notice::What;
use crate::policy::Policy;
use crate::record::{GroupEntry, Kind, Revision};
use crate::time::{Time, first};
use crate::watch::Watch;

// The state of a group: each file owns one type.
mod backoff;
mod brakes;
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
mod timing;
mod watches;
mod work;

// Events that arrive.
mod commits;
mod probing;
mod request;

// What is true of the servers.
mod corroborate;
mod death;
mod elect;
mod identity;
mod learn;
mod lineage;
mod names;
mod quorum;
mod restart;
mod rules;
mod second_master;
mod strangers;

// What the leader does about it.
mod copies;
mod drift;
mod failover;
mod fencing;
mod pause;
mod repair;
mod switchover;

// What people and hooks are told.
mod diagnose;
mod diagnosis;
mod hooks;
mod notices;
mod replicas;
mod view;

use brakes::Brakes;
use commands::Commands;
use conclusion::Conclusion;
pub use context::Context;
use context::Leading;
use copies::Copies;
use death::Sighting;
pub use diagnosis::Diagnosis;
use lead::Lead;
use member::Members;
use output::Output;
use record::RecordedGroup;
use reign::Reign;
pub(crate) use request::Operation;
use settings::Settings;
use term::Term;
use timing::Timing;
pub(crate) use watches::Watches;
use work::Work;

/// One guarded group.
///
/// Each field is a type whose own file alone changes what is in it.
#[derive(Debug)]
pub struct Group {
    name: GroupName,
    /// The rules that count: those of the configuration, with what was changed on request.
    policy: Settings,
    /// What the nodes agree on.
    record: RecordedGroup,
    /// What this node sees of each instance.
    watches: Watches,
    /// What it remembers of each.
    members: Members,
    /// Full copies, where servers do not find out by themselves that one is due.
    copies: Copies,
    /// What it knows of the recorded master since that is the master.
    reign: Reign,
    /// What forbids a new failover for a while.
    brakes: Brakes,
    /// The present leadership, and what the other nodes see under it.
    term: Term,
    /// What this node does while it leads.
    lead: Lead,
    /// Its commands that are on their way.
    commands: Commands,
    /// What is concluded and shown.
    conclusion: Conclusion,
    /// When it is looked at again without anything new.
    timing: Timing,
    /// What it wants done outside.
    output: Output,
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
            policy: Settings::new(policy, &entry),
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
            timing: Timing::new(now),
            output: Output::new(),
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

    /// Whether more than ages changed since the last call.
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

    /// Something happened.
    fn react(&mut self, ctx: &Context<'_>) {
        self.timing.note_news(ctx.now);
        self.step(ctx);
    }

    /// The one decision table: brings up to date what is known, does what is to be done, and concludes what is shown.
    fn step(&mut self, ctx: &Context<'_>) {
        self.timing.note_decision(ctx.now);
        self.brakes.expire(ctx.now);
        self.lead.unblock(ctx.now);
        if !self.manners().finds_common {
            self.watches.note_standstills(&self.record.master);
        }
        self.note_settled();
        self.check_restart(ctx);
        self.note_second_masters();
        self.share_suspicion(ctx);
        self.conclusion.note_idle(None);
        self.drop_late_request(ctx);
        self.timing.sleep();
        let because = match &ctx.leading() {
            Some(ctx) => self.act(ctx),
            None => Some(self.follow_leader(ctx)),
        };
        self.record_told(ctx);
        if !self.roles_are_changing() && self.record.leaving.is_none() {
            self.conclude(ctx);
        }
        self.conclude_idle(ctx.now, because);
        self.send_due_probes(ctx);
    }

    /// Another node acts, or none does. The sentence says so.
    fn follow_leader(&mut self, ctx: &Context<'_>) -> String {
        self.conclusion.end_veto();
        match ctx.leadership {
            Leadership::Follower { leader } => {
                format!("{leader} is the leader; this node only monitors")
            }
            Leadership::Leader(_) | Leadership::None => {
                "no leader is known; this node only monitors".to_owned()
            }
        }
    }

    /// Does the next thing, unless something forbids it or has to be answered first. The sentence says why nothing is done.
    fn act(&mut self, ctx: &Leading<'_>) -> Option<String> {
        // A command of the fence that does not end is waited for no longer, whatever else is done.
        self.fence_in_flight(ctx);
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
        if self.awaits_answer(ctx) {
            return None;
        }
        self.stop_second_masters(ctx);
        match self.record.saga.as_ref().map(|saga| saga.history.kind) {
            Some(kind) => self.continue_change(ctx, kind),
            None => self.begin(ctx),
        }
    }

    /// Asks the open change for its next step.
    fn continue_change(&mut self, ctx: &Leading<'_>, kind: Kind) -> Option<String> {
        match kind {
            Kind::Failover | Kind::ManualFailover => self.drive_failover(ctx),
            Kind::Switchover => self.drive_switchover(ctx),
            // The last two are done when they are decided, and never found here.
            Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent => {
                self.drive_repair(ctx);
            }
        }
        let waits = self.lead.work().doubt().is_some();
        self.conclusion.veto().filter(|_| waits).map(|veto| veto.why().to_owned())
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
                // The master is looked at again when the request is decided.
                self.lead.work_mut().doubt_until(until.max(doubt.again_at));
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

    /// The master is dead for this node.
    fn replace_master(&mut self, ctx: &Leading<'_>, seen: &Sighting) -> Option<String> {
        // What became of it since it was read last is learned from who follows it, and before anybody is elected: it may have
        // begun another history, and its replicas are the only ones left to tell.
        if self.learn(ctx) {
            return Some(
                "the replication history that the replicas report is recorded first".to_owned(),
            );
        }
        let because = self.consider_failover(ctx, seen);
        // Only this node is cut off from it: a second master that returns must not wait for that.
        if self.conclusion.veto().is_some()
            && self.reached_by(ctx.now, &self.record.master).is_some()
        {
            self.consider_repair(ctx);
        }
        because
    }

    /// The master is not dead: puts right what is wrong beside it, one thing at a time.
    fn maintain(&mut self, ctx: &Leading<'_>) -> Option<String> {
        self.turn_to(Work::Idle);
        self.conclusion.end_veto();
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

    /// Concludes why nothing is done although something is wrong.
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

    /// Names what is so, and tells it when that is another thing than before.
    fn conclude(&mut self, ctx: &Context<'_>) {
        if self.master_is_asked_again() {
            return;
        }
        let symptoms = self.symptoms(ctx);
        let finding = diagnose::diagnose(&symptoms);
        let diagnosis = finding.diagnosis;
        if diagnosis == self.conclusion.diagnosis() {
            return;
        }
        let reason = finding.reason();
        self.output.note_news(true);
        let what = What::Diagnosed {
            name: diagnosis.name().to_owned(),
            healthy: diagnosis == Diagnosis::Healthy,
        };
        self.publish(ctx.now, what, format!("{}: {reason}", diagnosis.name()));
        self.conclusion.conclude(ctx.now, diagnosis, reason);
    }
}
