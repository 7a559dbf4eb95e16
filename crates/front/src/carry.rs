//! Leads one client from server to server.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Shared;
use crate::fate::Said;
use crate::places::Place;
use crate::relay::{Event, Relay};
use crate::requests::Lost;
use crate::room::Share;
use crate::route::{Role, Route};
use crate::server::{self, Closed};

/// How long a server that is left may take to answer what it was sent. One that lives does so at once.
const ANSWERS_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause before the same server is tried again, doubled each time. A change of the route ends it.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(640);

/// A client on its way from server to server.
pub(crate) struct Carrier<C> {
    front: Arc<Shared>,
    relay: Relay<C>,
    /// At the server that it is connected to.
    place: Option<Place>,
    /// The server before, while requests wait that it did not answer.
    left: Option<Arc<str>>,
    /// There was a server before.
    is_moved: bool,
    /// Since when requests have waited.
    held_since: Option<Instant>,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Carrier<C> {
    pub(crate) fn new(front: Arc<Shared>, client: C) -> Self {
        let relay = Relay::new(client, front.settings.role, Share::of(&front.room));
        Self { front, relay, place: None, left: None, is_moved: false, held_since: None }
    }

    /// Carries the client until either side ends it.
    pub(crate) async fn run(&mut self) {
        let mut route = self.front.route.clone();
        // A planned change that takes longer than requests may wait holds them no more.
        let mut is_patient = true;
        loop {
            let is_changing = self.is_changing(&route.borrow_and_update());
            is_patient |= !is_changing;
            let writes_wait = is_changing && is_patient;
            let event = if self.has_to_leave(&route.borrow()) {
                // Rare, and without the box each client would keep room for a timer.
                let answers = self.next(&mut route, writes_wait);
                Box::pin(timeout(ANSWERS_TIMEOUT, answers)).await.unwrap_or(Event::ServerEnded)
            } else if writes_wait {
                let hold_max = self.front.settings.hold_max;
                let Ok(event) = Box::pin(timeout(hold_max, self.next(&mut route, true))).await
                else {
                    is_patient = false;
                    continue;
                };
                event
            } else {
                self.next(&mut route, false).await
            };
            let needs_server = match event {
                Event::Over => return,
                Event::Changed => continue,
                Event::ServerNeeded => true,
                Event::ServerEnded => {
                    let left = self.place.take().map(|place| Arc::clone(&place.server));
                    self.is_moved = true;
                    if self.relay.leave().is_err() {
                        return;
                    }
                    let needs_server = self.relay.needs_server(writes_wait);
                    self.left = left.filter(|_| needs_server);
                    needs_server
                }
            };
            if needs_server && Box::pin(self.connect(&mut route)).await.is_err() {
                return;
            }
        }
    }

    fn is_changing(&self, route: &Route) -> bool {
        route.is_changing && self.front.settings.role == Role::Master
    }

    /// Whether the client is not where it should be.
    fn has_to_leave(&self, route: &Route) -> bool {
        let Some(place) = &self.place else { return false };
        let role = self.front.settings.role;
        let servers = route.servers(role);
        // It stays with its master while nobody knows another one.
        let is_right =
            servers.contains(&place.server) || role == Role::Master && servers.is_empty();
        !is_right || self.relay.is_refused()
    }

    /// Moves bytes until something else has to be done.
    async fn next(&mut self, route: &mut watch::Receiver<Route>, writes_wait: bool) -> Event {
        let leaves = self.has_to_leave(&route.borrow());
        let mut changed = pin!(route.changed());
        let mut is_told = true;
        poll_fn(|cx| {
            if leaves && self.relay.is_at_rest() {
                return Poll::Ready(Event::ServerEnded);
            }
            if is_told && let Poll::Ready(changed) = changed.as_mut().poll(cx) {
                if changed.is_ok() {
                    return Poll::Ready(Event::Changed);
                }
                // Nobody tells any more, and the last route stays.
                is_told = false;
            }
            self.relay.poll(cx, writes_wait, leaves)
        })
        .await
    }

    /// Connects to the server that the route names, as soon as there is one that serves. What waited too long is answered with an
    /// error.
    async fn connect(&mut self, route: &mut watch::Receiver<Route>) -> Result<(), Lost> {
        if self.relay.take_progress() {
            self.held_since = None;
        }
        let deadline =
            *self.held_since.get_or_insert_with(Instant::now) + self.front.settings.hold_max;
        if !self.relay.has_room() {
            return self.give_up(Said::NoRoom);
        }
        let mut pause = RETRY_PAUSE;
        // The one that was left is not tried again at once: news of its successor are on their way.
        let mut avoided = self.left.take();
        loop {
            let place = self.next_place(&route.borrow_and_update(), avoided.take().as_deref());
            if let Some(place) = place {
                tokio::select! {
                    opened = server::open(&place.server, &self.front.dial, &self.relay.session, self.is_moved) => match opened {
                        Ok(server) => {
                            self.relay.go_on(server.stream, &server.messages)?;
                            self.place = Some(place);
                            return Ok(());
                        }
                        Err(Closed::Login) => return Err(Lost),
                        Err(Closed::NoTls) => return self.give_up(Said::NoTls),
                        Err(Closed::NotNow) => {}
                    },
                    () = sleep_until(deadline) => return self.give_up(Said::NotInTime),
                    Ok(()) = route.changed() => continue,
                }
            }
            tokio::select! {
                // It may send the same again on another connection.
                () = self.relay.client_gone() => return Err(Lost),
                () = sleep_until(deadline) => return self.give_up(Said::NotInTime),
                () = sleep(pause) => pause = RETRY_PAUSE_MAX.min(pause * 2),
                Ok(()) = route.changed() => {}
            }
        }
    }

    /// Where to try next.
    fn next_place(&self, route: &Route, avoided: Option<&str>) -> Option<Place> {
        if self.is_changing(route) && !self.relay.needs_server(true) {
            return None;
        }
        let servers = route.servers(self.front.settings.role);
        let place = self.front.places.take(servers, avoided)?;
        (Some(place.server.as_ref()) != avoided).then_some(place)
    }

    fn give_up(&mut self, said: Said) -> Result<(), Lost> {
        self.held_since = None;
        if self.relay.session.listens() {
            // It would wait for messages that nobody sends.
            return Err(Lost);
        }
        self.relay.give_up(said)
    }
}
