//! Runs the hooks in a task of its own, so that the loop never waits for them.
//!
//! It starts what is due, repeats what failed, and tells the loop which hooks have received an event, so that it can be
//! removed from the record. Events that need a leadership are sent only while the broker allows it, and dropped when
//! another node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use failover_core::event::Event;
use failover_core::node::{GroupName, NodeId, Token};
use failover_core::record::Occurrence;
use failover_core::time::Time;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::ask::{self, AskResult};
use super::context::HookContext;
use super::queue::{AttemptResult, Audience, Delivery, FollowUp, HookQueue};
use super::views::HookViews;
use super::{FailoverPlan, Hook, HookCall, Hooks, deliver};
use crate::clock::Clock;
use crate::tasks::stopped;

/// Maximum number of messages that wait for this task. Events that are lost here are sent by the next leader.
const MESSAGES_MAX: usize = 65_536;
/// When a new leader first looks for problems of the next failover, and how often after that.
const PROBLEM_SEARCH_DELAY: Duration = Duration::from_secs(1);
const PROBLEM_SEARCH_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum time for one search. The next searches of all hooks wait for it.
const PROBLEM_SEARCH_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum time for a hook to release what it holds when the node stops.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);
/// Time to wait for the other hooks before the record stores which ones have received an event.
const PARTIAL_DELIVERY_DELAY: Duration = Duration::from_secs(1);

/// The sending end of the task.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    hooks: Arc<Vec<Arc<Hook>>>,
    messages: mpsc::Sender<DispatcherMessage>,
    views: HookViews,
    node: NodeId,
    clock: Clock,
}

enum DispatcherMessage {
    LeaderToken(Option<Token>),
    Recorded { group: GroupName, token: Token, occurrence: Box<Occurrence> },
    Local { call: Box<HookCall>, token: Option<Token>, audience: Audience },
    GroupRemoved(GroupName),
    Asked(AskResult),
    Finish(oneshot::Sender<()>),
}

impl Dispatcher {
    /// Creates the task. The caller has to spawn the returned future.
    pub(crate) fn open(
        hooks: Hooks,
        hook_context: HookContext,
    ) -> (Self, impl Future<Output = ()>) {
        let hooks: Vec<Arc<Hook>> = hooks.all.into_iter().map(Arc::new).collect();
        let queues: Vec<HookQueue> =
            hooks.iter().map(|hook| HookQueue::new(Arc::clone(hook))).collect();
        let views = HookViews::new(queues.iter().map(HookQueue::view));
        let (messages, inbox) = mpsc::channel(MESSAGES_MAX);
        let dispatcher = Self {
            hooks: Arc::new(hooks),
            messages,
            views: views.clone(),
            node: hook_context.node.clone(),
            clock: hook_context.clock,
        };
        let work = DispatcherTask {
            queues,
            views,
            leader_token: None,
            outstanding: BTreeMap::new(),
            partly_delivered: BTreeMap::new(),
            running: JoinSet::new(),
            problem_searches: JoinSet::new(),
            search_problems_at: None,
            finishing: None,
            hook_context,
        };
        (dispatcher, work.run(inbox))
    }

    /// The state of the hooks as it is shown.
    pub(crate) fn views(&self) -> &HookViews {
        &self.views
    }

    /// The present time and the name of this node, for events that it sees itself.
    pub(crate) fn now(&self) -> (Time, &NodeId) {
        (self.clock.now(), &self.node)
    }

    /// Sets the token under which this node leads; `None` if it does not lead.
    pub(crate) fn set_leader_token(&self, token: Option<Token>) {
        self.send(DispatcherMessage::LeaderToken(token));
    }

    /// Sends an event from the record.
    pub(crate) fn send_recorded(
        &self,
        group: GroupName,
        token: Token,
        occurrence: Box<Occurrence>,
    ) {
        self.send(DispatcherMessage::Recorded { group, token, occurrence });
    }

    /// Sends an event that this node sees, as the leader with this token or for itself.
    pub(crate) fn send_local(&self, call: HookCall, token: Option<Token>) {
        self.send_to(Audience::All, call, token);
    }

    /// Sends a change that another leader made, to those hooks that run on every node.
    pub(crate) fn send_observed(&self, call: HookCall) {
        self.send_to(Audience::Observers, call, None);
    }

    /// Calls the notification scripts with a type of Sentinel for which other hooks have no event, as the leader with this
    /// token.
    pub(super) fn notify_scripts(&self, kind: &'static str, call: HookCall, token: Option<Token>) {
        let call = HookCall { id: format!("{}{kind}", call.id), ..call };
        self.send_to(Audience::Notified(kind), call, token);
    }

    /// A new group may get the name of this one, and number its events from the start.
    pub(super) fn note_removed(&self, group: GroupName) {
        self.send(DispatcherMessage::GroupRemoved(group));
    }

    /// Whether no hook wants to be asked before a failover.
    pub(crate) fn has_no_veto_hook(&self, group: &GroupName) -> bool {
        use failover_core::record::HookEvent::BeforeFailover;
        !self.hooks.iter().any(|hook| hook.wants(BeforeFailover, Some(group)))
    }

    /// Asks the hooks before a failover. Returns the reason of a veto.
    pub(crate) async fn ask(&self, plan: &FailoverPlan, deadline: Instant) -> Option<String> {
        let dispatcher = self.clone();
        let note = move |asked| dispatcher.send(DispatcherMessage::Asked(asked));
        ask::ask(&self.hooks, plan, (self.now(), deadline), note).await
    }

    /// Waits until every event was sent once, for at most this time. The next leader repeats those that failed.
    pub(crate) async fn finish(&self, limit: Duration) {
        let (done, finished) = oneshot::channel();
        self.send(DispatcherMessage::Finish(done));
        if timeout(limit, finished).await.is_err() {
            tracing::warn!(
                "hooks are still running after {} s and are stopped: the next leader may run them again",
                limit.as_secs_f64()
            );
        }
    }

    fn send_to(&self, audience: Audience, call: HookCall, token: Option<Token>) {
        if self.hooks.iter().any(|hook| hook.receives(&call, audience)) {
            self.send(DispatcherMessage::Local { call: Box::new(call), token, audience });
        }
    }

    fn send(&self, message: DispatcherMessage) {
        if let Err(TrySendError::Full(_)) = self.messages.try_send(message) {
            tracing::error!(
                "an event was not sent to the hooks, because {MESSAGES_MAX} messages are waiting; the next leader sends the \
                 recorded ones"
            );
        }
    }
}

/// The hooks that have not received an event yet.
struct Outstanding {
    token: Token,
    /// Tells it from the event with the same number of a group that was removed.
    happened_at: Time,
    /// Their positions.
    queues: BTreeSet<usize>,
}

type EventKey = (GroupName, u64);

struct DispatcherTask {
    queues: Vec<HookQueue>,
    views: HookViews,
    leader_token: Option<Token>,
    outstanding: BTreeMap<EventKey, Outstanding>,
    /// Events that only some hooks have received: when to store that in the record, and the names of these hooks.
    partly_delivered: BTreeMap<EventKey, (Instant, BTreeSet<String>)>,
    running: JoinSet<(usize, Delivery, AttemptResult)>,
    /// Running searches for problems, and the time of the next ones.
    problem_searches: JoinSet<(usize, u64, Option<Vec<String>>)>,
    search_problems_at: Option<Instant>,
    finishing: Option<oneshot::Sender<()>>,
    hook_context: HookContext,
}

impl DispatcherTask {
    async fn run(mut self, mut inbox: mpsc::Receiver<DispatcherMessage>) {
        let mut stop = self.hook_context.stop.clone();
        loop {
            self.start_due();
            self.search_problems();
            self.report_partial_deliveries().await;
            self.publish();
            let due = self.next_due();
            tokio::select! {
                biased;
                () = stopped(&mut stop) => return self.close().await,
                Some(ended) = self.running.join_next() => {
                    if let Ok((index, job, ran)) = ended {
                        self.handle_result(index, job, ran).await;
                    }
                }
                Some(found) = self.problem_searches.join_next() => {
                    if let Ok((index, since, Some(objections))) = found {
                        self.queues[index].record_problems(since, &objections);
                    }
                }
                message = inbox.recv() => match message {
                    Some(message) => self.handle_message(message).await,
                    None => return,
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Stops running hooks, and lets them release what they hold.
    async fn close(&mut self) {
        self.running.shutdown().await;
        for queue in &self.queues {
            queue.hook.close(CLOSE_LIMIT).await;
        }
    }

    async fn handle_message(&mut self, message: DispatcherMessage) {
        match message {
            DispatcherMessage::LeaderToken(token) if token == self.leader_token => {}
            DispatcherMessage::LeaderToken(token) => {
                self.leader_token = token;
                self.search_problems_at = token.map(|_| Instant::now() + PROBLEM_SEARCH_DELAY);
                self.outstanding.clear();
                self.partly_delivered.clear();
                for queue in &mut self.queues {
                    queue.retain_for_token(token);
                }
            }
            DispatcherMessage::Recorded { group, token, occurrence } => {
                self.add_recorded(group, token, &occurrence).await;
            }
            DispatcherMessage::Local { call, token, audience } => {
                self.add_local(*call, token, audience).await;
            }
            DispatcherMessage::GroupRemoved(group) => {
                self.outstanding.retain(|(name, _), _| *name != group);
                self.partly_delivered.retain(|(name, _), _| *name != group);
                for queue in self.queues.iter_mut().filter(|queue| queue.hook.routes_clients()) {
                    queue.drop_group(&group);
                }
            }
            DispatcherMessage::Asked(AskResult { index, error }) => {
                let now = self.hook_context.clock.now();
                if let Some(queue) = self.queues.get_mut(index) {
                    queue.record_ask_result(error, now);
                }
            }
            DispatcherMessage::Finish(done) => self.finishing = Some(done),
        }
    }

    /// Adds an event that is not in the record.
    async fn add_local(&mut self, call: HookCall, token: Option<Token>, audience: Audience) {
        let call = Arc::new(call);
        for index in self.queues_for(&call, audience) {
            let job = Delivery { call: Arc::clone(&call), token, number: None, audience, tries: 0 };
            self.enqueue(index, job).await;
        }
    }

    /// If the queue is full, its oldest event is dropped.
    async fn enqueue(&mut self, index: usize, job: Delivery) {
        if let Some(gone) = self.queues[index].push(job) {
            log_failure(&self.queues[index].hook, &gone, "too many calls were waiting");
            self.finish_delivery(index, &gone).await;
        }
    }

    fn queues_for(&self, call: &HookCall, audience: Audience) -> Vec<usize> {
        let wants = |queue: &HookQueue| queue.hook.receives(call, audience);
        (0..self.queues.len()).filter(|index| wants(&self.queues[*index])).collect()
    }

    async fn add_recorded(&mut self, group: GroupName, token: Token, occurrence: &Occurrence) {
        let key = (group, occurrence.number);
        if self.leader_token != Some(token) || self.outstanding.contains_key(&key) {
            return;
        }
        let call = Arc::new(HookCall::of_record(&key.0, occurrence));
        let audience = Audience::All;
        let mut wanting = self.queues_for(&call, audience);
        wanting.retain(|index| !occurrence.told.contains(&self.queues[*index].hook.name));
        let queues = wanting.iter().copied().collect();
        self.outstanding
            .insert(key.clone(), Outstanding { token, happened_at: occurrence.at, queues });
        for index in &wanting {
            let number = Some(occurrence.number);
            let call = Arc::clone(&call);
            let job = Delivery { call, token: Some(token), number, audience, tries: 0 };
            self.enqueue(*index, job).await;
        }
        if wanting.is_empty() {
            self.finish_event(key).await;
        }
    }

    /// A hook has received an event, or has no attempts left.
    async fn finish_delivery(&mut self, index: usize, job: &Delivery) {
        let Some((group, number)) = job.call.group.clone().zip(job.number) else { return };
        let key = (group, number);
        let Some(of) = self.outstanding.get_mut(&key) else { return };
        let is_same = Some(of.token) == job.token && of.happened_at == job.call.happened_at;
        if !is_same || !of.queues.remove(&index) {
            return;
        }
        if of.queues.is_empty() {
            self.finish_event(key).await;
            return;
        }
        let at = Instant::now() + PARTIAL_DELIVERY_DELAY;
        let partly_delivered =
            self.partly_delivered.entry(key).or_insert_with(|| (at, BTreeSet::new()));
        partly_delivered.1.insert(self.queues[index].hook.name.clone());
    }

    async fn finish_event(&mut self, key: EventKey) {
        self.outstanding.remove(&key);
        self.partly_delivered.remove(&key);
        let (group, number) = key;
        self.hook_context.events.send(Event::Told { group, number, hook: None }).await;
    }

    /// Stores in the record which hooks have received an event, while others still wait for another attempt.
    async fn report_partial_deliveries(&mut self) {
        let now = Instant::now();
        let due: Vec<EventKey> = self
            .partly_delivered
            .iter()
            .filter(|(_, (at, _))| *at <= now || self.finishing.is_some())
            .map(|(key, _)| key.clone())
            .collect();
        for key in due {
            let Some((_, hooks)) = self.partly_delivered.remove(&key) else { continue };
            for hook in hooks {
                let (group, number) = key.clone();
                self.hook_context
                    .events
                    .send(Event::Told { group, number, hook: Some(hook) })
                    .await;
            }
        }
        if self.finishing.is_some()
            && self.queues.iter().all(HookQueue::is_idle)
            && let Some(done) = self.finishing.take()
        {
            let _ = done.send(());
        }
    }

    fn start_due(&mut self) {
        let now = Instant::now();
        for (index, queue) in self.queues.iter_mut().enumerate() {
            while let Some(job) = queue.start_next(now) {
                let (hook, hook_context) = (Arc::clone(&queue.hook), self.hook_context.clone());
                self.running.spawn(async move {
                    let allowed = job.token.is_none_or(|token| hook_context.broker.allows(token));
                    let ran = if allowed {
                        deliver::run(&hook, &job, &hook_context).await
                    } else {
                        AttemptResult::NotNow
                    };
                    (index, job, ran)
                });
            }
        }
    }

    /// Starts to look for problems of the next failover, if this node leads.
    fn search_problems(&mut self) {
        let now = Instant::now();
        if self.search_problems_at.is_none_or(|at| now < at) || !self.problem_searches.is_empty() {
            return;
        }
        self.search_problems_at = Some(now + PROBLEM_SEARCH_INTERVAL);
        for (index, queue) in self.queues.iter().enumerate() {
            let Some(since) = queue.idle_mark().filter(|_| queue.hook.proxy().is_some()) else {
                continue;
            };
            let (hook, groups) = (Arc::clone(&queue.hook), Arc::clone(&self.hook_context.groups));
            self.problem_searches.spawn(async move {
                (index, since, hook.find_problems(&groups, PROBLEM_SEARCH_TIMEOUT).await)
            });
        }
    }

    async fn handle_result(&mut self, index: usize, mut job: Delivery, ran: AttemptResult) {
        let (now, tried) = (self.hook_context.clock.now(), ran != AttemptResult::NotNow);
        let hook = Arc::clone(&self.queues[index].hook);
        let why = match &ran {
            AttemptResult::Failed { why, .. } => why.clone(),
            AttemptResult::Done | AttemptResult::NotNow => String::new(),
        };
        match self.queues[index].handle_result(&job, ran, now) {
            FollowUp::Delivered => self.finish_delivery(index, &job).await,
            FollowUp::GivenUp(why) => {
                log_failure(&hook, &job, &format!("{why}; it will not be retried"));
                self.finish_delivery(index, &job).await;
            }
            FollowUp::Retry(_) if !job.carry_over(&hook, self.leader_token) => {}
            FollowUp::Retry(pause) => {
                if tried {
                    let again = format!("{why}; next attempt in {} s", pause.as_secs_f64());
                    log_failure(&hook, &job, &again);
                    job.tries += 1;
                }
                self.queues[index].schedule_retry(job, Instant::now() + pause);
            }
        }
    }

    fn next_due(&self) -> Option<Instant> {
        let later = self.queues.iter().filter_map(HookQueue::next_due);
        let problem_searches = self.search_problems_at.filter(|_| self.problem_searches.is_empty());
        later.chain(self.partly_delivered.values().map(|(at, _)| *at)).chain(problem_searches).min()
    }

    fn publish(&mut self) {
        for (index, queue) in self.queues.iter_mut().enumerate() {
            if std::mem::take(&mut queue.changed) {
                self.views.publish(index, queue.view());
            }
        }
    }
}

fn log_failure(hook: &Hook, job: &Delivery, what: &str) {
    let (name, event) = (&hook.name, job.call.event.name());
    match &job.call.group {
        Some(group) => tracing::warn!(%group, "the hook {name} did not receive {event}: {what}"),
        None => tracing::warn!("the hook {name} did not receive {event}: {what}"),
    }
}

impl std::fmt::Debug for Dispatcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.hooks.iter().map(|hook| &hook.name)).finish()
    }
}
