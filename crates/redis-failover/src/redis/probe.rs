//! The task of one server: it owns the connections, sends probes when the core wants them, and reports the results.
//!
//! Its only timers are those for connecting and for commands. The core decides when to probe, and how long a server may
//! be silent. A newer probe replaces an older one that was not sent yet. Commands are carried out in order.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{Event, Health, ProbeSeq, Probed};
use failover_core::node::GroupName;
use tokio::time::{Sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::connection::{ConnectionEvent, ServerConnection};
use super::context::ProbeContext;
use super::dial::{ConnectError, connect};
use super::dialogue::{Broken, ReplyMeaning};
use super::fresh::{ConnectionOutput, FreshState, NewConnection};
use super::login::{Login, Logins};
use super::mark::{LateMark, MARK_TIMEOUT};
use super::name_check::NameCheck;
use super::slot::{Slot, TaskWork};
use super::snapshot::Snapshots;

mod orders;

/// Time that a new connection may stay silent before another one is opened. It is longer than the limit for connecting.
const FRESH_TIMEOUT_MIN: Duration = Duration::from_millis(1500);
/// Each new connection without an answer doubles that time for the next one, up to this limit. Otherwise a slow server,
/// or one that waits behind thousands of others in this node, could never answer. If the host is gone, the connection
/// fails much earlier.
const FRESH_TIMEOUT_MAX: Duration = Duration::from_secs(24);

/// The handle of a server's task. Dropping it stops the task and closes its connections.
#[derive(Debug)]
pub(super) struct ProbeTask {
    pub(super) slot: Arc<Slot>,
    pub(super) name_check: NameCheck,
    task: AbortOnDropHandle<()>,
}

impl ProbeTask {
    /// Starts the task. It sends nothing until it is asked to.
    pub(super) fn start(
        group: GroupName,
        addr: Addr,
        logins: Logins,
        probe_context: Arc<ProbeContext>,
    ) -> Self {
        let (slot, name_check) = (Arc::new(Slot::default()), NameCheck::new(group.clone()));
        let task = Task {
            login: logins.of(&group),
            logins,
            group,
            addr,
            probe_context,
            slot: Arc::clone(&slot),
            main: None,
            fresh: None,
            newest_probe: 0,
            fresh_timeout: FRESH_TIMEOUT_MIN,
            rewrite_timer: None,
            snapshots: Snapshots::default(),
            name_check: name_check.clone(),
            is_name_outdated: false,
        };
        Self { slot, name_check, task: AbortOnDropHandle::new(tokio::spawn(task.run())) }
    }

    /// Whether the task has ended. It does so only after a panic.
    pub(super) fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

struct Task {
    group: GroupName,
    addr: Addr,
    login: Login,
    logins: Logins,
    probe_context: Arc<ProbeContext>,
    slot: Arc<Slot>,
    /// The connection that answered last, unless it is in the slot or with the loop.
    main: Option<ServerConnection>,
    /// How long a newer connection may stay silent.
    fresh_timeout: Duration,
    /// The newer connection. It is opened if the main one is silent, or if there is none.
    fresh: Option<NewConnection>,
    /// The last probe that this task was asked for.
    newest_probe: ProbeSeq,
    /// Expires when a promoted server has to save its configuration, on a later connection if necessary.
    rewrite_timer: Option<Pin<Box<Sleep>>>,
    snapshots: Snapshots,
    name_check: NameCheck,
    /// The last new connection led to another instance, so an accepted connection does not show that this one is back.
    is_name_outdated: bool,
}

/// The next thing to do.
enum NextWork {
    Requested(TaskWork),
    Fresh(ConnectionOutput),
    /// The server can save its configuration file now.
    RewriteConfig,
    /// The queue had no room for this event.
    SendEvent(Event),
}

impl Task {
    async fn run(mut self) {
        loop {
            let next = poll_fn(|cx| self.poll_next(cx)).await;
            self.slot.note_busy();
            // This is rare. Without the box, each of thousands of tasks would reserve memory for the largest case.
            Box::pin(self.handle_work(next)).await;
        }
    }

    async fn handle_work(&mut self, next: NextWork) {
        match next {
            NextWork::Requested(TaskWork { probe, order }) => {
                if let Some((seq, fresh)) = probe {
                    self.send_probe(seq, fresh).await;
                }
                match order {
                    Some(order) if matches!(order.command, Command::Snapshot) => {
                        let Self { snapshots, addr, login, probe_context, .. } = self;
                        snapshots.start(addr, login, probe_context, order).await;
                    }
                    Some(order) => self.handle_order(order).await,
                    None => {}
                }
            }
            NextWork::Fresh(received) => self.handle_fresh(received).await,
            NextWork::RewriteConfig => {
                self.rewrite_timer = None;
                if let Some(main) = &mut self.main {
                    // The next read notices if the connection has failed.
                    let _ = main.rewrite_config().await;
                }
            }
            NextWork::SendEvent(event) => self.send(event).await,
        }
    }

    /// Reports everything that arrives on the main connection, until there is something that the task has to wait for.
    /// Replies are handled before new commands, which can then rely on them.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextWork> {
        if self.main.is_none() {
            self.main = self.slot.take_back();
        }
        while let Some(main) = &mut self.main
            && let Poll::Ready(received) = main.poll_event(&self.probe_context.clock, cx)
        {
            let (event, is_usable) = to_event(&self.addr, received);
            if !is_usable {
                self.main = None;
            }
            if let Event::Probed { outcome: Probed::Replied { .. }, .. } = event {
                self.fresh = None;
                self.fresh_timeout = FRESH_TIMEOUT_MIN;
            }
            if let Err(event) = self.probe_context.events.try_send(event) {
                return Poll::Ready(NextWork::SendEvent(event));
            }
        }
        if let Some(fresh) = &mut self.fresh {
            if let Poll::Ready(received) = fresh.state.poll_output(cx) {
                return Poll::Ready(NextWork::Fresh(received));
            }
            // The connection that answers first is used from then on.
            return self.slot.poll(cx, &mut None).map(NextWork::Requested);
        }
        if let Some(turn) = self.rewrite_timer.as_mut().filter(|_| self.main.is_some()) {
            if turn.as_mut().poll(cx).is_ready() {
                return Poll::Ready(NextWork::RewriteConfig);
            }
            return self.slot.poll(cx, &mut None).map(NextWork::Requested);
        }
        self.slot.poll(cx, &mut self.main).map(NextWork::Requested)
    }

    async fn send_probe(&mut self, seq: ProbeSeq, fresh: bool) {
        self.newest_probe = seq;
        if let Some(main) = self.main.as_mut().filter(|_| !fresh) {
            if main.send_probe(seq, self.probe_context.clock.now()).await.is_err() {
                self.main = None;
                self.send(Event::Ended { addr: self.addr.clone() }).await;
            }
            return;
        }
        match &mut self.fresh {
            // A connection that was opened a moment ago can be used for this probe: more of them would only fill the
            // queue of the server. After a longer silence, the process behind it may be gone.
            Some(fresh)
                if self.probe_context.clock.now().since(fresh.begun) < self.fresh_timeout =>
            {
                fresh.seq = seq;
            }
            given_up => {
                if given_up.is_some() {
                    self.check_name();
                    self.login.record_attempt(false);
                    self.fresh_timeout = (self.fresh_timeout * 2).min(FRESH_TIMEOUT_MAX);
                }
                self.open_fresh(seq, None);
            }
        }
    }

    fn open_fresh(&mut self, seq: ProbeSeq, late_mark: Option<LateMark>) {
        // Another node may have registered the group before this one read its login.
        self.login.follow(self.logins.of(&self.group));
        let ProbeContext { resolver, clock, .. } = &*self.probe_context;
        let state = FreshState::Connecting(Box::pin(connect(self.addr.clone(), resolver.clone())));
        self.fresh = Some(NewConnection { seq, begun: clock.now(), late_mark, state });
    }

    async fn handle_fresh(&mut self, received: ConnectionOutput) {
        let Some(fresh) = &mut self.fresh else { return };
        let seq = fresh.seq;
        let outcome = match (received, &mut fresh.state) {
            (ConnectionOutput::Connected(Ok(mut connection)), _) => {
                let now = self.probe_context.clock.now();
                connection.dialogue.belong_to(
                    &self.group,
                    &self.addr,
                    &self.probe_context.unannounced,
                );
                connection.expect_mark(fresh.late_mark.take());
                let greeted = connection.greet(&self.addr, &self.login, seq, now).await;
                fresh.state = FreshState::Open(connection);
                if !self.is_name_outdated {
                    self.send(Event::Accepted { addr: self.addr.clone() }).await;
                }
                match greeted {
                    Ok(()) => return,
                    Err(Broken::Garbage(what)) => Probed::Garbage(what),
                    Err(Broken::Ended | Broken::Rejected(_)) => Probed::Ended,
                }
            }
            (ConnectionOutput::Connected(Err(ConnectError::Refused)), _) => self.refusal(),
            (ConnectionOutput::Connected(Err(ConnectError::Local(why))), _) => {
                Probed::NotAsked(why)
            }
            (ConnectionOutput::Connected(Err(ConnectError::Unreachable(why))), _) => {
                Probed::Unreachable(why)
            }
            (ConnectionOutput::Connected(Err(ConnectError::Unresolved(why))), _) => {
                // The name has lost its address, so an older connection leads to another server.
                self.main = None;
                Probed::Unresolved(why)
            }
            (ConnectionOutput::Frame(frame), FreshState::Open(connection)) => {
                let now = self.probe_context.clock.now();
                let mut reply =
                    frame.and_then(|frame| connection.dialogue.handle_reply(frame, now));
                if let Ok(ReplyMeaning::Probe(_, first)) = &mut reply {
                    match timeout(MARK_TIMEOUT, connection.mark(first, now)).await {
                        Ok(marked) => reply = marked.and(reply),
                        Err(_) => {
                            let blocked = self.fresh.take().and_then(NewConnection::into_open);
                            return self.open_fresh(seq, blocked.map(ServerConnection::await_mark));
                        }
                    }
                }
                match reply {
                    Ok(ReplyMeaning::Probe(_, outcome)) => {
                        if !self.reject_other_instance() {
                            return self.adopt_fresh(seq, outcome).await;
                        }
                        self.refusal()
                    }
                    Ok(ReplyMeaning::Partial | ReplyMeaning::Command(_)) => return,
                    Err(Broken::Ended) => Probed::Ended,
                    Err(Broken::Garbage(what)) => Probed::Garbage(what),
                    Err(Broken::Rejected(health)) => {
                        Probed::Replied { health, facts: None, socket: None }
                    }
                }
            }
            (ConnectionOutput::Frame(_), FreshState::Connecting(_)) => return,
        };
        self.check_name();
        self.fresh = None;
        if matches!(outcome, Probed::Garbage(_) | Probed::Ended) {
            self.login.record_attempt(false);
        }
        let is_unsent = matches!(outcome, Probed::NotAsked(_));
        self.report_probe(seq, outcome).await;
        if is_unsent && self.main.as_ref().is_some_and(|main| main.dialogue.is_idle()) {
            // An answer on the old connection ends the doubt as well.
            self.send_probe(self.newest_probe, false).await;
        }
    }

    /// The new connection has answered first, and replaces the main one.
    async fn adopt_fresh(&mut self, seq: ProbeSeq, outcome: Probed) {
        self.check_name();
        self.login.record_attempt(true);
        self.fresh_timeout = FRESH_TIMEOUT_MIN;
        self.main = None;
        let is_refused = !accepts_login(&outcome);
        if let Some(mut connection) = self.fresh.take().and_then(NewConnection::into_open)
            && !is_refused
        {
            connection.warn_if_unmarked(&self.group, &self.addr);
            // The next read notices if the connection has failed.
            let _ = connection.set_client_name().await;
            self.main = Some(connection);
        }
        self.report_probe(seq, outcome).await;
        if is_refused {
            self.login.switch_password().await;
        }
        if self.newest_probe > seq {
            // It was sent on the connection that is closed now. Without an answer the server would count as silent.
            self.send_probe(self.newest_probe, false).await;
        }
    }

    /// While an older connection is open, a refused new one does not mean that the process is dead.
    fn refusal(&self) -> Probed {
        let why = "new connections are refused, while the old one has not ended";
        if self.main.is_some() { Probed::Unreachable(why.to_owned()) } else { Probed::Refused }
    }

    /// Closes the new connection if it has led to another instance. Like a refusal, that shows that this one has gone.
    fn reject_other_instance(&mut self) -> bool {
        let Some(dialogue) = self.fresh.as_ref().and_then(NewConnection::dialogue) else {
            return false;
        };
        let (addr, socket) = (&self.addr, dialogue.socket());
        let other = self.name_check.other_instance(addr, dialogue, &self.probe_context);
        let was_outdated = std::mem::replace(&mut self.is_name_outdated, other.is_some());
        let Some(other) = other else { return false };
        if !was_outdated {
            tracing::warn!(
                group = %self.group,
                "{addr} leads to {socket}, where {other} runs now; it counts as refusing connections until its name \
                 leads elsewhere"
            );
        }
        self.main.take_if(|main| main.dialogue.socket() == socket);
        self.fresh = None;
        true
    }

    fn check_name(&mut self) {
        if let Some(dialogue) = self.fresh.as_ref().and_then(NewConnection::dialogue) {
            let (socket, server) = (dialogue.socket(), dialogue.server());
            self.name_check.note_connection(&self.addr, socket, server, &self.probe_context);
        }
    }

    async fn report_probe(&mut self, seq: ProbeSeq, outcome: Probed) {
        self.send(Event::Probed { addr: self.addr.clone(), seq, outcome }).await;
    }

    async fn send(&mut self, event: Event) {
        self.probe_context.events.send(event).await;
    }
}

/// The event for what arrived on a connection, and whether the connection can still be used.
pub(super) fn to_event(addr: &Addr, received: ConnectionEvent) -> (Event, bool) {
    let (addr, is_usable) =
        (addr.clone(), received.as_ref().is_ok_and(|(_, outcome)| accepts_login(outcome)));
    let event = match received {
        Ok((seq, outcome)) => Event::Probed { addr, seq, outcome },
        Err(Broken::Ended | Broken::Rejected(_)) => Event::Ended { addr },
        // This ends all open questions on the connection.
        Err(Broken::Garbage(what)) => {
            Event::Probed { addr, seq: ProbeSeq::MAX, outcome: Probed::Garbage(what) }
        }
    };
    (event, is_usable)
}

/// A login is valid for one connection. After a refusal another connection is needed, or a corrected password would
/// never be noticed.
fn accepts_login(outcome: &Probed) -> bool {
    !matches!(outcome, Probed::Replied { health: Health::Auth(_), .. })
}
