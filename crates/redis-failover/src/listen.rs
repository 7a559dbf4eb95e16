//! Opens listeners and accepts connections, for HTTP, Sentinel clients and fronts.
//!
//! Accepting a connection never waits for a client. The TLS handshake is done in the task of the connection.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::either::Either;

use crate::config::ListenAddr;
use crate::mutex::lock;
use crate::tls::{Accepted, Certificates};

/// Pause between two attempts to listen on an address that is in use.
const LISTEN_RETRY: Duration = Duration::from_secs(1);
/// Maximum number of connections that wait to be accepted; `net.core.somaxconn` may allow fewer. All clients connect at once
/// when a master dies, and those that do not fit try again only after a second.
const BACKLOG: u32 = 16_384;
/// Pause after the system refused a connection, for example because there are too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// A lasting failure is logged once a minute.
const FAILURES_PER_WARNING: u32 = 1200;
/// Idle time before the first TCP keepalive probe, and the pause between probes.
const KEEPALIVE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Every TLS connection begins with this byte.
const HANDSHAKE_BYTE: u8 = 0x16;
/// Maximum number of bytes that are read from a client without TLS before it is refused. With unread bytes it might not
/// receive the refusal.
const UNREAD_BYTES_MAX: usize = 16 * 1024;

/// The refusal for clients of the Redis protocol that do not use TLS.
pub(crate) const WITHOUT_TLS: &str = "-ERR this port requires TLS: connect with TLS\r\n";
/// Maximum time for sending such a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause between two warnings that clients are refused.
const REFUSAL_WARNING_PAUSE: Duration = Duration::from_secs(60);

/// The connected clients. Each connection holds a copy of its counter.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    pub(crate) http: Arc<()>,
    pub(crate) sentinel: Arc<()>,
    pub(crate) front: Arc<()>,
}

impl Connections {
    /// The number of connections by protocol.
    pub(crate) fn counts(&self) -> [(&'static str, usize); 3] {
        [("http", &self.http), ("sentinel", &self.sentinel), ("redis", &self.front)]
            .map(|(name, counter)| (name, Arc::strong_count(counter) - 1))
    }
}

/// Limits the clients of one service in the Redis protocol, over all of its addresses.
#[derive(Debug)]
pub(crate) struct ClientLimit {
    /// Its name in the log.
    service: String,
    clients_max: AtomicUsize,
    places: Arc<()>,
    warned_at: Mutex<Option<Instant>>,
}

impl ClientLimit {
    pub(crate) fn new(service: String, clients_max: usize) -> Self {
        let clients_max = AtomicUsize::new(clients_max);
        Self { service, clients_max, places: Arc::default(), warned_at: Mutex::default() }
    }

    pub(crate) fn clients_max(&self) -> usize {
        self.clients_max.load(Ordering::Relaxed)
    }

    /// Changes the limit for clients that connect from now on.
    pub(crate) fn set_clients_max(&self, clients_max: usize) {
        self.clients_max.store(clients_max, Ordering::Relaxed);
    }

    /// Waits for the next client that fits, and refuses the others. The client counts until the second value is dropped.
    pub(crate) async fn accept(
        &self,
        listener: &Listener,
        failures: &mut u32,
    ) -> (IncomingConnection, Arc<()>) {
        let Self { service, places, warned_at, .. } = self;
        loop {
            let arrival = listener.accept(service, failures).await;
            let clients_max = self.clients_max();
            if Arc::strong_count(places) <= clients_max {
                return (arrival, Arc::clone(places));
            }
            tokio::spawn(arrival.refuse());
            let mut warned_at = lock(warned_at);
            if warned_at.is_none_or(|at| at.elapsed() >= REFUSAL_WARNING_PAUSE) {
                *warned_at = Some(Instant::now());
                tracing::warn!(
                    "{service} refuses new clients, because {clients_max} are connected: raise the limit of open files, or \
                     spread the clients over more processes"
                );
            }
        }
    }
}

/// A connection with a client, encrypted or not.
pub(crate) type ClientStream = Either<TcpStream, Accepted>;

/// An open listener.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    certificates: Option<Certificates>,
}

/// A new connection.
#[derive(Debug)]
pub(crate) struct IncomingConnection {
    pub(crate) socket: TcpStream,
    certificates: Option<Certificates>,
}

impl Listener {
    /// Listens on an address. For all interfaces it tries IPv6 with IPv4 first, then IPv4 only. The certificates are
    /// used if the address asks for TLS.
    ///
    /// # Errors
    /// The last error of the system, if no candidate of the address is free.
    pub(crate) async fn open(
        addr: &ListenAddr,
        certificates: Option<&Certificates>,
    ) -> io::Result<Self> {
        let certificates = certificates.filter(|_| addr.is_tls()).cloned();
        if addr.is_tls() && certificates.is_none() {
            return Err(io::Error::other("no certificate is configured"));
        }
        let mut failed = None;
        for candidate in addr.to_bind() {
            for local in lookup_host(candidate).await? {
                match listen(local, addr.host().is_none()) {
                    Ok(socket) => return Ok(Self { socket, certificates }),
                    Err(error) => failed = Some(error),
                }
            }
        }
        Err(failed.unwrap_or_else(|| io::Error::other("it names no address")))
    }

    /// Like [`Self::open`], but retries every second, because another program may still use the address. `complain` is
    /// called once with the error.
    pub(crate) async fn open_when_free(
        addr: &ListenAddr,
        certificates: Option<&Certificates>,
        complain: impl FnOnce(io::Error),
    ) -> Self {
        let mut complain = Some(complain);
        loop {
            match Self::open(addr, certificates).await {
                Ok(listener) => return listener,
                Err(error) => complain.take().map_or((), |complain| complain(error)),
            }
            sleep(LISTEN_RETRY).await;
        }
    }

    /// The address of the listener, with the real port.
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Waits for the next connection. Cancel safe. `what` is the name of the listener in the log, and `failures` counts
    /// failed calls of `accept`.
    pub(crate) async fn accept(&self, what: &str, failures: &mut u32) -> IncomingConnection {
        loop {
            match self.socket.accept().await {
                Ok((socket, _)) => {
                    set_options(&socket);
                    return IncomingConnection { socket, certificates: self.certificates.clone() };
                }
                Err(error) if is_connection_error(&error) => {}
                Err(error) => {
                    if failures.is_multiple_of(FAILURES_PER_WARNING) {
                        tracing::warn!("{what} cannot accept connections now: {error}");
                    }
                    *failures = failures.wrapping_add(1);
                    sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }
}

impl IncomingConnection {
    /// Returns the connection, after the TLS handshake if the listener uses TLS. A client without TLS receives
    /// `refusal` then.
    ///
    /// # Errors
    /// If the handshake fails or takes too long.
    pub(crate) async fn handshake(self, refusal: &str) -> io::Result<ClientStream> {
        let Self { mut socket, certificates } = self;
        let Some(certificates) = certificates else { return Ok(Either::Left(socket)) };
        let peer = socket.peer_addr()?;
        let handshake = async {
            let mut first = [0];
            if socket.peek(&mut first).await? == 1 && first != [HANDSHAKE_BYTE] {
                let _ = socket.read(&mut vec![0; UNREAD_BYTES_MAX]).await?;
                socket.write_all(refusal.as_bytes()).await?;
                socket.shutdown().await?;
                return Err(io::Error::other("the client does not speak TLS"));
            }
            certificates.accept(socket).await
        };
        let agreed = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(agreed) => agreed,
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        agreed.map(Either::Right).inspect_err(|error| {
            tracing::debug!("no connection with {peer}: {error}");
        })
    }

    /// Tells a client of the Redis protocol that there are too many clients, so that it tries another address. Without
    /// that it would wait in the queue of the system.
    async fn refuse(self) {
        let refusal = async {
            let mut client = self.handshake(WITHOUT_TLS).await?;
            client.write_all(b"-ERR max number of clients reached\r\n").await?;
            client.flush().await
        };
        let _ = timeout(REFUSAL_TIMEOUT, refusal).await;
    }
}

fn listen(local: SocketAddr, is_for_all_interfaces: bool) -> io::Result<TcpListener> {
    let socket = if local.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if local.is_ipv6() && is_for_all_interfaces {
        // Not every system includes IPv4 by default (`net.ipv6.bindv6only`).
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(local)?;
    socket.listen(BACKLOG)
}

/// Sets the TCP options for a connection with requests and replies.
fn set_options(socket: &TcpStream) {
    // Messages are single writes, and the other side waits for them.
    let _ = socket.set_nodelay(true);
    // Subscribers are silent for days. Without keepalive the connection of a dead host would stay open.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE_INTERVAL);
    let _ = SockRef::from(socket).set_tcp_keepalive(&keepalive);
}

fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionReset
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hundreds_of_clients_can_wait_to_be_accepted() {
        let addr = "127.0.0.1:0".parse().expect("an address");
        let listener = Listener::open(&addr, None).await.expect("a free port");
        let local = listener.local_addr().expect("it is bound");
        for client in 0..500 {
            // A connection stays in the queue when its client has closed it.
            let connected = std::net::TcpStream::connect_timeout(&local, Duration::from_secs(10));
            assert!(connected.is_ok(), "client {client}: {connected:?}");
        }
    }
}
