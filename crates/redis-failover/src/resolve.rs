//! Resolves host names. Only the connection that needs a name waits for it.
//!
//! Lookups run outside the loop, and the last answer for each name is kept. So a slow or missing name server does not
//! delay servers that were reached before.

mod any_address;
mod last_answer;
mod retries;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::addr::Addr;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

pub(crate) use self::any_address::connect_any;
pub(crate) use self::last_answer::{LastAnswer, LastAnswers};
use self::retries::{LookupRetries, RetryBudget};

use crate::mutex::lock;

/// Maximum time for the name server. A late answer is kept for the next time.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a connection waits for the name server if there is an earlier answer.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(100);
/// Maximum number of concurrent lookups.
const RESOLVING_MAX: usize = 64;
/// Maximum number of concurrent lookups that no connection waits for, and the pause before each: 50 in a second.
const BACKGROUND_MAX: usize = 4;
const BACKGROUND_PAUSE: Duration = Duration::from_millis(80);
/// The pause between two lookups of a name that may be outdated.
pub(crate) const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of addresses of a name that are tried. `localhost` has two; a name with many belongs to a load
/// balancer.
pub(crate) const SOCKETS_MAX: usize = 4;
/// Maximum number that are kept. The checks of outdated names compare all of them.
const SOCKETS_KEPT_MAX: usize = 32;

/// Resolves names and keeps the answers.
#[derive(Clone, Debug)]
pub(crate) struct Resolver {
    known: Arc<Mutex<BTreeMap<Addr, CachedName>>>,
    budget: Arc<RetryBudget>,
    permits: Arc<Semaphore>,
    background_permits: Arc<Semaphore>,
}

#[derive(Clone, Debug, Default)]
struct CachedName {
    /// In the order in which they are tried.
    sockets: Vec<SocketAddr>,
    /// A connection to them failed. The name is resolved again; without an answer they are still used.
    is_stale: bool,
    last_accepted: Option<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    retries: LookupRetries,
}

impl CachedName {
    /// `None` until the first lookup has ended.
    fn last_result(&self) -> Option<Result<Vec<SocketAddr>, String>> {
        if self.sockets.is_empty() {
            self.error.clone().map(Err)
        } else {
            Some(Ok(self.sockets.clone()))
        }
    }
}

impl Resolver {
    pub(crate) fn new() -> Self {
        Self {
            known: Arc::default(),
            budget: Arc::default(),
            permits: Arc::new(Semaphore::new(RESOLVING_MAX)),
            background_permits: Arc::new(Semaphore::new(BACKGROUND_MAX)),
        }
    }

    /// The addresses of a server, at least one, in the order in which they should be tried.
    pub(crate) async fn resolve(&self, addr: &Addr) -> Result<Vec<SocketAddr>, String> {
        let last = {
            let mut all = lock(&self.known);
            let known = all.entry(addr.clone()).or_default();
            let is_needed = known.is_stale || known.sockets.is_empty();
            let is_due = is_needed && known.retries.try_begin(Instant::now(), &self.budget);
            match known.last_result() {
                Some(last) if !is_due => return last,
                last => last,
            }
        };
        // A task of its own records the end if the caller does not wait for it.
        let lookup = tokio::spawn(self.clone().retry(addr.clone()));
        let lookup = async { lookup.await.unwrap_or_else(|_| Err(stopping(addr))) };
        match last {
            Some(Ok(last)) => {
                Ok(timeout(LOOKUP_PATIENCE, lookup).await.ok().and_then(Result::ok).unwrap_or(last))
            }
            Some(Err(_)) | None => lookup.await,
        }
    }

    async fn retry(self, addr: Addr) -> Result<Vec<SocketAddr>, String> {
        let found = self.look_up(&addr).await;
        if let Some(known) = lock(&self.known).get_mut(&addr) {
            known.error = found.clone().err();
            known.retries.end();
        }
        found
    }

    /// All addresses of a name, however long that takes; `None` if it is not resolved. The answer is not kept.
    pub(crate) async fn look_up_in_background(&self, addr: &Addr) -> Option<Vec<SocketAddr>> {
        let permit = Arc::clone(&self.background_permits).acquire_owned().await;
        let addr = addr.clone();
        // The task keeps the permit if the caller is cancelled.
        let lookup = tokio::spawn(async move {
            let _permit = permit;
            tokio::time::sleep(BACKGROUND_PAUSE).await;
            ask_system(&addr).await
        });
        lookup.await.ok()?.ok()
    }

    /// Tries this address first from now on, because it accepted a connection.
    pub(crate) fn prefer(&self, addr: &Addr, socket: SocketAddr) {
        if let Some(known) = lock(&self.known).get_mut(addr)
            && let Some(at) = known.sockets.iter().position(|known| *known == socket)
        {
            known.sockets[..=at].rotate_right(1);
            known.last_accepted = Some(socket);
            known.retries = LookupRetries::default();
        }
    }

    /// The addresses that are known for a name, without a new lookup.
    pub(crate) fn last_answer(&self, addr: &Addr) -> Vec<SocketAddr> {
        lock(&self.known).get(addr).map(|known| known.sockets.clone()).unwrap_or_default()
    }

    /// The address of a name that accepted the last connection.
    pub(crate) fn last_accepted(&self, addr: &Addr) -> Option<SocketAddr> {
        lock(&self.known).get(addr)?.last_accepted
    }

    /// Resolves the name again soon, because no address accepted a connection.
    pub(crate) fn mark_stale(&self, addr: &Addr) {
        if let Some(known) = lock(&self.known).get_mut(addr) {
            known.is_stale = true;
        }
    }

    async fn look_up(&self, addr: &Addr) -> Result<Vec<SocketAddr>, String> {
        let name = addr.host();
        let asked = async {
            let (this, addr) = (self.clone(), addr.clone());
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            // A task of its own keeps the permit until the name server answers. After a time-out, no more lookups may
            // pile up behind those that hang.
            let lookup = tokio::spawn(async move {
                let _permit = permit;
                let sockets = ask_system(&addr).await?;
                if !sockets.is_empty() {
                    this.set_answer(&addr, sockets.clone());
                }
                std::io::Result::Ok(sockets)
            });
            lookup.await
        };
        match timeout(RESOLVE_TIMEOUT, asked).await {
            Ok(Ok(Ok(sockets))) if sockets.is_empty() => {
                Err(format!("the name {name} has no address"))
            }
            Ok(Ok(Ok(sockets))) => Ok(sockets),
            Ok(Ok(Err(error))) => Err(format!("the name {name} cannot be resolved: {error}")),
            Ok(Err(_)) => Err(stopping(addr)),
            Err(_) => Err(format!(
                "the name {name} was not resolved within {} ms",
                RESOLVE_TIMEOUT.as_millis()
            )),
        }
    }

    /// Uses these addresses for a name from now on.
    pub(crate) fn set_answer(&self, addr: &Addr, sockets: Vec<SocketAddr>) {
        let mut all = lock(&self.known);
        let known = all.entry(addr.clone()).or_default();
        (known.sockets, known.is_stale) = (sockets, false);
    }

    /// The names whose last connection was accepted at this address.
    pub(crate) fn names_at(&self, socket: SocketAddr) -> Vec<Addr> {
        let all = lock(&self.known);
        let names = all.iter().filter(|(_, known)| known.last_accepted == Some(socket));
        names.map(|(name, _)| name.clone()).collect()
    }

    /// Drops the last answer for a name, which then has no address until it resolves again.
    pub(crate) fn forget(&self, addr: &Addr) {
        lock(&self.known).remove(addr);
    }
}

fn stopping(addr: &Addr) -> String {
    format!("the name {} was not resolved: the program is stopping", addr.host())
}

async fn ask_system(addr: &Addr) -> std::io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((addr.host(), addr.port())).await?.take(SOCKETS_KEPT_MAX).collect())
}

/// The address from which this host reaches another one. Nothing is sent.
pub(crate) fn own_ip_towards(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match other {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_lookup_that_gets_no_turn_leaves_no_task_behind() {
        let resolver = Resolver::new();
        let all = u32::try_from(RESOLVING_MAX).expect("it fits");
        let _hanging = resolver.permits.acquire_many(all).await.expect("it is open");
        let error = resolver.resolve(&"localhost:1".parse().expect("an address")).await;
        assert!(error.expect_err("no turn").contains("was not resolved within"));
        assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    }

    #[tokio::test]
    async fn only_one_connection_waits_for_a_silent_name_server() {
        let (resolver, addr) = (Resolver::new(), "localhost:1".parse().expect("an address"));
        let known = resolver.resolve(&addr).await.expect("it is known");
        let all = u32::try_from(RESOLVING_MAX).expect("it fits");
        let _hanging = resolver.permits.acquire_many(all).await.expect("it is open");
        resolver.prefer(&addr, known[0]);
        resolver.mark_stale(&addr);
        assert_eq!(resolver.resolve(&addr).now_or_never(), None);
        assert_eq!(resolver.resolve(&addr).now_or_never(), Some(Ok(known)));
    }
}
