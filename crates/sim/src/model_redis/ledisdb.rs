//! What is different about a model server that is LedisDB.
//!
//! LedisDB counts its writes and keeps them in a log. It has no run id or replication id, and forgets its role on exit. A
//! replica continues from its own offset, regardless of its data. A replica that is ahead of its master retries without a
//! pause until the master has more. `SLAVEOF … RESTART` drops all data, immediately and at every reconnect. Links never time
//! out. While a replica connects, commands that read or change its role block. See `copies` for full copies.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::event::CommandId;
use failover_core::instance::{Facts, Flavor, Link, Role};
use failover_core::time::Time;

use super::replication::{MasterLink, ReplicaFeed};
use super::{Conn, Effect, Kept, Message, Part, Running, Server, ServerMessage, StreamPiece};

mod copies;

use copies::Reading;

/// How long a replica waits before it retries an unreachable master.
const RETRY: Duration = Duration::from_secs(3);
/// A real replica retries at once when it is refused. The model waits, so that a run terminates.
const ASTRAY_RETRY: Duration = Duration::from_millis(20);
/// Such a replica reports its link as down one time in this many.
const FLICKER: u64 = 4;
/// One in this many reconnecting replicas loses its registration when the master notices that the old connection ended.
const UNLISTED: u64 = 4;
const NO_RELINK: &str = "LedisDB 0.5 cannot reconnect to its master";
const NO_FENCE: &str = "ledisdb 0.5 has no setting for how many replicas must acknowledge a write";
const LESS: &str = "it has less than when it was elected";
const READS: &str = "it reads a full copy, and would end its process if it was told anything now";
const BEYOND: &str = "it is beyond the place at which its new master began";

/// The state specific to a LedisDB server.
#[derive(Debug)]
pub(super) struct Own {
    /// As a master it refuses every write.
    pub(super) read_only: bool,
    /// The server takes a full copy whenever it connects to its master.
    restart: bool,
    /// The log begins after this write. Earlier writes came with a full copy.
    log_from: u64,
    /// The snapshot that is sent for every full copy.
    snapshot: Option<Vec<Kept>>,
    reading: Option<Reading>,
    retry_at: Time,
    /// The servers that have connected as replicas before.
    known: BTreeSet<usize>,
    /// The requests that are blocked until the server has connected to its master.
    waiting: VecDeque<HeldMessage>,
    unlocked_at: Option<Time>,
}

impl Own {
    pub(super) fn new() -> Self {
        Self {
            read_only: false,
            restart: false,
            log_from: 0,
            snapshot: None,
            reading: None,
            retry_at: Time::ZERO,
            known: BTreeSet::new(),
            waiting: VecDeque::new(),
            unlocked_at: None,
        }
    }
}

#[derive(Debug)]
enum HeldMessage {
    /// A probe or a command.
    For(Message),
    /// The report of the state after a command, with the offset before it.
    Report { conn: Conn, id: CommandId, was: Option<u64> },
}

impl Server {
    /// Whether it is LedisDB.
    pub fn is_ledisdb(&self) -> bool {
        self.settings.flavor == Flavor::Ledisdb
    }

    /// Whether it is a master that does not refuse every write.
    pub fn takes_writes(&self) -> bool {
        self.part == Part::Master && !self.own.read_only
    }

    /// Whether the server is connecting to its master, which blocks role queries until the master answers.
    pub(crate) fn is_locked(&self) -> bool {
        let connects =
            matches!((self.part, self.link), (Part::Replica(_), MasterLink::Asking { .. }));
        self.is_ledisdb() && connects
    }

    /// When the server last handled a blocked request.
    pub(crate) fn unlocked_at(&self) -> Option<Time> {
        self.own.unlocked_at
    }

    /// Queues a message that must wait until the server has connected. Returns any other message.
    pub(super) fn unless_locked(&mut self, message: Message) -> Option<Message> {
        let waits = matches!(message, Message::Ask { .. } | Message::Order { .. });
        if !waits || !self.is_locked() {
            return Some(message);
        }
        self.own.waiting.push_back(HeldMessage::For(message));
        None
    }

    /// Handles the blocked requests.
    pub(super) fn unlock(&mut self, now: Time, fresh_id: u64, out: &mut Vec<Effect>) {
        while !self.is_locked()
            && let Some(waiting) = self.own.waiting.pop_front()
        {
            self.own.unlocked_at = Some(now);
            match waiting {
                HeldMessage::For(message) => self.act(now, message, fresh_id, out),
                HeldMessage::Report { conn, id, was } => self.report(now, (conn, id), was, out),
            }
        }
    }

    /// Executes a command, and reports the resulting state.
    pub(super) fn obey_and_report(
        &mut self,
        now: Time,
        command: &Command,
        (conn, id): (Conn, CommandId),
        epoch: u64,
        out: &mut Vec<Effect>,
    ) {
        let done = self.slaveof_as_told(now, command, epoch, out);
        match done {
            // A dead server sends no reply.
            _ if self.running == Running::Dead => {}
            Err(why) => {
                self.say(
                    now,
                    ServerMessage::Done { conn, id, done: Err(why), unwritten: false },
                    out,
                );
            }
            Ok(was) if self.is_locked() => {
                self.own.waiting.push_front(HeldMessage::Report { conn, id, was });
            }
            Ok(was) => self.report(now, (conn, id), was, out),
        }
    }

    fn report(
        &mut self,
        now: Time,
        (conn, id): (Conn, CommandId),
        was: Option<u64>,
        out: &mut Vec<Effect>,
    ) {
        let facts = Facts { second_offset: was, ..self.facts(now, now) };
        let done = Ok(Box::new(facts));
        self.say(now, ServerMessage::Done { conn, id, done, unwritten: false }, out);
    }

    /// Returns the offset before the command, if the command reads it.
    fn slaveof_as_told(
        &mut self,
        now: Time,
        command: &Command,
        epoch: u64,
        out: &mut Vec<Effect>,
    ) -> Result<Option<u64>, &'static str> {
        let was = self.offset;
        if self.is_reading() {
            return Err(READS);
        }
        match command {
            Command::Snapshot => {
                self.make_snapshot();
                Ok(None)
            }
            Command::Promote { at_least: Some(least), .. } if was < *least => Err(LESS),
            Command::Promote { .. } => {
                let was = (self.part != Part::Master).then_some(was);
                let (is_new, synced) = (!self.takes_writes(), self.synced());
                self.slaveof_no_one(now, false, out);
                if is_new {
                    out.push(Effect::Promoted { epoch, synced });
                }
                Ok(was)
            }
            Command::Unpause => {
                self.slaveof_no_one(now, false, out);
                Ok(None)
            }
            Command::Pause { .. } | Command::Demote { .. } | Command::Part => {
                self.slaveof_no_one(now, true, out);
                Ok(None)
            }
            Command::Fence { .. } => Err(NO_FENCE),
            Command::Relink => Err(NO_RELINK),
            Command::Follow { master, keep, .. } => {
                let Some(of) = self.addrs.iter().position(|addr| addr == master) else {
                    return Ok(None);
                };
                match keep {
                    Keep::UpTo(at) if was > *at => return Err(BEYOND),
                    Keep::UpTo(_) if self.part == Part::Replica(of) => return Ok(None),
                    Keep::UpTo(_) | Keep::Nothing | Keep::Common => {}
                }
                self.slaveof(now, of, *keep == Keep::Nothing, out);
                Ok(Some(was))
            }
        }
    }

    /// An operator changes the role manually.
    pub(super) fn slaveof_by_hand(&mut self, now: Time, command: &Command, out: &mut Vec<Effect>) {
        match command {
            Command::Promote { .. } => self.slaveof_no_one(now, false, out),
            Command::Follow { master, keep, .. } => {
                if let Some(of) = self.addrs.iter().position(|addr| addr == master) {
                    self.slaveof(now, of, *keep == Keep::Nothing, out);
                }
            }
            Command::Demote { .. }
            | Command::Part
            | Command::Relink
            | Command::Pause { .. }
            | Command::Unpause
            | Command::Snapshot
            | Command::Fence { .. } => {}
        }
    }

    /// Starts following a server. The server keeps its own replicas.
    fn slaveof(&mut self, now: Time, of: usize, restart: bool, out: &mut Vec<Effect>) {
        if self.dies_of_an_order(now, out) {
            return;
        }
        self.leave_master(out);
        self.part = Part::Replica(of);
        self.own.read_only = false;
        self.own.restart = restart;
        self.down_since.get_or_insert(now);
        self.ask_for(!restart, now, out);
    }

    /// Stops following a master. The server keeps its own replicas.
    fn slaveof_no_one(&mut self, now: Time, read_only: bool, out: &mut Vec<Effect>) {
        if self.dies_of_an_order(now, out) {
            return;
        }
        self.leave_master(out);
        self.part = Part::Master;
        self.link = MasterLink::Down;
        self.down_since = None;
        self.own.read_only = read_only;
        self.own.restart = false;
    }

    /// Runs once a second, and reconnects to the master if that is due.
    pub(super) fn look_for_master(&mut self, now: Time, out: &mut Vec<Effect>) {
        if matches!(self.link, MasterLink::Down) && now >= self.own.retry_at {
            self.ask_for(!self.own.restart, now, out);
        }
    }

    /// Starts a new process with the data on disk and the role from its flags.
    pub(super) fn begin_with_log(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.offset = u64::try_from(self.data.len()).unwrap_or(u64::MAX);
        let log_from = self.own.log_from.min(self.offset);
        let snapshot = self.own.snapshot.take();
        self.own = Own { log_from, snapshot, ..Own::new() };
        self.replid = 0;
        self.synced = self.offset > 0;
        self.down_since = Some(now);
        self.ask_for(true, now, out);
    }

    /// Closes the connections that the host had accepted for a process that has ended.
    pub(super) fn turn_away(&mut self, out: &mut Vec<Effect>) {
        self.own.waiting.clear();
        for message in self.inbox.drain(..) {
            if let Message::Psync { .. } = message {
                super::refuse(&message, out);
            }
        }
    }

    /// The number of the last write in the log. It is 0 if the log is empty, even if the server has
    /// data.
    fn last_logged(&self) -> u64 {
        if self.offset > self.own.log_from { self.offset } else { 0 }
    }

    fn is_log_empty(&self) -> bool {
        self.offset > 0 && self.last_logged() == 0
    }

    /// A replica requests the writes after its last one, or a full copy.
    pub(super) fn serve_log(
        &mut self,
        now: Time,
        (from, link): (usize, u64),
        place: Option<u64>,
        fresh_id: u64,
        out: &mut Vec<Effect>,
    ) {
        let before = self.attached.get(&from).filter(|feed| feed.link == link);
        let is_first = self.own.known.insert(from);
        let listed = before.map(|feed| feed.listed);
        let listed = listed.unwrap_or(is_first || !fresh_id.is_multiple_of(UNLISTED));
        let last = self.last_logged();
        // A replica at the end of the log waits there, even if the log is empty.
        let logged = |at: u64| at >= self.own.log_from || at == last;
        let online = place.is_some_and(logged);
        let feed = ReplicaFeed { link, online, acked_at: now, listed };
        let send = |message| Effect::Send { to: from, message };
        match place {
            Some(at) if at > last => {
                self.attached.remove(&from);
                out.push(send(Message::Ahead { link }));
            }
            Some(at) if online => {
                self.attached.insert(from, feed);
                out.push(send(Message::Continue { link, replid: self.replid }));
                let from = if at == last { self.data.len() } else { index(at) };
                for (end, kept) in (at + 1..).zip(self.data.iter().skip(from)) {
                    let piece = StreamPiece { end, value: Some(kept.value) };
                    out.push(send(Message::Stream { link, piece }));
                }
            }
            Some(_) | None => {
                self.attached.insert(from, feed);
                out.push(send(Message::FullSync { link }));
                out.push(Effect::Copy { to: from, link });
            }
        }
    }

    /// Appends a write to the log, and forwards it to the replicas.
    pub(super) fn log(&mut self, now: Time, piece: StreamPiece, out: &mut Vec<Effect>) {
        self.data.extend(piece.value.map(|value| Kept { value, at: now }));
        self.offset = piece.end;
        for (to, feed) in self.attached.iter().filter(|(_, feed)| feed.online) {
            let message = Message::Stream { link: feed.link, piece };
            out.push(Effect::Send { to: *to, message });
        }
    }

    /// Something arrives on the link to the master.
    pub(super) fn hear_log(&mut self, now: Time, message: Message, out: &mut Vec<Effect>) {
        match message {
            Message::Continue { .. } => self.linked(now),
            Message::FullSync { .. } => self.link = MasterLink::Syncing { since: now },
            Message::Snapshot { link, data, .. } => self.begin_reading(link, data, out),
            Message::Taken { link } => self.end_reading(now, link, out),
            Message::Rejected { .. } => {
                self.link = MasterLink::Down;
                self.own.retry_at = now + RETRY;
            }
            // A replica that loads a copy does not read its connection. It asks again afterwards.
            Message::Ahead { .. } if self.is_reading() => {}
            Message::Ahead { link } => {
                self.link = MasterLink::Astray;
                self.down_since.get_or_insert(now);
                let message = Message::Again { link };
                out.push(Effect::Remind { after: ASTRAY_RETRY, message });
            }
            Message::Again { .. } => {
                if self.link == MasterLink::Astray {
                    self.ask_for(!self.own.restart, now, out);
                }
            }
            Message::Stream { piece, .. } if self.link_up() => {
                if piece.end == self.offset + 1 {
                    self.log(now, piece, out);
                } else {
                    // The missing writes are no longer in the log.
                    self.leave_master(out);
                    self.ask_for(false, now, out);
                }
            }
            Message::LinkLost { .. } if self.is_cut_while_reading() => {}
            Message::LinkLost { .. } => {
                self.down_since.get_or_insert(now);
                self.ask_for(!self.own.restart, now, out);
            }
            Message::Stream { .. }
            | Message::Ask { .. }
            | Message::Order { .. }
            | Message::Write { .. }
            | Message::Psync { .. }
            | Message::Ack { .. }
            | Message::Detach { .. }
            | Message::Copied { .. }
            | Message::Loaded { .. }
            | Message::Quick { .. }
            | Message::Say { .. }
            | Message::PauseOver => {}
        }
    }

    fn linked(&mut self, now: Time) {
        self.link = MasterLink::Up { last_io: now };
        self.linked_at = now;
        self.down_since = None;
        self.synced = true;
    }

    /// Replaces the data, without a log of it. The next writes that the server's own replicas request do not exist.
    fn hold(&mut self, data: Vec<Kept>, out: &mut Vec<Effect>) {
        self.offset = u64::try_from(data.len()).unwrap_or(u64::MAX);
        self.data = data;
        self.own.log_from = 0;
        for (to, feed) in std::mem::take(&mut self.attached) {
            out.push(Effect::Send { to, message: Message::Ahead { link: feed.link } });
        }
    }

    /// The facts that the program reads from the server.
    pub(super) fn facts_of_log(&self, now: Time, asked_at: Time) -> Facts {
        let role = match self.part {
            Part::Master => {
                let listed = self.attached.iter().filter(|(_, feed)| feed.listed);
                Role::Master {
                    replicas: listed.map(|(from, _)| self.addrs[*from].clone()).collect(),
                }
            }
            Part::Replica(of) => {
                let down = Link::Down { since_secs: (self.offset > 0).then_some(0) };
                let flickers = (now.as_micros() / 1_000).is_multiple_of(FLICKER);
                let link = match self.link {
                    MasterLink::Up { .. } => Link::Up { last_io_secs: 0 },
                    MasterLink::Astray if !flickers => Link::Up { last_io_secs: 0 },
                    MasterLink::Syncing { .. } => Link::Syncing,
                    MasterLink::Astray | MasterLink::Down | MasterLink::Asking { .. } => down,
                };
                Role::Replica { master: self.addrs[of].clone(), link }
            }
        };
        Facts {
            asked_at,
            flavor: Flavor::Ledisdb,
            version: self.version.clone(),
            run_id: None,
            role,
            replication_id: None,
            second_replication_id: None,
            second_offset: None,
            offset: self.offset,
            priority: self.settings.priority,
            ping_period_secs: None,
            can_pause_writes: true,
            read_only: self.part == Part::Master && self.own.read_only,
            log_is_empty: self.is_log_empty(),
            memory: None,
            is_clustered: false,
            backlog_from: (self.last_logged() > 0).then_some(self.own.log_from),
            keys: None,
            fence: None,
        }
    }
}

fn index(at: u64) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX)
}
