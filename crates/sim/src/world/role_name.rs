//! A host name for the current master. An operator or a script moves it after a failover, and the group is also registered
//! under it.

use std::time::Duration;

use failover_core::addr::Addr;
use fastrand::Rng;

use super::World;
use crate::deed::{Deed, Timed};
use crate::faults::Fault;
use crate::names::{role_name, server_by_name};
use crate::operations::Operation;

/// Draws whether the run has such a name.
const SALT: u64 = 0x0a3e;
/// One run in this many has such a name.
const RUNS: u8 = 8;

#[derive(Debug)]
pub(super) struct RoleName {
    target: usize,
    /// The generator for the moves of the name, if the run has one.
    rng: Option<Rng>,
}

impl RoleName {
    pub(super) fn draw(seed: u64, draw: bool) -> Self {
        let mut rng = Rng::with_seed(seed ^ SALT);
        let is_there = draw && rng.u8(..RUNS) == 0;
        Self { target: 0, rng: is_there.then_some(rng) }
    }
}

impl World {
    /// The server that a host name currently resolves to.
    pub(super) fn resolve(&self, addr: &Addr) -> Option<usize> {
        if *addr == role_name() { Some(self.role_name.target) } else { server_by_name(addr) }
    }

    /// Draws deeds that register the group by the name and move the name to the presumed master: soon after its promotion,
    /// or so late that the master has changed again.
    pub(super) fn draw_role_name(&mut self, recorded: usize) -> Vec<Timed> {
        let Some(rng) = &mut self.role_name.rng else { return Vec::new() };
        let soon = Duration::from_micros(rng.u64(..5_000_000));
        let mut deeds = Vec::new();
        if rng.u8(..3) == 0 {
            deeds.push((soon, Deed::Operation(Operation::AddByRole)));
        }
        if rng.bool() {
            let late = soon + Duration::from_millis(rng.u64(..20_000));
            deeds.push((late, Deed::Fault(Fault::MoveName(recorded))));
        }
        deeds
    }

    pub(super) fn can_move_name(&self, server: usize) -> bool {
        self.role_name.target != server
    }

    /// The fault that points the name at the master again.
    pub(super) fn name_recovery(&self) -> Option<Fault> {
        let recorded = self.recorded();
        let is_wrong = self.role_name.rng.is_some() && self.can_move_name(recorded);
        is_wrong.then_some(Fault::MoveName(recorded))
    }

    pub(super) fn move_name(&mut self, server: usize) {
        self.role_name.target = server;
        if let Some(names) = self.name_service_mut() {
            names.point_role_at(server);
        }
    }
}
