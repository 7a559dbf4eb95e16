//! Opens a connection to a server, and explains failures.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use failover_core::addr::Addr;
use tokio::net::TcpStream;

use super::connection::ServerConnection;
use crate::resolve::{Resolver, SOCKETS_MAX, own_ip_towards};

/// Maximum time for a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// After this time without an answer, a second attempt is started.
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_millis(50);

/// Debian and Ubuntu give the name of a host this address in its own `/etc/hosts`.
const OWN_NAME_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// Why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    /// No process listens at the address.
    #[error("connection refused")]
    Refused,
    /// This node lacks file descriptors, memory or free ports.
    #[error("{0}")]
    Local(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Unresolved(String),
}

/// Connects to an address with a host name or an IP address.
pub(super) async fn connect(
    addr: Addr,
    resolver: Resolver,
) -> Result<ServerConnection, ConnectError> {
    if let Some(socket) = addr.socket() {
        return connect_socket(socket).await;
    }
    let sockets = resolver.resolve(&addr).await.map_err(ConnectError::Unresolved)?;
    let mut opened = connect_first(&sockets, resolver.last_accepted(&addr)).await;
    match &mut opened {
        Ok(connection) => {
            connection.dialogue.mark_reached_by_name();
            resolver.prefer(&addr, connection.dialogue.socket());
        }
        // The name may lead to another address by now.
        Err(_) => resolver.mark_stale(&addr),
    }
    opened
}

/// Connects to the first address that accepts. A name like `localhost` has several, and the server need not listen on
/// all of them. If none accepts, the error is that of the address where the server was last. Without one, the name counts as
/// refused only if all of them refuse, and it has another address than [`OWN_NAME_IP`].
pub(super) async fn connect_first(
    sockets: &[SocketAddr],
    last_accepted: Option<SocketAddr>,
) -> Result<ServerConnection, ConnectError> {
    let (mut of_server, mut worst) = (None, ConnectError::Refused);
    for socket in sockets.iter().take(SOCKETS_MAX) {
        match connect_socket(*socket).await {
            Ok(connection) => return Ok(connection),
            Err(error) if Some(*socket) == last_accepted => of_server = Some(error),
            // Servers with a `bind` rarely listen there, so this is no sign of a crash.
            Err(ConnectError::Refused) if sockets.iter().all(|it| it.ip() == OWN_NAME_IP) => {
                worst = ConnectError::Unreachable(format!(
                    "on this host its name means {OWN_NAME_IP}, where nothing listens; if it runs, give the name the \
                     address of its bind setting in /etc/hosts"
                ));
            }
            Err(ConnectError::Refused) => {}
            Err(error) => worst = error,
        }
    }
    Err(of_server.unwrap_or(worst))
}

/// A connection attempt can be lost, for example if the process dies at that moment. The system repeats it only after a
/// second. So a second attempt is started much earlier, and the first answer counts.
async fn connect_socket(socket: SocketAddr) -> Result<ServerConnection, ConnectError> {
    let mut first = pin!(connect_once(socket));
    tokio::select! {
        biased;
        opened = &mut first => return opened,
        () = tokio::time::sleep(SECOND_ATTEMPT_DELAY) => {}
    }
    tokio::select! {
        opened = first => opened,
        opened = connect_once(socket) => opened,
    }
}

async fn connect_once(socket: SocketAddr) -> Result<ServerConnection, ConnectError> {
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await {
        Ok(Ok(stream)) => Ok(ServerConnection::new(stream, socket)),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
            Err(ConnectError::Refused)
        }
        Ok(Err(error)) if is_local_error(&error, socket) => {
            Err(ConnectError::Local(format!("this node cannot open a connection: {error}")))
        }
        Ok(Err(error)) => Err(ConnectError::Unreachable(format!("connecting failed: {error}"))),
        Err(_) => Err(ConnectError::Unreachable(format!(
            "its host does not answer a connection attempt within {} ms",
            CONNECT_TIMEOUT.as_millis()
        ))),
    }
}

/// Whether a connection failed because this node lacks a resource.
fn is_local_error(error: &std::io::Error, socket: SocketAddr) -> bool {
    use rustix::io::Errno;
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM) => true,
        // A host without IPv6 gives the same error as one without free ports.
        Some(Errno::ADDRNOTAVAIL) => socket.is_ipv4() || own_ip_towards(socket).is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use failover_core::time::Time;
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::reserved_port::reserve;

    #[tokio::test]
    async fn a_name_refuses_when_none_of_its_addresses_accepts() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let open = listener.local_addr().expect("it is bound");
        // No process listens on this other loopback address.
        let closed = SocketAddr::from(([127, 0, 0, 2], open.port()));
        let connection = connect_first(&[closed, open], None).await.expect("the second accepts");
        assert_eq!(connection.dialogue.socket(), open);
        assert!(matches!(
            connect_first(&[closed, reserve()], None).await,
            Err(ConnectError::Refused)
        ));
    }

    #[tokio::test]
    async fn a_refusal_at_the_own_host_name_is_a_crash_only_if_the_server_was_there() {
        let own = SocketAddr::from((OWN_NAME_IP, reserve().port()));
        let Err(ConnectError::Unreachable(why)) = connect_first(&[own], None).await else {
            panic!("the server may listen on other addresses");
        };
        assert!(why.contains("/etc/hosts"), "{why}");
        assert!(matches!(connect_first(&[own], Some(own)).await, Err(ConnectError::Refused)));
    }

    #[tokio::test]
    async fn dropping_a_connection_resets_it_instead_of_closing_it_gracefully() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound");
        let mut connection = connect_first(&[addr], None).await.expect("it accepts");
        let (mut stream, _) = listener.accept().await.expect("a client");
        connection.send_probe(1, Time::ZERO).await.expect("it is written");
        drop(connection);
        let mut received = Vec::new();
        let end = stream.read_to_end(&mut received).await;
        // A graceful close would arrive after all written data.
        let kind = end.expect_err("it is aborted").kind();
        assert_eq!(kind, std::io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn an_attempt_that_got_lost_does_not_hold_up_the_next_one() {
        use socket2::{Domain, Socket, Type};
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
        listener.listen(0).expect("it listens");
        let addr = listener.local_addr().expect("it is bound").as_socket().expect("an address");
        // One connection fills the queue, and the system throws further attempts away.
        let _waiting = TcpStream::connect(addr).await.expect("there is room for one");
        let started_at = tokio::time::Instant::now();
        let connecting = tokio::spawn(connect_socket(addr));
        tokio::time::sleep(SECOND_ATTEMPT_DELAY / 2).await;
        assert!(!connecting.is_finished(), "the first attempt is lost");
        let _accepted = listener.accept().expect("the one that waits");
        connecting.await.expect("no panic").expect("the second attempt gets through");
        assert!(started_at.elapsed() < CONNECT_TIMEOUT * 9 / 10, "{:?}", started_at.elapsed());
    }
}
