//! Lets fronts, commands and the clients of stores work while the name server fails.
//!
//! They do not check which process answers at an address. So they prefer a new answer for each connection, and give up the
//! address of a name that is gone: another server may have got it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::LOOKUP_PATIENCE;
use crate::mutex::lock;

/// How often names are looked up in advance.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The last answers for a few servers that can stand in for each other. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastAnswers(Arc<Mutex<BTreeMap<String, LastAnswer>>>);

/// The addresses that the name server last gave for one name. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastAnswer(Arc<Mutex<Vec<SocketAddr>>>);

impl LastAnswers {
    /// See [`LastAnswer::resolve`].
    pub(crate) async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        self.of(addr).resolve(addr).await
    }

    /// How many addresses a name has; 0 if that is not known after a moment.
    pub(crate) async fn count(&self, addr: &str) -> usize {
        let last = self.of(addr);
        let _ = timeout(LOOKUP_PATIENCE, last.resolve(addr)).await;
        last.get().len()
    }

    /// What to give a library that resolves names itself: `addr`, or its last addresses if the name server is slow or fails.
    #[cfg(not(redis_failover_no_zookeeper))]
    pub(crate) async fn usable(&self, addr: &str) -> Vec<String> {
        let last = self.of(addr);
        let found = timeout(LOOKUP_PATIENCE, last.clone().renew(addr.to_owned())).await;
        match last.get() {
            sockets if sockets.is_empty() || matches!(found, Ok(Ok(_))) => vec![addr.to_owned()],
            sockets => sockets.iter().map(ToString::to_string).collect(),
        }
    }

    /// Whether [`Self::usable`] has found an address for it.
    #[cfg(not(redis_failover_no_zookeeper))]
    pub(crate) fn knows(&self, addr: &str) -> bool {
        !self.of(addr).get().is_empty()
    }

    /// Looks these servers up in advance, because the name server may fail together with the one in use. Never returns.
    pub(crate) async fn keep_renewing(self, addrs: Vec<String>) {
        loop {
            // A failure is reported when that server is needed.
            join_all(addrs.iter().map(|addr| self.of(addr).renew(addr.clone()))).await;
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    fn of(&self, addr: &str) -> LastAnswer {
        let mut all = lock(&self.0);
        all.entry(addr.to_owned()).or_default().clone()
    }
}

impl LastAnswer {
    /// The addresses of `host:port`; the last ones if the name server is slow or fails.
    pub(crate) async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(socket) = addr.parse() {
            return Ok(vec![socket]);
        }
        // A task of its own keeps a late answer.
        let mut lookup = tokio::spawn(self.clone().renew(addr.to_owned()));
        match (timeout(LOOKUP_PATIENCE, &mut lookup).await, self.get()) {
            (_, sockets) if !sockets.is_empty() => Ok(sockets),
            (Ok(found), _) => found?,
            (Err(_), _) => lookup.await?,
        }
    }

    async fn renew(self, addr: String) -> io::Result<Vec<SocketAddr>> {
        let found = failover_front::resolve(&addr).await;
        match &found {
            Ok(sockets) => self.set(sockets.clone()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.set(Vec::new()),
            Err(_) => {}
        }
        found
    }

    /// Empty if there is no answer.
    pub(crate) fn get(&self) -> Vec<SocketAddr> {
        lock(&self.0).clone()
    }

    pub(crate) fn set(&self, sockets: Vec<SocketAddr>) {
        *lock(&self.0) = sockets;
    }
}
