//! Finds the name of this node, and opens its port for other nodes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::NodeId;
use futures_util::future::join_all;
use tokio::net::{TcpListener, lookup_host};
use tokio::time::{Instant, sleep};

use crate::broker::raft::random;
use crate::config::{BrokerKind, Config};
use crate::resolve::{Resolver, own_ip_towards};
use crate::start_error::StartError;

/// The host to listen on if none is configured.
const LOOPBACK: &str = "127.0.0.1";
/// How long the start waits for a name of the store. Containers get their names when they start.
const STORE_NAME_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for its own name. In Kubernetes that can keep the address of the previous pod for 30 s.
const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(40);
/// The pause between two lookups of such a name.
const NAME_INTERVAL: Duration = Duration::from_millis(200);

/// The name and the address of a node.
pub(super) struct NodeIdentity {
    pub(super) node: NodeId,
    pub(super) addr: Addr,
    pub(super) listener: TcpListener,
    /// A number that is different after each start.
    pub(super) run: u64,
}

impl NodeIdentity {
    /// Listens on the configured address, or else on a free port of the host that HTTP uses. If that is all interfaces,
    /// it is the one that leads to the store. Other nodes find that port through the store. The name is an address
    /// that stays the same after each start.
    pub(super) async fn bind(
        config: &Config,
        http: Option<&Addr>,
        resolver: &Resolver,
    ) -> Result<Self, StartError> {
        let listen = |addr: String, error| StartError::Listen { addr, error };
        let run = random().map_err(StartError::Store)?;
        if let Some(addr) = config.raft.addr.clone() {
            let listener =
                listen_when_named(&addr).await.map_err(|error| listen(addr.to_string(), error))?;
            return Ok(Self { node: NodeId::new(&addr.to_string()), addr, listener, run });
        }
        let host = match (http, &config.addr) {
            (Some(http), _) => Some(http.host().to_owned()),
            (None, Some(_)) => host_towards_store(config, resolver).await?,
            (None, None) => None,
        };
        let host = host.as_deref().unwrap_or(LOOPBACK);
        let bound = TcpListener::bind((host, 0)).await.and_then(|listener| {
            let port = listener.local_addr()?.port();
            Ok((listener, port))
        });
        let (listener, port) = bound.map_err(|error| listen(format!("{host}:0"), error))?;
        let addr = Addr::new(host, port).map_err(|error| StartError::Store(error.to_string()))?;
        let name = match (http, &config.addr) {
            (Some(http), _) => http.to_string(),
            // HTTP listens on all interfaces, so the name needs the host name.
            (None, Some(given)) => format!("{}:{}", host_name(), given.port()),
            (None, None) => addr.to_string(),
        };
        if addr.is_loopback() {
            tracing::warn!(
                "only nodes on this host can reach this node at {addr}: set node_addr if there are others"
            );
        }
        Ok(Self { node: NodeId::new(&name), addr, listener, run })
    }
}

/// Repeats an attempt that depends on a name, for at most `limit`. `warn` gets the first error.
async fn wait_for_name<T, E, F: Future<Output = Result<T, E>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
    warn: impl FnOnce(&E),
) -> Result<T, E> {
    let mut result = attempt().await.inspect_err(warn);
    let deadline = Instant::now() + limit;
    while result.is_err() && Instant::now() < deadline {
        sleep(NAME_INTERVAL).await;
        result = attempt().await;
    }
    result
}

/// Listens for other nodes, as soon as the name of this node leads to this host.
async fn listen_when_named(addr: &Addr) -> io::Result<TcpListener> {
    use io::ErrorKind::{AddrInUse, PermissionDenied};
    let may_be_name =
        |error: &io::Error| addr.is_name() && !matches!(error.kind(), AddrInUse | PermissionDenied);
    let attempt = || async {
        match listen_for_nodes(addr).await {
            Err(error) if may_be_name(&error) => Err(error),
            settled => Ok(settled),
        }
    };
    let warn = |error: &io::Error| {
        tracing::warn!(
            "{}, the name of this node, does not lead to this host ({error}); waiting for it for up to {} s",
            addr.host(),
            OWN_NAME_TIMEOUT.as_secs()
        );
    };
    wait_for_name(OWN_NAME_TIMEOUT, attempt, warn).await?
}

/// Listens where other hosts find this node. A host often has a loopback address for its own name, which is tried last.
async fn listen_for_nodes(addr: &Addr) -> io::Result<TcpListener> {
    let host = addr.host();
    let mut sockets: Vec<SocketAddr> = lookup_host((host, addr.port())).await?.collect();
    sockets.sort_by_key(|socket| socket.ip().is_loopback() != addr.is_loopback());
    let listener = TcpListener::bind(&sockets[..]).await?;
    let ip = listener.local_addr()?.ip();
    if ip.is_loopback() && !addr.is_loopback() {
        tracing::warn!(
            "nodes on other hosts cannot reach this one, because {host} means {ip} here: give that name the address of \
             this host in /etc/hosts, and restart this node"
        );
    }
    Ok(listener)
}

/// The address of this host from which it reaches etcd or ZooKeeper, if they run on another one.
///
/// # Errors
/// If none of their names gets an address in time. Loopback would then be a guess, which the other nodes cannot reach.
async fn host_towards_store(
    config: &Config,
    resolver: &Resolver,
) -> Result<Option<String>, StartError> {
    let is_zk = config.broker == BrokerKind::Zk;
    let servers = if is_zk { config.zk.servers() } else { config.etcd.servers() };
    let servers: Vec<Addr> = servers.iter().filter_map(|server| server.parse().ok()).collect();
    let attempt = || async {
        let found = join_all(servers.iter().map(|server| resolver.resolve(server))).await;
        match found.first() {
            Some(Err(why)) if found.iter().all(Result::is_err) => Err(why.to_string()),
            _ => Ok(found),
        }
    };
    let warn = |why: &String| tracing::info!("waiting for the address of the store: {why}");
    let found = wait_for_name(STORE_NAME_TIMEOUT, attempt, warn).await.map_err(|why| {
        StartError::Store(format!(
            "this node cannot find its own address without that of its store ({why}): check that name, or set node_addr"
        ))
    })?;
    let stores = found.iter().flatten().filter_map(|sockets| sockets.first().copied());
    let own = stores.filter_map(own_ip_towards).find(|ip| !ip.is_loopback());
    Ok(own.map(|ip| ip.to_string()))
}

fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    // The name of a node has the format of an address.
    if format!("{name}:1").parse::<Addr>().is_ok() { name } else { LOOPBACK.to_owned() }
}
