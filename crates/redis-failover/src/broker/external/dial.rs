//! Opens connections to the servers of etcd and ZooKeeper.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::resolve::LastAnswers;
use crate::tls::{Outgoing, OutgoingStream};

/// A host that no longer answers is noticed after about five seconds.
const KEEPALIVE_TIME: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 3;

/// After this time without an answer, the next address of a name is tried as well.
const HEAD_START: Duration = Duration::from_millis(100);

/// Connects to `host:port`. The error is a sentence.
pub(super) async fn connect(
    server: &str,
    names: &LastAnswers,
    limit: Duration,
) -> Result<TcpStream, String> {
    let sockets = names.resolve(server).await.map_err(|error| error.to_string())?;
    timeout(limit, connect_any(sockets))
        .await
        .map_err(|_| format!("no connection within {} ms", limit.as_millis()))?
        .map_err(|error| error.to_string())
}

/// One name may stand for all servers of a store, and the host of the first may be gone.
async fn connect_any(sockets: Vec<SocketAddr>) -> std::io::Result<TcpStream> {
    let (mut sockets, mut attempts) = (sockets.into_iter(), FuturesUnordered::new());
    let stream = loop {
        attempts.extend(sockets.next().map(TcpStream::connect));
        match timeout(HEAD_START, attempts.next()).await {
            Ok(Some(Err(_))) if sockets.len() + attempts.len() > 0 => {}
            Ok(result) => break result.ok_or(std::io::ErrorKind::NotFound)??,
            Err(_) => {}
        }
    };
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_tcp_keepalive(
        &socket2::TcpKeepalive::new()
            .with_time(KEEPALIVE_TIME)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_RETRIES),
    )?;
    Ok(stream)
}

/// Does the TLS handshake on such a connection. The error is a sentence.
pub(super) async fn encrypt(
    server: &str,
    stream: TcpStream,
    tls: &Outgoing,
    limit: Duration,
) -> Result<OutgoingStream, String> {
    let agreed = timeout(limit, tls.begin(host(server), stream)).await;
    agreed.map_err(|_| "the TLS handshake timed out".to_owned())?
}

/// The name that the certificate of `host:port` must have.
pub(super) fn host(server: &str) -> &str {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::reserved_port::reserve;

    #[tokio::test]
    async fn addresses_that_are_silent_or_refuse_are_passed_over() {
        let listeners = [0, 8].map(|queue| {
            let socket = TcpSocket::new_v4().expect("a socket");
            socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
            socket.listen(queue).expect("it listens")
        });
        let [silent, open] = listeners.each_ref().map(|it| it.local_addr().expect("it is bound"));
        // One connection fills the queue, and the system throws further attempts away.
        let _waiting = TcpStream::connect(silent).await.expect("there is room for one");
        let stream = connect_any(vec![silent, reserve(), open]).await.expect("the last accepts");
        assert_eq!(stream.peer_addr().ok(), Some(open));
        let error = connect_any(vec![reserve(), reserve()]).await.expect_err("both refuse");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
