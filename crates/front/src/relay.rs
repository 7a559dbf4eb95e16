//! Moves bytes between a client and its server, and matches replies to requests while they pass.
//!
//! A client that does nothing has no buffer: what servers send is read into one that all connections of a thread share, and only
//! what cannot be passed on at once is kept.

mod judge;

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::io::poll_read_buf;

use crate::command::Kind;
use crate::dial::Stream;
use crate::fate::Said;
use crate::replies::{Refusal, Replies};
use crate::requests::{Entry, Lost, Reply, Requests};
use crate::room::Share;
use crate::route::Role;
use crate::session::Session;
use judge::Frame;

/// What is read from a server at once.
const REPLIES_BYTES: usize = 64 << 10;
/// What is read from a client at once, unless a longer string is announced.
const REQUESTS_BYTES: usize = 16 << 10;
/// The longest string that is read at once.
const STRING_BYTES_MAX: usize = 1 << 20;
/// A client is not read from while so much of it waits for the server.
const UNSENT_BYTES_MAX: usize = 256 << 10;

thread_local! {
    static SHARED: RefCell<Vec<u8>> = RefCell::new(vec![0; REPLIES_BYTES]);
}

/// Why a relay stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The client went, or what it was promised cannot be kept.
    Over,
    /// There is something to send, and no server.
    ServerNeeded,
    /// The server ended the connection, or refused all that it was sent.
    ServerEnded,
    /// Another server may be the right one now, or this one refuses requests.
    Changed,
}

/// A client and its server.
#[derive(Debug)]
pub(crate) struct Relay<C> {
    client: C,
    server: Option<Stream>,
    pub(crate) session: Session,
    requests: Requests,
    share: Share,
    replies: Replies,
    frame: Frame,
    /// The beginning of a frame that cannot be judged before more comes.
    received: Vec<u8>,
    /// What the client did not take yet.
    back: BytesMut,
    /// What the client was sent may wait for more, to be encrypted together.
    has_to_flush: bool,
    /// The same of what the server was sent.
    server_has_to_flush: bool,
    /// Subscriptions that the next request began or ended so far.
    confirmed: usize,
    /// Since when the next request may be waiting.
    waits_since: Option<Instant>,
    /// So many requests were refused, because of what the server is.
    refused: Option<usize>,
    /// The last refusal that came with what is read now.
    refused_now: Option<Refusal>,
    /// The server may have been a master for a moment after it refused.
    is_unsure: bool,
    /// The address leads to replicas, whose refusal of writes is an answer.
    is_for_reads: bool,
    /// The server takes nothing more, and may still have answers.
    is_deaf: bool,
    /// The client sends nothing more.
    client_ended: bool,
    /// The connection ends when the client has what is for it.
    ends: bool,
    /// Something was answered since [`Self::take_progress`].
    progress: bool,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    pub(crate) fn new(client: C, role: Role, share: Share) -> Self {
        Self {
            client,
            server: None,
            session: Session::default(),
            requests: Requests::new(role == Role::PreferReplica),
            share,
            replies: Replies::default(),
            frame: Frame::default(),
            received: Vec::new(),
            back: BytesMut::new(),
            has_to_flush: false,
            server_has_to_flush: false,
            confirmed: 0,
            waits_since: None,
            refused: None,
            refused_now: None,
            is_unsure: false,
            is_for_reads: role != Role::Master,
            is_deaf: false,
            client_ended: false,
            ends: false,
            progress: false,
        }
    }

    /// Continues with another server, which has already sent these messages. The last one may be incomplete.
    ///
    /// # Errors
    /// If they are not RESP.
    pub(crate) fn go_on(&mut self, server: Stream, messages: &[u8]) -> Result<(), Lost> {
        self.server = Some(server);
        if self.session.tracks() {
            // The new server does not track the keys that were read from the last one.
            self.back.extend_from_slice(b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        }
        self.frame = Frame::Push;
        let mut at = 0;
        while let (taken @ 1.., _) = self.replies.take(&messages[at..]).map_err(|_| Lost)? {
            at += taken;
        }
        self.back.extend_from_slice(&messages[..at]);
        self.received = messages[at..].to_vec();
        Ok(())
    }

    /// Leaves the server, and prepares what is not answered for the next one.
    ///
    /// # Errors
    /// When there is no true answer to something.
    pub(crate) fn leave(&mut self) -> Result<(), Lost> {
        if self.server.take().is_none() {
            return Ok(());
        }
        // Half a reply, or half of several, cannot be taken back.
        let is_torn = !self.replies.is_between() && self.frame != Frame::Refused
            || self.confirmed > 0
            || std::mem::take(&mut self.is_unsure);
        let waited = self.waits_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        let refused = self.refused.take().unwrap_or_default();
        self.replies = Replies::default();
        self.received = Vec::new();
        self.is_deaf = false;
        self.server_has_to_flush = false;
        if is_torn {
            return Err(Lost);
        }
        self.requests.leave(refused, waited)
    }

    /// Whether a server is needed now: something is to be sent, or messages may come.
    pub(crate) fn needs_server(&self, writes_wait: bool) -> bool {
        self.session.listens() || !self.requests.to_send(writes_wait).is_empty()
    }

    /// Whether the server has nothing left to answer.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.requests.in_flight(self.refused.unwrap_or_default()).is_none()
            && self.replies.is_between()
    }

    /// Whether the server refused requests because of what it is.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// Nobody takes what waits, and the client is told so.
    pub(crate) fn give_up(&mut self, said: Said) -> Result<(), Lost> {
        self.requests.give_up(said)
    }

    /// Waits until the client goes, and reads on until then. Nothing is lost when this is given up.
    pub(crate) async fn client_gone(&mut self) {
        poll_fn(|cx| {
            loop {
                if self.client_ended {
                    return Poll::Ready(());
                }
                if self.requests.unsent_bytes() >= UNSENT_BYTES_MAX {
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

    /// Whether what waits fits in the memory for that.
    pub(crate) fn has_room(&mut self) -> bool {
        self.share.holds(self.requests.kept_bytes())
    }

    /// Whether something was answered since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.progress)
    }

    /// Moves what can be moved. While writes wait, nothing is sent that may be one; to a server that is left, nothing at all.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        writes_wait: bool,
        leaves: bool,
    ) -> Poll<Event> {
        loop {
            match self.step(cx, writes_wait, leaves) {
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
    ) -> Result<bool, Event> {
        let mut moves = self.say(cx)?;
        if !self.back.is_empty() {
            moves |= self.write_back(cx)?;
        }
        if self.has_to_flush {
            match Pin::new(&mut self.client).poll_flush(cx) {
                Poll::Ready(Ok(())) => self.has_to_flush = false,
                Poll::Ready(Err(_)) => return Err(Event::Over),
                Poll::Pending => {}
            }
        }
        if self.back.is_empty() && self.server.is_some() {
            moves |= self.read_server(cx)?;
        }
        if !self.client_ended && self.requests.unsent_bytes() < UNSENT_BYTES_MAX {
            moves |= self.read_client(cx)?;
        }
        if !leaves && !self.is_deaf {
            moves |= self.write_server(cx, writes_wait)?;
        }
        self.flush_server(cx);
        let is_over = self.ends || self.client_ended && !moves && self.requests.has_no_whole();
        if is_over && self.back.is_empty() && !self.has_to_flush {
            return Err(Event::Over);
        }
        Ok(moves)
    }

    fn read_client(&mut self, cx: &mut Context<'_>) -> Result<bool, Event> {
        let expected = self.requests.expected_bytes();
        let read = if expected > 0 {
            // More than the string, so that the next request comes with its end.
            let buffer = self.requests.buffer();
            buffer.reserve(expected.min(STRING_BYTES_MAX) + 512);
            poll_read_buf(Pin::new(&mut self.client), cx, buffer)
        } else {
            let (client, requests) = (&mut self.client, &mut self.requests);
            SHARED.with_borrow_mut(|shared| {
                let mut read = ReadBuf::new(&mut shared[..REQUESTS_BYTES]);
                ready!(Pin::new(client).poll_read(cx, &mut read))?;
                requests.buffer().extend_from_slice(read.filled());
                Poll::Ready(Ok(read.filled().len()))
            })
        };
        match read {
            Poll::Pending => return Ok(false),
            Poll::Ready(Err(_)) => return Err(Event::Over),
            Poll::Ready(Ok(0)) => self.client_ended = true,
            Poll::Ready(Ok(_)) => {
                self.requests.read().map_err(|_| Event::Over)?;
                if !self.share.fits(self.requests.kept_bytes()) {
                    self.requests.forget_sent();
                }
                self.trace();
            }
        }
        Ok(true)
    }

    fn write_server(&mut self, cx: &mut Context<'_>, writes_wait: bool) -> Result<bool, Event> {
        let bytes = self.requests.to_send(writes_wait);
        if bytes.is_empty() {
            return Ok(false);
        }
        let Some(server) = &mut self.server else { return Err(Event::ServerNeeded) };
        match Pin::new(server).poll_write(cx, bytes) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(written)) => {
                self.requests.sent(written);
                self.server_has_to_flush = true;
                self.note_wait();
                Ok(written > 0)
            }
            // An answer may still be there to be read.
            Poll::Ready(Err(_)) => {
                self.is_deaf = true;
                Ok(true)
            }
        }
    }

    fn flush_server(&mut self, cx: &mut Context<'_>) {
        if let (true, Some(server)) = (self.server_has_to_flush, &mut self.server) {
            let flushed = Pin::new(server).poll_flush(cx);
            self.server_has_to_flush = flushed.is_pending();
            self.is_deaf |= matches!(flushed, Poll::Ready(Err(_)));
        }
    }

    /// Notes when the server got a request that waits.
    fn note_wait(&mut self) {
        let waits = self.requests.head().is_some_and(|head| head.kind.waits());
        match waits {
            true => self.waits_since = self.waits_since.or_else(|| Some(Instant::now())),
            false => self.waits_since = None,
        }
    }

    fn read_server(&mut self, cx: &mut Context<'_>) -> Result<bool, Event> {
        SHARED.with_borrow_mut(|shared| {
            let before = self.received.len();
            if before >= REPLIES_BYTES / 2 {
                // No line, and no message about a subscription, is so long.
                return Err(Event::Over);
            }
            let Some(server) = &mut self.server else { return Ok(false) };
            let mut read = ReadBuf::new(&mut shared[before..]);
            match Pin::new(server).poll_read(cx, &mut read) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Err(_)) => return Err(Event::ServerEnded),
                Poll::Ready(Ok(())) if read.filled().is_empty() => return Err(Event::ServerEnded),
                Poll::Ready(Ok(())) => {}
            }
            let end = before + read.filled().len();
            shared[..before].copy_from_slice(&self.received);
            self.received.clear();
            self.refused_now = None;
            let taken = self.take(cx, &shared[..end])?;
            self.received.extend_from_slice(&shared[taken..end]);
            // Nothing more is sent there.
            if self.refused_now.is_some() { Err(Event::Changed) } else { Ok(true) }
        })
    }

    /// Goes through what the server sent, and passes on what is for the client. Returns how much could be judged.
    fn take(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Result<usize, Event> {
        let (mut from, mut at) = (0, 0);
        while at < bytes.len() {
            if self.requests.is_untraced() {
                at = bytes.len();
                break;
            }
            if self.replies.is_between() {
                let Some(frame) = self.judge(&bytes[at..])? else { break };
                self.frame = frame;
            }
            let begin = at;
            let (taken, is_whole) = self.replies.take(&bytes[at..]).map_err(|_| Event::Over)?;
            at += taken;
            let is_for_client = match self.frame {
                Frame::Answer { reply, .. } => reply == Reply::Servers,
                Frame::Confirmation { .. } | Frame::Push => true,
                Frame::Refused => false,
            };
            if !is_for_client {
                self.pass(cx, &bytes[from..begin])?;
                from = at;
            }
            if !is_whole {
                break;
            }
            match self.frame {
                Frame::Answer { reply, is_error } => {
                    if let Reply::Instead(said) = reply {
                        self.pass(cx, said.reply(self.session.is_resp3()))?;
                    }
                    self.answered(is_error)?;
                }
                Frame::Confirmation { is_last: true } => {
                    self.confirmed = 0;
                    self.answered(false)?;
                }
                Frame::Confirmation { is_last: false } | Frame::Push | Frame::Refused => {}
            }
            if self.requests.next_is_said() {
                self.pass(cx, &bytes[from..at])?;
                from = at;
                self.say(cx)?;
            }
        }
        self.pass(cx, &bytes[from..at])?;
        Ok(at)
    }

    /// The next request has its answer.
    fn answered(&mut self, is_error: bool) -> Result<(), Event> {
        let Some(head) = self.requests.head() else {
            // A server that speaks without being asked has found a mistake, and ends the connection next.
            self.ends = true;
            return Ok(());
        };
        self.progress = true;
        let Entry { kind, is_queued, .. } = head;
        if kind == Kind::Quit {
            self.ends = true;
        } else if kind == Kind::Reset && !is_error {
            self.session.reset();
        } else if kind == Kind::Setting && !is_queued && !is_error {
            self.session.accept(self.requests.head_bytes());
        } else if kind == Kind::Exec && !is_error {
            let queued = self.requests.queued();
            for (_, request) in queued.filter(|(kind, _)| *kind == Kind::Setting) {
                self.session.accept(request);
            }
        }
        self.requests.answered(is_error);
        if self.requests.are_none() {
            self.share.fits(0);
        }
        if self.waits_since.is_some() {
            self.waits_since = None;
            self.note_wait();
        }
        self.trace();
        Ok(())
    }

    /// Stops to match replies to requests when the next request makes that impossible.
    fn trace(&mut self) {
        if self.requests.peek().is_some_and(|next| next.kind == Kind::Untraceable) {
            self.requests.trace_no_more();
        }
    }

    /// Answers what the front answers itself, when it is its turn.
    fn say(&mut self, cx: &mut Context<'_>) -> Result<bool, Event> {
        let mut says = false;
        while self.refused.is_none()
            && self.replies.is_between()
            && let Some(said) = self.requests.take_said()
        {
            let reply = said.reply(self.session.is_resp3());
            self.pass(cx, reply)?;
            says = true;
        }
        if says {
            self.trace();
        }
        Ok(says)
    }

    /// Sends something to the client, and keeps what it does not take.
    fn pass(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Result<(), Event> {
        let mut rest = bytes;
        self.has_to_flush |= !bytes.is_empty();
        while self.back.is_empty() && !rest.is_empty() {
            match Pin::new(&mut self.client).poll_write(cx, rest) {
                Poll::Pending => break,
                Poll::Ready(Ok(written @ 1..)) => rest = &rest[written..],
                Poll::Ready(_) => return Err(Event::Over),
            }
        }
        self.back.extend_from_slice(rest);
        Ok(())
    }

    fn write_back(&mut self, cx: &mut Context<'_>) -> Result<bool, Event> {
        match Pin::new(&mut self.client).poll_write(cx, &self.back) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(written @ 1..)) => {
                self.back.advance(written);
                if self.back.is_empty() {
                    self.back = BytesMut::new();
                }
                Ok(true)
            }
            Poll::Ready(_) => Err(Event::Over),
        }
    }
}
