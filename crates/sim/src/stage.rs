//! Model servers without nodes or randomness, driven one step at a time.
//!
//! A test runs the same script here and on real servers, and compares their reports.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::Facts;
use failover_core::time::Time;

use crate::model_redis::{
    Conn, Denial, Disk, Effect, Message, Part, Running, Server, ServerMessage, Settings, Value,
};

/// The transit time of every message.
const WAY: Duration = Duration::from_millis(1);
/// How long a fast server takes to make a copy.
const COPY: Duration = Duration::from_millis(20);
/// The interval of a server's periodic tasks.
const TURN: Duration = Duration::from_secs(1);

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The write has no answer yet.
    Pending,
    /// The write was executed.
    Acknowledged,
    /// The write was refused.
    Denied(Denial),
}

/// Something that will happen to a server.
#[derive(Debug)]
enum Next {
    Message(Message),
    Turn { life: u32 },
}

/// A set of servers that start as independent masters.
#[derive(Debug)]
pub struct Stage {
    now: Time,
    servers: Vec<Server>,
    next: BTreeMap<(Time, u64), (usize, Next)>,
    counted: u64,
    copies_take: Vec<Duration>,
    fates: Vec<Fate>,
    done: Option<Result<(), &'static str>>,
}

impl Stage {
    /// Creates one server for each address.
    pub fn new(addrs: &[Addr], settings: Settings) -> Self {
        let mut stage = Self {
            now: Time::from_millis(1_000_000),
            servers: Vec::new(),
            next: BTreeMap::new(),
            counted: 0,
            copies_take: vec![COPY; addrs.len()],
            fates: Vec::new(),
            done: None,
        };
        for index in 0..addrs.len() {
            let id = stage.count();
            let server = Server::new(index, addrs, Part::Master, settings, stage.now, id);
            stage.servers.push(server);
            stage.plan(index, TURN, Next::Turn { life: 0 });
        }
        stage
    }

    /// One server.
    pub fn server(&self, index: usize) -> &Server {
        &self.servers[index]
    }

    /// The addresses of the servers.
    pub fn addrs(&self) -> Vec<Addr> {
        self.servers.iter().map(|server| server.addr().clone()).collect()
    }

    /// The health and the facts that a server reports; `None` if it is not running.
    pub fn reading(&self, index: usize) -> Option<(Health, Facts)> {
        let server = &self.servers[index];
        if server.running() != Running::Up {
            return None;
        }
        let mut facts = server.facts(self.now, self.now);
        facts.keys = u64::try_from(server.data().len()).ok();
        Some((server.health(), facts))
    }

    /// The outcomes of all writes so far.
    pub fn fates(&self) -> &[Fate] {
        &self.fates
    }

    /// Lets time pass.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(entry) = self.next.first_entry() {
            if entry.key().0 > end {
                break;
            }
            let ((at, _), (index, next)) = entry.remove_entry();
            self.now = at;
            match next {
                Next::Message(message) => self.reach(index, message),
                Next::Turn { life } => {
                    if self.servers[index].life() == life {
                        self.with(index, |server, now, out| server.cron(now, out));
                        self.plan(index, TURN, Next::Turn { life });
                    }
                }
            }
        }
        self.now = end;
    }

    /// `kill -9`.
    pub fn kill(&mut self, index: usize) {
        self.with(index, |server, now, out| server.kill(now, out));
    }

    /// SIGSTOP.
    pub fn hang(&mut self, index: usize) {
        self.servers[index].hang(self.now);
    }

    /// SIGCONT.
    pub fn wake(&mut self, index: usize) {
        let first = self.counted;
        // Reserve more ids than the server can need.
        self.counted += 1_000;
        let mut ids = first..;
        self.with(index, |server, now, out| {
            server.wake(now, || ids.next().unwrap_or(u64::MAX), out);
        });
    }

    /// Starts a new process, which takes `loads_for` to load its data.
    pub fn start(&mut self, index: usize, disk: Disk, loads_for: Duration) {
        let id = self.count();
        self.with(index, |server, now, out| server.start(now, disk, loads_for, id, out));
        let life = self.servers[index].life();
        self.plan(index, TURN, Next::Turn { life });
    }

    /// `SAVE`.
    pub fn save(&mut self, index: usize) {
        self.servers[index].save();
    }

    /// `FLUSHALL`, which LedisDB does not replicate.
    pub fn flush(&mut self, index: usize) {
        self.with(index, |server, _, out| server.flush(out));
    }

    /// Sets whether the server's disk is full.
    pub fn set_misconfigured(&mut self, index: usize, misconfigured: bool) {
        self.servers[index].set_misconfigured(misconfigured);
    }

    /// `CONFIG SET replica-priority`.
    pub fn set_priority(&mut self, index: usize, priority: u32) {
        self.servers[index].set_priority(self.now, priority);
    }

    /// Sets how long the server takes to make a copy for a replica.
    pub fn slow_copies(&mut self, index: usize, take: Duration) {
        self.copies_take[index] = take;
    }

    /// Makes the server finish loading now.
    pub fn load(&mut self, index: usize) {
        let is_it = |entry: &&(usize, Next)| {
            entry.0 == index && matches!(entry.1, Next::Message(Message::Loaded { .. }))
        };
        let found = self.next.iter().find(|(_, entry)| is_it(entry)).map(|(key, _)| *key);
        if let Some((_, Next::Message(message))) = found.and_then(|key| self.next.remove(&key)) {
            self.reach(index, message);
        }
    }

    /// A client writes.
    pub fn write(&mut self, index: usize) {
        let value = Value::try_from(self.fates.len()).unwrap_or(Value::MAX);
        self.fates.push(Fate::Pending);
        self.reach(index, Message::Write { value });
    }

    /// Sends a command of the program. Returns the result, or `None` if there is no answer yet.
    pub fn order(&mut self, index: usize, command: &Command) -> Option<Result<(), &'static str>> {
        let conn: Conn = self.count();
        let asked_at = self.now;
        self.reach(index, Message::Ask { conn, connect: true, seq: 0, asked_at });
        self.done = None;
        let command = command.clone();
        self.reach(index, Message::Order { conn, id: conn, command: Box::new(command), epoch: 0 });
        self.done.take()
    }

    fn reach(&mut self, index: usize, message: Message) {
        let id = self.count();
        self.with(index, |server, now, out| server.receive(now, message, id, out));
    }

    fn with(&mut self, index: usize, act: impl FnOnce(&mut Server, Time, &mut Vec<Effect>)) {
        let mut out = Vec::new();
        act(&mut self.servers[index], self.now, &mut out);
        for effect in out {
            match effect {
                Effect::Send { to, message } => self.plan(to, WAY, Next::Message(message)),
                Effect::Copy { to, link } => {
                    let message = Message::Copied { to, link };
                    self.plan(index, self.copies_take[index], Next::Message(message));
                }
                Effect::Remind { after, message } => {
                    self.plan(index, after, Next::Message(message));
                }
                Effect::Reply(ServerMessage::Done { done, .. }) => {
                    self.done = Some(done.map(|_| ()));
                }
                Effect::Acknowledge { value } => self.settle(value, Fate::Acknowledged),
                Effect::Deny { value, why } => self.settle(value, Fate::Denied(why)),
                Effect::Reply(
                    ServerMessage::Refused { .. }
                    | ServerMessage::Accepted { .. }
                    | ServerMessage::Answer { .. }
                    | ServerMessage::Lost { .. },
                )
                | Effect::Died
                | Effect::Serves
                | Effect::Promoted { .. } => {}
            }
        }
    }

    fn settle(&mut self, value: Value, fate: Fate) {
        let slot = usize::try_from(value).ok().and_then(|index| self.fates.get_mut(index));
        if let Some(slot) = slot {
            *slot = fate;
        }
    }

    fn plan(&mut self, index: usize, after: Duration, next: Next) {
        let seq = self.count();
        self.next.insert((self.now + after, seq), (index, next));
    }

    fn count(&mut self) -> u64 {
        self.counted += 1;
        self.counted
    }
}
