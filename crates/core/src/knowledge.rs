//! What this node knows of one group, and what follows from it.
//!
//! Events change [`Knowledge`]. Procedures and reports read it through [`See`], and can ask for no change but a [`Note`].
//! Nothing here proposes, commands or waits.

use std::ops::Deref;
use std::sync::Arc;

use crate::addr::Addr;
use crate::flavor::Manners;
use crate::instance::{Facts, Flavor};
use crate::node::{GroupName, NodeId};
use crate::policy::Policy;
use crate::record::{GroupEntry, HistoryEntry, Kind, Outcome, Phase, Revision, Saga, Status};
use crate::time::Time;
use crate::watch::Watch;

// What is remembered: each file owns one type.
pub(crate) mod conclusion;
pub(crate) mod context;
mod failovers;
mod members;
mod partners;
mod record;
pub(crate) mod reign;
pub(crate) mod second_master;
mod settings;
pub(crate) mod term;
pub(crate) mod watches;

// What follows from it: functions that only read.
mod adoption;
pub(crate) mod amounts;
pub(crate) mod contest;
pub(crate) mod copies;
mod data_at_risk;
pub(crate) mod death;
mod diagnose;
pub(crate) mod diagnosis;
pub(crate) mod elect;
mod fences;
pub(crate) mod identity;
mod isolation;
pub(crate) mod lineage;
mod links;
mod names;
mod other_groups;
mod readings;
mod restart;
mod rules;
mod strangers;
pub(crate) mod virtual_address;

use conclusion::Conclusion;
use context::Context;
use failovers::RecentFailovers;
use members::Members;
use record::RecordedGroup;
use reign::Reign;
use settings::GroupPolicy;
use term::Term;
use watches::Watches;

/// What this node knows of one group.
#[derive(Debug)]
pub(crate) struct Knowledge {
    pub(crate) name: GroupName,
    /// The configuration, with the settings that were changed on request.
    pub(crate) policy: GroupPolicy,
    /// What the nodes agree on.
    pub(crate) record: RecordedGroup,
    /// What this node sees of each instance.
    pub(crate) watches: Watches,
    /// What each instance was seen to do in this group.
    pub(crate) members: Members,
    /// What is known of the recorded master since it became the master.
    pub(crate) reign: Reign,
    /// The present leadership, and what the other nodes have reported under it.
    pub(crate) term: Term,
    /// The last failovers, which delay the next one.
    pub(crate) failovers: RecentFailovers,
    /// The current diagnosis.
    pub(crate) conclusion: Conclusion,
}

/// The only changes of [`Knowledge`] that a procedure can ask for.
pub(crate) enum Note {
    /// See [`Watch::ask`].
    Probe { addr: Addr, at: Time, since: Time },
    /// See [`Watch::ask_keys`].
    CountKeys { addr: Addr, since: Time },
    /// An instance is no longer a second master.
    Demoted(Addr),
}

impl Knowledge {
    pub(crate) fn new(
        now: Time,
        name: GroupName,
        policy: Arc<Policy>,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) -> Self {
        let mut watches = Watches::default();
        watches.follow(now, &entry, &policy);
        Self {
            name,
            watches,
            members: Members::of(&entry),
            policy: GroupPolicy::new(policy, &entry),
            record: RecordedGroup::new(now, entry, revision),
            reign: Reign::begin(now),
            term: Term::begin(now),
            failovers: RecentFailovers::default(),
            conclusion: Conclusion::new(now),
        }
    }

    /// Lends it for reading.
    pub(crate) fn see<'a>(&'a self, ctx: &'a Context<'a>) -> See<'a> {
        See { now: ctx.now, ctx, knowledge: self }
    }

    /// Draws the conclusions from the latest answers of the servers. Returns whether the view has changed.
    pub(crate) fn update(&mut self, ctx: &Context<'_>) -> bool {
        if !self.manners().finds_common {
            self.watches.note_standstills(&self.record.master);
        }
        self.members.update(&self.record, &self.watches, ctx.owners, self.reign.since());
        for (addr, id) in self.see(ctx).copies_of_strangers() {
            self.members.note_stranger_history(&addr, id);
        }
        if ctx.leads() {
            self.reign.note_isolation(self.see(ctx).judge_isolation());
        }
        // Every node judges a restart, because the voters have to agree on it.
        let mut uncounted = Vec::new();
        let restarted = self.see(ctx).judge_restart(&mut uncounted);
        let since = ctx.now - self.policy.corroboration_timeout;
        for addr in uncounted {
            self.note(ctx.now, Note::CountKeys { addr, since });
        }
        let master = self.watches.facts(&self.record.master);
        self.reign.judge(restarted, master.and_then(|facts| facts.run_id.as_ref()))
    }

    pub(crate) fn note(&mut self, now: Time, note: Note) {
        match note {
            Note::Probe { addr, at, since } => self.watches.ask(&addr, at, since),
            Note::CountKeys { addr, since } => self.watches.ask_keys(&addr, now, since),
            Note::Demoted(addr) => self.members.end_second_master(&addr),
        }
    }

    /// Forgets what the other nodes reported under the previous leadership.
    pub(crate) fn begin_term(&mut self, now: Time) {
        self.term = Term::begin(now);
        self.reign.note_isolation(None);
    }

    /// Forgets what applied only to the entry before the present one.
    pub(crate) fn note_entry(&mut self, now: Time, before: &GroupEntry) {
        self.members.note_entry(now, before, &self.record);
        if self.record.status == Status::Active && before.status != Status::Active {
            self.reign.note_resumed(now);
        }
        if self.record.master_run_id != before.master_run_id {
            self.reign.note_new_process();
        }
        if self.record.master != before.master {
            self.reign.succeed(now);
            self.conclusion.forget_relapses();
        }
    }

    /// Uses the settings of the record, and watches exactly the instances that it names. Returns those that were dropped.
    pub(crate) fn follow_record(&mut self, now: Time) -> Vec<Addr> {
        self.policy.follow(&self.record);
        self.watches.follow(now, &self.record, &self.policy)
    }

    /// What this node sees of the recorded master.
    pub(crate) fn master(&self) -> Option<&Watch> {
        self.watches.get(&self.record.master)
    }

    /// Since when the recorded master refuses connections.
    pub(crate) fn master_refused_since(&self) -> Option<Time> {
        self.master()?.refused_since()
    }

    /// What the recorded master reported last.
    pub(crate) fn master_facts(&self) -> Option<&Facts> {
        self.watches.facts(&self.record.master)
    }

    /// The same, if it answered as a master.
    pub(crate) fn facts_as_master(&self) -> Option<&Facts> {
        self.master_facts().filter(|facts| facts.is_master())
    }

    /// Whether these facts are of the process that was read last as the recorded master.
    pub(crate) fn is_master_process(&self, facts: &Facts) -> bool {
        self.master_facts().is_some_and(|master| identity::same_process(master, facts))
    }

    /// What this node sees of all instances except the recorded master.
    pub(crate) fn others(&self) -> impl DoubleEndedIterator<Item = (&Addr, &Watch)> {
        self.watches.except(&self.record.master)
    }

    /// The addresses of these instances.
    pub(crate) fn other_addrs(&self) -> impl Iterator<Item = &Addr> {
        self.others().map(|(addr, _)| addr)
    }

    /// How the servers of this group behave. The record knows it once a master answered; before that any instance that
    /// answered tells, and before that they count as Redis.
    pub(crate) fn manners(&self) -> Manners {
        let reported = || self.watches.values().find_map(Watch::facts).map(|facts| facts.flavor);
        self.record.flavor.or_else(reported).unwrap_or(Flavor::Redis).manners()
    }

    /// A history entry that starts now, with the recorded master and its diagnosis.
    pub(crate) fn history(
        &self,
        now: Time,
        me: &NodeId,
        kind: Kind,
        reason: String,
    ) -> HistoryEntry {
        HistoryEntry {
            id: format!("{}-{}", self.name, self.record.history_next),
            kind,
            epoch: self.record.epoch,
            old_master: self.record.master.clone(),
            new_master: None,
            cause: self.conclusion.diagnosis().name().to_owned(),
            reason,
            outcome: Outcome::Running,
            started_at: now,
            finished_at: None,
            leader: me.clone(),
            write_gap_ms: None,
            bytes_possibly_lost: None,
            steps: Vec::new(),
            ranking: Vec::new(),
        }
    }

    /// The history entry for what has just happened to an instance.
    pub(crate) fn replica_event(
        &self,
        now: Time,
        me: &NodeId,
        addr: &Addr,
        reason: String,
    ) -> HistoryEntry {
        let history = self.history(now, me, Kind::ReplicaEvent, reason).ended(now, Outcome::Done);
        HistoryEntry { old_master: addr.clone(), ..history }
    }
}

/// Everything that a decision may read: the knowledge of one group, the rest of the node, and the time.
pub(crate) struct See<'a> {
    pub(crate) now: Time,
    pub(crate) ctx: &'a Context<'a>,
    knowledge: &'a Knowledge,
}

impl Deref for See<'_> {
    type Target = Knowledge;

    fn deref(&self) -> &Knowledge {
        self.knowledge
    }
}

impl See<'_> {
    /// A history entry that this node starts now.
    pub(crate) fn new_history(&self, kind: Kind, reason: String) -> HistoryEntry {
        self.history(self.now, self.ctx.me, kind, reason)
    }

    /// How many voters must see the master down, or why there are too few.
    pub(crate) fn quorum(&self) -> Result<usize, String> {
        self.policy.quorum_of(self.ctx.voters.len())
    }

    /// When the last change began, by this node's clock.
    pub(crate) fn saga_began_at(&self) -> Time {
        self.now - self.record.saga_age(self.now)
    }

    /// When the open change was decided, by this node's clock.
    pub(crate) fn decided_at(&self) -> Time {
        self.now - self.record.decision_age(self.now)
    }

    /// Whether the open change was decided less than `failover_timeout` ago.
    pub(crate) fn has_time_left(&self) -> bool {
        self.record.decision_age(self.now) < self.policy.failover_timeout
    }

    /// The entry in which a change begins: of this instance, and with this history.
    pub(crate) fn open_saga(&self, target: &Addr, history: HistoryEntry) -> GroupEntry {
        let mut entry = self.record.draft();
        if history.kind.promotes() {
            self.note_other_data(&mut entry, target);
        }
        entry.epoch = history.epoch;
        entry.history_next += 1;
        entry.saga = Some(Saga {
            phase: Phase::Decided,
            target: target.clone(),
            target_run_id: self.run_id_of(target),
            deadline: None,
            forced: false,
            promoted_at: None,
            attempts: Vec::new(),
            history,
        });
        entry
    }

    /// Whether this node has read an instance since `since`, and it follows the recorded master.
    pub(crate) fn follows(&self, addr: &Addr, since: Time) -> bool {
        let facts = self.watches.facts(addr);
        facts.is_some_and(|facts| facts.asked_at >= since && self.record.follows_master(facts))
    }

    /// See [`Facts::needs_full_copy`]; by the last readings of an instance and of the recorded master.
    pub(crate) fn needs_full_copy(&self, addr: &Addr) -> bool {
        let both = self.watches.facts(addr).zip(self.facts_of(&self.record.master));
        both.is_some_and(|(facts, master)| facts.needs_full_copy(master))
    }

    /// Whether it receives the writes of the recorded master, directly or indirectly.
    pub(crate) fn is_fed(&self, facts: &Facts) -> bool {
        facts.link_up() && self.record.is_on_newest_history(facts)
    }
}
