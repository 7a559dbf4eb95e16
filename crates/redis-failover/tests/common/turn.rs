//! Controls which tests run in parallel. Most tests do, because they mostly wait. A test that
//! measures the program under its own load needs the whole machine, and runs [`alone`]. Clusters
//! use processor time even while they wait, so only a few run at a time ([`with_a_cluster`]).

use std::cell::{OnceCell, RefCell};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// How many tests are running, or that one test runs alone.
#[derive(Debug)]
enum Running {
    Beside(usize),
    Alone,
}

static RUNNING: Mutex<Running> = Mutex::new(Running::Beside(0));
static ENDED: Condvar = Condvar::new();

thread_local! {
    /// Dropped when the thread ends. Each test has its own thread.
    static OURS: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

#[derive(Debug)]
struct Turn;

impl Drop for Turn {
    fn drop(&mut self) {
        let mut running = running();
        *running = match *running {
            Running::Beside(tests) => Running::Beside(tests - 1),
            Running::Alone => Running::Beside(0),
        };
        ENDED.notify_all();
    }
}

fn running() -> MutexGuard<'static, Running> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets the test of this thread run in parallel with others. Waits for a test that runs alone. All
/// code that starts servers calls this.
pub fn beside_others() {
    // Threads that a test spawns have no name, and share its turn.
    if std::thread::current().name().is_none() {
        return;
    }
    OURS.with_borrow_mut(|ours| {
        ours.get_or_insert_with(|| {
            let is_alone = |running: &mut Running| matches!(running, Running::Alone);
            let mut running = ENDED.wait_while(running(), is_alone);
            let running = running.as_deref_mut().expect("nobody panics with the lock");
            if let Running::Beside(tests) = running {
                *tests += 1;
            }
            Turn
        });
    });
}

/// The test of this thread runs alone from here on. Waits until no other one is under way, so call it before any server is started.
pub fn alone() {
    OURS.with_borrow_mut(|ours| {
        // A turn already exists if all tests share a thread.
        drop(ours.take());
        let is_busy = |running: &mut Running| !matches!(running, Running::Beside(0));
        let mut running = ENDED.wait_while(running(), is_busy);
        **running.as_mut().expect("nobody panics with the lock") = Running::Alone;
        *ours = Some(Turn);
    });
}

static CLUSTERS: Mutex<usize> = Mutex::new(0);
static CLUSTER_ENDED: Condvar = Condvar::new();

/// Counts in [`CLUSTERS`] while it lives.
#[derive(Debug)]
struct ClusterTurn;

impl Drop for ClusterTurn {
    fn drop(&mut self) {
        *CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        CLUSTER_ENDED.notify_one();
    }
}

/// Lets this thread run clusters until it ends. Waits while more than one thread per core does so.
/// With many more, processes wait for a processor longer than the program waits for a server, and
/// its correct decisions differ from those that a test expects.
pub fn with_a_cluster() {
    thread_local!(static TURN: OnceCell<ClusterTurn> = const { OnceCell::new() });
    beside_others();
    TURN.with(|turn| {
        turn.get_or_init(|| {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            let is_full = |clusters: &mut usize| *clusters > cores;
            let clusters = CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner);
            *CLUSTER_ENDED.wait_while(clusters, is_full).expect("nobody panics with the lock") += 1;
            ClusterTurn
        });
    });
}
