//! A Redis proxy that always routes to the master, or to the replicas, of a group.
//!
//! A [`Front`] forwards client connections to the server that a [`Route`] names, and keeps them open when the route
//! changes. New requests wait, and requests that were certainly not executed go to the next server. A write that may have
//! been executed gets an error that says so. The front does not choose the master: the host program publishes the route.
//!
//! ```no_run
//! use failover_front::{Front, Route, Settings};
//! use tokio::net::TcpListener;
//! use tokio::sync::watch;
//!
//! # async fn run() -> std::io::Result<()> {
//! let (route, known) = watch::channel(Route::to_master("10.0.0.1:6379"));
//! let front = Front::new(Settings::default(), known);
//! let listener = TcpListener::bind("127.0.0.1:6379").await?;
//! loop {
//!     let (client, _) = listener.accept().await?;
//!     tokio::spawn(front.carry(client));
//! # drop(route.send(Route::default()));
//! }
//! # }
//! ```
//!
//! | file | |
//! |---|---|
//! | `unanswered` | the decision table for unanswered requests when the server changes |
//! | `command`, `words` | classifies requests; parses and encodes complete requests |
//! | `requests`, `replies` | keeps unanswered requests; finds the boundaries of replies |
//! | `session` | the connection state to restore on a new server |
//! | `relay` | moves bytes between a client and its server |
//! | `client_task`, `change_clock` | moves one client to the next server; when a change of master began |
//! | `names`, `dial`, `server` | finds a server's addresses; opens a connection; restores the session on it |
//! | `route`, `budget`, `balancer` | server addresses; memory for waiting requests; clients per server |

mod balancer;
mod budget;
mod change_clock;
mod client_task;
mod command;
mod dial;
mod names;
mod relay;
mod replies;
mod requests;
mod route;
mod server;
mod session;
mod unanswered;
mod words;

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

pub use dial::{Connection, NotOpened, Stream, connect_first, connect_tcp};
pub use names::resolve;
pub use route::{Role, Route};

/// The longest wait. A deadline after `Duration::MAX` would overflow.
const FOR_EVER: Duration = Duration::from_secs(365 * 86_400);

use balancer::Balancer;
use budget::MemoryBudget;
use change_clock::ChangeClock;
use client_task::ClientTask;
use dial::Dial;

/// The role and the limits of a front.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The servers that the front routes to.
    pub role: Role,
    /// How long a request may wait for a server that takes it.
    pub hold_max: Duration,
    /// How many bytes of requests may wait, of all clients together.
    pub hold_bytes_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { role: Role::Master, hold_max: Duration::from_secs(10), hold_bytes_max: 64 << 20 }
    }
}

/// Forwards client connections to the servers of one group.
#[derive(Clone, Debug)]
pub struct Front(Arc<Shared>);

/// The state that all connections of a front share.
#[derive(Debug)]
struct Shared {
    settings: Settings,
    route: watch::Receiver<Route>,
    change: ChangeClock,
    dial: Dial,
    budget: Arc<MemoryBudget>,
    balancer: Arc<Balancer>,
}

impl Front {
    /// Creates a front that follows `route`. A change of the route applies from the next request on.
    #[must_use]
    pub fn new(settings: Settings, route: watch::Receiver<Route>) -> Self {
        Self::with(settings, route, Dial::Tcp)
    }

    fn with(mut settings: Settings, route: watch::Receiver<Route>, dial: Dial) -> Self {
        settings.hold_max = settings.hold_max.min(FOR_EVER);
        let budget = Arc::new(MemoryBudget::new(settings.hold_bytes_max));
        let change = ChangeClock::new(route.clone());
        Self(Arc::new(Shared { settings, route, change, dial, budget, balancer: Arc::default() }))
    }

    /// Opens server connections with `open` instead of plain TCP. `open` receives an address from the route. The front
    /// waits for the returned future as long as requests may wait, and drops it when the route changes.
    #[must_use]
    pub fn dial_with<F, Opening>(self, open: F) -> Self
    where
        F: Fn(Arc<str>) -> Opening + Send + Sync + 'static,
        Opening: Future<Output = Result<Stream, NotOpened>> + Send + 'static,
    {
        let dial = Dial::Host(Box::new(move |addr| Box::pin(open(addr))));
        Self::with(self.0.settings.clone(), self.0.route.clone(), dial)
    }

    /// Serves one connection until either side closes it. Needs a tokio runtime with I/O and time.
    pub fn carry<C>(&self, client: C) -> impl Future<Output = ()> + use<C>
    where
        C: AsyncRead + AsyncWrite + Unpin,
    {
        let mut task = ClientTask::new(Arc::clone(&self.0), client);
        async move { task.run().await }
    }
}
