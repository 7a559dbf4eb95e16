//! Records the state of a connection, so that it can be restored on the next server.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::words::{encode_request, words};

/// The settings and subscriptions that the server accepted. Passwords are kept in memory, and are never shown.
#[derive(Default)]
pub(crate) struct ClientSession(Option<Box<SessionState>>);

#[derive(Default)]
struct SessionState {
    settings: BTreeMap<ClientSetting, Vec<u8>>,
    subscriptions: BTreeSet<(SubscriptionKind, Vec<u8>)>,
}

/// A setting that a later request can overwrite. The variants are in the order in which they must be restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ClientSetting {
    Login,
    Protocol,
    Name,
    Client(Vec<u8>),
    /// One entry for each list of prefixes, because a later request adds prefixes instead of replacing them.
    Tracking(Vec<Vec<u8>>),
    Cluster,
    Database,
}

impl ClientSetting {
    fn is_tracking(&self) -> bool {
        matches!(self, Self::Tracking(_))
    }

    /// Whether requests would do something else without it.
    fn is_essential(&self) -> bool {
        matches!(self, Self::Login | Self::Protocol | Self::Tracking(_) | Self::Database)
    }
}

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SubscriptionKind {
    Channel,
    Pattern,
    Shard,
}

impl fmt::Debug for ClientSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count =
            self.0.as_ref().map_or(0, |state| state.settings.len() + state.subscriptions.len());
        write!(f, "Session({count})")
    }
}

impl ClientSession {
    /// Whether there is no state to restore.
    pub(crate) fn is_new(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the client receives messages, and so needs a server even without requests.
    pub(crate) fn expects_messages(&self) -> bool {
        self.is_subscribed() || self.is_tracking()
    }

    /// Whether the client has subscriptions.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.0.as_ref().is_some_and(|state| !state.subscriptions.is_empty())
    }

    /// Whether the client uses tracking, so that its cache must be invalidated after a change of server.
    pub(crate) fn is_tracking(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.settings.keys().any(ClientSetting::is_tracking))
    }

    /// Whether only the reads that follow `CLIENT CACHING YES` are tracked.
    pub(crate) fn tracks_on_request(&self) -> bool {
        let settings = self.0.iter().flat_map(|state| &state.settings);
        let tracking = settings.filter(|(setting, _)| setting.is_tracking());
        let mut options = tracking.filter_map(|(_, request)| words(request)).flatten();
        options.any(|option| option.eq_ignore_ascii_case(b"OPTIN"))
    }

    /// Whether the client speaks RESP3.
    pub(crate) fn is_resp3(&self) -> bool {
        let protocol =
            self.0.as_ref().and_then(|state| state.settings.get(&ClientSetting::Protocol));
        protocol.and_then(|hello| words(hello)?.get(1).map(|version| *version == b"3"))
            == Some(true)
    }

    /// Records an accepted request that changes the connection state.
    pub(crate) fn record_setting(&mut self, accepted: &[u8]) {
        let Some(words) = words(accepted) else { return };
        let Some((name, arguments)) = words.split_first() else { return };
        let state = self.0.get_or_insert_default();
        let mut set = |setting, words: &[&[u8]]| {
            state.settings.insert(setting, encode_request(words));
        };
        match (name.to_ascii_uppercase().as_slice(), arguments) {
            (b"AUTH", _) => set(ClientSetting::Login, &words),
            (b"SELECT", _) => set(ClientSetting::Database, &words),
            (b"READONLY" | b"READWRITE", _) => set(ClientSetting::Cluster, &words),
            (b"HELLO", [version, options @ ..]) => {
                set(ClientSetting::Protocol, &[b"HELLO", version]);
                let mut options = options;
                loop {
                    options = match options {
                        [option, user, password, rest @ ..]
                            if option.eq_ignore_ascii_case(b"AUTH") =>
                        {
                            set(ClientSetting::Login, &[b"AUTH", user, password]);
                            rest
                        }
                        [option, name, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                            set(ClientSetting::Name, &[b"CLIENT", b"SETNAME", name]);
                            rest
                        }
                        _ => break,
                    };
                }
            }
            (b"CLIENT", [word, rest @ ..]) => match (word.to_ascii_uppercase().as_slice(), rest) {
                (b"SETNAME", _) => set(ClientSetting::Name, &words),
                (b"TRACKING", [switch, ..]) if switch.eq_ignore_ascii_case(b"OFF") => {
                    state.settings.retain(|setting, _| !setting.is_tracking());
                }
                (b"TRACKING", _) => {
                    let prefixes =
                        rest.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"PREFIX"));
                    set(
                        ClientSetting::Tracking(prefixes.map(|pair| pair[1].to_vec()).collect()),
                        &words,
                    );
                }
                // `LIB-NAME` and `LIB-VER` are separate settings.
                (b"SETINFO", [field, ..]) => {
                    set(
                        ClientSetting::Client(
                            [b"SETINFO ", field.to_ascii_uppercase().as_slice()].concat(),
                        ),
                        &words,
                    );
                }
                (other, _) => set(ClientSetting::Client(other.to_vec()), &words),
            },
            _ => {}
        }
    }

    /// Records that a subscription began or ended. `word` is the type of the confirmation, such as `psubscribe`.
    pub(crate) fn record_subscription(&mut self, word: &[u8], channel: &[u8]) {
        let state = self.0.get_or_insert_default();
        let (begins, word) = match word.strip_suffix(b"unsubscribe") {
            Some(kind) => (false, kind),
            None => (true, word.strip_suffix(b"subscribe").unwrap_or_default()),
        };
        let kind = match word {
            b"p" => SubscriptionKind::Pattern,
            b"s" => SubscriptionKind::Shard,
            _ => SubscriptionKind::Channel,
        };
        let subscription = (kind, channel.to_vec());
        if begins {
            state.subscriptions.insert(subscription);
        } else {
            state.subscriptions.remove(&subscription);
        }
    }

    /// How many subscriptions a request without arguments ends.
    pub(crate) fn subscription_count(&self, unsubscribe: &[u8]) -> usize {
        let kind = match unsubscribe.first() {
            Some(b'p' | b'P') => SubscriptionKind::Pattern,
            Some(b's' | b'S') => SubscriptionKind::Shard,
            _ => SubscriptionKind::Channel,
        };
        let of_kind =
            |state: &SessionState| state.subscriptions.iter().filter(|(of, _)| *of == kind).count();
        self.0.as_deref().map_or(0, of_kind)
    }

    /// Clears the state after a `RESET`.
    pub(crate) fn reset(&mut self) {
        self.0 = None;
    }

    /// The requests that restore the settings, and for each whether it must succeed. They are sent before the `PING`.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let settings = self.0.iter().flat_map(|state| &state.settings);
        settings.map(|(setting, request)| (request.as_slice(), setting.is_essential()))
    }

    /// The requests that restore the subscriptions. They follow the `PING`, because messages may follow immediately.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = Vec<u8>> {
        let subscriptions = self.0.iter().flat_map(|state| &state.subscriptions);
        subscriptions.map(|(kind, channel)| {
            let name: &[u8] = match kind {
                SubscriptionKind::Channel => b"SUBSCRIBE",
                SubscriptionKind::Pattern => b"PSUBSCRIBE",
                SubscriptionKind::Shard => b"SSUBSCRIBE",
            };
            encode_request(&[name, channel])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(session: &ClientSession) -> Vec<String> {
        let settings = session.settings().map(|(request, _)| request.to_vec());
        let all = settings.chain(session.subscriptions());
        all.map(|request| {
            let words = words(&request).expect("a request");
            String::from_utf8_lossy(&words.join(&b' ')).into_owned()
        })
        .collect()
    }

    fn after(requests: &[&str]) -> ClientSession {
        let mut session = ClientSession::default();
        for text in requests {
            session.record_setting(&encode_request(
                &text.split(' ').map(str::as_bytes).collect::<Vec<_>>(),
            ));
        }
        session
    }

    #[test]
    fn a_new_server_gets_the_latest_value_of_each_setting_in_order() {
        let session = after(&[
            "SELECT 3",
            "CLIENT SETINFO LIB-NAME a",
            "client setinfo lib-ver 1",
            "HELLO 3 AUTH ann old SETNAME first",
            "AUTH ann new",
            "CLIENT SETNAME second",
            "SELECT 4",
            "CLIENT NO-EVICT on",
        ]);
        assert_eq!(
            state(&session),
            [
                "AUTH ann new",
                "HELLO 3",
                "CLIENT SETNAME second",
                "CLIENT NO-EVICT on",
                "CLIENT SETINFO LIB-NAME a",
                "client setinfo lib-ver 1",
                "SELECT 4",
            ]
        );
        assert!(session.is_resp3() && !session.expects_messages());
    }

    #[test]
    fn passwords_are_never_shown() {
        assert!(!format!("{:?}", after(&["AUTH secret"])).contains("secret"));
    }

    #[test]
    fn subscriptions_are_begun_again_until_they_end() {
        let mut session = ClientSession::default();
        for (word, channel) in
            [("subscribe", "a"), ("psubscribe", "b*"), ("ssubscribe", "c"), ("subscribe", "d")]
        {
            session.record_subscription(word.as_bytes(), channel.as_bytes());
        }
        assert_eq!(session.subscription_count(b"UNSUBSCRIBE"), 2);
        assert_eq!(session.subscription_count(b"punsubscribe"), 1);
        session.record_subscription(b"unsubscribe", b"a");
        assert_eq!(state(&session), ["SUBSCRIBE d", "PSUBSCRIBE b*", "SSUBSCRIBE c"]);
        session.reset();
        assert!(session.is_new() && !session.is_subscribed());
    }
}
