//! Other observers: a client of the program, and an idle client of a server.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::http::Client;
use super::server::Server;
use super::{now, wait_until};

/// A running program answers much faster.
const ANSWER_LIMIT: Duration = Duration::from_millis(250);
/// Ten minutes of answers that all differ.
const ANSWERS_MAX: usize = 600_000;

/// An idle client that waits to be disconnected.
#[derive(Debug)]
pub struct Idler(BufReader<TcpStream>);

impl Idler {
    /// Returns when the server knows it.
    pub fn of(server: &Server) -> Self {
        let stream = TcpStream::connect(server.addr()).expect("the server listens");
        stream.set_read_timeout(Some(super::PATIENCE)).expect("a socket can wait");
        let mut connection = BufReader::new(stream);
        connection.get_mut().write_all(b"PING\r\n").expect("the server reads");
        let mut answer = String::new();
        connection.read_line(&mut answer).expect("an answer");
        assert_eq!(answer, "+PONG\r\n");
        Self(connection)
    }

    #[track_caller]
    pub fn wait_until_cut(mut self) {
        let read = self.0.get_mut().read_exact(&mut [0; 1]);
        let ends = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
        let cut = read.as_ref().is_err_and(|error| ends.contains(&error.kind()));
        assert!(cut, "{read:?}");
    }
}

/// Polls a monitor for the masters, and records when the answer changed.
#[derive(Debug)]
pub struct Told {
    answers: Arc<Mutex<Vec<(Instant, String)>>>,
    stop: Stopper,
}

impl Told {
    /// How often a monitor is asked while one group is watched.
    pub const PERIOD: Duration = Duration::from_millis(1);

    /// Asks the program `GET /master` once per [`Told::PERIOD`]; returns when it has answered once.
    pub fn start(http: SocketAddr) -> Self {
        Self::start_each(Self::PERIOD, http)
    }

    /// The same once per `period`, for long answers or a busy machine.
    pub fn start_each(period: Duration, http: SocketAddr) -> Self {
        let mut client = Client::new(http).with_limit(ANSWER_LIMIT);
        Self::by(period, move || Some(client.request("GET", "/master", "").ok()?.body))
    }

    /// The same for any monitor. `ask` returns the masters' addresses, separated by commas, or
    /// `None` if there is no answer.
    pub fn by(period: Duration, mut ask: impl FnMut() -> Option<String> + Send + 'static) -> Self {
        let mut stop = Stopper::default();
        let answers = Arc::new(Mutex::new(Vec::new()));
        let told = Arc::clone(&answers);
        stop.spawn(period, move || {
            let Some(answer) = ask() else {
                return true;
            };
            let mut told = lock(&told);
            if told.last().is_none_or(|(_, last)| *last != answer) {
                told.push((now(), answer));
            }
            told.len() < ANSWERS_MAX
        });
        let told = Self { answers, stop };
        wait_until("the monitor says where the masters are", super::PATIENCE, || {
            (!lock(&told.answers).is_empty()).then_some(())
        });
        told
    }

    /// Every different answer and when it came, in order.
    pub fn answers(&self) -> Vec<(Instant, String)> {
        lock(&self.answers).clone()
    }

    /// When the answer first named `addr`, ignoring answers from before `since`.
    pub fn named(&self, addr: &str, since: Instant) -> Option<Instant> {
        let names = |answer: &str| answer.split(',').any(|master| master == addr);
        let answers = lock(&self.answers);
        answers.iter().find(|(at, answer)| *at >= since && names(answer)).map(|(at, _)| *at)
    }

    #[track_caller]
    pub fn wait_for(&self, addr: &str, since: Instant, limit: Duration) -> Instant {
        let what = format!("the monitor names {addr}");
        wait_until(&what, limit, || self.named(addr, since))
    }

    pub fn stop(&mut self) {
        self.stop.stop();
    }
}

/// Threads that call a function once per period, until it returns `false` or they are stopped or
/// dropped.
#[derive(Debug, Default)]
pub(super) struct Stopper {
    stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Stopper {
    pub(super) fn spawn(
        &mut self,
        period: Duration,
        mut act: impl FnMut() -> bool + Send + 'static,
    ) {
        let stopped = Arc::clone(&self.stopped);
        self.threads.push(std::thread::spawn(move || {
            let mut next = now();
            while !stopped.load(Ordering::Relaxed) && act() {
                // Skip missed periods, to avoid a burst.
                next = (next + period).max(now());
                std::thread::sleep(next.saturating_duration_since(now()));
            }
        }));
    }

    pub(super) fn stop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a witness only looks");
        }
    }
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // Its panic was printed when it happened; a second one would abort the test run.
            let _ = thread.join();
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
