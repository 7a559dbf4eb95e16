//! The settings that a seed determines for a whole run: the group's policy and the properties of its hooks and servers. Each
//! is drawn separately, so that it does not affect the other draws.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::policy::{AcrossLocations, Fencing, InstancePolicy, Policy, Room};
use failover_core::record::{HookEvent, Rule};
use fastrand::Rng;

use crate::SERVERS;
use crate::model_redis::Server;

/// Draws whether masters are fenced.
const FENCING_SALT: u64 = 0xfe9cf1;
/// Draws which servers have no configuration file.
const FILES_SALT: u64 = 0x10_04df;
/// In one run out of this many, about half of the servers have no file.
const FILELESS_RUNS: u8 = 4;
/// Draws whether servers have different locations.
const LOCATIONS_SALT: u64 = 0x91a5b;
/// One run in this many has locations.
const LOCATION_RUNS: u8 = 12;
/// Draws whether servers have little memory. No saved scenario has such servers.
const MEMORY_SALT: u64 = 0x5441;
/// One run in this many has servers with little memory.
const LOW_MEMORY_RUNS: u8 = 8;
/// Draws whether there are hooks.
const HOOKS_SALT: u64 = 0x7059;
/// Draws whether a hook objects to failovers.
const OBJECTIONS_SALT: u64 = 0x0b1e;
/// One run in this many has such a hook.
const OBJECTING_RUNS: u8 = 12;

/// How many instances a node can hold: as many as the group has under two names each.
pub(super) const INSTANCES_MAX: usize = 2 * SERVERS;

/// The capacity of a node.
pub(super) fn capacity() -> Room {
    Room { instances_max: INSTANCES_MAX, why: "the limit of open files is low".to_owned() }
}

/// Draws a realistic policy.
pub(super) fn draw_policy(rng: &mut Rng) -> Policy {
    let ms = Duration::from_millis;
    let defaults = Policy::default();
    Policy {
        check_interval: ms([100, 250, 1000][rng.usize(..3)]),
        max_down_time: ms([1000, 3000][rng.usize(..2)]),
        crash_down_time: ms([0, 0, 500][rng.usize(..3)]),
        parallel_syncs: rng.usize(1..3),
        on_failed_failover: if rng.u8(..4) == 0 {
            failover_core::policy::OnFailedFailover::Retry
        } else {
            defaults.on_failed_failover
        },
        ..defaults
    }
}

/// Draws the settings of the group and its servers, other than times and limits.
pub(super) fn draw_rules(seed: u64, policy: &mut Policy, addrs: &[Addr]) {
    draw_fencing(seed, policy);
    draw_locations(seed, policy, addrs);
}

/// Whether masters are fenced.
fn draw_fencing(seed: u64, policy: &mut Policy) {
    if Rng::with_seed(seed ^ FENCING_SALT).u8(..4) == 0 {
        policy.fencing = Fencing::MinReplicas;
    }
}

/// Draws the properties of individual servers.
pub(super) fn draw_servers(seed: u64, servers: &mut [Server]) {
    draw_files(seed, servers);
    draw_memory_limits(seed, servers);
}

/// Draws which servers cannot save their settings and their role, as in a container.
fn draw_files(seed: u64, servers: &mut [Server]) {
    let mut rng = Rng::with_seed(seed ^ FILES_SALT);
    let fileless = rng.u8(..FILELESS_RUNS) == 0;
    for server in servers {
        if fileless && rng.bool() {
            server.disable_rewrite();
        }
    }
}

/// Draws which servers have too little memory for all, or most, of the writes of a run.
fn draw_memory_limits(seed: u64, servers: &mut [Server]) {
    let mut rng = Rng::with_seed(seed ^ MEMORY_SALT);
    if rng.u8(..LOW_MEMORY_RUNS) != 0 || servers[0].is_ledisdb() {
        return;
    }
    for (index, server) in servers.iter_mut().enumerate() {
        // The first server is the master, and has enough memory for its data.
        let is_small = index > 0 && rng.bool();
        server.set_writes_max(if is_small { rng.usize(10..1_000) } else { 0 });
    }
}

/// Draws the location and the rule of each server, the policy across locations, and the maximum lag of a replica.
fn draw_locations(seed: u64, policy: &mut Policy, addrs: &[Addr]) {
    let mut rng = Rng::with_seed(seed ^ LOCATIONS_SALT);
    if rng.u8(..LOCATION_RUNS) != 0 {
        return;
    }
    policy.across_locations =
        [AcrossLocations::Allow, AcrossLocations::Deny, AcrossLocations::Last][rng.usize(..3)];
    policy.max_lag_bytes = if rng.bool() { rng.u64(100..5_000) } else { 0 };
    for addr in addrs {
        let location = Some(["here", "there"][rng.usize(..2)].to_owned());
        let rule = match rng.u8(..8) {
            0 => Some(Rule::Never),
            1 | 2 => Some(Rule::PreferNot),
            3 | 4 => Some(Rule::Prefer),
            5.. => None,
        };
        policy.instances.insert(addr.clone(), InstancePolicy { location, rule, priority: None });
    }
}

/// Draws the events that hooks are notified of.
pub(super) fn draw_hook_events(seed: u64) -> BTreeSet<HookEvent> {
    let has_hooks = Rng::with_seed(seed ^ HOOKS_SALT).u8(..3) == 0;
    if has_hooks { HookEvent::ALL.into() } else { BTreeSet::new() }
}

/// Draws whether a hook objects to failovers.
pub(super) fn draw_objections(seed: u64, draw: bool) -> Option<Rng> {
    let mut rng = Rng::with_seed(seed ^ OBJECTIONS_SALT);
    (draw && rng.u8(..OBJECTING_RUNS) == 0).then_some(rng)
}
