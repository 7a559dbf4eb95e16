//! Opens connections to the servers of etcd and ZooKeeper.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::resolve::{LastAnswers, connect_any};
use crate::tls::{Outgoing, OutgoingStream};

/// A host that no longer answers is noticed after about five seconds.
const KEEPALIVE_TIME: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 3;

/// Connects to `host:port`. The error is a sentence.
pub(super) async fn connect(
    server: &str,
    names: &LastAnswers,
    limit: Duration,
) -> Result<TcpStream, String> {
    let sockets = names.resolve(server).await.map_err(|error| error.to_string())?;
    timeout(limit, connect_with_keepalive(sockets))
        .await
        .map_err(|_| format!("no connection within {} ms", limit.as_millis()))?
        .map_err(|error| error.to_string())
}

async fn connect_with_keepalive(sockets: Vec<SocketAddr>) -> std::io::Result<TcpStream> {
    let stream = connect_any(sockets).await?;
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
