//! Connects the clients of a front to servers that are known by a host name.
//!
//! After a restart, the name of a server may still lead to its last address, where another server may run. The route does not
//! change then, so clients would stay there for good. Like a node, a front moves them only while the server is new: at other
//! times a wrong answer of the name server must not disturb its clients.
//!
//! The name server may fail together with the master. So the addresses of all servers are looked up in advance, and are kept
//! for as long as the nodes see the same process.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::policy::NAME_OUTDATED_MAX;
use failover_core::view::State;
use failover_front::{Stream, connect_first, connect_tcp};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::AbortOnDropHandle;

use crate::mutex::lock;
use crate::resolve::{LOOKUP_INTERVAL, LastAnswer, Resolver, SOCKETS_MAX};
use crate::routed_group::ServerProcess;

/// The pause between two lookups for a new server that has no clients.
const UNUSED_LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// All fronts share its limit of lookups.
static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::new);

/// The servers of one group that are known by a host name.
#[derive(Debug, Default)]
pub(super) struct NamedServers(Mutex<BTreeMap<Addr, NamedServer>>);

#[derive(Debug)]
struct NamedServer {
    process: ServerProcess,
    addresses: Arc<Mutex<Addresses>>,
    _lookups: AbortOnDropHandle<()>,
}

/// The addresses of one name.
#[derive(Debug, Default)]
struct Addresses {
    /// Replaced when the process changes.
    last_answer: LastAnswer,
    /// Where clients are connected, and what ends their connections.
    in_use: BTreeMap<SocketAddr, Weak<CancellationToken>>,
}

/// A connection that fails once its address is outdated.
#[derive(Debug)]
struct CheckedStream {
    stream: Stream,
    outdated: Pin<Box<WaitForCancellationFutureOwned>>,
    _in_use: Arc<CancellationToken>,
}

impl NamedServers {
    /// Takes in what the nodes know of the servers.
    pub(super) fn update(&self, processes: impl Iterator<Item = (Addr, ServerProcess)>) {
        let mut servers = lock(&self.0);
        let mut before = std::mem::take(&mut *servers);
        for (addr, process) in processes.filter(|(addr, _)| addr.is_name()) {
            let server = match before.remove(&addr) {
                Some(server) if server.process == process => server,
                Some(server) => NamedServer::new(&addr, process, server.addresses),
                None => NamedServer::new(&addr, process, Arc::default()),
            };
            servers.insert(addr, server);
        }
    }

    /// Connects to a server; at its last known address if the name server fails.
    pub(super) async fn connect(&self, addr: &str) -> io::Result<TcpStream> {
        let Some((addresses, State::Up)) = self.find(addr) else { return connect_tcp(addr).await };
        let last_answer = lock(&addresses).last_answer.clone();
        connect_first(&last_answer.resolve(addr).await?).await
    }

    /// Makes a connection to `socket` fail if the name in `addr` turns out to lead elsewhere.
    pub(super) fn checked(&self, addr: &str, socket: SocketAddr, stream: Stream) -> Stream {
        let Some((addresses, _)) = self.find(addr) else { return stream };
        let in_use = lock(&addresses).add_client(socket);
        let outdated = Box::pin(CancellationToken::clone(&in_use).cancelled_owned());
        Either::Right(Box::new(CheckedStream { stream, outdated, _in_use: in_use }))
    }

    fn find(&self, addr: &str) -> Option<(Arc<Mutex<Addresses>>, State)> {
        let addr: Addr = addr.parse().ok()?;
        lock(&self.0).get(&addr).map(|server| (Arc::clone(&server.addresses), server.process.state))
    }
}

impl NamedServer {
    fn new(addr: &Addr, process: ServerProcess, addresses: Arc<Mutex<Addresses>>) -> Self {
        lock(&addresses).last_answer = LastAnswer::default();
        let certain_at = Instant::now() + NAME_OUTDATED_MAX;
        let lookups = tokio::spawn(look_up_until(certain_at, addr.clone(), Arc::clone(&addresses)));
        Self { process, addresses, _lookups: AbortOnDropHandle::new(lookups) }
    }
}

impl Addresses {
    /// The address is in use until the result is dropped.
    fn add_client(&mut self, socket: SocketAddr) -> Arc<CancellationToken> {
        let token = self.used().get(&socket).and_then(Weak::upgrade).unwrap_or_default();
        self.in_use.insert(socket, Arc::downgrade(&token));
        token
    }

    fn used(&mut self) -> &BTreeMap<SocketAddr, Weak<CancellationToken>> {
        self.in_use.retain(|_, token| token.strong_count() > 0);
        &self.in_use
    }
}

/// Keeps the addresses up to date until the name can no longer be outdated.
async fn look_up_until(certain_at: Instant, addr: Addr, addresses: Arc<Mutex<Addresses>>) {
    let mut due_at = Instant::now();
    while Instant::now() < certain_at {
        if due_at <= Instant::now() || !lock(&addresses).used().is_empty() {
            due_at = Instant::now() + UNUSED_LOOKUP_INTERVAL;
            if let Some(sockets) = RESOLVER.look_up_in_background(&addr).await {
                lock(&addresses).last_answer.set(sockets.clone());
                move_clients(&addr, &addresses, &sockets).await;
            }
        }
        sleep(LOOKUP_INTERVAL).await;
    }
}

/// Ends the connections to other addresses than `sockets`, if one of these accepts connections.
async fn move_clients(addr: &Addr, addresses: &Mutex<Addresses>, sockets: &[SocketAddr]) {
    let used: Vec<SocketAddr> = lock(addresses).used().keys().copied().collect();
    let tried = &sockets[..sockets.len().min(SOCKETS_MAX)];
    for old in used.into_iter().filter(|old| !sockets.contains(old)) {
        let Ok(new) = connect_first(tried).await.and_then(|stream| stream.peer_addr()) else {
            return;
        };
        if let Some(token) = lock(addresses).in_use.remove(&old).and_then(|token| token.upgrade()) {
            tracing::warn!(
                "clients of {addr} are moved to {new}, where that name leads now; if another server runs at {old}, it has \
                 received their requests"
            );
            token.cancel();
        }
    }
}

impl AsyncRead for CheckedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.outdated.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CheckedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn an_address_is_given_up_only_while_the_server_is_new() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let addr = Addr::new("localhost", port).expect("an address");
        let servers = NamedServers::default();
        let report = |run_id: &str| {
            let process = ServerProcess { run_id: Some(run_id.into()), state: State::Up };
            servers.update([(addr.clone(), process)].into_iter());
        };
        report("first");
        let (addresses, _) = servers.find(&addr.to_string()).expect("it is a name");
        let expired =
            tokio::spawn(look_up_until(Instant::now(), addr.clone(), Arc::clone(&addresses)));
        lock(&servers.0).get_mut(&addr).expect("it is known")._lookups =
            AbortOnDropHandle::new(expired);
        report("first");
        let client_at = |ip: [u8; 4]| lock(&addresses).add_client((ip, port).into());
        let (current, old) = (client_at([127, 0, 0, 1]), client_at([127, 0, 0, 2]));
        assert!(timeout(LOOKUP_INTERVAL * 2, old.cancelled()).await.is_err());

        report("second");
        timeout(PATIENCE, old.cancelled()).await.expect("the name is followed");
        assert!(timeout(LOOKUP_INTERVAL, current.cancelled()).await.is_err());
        // The name may lead there again.
        assert!(!client_at([127, 0, 0, 2]).is_cancelled());
    }

    #[tokio::test]
    async fn an_address_is_found_in_advance_and_kept_for_one_process() {
        let (servers, addr) = (NamedServers::default(), Addr::new("localhost", 1).expect("valid"));
        let has_address = |run_id: &str| {
            let process = ServerProcess { run_id: Some(run_id.into()), state: State::Up };
            servers.update([(addr.clone(), process)].into_iter());
            let (addresses, _) = servers.find(&addr.to_string()).expect("it is a name");
            !lock(&addresses).last_answer.get().is_empty()
        };
        for run_id in ["first", "second", "third"] {
            assert!(!has_address(run_id));
            let found = async {
                while !has_address(run_id) {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(PATIENCE, found).await.expect("the name is looked up");
        }
    }
}
