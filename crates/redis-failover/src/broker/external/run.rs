//! Runs a node with its store: opens one session after the other, and reads the news of each.

mod news;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use failover_core::event::Event;
use failover_core::node::{Leadership, NodeId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::absent::MissingMembers;
use super::groups::{StoredGroups, put};
use super::layout::{self, LeaderInfo};
use super::session::{StoreSession, StoreWatch};
use super::store::{Candidacy, Expect, NotWritten, StoreNews};
use super::write::{PendingProposal, ProposalWriter};
use super::{CONTACT_AGE_MAX, ExternalBroker, lock};
use crate::broker::Ended;
use crate::broker::repeated_message::RepeatedMessage;
use crate::tasks::stopped;

/// Why a session is ended on purpose. The store has no problem then.
const GAVE_WAY: &str = "this node has given way";
/// How often the node checks whether it may still act.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How often the node checks whether the store would accept a decision.
const WRITABLE_INTERVAL: Duration = Duration::from_secs(5);
/// Even a long session is renewed this often, because that also shows that the data of this node are current.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Maximum time to open a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a session is opened again: the first one, and the longest.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Maximum number of parts of proposals that wait. Other proposals stay in their queue.
const WAITING_MAX: usize = 1024;
/// Maximum time to write a single value.
const SINGLE_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// State that outlives a session.
struct LastingState {
    groups: StoredGroups,
    leadership: Leadership,
    voters: Vec<NodeId>,
    absent: MissingMembers,
    problem_log: RepeatedMessage,
    /// Whether this node has been a member in this run. A member that was removed must not add itself again.
    joined: bool,
}

impl LastingState {
    /// The initial state, which the driver knows.
    fn new() -> Self {
        Self {
            groups: StoredGroups::default(),
            leadership: Leadership::None,
            voters: Vec::new(),
            absent: MissingMembers::default(),
            problem_log: RepeatedMessage::default(),
            joined: false,
        }
    }
}

/// A session and its state.
struct ServedSession {
    session: Arc<StoreSession>,
    watch: StoreWatch,
    own: Candidacy,
    writer: ProposalWriter,
    /// Whether this node, as the leader, has written that it leads.
    is_announced: bool,
    /// Whether this node, as the first candidate, is proving that it leads.
    is_proving: bool,
}

impl ExternalBroker {
    /// Opens one session after the other until the broker is stopped.
    pub(super) async fn run(self, mut proposals: mpsc::Receiver<PendingProposal>) {
        let mut lasting = LastingState::new();
        let _resolving = self.0.settings.place.keep_resolving();
        let mut pause = RETRY_MIN;
        let mut stopping = self.0.stopping.subscribe();
        loop {
            let opened = tokio::select! {
                opened = self.open() => opened,
                () = stopped(&mut stopping) => break,
            };
            match opened {
                Ok(mut served) => {
                    let began = self.0.clock.now();
                    let end = self.serve(&mut served, &mut lasting, &mut proposals).await;
                    self.end_session(served, &mut lasting, &mut proposals, &end).await;
                    // If a session ended right after its beginning, the pause keeps growing.
                    if self.0.clock.now().since(began) >= RETRY_MAX {
                        pause = RETRY_MIN;
                    }
                    match end {
                        Some(why) if why == GAVE_WAY => {}
                        Some(why) => self.report_no_session(&mut lasting, &why),
                        None => break,
                    }
                }
                Err(why) => self.report_no_session(&mut lasting, &why),
            }
            tokio::select! {
                () = sleep(pause) => pause = (pause * 2).min(RETRY_MAX),
                () = stopped(&mut stopping) => break,
            }
        }
        self.0.ended.send_replace(Some(Ended::Stopped));
    }

    async fn open(&self) -> Result<ServedSession, String> {
        let settings = &self.0.settings;
        let late = |_| {
            let ms = OPEN_TIMEOUT.as_millis();
            format!("{} did not open a session within {ms} ms", settings.place.name())
        };
        let open = StoreSession::open(&settings.place);
        let (session, watch) = timeout(OPEN_TIMEOUT, open).await.map_err(late)??;
        let announce = session.announce(&settings.own_node);
        let own = timeout(OPEN_TIMEOUT, announce).await.map_err(late)??;
        let session = Arc::new(session);
        Ok(ServedSession {
            session,
            watch,
            own,
            writer: ProposalWriter::default(),
            is_announced: false,
            is_proving: false,
        })
    }

    /// Uses a session until it ends. Returns why it ended, or `None` if the broker was stopped.
    async fn serve(
        &self,
        served: &mut ServedSession,
        lasting: &mut LastingState,
        proposals: &mut mpsc::Receiver<PendingProposal>,
    ) -> Option<String> {
        let session = Arc::clone(&served.session);
        self.cluster_state().begin(served.own.clone(), session.lease());
        // The numbers of the store's changes begin at an earlier point if it was restored from a backup.
        lasting.groups.forget_own_writes();
        self.0.newest.store(0, Ordering::SeqCst);
        self.0.applied.send_replace(0);
        *lock(&self.0.session) = Some(Arc::clone(&session));
        let (lost, mut lose) = mpsc::channel(1);
        let renewing = self.clone().renew(Arc::clone(&session), lost);
        let _renewing = AbortOnDropHandle::new(tokio::spawn(renewing));
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().watch_writable(Arc::clone(&session)));
        let mut stopping = self.0.stopping.subscribe();
        let mut look = interval(CHECK_INTERVAL);
        look.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut news = Some(StoreNews::Reconnected);
        loop {
            if let Some(mut next) = news.take() {
                if matches!(next, StoreNews::Reconnected) {
                    self.cluster_state().mark_unread();
                    self.advance(served, lasting, &mut tasks).await;
                    next = tokio::select! {
                        loaded = self.load(&mut served.watch) => loaded,
                        () = stopped(&mut stopping) => return None,
                    };
                }
                if let Err(why) = self.handle_news(next, lasting, &mut tasks).await {
                    return Some(why);
                }
                if !self.cluster_state().is_candidate() {
                    return Some("this node was removed from the candidates".to_owned());
                }
            }
            if lock(&self.0.giving_way).take().is_some_and(|token| self.allows(token)) {
                return Some(GAVE_WAY.to_owned());
            }
            self.advance(served, lasting, &mut tasks).await;
            // If another process used this node's name, the entry ended with its session. A new session writes it again.
            if lasting.absent.includes(&self.0.settings.own_node.node) {
                return Some("the entry of this node was removed".to_owned());
            }
            tokio::select! {
                biased;
                () = stopped(&mut stopping) => return None,
                Some(why) = lose.recv() => return Some(why),
                end = served.writer.wait_for_write() => {
                    if let Err(NotWritten::Refused(why)) = &end {
                        self.warn(lasting, format!("{} did not store a decision: {why}", self.name()));
                    }
                    let (events, index) = served.writer.handle_write_result(end, &mut lasting.groups);
                    self.send_events_up_to(index.unwrap_or_default(), events).await;
                }
                // The writer reports the current write itself, so nothing is read until it has ended.
                next = served.watch.next(), if !served.writer.is_writing() => news = Some(next),
                Some(proposal) = proposals.recv(), if served.writer.waiting() < WAITING_MAX => {
                    served.writer.add(proposal);
                    while served.writer.waiting() < WAITING_MAX
                        && let Ok(proposal) = proposals.try_recv()
                    {
                        served.writer.add(proposal);
                    }
                }
                _ = look.tick() => {}
            }
        }
    }

    /// Reports a change of the leader, and starts the next write.
    async fn advance(
        &self,
        served: &mut ServedSession,
        lasting: &mut LastingState,
        tasks: &mut JoinSet<()>,
    ) {
        while tasks.try_join_next().is_some() {}
        let now = self.0.clock.now();
        let (leadership, is_first) = {
            let state = self.cluster_state();
            (state.leadership(now), state.leading_candidacy().is_some())
        };
        self.write_leader_info(&leadership, served, tasks);
        if is_first && !std::mem::replace(&mut served.is_proving, is_first) {
            self.0.renew_now.notify_one();
        }
        if lasting.leadership != leadership {
            lasting.leadership = leadership.clone();
            self.send_events(vec![Event::Leadership(leadership.clone())]).await;
        }
        if let Some(absent) = self.missing_voters(&leadership)
            && lasting.absent.should_report(&absent, now)
        {
            self.send_events(vec![Event::Absent(absent)]).await;
        }
        let place = (&served.session, &served.own);
        let events = served.writer.begin(leadership.token(), &lasting.groups, place);
        self.send_events(events).await;
    }

    /// Writes who leads, for people and for tools of the original.
    fn write_leader_info(
        &self,
        leadership: &Leadership,
        served: &mut ServedSession,
        tasks: &mut JoinSet<()>,
    ) {
        if leadership.token().is_none() {
            return;
        }
        if std::mem::replace(&mut served.is_announced, true) {
            return;
        }
        let who = &self.0.settings.own_node;
        let info =
            LeaderInfo { addr: who.public_addr(), pid: std::process::id(), node: who.node.clone() };
        let Ok(op) = put(layout::LEADER, &info, Expect::Anything) else { return };
        let (session, own) = (Arc::clone(&served.session), served.own.clone());
        tasks.spawn(async move {
            let _ = timeout(SINGLE_WRITE_TIMEOUT, session.write(Some(&own), &[op])).await;
        });
    }

    /// Renews the session until it ends.
    async fn renew(self, session: Arc<StoreSession>, lost: mpsc::Sender<String>) {
        let pause = session.renewal_interval().min(RENEWAL_INTERVAL_MAX);
        let mut is_logged = false;
        loop {
            let leading = self.cluster_state().leading_candidacy().cloned();
            let sent = self.0.clock.now();
            match timeout(session.lease() / 2, session.renew(leading.as_ref())).await {
                Ok(Ok(())) => {
                    self.cluster_state().record_answer(sent, leading.as_ref());
                    *lock(&self.0.problem) = None;
                }
                Ok(Err(NotWritten::Fenced)) => {
                    let _ = lost.send("its session has ended".to_owned()).await;
                    return;
                }
                Ok(Err(NotWritten::Refused(why) | NotWritten::Unknown(why))) => {
                    self.set_problem(&why);
                }
                Ok(Err(NotWritten::Conflict)) => self.set_problem("its answers are inconsistent"),
                Err(_) => self.set_problem("it does not answer"),
            }
            self.log_outage(&mut is_logged);
            tokio::select! {
                () = sleep(pause) => {}
                () = self.0.renew_now.notified() => {}
            }
        }
    }

    /// Logs the beginning and the end of a time in which the session is not renewed. Only etcd can say that a session has ended,
    /// so nothing else reports its outage.
    fn log_outage(&self, is_logged: &mut bool) {
        let is_long = self.age().is_some_and(|age| age >= CONTACT_AGE_MAX);
        match (lock(&self.0.problem).clone(), *is_logged) {
            (Some(problem), false) if is_long => tracing::warn!("{problem}"),
            (None, true) => tracing::info!("{} answers again", self.name()),
            _ => return,
        }
        *is_logged = !*is_logged;
    }

    /// Reports a store that renews sessions but refuses writes. Otherwise only the next failover would show that.
    async fn watch_writable(self, session: Arc<StoreSession>) {
        loop {
            sleep(WRITABLE_INTERVAL).await;
            let Ok(why) = session.why_not_writable().await else { continue };
            let problem = why.map(|why| {
                format!(
                    "{} does not accept writes ({why}), so a dead master would not be replaced: check its alarms, and the \
                     permissions of its user",
                    self.name()
                )
            });
            let before = std::mem::replace(&mut *lock(&self.0.write_problem), problem.clone());
            match (before, problem) {
                (None, Some(problem)) => tracing::warn!("{problem}"),
                (Some(_), None) => tracing::info!("{} accepts writes again", self.name()),
                (None, None) | (Some(_), Some(_)) => {}
            }
        }
    }

    async fn end_session(
        &self,
        mut served: ServedSession,
        lasting: &mut LastingState,
        proposals: &mut mpsc::Receiver<PendingProposal>,
        end: &Option<String>,
    ) {
        // This node must know that it does not lead before another one can.
        self.cluster_state().end();
        *lock(&self.0.session) = None;
        while let Ok(proposal) = proposals.try_recv() {
            served.writer.add(proposal);
        }
        let why = end.as_deref().unwrap_or("the program is stopping");
        let events = served.writer.give_up(why);
        self.send_events(events).await;
        if lasting.leadership != Leadership::None {
            lasting.leadership = Leadership::None;
            self.send_events(vec![Event::Leadership(Leadership::None)]).await;
        }
        // The session may still exist for the other nodes, even if it is over for this one.
        let _ = timeout(SINGLE_WRITE_TIMEOUT, served.session.close()).await;
    }

    /// Sends events to the driver. They are dropped if the driver has ended.
    async fn send_events(&self, events: Vec<Event>) {
        for event in events {
            let _ = self.0.to_driver.send(event).await;
        }
    }

    /// Sends the events for the changes of the store up to `index`.
    async fn send_events_up_to(&self, index: u64, events: Vec<Event>) {
        self.0.newest.fetch_max(index, Ordering::SeqCst);
        self.send_events(events).await;
        self.0.applied.send_if_modified(|applied| {
            let is_later = index > *applied;
            *applied = (*applied).max(index);
            is_later
        });
    }

    fn set_problem(&self, why: &str) {
        *lock(&self.0.problem) =
            Some(format!("this node cannot act without {}: {why}", self.name()));
    }

    fn report_no_session(&self, lasting: &mut LastingState, why: &str) {
        self.set_problem(why);
        self.warn(
            lasting,
            format!("this node has no session with {}: {why}; trying again", self.name()),
        );
    }

    /// Logs a problem of the store when it is new, and again after a while.
    fn warn(&self, lasting: &mut LastingState, sentence: String) {
        lasting.problem_log.log(sentence, self.0.clock.now());
    }
}

#[cfg(test)]
mod tests;
