//! Node to node: one TCP port for Raft's messages, views and forwarded requests.
//!
//! A call sends a body to another node and returns an answer; this module treats both as opaque bytes. `link` is the calling
//! side, with one task for each node and [`Lane`]; `server` is the answering side; `handshake` authenticates nodes; `wire`
//! defines the message format; `encryption` has the keys; `seal` protects each frame; `stream` is the only module that
//! depends on the transport.
//!
//! A failed call reports whether it may have arrived, because it is safe to retry only if it did not.

mod encryption;
mod handshake;
mod link;
mod seal;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod warnings;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use failover_core::addr::Addr;
use secrecy::SecretString;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::clock::Clock;
use crate::mutex::lock;
use crate::resolve::Resolver;
use link::{Call, Dialer};

/// Largest frame after the handshake, before it is encrypted.
const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest frame after encryption.
const SEALED_FRAME_BYTES_MAX: usize = seal::encrypted_bytes_max(FRAME_BYTES_MAX);
/// The overhead of a frame: a number, a status, the seal of earlier releases.
const FRAME_EXTRA_BYTES_MAX: usize = 8 + 1 + seal::SEAL_BYTES;
/// Largest body of a call or an answer.
pub(crate) const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - FRAME_EXTRA_BYTES_MAX;
/// Largest frame of the handshake, so that an unauthenticated caller cannot use much memory.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 1024;
/// How long one address may take to accept a connection, and then to finish the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a connection may take to finish the handshake, on the answering side.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection is closed when a write makes no progress for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Unacknowledged bytes older than this mean that the host is gone or cut off. Shorter than the pauses between the
/// system's later retransmissions, so that a healed network is used again at once, by a new connection.
const USER_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
/// The pause between keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection without a call for so long is closed by the calling side; the next call opens another.
const IDLE_CLOSE: Duration = Duration::from_secs(60);
/// The answering side waits longer before it closes an idle connection and frees its slot.
const SERVER_IDLE_CLOSE: Duration = Duration::from_secs(120);
/// Maximum number of calls that wait to be written to one node in one lane.
const CALLS_WAITING_MAX: usize = 256;
/// Maximum number of calls on one connection that were written and not answered, counted on both sides.
const CALLS_IN_FLIGHT_MAX: usize = 256;
/// Maximum number of connections to this node that finished the handshake.
const CONNECTIONS_MAX: usize = 256;
/// Maximum number of connections to this node that are still in the handshake. A further connection evicts the oldest. A
/// flood therefore evicts its own connections, because a real node finishes the handshake quickly.
const STRANGERS_MAX: usize = 256;

/// Each lane has connections of its own, so that a long message in one never delays the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Raft's messages. A short delay can start an election.
    Raft,
    /// Views, hints and forwarded requests.
    NodeCalls,
}

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The other node certainly did not receive it: it may be sent again, also elsewhere.
    #[error("{0}")]
    NotSent(String),
    /// The other node may have received it, or may still receive it.
    #[error("{0}")]
    Unknown(String),
}

/// The shared secret of the nodes, if any. It is set before the first call.
pub(crate) type Secret = Arc<OnceLock<Option<SecretString>>>;

/// The channels to the link tasks.
type Links = BTreeMap<(Addr, Lane), mpsc::Sender<Call>>;

/// Calls other nodes. A clone shares the connections.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    dialer: Arc<Dialer>,
    links: Arc<Mutex<Links>>,
}

impl Peers {
    /// For a node that the others know as `me`. Nothing is connected before it is called.
    #[cfg(test)]
    pub(crate) fn new(
        me: Addr,
        secret: Option<SecretString>,
        resolver: Resolver,
        clock: Clock,
    ) -> Self {
        Self::with_shared_secret(me, Arc::new(secret.into()), resolver, clock)
    }

    /// Like `new`, for a secret that becomes known later.
    pub(crate) fn with_shared_secret(
        me: Addr,
        secret: Secret,
        resolver: Resolver,
        clock: Clock,
    ) -> Self {
        let dialer = Arc::new(Dialer::new(me, secret, resolver, clock));
        Self { dialer, links: Arc::default() }
    }

    /// Sends a body and waits at most `limit` for the answer. If the queue is full because the other node does not
    /// read, the call fails at once.
    pub(crate) async fn call(
        &self,
        to: &Addr,
        lane: Lane,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, CallError> {
        if body.len() > BODY_BYTES_MAX {
            return Err(CallError::NotSent(format!(
                "a message of {} bytes to the node {to} is longer than {BODY_BYTES_MAX} bytes",
                body.len()
            )));
        }
        let (reply, answer) = oneshot::channel();
        let taken = Arc::new(AtomicBool::new(false));
        self.queue(to, lane, Call { body, reply, taken: Arc::clone(&taken) })?;
        let why = match timeout(limit, answer).await {
            Ok(Ok(result)) => return result,
            Ok(Err(_)) => "the program is stopping".to_owned(),
            Err(_) => format!("it was not answered within {} ms", limit.as_millis()),
        };
        // If the link set the flag first, it writes the call. Otherwise the call is never written.
        if taken.swap(true, Ordering::AcqRel) {
            Err(CallError::Unknown(format!("the node {to} may have received it, but {why}")))
        } else {
            Err(CallError::NotSent(format!("the node {to} was not reached: {why}")))
        }
    }

    /// Answers the calls of other nodes, which know this one as `me`, until shutdown, and then closes their
    /// connections. At most [`CALLS_IN_FLIGHT_MAX`] calls of one connection are answered concurrently, in any order.
    pub(crate) async fn serve<F, Fut>(
        listener: TcpListener,
        me: Addr,
        secret: Option<SecretString>,
        answer: F,
        shutdown: impl Future<Output = ()>,
    ) where
        F: Fn(Lane, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = Vec<u8>> + Send + 'static,
    {
        server::serve(listener, me, secret, answer, shutdown).await;
    }

    fn queue(&self, to: &Addr, lane: Lane, mut call: Call) -> Result<(), CallError> {
        let mut links = lock(&self.links);
        let key = (to.clone(), lane);
        if let Some(link) = links.get(&key) {
            call = match link.try_send(call) {
                Ok(()) => return Ok(()),
                Err(mpsc::error::TrySendError::Full(_)) => {
                    return Err(CallError::NotSent(format!(
                        "nothing was sent to the node {to}: {CALLS_WAITING_MAX} calls are already waiting"
                    )));
                }
                Err(mpsc::error::TrySendError::Closed(call)) => call,
            };
        }
        links.retain(|_, link| !link.is_closed());
        let (link, calls) = mpsc::channel(CALLS_WAITING_MAX);
        // The channel is empty, so it has capacity.
        let _ = link.try_send(call);
        tokio::spawn(link::run(Arc::clone(&self.dialer), to.clone(), lane, calls));
        links.insert(key, link);
        Ok(())
    }
}
