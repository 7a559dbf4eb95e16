//! How connections to servers are opened.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::either::Either;

/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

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
            Self::Tcp => match timeout(CONNECT_TIMEOUT, TcpStream::connect(&**addr)).await {
                Ok(Ok(stream)) => {
                    let _ = stream.set_nodelay(true);
                    Ok(Either::Left(stream))
                }
                Ok(Err(_)) | Err(_) => Err(NotOpened::NotNow),
            },
        }
    }
}
