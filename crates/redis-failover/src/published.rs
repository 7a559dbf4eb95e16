//! The published state, which HTTP and host programs read without a lock and without asking the loop.
//!
//! Each group has its own cell, so that a change of one group costs only one view, however many groups there are. The
//! directory of the cells is replaced only when groups are added or removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use failover_core::group::Diagnosis;
use failover_core::node::{GroupName, Leadership, NodeId};
use failover_core::time::Time;
use failover_core::view::{GroupView, Severity};

use crate::broker::Broker;
use crate::clock::Clock;
use crate::listen::Connections;
use crate::redis::Unannounced;
use crate::reverted_roles::reverted_role_warning;

/// Text between the diagnosis of a group and the reason why its next failover would fail.
const NEXT_WOULD_FAIL: &str = "; but the next failover would fail: ";

type Cell = Arc<ArcSwap<GroupView>>;

/// The state of this node and its groups.
#[derive(Debug)]
pub(crate) struct Published {
    node: NodeId,
    broker: Broker,
    clock: Clock,
    has_fronts: bool,
    leadership: ArcSwap<Leadership>,
    /// How often a leadership began since this node was started.
    leader_changes: AtomicU64,
    connections: Connections,
    unannounced: Unannounced,
    /// When the loop last completed a round, in microseconds.
    last_round_micros: AtomicU64,
    directory: ArcSwap<BTreeMap<GroupName, Cell>>,
    /// The reasons why the next failover of a group would fail, if there are any.
    errors: ArcSwap<BTreeMap<GroupName, Vec<String>>>,
    /// The number of publications.
    version: AtomicU64,
}

impl Published {
    pub(crate) fn new(node: NodeId, broker: Broker, clock: Clock) -> Self {
        Self {
            node,
            broker,
            clock,
            has_fronts: false,
            leadership: ArcSwap::from_pointee(Leadership::None),
            leader_changes: AtomicU64::new(0),
            connections: Connections::default(),
            unannounced: Unannounced::default(),
            last_round_micros: AtomicU64::new(clock.now().as_micros()),
            directory: ArcSwap::default(),
            errors: ArcSwap::default(),
            version: AtomicU64::new(0),
        }
    }

    /// Sets whether this node has fronts.
    pub(crate) fn with_fronts(self, has_fronts: bool) -> Self {
        Self { has_fronts, ..self }
    }

    /// Whether this node has fronts.
    pub(crate) fn has_fronts(&self) -> bool {
        self.has_fronts
    }

    /// The name of this node.
    pub(crate) fn node(&self) -> &NodeId {
        &self.node
    }

    /// The name of the broker in use.
    pub(crate) fn broker(&self) -> &'static str {
        self.broker.name()
    }

    /// The maximum age of what is shown; `None` if this node has never heard from a leader.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.broker.age()
    }

    /// The problem of this node as a member of its cluster, if there is one.
    pub(crate) fn problem(&self) -> Option<String> {
        self.broker.problem()
    }

    /// The time of the views.
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// The leader; `None` if no leader is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.leadership.load().as_ref() {
            Leadership::Leader(_) => Some(self.node.clone()),
            Leadership::Follower { leader } => Some(leader.clone()),
            Leadership::None => None,
        }
    }

    /// How often this node saw a leadership begin, also of the same node.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The connections of clients to this node.
    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    /// The replicas that are hidden from Sentinel clients.
    pub(crate) fn unannounced(&self) -> &Unannounced {
        &self.unannounced
    }

    /// All groups, sorted by name.
    pub(crate) fn groups(&self) -> Vec<Arc<GroupView>> {
        self.directory.load().values().map(|cell| cell.load_full()).collect()
    }

    /// The number of instances of all groups.
    pub(crate) fn instance_count(&self) -> usize {
        self.directory.load().values().map(|cell| cell.load().instances.len()).sum()
    }

    /// The number of groups.
    pub(crate) fn len(&self) -> usize {
        self.directory.load().len()
    }

    /// Increases after each publication. Groups that are read after this are at least as new.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// One group, by its name only.
    pub(crate) fn named(&self, name: &str) -> Option<Arc<GroupView>> {
        let name = GroupName::new(name).ok()?;
        self.directory.load().get(&name).map(|cell| cell.load_full())
    }

    /// One group, by its name or the address of its master.
    pub(crate) fn group(&self, name_or_master: &str) -> Option<Arc<GroupView>> {
        let directory = self.directory.load();
        if let Ok(name) = GroupName::new(name_or_master)
            && let Some(cell) = directory.get(&name)
        {
            return Some(cell.load_full());
        }
        let master = name_or_master.parse().ok()?;
        directory.values().map(|cell| cell.load_full()).find(|group| group.master == master)
    }

    /// The loop has completed a round.
    pub(crate) fn mark_round(&self) {
        self.last_round_micros.store(self.clock.now().as_micros(), Ordering::Relaxed);
    }

    /// Time since the last round of the loop. There are several rounds in each second.
    pub(crate) fn since_last_round(&self) -> Duration {
        self.clock.now().since(Time::from_micros(self.last_round_micros.load(Ordering::Relaxed)))
    }

    /// Adds the reason why there is no leader or no quorum. Only the broker knows it.
    fn add_why_no_quorum(&self, view: &mut GroupView) {
        let diagnosis = &mut view.diagnosis;
        if diagnosis.name == Diagnosis::QuorumLost.name()
            && let Some(why) = self.broker.problem()
        {
            diagnosis.reason = format!("{} ({why})", diagnosis.reason);
        }
    }

    /// Adds patterns in the history. The core only looks at the present state.
    fn add_repeated_problem(&self, view: &mut GroupView) {
        let diagnosis = &mut view.diagnosis;
        if diagnosis.name == Diagnosis::Flapping.name()
            && let Some(why) = reverted_role_warning(&view.history, self.now())
        {
            diagnosis.reason = format!("{}; {why}", diagnosis.reason);
        }
    }

    /// The reasons why the next failover of a group would fail, a sentence each.
    pub(crate) fn errors(&self, group: &GroupName) -> Vec<String> {
        self.errors.load().get(group).cloned().unwrap_or_default()
    }

    /// Stores the reasons why the next failover of a group would fail, and returns the new ones.
    pub(crate) fn set_errors(&self, group: &GroupName, found: &[String]) -> Vec<String> {
        let known = self.errors(group);
        if known == found {
            return Vec::new();
        }
        self.errors.rcu(|errors| {
            let mut errors = BTreeMap::clone(errors);
            match found {
                [] => errors.remove(group),
                found => errors.insert(group.clone(), found.to_vec()),
            };
            errors
        });
        if let Some(cell) = self.directory.load().get(group) {
            cell.rcu(|view| {
                let mut view = GroupView::clone(view);
                if let Some(at) = view.diagnosis.reason.find(NEXT_WOULD_FAIL) {
                    view.diagnosis.reason.truncate(at);
                    if view.diagnosis.name == Diagnosis::Healthy.name()
                        && view.severity == Severity::Warning
                    {
                        view.severity = Severity::Ok;
                    }
                }
                self.add_errors(&mut view);
                view
            });
        }
        found.iter().filter(|error| !known.contains(error)).cloned().collect()
    }

    /// Adds these reasons to the diagnosis of the group. The diagnosis keeps its name.
    fn add_errors(&self, view: &mut GroupView) {
        if let Some(errors) = self.errors.load().get(&view.name) {
            let reason = &mut view.diagnosis.reason;
            reason.push_str(NEXT_WOULD_FAIL);
            reason.push_str(&errors.join(" "));
            view.severity = view.severity.max(Severity::Warning);
        }
    }

    pub(crate) fn set_leadership(&self, leadership: &Leadership) {
        if self.leadership.load().as_ref() != leadership {
            self.leadership.store(Arc::new(leadership.clone()));
            if !matches!(leadership, Leadership::None) {
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Publishes the present state of these groups; `None` removes a group.
    pub(crate) fn publish(&self, views: impl IntoIterator<Item = (GroupName, Option<GroupView>)>) {
        let directory = self.directory.load();
        // Copied only once, because each copy is as long as the directory.
        let mut next: Option<BTreeMap<GroupName, Cell>> = None;
        for (name, mut view) in views {
            if let Some(view) = &mut view {
                self.add_why_no_quorum(view);
                self.add_repeated_problem(view);
                self.add_errors(view);
            }
            let known = next.as_ref().unwrap_or(&directory).get(&name);
            match (known, view) {
                (Some(cell), Some(view)) => cell.store(Arc::new(view)),
                (None, Some(view)) => {
                    let cell = Arc::new(ArcSwap::from_pointee(view));
                    next.get_or_insert_with(|| BTreeMap::clone(&directory)).insert(name, cell);
                }
                (Some(_), None) => {
                    // A later group with this name has other servers.
                    self.set_errors(&name, &[]);
                    next.get_or_insert_with(|| BTreeMap::clone(&directory)).remove(&name);
                }
                (None, None) => {}
            }
        }
        if let Some(next) = next {
            self.directory.store(Arc::new(next));
        }
        // After the groups, so that a reader of the new version finds the new groups.
        self.version.fetch_add(1, Ordering::Release);
    }
}
