//! How connections to servers are opened.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::either::Either;

use crate::names::resolve;

/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A host that acknowledges nothing for this long is gone. The route does not show that if the server comes back in time.
#[cfg(target_os = "linux")]
const HOST_TIMEOUT: Duration = Duration::from_secs(10);
/// Subscribers and blocked clients send nothing, so the host is asked whether it still has their connection.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(1));

/// A connection to a server other than plain TCP, for example TLS.
pub trait Connection: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin> Connection for S {}

/// A connection to a server.
pub type Stream = Either<TcpStream, Box<dyn Connection>>;

/// Why a connection to a server could not be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotOpened {
    /// The server cannot be reached now. Requests wait while the front retries.
    NotNow,
    /// TLS between the front and the server fails until a setting or a certificate is changed. Waiting requests get an
    /// error.
    NoTls,
}

type Opening = Pin<Box<dyn Future<Output = Result<Stream, NotOpened>> + Send>>;

/// Opens connections.
pub(crate) enum Dial {
    /// Uses plain TCP.
    Tcp,
    /// Uses a function of the host program.
    Host(Box<dyn Fn(Arc<str>) -> Opening + Send + Sync>),
}

impl fmt::Debug for Dial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "Tcp",
            Self::Host(_) => "Host",
        })
    }
}

impl Dial {
    pub(crate) async fn open(&self, addr: &Arc<str>) -> Result<Stream, NotOpened> {
        match self {
            Self::Host(open) => open(Arc::clone(addr)).await,
            Self::Tcp => connect_tcp(addr).await.map(Either::Left).map_err(|_| NotOpened::NotNow),
        }
    }
}

/// Opens a TCP connection to a server as a front does, for use in [`Front::dial_with`](crate::Front::dial_with). On Linux it
/// ends when the server's host has not answered for 10 s.
///
/// # Errors
/// If the name in `host:port` is not resolved within 8 s, or none of its addresses accepts the connection within 1 s.
pub async fn connect_tcp(addr: &str) -> io::Result<TcpStream> {
    connect_first(&resolve(addr).await?).await
}

/// Like [`connect_tcp`], with the first of these addresses that accepts the connection.
///
/// # Errors
/// If none accepts it within 1 s.
pub async fn connect_first(sockets: &[SocketAddr]) -> io::Result<TcpStream> {
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "its host does not answer"));
    let mut connected = Err(io::Error::other("its name has no address"));
    for socket in sockets {
        let attempt = timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await;
        connected = attempt.unwrap_or_else(timed_out);
        if connected.is_ok() {
            break;
        }
    }
    let stream = connected?;
    // The connection is usable without any of these options.
    let socket = SockRef::from(&stream);
    let _ = socket.set_tcp_nodelay(true);
    let _ = socket.set_tcp_keepalive(&KEEPALIVE);
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_user_timeout(Some(HOST_TIMEOUT));
    Ok(stream)
}
