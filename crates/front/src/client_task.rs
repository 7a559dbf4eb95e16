//! Moves one client to the next server when the route changes or its server fails.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::Shared;
use crate::balancer::ServerAssignment;
use crate::budget::MemoryReservation;
use crate::relay::{Relay, RelayEvent};
use crate::requests::CannotResume;
use crate::route::{Role, Route};
use crate::server::{self, SetupError};
use crate::unanswered::FrontReply;

/// Maximum time to wait for outstanding replies before leaving a server. A healthy server replies at once.
const ANSWERS_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause before the same server is tried again, doubled each time. A change of the route ends it.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(640);

/// The state of one client across changes of server.
pub(crate) struct ClientTask<C> {
    front: Arc<Shared>,
    relay: Relay<C>,
    /// The connected server, at which this client is counted.
    assignment: Option<ServerAssignment>,
    /// The previous server, if the client needed a new one as soon as it left.
    previous_server: Option<Arc<str>>,
    /// Whether the client has left a server before.
    has_left_server: bool,
    /// Set during a change of master: when writes stop waiting for its end, and go to the last known master.
    hold_ends: Option<Instant>,
    /// When requests started to wait for a server.
    held_since: Option<Instant>,
    /// The next pause of these requests. It also grows while a server accepts connections and ends them without a reply.
    pause: Duration,
}

impl<C: AsyncRead + AsyncWrite + Unpin> ClientTask<C> {
    pub(crate) fn new(front: Arc<Shared>, client: C) -> Self {
        let relay = Relay::new(client, front.settings.role, MemoryReservation::new(&front.budget));
        Self {
            front,
            relay,
            assignment: None,
            previous_server: None,
            has_left_server: false,
            hold_ends: None,
            held_since: None,
            pause: RETRY_PAUSE,
        }
    }

    /// Serves the client until either side closes the connection.
    pub(crate) async fn run(&mut self) {
        let mut route = self.front.route.clone();
        loop {
            let writes_wait = self.update_hold(&mut route);
            let event = if self.has_to_leave(&route.borrow()) {
                // This path is rare. Without the box, the future of every client would reserve memory for a timer.
                let answers = self.next_event(&mut route, writes_wait);
                Box::pin(timeout(ANSWERS_TIMEOUT, answers)).await.unwrap_or(RelayEvent::LeaveServer)
            } else if writes_wait && let Some(end) = self.hold_ends {
                let event = self.next_event(&mut route, true);
                Box::pin(timeout_at(end, event)).await.unwrap_or(RelayEvent::Changed)
            } else {
                self.next_event(&mut route, false).await
            };
            let needs_server = match event {
                RelayEvent::Finished => return,
                RelayEvent::Changed => continue,
                RelayEvent::ServerNeeded => true,
                RelayEvent::LeaveServer => {
                    let left =
                        self.assignment.take().map(|assignment| Arc::clone(&assignment.server));
                    self.has_left_server = true;
                    if self.relay.leave().is_err() {
                        return;
                    }
                    let needs_server = self.relay.needs_server(writes_wait);
                    self.previous_server = left.filter(|_| needs_server);
                    needs_server
                }
            };
            if needs_server && Box::pin(self.connect(&mut route)).await.is_err() {
                return;
            }
        }
    }

    /// Marks the route as seen, and returns whether writes wait for a change of master.
    fn update_hold(&mut self, route: &mut watch::Receiver<Route>) -> bool {
        let Shared { settings, change, .. } = &*self.front;
        let is_changing = route.borrow_and_update().is_changing && settings.role == Role::Master;
        self.hold_ends = is_changing
            .then(|| self.hold_ends.unwrap_or_else(|| change.began() + settings.hold_max));
        self.hold_ends.is_some_and(|end| Instant::now() < end)
    }

    /// Whether the client's server is no longer in the route, or refuses requests.
    fn has_to_leave(&self, route: &Route) -> bool {
        let Some(assignment) = &self.assignment else { return false };
        let role = self.front.settings.role;
        let servers = route.servers(role);
        // The client stays with its master while no other master is known.
        let is_right =
            servers.contains(&assignment.server) || role == Role::Master && servers.is_empty();
        !is_right || self.relay.is_refused()
    }

    /// Relays bytes until the next event.
    async fn next_event(
        &mut self,
        route: &mut watch::Receiver<Route>,
        writes_wait: bool,
    ) -> RelayEvent {
        let leaves = self.has_to_leave(&route.borrow());
        let seen = route.clone();
        let is_outdated = || seen.has_changed().unwrap_or(false);
        let mut changed = pin!(route.changed());
        let mut has_route_sender = true;
        poll_fn(|cx| {
            if leaves && self.relay.is_idle() {
                return Poll::Ready(RelayEvent::LeaveServer);
            }
            if has_route_sender && let Poll::Ready(changed) = changed.as_mut().poll(cx) {
                if changed.is_ok() {
                    return Poll::Ready(RelayEvent::Changed);
                }
                // The sender was dropped, so the last route stays in effect.
                has_route_sender = false;
            }
            self.relay.poll(cx, writes_wait, leaves, &is_outdated)
        })
        .await
    }

    /// Connects to a server of the route as soon as one is ready. Requests that wait too long get an error.
    async fn connect(&mut self, route: &mut watch::Receiver<Route>) -> Result<(), CannotResume> {
        if self.relay.take_progress() {
            self.held_since = None;
        }
        if self.held_since.is_none() {
            self.pause = RETRY_PAUSE;
        }
        let deadline =
            *self.held_since.get_or_insert_with(Instant::now) + self.front.settings.hold_max;
        let may_wait = self.relay.try_reserve_memory();
        // Do not retry the previous server at once: the route will probably name its successor soon.
        let mut tried = Vec::from_iter(self.previous_server.take());
        loop {
            let writes_wait = self.update_hold(route);
            let assignment = self.assign_server(&route.borrow(), writes_wait, &tried);
            // A master that is being replaced may hang, and a write that it received would be unknown.
            let is_in_doubt = self.has_left_server || self.hold_ends.is_some() && !writes_wait;
            if let Some(assignment) = assignment {
                tokio::select! {
                    opened = server::open(&assignment.server, &self.front.dial, &self.relay.session, is_in_doubt) => match opened {
                        Ok(server) => {
                            self.relay.attach_server(server.stream, &server.messages)?;
                            self.assignment = Some(assignment);
                            return Ok(());
                        }
                        Err(SetupError::Rejected) => return Err(CannotResume),
                        Err(SetupError::NoTls) => return self.give_up(FrontReply::NoTls),
                        Err(SetupError::NotNow) => {
                            tried.push(Arc::clone(&assignment.server));
                            continue;
                        }
                    },
                    () = sleep_until(deadline) => return self.give_up(FrontReply::NotInTime),
                    Ok(()) = route.changed() => {
                        let next = route.borrow();
                        if next.is_changing || !next.servers(self.front.settings.role).contains(&assignment.server) {
                            self.relay.note_delay();
                        }
                        continue;
                    }
                }
            }
            if !may_wait {
                return self.give_up(FrontReply::NoRoom);
            }
            tried.clear();
            tokio::select! {
                // Drop the requests, because the client may send them again on another connection.
                () = self.relay.wait_for_disconnect() => return Err(CannotResume),
                () = sleep_until(deadline) => return self.give_up(FrontReply::NotInTime),
                () = sleep(self.pause) => self.pause = RETRY_PAUSE_MAX.min(self.pause * 2),
                Ok(()) = route.changed() => {}
            }
        }
    }

    /// The next server to try.
    fn assign_server(
        &self,
        route: &Route,
        writes_wait: bool,
        tried: &[Arc<str>],
    ) -> Option<ServerAssignment> {
        if writes_wait && !self.relay.needs_server(true) {
            return None;
        }
        let servers = route.servers(self.front.settings.role);
        self.front.balancer.assign(servers, tried)
    }

    fn give_up(&mut self, reply: FrontReply) -> Result<(), CannotResume> {
        self.held_since = None;
        if self.relay.session.expects_messages() {
            // Without a server, the client would wait for messages that never arrive.
            return Err(CannotResume);
        }
        self.relay.give_up(reply)
    }
}
