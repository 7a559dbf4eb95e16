//! Connects to a server and restores the client's session on it.

use std::sync::Arc;
use std::time::Duration;

use memchr::memmem;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::dial::{Dial, NotOpened, Stream};
use crate::replies::{ReplyOrMessage, ReplyScanner, refusal, reply_or_message};
use crate::session::ClientSession;
use crate::words::encode_request;

/// Maximum time to restore a session.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(1);

/// A server connection that is ready for the client's requests.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) stream: Stream,
    /// Messages for the client that arrived while the session was restored.
    pub(crate) messages: Vec<u8>,
}

/// Why no connection could be set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetupError {
    /// The server cannot be reached, or is not ready yet.
    NotNow,
    /// The server rejects the client's login, database, protocol, tracking or subscriptions.
    Rejected,
    /// TLS to the server fails until a setting or a certificate is changed.
    NoTls,
}

impl From<NotOpened> for SetupError {
    fn from(why: NotOpened) -> Self {
        match why {
            NotOpened::NotNow => Self::NotNow,
            NotOpened::NoTls => Self::NoTls,
        }
    }
}

/// Connects. With `is_in_doubt`, `PING` first checks that the server is ready.
pub(crate) async fn open(
    addr: &Arc<str>,
    dial: &Dial,
    session: &ClientSession,
    is_in_doubt: bool,
) -> Result<Upstream, SetupError> {
    let mut server = Upstream { stream: dial.open(addr).await?, messages: Vec::new() };
    if is_in_doubt || !session.is_new() {
        let restoring = restore_session(&mut server, session);
        timeout(RESTORE_TIMEOUT, restoring).await.unwrap_or(Err(SetupError::NotNow))?;
    }
    Ok(server)
}

async fn restore_session(server: &mut Upstream, session: &ClientSession) -> Result<(), SetupError> {
    let mut requests = Vec::new();
    // For each request, whether an error reply means that the client cannot continue.
    let mut essential = Vec::new();
    for (setting, is_essential) in session.settings() {
        requests.extend_from_slice(setting);
        essential.push(is_essential);
    }
    requests.extend_from_slice(&encode_request(&[b"PING"]));
    essential.push(false);
    for subscription in session.subscriptions() {
        requests.extend_from_slice(&subscription);
        essential.push(true);
    }
    if session.tracks_on_request() {
        // The last server may have answered this for the next read. One key too many is only invalidated needlessly.
        requests.extend_from_slice(&encode_request(&[b"CLIENT", b"CACHING", b"YES"]));
        essential.push(false);
    }
    server.stream.write_all(&requests).await.map_err(|_| SetupError::NotNow)?;
    server.stream.flush().await.map_err(|_| SetupError::NotNow)?;
    let mut received = Vec::new();
    let mut essential = essential.into_iter();
    let mut next = essential.next();
    while let Some(is_essential) = next {
        // These replies are short, so each is parsed from its beginning after every read.
        let (bytes, is_whole) = match received.as_slice() {
            [] => (0, false),
            received => {
                ReplyScanner::default().advance(received).map_err(|_| SetupError::NotNow)?
            }
        };
        if is_whole {
            let reply: Vec<u8> = received.drain(..bytes).collect();
            if reply.starts_with(b"-") {
                if refusal(&reply).is_some() || reply.starts_with(b"-BUSY ") {
                    return Err(SetupError::NotNow);
                }
                // A server without a password answers `AUTH` with an error, but accepts every client.
                let is_open = memmem::find(&reply, b"no password")
                    .or(memmem::find(&reply, b"without any password"));
                if is_essential && is_open.is_none() {
                    return Err(SetupError::Rejected);
                }
            }
            if reply_or_message(&reply) == ReplyOrMessage::Push {
                server.messages.extend_from_slice(&reply);
            } else {
                next = essential.next();
            }
            continue;
        }
        let read = server.stream.read_buf(&mut received).await.map_err(|_| SetupError::NotNow)?;
        if read == 0 {
            return Err(SetupError::NotNow);
        }
    }
    server.messages.append(&mut received);
    Ok(())
}
