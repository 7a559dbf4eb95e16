//! The list of open connections, for `CLIENT LIST` and `CLIENT KILL`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::time::Time;
use tokio::sync::Notify;

use super::login::DEFAULT_USER;
use super::reply::Proto;
use crate::mutex::lock;

/// All open connections.
#[derive(Debug, Default)]
pub(super) struct Clients {
    all: Mutex<OpenConnections>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    last_id: i64,
    clients: BTreeMap<i64, Arc<SentinelClient>>,
}

/// What other connections can see of one connection.
#[derive(Debug)]
pub(super) struct SentinelClient {
    /// Unique within this run of the program.
    pub(super) id: i64,
    pub(super) addr: SocketAddr,
    pub(super) local_addr: SocketAddr,
    pub(super) since: Time,
    /// Notified by `CLIENT KILL`, and if there is no room for this client any more.
    pub(super) killed: Notify,
    details: Mutex<ClientDetails>,
}

/// The details that a client reported about itself, and its last command.
#[derive(Clone, Debug)]
pub(super) struct ClientDetails {
    pub(super) name: String,
    pub(super) user: Arc<str>,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) proto: Proto,
    pub(super) channels: usize,
    pub(super) patterns: usize,
    pub(super) command: &'static str,
    pub(super) command_at: Time,
}

/// An entry in the list of connections, which is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) client: Arc<SentinelClient>,
    clients: Arc<Clients>,
}

impl Clients {
    pub(super) fn register(
        self: &Arc<Self>,
        addr: SocketAddr,
        local_addr: SocketAddr,
        now: Time,
    ) -> Registration {
        let mut all = lock(&self.all);
        all.last_id += 1;
        let details = ClientDetails {
            name: String::new(),
            user: DEFAULT_USER.into(),
            library: String::new(),
            library_version: String::new(),
            proto: Proto::default(),
            channels: 0,
            patterns: 0,
            command: "NULL",
            command_at: now,
        };
        let client = Arc::new(SentinelClient {
            id: all.last_id,
            addr,
            local_addr,
            since: now,
            killed: Notify::new(),
            details: Mutex::new(details),
        });
        all.clients.insert(client.id, Arc::clone(&client));
        Registration { client, clients: Arc::clone(self) }
    }

    /// All connections, the oldest first.
    pub(super) fn all(&self) -> Vec<Arc<SentinelClient>> {
        lock(&self.all).clients.values().cloned().collect()
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.all).clients.len()
    }

    /// The number of connections since the start.
    pub(super) fn total_accepted(&self) -> i64 {
        lock(&self.all).last_id
    }
}

impl SentinelClient {
    pub(super) fn details(&self) -> MutexGuard<'_, ClientDetails> {
        lock(&self.details)
    }

    pub(super) fn is_subscribed(&self) -> bool {
        let details = self.details();
        details.channels + details.patterns > 0
    }

    /// Its line in `CLIENT LIST`, with the fields of a server that have a meaning here.
    pub(super) fn line(&self, now: Time) -> String {
        let details = self.details().clone();
        let flags = if details.channels + details.patterns > 0 { "P" } else { "N" };
        let proto = if details.proto == Proto::Resp3 { 3 } else { 2 };
        let mut line = format!("id={} addr={} laddr={}", self.id, self.addr, self.local_addr);
        let _ = write!(
            line,
            " name={} age={} idle={} flags={flags} db=0 sub={} psub={} cmd={} user={} redir=-1 resp={proto} \
             lib-name={} lib-ver={}",
            details.name,
            now.since(self.since).as_secs(),
            now.since(details.command_at).as_secs(),
            details.channels,
            details.patterns,
            details.command,
            details.user,
            details.library,
            details.library_version,
        );
        line
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.clients.all).clients.remove(&self.client.id);
    }
}
