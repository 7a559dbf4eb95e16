//! Opens the connections of fronts to servers, with TLS where the group has it.
//!
//! If only one side uses TLS, the server closes the connection or stays silent. The front detects this with a harmless
//! command first; otherwise it could not tell whether a client's request was executed.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::GroupName;
use failover_front::{Connection, NotOpened, Stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::either::Either;

use super::named_servers::NamedServers;
use crate::mutex::lock;
use crate::redis::Logins;
use crate::tls::Tls;

/// How long a server may take to answer without TLS.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the port of a killed server may still accept connections.
const DYING_MAX: Duration = Duration::from_millis(100);
/// Maximum time for the TLS handshake. After a change of master, thousands of clients connect at once.
const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server must be unreachable before that is logged. A failover ends it sooner.
const GONE_PATIENCE: Duration = Duration::from_secs(2);
/// Maximum number of problems that are remembered. Those of servers that have left the group never end.
const PROBLEMS_MAX: usize = 1000;
/// Maximum length of a reply to `RESET`.
const ANSWER_BYTES_MAX: usize = 1024;

/// Opens connections to the servers of one group.
#[derive(Debug)]
pub(super) struct ServerDialer {
    group: String,
    logins: Logins,
    named: Arc<NamedServers>,
    /// A server has answered without TLS, so this check is no longer needed.
    is_plain: AtomicBool,
    /// The servers that cannot be used now.
    problems: Mutex<BTreeMap<Arc<str>, ServerProblem>>,
}

#[derive(Debug)]
struct ServerProblem {
    since: Instant,
    logged: Option<String>,
}

/// Why there is no connection.
enum DialError {
    /// The server is unreachable, or closed the connection.
    Gone(String),
    /// The server accepts the connection but does not answer. The sentence is for the log.
    Silent(String),
    /// An operator must fix the problem that the sentence describes.
    Refused(String),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Gone(error.to_string())
    }
}

impl ServerDialer {
    pub(super) fn new(group: &str, logins: Logins, named: Arc<NamedServers>) -> Self {
        let (is_plain, problems) = (AtomicBool::default(), Mutex::default());
        Self { group: group.to_owned(), logins, named, is_plain, problems }
    }

    pub(super) async fn open(&self, addr: Arc<str>) -> Result<Stream, NotOpened> {
        let connected = self.connect(&addr).await;
        self.log_problem(&addr, connected.as_ref().err());
        match connected {
            Ok((stream, socket)) => Ok(self.named.checked(&addr, socket, stream)),
            Err(DialError::Gone(_) | DialError::Silent(_)) => Err(NotOpened::NotNow),
            Err(DialError::Refused(_)) => Err(NotOpened::NoTls),
        }
    }

    /// Tries again before it blames a setting: a server that is dying closes connections too, until it refuses them.
    async fn connect(&self, addr: &str) -> Result<(Stream, SocketAddr), DialError> {
        match self.connect_once(addr).await {
            Err(DialError::Refused(_)) => sleep(DYING_MAX).await,
            result => return result,
        }
        self.connect_once(addr).await
    }

    async fn connect_once(&self, addr: &str) -> Result<(Stream, SocketAddr), DialError> {
        // The group may be registered later, and have certificates of its own then.
        let tls = GroupName::new(&self.group).ok().and_then(|group| self.logins.tls_of(&group));
        match tls {
            Some(tls) if tls.is_optional() && self.answers_without_tls(addr).await? => {}
            Some(tls) => return self.connect_tls(&tls, addr).await,
            None if self.is_plain.load(Ordering::Relaxed) => {}
            None if self.answers_without_tls(addr).await? => {
                self.is_plain.store(true, Ordering::Relaxed);
            }
            None => {
                let why = "the server requires TLS: set redis_tls to on, and redis_ca_file";
                return Err(DialError::Refused(why.to_owned()));
            }
        }
        let stream = self.named.connect(addr).await?;
        let peer = stream.peer_addr()?;
        Ok((Either::Left(stream), peer))
    }

    /// Whether a server answers without TLS. A server that requires TLS closes the connection at once.
    async fn answers_without_tls(&self, addr: &str) -> io::Result<bool> {
        let mut stream = self.named.connect(addr).await?;
        Ok(timeout(ANSWER_TIMEOUT, send_reset(&mut stream)).await?.is_ok())
    }

    async fn connect_tls(&self, tls: &Tls, addr: &str) -> Result<(Stream, SocketAddr), DialError> {
        let host = addr.parse::<Addr>().map_err(io::Error::other)?.host().to_owned();
        let (name, tls) = (tls.name_of(&host), tls.outgoing());
        let failed = |error: io::Error| match tls.explain(name, &error) {
            Some(why) => DialError::Refused(why),
            None if error.kind() == io::ErrorKind::InvalidInput => {
                DialError::Refused(error.to_string())
            }
            None => error.into(),
        };
        let silent = |_| {
            DialError::Silent(format!(
                "it accepts connections, but does not finish the TLS handshake within {} s: it hangs, or it does not speak \
                 TLS at this port",
                TLS_TIMEOUT.as_secs()
            ))
        };
        let socket = self.named.connect(addr).await?;
        let peer = socket.peer_addr()?;
        let deadline = Instant::now() + TLS_TIMEOUT;
        let agreed = timeout_at(deadline, tls.connect(name, socket)).await.map_err(silent)?;
        let mut stream = agreed.map_err(failed)?;
        let answered = timeout_at(deadline, send_reset(&mut stream)).await.map_err(silent)?;
        answered.map_err(|error| match (failed(error), tls.why_ended()) {
            (DialError::Gone(_), Some(why)) => DialError::Refused(why),
            (error, _) => error,
        })?;
        Ok((Either::Right(stream as Box<dyn Connection>), peer))
    }

    /// Logs a server's problem when it changes.
    fn log_problem(&self, addr: &Arc<str>, error: Option<&DialError>) {
        let mut problems = lock(&self.problems);
        let group = &self.group;
        let Some(error) = error else {
            if problems.remove(addr).is_some_and(|problem| problem.logged.is_some()) {
                tracing::info!("clients of the group {group} reach {addr} again");
            }
            return;
        };
        if problems.len() >= PROBLEMS_MAX {
            problems.clear();
        }
        let new = ServerProblem { since: Instant::now(), logged: None };
        let ServerProblem { since, logged } = problems.entry(Arc::clone(addr)).or_insert(new);
        let (why, is_news) = match error {
            // The errors of many clients alternate.
            DialError::Gone(why) => (why, logged.is_none() && since.elapsed() >= GONE_PATIENCE),
            DialError::Silent(why) | DialError::Refused(why) => (why, logged.as_ref() != Some(why)),
        };
        if is_news {
            tracing::error!("clients of the group {group} cannot reach {addr}: {why}");
            *logged = Some(why.clone());
        }
    }
}

/// Sends `RESET`. Any reply, even an error, shows that the server accepted the connection. `RESET` also ends a login by
/// certificate, so that clients do not inherit the user of this program.
async fn send_reset(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    // LedisDB closes a connection that sends an inline command.
    stream.write_all(b"*1\r\n$5\r\nRESET\r\n").await?;
    stream.flush().await?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\n") {
        if answer.len() > ANSWER_BYTES_MAX || stream.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::config::Config;
    use crate::configured::logins;

    /// The result of opening a connection to a port that closes all of them, and refuses them after `lifetime`.
    async fn open_to_closing_port(lifetime: Duration) -> Option<NotOpened> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let close_all = async move { while listener.accept().await.is_ok() {} };
        let logins = Logins::new(logins(&Config::default()).expect("the defaults are valid"));
        let dialer = ServerDialer::new("shop", logins, Arc::default());
        tokio::spawn(timeout(lifetime, close_all));
        dialer.open(addr.into()).await.err()
    }

    #[tokio::test]
    async fn a_dying_server_is_not_taken_for_one_that_requires_tls() {
        assert_eq!(open_to_closing_port(DYING_MAX / 2).await, Some(NotOpened::NotNow));
        assert_eq!(open_to_closing_port(Duration::from_secs(60)).await, Some(NotOpened::NoTls));
    }
}
