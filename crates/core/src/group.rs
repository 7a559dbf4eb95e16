//! One group: what is known of it, and which procedure acts on that.
//!
//! An event updates the `Knowledge`; if it brought news, `Group::step` runs, on every node. On the leader it goes on to
//! `Lead::act`, the only place where one of the `procedures` begins a change of servers. Each of them reads the group through
//! `See`, and acts through a `Plan`.
//!
//! A server is changed in this order: the leader proposes the change, the broker commits it, the leader commands the server
//! and proposes the result. Until the change is finished the record has it as a `Saga`, so a new leader can continue it.
//!
//! # A failover, function by function
//!
//! 1. The connection to the master ends, and the next one is refused. [`Group::ended`] and [`Group::probed`] receive these
//!    events; the replicas are probed at the same time.
//! 2. `Lead::begin` finds that this node sees the master dead: `See::sees_dead`.
//! 3. `Failover::consider` waits until a quorum of the nodes sees it dead too, and the replicas have lost their links.
//! 4. `Failover::elect_and_vet` chooses the most advanced replica (`elect`) and asks the hooks. `Failover::vetted` receives
//!    their answer, and proposes the failover under a new epoch.
//! 5. [`Group::committed`] receives the decision, and `Lead::continue_saga` finds it in the record. `Failover::promote` checks
//!    the votes and the replicas again, and commands the promotion; if the master is back, it undoes the decision.
//! 6. [`Group::commanded`] receives the result. `Plan::propose_new_master` proposes it; when that is committed, clients and
//!    hooks are notified.
//! 7. `Repoint::look` points the other replicas at the new master, and closes the saga.
//!
//! A new leader that finds the saga at step 5 reads the candidate first. If that is a master, it goes on with step 6; if it is
//! a replica, with step 5. If it stays silent, the next candidate is tried under a new epoch; the last one is awaited while it
//! is up, for `failover_timeout` at most. Then the failover has failed. If it may have changed a server and the old master is
//! not back, `on_failed_failover` says whether the group is halted.

use std::sync::Arc;

use crate::knowledge::death::SeenDeath;
use crate::knowledge::{Knowledge, See};
use crate::mutation::Mutation;
use crate::node::{GroupName, Leadership};
use crate::plan::commands::Owner;
use crate::plan::{Orders, Plan};
use crate::policy::Policy;
use crate::procedures::failover::Failover;
use crate::procedures::fencing::Fences;
use crate::procedures::learn::{Learning, register, why_unconfirmed};
use crate::procedures::pause::Pause;
use crate::procedures::repair::Repair;
use crate::procedures::replicas::ReplicaReports;
use crate::procedures::repoint::Repoint;
use crate::procedures::request::OpenRequest;
use crate::procedures::switchover::Switchover;
use crate::record::outbox::Deliveries;
use crate::record::{GroupEntry, Kind, Phase, Revision, Saga};
use crate::time::Time;
use crate::watch::Watch;

// The events that arrive.
mod commits;
mod giving_way;
mod hooks;
mod lead;
mod overlaps;
mod probing;
mod requests;
mod voting;

// What operators see: the diagnosis, the sentences in the log, and the view.
mod conclude;
mod notices;
mod view;

pub use crate::knowledge::context::Context;
pub use crate::knowledge::diagnosis::Diagnosis;
use giving_way::Unrepaired;
use probing::Probing;
use voting::Suspicion;

/// One guarded group.
#[derive(Debug)]
pub struct Group {
    /// What this node knows.
    knowledge: Knowledge,
    /// What this node does while it leads.
    lead: Lead,
    /// The proposal, commands and questions that are in flight.
    orders: Orders,
    /// Whether the instances are probed, and when their answers are worth a decision.
    probing: Probing,
    /// What this node has told the other nodes about a master in trouble.
    suspicion: Suspicion,
    /// A fault that may need another leader.
    unrepaired: Unrepaired,
    /// The events that the leader has delivered to hooks.
    deliveries: Deliveries,
}

/// The procedures of the leader. None of them calls another.
#[derive(Debug, Default)]
struct Lead {
    // Only one of these three works on a saga at a time. It drops its progress when it proposes, and continues from the
    // saga that is committed.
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
        orders.mark_view_changed(true);
        Self {
            knowledge: Knowledge::new(now, name, policy, entry, revision),
            lead: Lead::default(),
            orders,
            probing: Probing::new(now),
            suspicion: Suspicion::default(),
            unrepaired: Unrepaired::default(),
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

    /// Forgets what applied only under the previous leadership.
    fn begin_term(&mut self, now: Time) {
        self.lead.request.leadership_changed(&mut self.orders);
        self.lead = std::mem::take(&mut self.lead).next_term();
        self.orders.begin_term();
        self.knowledge.begin_term(now);
        (self.suspicion, self.unrepaired, self.deliveries) = Default::default();
    }

    /// Evaluates the group after an event.
    fn react(&mut self, ctx: &Context<'_>) {
        self.probing.note_event(ctx.now);
        self.step(ctx);
    }

    /// Updates what is known, takes the actions that are due, and updates the diagnosis.
    fn step(&mut self, ctx: &Context<'_>) {
        self.probing.note_decision(ctx.now);
        self.orders.begin_step(ctx.now);
        self.orders.mark_view_changed(self.knowledge.update(ctx));
        self.share_suspicion(ctx);
        self.report_second_master(ctx);
        self.report_fault(ctx);
        self.ask_if_login_refused(ctx);
        self.lead.expire(&self.knowledge.see(ctx), &mut self.orders);
        let because = self
            .run(ctx, Lead::act)
            .unwrap_or_else(|| Some(self.lead.stand_by(&self.knowledge.see(ctx))));
        self.record_deliveries(ctx);
        self.conclude(ctx, because);
        self.send_due_probes(ctx);
    }

    /// Gives procedures a plan to act through, and then applies its notes to the knowledge. Does nothing unless this node is
    /// the leader.
    fn run<T>(
        &mut self,
        ctx: &Context<'_>,
        look: impl FnOnce(&mut Lead, &mut Plan<'_>) -> T,
    ) -> Option<T> {
        let see = self.knowledge.see(ctx);
        let mut plan = Plan::new(&see, &mut self.orders)?;
        let result = look(&mut self.lead, &mut plan);
        if plan.is_proposing() {
            self.lead.stop_exclusive(&mut plan);
        }
        for note in plan.into_notes() {
            self.knowledge.note(ctx.now, note);
        }
        Some(result)
    }
}

impl Lead {
    /// Takes the next action, unless it is forbidden or waits for an answer. Like the functions below, it returns the reason
    /// if no action is taken.
    fn act(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        // The wait for a fencing command must time out on every path below.
        self.fencing.poll_command(plan);
        let blocked = plan.blocked().map(|(_, why)| why.clone());
        if blocked.is_none() && see.record.leaving.is_some() {
            // The group is being removed.
            self.stop_exclusive(plan);
            self.fencing.leave(plan);
            return None;
        }
        let halted = see.record.describe_halt();
        // A `Mutation` is a mistake that only the simulator can switch on, to prove that it finds it.
        if halted.is_some() && !see.policy.has(Mutation::HaltIgnored) {
            self.stop_exclusive(plan);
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
        if self.failover.poll_hooks(plan) {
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
            Some(saga) => self.continue_saga(plan, saga),
            None => self.begin(plan),
        }
    }

    /// Chooses the procedure that continues the open change, which another leader may have begun.
    fn continue_saga(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> Option<String> {
        match (saga.history.kind, saga.phase) {
            (Kind::Failover | Kind::ManualFailover, Phase::Decided) => {
                self.stop_all_but(plan, Owner::Failover);
                self.failover.promote(plan, saga);
            }
            (Kind::Failover | Kind::ManualFailover | Kind::Switchover, Phase::Promoted) => {
                self.stop_all_but(plan, Owner::Repoint);
                if saga.history.kind == Kind::Switchover {
                    // The writes on the old master are still paused.
                    self.switchover.look(plan, saga);
                }
                self.repoint.look(plan);
                self.request.answer_without_replicas(plan);
            }
            (Kind::Failover | Kind::ManualFailover | Kind::Switchover, _) => {
                self.stop_exclusive(plan);
                self.switchover.look(plan, saga);
            }
            // Adoptions and events of replicas are complete when they are decided, so they have no saga.
            (Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent, _) => {
                self.stop_all_but(plan, Owner::Repair);
                self.repair.look(plan, &saga.target);
            }
        }
        let waits = self.failover.is_doubting() && !plan.is_proposing();
        self.failover.dissent().filter(|_| waits).map(|dissent| dissent.why().to_owned())
    }

    /// Begins a change, if one is needed.
    fn begin(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        self.stop_all_but(plan, Owner::Failover);
        if !see.record.confirmed {
            // So far only an address is known.
            register(plan);
            if !plan.is_proposing() && self.request.look(plan) {
                return None;
            }
            return Some(why_unconfirmed(see));
        }
        if self.learning.learn_moved_address(plan) {
            return None;
        }
        // A requested change would leave an unknown replica below the old master, or take one server for two.
        let is_master = see.watches.current_master(&see.record.master).is_some();
        if self.request.is_open() && is_master && self.learning.look(plan) {
            return None;
        }
        if self.request.look(plan) {
            if self.request.is_decided() {
                self.failover.end_hold_and_dissent();
            }
            return None;
        }
        if see.master_needs_new_answer() {
            plan.wake_at(see.now + see.policy.check_interval);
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
        if self.learning.begin_search_for_master(plan, seen) {
            return Some("checking whether the master still runs at its former address".to_owned());
        }
        let because = self.failover.consider(plan, seen);
        // Only this node is cut off from the master. That must not delay the repair of a second master that returns.
        if self.failover.dissent().is_some()
            && plan.see.reached_by(&plan.see.record.master).is_some()
        {
            self.repair.consider(plan);
            return Repair::adopt_for_unreached_master(plan).or(because);
        }
        because
    }

    /// Repairs other faults while the master is not dead. Once one procedure has proposed something, the others wait.
    fn maintain(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        self.stop_exclusive(plan);
        self.failover.end_dissent();
        if plan.see.watches.serving(&plan.see.record.master).is_some() {
            self.failover.reset_hold();
        }
        if let Some(since) = plan.see.master().and_then(Watch::loading_since) {
            let dead_at = since + plan.see.policy.max_loading_time;
            plan.wake_at(dead_at);
        }
        if let Some(since) = plan.see.suspects_isolation() {
            plan.ask_voters(since);
        }
        plan.seek_lost_data_through_voters();
        if let Some(why) = self.repair.consider_deposed_master(plan) {
            self.replicas.look(plan);
            return (!plan.is_proposing()).then_some(why);
        }
        if plan.is_proposing() || self.learning.look(plan) {
            return None;
        }
        let because = self.repair.consider(plan);
        self.fencing.look(plan);
        self.replicas.look(plan);
        because
    }

    /// This node is not the leader. Returns a sentence that says so, or that the group is halted or paused.
    fn stand_by(&mut self, see: &See<'_>) -> String {
        self.failover.end_dissent();
        let Leadership::Follower { leader } = see.ctx.leadership else {
            return "no leader is known; this node only monitors".to_owned();
        };
        let stopped = see.record.describe_halt().or_else(|| see.record.describe_pause());
        stopped.unwrap_or_else(|| format!("{leader} is the leader; this node only monitors"))
    }

    /// Drops any prepared work, and changes no server until the pause ends.
    fn stay_paused(&mut self, plan: &mut Plan<'_>) {
        self.stop_exclusive(plan);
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
        } else if !self.learning.learn_moved_address(plan)
            && plan.see.sees_dead().is_none()
            && !self.learning.look(plan)
        {
            self.replicas.look(plan);
        }
    }
}
