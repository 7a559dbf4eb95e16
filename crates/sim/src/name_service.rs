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
/// In one run of this many, the role name is that of a load balancer.
const BALANCER_SEEDS: u64 = 3;
/// Draws the moves.
const SALT: u64 = 0xd25;
/// A server gets its address this long before it starts.
const MOVED_BEFORE: Duration = Duration::from_micros(500);

/// The number of the role name. The name of a server has the number of that server.
pub(crate) const ROLE: usize = SERVERS;

/// The number of an address for each name.
type Table = [usize; ROLE + 1];

/// Where the servers are, and where each host believes them to be.
#[derive(Debug)]
pub(crate) struct NameService {
    addresses: Vec<Arc<Addr>>,
    /// Where the role name always leads, if a load balancer follows the master instead.
    balancer: Option<Arc<Addr>>,
    actual: Table,
    cached: BTreeMap<Place, Table>,
    rng: Rng,
}

impl NameService {
    pub(crate) fn new(seed: u64, nodes: usize) -> Self {
        let has_balancer = seed.is_multiple_of(BALANCER_SEEDS);
        let actual = std::array::from_fn(|name| if name == ROLE { 0 } else { name });
        let hosts = (0..nodes).map(Place::Node).chain((0..SERVERS).map(Place::Server));
        Self {
            addresses: (0..ADDRESSES).map(|number| Arc::new(ip_address(number))).collect(),
            balancer: has_balancer.then(|| Arc::new(ip_address(ADDRESSES))),
            actual,
            cached: hosts.map(|host| (host, actual)).collect(),
            rng: Rng::with_seed(seed ^ SALT),
        }
    }

    pub(crate) fn address(&self, number: usize) -> &Arc<Addr> {
        &self.addresses[number]
    }

    /// What a node takes for the other end of a connection, when a name has led to an address.
    pub(crate) fn socket(&self, name: usize, address: usize) -> &Arc<Addr> {
        self.balancer.as_ref().filter(|_| name == ROLE).unwrap_or(&self.addresses[address])
    }

    /// The number of the address at which a server is.
    pub(crate) fn location(&self, server: usize) -> usize {
        self.actual[server]
    }

    /// The server that has an address, dead or alive.
    pub(crate) fn holder(&self, address: usize) -> Option<usize> {
        self.actual[..SERVERS].iter().position(|held| *held == address)
    }

    pub(crate) fn holder_of(&self, addr: &Addr) -> Option<usize> {
        self.holder(self.addresses.iter().position(|known| **known == *addr)?)
    }

    /// The number of the address that a host gets for a name.
    pub(crate) fn look_up(&self, host: Place, name: usize) -> usize {
        self.cached[&host][name]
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
        let address = self.rng.usize(..ADDRESSES);
        let mut faults = self.draw_refreshes(wait);
        faults.push((wait.saturating_sub(MOVED_BEFORE), Fault::Move(server, address)));
        faults
    }

    pub(crate) fn point_role_at(&mut self, server: usize) {
        self.actual[ROLE] = self.actual[server];
    }

    /// Draws when a script moves the role name to a new master, and when each host learns of it.
    pub(crate) fn draw_script(&mut self, master: usize) -> Vec<Planned> {
        let wait = Duration::from_millis(self.rng.u64(1..1_000));
        let mut faults = self.draw_refreshes(wait);
        faults.push((wait, Fault::MoveName(master)));
        faults
    }

    fn draw_refreshes(&mut self, wait: Duration) -> Vec<Planned> {
        let rng = &mut self.rng;
        let cached_ms = [10, 1_000, 5_000, 30_000][rng.usize(..4)];
        let refresh = |host: &Place| {
            (wait + Duration::from_millis(rng.u64(1..cached_ms)), Fault::RefreshNames(*host))
        };
        self.cached.keys().map(refresh).collect()
    }
}
