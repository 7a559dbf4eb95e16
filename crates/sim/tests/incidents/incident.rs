//! One scripted run, and the installations in which a script is played.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU32, Ordering};
pub(crate) use std::time::Duration;

pub(crate) use failover_core::instance::Flavor;
use failover_core::policy::{Fencing, Policy};
pub(crate) use failover_core::record::Phase;
pub(crate) use failover_sim::Place;
pub(crate) use failover_sim::clients::Aim;
pub(crate) use failover_sim::faults::{Ailment, Fault};
pub(crate) use failover_sim::model_redis::ModelRole;
use failover_sim::model_redis::ProcessState;
pub(crate) use failover_sim::operations::Operation;
pub(crate) use failover_sim::world::World;
use failover_sim::{Options, on_all_cores};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// This many seeds in a row cover all installations of [`options`].
pub(crate) const INSTALLATIONS: u64 = 8;

/// The longest wait for something that has to happen.
const PATIENCE: Duration = Duration::from_secs(90);

/// A procedure has ended when nothing changes for this long.
const QUIET: Duration = Duration::from_secs(20);

/// Far more than clients write during an incident.
const MANY_KEYS: usize = 1_200;

/// Numbers the files of failed runs, because all tests use the same seeds.
static FAILURES: AtomicU32 = AtomicU32::new(0);

/// The kind of servers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Servers {
    Redis,
    /// They cannot save their role: after a restart server 0 is a master, and the others follow it.
    RedisInContainers,
    /// Replicas delete their data when a full copy begins. Not in `ALL`, because an emptied master wipes them at once.
    RedisWithFlushdb,
    /// A master names no history of the dump that it has loaded. Not in `ALL`, because nothing else differs.
    Redis6,
    /// They never save their role.
    Ledisdb,
}

impl Servers {
    pub(crate) const ALL: [Self; 3] = [Self::Redis, Self::RedisInContainers, Self::Ledisdb];
}

/// A world with three servers. At first they are healthy, and server 0 is the master.
pub(crate) struct Incident {
    world: World,
    seed: u64,
    /// Faults that [`Self::run_for`] injects in turn, again and again.
    repeated: VecDeque<Fault>,
}

/// How often each case is repeated.
pub(crate) fn rounds() -> u64 {
    std::env::var("ROUNDS").map_or(1, |rounds| rounds.parse().expect("ROUNDS is a number"))
}

/// Plays a script with each kind of these servers, and with several seeds.
pub(crate) fn play(kinds: &[Servers], script: impl Fn(&mut Incident) + Sync) {
    play_seeds(kinds, |_| true, script);
}

/// The same, only with three nodes.
pub(crate) fn play_in_cluster(kinds: &[Servers], script: impl Fn(&mut Incident) + Sync) {
    play_seeds(kinds, |seed| nodes(*seed) > 1, script);
}

fn play_seeds(kinds: &[Servers], keep: fn(&u64) -> bool, script: impl Fn(&mut Incident) + Sync) {
    let seeds: Vec<u64> = (0..rounds() * INSTALLATIONS * 2).filter(keep).collect();
    for servers in kinds {
        assert_all(&on_all_cores(&seeds, |seed| play_once(*servers, *seed, &script)));
    }
}

/// Fills the group before a script, and requires that some server still has these data a while after it.
pub(crate) fn keeping_data(script: impl Fn(&mut Incident)) -> impl Fn(&mut Incident) {
    move |run| {
        let has_data = run.fill();
        script(run);
        run.run_for(SECOND * 35);
        assert!((0..3).any(|at| has_data(run, at)), "no server has the data");
    }
}

pub(crate) fn assert_all(runs: &[Result<(), String>]) {
    let files: Vec<&String> = runs.iter().filter_map(|run| run.as_ref().err()).collect();
    let (failed, all) = (files.len(), runs.len());
    assert!(
        failed == 0 && all > 0,
        "{failed} of {all} runs failed; their events are in {files:#?}"
    );
}

/// Plays a script. Then all faults end, and the group has to recover with all invariants kept. A run that fails is repeated,
/// to save its events in a file. The error is the name of that file.
pub(crate) fn play_once(
    servers: Servers,
    seed: u64,
    mut script: impl FnMut(&mut Incident),
) -> Result<(), String> {
    let options = options(servers, seed);
    if Incident::new(seed, &options).survives(&mut script) {
        return Ok(());
    }
    let mut again = Incident::new(seed, &Options { journal: true, ..options });
    again.survives(script);
    let (folder, number) = (env!("CARGO_TARGET_TMPDIR"), FAILURES.fetch_add(1, Ordering::Relaxed));
    let file = format!("{folder}/incident-{number}-{servers:?}-{seed}.txt");
    std::fs::write(&file, again.world.into_journal().0.join("\n")).expect("it can be written");
    Err(file)
}

/// How many steps the procedure has that `begin` starts. Its end counts as one.
pub(crate) fn count_steps(servers: Servers, begin: fn(&mut Incident)) -> u64 {
    let mut steps = 0;
    assert_all(&[play_once(servers, 0, |run| {
        begin(run);
        steps = (1..100).find(|_| !run.take_step()).expect("the procedure ends");
    })]);
    assert!(steps > 2, "the procedure does not begin with {servers:?}");
    steps
}

fn nodes(seed: u64) -> usize {
    if seed & 1 == 0 { 1 } else { 3 }
}

/// The seed chooses one node or three, a `check_interval` of 100 ms or 1 s, and whether masters are fenced.
fn options(servers: Servers, seed: u64) -> Options {
    let check_interval = if seed & 2 == 0 { SECOND / 10 } else { SECOND };
    let fencing = if seed & 4 == 0 { Fencing::None } else { Fencing::MinReplicas };
    Options {
        draw: false,
        nodes: Some(nodes(seed)),
        flavor: matches!(servers, Servers::Ledisdb).then_some(Flavor::Ledisdb),
        read_only_config: matches!(servers, Servers::RedisInContainers),
        flushdb: matches!(servers, Servers::RedisWithFlushdb),
        undated_dumps: matches!(servers, Servers::Redis6),
        policy: Some(Policy {
            check_interval,
            fencing,
            before_failover_timeout: SECOND * 10,
            ..Policy::default()
        }),
        ..Options::default()
    }
}

impl Incident {
    fn new(seed: u64, options: &Options) -> Self {
        Self { world: World::new(seed, options), seed, repeated: VecDeque::new() }
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    pub(crate) fn nodes(&self) -> usize {
        nodes(self.seed)
    }

    /// The servers that run as masters, and are not read-only.
    pub(crate) fn masters(&self) -> Vec<usize> {
        let is_up = |at: &usize| {
            self.server(*at).running() == ProcessState::Up && !self.server(*at).is_loading()
        };
        (0..3).filter(is_up).filter(|at| self.server(*at).takes_writes()).collect()
    }

    fn survives(&mut self, script: impl FnOnce(&mut Self)) -> bool {
        let whole_run = || {
            // With fewer than 100 keys, no server is protected from a copy.
            self.wait_for("data", |world| (0..3).all(|at| world.server(at).data().len() > 200));
            self.world.run_for(Duration::from_millis(self.seed * 137 % 1_000));
            script(self);
            self.end_faults();
            self.require_settled();
            assert_eq!(self.violation(), None);
        };
        catch_unwind(AssertUnwindSafe(whole_run)).is_ok()
    }

    pub(crate) fn wait_for(&mut self, what: &str, fact: impl Fn(&World) -> bool) {
        let happened = self.run_until(PATIENCE, fact);
        assert_eq!(self.violation(), None);
        assert!(happened, "waited for {what}: {:?}", self.view().map(|view| view.diagnosis));
    }

    /// Runs until the record, a role or a link changes. Returns whether one did.
    fn take_step(&mut self) -> bool {
        let state = |world: &World| {
            let servers = [0, 1, 2].map(|at| world.server(at));
            (world.trace().len(), servers.map(|it| (it.role(), it.is_syncing(), it.is_link_up())))
        };
        let before = state(self);
        self.run_until(QUIET, |world| state(world) != before)
    }

    pub(crate) fn take_steps(&mut self, steps: u64) {
        for _ in 0..steps {
            self.take_step();
        }
    }

    /// Waits until clients have written much. Returns the test whether a server has these data.
    pub(crate) fn fill(&mut self) -> impl Fn(&World, usize) -> bool + use<> {
        assert!(self.run_until(SECOND * 600, |world| world.server(1).data().len() > MANY_KEYS));
        let sample = |world: &World, at| Some(world.server(at).data().get(MANY_KEYS / 2)?.value);
        let held = sample(self, 1);
        move |world, at| sample(world, at) == held
    }

    pub(crate) fn inject_all(&mut self, faults: &[Fault]) {
        for fault in faults {
            self.inject(*fault);
        }
    }

    /// From now on these faults follow each other, about one per second.
    pub(crate) fn repeat(&mut self, faults: &[Fault]) {
        self.repeated = faults.iter().copied().collect();
    }

    pub(crate) fn run_for(&mut self, mut time: Duration) {
        let pause = Duration::from_millis(550 + self.seed * 271 % 800);
        while let Some(fault) = self.repeated.front().copied().filter(|_| time >= pause) {
            self.world.run_for(pause);
            // If that server was promoted meanwhile, its next fault would be another incident.
            if !matches!(fault, Fault::Kill(at) | Fault::Hang(at) if at == self.recorded()) {
                self.inject(fault);
            }
            self.repeated.rotate_left(1);
            time -= pause;
        }
        self.world.run_for(time);
    }

    /// Cuts the path in both directions.
    pub(crate) fn cut(&mut self, one: Place, other: Place) {
        self.inject_all(&[Fault::Cut(one, other), Fault::Cut(other, one)]);
    }

    /// Cuts the path between the leader and a server, and waits until the leader has noticed.
    pub(crate) fn cut_leader_from(&mut self, server: usize) {
        let leader = self.leader().expect("a node leads");
        self.cut(Place::Node(leader), Place::Server(server));
        self.run_for(SECOND * 5);
    }

    /// Waits until a replica has all writes of its master.
    pub(crate) fn wait_for_replica(&mut self, replica: usize, master: usize) {
        self.wait_for("the replica to catch up", |world| {
            world.server(replica).offset() == world.server(master).offset()
        });
    }

    /// An operator swaps the roles of the master and a replica, at a moment when that loses nothing.
    pub(crate) fn switch_by_hand(&mut self, from: usize, to: usize) {
        self.wait_for_replica(to, from);
        self.operate(Operation::PromoteByHand(to));
        self.operate(Operation::FollowByHand { server: from, of: to });
    }

    /// The target of the open change.
    pub(crate) fn candidate(&self) -> usize {
        let target = &self.entry().saga.as_ref().expect("a change is open").target;
        (0..3).find(|at| self.server(*at).addr() == target).expect("one of the servers")
    }

    /// Kills the master, and returns its successor when the failover is finished.
    pub(crate) fn fail_over(&mut self) -> usize {
        let old = self.recorded();
        self.inject(Fault::Kill(old));
        self.wait_for("a failover", |world| {
            world.recorded() != old && world.entry().saga.is_none()
        });
        self.recorded()
    }
}

impl Deref for Incident {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for Incident {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}
