//! Answers clients of Redis Sentinel as a Sentinel does.
//!
//! Reads use the groups that this node shows, and never wait for another node. Changes go through the requests that HTTP
//! uses. Nothing here decides who is master.
//!
//! | file | |
//! |---|---|
//! | `serve`, `session`, `request`, `reply` | the loop of one connection; its state; what it reads; what it writes |
//! | `command_table`, `commands` | the table of all commands; calls the function for each |
//! | `groups`, `change`, `settings`, `node` | `SENTINEL` commands that read groups, that change them, `SENTINEL SET`, and commands that concern only this node |
//! | `connection`, `info`, `acl`, `describe` | all other commands |
//! | `maps`, `lists` | instances with the fields of Sentinel; the kept answer to `SENTINEL MASTERS` |
//! | `events` | what subscribers receive |
//! | `login` | the password of clients |
//! | `removals` | groups that were removed a moment ago |
//! | `clients`, `capacity` | the list of connections; how many there may be |

mod acl;
mod capacity;
mod change;
mod clients;
mod command_table;
mod commands;
mod connection;
mod describe;
mod events;
mod groups;
mod info;
mod lists;
mod login;
mod maps;
mod node;
mod removals;
mod reply;
pub(crate) mod request;
mod serve;
mod session;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use failover_core::fleet::Policies;
use failover_core::node::NodeId;
use failover_core::notice::Notice;
use failover_core::time::Time;
use failover_core::view::GroupView;
use sha2::{Digest as _, Sha256};
use tokio::sync::{broadcast, oneshot, watch};

use crate::cluster::Cluster;
use crate::config::ListenAddr;
use crate::feed::Feed;
use crate::hooks;
use crate::listen::{ClientLimit, Listener};
use crate::published::Published;
use crate::redis::Logins;
use crate::requests::Requests;
use crate::resolve::Resolver;
use crate::thread_priority;
use crate::tls::Certificates;
use clients::Clients;
use events::ChannelEvent;
use lists::Lists;
pub(crate) use login::ClientLogins;
use removals::Removals;

/// The Redis version in `HELLO` and `INFO`. Clients decide by it which commands they send.
const REPORTED_VERSION: &str = "7.2.0";
/// Maximum number of events that a subscriber may be behind. After that it is disconnected.
const EVENTS_MAX: usize = 4096;
/// Maximum time to wait for a change; after that its outcome is unknown. codis gives up after 10 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

/// The state that all connections share.
#[derive(Debug)]
pub(crate) struct SentinelState {
    published: Arc<Published>,
    requests: Requests,
    cluster: Cluster,
    policies: Arc<ArcSwap<Policies>>,
    logins: Logins,
    resolver: Resolver,
    client_logins: ClientLogins,
    hooks: hooks::HookViews,
    removals: Removals,
    clients: Arc<Clients>,
    events: broadcast::Sender<Arc<ChannelEvent>>,
    lists: Lists,
    started: Time,
    is_caught_up: AtomicBool,
    /// Different after each start, as for a server.
    run_id: String,
    limit: ClientLimit,
    port: AtomicU16,
    /// The setting `sentinel_announce_addr`.
    announced: Option<ListenAddr>,
}

/// The listeners for Sentinel clients. A Sentinel may still use the address; that must not stop the node.
#[derive(Debug)]
pub(crate) struct Endpoint {
    first: ListenSlot,
    more: Vec<ListenSlot>,
}

/// One address to listen on.
#[derive(Debug)]
struct ListenSlot {
    addr: ListenAddr,
    listener: Option<Listener>,
    certificates: Option<Certificates>,
}

impl Endpoint {
    /// Tries to listen, and logs an error for each address that is in use.
    pub(crate) async fn open(
        addr: &ListenAddr,
        more: &[ListenAddr],
        certificates: Option<&Certificates>,
    ) -> Self {
        let first = ListenSlot::open(addr, certificates).await;
        let mut others = Vec::new();
        for addr in more {
            others.push(ListenSlot::open(addr, certificates).await);
        }
        Self { first, more: others }
    }

    /// The port that is used, also if the setting has port 0.
    pub(crate) fn port(&self) -> u16 {
        let listener = self.first.listener.as_ref();
        let bound = listener.and_then(|listener| listener.local_addr().ok());
        bound.map_or(self.first.addr.port(), |addr| addr.port())
    }
}

impl ListenSlot {
    async fn open(addr: &ListenAddr, certificates: Option<&Certificates>) -> Self {
        let listener = match Listener::open(addr, certificates).await {
            Ok(listener) => Some(listener),
            Err(error) => {
                tracing::error!(
                    "Sentinel clients are not answered: cannot listen on {addr} (sentinel_addr): {error}; trying again \
                     every second"
                );
                None
            }
        };
        Self { addr: addr.clone(), listener, certificates: certificates.cloned() }
    }

    async fn listener(self) -> Listener {
        match self.listener {
            Some(listener) => listener,
            // The start-up log already says that the address is in use.
            None => Listener::open_when_free(&self.addr, self.certificates.as_ref(), drop).await,
        }
    }
}

impl SentinelState {
    /// Reads groups from `published` and their settings from the rules, and changes groups through `requests`.
    pub(crate) fn new(
        published: Arc<Published>,
        requests: Requests,
        cluster: Cluster,
        (policies, logins): (Arc<ArcSwap<Policies>>, Logins),
        resolver: Resolver,
        client_logins: ClientLogins,
        hooks: hooks::HookViews,
    ) -> Self {
        let (events, _) = broadcast::channel(EVENTS_MAX);
        let started = published.now();
        let is_alone = matches!(cluster, Cluster::Alone { .. });
        let connections_max = capacity::connections_max(&published);
        let run = format!("{} {} {started}", published.node(), std::process::id());
        Self {
            published,
            requests,
            cluster,
            policies,
            logins,
            resolver,
            client_logins,
            hooks,
            removals: Removals::default(),
            clients: Arc::default(),
            events,
            lists: Lists::default(),
            started,
            is_caught_up: AtomicBool::new(is_alone),
            run_id: hex_id(&run),
            limit: ClientLimit::new("the port for Sentinel clients".to_owned(), connections_max),
            port: AtomicU16::new(0),
            announced: None,
        }
    }

    /// Reports this address in `SENTINEL CONFIG GET`.
    pub(crate) fn announcing(self, announced: Option<ListenAddr>) -> Self {
        Self { announced, ..self }
    }

    fn now(&self) -> Time {
        self.published.now()
    }

    fn port(&self) -> u16 {
        self.port.load(Ordering::Relaxed)
    }

    /// Whether this node may name masters. After a start it may not know of the last failover yet.
    fn is_caught_up(&self) -> bool {
        self.is_caught_up.load(Ordering::Relaxed)
    }

    /// Increases whenever the result of [`Self::groups`] may be different.
    fn version(&self) -> u64 {
        self.published.version() + self.removals.changes() + u64::from(self.is_caught_up())
    }

    fn groups(&self) -> Vec<Arc<GroupView>> {
        if self.is_caught_up() { self.removals.filter(self.published.groups()) } else { Vec::new() }
    }

    fn group(&self, name: &str) -> Option<Arc<GroupView>> {
        let group = self.published.named(name).filter(|_| self.is_caught_up())?;
        (!self.removals.is_hidden(&group.name)).then_some(group)
    }

    fn scripts_waiting(&self) -> usize {
        let hooks = self.hooks.all().into_iter();
        hooks.filter(|hook| hook.kind == "script").map(|hook| hook.queued).sum()
    }
}

/// Answers clients and sends events until the program stops.
///
/// Connections have a thread of their own. Otherwise the loop would wait its turn behind their requests, and thousands of
/// clients that connect again would delay the very failover that they wait for. It also gets less processor time than the
/// others when there is too little. Everything that other nodes or the loop need stays in the runtime of the caller.
pub(crate) async fn serve(
    endpoint: Endpoint,
    context: SentinelState,
    notices: broadcast::Sender<Notice>,
    mut stopped: watch::Receiver<bool>,
) {
    let feed = Feed::open(Arc::clone(&context.published), &notices);
    let context = Arc::new(context);
    let (running, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("sentinel-clients".to_owned()).spawn({
        let (context, stopped) = (Arc::clone(&context), stopped.clone());
        move || {
            // Dropped at the end, also after a panic.
            let _running = running;
            serve_connections(endpoint, context, stopped);
        }
    });
    if let Err(error) = thread {
        tracing::error!("Sentinel clients are not answered: cannot start a thread: {error}");
    }
    let learn = async {
        context.cluster.wait_after_start().await;
        context.is_caught_up.store(true, Ordering::Relaxed);
        // Until the program stops.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = stopped.wait_for(|stop| *stop) => {}
        () = events::broadcast_events(feed, &context) => {}
        () = learn => {}
    }
    let _ = ended.await;
}

fn serve_connections(
    endpoint: Endpoint,
    context: Arc<SentinelState>,
    mut stopped: watch::Receiver<bool>,
) {
    thread_priority::lower();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!("Sentinel clients are not answered: cannot start a runtime: {error}");
            return;
        }
    };
    runtime.block_on(async {
        tokio::select! {
            _ = stopped.wait_for(|stop| *stop) => {}
            () = accept_all(endpoint, &context) => {}
            () = capacity::keep_adjusting(&context) => {}
        }
    });
    runtime.shutdown_background();
}

async fn accept_all(endpoint: Endpoint, context: &Arc<SentinelState>) {
    let places = std::iter::once(endpoint.first).chain(endpoint.more);
    let accepting = places.map(|place| accept(place, context));
    futures_util::future::join_all(accepting).await;
}

async fn accept(place: ListenSlot, context: &Arc<SentinelState>) {
    let listener = place.listener().await;
    if let Ok(addr) = listener.local_addr() {
        context.port.store(addr.port(), Ordering::Relaxed);
        tracing::info!("Sentinel clients are answered at {addr}");
    }
    let mut failures = 0;
    loop {
        let (arrival, place) = context.limit.accept(&listener, &mut failures).await;
        let counted = (place, Arc::clone(&context.published.connections().sentinel));
        let context = Arc::clone(context);
        // The task ends with the runtime of this thread at the latest.
        tokio::spawn(async move {
            let _counted = counted;
            serve::client(arrival, context).await;
        });
    }
}

/// The id of a node in the format of Sentinel: 40 hexadecimal digits, the same after every start.
fn id_of(node: &NodeId) -> String {
    hex_id(&node.to_string())
}

fn hex_id(text: &str) -> String {
    let digest = Sha256::digest(text.as_bytes());
    digest.iter().take(20).map(|byte| format!("{byte:02x}")).collect()
}
