//! Encrypts the connections of the ZooKeeper client, which uses plain TCP.
//!
//! The TLS of the client library would add a second cryptography library to every build. It also uses the TLS provider
//! of the whole process, which belongs to the host program. So the client connects to a port on loopback, and the relay
//! forwards the connection over TLS, in the same way as to etcd. It refuses other processes, because the server would
//! mistake them for this node.
//!
//! The client allows a connection only two fifths of its session time-out. That can be too short for a TLS handshake, so
//! the first one is done in advance, and a late one is used for the client's next attempt.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use futures_util::future::select_ok;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, Interest, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use super::super::dial::{self, StoreServer};
use crate::mutex::lock;
use crate::resolve::LastAnswers;
use crate::tls::{Outgoing, OutgoingStream};

/// Maximum time to connect, and then for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a connection is kept for the client's next attempt. The server closes unused ones.
const READY_AGE_MAX: Duration = Duration::from_secs(2);
/// Pause after the system refused a connection.
const RETRY: Duration = Duration::from_millis(100);

/// Forwards connections of this process to the servers. Dropping it closes only the ports: open connections continue
/// until one side closes them, so that the client can still end its session.
#[derive(Debug)]
pub(super) struct TlsRelay {
    addrs: String,
    state: Arc<Mutex<RelayState>>,
    _accept: JoinSet<()>,
}

#[derive(Debug, Default)]
struct RelayState {
    /// Why the last connection failed: a sentence.
    problem: Option<String>,
    /// An unused connection to any of the servers, and since when.
    ready: Option<(OutgoingStream, Instant)>,
}

impl TlsRelay {
    /// Connects to the first server that answers, and opens a port on loopback for each of them.
    pub(super) async fn open(
        servers: &[String],
        names: &LastAnswers,
        tls: &Outgoing,
    ) -> Result<Self, String> {
        let (mut addrs, mut accept) = (Vec::new(), JoinSet::new());
        let state = Arc::<Mutex<RelayState>>::default();
        let way = |server| RelayRoute {
            server,
            names: names.clone(),
            tls: tls.clone(),
            state: Arc::clone(&state),
        };
        let ways: Vec<RelayRoute> =
            StoreServer::all(servers, names).await.into_iter().map(way).collect();
        let (first, _) = select_ok(ways.iter().map(|way| Box::pin(way.connect()))).await?;
        lock(&state).ready = Some((first, Instant::now()));
        for way in ways {
            let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
            let bound = bound.and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (addr, listener) = bound.map_err(|error| {
                format!("no port on loopback for the connection to ZooKeeper: {error}")
            })?;
            addrs.push(addr.to_string());
            accept.spawn(way.accept(listener, addr));
        }
        Ok(Self { addrs: addrs.join(","), state, _accept: accept })
    }

    /// The addresses that the client connects to.
    pub(super) fn addrs(&self) -> &str {
        &self.addrs
    }

    /// Why the last connection failed, if one did: a sentence.
    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.state).problem.clone()
    }
}

/// The connection settings for one server.
#[derive(Clone)]
struct RelayRoute {
    server: StoreServer,
    names: LastAnswers,
    tls: Outgoing,
    state: Arc<Mutex<RelayState>>,
}

impl RelayRoute {
    async fn accept(self, listener: TcpListener, here: SocketAddr) {
        loop {
            let Ok((client, peer)) = listener.accept().await else {
                sleep(RETRY).await;
                continue;
            };
            match spawn_blocking(move || is_ours(peer, here)).await {
                Ok(Ok(true)) => {
                    tokio::spawn(forward(client, self.clone()));
                }
                Ok(Ok(false)) | Err(_) => {}
                Ok(Err(error)) => self.fail(format!(
                    "this node cannot recognise its own connections, which needs /proc/self: {error}"
                )),
            }
        }
    }

    async fn try_forward(&self, client: TcpStream) -> Result<(), String> {
        client.set_nodelay(true).map_err(|error| error.to_string())?;
        let ready = lock(&self.state).ready.take();
        let server = match ready.filter(|(_, since)| since.elapsed() < READY_AGE_MAX) {
            Some((server, _)) => server,
            None => {
                let server = self.connect().await?;
                // The client has sent its first message, so this does not wait.
                let sent = client.ready(Interest::READABLE).await;
                if sent.is_ok_and(|sent| sent.is_read_closed()) {
                    lock(&self.state).ready = Some((server, Instant::now()));
                    return Ok(());
                }
                server
            }
        };
        copy_both_ways(client, server).await.map_err(|error| {
            let why = self.tls.explain(dial::host(&self.server), &error);
            self.describe(&why.unwrap_or_else(|| error.to_string()))
        })
    }

    /// Opens an encrypted connection to the server. The error is a sentence.
    async fn connect(&self) -> Result<OutgoingStream, String> {
        let server = dial::connect(&self.server, &self.names, CONNECT_TIMEOUT).await;
        let server = server.map_err(|why| self.describe(&why))?;
        let opened = dial::encrypt(&self.server, server, &self.tls, CONNECT_TIMEOUT).await;
        opened.map_err(|why| self.describe(&why))
    }

    fn describe(&self, why: &str) -> String {
        format!("ZooKeeper at {}: {why}", self.server)
    }

    fn fail(&self, why: String) {
        lock(&self.state).problem = Some(why);
    }
}

/// Forwards a connection until one side closes it. The client has only one at a time.
async fn forward(client: TcpStream, way: RelayRoute) {
    if let Err(why) = way.try_forward(client).await {
        way.fail(why);
    }
}

/// Copies in both directions until one side ends the connection.
async fn copy_both_ways(
    client: TcpStream,
    server: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = split(server);
    tokio::select! {
        ended = copy(&mut from_client, &mut to_server) => ended?,
        ended = copy(&mut from_server, &mut to_client) => ended?,
    };
    to_server.shutdown().await
}

/// Whether the peer of a connection to `here` is a socket of this process.
fn is_ours(peer: SocketAddr, here: SocketAddr) -> io::Result<bool> {
    let (Some(peer), Some(here)) = (proc_net_format(peer), proc_net_format(here)) else {
        return Ok(false);
    };
    let read = || -> io::Result<Option<String>> {
        Ok(fs::read_to_string("/proc/self/net/tcp")?.lines().find_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            let is_it = words.next() == Some(&peer) && words.next() == Some(&here);
            // The fields in between are state, queues, timer, retransmissions, user and time-out.
            is_it.then(|| words.nth(6)).flatten().map(str::to_owned)
        }))
    };
    // The list skips a line if other sockets are closed while it is read.
    let inode = (0..3).find_map(|_| read().transpose()).transpose()?;
    let Some(inode) = inode else { return Ok(false) };
    let socket = format!("socket:[{inode}]");
    let mut files = fs::read_dir("/proc/self/fd")?.flatten();
    Ok(files.any(|file| fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == &*socket)))
}

/// An address in the format of `/proc/net/tcp`: address and port as hexadecimal numbers.
fn proc_net_format(addr: SocketAddr) -> Option<String> {
    let SocketAddr::V4(addr) = addr else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(addr.ip().octets()), addr.port()))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Connects from this process and from another one, and checks which connection is recognised as ours.
    #[tokio::test]
    async fn only_connections_of_this_process_are_ours() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let here = listener.local_addr().expect("an address");
        let _own = TcpStream::connect(here).await.expect("it listens");
        let (_accepted, peer) = listener.accept().await.expect("a connection");
        assert!(is_ours(peer, here).expect("/proc is there"));

        let port = here.port();
        let connect = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; read -r <&3");
        let mut other =
            Command::new("bash").args(["-c", &connect]).stdin(Stdio::null()).spawn().expect("bash");
        let (accepted, peer) = listener.accept().await.expect("a connection");
        assert!(!is_ours(peer, here).expect("/proc is there"));
        drop(accepted);
        other.wait().expect("it ends with its connection");
    }
}
