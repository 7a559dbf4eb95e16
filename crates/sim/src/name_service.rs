//! Servers that are known by host names and restart at other addresses, as pods do. Each host learns of that late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use fastrand::Rng;

use crate::SERVERS;
use crate::faults::{Fault, Planned};
use crate::names::ip_address;
use crate::network::Place;

/// How many addresses there are. They are few, so that one server often gets the last address of another.
pub(crate) const ADDRESSES: usize = 6;
/// Draws the moves.
const SALT: u64 = 0xd25;
/// A server gets its address this long before it starts.
const MOVED_BEFORE: Duration = Duration::from_micros(500);

/// The number of an address for each server.
type Table = [usize; SERVERS];

/// Where the servers are, and where each host believes them to be.
#[derive(Debug)]
pub(crate) struct NameService {
    addresses: Vec<Arc<Addr>>,
    actual: Table,
    cached: BTreeMap<Place, Table>,
    rng: Rng,
}

impl NameService {
    pub(crate) fn new(seed: u64, nodes: usize) -> Self {
        let actual = std::array::from_fn(|server| server);
        let hosts = (0..nodes).map(Place::Node).chain((0..SERVERS).map(Place::Server));
        Self {
            addresses: (0..ADDRESSES).map(|number| Arc::new(ip_address(number))).collect(),
            actual,
            cached: hosts.map(|host| (host, actual)).collect(),
            rng: Rng::with_seed(seed ^ SALT),
        }
    }

    pub(crate) fn address(&self, number: usize) -> &Arc<Addr> {
        &self.addresses[number]
    }

    /// The number of the address at which a server is.
    pub(crate) fn location(&self, server: usize) -> usize {
        self.actual[server]
    }

    /// The server that has an address, dead or alive.
    pub(crate) fn holder(&self, address: usize) -> Option<usize> {
        self.actual.iter().position(|held| *held == address)
    }

    pub(crate) fn holder_of(&self, addr: &Addr) -> Option<usize> {
        self.holder(self.addresses.iter().position(|known| **known == *addr)?)
    }

    /// The number of the address that a host gets for the name of a server.
    pub(crate) fn look_up(&self, host: Place, server: usize) -> usize {
        self.cached[&host][server]
    }

    pub(crate) fn is_outdated(&self, host: Place, server: usize) -> bool {
        self.look_up(host, server) != self.actual[server]
    }

    /// The hosts that have an outdated answer.
    pub(crate) fn outdated_hosts(&self) -> impl Iterator<Item = Place> {
        self.cached.iter().filter(|(_, table)| **table != self.actual).map(|(host, _)| *host)
    }

    /// Gives an address to a server. Its last holder gets the one that becomes free.
    pub(crate) fn assign(&mut self, server: usize, address: usize) {
        match self.holder(address) {
            Some(other) => self.actual.swap(server, other),
            None => self.actual[server] = address,
        }
    }

    /// A host gets current answers.
    pub(crate) fn refresh(&mut self, host: Place) {
        self.cached.insert(host, self.actual);
    }

    /// Draws an address for a server that starts after `wait`, and when each host learns of it.
    pub(crate) fn draw_move(&mut self, wait: Duration, server: usize) -> Vec<Planned> {
        let rng = &mut self.rng;
        let address = rng.usize(..ADDRESSES);
        let cached_ms = [10, 1_000, 5_000, 30_000][rng.usize(..4)];
        let refreshes = self.cached.keys().map(|host| {
            (wait + Duration::from_millis(rng.u64(1..cached_ms)), Fault::RefreshNames(*host))
        });
        refreshes
            .chain([(wait.saturating_sub(MOVED_BEFORE), Fault::Move(server, address))])
            .collect()
    }
}
