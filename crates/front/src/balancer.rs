//! Counts the clients of each server, so that a new client goes to the server with the fewest.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The clients of each server.
#[derive(Debug, Default)]
pub(crate) struct Balancer(Mutex<BTreeMap<Arc<str>, usize>>);

/// Counts one client at a server, until it is dropped.
#[derive(Debug)]
pub(crate) struct ServerAssignment {
    pub(crate) server: Arc<str>,
    balancer: Arc<Balancer>,
}

impl Balancer {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Assigns a client to the server with the fewest clients, among those that were not `tried`.
    pub(crate) fn assign(
        self: &Arc<Self>,
        servers: &[Arc<str>],
        tried: &[Arc<str>],
    ) -> Option<ServerAssignment> {
        let mut counts = self.counts();
        let clients = |server: &Arc<str>| counts.get(server).copied().unwrap_or_default();
        let server = servers
            .iter()
            .filter(|server| !tried.contains(server))
            .min_by_key(|server| clients(server))?
            .clone();
        *counts.entry(Arc::clone(&server)).or_default() += 1;
        Some(ServerAssignment { server, balancer: Arc::clone(self) })
    }
}

impl Drop for ServerAssignment {
    fn drop(&mut self) {
        let mut counts = self.balancer.counts();
        if let Some(count) = counts.get_mut(&self.server) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.server);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_client_goes_to_the_server_with_the_fewest_clients() {
        let places = Arc::new(Balancer::default());
        let servers: Vec<Arc<str>> = vec!["a:1".into(), "b:1".into()];
        let take = |tried: &[Arc<str>]| places.assign(&servers, tried).expect("there are servers");
        let first = take(&[]);
        let second = take(&[]);
        assert_ne!(first.server, second.server);
        let kept = first.server.clone();
        drop(first);
        assert_eq!(take(&[]).server, kept);
        assert_eq!(take(&[kept]).server, second.server);
        assert!(places.assign(&servers, &servers).is_none(), "there is no other");
        assert!(places.assign(&[], &[]).is_none());
        drop(second);
        assert!(places.counts().is_empty());
    }
}
