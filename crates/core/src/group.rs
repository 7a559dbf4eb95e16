//! One group: what is known of it, and which procedure acts on that.
//!
//! Every event updates the `Knowledge`, and ends in `Group::step`. That runs on every node. On the leader it goes on to
//! `Lead::act`, the only decision table, which lets one of the `procedures` look at the group and write into a `Plan`.
//!
//! A server is changed in this order: the leader proposes the change, the broker commits it, the leader commands the server
//! and proposes the result. The record therefore shows a new leader how far the previous one got.
//!
//! # A failover, function by function
//!
//! 1. The connection to the master ends, and the next one is refused. [`Group::ended`] and [`Group::probed`] receive these
//!    events; the replicas are probed at the same time.
//! 2. `Lead::begin` finds that this node sees the master dead: `See::sees_dead`.
//! 3. `Failover::consider` asks the other voters and the replicas, until no objection remains.
//! 4. `Failover::elect_and_vet` chooses the most advanced replica and asks the hooks. `Failover::vetted` receives their answer,
//!    and proposes the failover under a new epoch.
//! 5. [`Group::committed`] receives the decision. `Lead::continue_change` finds it in the record, and `Failover::promote`
//!    checks that the master is still dead, and commands the promotion.
//! 6. [`Group::commanded`] receives the result. `Plan::propose_new_master` proposes it; when that is committed, clients and
//!    hooks are notified.
//! 7. `Repoint::look` points the other replicas at the new master, and closes the change.

use std::sync::Arc;

use crate::knowledge::Knowledge;
use crate::knowledge::death::SeenDeath;
use crate::mutation::Mutation;
use crate::node::{GroupName, Leadership};
use crate::plan::commands::Owner;
use crate::plan::{Orders, Plan};
use crate::policy::Policy;
use crate::procedures::failover::Failover;
use crate::procedures::fencing::Fences;
use crate::procedures::learn::{Learning, register};
use crate::procedures::pause::Pause;
use crate::procedures::repair::Repair;
use crate::procedures::replicas::ReplicaReports;
use crate::procedures::repoint::Repoint;
use crate::procedures::request::OpenRequest;
use crate::procedures::switchover::Switchover;
use crate::record::outbox::Deliveries;
use crate::record::{GroupEntry, Kind, Phase, Revision, Saga};
use crate::time::Time;

// The events that arrive.
mod commits;
mod hooks;
mod lead;
mod probing;
mod requests;
mod voting;

// What operators see.
mod notices;
mod view;

pub use crate::knowledge::context::Context;
pub use crate::knowledge::diagnosis::Diagnosis;
pub(crate) use commits::Uncommitted;
use probing::Probing;
use voting::Suspicion;

/// One guarded group.
#[derive(Debug)]
pub struct Group {
    /// What this node knows.
    knowledge: Knowledge,
    /// What this node does while it leads.
    lead: Lead,
    /// What it has asked for, and is waiting for.
    orders: Orders,
    /// Whether the instances are probed, and when their answers are worth a decision.
    probing: Probing,
    /// What this node has told the other nodes about a master in trouble.
    suspicion: Suspicion,
    /// The events that the leader has delivered to hooks.
    deliveries: Deliveries,
}

/// The procedures of the leader. None of them calls another.
#[derive(Debug, Default)]
struct Lead {
    // Of these three, one runs at a time. Each proposal stops it; the record says where to go on.
    failover: Failover,
    repoint: Repoint,
    repair: Repair,
    // These keep their state through proposals.
    switchover: Switchover,
    request: OpenRequest,
    fencing: Fences,
    pause: Pause,
    learning: Learning,
    replicas: ReplicaReports,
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
        let mut orders = Orders::default();
        orders.note_news(true);
        Self {
            knowledge: Knowledge::new(now, name, policy, entry, revision),
            lead: Lead::default(),
            orders,
            probing: Probing::new(now),
            suspicion: Suspicion::default(),
            deliveries: Deliveries::default(),
        }
    }

    /// The committed entry.
    pub fn entry(&self) -> &GroupEntry {
        &self.knowledge.record
    }

    /// The revision of the committed entry.
    pub fn revision(&self) -> Revision {
        self.knowledge.record.revision()
    }

    /// Evaluates the group after an event.
    fn react(&mut self, ctx: &Context<'_>) {
        self.probing.note_news(ctx.now);
        self.step(ctx);
    }

    /// Updates what is known, takes the actions that are due, and updates the diagnosis.
    fn step(&mut self, ctx: &Context<'_>) {
        self.probing.note_decision(ctx.now);
        self.orders.begin_step(ctx.now);
        self.orders.note_news(self.knowledge.update(ctx));
        self.share_suspicion(ctx);
        self.lead.expire(&self.knowledge.see(ctx), &mut self.orders);
        let because = self.run(ctx, Lead::act).unwrap_or_else(|| Some(self.lead.stand_by(ctx)));
        self.record_deliveries(ctx);
        self.conclude(ctx, because);
        self.send_due_probes(ctx);
    }

    /// Lets procedures look at the group, and carries out their plan. Does nothing unless this node is the leader.
    fn run<T>(
        &mut self,
        ctx: &Context<'_>,
        look: impl FnOnce(&mut Lead, &mut Plan<'_>) -> T,
    ) -> Option<T> {
        let see = self.knowledge.see(ctx);
        let mut plan = Plan::new(&see, &mut self.orders)?;
        let result = look(&mut self.lead, &mut plan);
        if plan.is_proposing() {
            self.lead.stop_all(&mut plan);
        }
        for note in plan.into_notes() {
            self.knowledge.note(ctx.now, note);
        }
        Some(result)
    }
}

impl Lead {
    /// The decision table. Takes the next action, unless it is forbidden or waits for an answer. Returns the reason if no
    /// action is taken.
    fn act(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        // The wait for a fencing command must time out on every path below.
        self.fencing.awaits_result(plan);
        let blocked = plan.blocked().map(|(_, why)| why.clone());
        if blocked.is_none() && see.record.leaving.is_some() {
            self.stop_all(plan);
            self.fencing.leave(plan);
            return None;
        }
        let halted = see.record.describe_halt();
        if halted.is_some() && !see.policy.has(Mutation::HaltIgnored) {
            self.stop_all(plan);
            if blocked.is_none() && !plan.is_proposing() {
                self.only_learn(plan);
            }
            return halted;
        }
        if blocked.is_some() {
            return blocked;
        }
        let paused = Pause::reason(plan);
        if plan.is_proposing() {
            return paused;
        }
        if paused.is_some() {
            self.stay_paused(plan);
            return paused;
        }
        if self.failover.awaits_hooks(plan) {
            return None;
        }
        if see.record.saga.is_some() && plan.proposal.is_unsettled() {
            // The change may yet be closed, or get another candidate. Only one of the two proposals can be committed.
            let what = format!("the open change of {} is confirmed", see.name);
            plan.propose(what, see.record.draft(), None);
            return None;
        }
        self.repair.stop_second_masters(plan);
        match &see.record.saga {
            Some(saga) => self.continue_change(plan, saga),
            None => self.begin(plan),
        }
    }

    /// Chooses the procedure that continues the open change, which another leader may have begun.
    fn continue_change(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> Option<String> {
        match (saga.history.kind, saga.phase) {
            (Kind::Failover | Kind::ManualFailover, Phase::Decided) => {
                self.turn_to(plan, Owner::Failover);
                self.failover.promote(plan, saga);
            }
            (Kind::Failover | Kind::ManualFailover | Kind::Switchover, Phase::Promoted) => {
                self.turn_to(plan, Owner::Repoint);
                if saga.history.kind == Kind::Switchover {
                    // The writes on the old master are still paused.
                    self.switchover.look(plan, saga);
                }
                self.repoint.look(plan);
            }
            (Kind::Failover | Kind::ManualFailover | Kind::Switchover, _) => {
                self.stop_all(plan);
                self.switchover.look(plan, saga);
            }
            // The last two kinds are complete as soon as they are decided, so they never occur here.
            (Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent, _) => {
                self.turn_to(plan, Owner::Repair);
                self.repair.look(plan, &saga.target);
            }
        }
        let waits = self.failover.is_doubting() && !plan.is_proposing();
        self.failover.dissent().filter(|_| waits).map(|dissent| dissent.why().to_owned())
    }

    /// Begins a change, if one is needed.
    fn begin(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        self.turn_to(plan, Owner::Failover);
        if !see.record.confirmed {
            register(plan);
            let why = "the master has never reported to be a master, so the members of the group are unknown";
            return Some(why.to_owned());
        }
        if self.request.look(plan) {
            match self.request.timeout() {
                // The master is checked again when the request is decided.
                Some(until) => self.failover.doubt_at_least_until(until),
                None => self.failover.overrule(),
            }
            return None;
        }
        if see.master_is_asked_again() {
            self.failover.doubt_until(see.now + see.policy.check_interval);
            return Some("this node was paused; checking the master again".to_owned());
        }
        match see.sees_dead() {
            Some(seen) => self.replace_master(plan, seen),
            None => self.maintain(plan),
        }
    }

    /// Handles a master that this node considers dead.
    fn replace_master(&mut self, plan: &mut Plan<'_>, seen: SeenDeath) -> Option<String> {
        // Learn from the replicas before the election: the master may have begun a new replication history since it was last
        // read, and only they can still report that.
        if self.learning.look(plan) {
            return Some(
                "the replication history that the replicas report is recorded first".to_owned(),
            );
        }
        let because = self.failover.consider(plan, seen);
        // Only this node is cut off from the master. That must not delay the repair of a second master that returns.
        if self.failover.dissent().is_some()
            && plan.see.reached_by(&plan.see.record.master).is_some()
        {
            self.repair.consider(plan);
        }
        because
    }

    /// Repairs other faults while the master is not dead. Once one procedure has proposed something, the others wait.
    fn maintain(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        self.stop_all(plan);
        self.failover.end_dissent();
        if plan.see.watches.serving(&plan.see.record.master).is_some() {
            self.failover.release();
        }
        if let Some(why) = self.repair.consider_master(plan) {
            self.replicas.look(plan);
            return Some(why).filter(|_| !plan.is_proposing());
        }
        if plan.is_proposing() || self.learning.look(plan) {
            return None;
        }
        let because = self.repair.consider(plan);
        self.fencing.look(plan);
        self.replicas.look(plan);
        because
    }

    /// This node is not the leader. Returns a sentence that says so.
    fn stand_by(&mut self, ctx: &Context<'_>) -> String {
        self.failover.end_dissent();
        let who = match ctx.leadership {
            Leadership::Follower { leader } => format!("{leader} is the leader"),
            Leadership::Leader(_) | Leadership::None => "no leader is known".to_owned(),
        };
        format!("{who}; this node only monitors")
    }

    /// Drops any prepared work, and changes no server until the pause ends.
    fn stay_paused(&mut self, plan: &mut Plan<'_>) {
        self.stop_all(plan);
        self.failover.end_dissent();
        self.repair.forget_drifts();
        if !self.pause.look(plan) {
            self.only_learn(plan);
        }
    }

    /// Keeps learning about the instances of a halted or paused group, so that a master that restarted meanwhile is
    /// recognised when the group is resumed.
    fn only_learn(&mut self, plan: &mut Plan<'_>) {
        if !plan.see.record.confirmed {
            register(plan);
        } else if plan.see.sees_dead().is_none() && !self.learning.look(plan) {
            self.replicas.look(plan);
        }
    }
}
