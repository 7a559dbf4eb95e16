//! One connection: reads requests, and writes replies and events.
//!
//! One task does all of it, and reads no further request until the client has taken the reply. A slow client therefore delays
//! only itself, and needs no more memory than one request and one reply.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::broadcast;
use tokio_io_timeout::TimeoutStream;

use super::clients::{Registration, SentinelClient};
use super::events::ChannelEvent;
use super::login::DEFAULT_USER;
use super::reply::{ClientReply, Proto};
use super::{SentinelState, commands, request};
use crate::auth::{Caller, Peer};
use crate::glob;
use crate::listen::{Arrival, Stream, WITHOUT_TLS};

/// Maximum time in which a client reads nothing of what it is sent.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Replies to pipelined requests are written together, up to this size.
const GATHERED_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of channels and patterns of a connection.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Maximum length of a channel or pattern in bytes. The longest channel of Sentinel has 40.
const CHANNEL_BYTES_MAX: usize = 256;
/// After this many pipelined requests other connections get the thread.
const REQUESTS_AT_ONCE_MAX: u32 = 8;

/// One connection.
pub(super) struct Session {
    pub(super) context: Arc<SentinelState>,
    pub(super) proto: Proto,
    pub(super) caller: Caller,
    pub(super) peer: Peer,
    /// Close the connection after the current reply.
    pub(super) ends: bool,
    place: Registration,
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
    /// `None` without a subscription.
    events: Option<broadcast::Receiver<Arc<ChannelEvent>>>,
    out: BytesMut,
}

/// Serves a client until it disconnects, breaks the protocol, is too slow, or is killed by `CLIENT KILL`.
pub(super) async fn hold(arrival: Arrival, context: Arc<SentinelState>) {
    let socket = &arrival.socket;
    let (Ok(addr), Ok(local_addr)) = (socket.peer_addr(), socket.local_addr()) else { return };
    let Ok(stream) = arrival.begin(WITHOUT_TLS).await else { return };
    let peer = Peer::of(&stream);
    let place = context.clients.enter(addr, local_addr, context.now());
    let client = Arc::clone(&place.client);
    let session = Session {
        caller: Caller {
            name: DEFAULT_USER.into(),
            rights: context.client_logins.of_stranger(peer),
        },
        peer,
        context,
        proto: Proto::default(),
        ends: false,
        place,
        channels: BTreeSet::new(),
        patterns: BTreeSet::new(),
        events: None,
        out: BytesMut::new(),
    };
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    let mut stream = Box::pin(stream);
    tokio::select! {
        _ = session.run(stream.as_mut()) => {}
        () = client.killed.notified() => {}
    }
    // With TLS, this sends `close_notify` to the client.
    let _ = stream.shutdown().await;
}

type Timed<'a> = Pin<&'a mut TimeoutStream<Stream>>;

impl Session {
    async fn run(mut self, mut stream: Timed<'_>) -> io::Result<()> {
        let mut input = BytesMut::new();
        let mut at_once = 0;
        loop {
            match request::take(&mut input) {
                Ok(Some(words)) => {
                    self.answer(&words, &mut stream).await?;
                    if self.ends {
                        return self.flush(&mut stream).await;
                    }
                    at_once += 1;
                    if at_once == REQUESTS_AT_ONCE_MAX {
                        at_once = 0;
                        tokio::task::yield_now().await;
                    }
                    continue;
                }
                Ok(None) => {}
                Err(broken) => {
                    self.push(&ClientReply::error(broken.to_string()));
                    return self.flush(&mut stream).await;
                }
            }
            self.flush(&mut stream).await?;
            tokio::select! {
                read = stream.read_buf(&mut input) => {
                    if read? == 0 {
                        return Ok(());
                    }
                }
                event = next(&mut self.events) => match event {
                    Some(event) => self.tell(&event),
                    // Events were lost. The client has to connect again, and then reads the current master.
                    None => return Ok(()),
                },
            }
        }
    }

    async fn answer(&mut self, words: &[Bytes], stream: &mut Timed<'_>) -> io::Result<()> {
        let reply = commands::answer(self, words).await;
        if let ClientReply::Written(bytes) = reply {
            // Connections share long answers, so they are not copied.
            self.flush(stream).await?;
            stream.write_all(&bytes).await?;
            return stream.flush().await;
        }
        self.push(&reply);
        match self.out.len() > GATHERED_BYTES_MAX {
            true => self.flush(stream).await,
            false => Ok(()),
        }
    }

    fn push(&mut self, reply: &ClientReply) {
        reply.write(self.proto, &mut self.out);
    }

    async fn flush(&mut self, stream: &mut Timed<'_>) -> io::Result<()> {
        if !self.out.is_empty() {
            stream.write_all(&self.out).await?;
            // Otherwise TLS may keep part of the data in its buffer.
            stream.flush().await?;
            self.out.clear();
        }
        Ok(())
    }

    /// The entry of this connection in the list.
    pub(super) fn client(&self) -> &Arc<SentinelClient> {
        &self.place.client
    }

    /// The name of the logged-in caller, if known.
    pub(super) fn name(&self) -> Option<String> {
        let name = &*self.caller.name;
        (name != DEFAULT_USER).then(|| name.to_owned())
    }

    /// Whether only some commands are allowed. In RESP2, replies and events cannot be told apart.
    pub(super) fn is_listening_only(&self) -> bool {
        self.proto == Proto::Resp2 && self.subscriptions() > 0
    }

    fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    fn tell(&mut self, event: &ChannelEvent) {
        let (channel, text) = (event.channel.as_bytes(), ClientReply::text(&*event.text));
        let name = ClientReply::text(event.channel);
        if self.channels.contains(channel) {
            self.push(&ClientReply::Push(vec![
                ClientReply::text("message"),
                name.clone(),
                text.clone(),
            ]));
        }
        let fitting = self.patterns.iter().filter(|pattern| glob::fits(pattern, channel));
        for pattern in fitting.cloned().collect::<Vec<_>>() {
            let kind = ClientReply::text("pmessage");
            let pattern = ClientReply::Bulk(pattern);
            self.push(&ClientReply::Push(vec![kind, pattern, name.clone(), text.clone()]));
        }
    }

    /// Subscribes to channels or patterns.
    pub(super) fn subscribe(&mut self, words: &[Bytes], to_patterns: bool) -> ClientReply {
        if self.subscriptions() + words.len() > SUBSCRIPTIONS_MAX {
            return ClientReply::error(format!(
                "ERR a connection can have {SUBSCRIPTIONS_MAX} subscriptions; nothing was subscribed"
            ));
        }
        if words.iter().any(|word| word.len() > CHANNEL_BYTES_MAX) {
            return ClientReply::error(format!(
                "ERR a channel has at most {CHANNEL_BYTES_MAX} bytes here; nothing was subscribed"
            ));
        }
        // Before the reply, so that a change after the next answer always sends an event.
        let context = &self.context;
        self.events.get_or_insert_with(|| context.events.subscribe());
        let kind = if to_patterns { "psubscribe" } else { "subscribe" };
        let mut replies = Vec::with_capacity(words.len());
        for word in words {
            // A copy, because a slice would keep the memory of the whole request.
            let word = Bytes::copy_from_slice(word);
            self.listed(to_patterns).insert(word.clone());
            replies.push(self.subscribed(kind, ClientReply::Bulk(word)));
        }
        self.note();
        ClientReply::Several(replies)
    }

    /// Ends these subscriptions, or all of the kind if none is named.
    pub(super) fn unsubscribe(&mut self, words: &[Bytes], from_patterns: bool) -> ClientReply {
        let kind = if from_patterns { "punsubscribe" } else { "unsubscribe" };
        let words = match words {
            [] => self.listed(from_patterns).iter().cloned().collect(),
            words => words.to_vec(),
        };
        let mut replies = Vec::with_capacity(words.len().max(1));
        for word in words {
            self.listed(from_patterns).remove(&word);
            replies.push(self.subscribed(kind, ClientReply::Bulk(word)));
        }
        if replies.is_empty() {
            replies.push(self.subscribed(kind, ClientReply::Null));
        }
        if self.subscriptions() == 0 {
            self.events = None;
        }
        self.note();
        ClientReply::Several(replies)
    }

    fn listed(&mut self, patterns: bool) -> &mut BTreeSet<Bytes> {
        if patterns { &mut self.patterns } else { &mut self.channels }
    }

    fn subscribed(&self, kind: &str, what: ClientReply) -> ClientReply {
        let count = i64::try_from(self.subscriptions()).unwrap_or(i64::MAX);
        ClientReply::Push(vec![ClientReply::text(kind), what, ClientReply::Integer(count)])
    }

    fn note(&self) {
        let mut said = self.client().said();
        (said.channels, said.patterns) = (self.channels.len(), self.patterns.len());
    }
}

/// The next event; `None` if some were lost. Waits for ever without a subscription.
async fn next(
    events: &mut Option<broadcast::Receiver<Arc<ChannelEvent>>>,
) -> Option<Arc<ChannelEvent>> {
    match events {
        None => std::future::pending().await,
        Some(events) => events.recv().await.ok(),
    }
}
