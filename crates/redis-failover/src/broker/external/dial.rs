//! Opens connections to the servers of etcd and ZooKeeper.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::resolve::{LastAnswers, connect_any};
use crate::tls::{Outgoing, OutgoingStream};

/// A host that no longer answers is noticed after about five seconds.
const KEEPALIVE_TIME: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 3;
/// Maximum number of servers that one name stands for.
const ADDRESSES_MAX: usize = 8;

/// One server of a store.
#[derive(Clone, Debug)]
pub(super) struct StoreServer {
    /// `host:port` as it is configured.
    pub(super) addr: String,
    /// Which address of that name is tried first.
    nth: usize,
}

impl StoreServer {
    /// One for each address of these names. Otherwise the first one that accepts connections would always be used, even if it
    /// hangs. The first addresses of all names come first.
    pub(super) async fn all(addrs: &[String], names: &LastAnswers) -> Vec<Self> {
        let counts = join_all(addrs.iter().map(|addr| names.count(addr))).await;
        let of_name = |(addr, count): (&String, usize)| {
            let addr = addr.clone();
            (0..count.clamp(1, ADDRESSES_MAX)).map(move |nth| Self { addr: addr.clone(), nth })
        };
        let mut all: Vec<Self> = addrs.iter().zip(counts).flat_map(of_name).collect();
        all.sort_by_key(|server| server.nth);
        all
    }
}

impl fmt::Display for StoreServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addr)
    }
}

/// Connects to this server, or else to another one with its name. The error is a sentence.
pub(super) async fn connect(
    server: &StoreServer,
    names: &LastAnswers,
    limit: Duration,
) -> Result<TcpStream, String> {
    let mut sockets = names.resolve(&server.addr).await.map_err(|error| error.to_string())?;
    // Name servers change the order of their answers.
    sockets.sort();
    let first = server.nth.checked_rem(sockets.len()).unwrap_or(0);
    sockets.rotate_left(first);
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
    server: &StoreServer,
    stream: TcpStream,
    tls: &Outgoing,
    limit: Duration,
) -> Result<OutgoingStream, String> {
    let agreed = timeout(limit, tls.begin(host(server), stream)).await;
    agreed.map_err(|_| "the TLS handshake timed out".to_owned())?
}

/// The name that the certificate of a server must have.
pub(super) fn host(server: &StoreServer) -> &str {
    let host = server.addr.rsplit_once(':').map_or(&*server.addr, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}
