//! The state of one connection: its login, its protocol version and its subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::broadcast;

use super::SentinelState;
use super::clients::{Registration, SentinelClient};
use super::events::ChannelEvent;
use super::login::DEFAULT_USER;
use super::reply::{ClientReply, Proto};
use crate::auth::{Caller, Peer};
use crate::glob;

/// Maximum number of channels and patterns of a connection.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Maximum length of a channel or pattern in bytes. The longest channel of Sentinel has 40.
const CHANNEL_BYTES_MAX: usize = 256;

/// One connection.
pub(super) struct Session {
    pub(super) context: Arc<SentinelState>,
    pub(super) proto: Proto,
    pub(super) caller: Caller,
    pub(super) peer: Peer,
    /// Close the connection after the current reply.
    pub(super) should_close: bool,
    registration: Registration,
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
    /// `None` without a subscription.
    events: Option<broadcast::Receiver<Arc<ChannelEvent>>>,
    /// Replies and events that were not written yet.
    pub(super) out: BytesMut,
}

impl Session {
    /// A connection that has not logged in.
    pub(super) fn new(context: Arc<SentinelState>, peer: Peer, registration: Registration) -> Self {
        Self {
            caller: Caller {
                name: DEFAULT_USER.into(),
                rights: context.client_logins.anonymous_rights(peer),
            },
            peer,
            context,
            proto: Proto::default(),
            should_close: false,
            registration,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            events: None,
            out: BytesMut::new(),
        }
    }

    /// Appends a reply to the output.
    pub(super) fn push(&mut self, reply: &ClientReply) {
        reply.write(self.proto, &mut self.out);
    }

    /// The next event; `None` if some were lost. Waits for ever without a subscription.
    pub(super) async fn next_event(&mut self) -> Option<Arc<ChannelEvent>> {
        match &mut self.events {
            None => std::future::pending().await,
            Some(events) => events.recv().await.ok(),
        }
    }

    /// The entry of this connection in the list.
    pub(super) fn client(&self) -> &Arc<SentinelClient> {
        &self.registration.client
    }

    pub(super) fn set_caller(&mut self, caller: Caller) {
        self.client().details().user = Arc::clone(&caller.name);
        self.caller = caller;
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

    /// Appends an event to the output, once for each subscription that matches.
    pub(super) fn push_event(&mut self, event: &ChannelEvent) {
        let (channel, text) = (event.channel.as_bytes(), ClientReply::text(&*event.text));
        let name = ClientReply::text(event.channel);
        if self.channels.contains(channel) {
            self.push(&ClientReply::Push(vec![
                ClientReply::text("message"),
                name.clone(),
                text.clone(),
            ]));
        }
        let fitting = self.patterns.iter().filter(|pattern| glob::is_match(pattern, channel));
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
        // Subscribe before the reply, so that a change after the next answer always sends an event.
        let context = &self.context;
        self.events.get_or_insert_with(|| context.events.subscribe());
        let kind = if to_patterns { "psubscribe" } else { "subscribe" };
        let mut replies = Vec::with_capacity(words.len());
        for word in words {
            // A copy, because a slice would keep the memory of the whole request.
            let word = Bytes::copy_from_slice(word);
            self.subscriptions_mut(to_patterns).insert(word.clone());
            replies.push(self.subscription_reply(kind, ClientReply::Bulk(word)));
        }
        self.update_client_details();
        ClientReply::Several(replies)
    }

    /// Ends these subscriptions, or all of the kind if none is named.
    pub(super) fn unsubscribe(&mut self, words: &[Bytes], from_patterns: bool) -> ClientReply {
        let kind = if from_patterns { "punsubscribe" } else { "unsubscribe" };
        let words = match words {
            [] => self.subscriptions_mut(from_patterns).iter().cloned().collect(),
            words => words.to_vec(),
        };
        let mut replies = Vec::with_capacity(words.len().max(1));
        for word in words {
            self.subscriptions_mut(from_patterns).remove(&word);
            replies.push(self.subscription_reply(kind, ClientReply::Bulk(word)));
        }
        if replies.is_empty() {
            replies.push(self.subscription_reply(kind, ClientReply::Null));
        }
        if self.subscriptions() == 0 {
            self.events = None;
        }
        self.update_client_details();
        ClientReply::Several(replies)
    }

    fn subscriptions_mut(&mut self, patterns: bool) -> &mut BTreeSet<Bytes> {
        if patterns { &mut self.patterns } else { &mut self.channels }
    }

    fn subscription_reply(&self, kind: &str, what: ClientReply) -> ClientReply {
        let count = i64::try_from(self.subscriptions()).unwrap_or(i64::MAX);
        ClientReply::Push(vec![ClientReply::text(kind), what, ClientReply::Integer(count)])
    }

    fn update_client_details(&self) {
        let mut details = self.client().details();
        (details.channels, details.patterns) = (self.channels.len(), self.patterns.len());
    }
}
