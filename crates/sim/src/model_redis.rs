//! A model of one Redis server, limited to the behavior that matters for a failover.
//!
//! The server has a role, a history of writes (replication id, second id, offset), and asynchronous
//! replication with partial and full resyncs. It can be running, hung or dead. A hung server
//! accepts connections, and executes everything that it received when it resumes. The model has no
//! clock and sends no messages itself: it returns effects, which the world delivers.
//!
//! - `replication`: replication between masters and replicas
//! - `writes`: how a client's write is handled
//! - `commands`: the program's commands
//! - `disk`: the state that survives a restart
//! - `state`: its reported and its true state
//! - `memory`: its memory limit
//! - `ledisdb`: how LedisDB differs
//!
//! Tests compare the model with real servers, in the crate that talks to both.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::instance::{Flavor, MinReplicas};
use failover_core::time::Time;

mod commands;
mod conns;
mod disk;
mod ledisdb;
mod memory;
mod message;
mod probe_fault;
mod replication;
mod state;
mod values;
mod writes;

pub(crate) use commands::changes_role;
use conns::OpenConnection;
pub(crate) use conns::{conn_base, opener};
pub use disk::Disk;
pub use message::Denial;
pub(crate) use message::{Effect, Message, ServerMessage, StreamPiece, WARM_UP_SEQ};
pub(crate) use probe_fault::ProbeFault;
use replication::{MasterLink, ReplicaFeed};
pub(crate) use values::Values;

/// A number that a client wrote.
pub type Value = u64;
/// Identifies one connection between a node and a server.
pub(crate) type Conn = u64;

/// A server whose answers are delayed by this much counts as not answering.
const SLOW_FROM: Duration = Duration::from_millis(50);

/// What the process of a server is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// The server serves clients, or loads its data.
    Up,
    /// It is stopped: its host accepts connections for it, nothing is executed.
    Hung,
    /// There is no process: its host refuses connections.
    Dead,
}

/// Clients send at most about this many writes in a run of ten minutes.
const WRITES_USUAL: usize = 8192;

/// The role of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelRole {
    /// It takes writes.
    Master,
    /// It follows the server with this index.
    Replica(usize),
}

/// A write that a server has, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredWrite {
    /// The write.
    pub value: Value,
    /// When it arrived here.
    pub at: Time,
}

/// The flavor and the configuration of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The server flavor. The model treats Valkey like Redis.
    pub flavor: Flavor,
    /// `replica-priority`.
    pub priority: u32,
    /// `repl-backlog-size`.
    pub backlog_bytes_max: u64,
    /// `repl-ping-replica-period`, in seconds.
    pub ping_period_secs: u32,
    /// How many replicas a write requires.
    pub min_replicas: MinReplicas,
    /// Whether the server can rewrite its configuration file, so that changes survive a restart.
    pub rewrites: bool,
    /// How many writes fit into the memory of a master (`maxmemory`); 0 is no limit. `None`: the server does not report its
    /// memory.
    pub writes_max: Option<usize>,
    /// Whether an append-only file restores the offset, as in Redis 8.
    pub log_keeps_offset: bool,
    /// Whether a master ignores the history in its dump, as Redis before 7 does.
    pub undated_dumps: bool,
    /// Whether a replica deletes its data when a full copy begins (`repl-diskless-load flushdb`).
    pub flushes_before_copy: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            flavor: Flavor::Redis,
            priority: 100,
            backlog_bytes_max: 1024 * 1024,
            ping_period_secs: 10,
            min_replicas: MinReplicas { to_write: 0, max_lag_secs: 10 },
            rewrites: true,
            writes_max: None,
            log_keeps_offset: false,
            undated_dumps: false,
            flushes_before_copy: false,
        }
    }
}

/// One server.
#[derive(Debug)]
pub struct Server {
    index: usize,
    /// The address or name by which it is registered.
    addr: Addr,
    /// The addresses by which the servers list each other.
    addrs: Vec<Addr>,
    settings: Settings,
    /// The reported version.
    version: Arc<str>,
    /// When the priority last changed.
    prioritised_at: Time,
    /// What its configuration file says.
    file: disk::SavedConfig,
    /// When the configuration file is rewritten: shortly after a promotion.
    rewrite_at: Option<Time>,
    running: ProcessState,
    /// When `running` last changed.
    since: Time,
    /// The server is loading its data.
    loading: bool,
    /// It accepts no new connections.
    refusing: bool,
    /// When that ended last.
    listens_since: Option<Time>,
    /// It cannot save.
    misconfigured: bool,
    /// The delay of each answer.
    slow_by: Duration,
    /// New answers are sent no earlier than this.
    next_reply_at: Time,
    /// The pending answers are so late that the server counts as not answering.
    slow: bool,
    /// The process number, which grows with each restart.
    life: u32,
    run_id: u64,
    role: ModelRole,
    /// The server knows its master by host name, not by address.
    by_name: bool,
    link: MasterLink,
    link_id: u64,
    down_since: Option<Time>,
    /// When its link was established last.
    linked_at: Time,
    /// It finished a sync since it was started, or since it was a master.
    synced: bool,
    /// The server may request a partial resync of its current history.
    can_resume: bool,
    replid: u64,
    replid2: Option<(u64, u64)>,
    offset: u64,
    data: Vec<StoredWrite>,
    saved: Option<disk::Saved>,
    /// The data that the process found on its disk, and the time of its start.
    began: (Disk, Time),
    /// A server that never had a replica has no backlog, and does not advance its offset.
    backlog: Option<VecDeque<StreamPiece>>,
    backlog_from: u64,
    attached: BTreeMap<usize, ReplicaFeed>,
    /// The last count of the replicas that satisfy `min_replicas`.
    good_replicas: u32,
    /// Why the server reports no facts.
    probe_fault: Option<ProbeFault>,
    paused_until: Option<Time>,
    paused_writes: Vec<Value>,
    /// The open connections, each with the time of its last key count.
    conns: BTreeMap<Conn, OpenConnection>,
    inbox: VecDeque<Message>,
    cron_ticks: u32,
    /// The state specific to LedisDB.
    ledisdb: ledisdb::LedisdbState,
}

impl Server {
    pub(crate) fn new(
        index: usize,
        addrs: &[Addr],
        role: ModelRole,
        settings: Settings,
        now: Time,
        id: u64,
    ) -> Self {
        Self {
            index,
            addr: addrs[index].clone(),
            addrs: addrs.to_vec(),
            settings,
            version: if settings.flavor == Flavor::Ledisdb { "0.5" } else { "7.0.15" }.into(),
            prioritised_at: now,
            rewrite_at: None,
            file: disk::SavedConfig { role, by_name: false, settings },
            running: ProcessState::Up,
            since: now,
            loading: false,
            refusing: false,
            listens_since: None,
            misconfigured: false,
            slow_by: Duration::ZERO,
            next_reply_at: now,
            slow: false,
            life: 0,
            run_id: id,
            role,
            by_name: false,
            link: MasterLink::Down,
            link_id: 0,
            down_since: None,
            linked_at: now,
            synced: false,
            can_resume: false,
            // LedisDB has no replication ids, so all such servers share the id 0.
            replid: if settings.flavor == Flavor::Ledisdb { 0 } else { id },
            replid2: None,
            offset: 0,
            data: Vec::with_capacity(WRITES_USUAL),
            saved: None,
            began: (Disk::Log, now),
            backlog: None,
            backlog_from: 0,
            attached: BTreeMap::new(),
            good_replicas: 0,
            probe_fault: None,
            paused_until: None,
            paused_writes: Vec::new(),
            conns: BTreeMap::new(),
            inbox: VecDeque::new(),
            cron_ticks: 0,
            ledisdb: ledisdb::LedisdbState::new(),
        }
    }

    /// Receives a message.
    pub(crate) fn receive(
        &mut self,
        now: Time,
        message: Message,
        fresh_id: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.running == ProcessState::Dead
            || self.refusing && conns::opens_connection(&message)
            || self.rejects_connection(&message)
        {
            conns::refuse(&message, out);
            return;
        }
        // The host accepts connections even if the server hangs.
        if let Message::Probe { conn, connect: true, .. } = &message {
            self.accept(now, *conn);
            out.push(Effect::Reply(ServerMessage::Accepted { conn: *conn }));
        }
        if let Some(wordless) = self.probe_fault
            && self.reply_with_error(now, wordless, &message, out)
        {
            return;
        }
        if self.running == ProcessState::Hung {
            self.inbox.push_back(message);
        } else {
            self.execute(now, message, fresh_id, out);
        }
    }

    fn execute(&mut self, now: Time, message: Message, fresh_id: u64, out: &mut Vec<Effect>) {
        if let Some(message) = self.queue_if_locked(message) {
            self.dispatch(now, message, fresh_id, out);
        }
        self.unlock(now, fresh_id, out);
    }

    fn dispatch(&mut self, now: Time, message: Message, fresh_id: u64, out: &mut Vec<Effect>) {
        match message {
            Message::Probe { conn, seq, asked_at, .. } => {
                self.answer_probe(now, conn, (seq, asked_at), out);
            }
            // Its host resets a connection that it has dropped. Other commands time out soon enough without that.
            Message::Command { conn, command, .. }
                if *command == Command::Snapshot && !self.conns.contains_key(&conn) =>
            {
                out.push(Effect::Reply(ServerMessage::Lost { conn }));
            }
            Message::Command { conn, id, command, epoch } => {
                if self.conns.contains_key(&conn) && self.is_ledisdb() {
                    self.run_command_and_report(now, &command, (conn, id), epoch, out);
                } else if self.conns.contains_key(&conn) {
                    let done = self.run_command(now, &command, (conn, epoch, fresh_id), out);
                    let unwritten = done.is_ok() && self.cannot_persist(&command);
                    let done = done.map(|()| Box::new(self.facts(now, now)));
                    self.send_reply(now, ServerMessage::Done { conn, id, done, unwritten }, out);
                }
            }
            Message::Write { value } => self.write(now, value, out),
            Message::PauseOver => self.end_pause(now, out),
            Message::Loaded { life, disk } => {
                if life == self.life {
                    self.finish_loading(now, disk, out);
                }
            }
            Message::DelayedReply { life, reply } => {
                if life == self.life {
                    out.push(Effect::Reply(reply));
                }
            }
            Message::Quick { life } => {
                if life == self.life && self.slow && self.slow_by < SLOW_FROM {
                    let late = self.next_reply_at.since(now);
                    if late < SLOW_FROM {
                        self.slow = false;
                        out.push(Effect::Ready);
                    } else {
                        // Answers with an earlier, longer delay are still queued, and new answers come after them.
                        out.push(Effect::Timer { after: late, message: Message::Quick { life } });
                    }
                }
            }
            Message::Psync { from, link, offset, cached, .. } if self.is_ledisdb() => {
                self.serve_log(now, (from, link), cached.then_some(offset), fresh_id, out);
            }
            Message::Psync { from, link, replid, offset, cached } => {
                self.psync(now, (from, link), cached.then_some((replid, offset)), fresh_id, out);
            }
            Message::Ack { from, link } => {
                if let Some(feed) = self.attached.get_mut(&from).filter(|feed| feed.link == link) {
                    feed.acked_at = now;
                }
            }
            Message::Detach { from, link } => {
                if self.attached.get(&from).is_some_and(|feed| feed.link == link) {
                    self.attached.remove(&from);
                    self.count_good_replicas(now);
                }
            }
            Message::Copied { to, link } if self.is_ledisdb() => self.send_snapshot(to, link, out),
            Message::Copied { to, link } => self.send_copy(now, to, link, out),
            Message::Continue { link, .. }
            | Message::FullSync { link }
            | Message::Snapshot { link, .. }
            | Message::Ahead { link }
            | Message::Retry { link }
            | Message::CopyLoaded { link }
            | Message::Rejected { link }
            | Message::Stream { link, .. }
            | Message::LinkLost { link } => {
                // Ignore messages from a connection that has been replaced.
                if link == self.link_id && self.is_ledisdb() {
                    self.handle_ledisdb_link_message(now, message, out);
                } else if link == self.link_id {
                    self.handle_link_message(now, message, out);
                }
            }
        }
    }

    /// Sends a reply as soon as possible.
    fn send_reply(&mut self, now: Time, reply: ServerMessage, out: &mut Vec<Effect>) {
        let at = self.next_reply_at.max(now + self.slow_by);
        if at <= now {
            out.push(Effect::Reply(reply));
        } else {
            self.next_reply_at = at;
            let message = Message::DelayedReply { life: self.life, reply };
            out.push(Effect::Timer { after: at.since(now), message });
        }
    }

    /// Runs the periodic tasks of the server, once a second.
    pub(crate) fn cron(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.running != ProcessState::Up || self.loading {
            return;
        }
        if self.is_ledisdb() {
            self.reconnect_if_due(now, out);
            return;
        }
        if self.rewrite_at.is_some_and(|at| at <= now) {
            self.rewrite();
        }
        self.cron_ticks += 1;
        self.drop_silent_replicas(now, out);
        self.count_good_replicas(now);
        match self.role {
            ModelRole::Master => self.ping_replicas(now, out),
            ModelRole::Replica(of) => self.maintain_link(now, of, out),
        }
    }

    /// The process dies; its data is on its disk.
    pub(crate) fn kill(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.leave_master(out);
        self.drop_replicas(now, out);
        for conn in std::mem::take(&mut self.conns).into_keys() {
            out.push(Effect::Reply(ServerMessage::Lost { conn }));
        }
        if self.is_ledisdb() {
            self.reject_pending(out);
        }
        self.inbox.clear();
        self.probe_fault = None;
        self.paused_until = None;
        self.paused_writes.clear();
        self.running = ProcessState::Dead;
        self.since = now;
    }

    /// The process is stopped.
    pub(crate) fn hang(&mut self, now: Time) {
        self.running = ProcessState::Hung;
        self.since = now;
    }

    /// Resumes the process, which then executes everything that was sent to it meanwhile.
    pub(crate) fn wake(
        &mut self,
        now: Time,
        mut fresh_id: impl FnMut() -> u64,
        out: &mut Vec<Effect>,
    ) {
        self.running = ProcessState::Up;
        self.since = now;
        self.probe_fault.take_if(|wordless| *wordless == ProbeFault::Busy);
        for message in std::mem::take(&mut self.inbox) {
            // A message may end the process.
            if self.running == ProcessState::Up {
                self.execute(now, message, fresh_id(), out);
            }
        }
    }

    /// Sets whether the server refuses new connections. Open connections are not affected.
    pub(crate) fn set_refusing(&mut self, now: Time, refusing: bool) {
        (self.refusing, self.listens_since) = (refusing, (!refusing).then_some(now));
    }

    /// Sets whether saving fails.
    pub(crate) fn set_misconfigured(&mut self, misconfigured: bool) {
        self.misconfigured = misconfigured;
    }

    /// Sets the delay of answers. Answers that are already delayed are still sent first.
    pub(crate) fn set_slow_by(&mut self, slow_by: Duration, out: &mut Vec<Effect>) {
        let before = std::mem::replace(&mut self.slow_by, slow_by);
        if slow_by >= SLOW_FROM {
            self.slow = true;
        } else if self.slow {
            out.push(Effect::Timer { after: before, message: Message::Quick { life: self.life } });
        }
    }

    /// Sets `replica-priority`, also in the configuration file.
    pub(crate) fn set_priority(&mut self, now: Time, priority: u32) {
        self.prioritised_at = now;
        self.settings.priority = priority;
        self.file.settings.priority = priority;
    }
}
