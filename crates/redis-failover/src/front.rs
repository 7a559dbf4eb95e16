//! Proxy addresses that route Redis clients to the servers of a group, across changes of master.
//!
//! The crate `failover-front` handles the connections. This module supplies the routes, and runs the fronts on separate
//! threads, one per core, so that the fronts and the loop do not delay each other.

mod dial;
mod named_servers;

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::either::Either;

use crate::cluster::Cluster;
use crate::config::FrontConfig;
use crate::feed::Feed;
use crate::listen::{ClientLimit, IncomingConnection, Listener, WITHOUT_TLS};
use crate::open_files::front_clients_max;
use crate::redis::Logins;
use crate::routed_group::{ChangeStatus, RoutedGroup};
use crate::thread_priority;
use crate::tls::Certificates;
use dial::ServerDialer;
use named_servers::NamedServers;

pub use failover_front::{Connection, Front, NotOpened, Role, Route, Settings, Stream};

/// Maximum number of clients of all fronts together, if there are enough file descriptors.
const CLIENTS_MAX: usize = 50_000;
/// How often the group is read without a notice. Changes of replication lag cause no notice.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the election of a leader and the registration of the groups.
const GROUP_PATIENCE: Duration = Duration::from_secs(5);

/// Derives the route from the state of a group.
#[derive(Debug)]
pub(crate) struct RouteUpdater {
    route: watch::Sender<Route>,
    max_lag_bytes: u64,
    /// The last master seen while no change was in progress.
    settled: Option<Arc<str>>,
    named: Arc<NamedServers>,
}

impl RouteUpdater {
    pub(crate) fn new(max_lag_bytes: u64) -> (Self, watch::Receiver<Route>) {
        let (route, known) = watch::channel(Route::default());
        (Self { route, max_lag_bytes, settled: None, named: Arc::default() }, known)
    }

    /// Whether a front still uses the route.
    pub(crate) fn is_needed(&self) -> bool {
        !self.route.is_closed()
    }

    #[cfg(feature = "cli")]
    pub(crate) fn knows_master(&self) -> bool {
        self.route.borrow().master.is_some()
    }

    /// Updates the route from the current state of the group.
    pub(crate) fn update(&mut self, group: RoutedGroup) {
        self.named.update(group.processes());
        let replicas = group.readable(self.max_lag_bytes).collect();
        let RoutedGroup { master, status, .. } = group;
        let is_under_way = status != ChangeStatus::Settled;
        if !is_under_way {
            self.settled = Some(Arc::clone(&master));
        }
        // A second change may make it the master again, before the first one has ended.
        self.settled.take_if(|settled| *settled != master);
        let next = Route {
            // The new master already accepts writes while the replicas are still being reconfigured.
            is_changing: is_under_way && self.settled.is_some(),
            master: Some(master),
            replicas,
        };
        self.route.send_if_modified(|route| {
            let is_news = *route != next;
            *route = next;
            is_news
        });
    }

    /// Follows a group of this node until no front uses the route, or the program stops.
    pub(crate) async fn follow(mut self, cluster: Cluster, mut feed: Feed, group: String) {
        cluster.wait_after_start().await;
        let mut warn_at = Some(Instant::now() + GROUP_PATIENCE);
        while self.is_needed() {
            if let Some(view) = feed.group(&group) {
                self.update(RoutedGroup::from(&*view));
            } else if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
                tracing::warn!(
                    "this node knows no group named {group}, so its front has no master to route to: check the name, and \
                     whether a node leads"
                );
            }
            if let Ok(None) = timeout(POLL_INTERVAL, feed.next()).await {
                return;
            }
        }
    }
}

/// Creates a front that connects to servers with the group's TLS settings, and the source of its route.
pub(crate) fn for_group(config: &FrontConfig, logins: &Logins) -> (Front, RouteUpdater) {
    let (updater, route) = RouteUpdater::new(config.max_lag_bytes);
    let named = Arc::clone(&updater.named);
    let dialer = Arc::new(ServerDialer::new(&config.group, logins.clone(), named));
    let front = Front::new(config.settings.clone(), route).dial_with(move |addr| {
        let dialer = Arc::clone(&dialer);
        async move { dialer.open(addr).await }
    });
    (front, updater)
}

/// Serves fronts until the program stops, inside a node or standalone. Clients are served on separate threads, and each
/// client holds a copy of the counter.
pub(crate) fn serve(
    fronts: Vec<(FrontConfig, Front)>,
    is_node: bool,
    certificates: Option<&Certificates>,
    counter: &Arc<()>,
    mut stopped: watch::Receiver<bool>,
) {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("front")
        // All clients connect again when a master dies, just when its failover needs the processors.
        .on_thread_start(if is_node { thread_priority::lower } else { || () })
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!("the fronts serve no clients: cannot start threads: {error}");
            return;
        }
    };
    runtime.block_on(async {
        let clients_max = front_clients_max(CLIENTS_MAX, is_node) / fronts.len().max(1);
        let mut accepting = JoinSet::new();
        for (config, front) in fronts {
            let counter = Arc::clone(counter);
            accepting.spawn(accept(config, front, certificates.cloned(), (clients_max, counter)));
        }
        let _ = stopped.wait_for(|stop| *stop).await;
        accepting.shutdown().await;
    });
    runtime.shutdown_background();
}

async fn accept(
    config: FrontConfig,
    front: Front,
    certificates: Option<Certificates>,
    (clients_max, counter): (usize, Arc<()>),
) {
    let FrontConfig { listen: addr, group, .. } = config;
    // The server that the front replaces may still be listening on this address.
    let listener = Listener::open_when_free(&addr, certificates.as_ref(), |error| {
        tracing::error!(
            "the front of the group {group} cannot listen on {addr}: {error}; trying again every second"
        );
    });
    let listener = listener.await;
    if let Ok(addr) = listener.local_addr() {
        tracing::info!("clients of the group {group} are served at {addr}");
    }
    let limit = ClientLimit::new(format!("the front of the group {group}"), clients_max);
    let mut failures = 0;
    loop {
        let (arrival, place) = limit.accept(&listener, &mut failures).await;
        tokio::spawn(serve_client(front.clone(), arrival, (Arc::clone(&counter), place)));
    }
}

async fn serve_client(front: Front, arrival: IncomingConnection, counted: (Arc<()>, Arc<()>)) {
    let uncount = move |()| drop(counted);
    // Continue in a new task, so that an idle client does not keep the memory of the handshake.
    match arrival.handshake(WITHOUT_TLS).await {
        Ok(Either::Left(client)) => drop(tokio::spawn(front.carry(client).map(uncount))),
        Ok(Either::Right(client)) => drop(tokio::spawn(front.carry(client).map(uncount))),
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn seen(master: &str, is_replaced: bool) -> RoutedGroup {
        let replicas = [("r:1", Some(5)), ("r:2", Some(50)), ("r:3", None)].map(|(addr, lag)| {
json!({ "addr": addr, "role": "replica", "state": "up", "link": "up", "lag_bytes": lag })
});
        let status = if is_replaced { "switching_over" } else { "active" };
        let group = json!({ "master": master, "status": status, "instances": replicas });
        serde_json::from_value(group).expect("it is a group")
    }

    #[tokio::test]
    async fn writes_wait_until_a_master_that_is_replaced_has_a_successor() {
        let (mut updater, route) = RouteUpdater::new(0);
        let steps = [
            ("a:1", false),
            ("a:1", true),
            ("b:1", true),
            ("b:1", true),
            ("b:1", false),
            ("b:1", true),
            ("a:1", true),
            ("b:1", true),
        ];
        let waits = steps.map(|(master, is_replaced)| {
            updater.update(seen(master, is_replaced));
            route.borrow().is_changing
        });
        assert_eq!(waits, [false, true, false, false, false, true, false, false]);
    }

    #[tokio::test]
    async fn reads_are_routed_to_replicas_within_max_lag_bytes() {
        for (max_lag_bytes, count) in [(0, 3), (10, 1), (50, 2), (1, 0)] {
            let (mut updater, route) = RouteUpdater::new(max_lag_bytes);
            updater.update(seen("a:1", false));
            assert_eq!(route.borrow().replicas.len(), count, "{max_lag_bytes}");
        }
    }
}
