//! Runs the decisions of redis-failover in a modelled world, from a seed, and checks invariants.
//!
//! This is the second driver of `failover-core`. It follows the contract that the core documents,
//! but uses virtual time instead of tokio, and models instead of Redis and the broker. A seed
//! determines a whole run: the same seed gives the same run, line by line.
//!
//! A run has two phases. In the first, faults are drawn from the seed while clients write. Servers
//! and nodes are killed, stopped and restarted, with or without their data. Paths between them are
//! cut. Servers load their data, are slow, refuse connections or cannot save. In the second phase,
//! all faults end, and the group must recover within a bound. After every event, the invariants are
//! checked against the true state, not against the core's view of it.
//!
//! - [`world`]: the event loop
//! - [`model_redis`]: one server
//! - [`invariants`]: the invariants, one per file
//! - [`faults`], [`clients`]: the injected faults, and the clients that they affect
//! - [`stage`]: servers alone, to compare them with real ones
//! - [`recording`]: replays the journal of a real node

use std::time::Duration;

use failover_core::instance::Flavor;
use failover_core::mutation::Mutation;
use failover_core::policy::{NAME_OUTDATED_MAX, Policy};

pub mod clients;
mod cores;
pub mod deed;
mod digest;
pub mod faults;
pub mod invariants;
mod journal;
mod model_broker;
pub mod model_redis;
mod name_service;
mod names;
mod network;
pub mod operations;
pub mod recording;
pub mod scenario;
mod shell;
pub mod stage;
pub mod stranger;
mod twin;
pub mod world;

pub use cores::{cores, on_all_cores};
pub use names::Naming;
pub use network::Place;
pub use shell::DriverMistake;

use deed::Timed;
use fastrand::Rng;
use invariants::Violation;
use world::{Counts, World};

/// How many servers the group has.
pub const SERVERS: usize = 3;

/// How long the group is healthy before the first fault.
const WARM_UP: Duration = Duration::from_secs(5);

/// The salt for drawing the server flavor independently of the other draws of a seed.
const FLAVOR_SALT: u64 = 0x1ed15;

/// One run in this many uses LedisDB.
const LEDISDB_SEEDS: u8 = 8;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// For how long, in virtual time, faults happen.
    pub faults_for: Duration,
    /// Whether the readable lines are kept.
    pub journal: bool,
    /// The group's policy. If `None`, it is drawn from the seed, or the default is used.
    pub policy: Option<Policy>,
    /// How many nodes guard the group. If `None`, the number is drawn from the seed, or is one.
    pub nodes: Option<usize>,
    /// The server flavor. If `None`, it is drawn from the seed, or is Redis.
    pub flavor: Option<Flavor>,
    /// Whether rules, priorities and the behavior of clients are drawn from the seed.
    pub draw: bool,
    /// Whether the servers cannot save their role, and restart in their initial one, as in containers.
    pub read_only_config: bool,
    /// Whether the servers are Redis 8 with `repl-diskless-load flushdb`, unless they are LedisDB.
    pub flushdb: bool,
    /// Whether a master ignores the history in its dump, as Redis before 7 does.
    pub undated_dumps: bool,
    /// Whether the broker often reports the outcome of a proposal as unknown, and commits it up to 300 ms later.
    pub late_commits: bool,
    /// Whether a node that is behind reads only the newest entry of a group, as with ZooKeeper and etcd.
    pub newest_only: bool,
    /// Whether the leader of several nodes is cut off from a server most of the time.
    pub cut_leader: bool,
    /// Whether the group is registered by a name that a script moves to each new master. The servers keep their addresses.
    pub role_name: bool,
    /// If set, the servers are known by host names, and restart at other addresses. The flavor is then not drawn.
    pub names: Option<Naming>,
    /// A mistake that the driver makes on purpose.
    pub wrong: Option<DriverMistake>,
    /// A mistake that the core makes on purpose.
    pub mutation: Option<Mutation>,
    /// Whether to compute a digest of all actions and views of the nodes.
    pub digest: bool,
    /// Fixed deeds to use instead of drawn ones.
    pub deeds: Option<Vec<Timed>>,
}

impl Options {
    /// Enables the requested mutation of the core, if any.
    #[cfg(feature = "mutations")]
    fn set_mistake(&self, policy: &mut Policy) {
        policy.mutation = self.mutation;
    }

    #[cfg(not(feature = "mutations"))]
    fn set_mistake(&self, _: &mut Policy) {
        assert_eq!(self.mutation, None, "mistakes need the feature `mutations`");
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            faults_for: Duration::from_secs(600),
            mutation: None,
            journal: false,
            digest: false,
            policy: None,
            nodes: None,
            flavor: None,
            draw: true,
            read_only_config: false,
            flushdb: false,
            undated_dumps: false,
            late_commits: false,
            newest_only: false,
            cut_leader: false,
            role_name: false,
            names: None,
            wrong: None,
            deeds: None,
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// The server flavor.
    pub flavor: Flavor,
    /// The first invariant that did not hold.
    pub violation: Option<Violation>,
    /// The counters of the run.
    pub counts: Counts,
    /// The deeds of the run.
    pub deeds: Vec<Timed>,
    /// How much virtual time passed.
    pub time: Duration,
    /// What changed in the record and on the servers, without times.
    pub trace: Vec<String>,
    /// The readable lines, if requested.
    pub journal: Vec<String>,
    /// The digest, if requested. It is equal in two builds if the nodes had the same actions and views.
    pub digest: Option<u64>,
}

/// Runs one seed.
pub fn run(seed: u64, options: &Options) -> Outcome {
    let mut world = World::new(seed, options);
    world.run_for(WARM_UP);
    world.begin_faults();
    world.run_for(options.faults_for);
    world.end_faults();
    if options.names == Some(Naming::Listed) || options.role_name {
        // Until then a master may be known by its address.
        world.run_for(NAME_OUTDATED_MAX);
    }
    world.require_settled();
    let flavor = world.server(0).settings().flavor;
    let (violation, counts, time) = (world.violation().cloned(), world.counts(), world.age());
    let (deeds, trace) = (world.deeds().to_vec(), world.trace().to_vec());
    let (journal, digest) = world.into_journal();
    Outcome { seed, flavor, violation, counts, deeds, time, trace, journal, digest }
}

/// The server flavor of a run.
fn flavor_of(seed: u64, options: &Options) -> Flavor {
    let drawn = || Rng::with_seed(seed ^ FLAVOR_SALT).u8(..LEDISDB_SEEDS) == 0;
    options.flavor.unwrap_or(
        match options.draw && options.names.is_none() && !options.role_name && drawn() {
            true => Flavor::Ledisdb,
            false => Flavor::Redis,
        },
    )
}
