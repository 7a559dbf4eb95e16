//! An application: it asks any node for the master, and writes numbered keys there.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::common::http;
use crate::common::now;

const PAUSE: Duration = Duration::from_millis(2);
const ANSWER_MAX: Duration = Duration::from_millis(300);

/// The state that the client shares with the soak test.
#[derive(Debug, Default)]
struct Shared {
    /// The addresses of the nodes.
    nodes: Mutex<Vec<SocketAddr>>,
    /// The numbers that were acknowledged, and when each was sent.
    acknowledged: Mutex<BTreeMap<u64, Instant>>,
    /// The client does not write while this is set.
    rests: AtomicBool,
    is_resting: AtomicBool,
    stops: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct Client {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    pub(crate) fn start() -> Self {
        let shared = Arc::<Shared>::default();
        let thread = std::thread::spawn({
            let shared = Arc::clone(&shared);
            move || write(&shared)
        });
        Self { shared, thread: Some(thread) }
    }

    pub(crate) fn ask(&self, nodes: Vec<SocketAddr>) {
        *lock(&self.shared.nodes) = nodes;
    }

    /// Stops writing until [`Self::go_on`], and returns the writes acknowledged since the last
    /// call.
    pub(crate) fn rest(&self) -> BTreeMap<u64, Instant> {
        self.shared.rests.store(true, Ordering::SeqCst);
        while !self.shared.is_resting.load(Ordering::SeqCst) {
            std::thread::sleep(PAUSE);
        }
        std::mem::take(&mut *lock(&self.shared.acknowledged))
    }

    pub(crate) fn go_on(&self) {
        self.shared.rests.store(false, Ordering::SeqCst);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.stops.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

pub(crate) fn key_of(number: u64) -> String {
    format!("soak:{number}")
}

fn write(shared: &Shared) {
    let mut number = 0;
    let mut stream: Option<TcpStream> = None;
    while !shared.stops.load(Ordering::SeqCst) {
        std::thread::sleep(PAUSE);
        let rests = shared.rests.load(Ordering::SeqCst);
        shared.is_resting.store(rests, Ordering::SeqCst);
        if rests {
            continue;
        }
        let Some(open) = stream.take().or_else(|| connect(&lock(&shared.nodes).clone())) else {
            continue;
        };
        number += 1;
        let sent_at = now();
        if set(&open, &key_of(number)) {
            lock(&shared.acknowledged).insert(number, sent_at);
            stream = Some(open);
        }
    }
}

/// Connects to the master, as reported by the first node that answers.
fn connect(nodes: &[SocketAddr]) -> Option<TcpStream> {
    let master = nodes.iter().find_map(|node| {
        let mut client = http::Client::new(*node).with_limit(ANSWER_MAX);
        client.request("GET", "/master", "").ok()?.body.parse().ok()
    })?;
    let stream = TcpStream::connect_timeout(&master, ANSWER_MAX).ok()?;
    stream.set_read_timeout(Some(ANSWER_MAX)).ok()?;
    stream.set_nodelay(true).ok()?;
    Some(stream)
}

/// Returns whether the write was acknowledged. Otherwise the connection is abandoned.
fn set(mut stream: &TcpStream, key: &str) -> bool {
    let mut answer = [0; 5];
    stream.write_all(format!("SET {key} 1\r\n").as_bytes()).is_ok()
        && stream.read_exact(&mut answer).is_ok()
        && answer == *b"+OK\r\n"
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
