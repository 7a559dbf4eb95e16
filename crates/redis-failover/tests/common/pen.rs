//! The hand of a [`Writer`](super::Writer): one thread for all its servers, which waits for none of them.
//!
//! A thread for each of two hundred would take as much of the machine as the servers do.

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

/// A server that is not stopped answers in far less; a write that took longer is *unknown*.
const WRITE_LIMIT: Duration = Duration::from_millis(250);
const CONNECT_LIMIT: Duration = Duration::from_millis(100);
/// Ten minutes of writes: a forgotten writer must not eat the machine.
const WRITES_MAX: u64 = 600_000;
const EVENTS_MAX: usize = 256;

/// All pens of a writer.
pub(super) struct Pens {
    pens: Vec<Pen>,
    /// When each has something to do. They lie together because all are looked at after every answer: with two hundred
    /// servers that would take more of the machine than the writing.
    due: Vec<Instant>,
    poll: OwnedFd,
}

/// One server's.
pub(super) struct Pen {
    pub(super) addr: SocketAddr,
    pub(super) password: Option<String>,
    pub(super) writes: Arc<Mutex<Vec<Write>>>,
    /// What is written next, and by how much the one after it is more.
    pub(super) number: u64,
    pub(super) step: u64,
    pub(super) period: Duration,
    /// When that is.
    pub(super) next_at: Instant,
    pub(super) stream: Option<TcpStream>,
    pub(super) attempt: Option<Attempt>,
}

/// A write that is under way.
pub(super) struct Attempt {
    sent_at: Instant,
    stage: Stage,
    /// When that has taken too long.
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

    /// Begins what is due, and waits until something happens or is due. Returns false when enough was written.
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
        // An interruption is as good as a time-out.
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
    /// When it gives up what is under way, or begins the next.
    fn due(&self) -> Instant {
        self.attempt.as_ref().map_or(self.next_at, |attempt| attempt.until)
    }

    /// Gives up what took too long, or begins the next: it is due.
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
        // On loopback a refusal is there at once, and who knows it need not wait for it.
        socket.take_error()?.map_or(Ok(()), Err)?;
        let events = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::ET;
        epoll::add(poll, &socket, epoll::EventData::new_u64(place), events)?;
        self.stream = Some(socket.into());
        Ok(())
    }

    /// Something happened on its connection.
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

    /// Takes what arrived; an answer is one line.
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

    /// Sends what this stage of an attempt begins with.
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

    /// The connection is dropped: an answer that comes late must not be taken for another's.
    fn give_up(&mut self, outcome: Outcome) {
        self.stream = None;
        self.end(outcome);
    }

    fn end(&mut self, outcome: Outcome) {
        let Some(attempt) = self.attempt.take() else { return };
        let (sent_at, answered_at) = (attempt.sent_at, now());
        lock(&self.writes).push(Write { number: self.number, sent_at, answered_at, outcome });
        self.number += self.step;
        // A period that was missed is not made up for: that would be a burst.
        self.next_at = (self.next_at + self.period).max(answered_at);
    }
}

/// What came of connecting. Only a stream that is there is made ready: a dead server is called again and again, and shall cost
/// no more than it must.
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
