//! Many groups: routing of events, one timer set, requests, and the guard against this node's own pauses.
//!
//! A driver must do the following, in order: pass in all events (`handle`, `handle_timeout`), take every action (`poll`)
//! until there is none, publish the groups that changed (`take_changed`), and sleep until `poll_timeout` or the next event.
//! Spurious calls are no-ops.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use crate::action::Action;
use crate::addr::Addr;
use crate::event::{Answer, Event, RequestId, Testimony};
use crate::group::{Context, Group};
use crate::mutation::Mutation;
use crate::node::{GroupName, Leadership, NodeId, Token};
use crate::notice::{Notice, What};
use crate::owners::Owners;
use crate::plan::proposals::Uncommitted;
use crate::policy::Policy;
use crate::record::{Change, GroupEntry, Record, Revision};
use crate::schedule::{Crowd, StartQueue, Timers};
use crate::time::{Time, first};
use crate::view::GroupView;

mod commits;
mod hooks;
mod overlaps;
mod proposals;
mod registration;
mod requests;
mod slot;

pub use crate::policies::Policies;
use proposals::{Proposals, Purpose};
use slot::GroupSlot;

/// All groups of one node.
#[derive(Debug)]
pub struct Fleet {
    me: NodeId,
    policies: Policies,
    /// The rules for groups without rules of their own, which all of them share.
    common: Arc<Policy>,
    leadership: Leadership,
    /// Whether a leader is known, or was a moment ago. An election must not raise an alarm.
    led: bool,
    /// When `led` expires.
    led_until: Option<Time>,
    voters: Vec<NodeId>,
    absent: Vec<NodeId>,
    record: Record,
    /// Boxed, because a tree of large values is half empty space.
    groups: BTreeMap<GroupName, Box<GroupSlot>>,
    owners: Owners,
    timers: Timers,
    starts: StartQueue,
    proposals: Proposals,
    actions: VecDeque<Action>,
    changed: BTreeSet<GroupName>,
    /// When the driver last passed in an event or the time.
    awake: Time,
    crowd: Crowd,
}

impl Fleet {
    /// A node that knows of no group, no leader and no voter yet.
    pub fn new(me: NodeId, policies: Policies) -> Self {
        Self {
            me,
            common: Arc::new(policies.default.clone()),
            policies,
            leadership: Leadership::None,
            led: true,
            led_until: None,
            voters: Vec::new(),
            absent: Vec::new(),
            record: Record::default(),
            groups: BTreeMap::new(),
            owners: Owners::default(),
            timers: Timers::default(),
            starts: StartQueue::default(),
            proposals: Proposals::default(),
            actions: VecDeque::new(),
            changed: BTreeSet::new(),
            awake: Time::ZERO,
            crowd: Crowd::default(),
        }
    }

    /// Which node is the leader, as far as this node knows.
    pub fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// Whether a leader is known, or was a moment ago.
    pub fn led(&self) -> bool {
        self.led
    }

    /// Whether so many voters are known to be missing that the others are no majority.
    pub fn lacks_voters(&self) -> bool {
        !self.absent.is_empty() && self.absent.len() * 2 >= self.voters.len()
    }

    /// Whether another node should lead, because this one lacks the files or ports to probe an instance. Ask with each
    /// [`Probed::NotAsked`](crate::event::Probed::NotAsked).
    pub fn should_give_way(&self, now: Time, addr: &Addr) -> bool {
        let group = self.owners.of(addr).and_then(|name| self.guarded(name));
        group.is_some_and(|group| group.should_give_way(&self.context(now), addr))
    }

    /// An instance that this leader needs and cannot read, while a majority of the voters reports a fault in its group. The
    /// leader should give way then. Ask after each [`Event::Testified`].
    pub fn missed_for_repair(&self, now: Time, name: &GroupName) -> Option<Addr> {
        let addr = self.guarded(name)?.missed_for_repair(&self.context(now))?;
        self.can_afford_election().then_some(addr)
    }

    /// Whether a majority of the voters finds a master silent or emptied that refuses this leader's login. The leader should give
    /// way at once, because an empty master is about to wipe its replicas. Ask after each [`Event::Testified`].
    pub fn misses_death(&self, now: Time, name: &GroupName) -> bool {
        self.guarded(name).is_some_and(|group| group.misses_death(&self.context(now)))
            && self.can_afford_election()
    }

    /// An election would delay every change of master that is in progress.
    fn can_afford_election(&self) -> bool {
        self.all_guarded().all(|(_, group)| !group.is_changing_master())
    }

    /// Whether the running voters are the quorum of some group only with these among them. A leader that does not reach them
    /// should give way.
    pub fn needs_votes_of(&self, nodes: &[NodeId]) -> bool {
        let is_left = |node: &&NodeId| !nodes.contains(node) && !self.absent.contains(node);
        let left = self.voters.iter().filter(is_left).count();
        let mut quorums = self.all_guarded().filter_map(|(_, group)| group.quorum(&self.voters));
        !nodes.is_empty() && quorums.any(|quorum| left < quorum && quorum <= left + nodes.len())
    }

    /// This node.
    pub fn me(&self) -> &NodeId {
        &self.me
    }

    /// The record as this node has it.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Handles an event. Afterwards, `poll` must be called until it returns `None`.
    pub fn handle(&mut self, now: Time, event: Event) {
        self.guard_stall(now);
        self.expect_leader(now);
        match event {
            Event::Probed { addr, seq, outcome } => {
                if let Some(name) = self.owners.of(&addr).cloned() {
                    self.merge_by_answer(&name, &addr, &outcome);
                    self.with_group(now, &name, |group, ctx| {
                        group.probed(ctx, &addr, seq, outcome);
                    });
                }
            }
            Event::Accepted { addr } => {
                self.with_owner(now, &addr, |group, ctx| group.accepted(ctx, &addr));
            }
            Event::Ended { addr } => {
                self.with_owner(now, &addr, |group, ctx| group.ended(ctx, &addr));
            }
            Event::Commanded { group, id, result } => {
                self.with_group(now, &group, |group, ctx| group.commanded(ctx, id, result));
            }
            Event::Vetted { group, id, veto } => {
                self.with_group(now, &group, |group, ctx| group.vetted(ctx, id, veto));
            }
            Event::Leadership(leadership) => {
                self.leadership = leadership;
                self.led |= self.leadership != Leadership::None;
                self.led_until = None;
                self.expect_leader(now);
                self.for_all(now, Group::leadership_changed);
            }
            Event::Voters(voters) => {
                self.voters = voters;
                self.for_all(now, Group::standing_changed);
            }
            Event::Absent(absent) => {
                self.absent = absent;
                self.for_all(now, Group::standing_changed);
            }
            Event::Committed { id, changes } => self.committed(now, id, &changes),
            Event::NotCommitted { id, why } => {
                self.proposal_lost(now, id, Uncommitted::Certainly, &why);
            }
            Event::Unsettled { id, why } => {
                self.proposal_lost(now, id, Uncommitted::Possibly, &why);
            }
            Event::Restored(record) => self.restored(now, record),
            Event::Testified { node, token, group, asked_at, testimony } => {
                self.with_group(now, &group, |group, ctx| {
                    group.testified(ctx, node, token, asked_at, *testimony);
                });
            }
            Event::Told { group, number, hook } => {
                self.with_group(now, &group, |group, ctx| group.told(ctx, number, hook));
            }
            Event::Configured(policies) => self.configured(now, *policies),
            Event::Hinted { group } => self.with_group(now, &group, Group::hinted),
            Event::Request { id, request } => self.try_request(now, id, request, 0),
        }
        self.start_groups(now);
    }

    /// Lets time pass. `poll` must be called until it returns `None` afterwards. If many groups are due, only some are
    /// woken, and `poll_timeout` asks for the next call at once. Pass in the answers that have arrived before that call.
    pub fn handle_timeout(&mut self, now: Time) {
        self.guard_stall(now);
        if self.led_until.take_if(|until| *until <= now).is_some() {
            self.led = false;
            self.for_all(now, Group::standing_changed);
        }
        // Wake each group once. A group that is due again at once is woken after the driver has taken the actions.
        for (_, name) in self.timers.take_due(now) {
            self.with_group(now, &name, Group::handle_timeout);
        }
        self.start_groups(now);
    }

    /// The next action for the driver. Call this until it returns `None`, after every `handle` and `handle_timeout`.
    #[must_use = "the action was taken from the queue"]
    pub fn poll(&mut self) -> Option<Action> {
        let mut action = self.actions.pop_front()?;
        if let Action::Propose { changes, .. } = &mut action {
            for change in changes {
                self.add_hook_events(change);
            }
        }
        Some(action)
    }

    /// When `handle_timeout` is to be called; to be asked again after every drain.
    #[must_use = "without it nothing is ever probed"]
    pub fn poll_timeout(&self) -> Option<Time> {
        first([self.timers.next_at(), self.led_until, self.starts.timeout()])
    }

    /// The groups in which anything other than ages changed since the last call, including removed groups.
    pub fn take_changed(&mut self) -> BTreeSet<GroupName> {
        std::mem::take(&mut self.changed)
    }

    /// One group as it is shown; `None` when it is not guarded.
    pub fn view(&self, now: Time, name: &GroupName) -> Option<GroupView> {
        let group = self.guarded(name)?;
        Some(group.view(&self.context(now), self.record.history(name)))
    }

    fn group(&self, name: &GroupName) -> Option<&Group> {
        self.groups.get(name).map(|slot| &slot.group)
    }

    fn group_mut(&mut self, name: &GroupName) -> Option<&mut Group> {
        self.groups.get_mut(name).map(|slot| &mut slot.group)
    }

    /// All groups, except those that are being removed.
    fn all_guarded(&self) -> impl Iterator<Item = (&GroupName, &Group)> {
        let groups = self.groups.iter().map(|(name, slot)| (name, &slot.group));
        groups.filter(|(_, group)| group.entry().leaving.is_none())
    }

    /// A group, unless it is being removed.
    fn guarded(&self, name: &GroupName) -> Option<&Group> {
        self.group(name).filter(|group| group.entry().leaving.is_none())
    }

    /// The group names that sort after `name`, or all names.
    pub fn names_after(&self, name: Option<&GroupName>) -> impl Iterator<Item = &GroupName> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.groups.range((from, Bound::Unbounded)).map(|(name, _)| name)
    }

    fn context(&self, now: Time) -> Context<'_> {
        Context {
            now,
            me: &self.me,
            leadership: &self.leadership,
            led: self.led,
            voters: &self.voters,
            absent: &self.absent,
            owners: &self.owners,
            crowd: self.crowd.size(),
            rushes: self.crowd.rushes(now),
            merging: self.proposals.merging(),
        }
    }

    /// A loop that woke late observed nothing in the meantime, so silence during that time proves nothing. An event handled
    /// since the timer was due shows that the loop was awake, so each pause is discarded once, however many events are
    /// queued.
    fn guard_stall(&mut self, now: Time) {
        let awake = std::mem::replace(&mut self.awake, now);
        let policy = &self.policies.default;
        if now.since(awake) <= policy.stall_limit || policy.has(Mutation::StallsCount) {
            return;
        }
        let Some(expected) = self.poll_timeout() else { return };
        let stalled = now.since(expected.max(awake));
        if stalled <= policy.stall_limit {
            return;
        }
        for slot in self.groups.values_mut() {
            slot.group.exclude_stall(now, stalled);
        }
    }

    fn with_owner(&mut self, now: Time, addr: &Addr, act: impl FnOnce(&mut Group, &Context<'_>)) {
        if let Some(name) = self.owners.of(addr).cloned() {
            self.with_group(now, &name, act);
        }
    }

    /// Calls `act` on one group, takes its actions and re-arms its timer.
    fn with_group(
        &mut self,
        now: Time,
        name: &GroupName,
        act: impl FnOnce(&mut Group, &Context<'_>),
    ) {
        let Self { groups, timers, starts, actions, .. } = self;
        let (me, leadership, owners) = (&self.me, &self.leadership, &self.owners);
        let (voters, absent, merging) = (&self.voters, &self.absent, self.proposals.merging());
        let (led, crowd, rushes) = (self.led, self.crowd.size(), self.crowd.rushes(now));
        let Some(slot) = groups.get_mut(name) else { return };
        let group = &mut slot.group;
        let ctx =
            Context { now, me, leadership, led, voters, absent, owners, crowd, rushes, merging };
        act(group, &ctx);
        actions.extend(group.take_actions());
        if group.take_changed() {
            self.changed.insert(name.clone());
            let process = group.claimed_process(&ctx).cloned();
            slot.claim(name, process, &mut self.owners);
        }
        slot.recount(now, &mut self.crowd);
        slot.rearm(now, name, timers);
        if starts.is_starting(name) && slot.group.has_probed_all() {
            starts.release(name);
        }
        if slot.group.may_overlap(&self.owners) {
            self.settle_overlaps(now, name);
        }
    }

    /// The configured rules of a group. All groups without rules of their own share one copy.
    fn policy_of(&self, name: &GroupName) -> Arc<Policy> {
        let own = self.policies.by_group.get(name).cloned().map(Arc::new);
        own.unwrap_or_else(|| Arc::clone(&self.common))
    }

    /// The configuration was read again.
    fn configured(&mut self, now: Time, policies: Policies) {
        self.common = Arc::new(policies.default.clone());
        self.policies = policies;
        let names: Vec<GroupName> = self.groups.keys().cloned().collect();
        for name in names {
            let policy = self.policy_of(&name);
            self.with_group(now, &name, |group, ctx| group.configure(ctx, policy));
        }
    }

    /// Starts the grace period for an election, also at startup.
    fn expect_leader(&mut self, now: Time) {
        if self.led && self.led_until.is_none() && self.leadership == Leadership::None {
            self.led_until = Some(now + self.policies.default.election_grace);
        }
    }

    fn for_all(&mut self, now: Time, act: impl Fn(&mut Group, &Context<'_>)) {
        let names: Vec<GroupName> = self.groups.keys().cloned().collect();
        for name in names {
            self.with_group(now, &name, &act);
        }
    }

    /// Replaces the whole record. Known groups keep their watches. No notices are published for the differences, except for
    /// a changed master and a removed group.
    fn restored(&mut self, now: Time, record: Record) {
        if self.leadership == Leadership::None && !self.led {
            // At startup there has been no time to elect a leader or to hear from one.
            self.led = true;
            self.led_until = Some(now + self.policies.default.election_grace);
        }
        let gone: Vec<GroupName> =
            self.groups.keys().filter(|name| record.entry(name).is_none()).cloned().collect();
        for name in gone {
            self.drop_group(&name);
            self.publish(now, &name, What::GroupRemoved, &format!("{name} is no longer monitored"));
        }
        self.record = record;
        self.owners.restore(&self.record);
        let names: Vec<GroupName> = self.record.entries().map(|(name, _)| name.clone()).collect();
        for name in names {
            self.changed.insert(name.clone());
            let Some(entry) = self.record.entry(&name).cloned() else { continue };
            let revision = self.record.revision(&name);
            if let Some(slot) = self.groups.get_mut(&name) {
                slot.group.recall(now, &self.me, &entry, self.record.history(&name));
                self.with_group(now, &name, |group, ctx| group.restored(ctx, entry, revision));
            } else {
                self.begin_group(now, &name, entry, revision);
            }
        }
    }

    fn begin_group(
        &mut self,
        now: Time,
        name: &GroupName,
        entry: Arc<GroupEntry>,
        revision: Revision,
    ) {
        let policy = self.policy_of(name);
        let mut group = Group::new(now, name.clone(), policy, entry.clone(), revision);
        group.recall(now, &self.me, &entry, self.record.history(name));
        self.groups.insert(name.clone(), Box::new(GroupSlot::new(group)));
        self.starts.push(name.clone());
        self.start_groups(now);
    }

    /// Begins to probe as many new groups as may start now.
    fn start_groups(&mut self, now: Time) {
        while let Some(name) = self.starts.pop(now) {
            self.with_group(now, &name, Group::start_probing);
        }
    }

    fn drop_group(&mut self, name: &GroupName) -> bool {
        self.changed.insert(name.clone());
        self.proposals.end_merge(name);
        self.starts.release(name);
        let Some(mut slot) = self.groups.remove(name) else { return false };
        slot.claim(name, None, &mut self.owners);
        let mut group = slot.remove(self.awake, name, &mut self.crowd, &mut self.timers);
        group.request_removed();
        self.actions.extend(group.take_actions());
        for addr in group.entry().instances.keys() {
            self.actions.push_back(Action::Forget { addr: addr.clone() });
        }
        true
    }

    /// What this node sees of a group right now, for the leader. `poll` must be called until it returns `None`
    /// afterwards.
    pub fn testify(&mut self, now: Time, name: &GroupName) -> Option<Testimony> {
        self.guard_stall(now);
        // The asking node suspects a failure, so the probes of this group must start now.
        self.with_group(now, name, Group::start_probing);
        let mut testimony = None;
        self.with_group(now, name, |group, ctx| testimony = Some(group.testify(ctx)));
        testimony
    }

    fn note_changed(&mut self, name: &GroupName) {
        self.changed.insert(name.clone());
    }

    /// A change of the present revision of a group. Without an entry it removes the group.
    fn change(&self, name: &GroupName, what: String, entry: Option<GroupEntry>) -> Change {
        let (group, expect) = (name.clone(), self.record.revision(name));
        Change { group, expect, what, entry: entry.map(Arc::new), history: None }
    }

    fn propose(&mut self, token: Token, purpose: Purpose, changes: Vec<Change>) {
        self.actions.push_back(self.proposals.open(token, purpose, changes));
    }

    fn answer(&mut self, id: RequestId, answer: Answer) {
        self.actions.push_back(Action::Answer { id, answer });
    }

    fn publish(&mut self, at: Time, group: &GroupName, what: What, sentence: &str) {
        let notice = Notice { at, group: group.clone(), what, sentence: sentence.to_owned() };
        self.actions.push_back(Action::Publish(Box::new(notice)));
    }
}
