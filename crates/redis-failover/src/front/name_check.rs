//! Ends the connections that a front has opened by an outdated name.
//!
//! After a restart, the name of a server may still lead to its last address, where another server may run. The route does not
//! change then, so clients would stay there for good. Like a node, a front follows a name only while the server is new: at
//! other times a wrong answer of the name server must not disturb its clients.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};

use failover_core::addr::Addr;
use failover_core::policy::NAME_OUTDATED_MAX;
use failover_front::{Stream, connect_tcp};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::AbortOnDropHandle;

use crate::resolve::{LOOKUP_INTERVAL, Resolver, SOCKETS_MAX};
use crate::routed_group::ServerProcess;

/// All fronts share its limit of lookups.
static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::new);

/// The servers of one group that are known by a host name.
#[derive(Debug, Default)]
pub(super) struct NamedServers(Mutex<BTreeMap<Addr, NamedServer>>);

#[derive(Debug)]
struct NamedServer {
    process: ServerProcess,
    /// When its name can no longer be outdated.
    certain_at: watch::Sender<Instant>,
    checks: BTreeMap<SocketAddr, Weak<AddressCheck>>,
}

/// Checks one address of a name, for as long as there are connections to it.
#[derive(Debug)]
struct AddressCheck {
    outdated: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

/// A connection that fails once its address is outdated.
#[derive(Debug)]
struct CheckedStream {
    stream: Stream,
    outdated: Pin<Box<WaitForCancellationFutureOwned>>,
    _check: Arc<AddressCheck>,
}

impl NamedServers {
    /// Takes in what the nodes know of the servers.
    pub(super) fn update(&self, processes: impl Iterator<Item = (Addr, ServerProcess)>) {
        let certain_at = Instant::now() + NAME_OUTDATED_MAX;
        let mut servers = self.lock();
        let mut before = std::mem::take(&mut *servers);
        for (addr, process) in processes.filter(|(addr, _)| addr.socket().is_none()) {
            let mut server = before.remove(&addr).unwrap_or_else(|| NamedServer {
                process: process.clone(),
                certain_at: watch::Sender::new(certain_at),
                checks: BTreeMap::new(),
            });
            if server.process != process {
                server.process = process;
                server.certain_at.send_replace(certain_at);
            }
            servers.insert(addr, server);
        }
    }

    /// Makes a connection to `socket` fail if the name in `addr` turns out to lead elsewhere.
    pub(super) fn checked(&self, addr: &str, socket: SocketAddr, stream: Stream) -> Stream {
        let Some(check) = self.check_of(addr, socket) else { return stream };
        let outdated = Box::pin(check.outdated.clone().cancelled_owned());
        Either::Right(Box::new(CheckedStream { stream, outdated, _check: check }))
    }

    fn check_of(&self, addr: &str, socket: SocketAddr) -> Option<Arc<AddressCheck>> {
        let addr: Addr = addr.parse().ok()?;
        let mut servers = self.lock();
        let NamedServer { certain_at, checks, .. } = servers.get_mut(&addr)?;
        checks
            .retain(|_, check| check.upgrade().is_some_and(|check| !check.outdated.is_cancelled()));
        if let Some(check) = checks.get(&socket).and_then(Weak::upgrade) {
            return Some(check);
        }
        let outdated = CancellationToken::new();
        let task =
            tokio::spawn(follow_name(addr, socket, certain_at.subscribe(), outdated.clone()));
        let check = Arc::new(AddressCheck { outdated, _task: AbortOnDropHandle::new(task) });
        checks.insert(socket, Arc::downgrade(&check));
        Some(check)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Addr, NamedServer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sets `outdated` when the name of a new server leads to another address than `socket`, and that accepts connections.
async fn follow_name(
    addr: Addr,
    socket: SocketAddr,
    mut certain_at: watch::Receiver<Instant>,
    outdated: CancellationToken,
) {
    while certain_at.wait_for(|at| Instant::now() < *at).await.is_ok() {
        sleep(LOOKUP_INTERVAL).await;
        let sockets = RESOLVER.look_up_in_background(&addr).await;
        let Some(sockets) = sockets.filter(|sockets| !sockets.contains(&socket)) else { continue };
        for new in sockets.into_iter().take(SOCKETS_MAX) {
            if connect_tcp(&new.to_string()).await.is_ok() {
                tracing::warn!(
                    "clients of {addr} are moved to {new}, where that name leads now; if another server runs at {socket}, \
                     it has received their requests"
                );
                return outdated.cancel();
            }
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
    use std::time::Duration;

    use failover_core::view::State;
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
        let check = |ip: [u8; 4]| {
            servers.check_of(&addr.to_string(), (ip, port).into()).expect("it is a name")
        };
        report("first");
        servers.lock()[&addr].certain_at.send_replace(Instant::now());
        report("first");
        let (current, old) = (check([127, 0, 0, 1]), check([127, 0, 0, 2]));
        assert!(timeout(LOOKUP_INTERVAL * 2, old.outdated.cancelled()).await.is_err());

        report("second");
        timeout(PATIENCE, old.outdated.cancelled()).await.expect("the name is followed");
        assert!(timeout(LOOKUP_INTERVAL, current.outdated.cancelled()).await.is_err());
        // The name may lead there again.
        assert!(!check([127, 0, 0, 2]).outdated.is_cancelled());
    }
}
