//! The loop: takes events, passes them to the fleet, and carries out its actions.
//!
//! One task owns all decision state, without a mutex. The loop never waits for an action. It hands the action to the
//! task of an instance, a new task or the broker, and the result comes back as an event.

mod cluster_log;
mod giving_way;

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use failover_core::action::Action;
use failover_core::event::{Answer, CommandResult, Event, ProposalId, RequestId};
use failover_core::journal::Recorded;
use failover_core::node::{GroupName, Leadership, NodeId, Token};
use failover_core::notice::{Notice, What};
use failover_core::record::{Change, Kind, Occurrence, Phase};
use failover_core::time::Time;
use tokio::sync::{OwnedSemaphorePermit, broadcast, mpsc, oneshot, watch};

use self::cluster_log::log_cluster_event;
use self::giving_way::GivingWay;
use crate::broker::Broker;
use crate::clock::Clock;
use crate::events::{EventReceivers, Events};
use crate::fault;
use crate::hooks::{Dispatcher, FailoverPlan, LocalEvents};
use crate::journal::Journal;
use crate::node_calls::{Inbound, NodeCalls};
use crate::notice_log::{NoticeLevel, NoticeLog};
use crate::published::Published;
use crate::redis::{Instances, Order, OrderedBy};
use crate::requests::QueuedRequest;
use crate::tasks::stopped;

/// The number of the request that registers the configured groups.
pub(crate) const FIRST_REQUEST: RequestId = 0;
/// How often the next few groups are published with current ages and offsets, even if nothing has changed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum and minimum number of groups that are refreshed at once.
const REFRESH_GROUPS_MAX: usize = 50;
const REFRESH_GROUPS_MIN: usize = 5;
/// All groups are refreshed within this number of turns (10 s), unless that exceeds the maximum at once.
const REFRESH_TURNS: usize = 100;

/// The state of the loop.
pub(crate) struct Driver {
    pub(crate) fleet: Recorded<Journal>,
    pub(crate) clock: Clock,
    pub(crate) broker: Broker,
    pub(crate) instances: Instances,
    pub(crate) events: Events,
    pub(crate) receivers: EventReceivers,
    pub(crate) requests: mpsc::Receiver<QueuedRequest>,
    /// Events of the broker. A single node has none.
    pub(crate) broker_events: mpsc::Receiver<Event>,
    /// Questions of other nodes.
    pub(crate) inbound: mpsc::Receiver<Inbound>,
    /// Calls to other nodes; `None` for a single node.
    pub(crate) node_calls: Option<NodeCalls>,
    pub(crate) published: Arc<Published>,
    pub(crate) hooks: Dispatcher,
    pub(crate) local_events: LocalEvents,
    pub(crate) log: NoticeLog,
    pub(crate) notices: broadcast::Sender<Notice>,
}

/// A message that is sent after the groups that it concerns are published.
enum DeferredMessage {
    Occurrence(GroupName, Token, Box<Occurrence>),
    Notice(Notice),
    Answer(RequestId, Answer),
    CaughtUp(oneshot::Sender<()>),
}

/// The state of one round of the loop.
struct Round {
    /// Events that are handled in the same round, without a channel.
    pending_events: VecDeque<Event>,
    waiting: BTreeMap<RequestId, (oneshot::Sender<Answer>, Option<OwnedSemaphorePermit>)>,
    /// Questions for other nodes: one for all groups of a leadership.
    questions: BTreeMap<(NodeId, Token), Vec<GroupName>>,
    /// Hints for leaders: one message for all masters that this node suspects.
    hints: BTreeMap<NodeId, Vec<GroupName>>,
    next_request: RequestId,
    last_refreshed: Option<GroupName>,
    deferred: Vec<DeferredMessage>,
    giving_way: GivingWay,
    /// Has its own pause, so that it never delays the more urgent reasons.
    giving_way_for_repair: GivingWay,
}

impl Driver {
    /// Runs until it is stopped. Handles the events in `first` before all others. `answered` receives the result of the
    /// first request in it, and is dropped if the result is not known then.
    pub(crate) async fn run(
        mut self,
        first: Vec<Event>,
        answered: oneshot::Sender<Answer>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut round = Round {
            pending_events: first.into(),
            waiting: BTreeMap::from([(FIRST_REQUEST, (answered, None))]),
            questions: BTreeMap::new(),
            hints: BTreeMap::new(),
            next_request: FIRST_REQUEST,
            last_refreshed: None,
            deferred: Vec::new(),
            giving_way: GivingWay::default(),
            giving_way_for_repair: GivingWay::default(),
        };
        let mut refresh = tokio::time::interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let timer = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(timer);
        let mut timer_at = None;
        loop {
            self.run_round(&mut round).await;
            round.waiting.remove(&FIRST_REQUEST);
            let at = self.fleet.poll_timeout();
            if let Some(at) = at.filter(|_| at != timer_at) {
                timer.as_mut().reset(self.clock.instant(at));
            }
            timer_at = at;
            let is_due = at.is_some_and(|at| at <= self.clock.now());
            let mut has_answers = false;
            loop {
                tokio::select! {
                    biased;
                    () = stopped(&mut stop) => return,
                    // The broker's events come first, so that everything below is handled after them.
                    Some(event) = self.broker_events.recv() => round.pending_events.push_back(event),
                    Some(event) = self.receivers.urgent.recv() => round.pending_events.push_back(event),
                    Some(inbound) = self.inbound.recv() => self.handle_inbound(&mut round, inbound).await,
                    Some(waiting) = self.requests.recv() => self.handle_request(&mut round, waiting),
                    _ = refresh.tick() => {
                        self.refresh(&mut round);
                        self.give_way_if_cut_off(&mut round.giving_way);
                        // The timer does not count the time in which the system was suspended.
                        timer_at = None;
                    }
                    Some(event) = self.receivers.routine.recv(), if !has_answers => {
                        round.pending_events.push_back(event);
                        // More answers follow at once, so the senders may run before the next round.
                        has_answers = true;
                        continue;
                    }
                    () = poll_fn(|cx| self.instances.poll_events(cx, &mut round.pending_events)) => {}
                    // The tasks of the servers get their turn before more groups are woken.
                    () = tokio::task::yield_now(), if has_answers || is_due => {}
                    // A timer that has expired is always ready.
                    () = &mut timer, if at.is_some() && !is_due => timer_at = None,
                }
                break;
            }
            self.collect_events(&mut round);
        }
    }

    /// Takes all other waiting events, urgent ones first. An answer that stayed unread would count as silence.
    fn collect_events(&mut self, round: &mut Round) {
        let waiting =
            self.broker_events.len() + self.receivers.urgent.len() + self.receivers.routine.len();
        for _ in 0..waiting {
            let next = self.broker_events.try_recv();
            let next = next.or_else(|_| self.receivers.urgent.try_recv());
            round.pending_events.extend(next.or_else(|_| self.receivers.routine.try_recv()));
        }
        self.instances.read_all_events(&mut round.pending_events);
    }

    /// Handles all waiting events, lets time pass, carries out every action, and publishes the changed groups.
    async fn run_round(&mut self, round: &mut Round) {
        loop {
            while let Some(event) = round.pending_events.pop_front() {
                self.handle(round, event).await;
            }
            // Reuse the memory of the handled events.
            round.pending_events.clear();
            // More probes would only wait, and that time would count as silence of the servers.
            if !self.instances.is_behind() {
                self.fleet.handle_timeout(self.clock.now());
            }
            self.run_actions(round).await;
            if round.pending_events.is_empty() {
                break;
            }
        }
        if let Some(node_calls) = &self.node_calls {
            for ((node, token), groups) in std::mem::take(&mut round.questions) {
                node_calls.ask_sight(&node, token, &groups);
            }
            for (leader, groups) in std::mem::take(&mut round.hints) {
                node_calls.hint(&leader, &groups);
            }
        }
        self.local_events.report_quorum(&self.hooks, &self.fleet);
        self.local_events.report_outages(&self.hooks, &self.fleet);
        // Clients that receive an answer or a notice must find the change published. The actions for it have already
        // been started.
        self.publish_changed();
        for message in round.deferred.drain(..) {
            match message {
                DeferredMessage::Occurrence(group, token, occurrence) => {
                    self.hooks.send_recorded(group, token, occurrence);
                }
                DeferredMessage::Notice(notice) => self.publish_notice(notice),
                DeferredMessage::Answer(id, answer) => {
                    if let Some((waiting, _permit)) = round.waiting.remove(&id) {
                        let _ = waiting.send(answer);
                    }
                }
                DeferredMessage::CaughtUp(reply) => drop(reply.send(())),
            }
        }
    }

    async fn handle(&mut self, round: &mut Round, event: Event) {
        let event = after_commit(event).await;
        if self.node_calls.is_some() {
            log_cluster_event(&event, self.fleet.leadership());
            self.give_way_if_unfit(&mut round.giving_way, &event);
        }
        if let (Event::Voters(voters), Some(node_calls)) = (&event, &self.node_calls) {
            node_calls.preconnect(voters.iter().filter(|node| *node != self.fleet.me()));
        }
        let changes_leader = matches!(event, Event::Leadership(_));
        if let Event::Leadership(leadership) = &event {
            self.hooks.set_leader_token(leadership.token());
        }
        let reported =
            if let Event::Testified { group, .. } = &event { Some(group.clone()) } else { None };
        self.instances.note_names(&event);
        self.fleet.handle(self.clock.now(), event);
        if let Some(group) = reported {
            self.give_way_if_shut_out(&mut round.giving_way, &group);
            self.give_way_for_repair(&mut round.giving_way_for_repair, &group);
        }
        if changes_leader {
            self.local_events.handle_leadership(&self.hooks, &self.fleet);
        }
        self.run_actions(round).await;
    }

    /// Answers a question of another node that only the loop can answer.
    async fn handle_inbound(&mut self, round: &mut Round, inbound: Inbound) {
        match inbound {
            Inbound::Sight(groups, reply) => {
                let mut sights = Vec::with_capacity(groups.len());
                for group in groups {
                    if let Some(testimony) = self.fleet.testify(self.clock.now(), &group) {
                        sights.push((group, testimony));
                    }
                }
                let _ = reply.send(sights);
                self.run_actions(round).await;
            }
            // An event of the broker may have arrived just after its queue was checked.
            Inbound::CaughtUp(reply) => round.deferred.push(DeferredMessage::CaughtUp(reply)),
            Inbound::Hint(groups) => {
                round
                    .pending_events
                    .extend(groups.into_iter().map(|group| Event::Hinted { group }));
            }
            Inbound::Command { group, addr, run_id, command, token, deadline, reply } => {
                let entry = self.fleet.record().entry(&group);
                if !entry.is_some_and(|entry| entry.instances.contains_key(&addr)) {
                    // A connection to an unknown server would never be closed.
                    let why = format!("this node knows no {addr} in the group {group}");
                    let _ = reply.send(CommandResult::NotSent(why));
                    return;
                }
                let by = OrderedBy::Leader(reply);
                let order = Order { run_id, command, token, deadline, by };
                self.instances.order(&group, &addr, order);
            }
        }
    }

    /// Handles a request, or forwards it to the leader.
    fn handle_request(&mut self, round: &mut Round, waiting: QueuedRequest) {
        let QueuedRequest { request, forwarded, answer, permit } = waiting;
        if let (Leadership::Follower { leader }, Some(node_calls), false) =
            (self.fleet.leadership(), &self.node_calls, forwarded)
        {
            node_calls.forward(leader.clone(), request, answer);
            return;
        }
        round.next_request += 1;
        round.waiting.insert(round.next_request, (answer, permit));
        round.pending_events.push_back(Event::Request { id: round.next_request, request });
    }

    fn publish_changed(&mut self) {
        self.published.set_leadership(self.fleet.leadership());
        self.published.mark_round();
        let changed = self.fleet.take_changed();
        if !changed.is_empty() {
            self.publish_groups(changed);
        }
    }

    /// Publishes the next few groups again, with current ages and offsets.
    fn refresh(&mut self, round: &mut Round) {
        let after = round.last_refreshed.take();
        let all = self.fleet.record().len();
        let share = (all / REFRESH_TURNS).clamp(REFRESH_GROUPS_MIN, REFRESH_GROUPS_MAX);
        let names: Vec<GroupName> =
            self.fleet.names_after(after.as_ref()).take(share).cloned().collect();
        round.last_refreshed = names.last().cloned();
        self.publish_groups(names);
    }

    fn publish_groups(&self, names: impl IntoIterator<Item = GroupName>) {
        let now = self.clock.now();
        self.published.publish(names.into_iter().map(|name| {
            let view = self.fleet.view(now, &name);
            (name, view)
        }));
    }

    async fn run_actions(&mut self, round: &mut Round) {
        while let Some(action) = self.fleet.poll() {
            match action {
                Action::Probe { group, addr, seq, fresh } => {
                    self.instances.probe(&group, &addr, seq, fresh);
                }
                Action::Forget { addr } => {
                    self.instances.forget(&addr);
                }
                Action::Propose { id, token, changes } => {
                    self.propose(round, id, token, changes).await;
                }
                Action::Command { group, id, addr, run_id, command, token, via, deadline } => {
                    match (via, &self.node_calls) {
                        (None, _) => {
                            let by = OrderedBy::Loop(group.clone(), id);
                            let order = Order { run_id, command: *command, token, deadline, by };
                            self.instances.order(&group, &addr, order);
                        }
                        (Some(node), Some(node_calls)) => {
                            node_calls.command(
                                node,
                                (group, id),
                                (addr, run_id, *command),
                                token,
                                deadline,
                            );
                        }
                        (Some(_), None) => {}
                    }
                }
                Action::AskPeer { node, group, token } => {
                    round.questions.entry((node, token)).or_default().push(group);
                }
                Action::Hint { leader, group } => {
                    round.hints.entry(leader).or_default().push(group);
                }
                Action::Vet { group, id, old_master, candidate, reason, deadline } => {
                    let plan = FailoverPlan { group, old_master, candidate, reason: reason.into() };
                    self.vet(round, id, plan, deadline);
                }
                Action::Tell { group, token, occurrence } => {
                    round.deferred.push(DeferredMessage::Occurrence(group, token, occurrence));
                }
                Action::Publish(notice) => {
                    if let What::MasterChanged { old_master, .. } = &notice.what {
                        self.instances.note_replaced(old_master);
                    }
                    round.deferred.push(DeferredMessage::Notice(*notice));
                }
                Action::Answer { id, answer } => {
                    round.deferred.push(DeferredMessage::Answer(id, answer));
                }
            }
        }
    }

    async fn propose(
        &mut self,
        round: &mut Round,
        id: ProposalId,
        token: Token,
        changes: Vec<Change>,
    ) {
        for change in &changes {
            tracing::debug!(group = %change.group, "proposing: {}", change.what);
        }
        if let Some((before, _)) = fault_points(&changes)
            && let Err(why) = fault::point(before).await
        {
            round.pending_events.push_back(Event::NotCommitted { id, why });
            return;
        }
        round.pending_events.extend(self.broker.propose(id, token, changes));
    }

    fn vet(&self, round: &mut Round, id: u64, plan: FailoverPlan, deadline: Time) {
        let group = plan.group.clone();
        if self.hooks.has_no_veto_hook(&group) {
            round.pending_events.push_back(Event::Vetted { group, id, veto: None });
            return;
        }
        let (hooks, events) = (self.hooks.clone(), self.events.clone());
        let deadline = self.clock.instant(deadline);
        tokio::spawn(async move {
            let veto = hooks.ask(&plan, deadline).await;
            events.send(Event::Vetted { group, id, veto }).await;
        });
    }

    fn publish_notice(&mut self, notice: Notice) {
        let group = &notice.group;
        let leaderless = self.node_calls.is_some()
            && (*self.fleet.leadership() == Leadership::None || self.fleet.lacks_voters());
        let (level, sentence) = self.log.line(&notice, leaderless);
        match level {
            NoticeLevel::Debug => tracing::debug!(%group, "{sentence}"),
            NoticeLevel::Info => tracing::info!(%group, "{sentence}"),
            NoticeLevel::Warn => tracing::warn!(%group, "{sentence}"),
            NoticeLevel::Error => tracing::error!(%group, "{sentence}"),
        }
        self.local_events.handle_notice(&self.hooks, &self.fleet, &notice);
        // It fails if there are no subscribers.
        let _ = self.notices.send(notice);
    }
}

/// The fault points after a commit. With `fail`, this node does not learn that it was its own proposal.
async fn after_commit(event: Event) -> Event {
    if let Event::Committed { id: Some(_), changes } = &event
        && let Some((_, Some(after))) = fault_points(changes)
        && fault::point(after).await.is_err()
        && let Event::Committed { changes, .. } = event
    {
        return Event::Committed { id: None, changes };
    }
    event
}

/// The fault points before and after the commit of the steps of a failover.
fn fault_points(changes: &[Change]) -> Option<(&'static str, Option<&'static str>)> {
    let change = changes.first()?;
    if let Some(history) = &change.history {
        return match history.kind {
            Kind::Failover | Kind::ManualFailover => Some(("before-done-commit", None)),
            Kind::Switchover
            | Kind::Demotion
            | Kind::Repair
            | Kind::Adoption
            | Kind::ReplicaEvent => None,
        };
    }
    let saga = change.entry.as_ref()?.saga.as_ref()?;
    match (saga.history.kind, saga.phase) {
        (Kind::Failover | Kind::ManualFailover, Phase::Decided) => {
            Some(("before-decision-commit", Some("after-decision-commit")))
        }
        (Kind::Failover | Kind::ManualFailover, Phase::Promoted) => {
            Some(("before-result-commit", Some("after-result-commit")))
        }
        (Kind::Switchover, Phase::Demoting) => Some(("switchover-equal", None)),
        (Kind::Switchover, Phase::Promoted) => Some(("switchover-promoted", None)),
        (Kind::Failover | Kind::ManualFailover, Phase::Demoting | Phase::Undoing)
        | (Kind::Switchover, Phase::Decided | Phase::Undoing)
        | (Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent, _) => None,
    }
}
