//! The connections of a [`Writer`](super::Writer). One thread serves all its servers without
//! blocking on any of them.
//!
//! With two hundred servers, a thread for each would use as much of the machine as the servers do.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::event::{Timespec, epoll};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use super::attempt::{Outcome, Write, key_of};
use super::now;
use super::witness::lock;

/// A running server answers much faster. The outcome of a slower write is *unknown*.
const WRITE_LIMIT: Duration = Duration::from_millis(250);
const CONNECT_LIMIT: Duration = Duration::from_millis(100);
/// Ten minutes of writes. The limit keeps a forgotten writer from exhausting the machine.
const WRITES_MAX: u64 = 600_000;
const EVENTS_MAX: usize = 256;

/// All pens of a writer.
pub(super) struct Pens {
    pens: Vec<Pen>,
    /// When each pen is due. The times are stored together because all are scanned after every
    /// answer. With two hundred servers, scanning the pens would cost more than the writes.
    due: Vec<Instant>,
    poll: OwnedFd,
}

/// The connection and the writes for one server.
pub(super) struct Pen {
    pub(super) addr: SocketAddr,
    pub(super) password: Option<String>,
    pub(super) writes: Arc<Mutex<Vec<Write>>>,
    /// The next number to write, and the step to the one after it.
    pub(super) number: u64,
    pub(super) step: u64,
    pub(super) period: Duration,
    /// When the next write is due.
    pub(super) next_at: Instant,
    pub(super) stream: Option<TcpStream>,
    pub(super) attempt: Option<Attempt>,
}

/// A write that is under way.
pub(super) struct Attempt {
    sent_at: Instant,
    stage: Stage,
    /// The deadline.
    until: Instant,
    answer: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Connecting,
    LoggingIn,
    Writing,
}

impl Pens {
    pub(super) fn new(pens: Vec<Pen>) -> Self {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll is there");
        let due = pens.iter().map(Pen::due).collect();
        Self { pens, due, poll }
    }

    /// Starts the writes that are due, and waits for the next event or deadline. Returns false when
    /// the write limit is reached.
    pub(super) fn go_on(&mut self) -> bool {
        let at = now();
        let mut next = at + CONNECT_LIMIT;
        for ((due, pen), place) in self.due.iter_mut().zip(&mut self.pens).zip(0..) {
            if *due <= at {
                if pen.number / pen.step >= WRITES_MAX {
                    return false;
                }
                pen.go_on(at, &self.poll, place);
                *due = pen.due();
            }
            next = next.min(*due);
        }
        let left = Timespec::try_from(next.saturating_duration_since(now())).expect("a moment");
        let mut events = Vec::with_capacity(EVENTS_MAX);
        // An interrupted wait is treated like a timeout.
        let _ = epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut events), Some(&left));
        for event in &events {
            let place = usize::try_from(event.data.u64()).expect("it was one");
            self.pens[place].hear();
            self.due[place] = self.pens[place].due();
        }
        true
    }
}

impl Pen {
    /// When the current write times out, or the next one starts.
    fn due(&self) -> Instant {
        self.attempt.as_ref().map_or(self.next_at, |attempt| attempt.until)
    }

    /// Abandons a write that timed out, or starts the next one. Called when the pen is due.
    fn go_on(&mut self, at: Instant, poll: &OwnedFd, place: u64) {
        match &self.attempt {
            // Nothing was sent yet.
            Some(attempt) if attempt.stage == Stage::Connecting => {
                self.give_up(Outcome::Refused("the connection attempt timed out".to_owned()));
            }
            Some(_) => self.give_up(Outcome::Unknown("there was no answer in time".to_owned())),
            None => {
                let (stage, until) = (Stage::Connecting, at + CONNECT_LIMIT);
                self.attempt = Some(Attempt { sent_at: at, stage, until, answer: Vec::new() });
                if self.stream.is_some() {
                    self.send(Stage::Writing);
                } else if let Err(error) = self.connect(poll, place) {
                    self.give_up(Outcome::Refused(error.to_string()));
                }
            }
        }
    }

    fn connect(&mut self, poll: &OwnedFd, place: u64) -> io::Result<()> {
        let domain = Domain::for_address(self.addr);
        let socket = Socket::new(domain, Type::STREAM.nonblocking(), None)?;
        match socket.connect(&self.addr.into()) {
            Err(error) if error.raw_os_error() != Some(Errno::INPROGRESS.raw_os_error()) => {
                return Err(error);
            }
            Ok(()) | Err(_) => {}
        }
        // On loopback a refusal is known at once, so there is no need to wait for it.
        socket.take_error()?.map_or(Ok(()), Err)?;
        let events = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::ET;
        epoll::add(poll, &socket, epoll::EventData::new_u64(place), events)?;
        self.stream = Some(socket.into());
        Ok(())
    }

    /// Handles an event on the connection.
    fn hear(&mut self) {
        let Some(stream) = &mut self.stream else { return };
        if self.attempt.as_ref().is_some_and(|attempt| attempt.stage == Stage::Connecting) {
            return match connected(stream) {
                Ok(()) if self.password.is_some() => self.send(Stage::LoggingIn),
                Ok(()) => self.send(Stage::Writing),
                Err(error) => self.give_up(Outcome::Refused(error.to_string())),
            };
        }
        let mut room = [0; 512];
        let ended = match stream.read(&mut room) {
            Ok(0) => "the connection ended".to_owned(),
            Ok(bytes) => return self.answered(&room[..bytes]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) => error.to_string(),
        };
        if self.attempt.is_some() {
            self.give_up(Outcome::Unknown(ended));
        }
        self.stream = None;
    }

    /// Handles received bytes. An answer is one line.
    fn answered(&mut self, bytes: &[u8]) {
        let Some(attempt) = &mut self.attempt else { return };
        attempt.answer.extend_from_slice(bytes);
        let Some(line) = attempt.answer.strip_suffix(b"\r\n") else { return };
        if attempt.stage == Stage::LoggingIn {
            attempt.answer.clear();
            return self.send(Stage::Writing);
        }
        let outcome = match line.strip_prefix(b"-") {
            None => Outcome::Acknowledged,
            Some(error) => Outcome::Refused(String::from_utf8_lossy(error).into_owned()),
        };
        self.end(outcome);
    }

    /// Sends the request of this stage of an attempt.
    fn send(&mut self, stage: Stage) {
        let (Some(attempt), Some(stream)) = (&mut self.attempt, &mut self.stream) else { return };
        attempt.stage = stage;
        attempt.until = now() + WRITE_LIMIT;
        let request = match &self.password {
            Some(password) if stage == Stage::LoggingIn => request(&["AUTH", password]),
            Some(_) | None => {
                request(&["SET", &key_of(&self.addr.to_string()), &self.number.to_string()])
            }
        };
        if let Err(error) = stream.write_all(&request) {
            self.give_up(Outcome::Unknown(error.to_string()));
        }
    }

    /// Drops the connection, so that a late answer is not mistaken for the answer to another write.
    fn give_up(&mut self, outcome: Outcome) {
        self.stream = None;
        self.end(outcome);
    }

    fn end(&mut self, outcome: Outcome) {
        let Some(attempt) = self.attempt.take() else { return };
        let (sent_at, answered_at) = (attempt.sent_at, now());
        lock(&self.writes).push(Write { number: self.number, sent_at, answered_at, outcome });
        self.number += self.step;
        // Skip missed periods, to avoid a burst.
        self.next_at = (self.next_at + self.period).max(answered_at);
    }
}

/// The result of connecting. Only a successful connection is configured, because attempts on a dead
/// server repeat constantly and must be cheap.
fn connected(stream: &TcpStream) -> io::Result<()> {
    stream.take_error()?.map_or(Ok(()), Err)?;
    stream.set_nodelay(true)
}

fn request(args: &[&str]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", args.len());
    for arg in args {
        request += &format!("${}\r\n{arg}\r\n", arg.len());
    }
    request.into_bytes()
}
