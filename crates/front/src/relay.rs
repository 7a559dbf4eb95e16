//! Moves bytes between a client and its server, and matches replies to requests while they pass.
//!
//! An idle client has no buffer. Replies are read into a buffer that all connections of a thread share, and a connection
//! keeps only the bytes that it cannot forward at once.

mod classify;
mod output;
mod queued_settings;

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::io::poll_read_buf;

use crate::budget::MemoryReservation;
use crate::command::CommandClass;
use crate::dial::Stream;
use crate::replies::{ReplyScanner, ServerRefusal};
use crate::requests::{CannotResume, OwedReply, PendingRequests};
use crate::route::Role;
use crate::session::ClientSession;
use crate::unanswered::FrontReply;
use classify::FrameKind;
use queued_settings::QueuedSettings;

/// Maximum size of one read from a server.
const REPLIES_BYTES: usize = 64 << 10;
/// Maximum size of one read from a client, unless a longer string is announced.
const REQUESTS_BYTES: usize = 16 << 10;
/// The longest string that is read at once.
const STRING_BYTES_MAX: usize = 1 << 20;
/// The relay stops reading from a client that has this many unsent bytes.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The relay also stops reading from a client that has this many unread bytes of replies.
const UNREAD_BYTES_MAX: usize = 1 << 20;
/// A blocking request that a server has not refused within this time was accepted.
const ACCEPTED_AFTER: Duration = Duration::from_millis(250);

thread_local! {
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; REPLIES_BYTES]);
}

/// The reason why a relay returns to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayEvent {
    /// The client disconnected, or can no longer be served correctly.
    Finished,
    /// There is something to send, and no server.
    ServerNeeded,
    /// The server closed the connection, or the front leaves it after a refusal or a change of the route.
    LeaveServer,
    /// The route changed, or the server refuses requests.
    Changed,
}

/// A client and its server.
#[derive(Debug)]
pub(crate) struct Relay<C> {
    client: C,
    server: Option<Stream>,
    pub(crate) session: ClientSession,
    requests: PendingRequests,
    reservation: MemoryReservation,
    replies: ReplyScanner,
    frame: FrameKind,
    /// Set while the frame is the reply to a transaction that contains settings.
    queued_settings: Option<Box<QueuedSettings>>,
    /// The beginning of a frame that needs more bytes to be classified.
    received: Vec<u8>,
    /// Bytes that could not be written to the client yet.
    to_client: BytesMut,
    /// Bytes written to the client may still be buffered, for example by TLS.
    client_has_to_flush: bool,
    /// Bytes written to the server may still be buffered.
    server_has_to_flush: bool,
    /// The number of confirmations that the oldest unanswered request still gets; 0 before its first one.
    confirmations_left: usize,
    /// When the oldest unanswered request may have started to block.
    blocked_since: Option<Instant>,
    /// The position among the unanswered requests before which the server refused all, because of its role or state.
    refused_until: Option<usize>,
    /// The last refusal in the current read.
    last_refusal: Option<ServerRefusal>,
    /// The server may have been a master again for a moment after a refusal, and executed a later request.
    may_have_executed: bool,
    /// The front routes to replicas, so the refusal of a write is forwarded to the client.
    forwards_write_refusals: bool,
    /// Writing to the server failed, but replies may still be readable.
    write_failed: bool,
    /// The client sends nothing more.
    client_ended: bool,
    /// The unsent writes were delayed by a change of server, so they are dropped if the client has closed its side.
    writes_are_late: bool,
    /// The connection closes once all pending output is written to the client.
    is_closing: bool,
    /// A server has served the client, or its oldest request has ended, since the last call of [`Self::take_progress`].
    has_progress: bool,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    pub(crate) fn new(client: C, role: Role, reservation: MemoryReservation) -> Self {
        Self {
            client,
            server: None,
            session: ClientSession::default(),
            requests: PendingRequests::new(role == Role::PreferReplica),
            reservation,
            replies: ReplyScanner::default(),
            frame: FrameKind::default(),
            queued_settings: None,
            received: Vec::new(),
            to_client: BytesMut::new(),
            client_has_to_flush: false,
            server_has_to_flush: false,
            confirmations_left: 0,
            blocked_since: None,
            refused_until: None,
            last_refusal: None,
            may_have_executed: false,
            forwards_write_refusals: role != Role::Master,
            write_failed: false,
            client_ended: false,
            writes_are_late: false,
            is_closing: false,
            has_progress: false,
        }
    }

    /// Continues with another server, which has already sent these messages. The last one may be incomplete.
    ///
    /// # Errors
    /// If they are not RESP.
    pub(crate) fn attach_server(
        &mut self,
        server: Stream,
        messages: &[u8],
    ) -> Result<(), CannotResume> {
        self.server = Some(server);
        self.has_progress |= self.requests.is_empty();
        if self.session.is_tracking() && self.session.is_resp3() {
            // The new server does not track the keys that were read from the last one.
            self.to_client.extend_from_slice(b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        }
        self.frame = FrameKind::Push;
        let mut at = 0;
        while let (taken @ 1.., _) =
            self.replies.advance(&messages[at..]).map_err(|_| CannotResume)?
        {
            at += taken;
        }
        self.to_client.extend_from_slice(&messages[..at]);
        self.received = messages[at..].to_vec();
        Ok(())
    }

    /// Leaves the server, and prepares the unanswered requests for the next one.
    ///
    /// # Errors
    /// If the client cannot be given a correct reply to some request.
    pub(crate) fn leave(&mut self) -> Result<(), CannotResume> {
        if self.server.take().is_none() {
            return Ok(());
        }
        // The client may already have part of a reply, or some of several confirmations.
        let cannot_resume = !self.replies.is_between_replies() && self.frame != FrameKind::Refused
            || self.confirmations_left > 0
            || self.is_abandoned()
            || std::mem::take(&mut self.may_have_executed);
        let waited = self.blocked_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        self.has_progress |= waited >= ACCEPTED_AFTER;
        let refused = self.refused_until.take().unwrap_or_default();
        self.replies = ReplyScanner::default();
        self.received = Vec::new();
        self.queued_settings = None;
        self.write_failed = false;
        self.server_has_to_flush = false;
        if cannot_resume {
            return Err(CannotResume);
        }
        self.note_delay();
        self.requests.leave(refused, waited)?;
        // The time that the oldest request has waited ends with its reply, and does not count for the next ones.
        self.has_progress |= self.requests.front_answers_next();
        self.reservation.try_resize_if_large(self.requests.kept_bytes());
        Ok(())
    }

    /// Records that a change of server has delayed the unsent requests.
    pub(crate) fn note_delay(&mut self) {
        self.writes_are_late = true;
    }

    /// Whether a server is needed now: requests are ready to be sent, or the client expects messages.
    pub(crate) fn needs_server(&self, writes_wait: bool) -> bool {
        self.session.expects_messages() || !self.requests.to_send(writes_wait).is_empty()
    }

    /// Whether the server has nothing left to answer.
    pub(crate) fn is_idle(&self) -> bool {
        !self.requests.is_in_flight(self.refused_until.unwrap_or_default())
            && self.replies.is_between_replies()
    }

    /// Whether the server refused requests because of its role or state.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused_until.is_some()
    }

    /// Answers the waiting requests with an error, because no server accepts them.
    pub(crate) fn give_up(&mut self, reply: FrontReply) -> Result<(), CannotResume> {
        self.reservation.try_resize(0);
        self.requests.give_up(reply)
    }

    /// Keeps reading requests until the client disconnects. This method is cancel safe.
    pub(crate) async fn wait_for_disconnect(&mut self) {
        poll_fn(|cx| {
            loop {
                if self.client_ended {
                    return Poll::Ready(());
                }
                if self.is_backed_up() {
                    return Poll::Pending;
                }
                match self.read_client(cx) {
                    Ok(true) => {}
                    Ok(false) => return Poll::Pending,
                    Err(_) => return Poll::Ready(()),
                }
            }
        })
        .await;
    }

    /// Reserves memory for the waiting requests. Returns whether they fit in the limit.
    pub(crate) fn try_reserve_memory(&mut self) -> bool {
        self.reservation.try_resize(self.requests.kept_bytes())
    }

    /// Whether a server has served the client, or its oldest request has ended, since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Relays all available bytes. With `writes_wait` it sends no possible write; with `leaves` it sends no request.
    /// Both were derived from a route, and `is_outdated` says whether there is a newer one.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        writes_wait: bool,
        leaves: bool,
        is_outdated: &impl Fn() -> bool,
    ) -> Poll<RelayEvent> {
        loop {
            match self.step(cx, writes_wait, leaves, is_outdated) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(event) => return Poll::Ready(event),
            }
        }
    }

    fn step(
        &mut self,
        cx: &mut Context<'_>,
        writes_wait: bool,
        leaves: bool,
        is_outdated: &impl Fn() -> bool,
    ) -> Result<bool, RelayEvent> {
        let mut has_moved = self.send_front_replies(cx)?;
        if !self.to_client.is_empty() {
            has_moved |= self.write_buffered(cx)?;
        }
        if self.client_has_to_flush {
            match Pin::new(&mut self.client).poll_flush(cx) {
                Poll::Ready(Ok(())) => self.client_has_to_flush = false,
                Poll::Ready(Err(_)) => return Err(RelayEvent::Finished),
                Poll::Pending => {}
            }
        }
        if self.to_client.is_empty() && self.server.is_some() {
            has_moved |= self.read_server(cx)?;
        }
        if !self.client_ended && !self.is_backed_up() {
            has_moved |= self.read_client(cx)?;
        }
        if self.client_ended && (writes_wait || self.writes_are_late) {
            // The client may have timed out, and may send these writes again on another connection.
            self.requests.drop_unsent_writes();
        }
        // A switchover takes less time than this thread may have waited for a processor. The old master would close the
        // connection without a refusal, and the write would be unknown.
        if is_outdated() {
            return Err(RelayEvent::Changed);
        }
        if !leaves && !self.write_failed {
            has_moved |= self.write_server(cx, writes_wait)?;
            self.writes_are_late = writes_wait;
        }
        self.flush_server(cx);
        let is_over =
            self.is_closing || self.client_ended && !has_moved && self.requests.are_all_answered();
        if is_over && self.to_client.is_empty() && !self.client_has_to_flush {
            return Err(RelayEvent::Finished);
        }
        Ok(has_moved)
    }

    fn is_backed_up(&self) -> bool {
        self.requests.to_send(false).len() >= UNSENT_BYTES_MAX
            || self.to_client.len() >= UNREAD_BYTES_MAX
    }

    /// Whether the client has closed its side while a request blocks, or may block.
    fn is_abandoned(&self) -> bool {
        self.client_ended && (self.blocked_since.is_some() || self.requests.is_untraced())
    }

    fn read_client(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        let expected = self.requests.expected_bytes();
        let read = if expected > 0 {
            // Reserve extra space, so that one read gets the end of the string and the next request.
            let buffer = self.requests.buffer();
            buffer.reserve(expected.min(STRING_BYTES_MAX) + 512);
            poll_read_buf(Pin::new(&mut self.client), cx, buffer)
        } else {
            let (client, requests) = (&mut self.client, &mut self.requests);
            READ_BUFFER.with_borrow_mut(|shared| {
                let mut read = ReadBuf::new(&mut shared[..REQUESTS_BYTES]);
                ready!(Pin::new(client).poll_read(cx, &mut read))?;
                requests.buffer().extend_from_slice(read.filled());
                Poll::Ready(Ok(read.filled().len()))
            })
        };
        match read {
            Poll::Pending => return Ok(false),
            Poll::Ready(Err(_)) => return Err(RelayEvent::Finished),
            Poll::Ready(Ok(0)) => self.client_ended = true,
            Poll::Ready(Ok(_)) => {
                self.requests.parse().map_err(|_| RelayEvent::Finished)?;
                if !self.reservation.try_resize_if_large(self.requests.kept_bytes()) {
                    self.requests.forget_sent();
                }
                self.stop_tracing_if_needed()?;
            }
        }
        Ok(true)
    }

    fn write_server(
        &mut self,
        cx: &mut Context<'_>,
        writes_wait: bool,
    ) -> Result<bool, RelayEvent> {
        let bytes = self.requests.to_send(writes_wait);
        if bytes.is_empty() {
            return Ok(false);
        }
        let Some(server) = &mut self.server else { return Err(RelayEvent::ServerNeeded) };
        match Pin::new(server).poll_write(cx, bytes) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(written)) => {
                self.requests.mark_sent(written);
                self.server_has_to_flush = true;
                self.update_blocked_since();
                Ok(written > 0)
            }
            // An answer may still be there to be read.
            Poll::Ready(Err(_)) => {
                self.write_failed = true;
                Ok(true)
            }
        }
    }

    fn flush_server(&mut self, cx: &mut Context<'_>) {
        if let (true, Some(server)) = (self.server_has_to_flush, &mut self.server) {
            let flushed = Pin::new(server).poll_flush(cx);
            self.server_has_to_flush = flushed.is_pending();
            self.write_failed |= matches!(flushed, Poll::Ready(Err(_)));
        }
        // Otherwise the server would give the next element of a list to a client that is gone.
        if self.is_abandoned()
            && self.requests.to_send(false).is_empty()
            && let Some(server) = &mut self.server
        {
            let _ = Pin::new(server).poll_shutdown(cx);
        }
    }

    /// Records when the server received a blocking request.
    fn update_blocked_since(&mut self) {
        let waits = self.requests.head().is_some_and(|head| head.kind.is_blocking());
        match waits {
            true => self.blocked_since = self.blocked_since.or_else(|| Some(Instant::now())),
            false => self.blocked_since = None,
        }
    }

    fn read_server(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        READ_BUFFER.with_borrow_mut(|shared| {
            let before = self.received.len();
            if before >= REPLIES_BYTES / 2 {
                // This is longer than any line or subscription message.
                return Err(RelayEvent::Finished);
            }
            let Some(server) = &mut self.server else { return Ok(false) };
            let mut read = ReadBuf::new(&mut shared[before..]);
            match Pin::new(server).poll_read(cx, &mut read) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Err(_)) => return Err(RelayEvent::LeaveServer),
                Poll::Ready(Ok(())) if read.filled().is_empty() => {
                    return Err(RelayEvent::LeaveServer);
                }
                Poll::Ready(Ok(())) => {}
            }
            let end = before + read.filled().len();
            shared[..before].copy_from_slice(&self.received);
            self.received.clear();
            self.last_refusal = None;
            let taken = self.forward_frames(cx, &shared[..end])?;
            self.received.extend_from_slice(&shared[taken..end]);
            // A server that refused a request gets no more requests.
            if self.last_refusal.is_some() { Err(RelayEvent::Changed) } else { Ok(true) }
        })
    }

    /// Parses the server's bytes and forwards the frames for the client. Returns the number of bytes consumed.
    fn forward_frames(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Result<usize, RelayEvent> {
        let (mut from, mut at) = (0, 0);
        while at < bytes.len() {
            if self.requests.is_untraced() {
                at = bytes.len();
                break;
            }
            if self.replies.is_between_replies() {
                let Some(frame) = self.classify_frame(&bytes[at..])? else { break };
                self.frame = frame;
            }
            let begin = at;
            let (taken, is_whole) =
                self.replies.advance(&bytes[at..]).map_err(|_| RelayEvent::Finished)?;
            at += taken;
            if let Some(settings) = &mut self.queued_settings {
                settings.read_results(&bytes[begin..at]);
            }
            let is_for_client = match self.frame {
                FrameKind::Answer { reply, .. } => reply == OwedReply::FromServer,
                FrameKind::Confirmation { .. } | FrameKind::Push => true,
                FrameKind::Refused => false,
            };
            if !is_for_client {
                self.write_client(cx, &bytes[from..begin])?;
                from = at;
            }
            if !is_whole {
                break;
            }
            match self.frame {
                FrameKind::Answer { reply, is_error } => {
                    if let OwedReply::Replaced(reply) = reply {
                        self.write_client(cx, reply.to_resp(self.session.is_resp3()))?;
                    }
                    self.complete_request(is_error)?;
                }
                FrameKind::Confirmation { is_last: true } => self.complete_request(false)?,
                FrameKind::Confirmation { is_last: false }
                | FrameKind::Push
                | FrameKind::Refused => {}
            }
            if self.requests.front_answers_next() {
                self.write_client(cx, &bytes[from..at])?;
                from = at;
                self.send_front_replies(cx)?;
            }
        }
        self.write_client(cx, &bytes[from..at])?;
        Ok(at)
    }

    /// Stops matching replies to requests when the next request makes that impossible.
    fn stop_tracing_if_needed(&mut self) -> Result<(), RelayEvent> {
        if self.requests.peek().is_some_and(|next| next.kind == CommandClass::Untraceable) {
            self.requests.stop_tracing().map_err(|_| RelayEvent::Finished)?;
        }
        Ok(())
    }
}
