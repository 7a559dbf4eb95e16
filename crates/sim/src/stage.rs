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
    Conn, Denial, Disk, Effect, Message, ModelRole, ProcessState, Server, ServerMessage, Settings,
    Value,
};

/// The transit time of every message.
const TRANSIT_TIME: Duration = Duration::from_millis(1);
/// How long a fast server takes to make a copy.
const COPY_TIME: Duration = Duration::from_millis(20);
/// The interval of a server's periodic tasks.
const CRON_INTERVAL: Duration = Duration::from_secs(1);

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteStatus {
    /// The write has no answer yet.
    Pending,
    /// The write was executed.
    Acknowledged,
    /// The write was refused.
    Denied(Denial),
}

/// Something that will happen to a server.
#[derive(Debug)]
enum StageEvent {
    Message(Message),
    Cron { life: u32 },
}

/// A set of servers that start as independent masters.
#[derive(Debug)]
pub struct Stage {
    now: Time,
    servers: Vec<Server>,
    queue: BTreeMap<(Time, u64), (usize, StageEvent)>,
    last_id: u64,
    copy_times: Vec<Duration>,
    write_statuses: Vec<WriteStatus>,
    command_result: Option<Result<(), &'static str>>,
}

impl Stage {
    /// Creates one server for each address.
    pub fn new(addrs: &[Addr], settings: Settings) -> Self {
        let mut stage = Self {
            now: Time::from_millis(1_000_000),
            servers: Vec::new(),
            queue: BTreeMap::new(),
            last_id: 0,
            copy_times: vec![COPY_TIME; addrs.len()],
            write_statuses: Vec::new(),
            command_result: None,
        };
        for index in 0..addrs.len() {
            let id = stage.next_id();
            let server = Server::new(index, addrs, ModelRole::Master, settings, stage.now, id);
            stage.servers.push(server);
            stage.plan(index, CRON_INTERVAL, StageEvent::Cron { life: 0 });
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
        if server.running() != ProcessState::Up {
            return None;
        }
        let mut facts = server.facts(self.now, self.now);
        facts.keys = u64::try_from(server.data().len()).ok();
        Some((server.health(), facts))
    }

    /// The outcomes of all writes so far.
    pub fn write_statuses(&self) -> &[WriteStatus] {
        &self.write_statuses
    }

    /// Lets time pass.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end {
                break;
            }
            let ((at, _), (index, next)) = entry.remove_entry();
            self.now = at;
            match next {
                StageEvent::Message(message) => self.deliver(index, message),
                StageEvent::Cron { life } => {
                    if self.servers[index].life() == life {
                        self.with_server(index, |server, now, out| server.cron(now, out));
                        self.plan(index, CRON_INTERVAL, StageEvent::Cron { life });
                    }
                }
            }
        }
        self.now = end;
    }

    /// `kill -9`.
    pub fn kill(&mut self, index: usize) {
        self.with_server(index, |server, now, out| server.kill(now, out));
    }

    /// SIGSTOP.
    pub fn hang(&mut self, index: usize) {
        self.servers[index].hang(self.now);
    }

    /// SIGCONT.
    pub fn wake(&mut self, index: usize) {
        let first = self.last_id;
        // Reserve more ids than the server can need.
        self.last_id += 1_000;
        let mut ids = first..;
        self.with_server(index, |server, now, out| {
            server.wake(now, || ids.next().unwrap_or(u64::MAX), out);
        });
    }

    /// Starts a new process, which takes `loads_for` to load its data.
    pub fn start(&mut self, index: usize, disk: Disk, loads_for: Duration) {
        let id = self.next_id();
        self.with_server(index, |server, now, out| server.start(now, disk, loads_for, id, out));
        let life = self.servers[index].life();
        self.plan(index, CRON_INTERVAL, StageEvent::Cron { life });
    }

    /// `SAVE`.
    pub fn save(&mut self, index: usize) {
        self.servers[index].save();
    }

    /// `FLUSHALL`, which LedisDB does not replicate.
    pub fn flush(&mut self, index: usize) {
        self.with_server(index, |server, _, out| server.flush(out));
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
    pub fn set_copy_time(&mut self, index: usize, take: Duration) {
        self.copy_times[index] = take;
    }

    /// Makes the server finish loading now.
    pub fn finish_loading(&mut self, index: usize) {
        let is_it = |entry: &&(usize, StageEvent)| {
            entry.0 == index && matches!(entry.1, StageEvent::Message(Message::Loaded { .. }))
        };
        let found = self.queue.iter().find(|(_, entry)| is_it(entry)).map(|(key, _)| *key);
        if let Some((_, StageEvent::Message(message))) =
            found.and_then(|key| self.queue.remove(&key))
        {
            self.deliver(index, message);
        }
    }

    /// A client writes.
    pub fn write(&mut self, index: usize) {
        let value = Value::try_from(self.write_statuses.len()).unwrap_or(Value::MAX);
        self.write_statuses.push(WriteStatus::Pending);
        self.deliver(index, Message::Write { value });
    }

    /// Sends a command of the program. Returns the result, or `None` if there is no answer yet.
    pub fn send_command(
        &mut self,
        index: usize,
        command: &Command,
    ) -> Option<Result<(), &'static str>> {
        let conn: Conn = self.next_id();
        let asked_at = self.now;
        self.deliver(index, Message::Probe { conn, connect: true, seq: 1, asked_at });
        self.command_result = None;
        let command = command.clone();
        self.deliver(
            index,
            Message::Command { conn, id: conn, command: Box::new(command), epoch: 0 },
        );
        self.command_result.take()
    }

    fn deliver(&mut self, index: usize, message: Message) {
        let id = self.next_id();
        self.with_server(index, |server, now, out| server.receive(now, message, id, out));
    }

    fn with_server(&mut self, index: usize, act: impl FnOnce(&mut Server, Time, &mut Vec<Effect>)) {
        let mut out = Vec::new();
        act(&mut self.servers[index], self.now, &mut out);
        for effect in out {
            match effect {
                Effect::Send { to, message } => {
                    self.plan(to, TRANSIT_TIME, StageEvent::Message(message));
                }
                Effect::Copy { to, link } => {
                    let message = Message::Copied { to, link };
                    self.plan(index, self.copy_times[index], StageEvent::Message(message));
                }
                Effect::Timer { after, message } => {
                    self.plan(index, after, StageEvent::Message(message));
                }
                Effect::Reply(ServerMessage::Done { done, .. }) => {
                    self.command_result = Some(done.map(|_| ()));
                }
                Effect::Acknowledge { value } => {
                    self.set_write_status(value, WriteStatus::Acknowledged);
                }
                Effect::Deny { value, why } => {
                    self.set_write_status(value, WriteStatus::Denied(why));
                }
                Effect::Reply(
                    ServerMessage::Refused { .. }
                    | ServerMessage::Accepted { .. }
                    | ServerMessage::Answer { .. }
                    | ServerMessage::Lost { .. },
                )
                | Effect::Died
                | Effect::Ready
                | Effect::Promoted { .. } => {}
            }
        }
    }

    fn set_write_status(&mut self, value: Value, outcome: WriteStatus) {
        let slot = usize::try_from(value).ok().and_then(|index| self.write_statuses.get_mut(index));
        if let Some(slot) = slot {
            *slot = outcome;
        }
    }

    fn plan(&mut self, index: usize, after: Duration, next: StageEvent) {
        let seq = self.next_id();
        self.queue.insert((self.now + after, seq), (index, next));
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}
