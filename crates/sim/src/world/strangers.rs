//! Temporarily gives the addresses of dead servers to unrelated servers.

use std::time::Duration;

use failover_core::instance::Flavor;
use fastrand::Rng;

use super::World;
use crate::SERVERS;
use crate::deed::{Deed, Timed};
use crate::faults::{Fault, FaultTargets};
use crate::stranger::{Guise, Stranger};

/// Draws whether addresses are given away.
const SALT: u64 = 0x57a4;
/// One run in this many gives addresses away.
const RUNS: u8 = 8;
/// In such a run, one incident in this many gives an address away.
const RARITY: u8 = 4;

/// The unrelated servers that hold addresses of the group's servers.
#[derive(Debug)]
pub(super) struct Strangers {
    /// By the number of the server whose address it is.
    pub(super) at: Vec<Option<Stranger>>,
    /// The generator for these faults, if the run has them.
    rng: Option<Rng>,
}

impl Strangers {
    pub(super) fn draw(seed: u64, flavor: Flavor, draw: bool) -> Self {
        let mut rng = Rng::with_seed(seed ^ SALT);
        // Without replication ids, the nodes could not recognize an unrelated server.
        let are_given = draw && flavor != Flavor::Ledisdb && rng.u8(..RUNS) == 0;
        Self { at: (0..SERVERS).map(|_| None).collect(), rng: are_given.then_some(rng) }
    }
}

impl World {
    /// A replica dies, another server gets its address, and gives it back when the replica returns.
    pub(super) fn draw_stranger(&mut self, scene: &FaultTargets) -> Vec<Timed> {
        let Some(rng) = &mut self.strangers.rng else { return Vec::new() };
        if rng.u8(..RARITY) != 0 {
            return Vec::new();
        }
        let whom = rng.usize(..scene.servers);
        let guise = Guise::ALL[rng.usize(..Guise::ALL.len())];
        let given = Duration::from_micros(rng.u64(..3_000_000));
        let back = given + Duration::from_millis(rng.u64(1_000..90_000));
        [
            (Duration::ZERO, Fault::Kill(whom)),
            (given, Fault::GiveAway(whom, guise)),
            (back, Fault::Return(whom)),
        ]
        .into_iter()
        .map(|(wait, fault)| (wait, Deed::Fault(fault)))
        .collect()
    }

    /// Whether the address of a server can be given away.
    pub(super) fn can_give_away(&self, server: usize) -> bool {
        // An outdated name of the master could lead there.
        server != self.recorded()
            && self.strangers.at[server].is_none()
            && self.outdated_hosts().next().is_none()
    }

    pub(super) fn give_away(&mut self, server: usize, guise: Guise) {
        // More keys than the group reaches meanwhile. A server with fewer keys at the address of an old master that no node
        // has seen since is indistinguishable from that master after it has loaded an append-only file.
        let most = self.servers.iter().map(|server| server.data().len()).max().unwrap_or_default();
        let keys = u64::try_from(most * 20 + 3_000).unwrap_or(u64::MAX);
        // The group may have lost its data since the nodes counted that master.
        let keys = keys.max(self.counts.acknowledged * 3);
        self.strangers.at[server] = Some(Stranger::new(self.rng.u64(..), guise, keys));
    }

    pub(super) fn take_back(&mut self, server: usize) {
        if let Some(stranger) = self.strangers.at[server].take() {
            let mut out = Vec::new();
            stranger.leave(&mut out);
            self.apply_effects(server, out);
        }
    }
}
