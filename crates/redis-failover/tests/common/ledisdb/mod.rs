//! A stand-in for LedisDB, which no package registry has. It is a separate process that gives the
//! replies of the stock server (d35789e of 2020), byte for byte. It reproduces the measured
//! behavior, including the inconvenient parts.
//!
//! - [`store`] has its data and log, [`answer`] and [`info`] its replies, and [`follow`] its
//!   replication.
//! - Its process is the test program itself, started again with [`PROCESS`] set, so that `kill -9` and SIGSTOP are real. A
//!   test program that uses it has a test [`ENTRY`], which begins with [`serve_if_told`].
//! - It is a model of replication and nothing else: strings only, no expiry, no transactions, no semi-synchronous writes.
//!   A snapshot that it keeps never becomes too old to be used again.

mod answer;
mod connection;
mod follow;
mod info;
mod store;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use follow::Following;
use store::Store;

/// This variable holds the settings of a stand-in process, one per line.
pub const PROCESS: &str = "LEDISDB_STAND_IN";
/// The test in each test program that serves as the entry point of the process.
pub const ENTRY: &str = "ledisdb::stand_in::replies_match_ledisdb_or_this_process_is_the_stand_in";

/// How many full copies a stand-in was asked for, by its log, over all its runs.
pub fn full_copies(server: &super::Server) -> usize {
    server.log().matches(answer::FULL_COPY).count()
}

/// The flags of `ledis-server` that matter, by their names, and three switches of this model.
#[derive(Debug, Default)]
struct Settings {
    addr: String,
    data_dir: PathBuf,
    rpl: bool,
    slaveof: String,
    readonly: bool,
    auth_password: String,
    /// The minimum duration of a full copy.
    full_copy: Duration,
    /// How long a slave takes to load a copy.
    load: Duration,
}

impl Settings {
    fn parse(text: &str) -> Self {
        let mut settings = Self::default();
        let ms = |value: &str| Duration::from_millis(value.parse().expect("a number"));
        for line in text.lines() {
            let (name, value) = line.split_once(' ').unwrap_or((line, ""));
            match name {
                "-addr" => settings.addr = value.to_owned(),
                "-data_dir" => settings.data_dir = value.into(),
                "-rpl" => settings.rpl = true,
                "-slaveof" => settings.slaveof = value.to_owned(),
                "-readonly" => settings.readonly = true,
                "-auth_password" => settings.auth_password = value.to_owned(),
                "-full_copy_ms" => settings.full_copy = ms(value),
                "-load_ms" => settings.load = ms(value),
                _ => panic!("{line} is no flag"),
            }
        }
        settings
    }

    fn port(&self) -> &str {
        self.addr.rsplit_once(':').map_or("", |(_, port)| port)
    }
}

/// One server.
#[derive(Debug)]
struct App {
    settings: Settings,
    store: Mutex<Store>,
    /// Signals a new log entry.
    logged: Condvar,
    /// The server's master. The lock is held while a slave connects and waits for its first `PONG`,
    /// which blocks every request that reads or changes the role.
    following: Mutex<Option<Following>>,
    /// Changed with the store locked, so that no write is under way.
    readonly: AtomicBool,
    /// Slaves by the address they registered, with the log id that they acknowledged.
    slaves: Mutex<BTreeMap<String, u64>>,
    /// The last log id that the master reported.
    master_last_log_id: Mutex<u64>,
    clients: AtomicUsize,
}

impl App {
    fn is_readonly(&self) -> bool {
        self.readonly.load(Ordering::SeqCst)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// If this process was started as a stand-in, serves until it is killed.
pub fn serve_if_told() {
    let Ok(settings) = std::env::var(PROCESS) else { return };
    let settings = Settings::parse(&settings);
    let listener = match TcpListener::bind(&settings.addr) {
        Ok(listener) => listener,
        Err(error) => {
            // The rig looks for these words.
            eprintln!("Address already in use: {error}");
            std::process::exit(1);
        }
    };
    let store = Store::open(&settings.data_dir);
    let first_master = settings.slaveof.clone();
    let app: &'static App = Box::leak(Box::new(App {
        readonly: AtomicBool::new(settings.readonly),
        store: Mutex::new(store),
        logged: Condvar::new(),
        following: Mutex::new(None),
        slaves: Mutex::default(),
        master_last_log_id: Mutex::default(),
        clients: AtomicUsize::new(0),
        settings,
    }));
    if !first_master.is_empty() {
        app.follow(&first_master, false);
    }
    for stream in listener.incoming() {
        let Ok(stream) = stream else { continue };
        std::thread::spawn(move || answer::serve(app, stream));
    }
}
