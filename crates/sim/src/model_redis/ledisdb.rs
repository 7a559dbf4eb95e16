//! What is different about a model server that is LedisDB.
//!
//! LedisDB counts its writes and keeps them in a log. It has no run id or replication id, and forgets its role on exit. A
//! replica continues from its own offset, regardless of its data. A replica that is ahead of its master retries without a
//! pause until the master has more. `SLAVEOF … RESTART` drops all data, immediately and at every reconnect. Links never time
//! out. While a replica connects, a change of its role blocks, and so does everything after it. See `copies` for full copies.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::event::CommandId;
use failover_core::instance::{Facts, Flavor, Link, Role};
use failover_core::time::Time;

use super::commands::FOLLOWS_ITSELF;
use super::replication::{MasterLink, ReplicaFeed};
use super::{
    Conn, Effect, Message, ModelRole, ProcessState, Server, ServerMessage, StoredWrite, StreamPiece,
};

mod copies;

use copies::LoadingCopy;

/// How long a replica waits before it retries an unreachable master.
const RETRY: Duration = Duration::from_secs(3);
/// A real replica retries at once when it is refused. The model waits, so that a run terminates.
const AHEAD_RETRY: Duration = Duration::from_millis(20);
/// Such a replica reports its link as down one time in this many.
const FLICKER_ONE_IN: u64 = 4;
/// One in this many reconnecting replicas loses its registration when the master notices that the old connection ended.
const UNLISTED_ONE_IN: u64 = 4;
const NO_RELINK: &str = "LedisDB 0.5 cannot reconnect to its master";
const NO_FENCE: &str = "ledisdb 0.5 has no setting for how many replicas must acknowledge a write";
const BEHIND_ELECTED_OFFSET: &str = "it has less than when it was elected";
const LOADING_COPY: &str =
    "it reads a full copy, and would end its process if it was told anything now";
const HAS_OWN_WRITES: &str = "it accepts writes that its new master does not have";
const AHEAD_OF_NEW_MASTER: &str = "it is beyond the place at which its new master began";

/// The state specific to a LedisDB server.
#[derive(Debug)]
pub(super) struct LedisdbState {
    /// As a master it refuses every write.
    pub(super) read_only: bool,
    /// The server takes a full copy whenever it connects to its master.
    restart: bool,
    /// The log begins after this write. Earlier writes came with a full copy.
    log_from: u64,
    /// The snapshot that is sent for every full copy.
    snapshot: Option<Vec<StoredWrite>>,
    loading_copy: Option<LoadingCopy>,
    retry_at: Time,
    /// The servers that have connected as replicas before.
    known_replicas: BTreeSet<usize>,
    /// The requests that are blocked until the server has connected to its master.
    waiting: VecDeque<Message>,
    unlocked_at: Option<Time>,
}

impl LedisdbState {
    pub(super) fn new() -> Self {
        Self {
            read_only: false,
            restart: false,
            log_from: 0,
            snapshot: None,
            loading_copy: None,
            retry_at: Time::ZERO,
            known_replicas: BTreeSet::new(),
            waiting: VecDeque::new(),
            unlocked_at: None,
        }
    }
}

impl Server {
    /// Whether it is LedisDB.
    pub fn is_ledisdb(&self) -> bool {
        self.settings.flavor == Flavor::Ledisdb
    }

    /// Whether it is a master that does not refuse every write.
    pub fn takes_writes(&self) -> bool {
        self.role == ModelRole::Master && !self.ledisdb.read_only
    }

    /// Whether the server is connecting to its master, which blocks a change of role until the master answers.
    pub(crate) fn is_locked(&self) -> bool {
        let connects = matches!(
            (self.role, self.link),
            (ModelRole::Replica(_), MasterLink::Connecting { .. })
        );
        self.is_ledisdb() && connects
    }

    /// Whether a change of role is waiting, so that the server answers nothing.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.ledisdb.waiting.is_empty()
    }

    /// When the server last handled a blocked request.
    pub(crate) fn unlocked_at(&self) -> Option<Time> {
        self.ledisdb.unlocked_at
    }

    /// Queues a message that must wait until the server has connected. Returns any other message.
    pub(super) fn queue_if_locked(&mut self, message: Message) -> Option<Message> {
        let waits = matches!(message, Message::Command { .. })
            || self.is_blocked() && matches!(message, Message::Probe { .. });
        if !waits || !self.is_locked() {
            return Some(message);
        }
        self.ledisdb.waiting.push_back(message);
        None
    }

    /// Handles the blocked requests. One of them may block the rest again.
    pub(super) fn unlock(&mut self, now: Time, fresh_id: u64, out: &mut Vec<Effect>) {
        if self.is_locked() {
            return;
        }
        for message in std::mem::take(&mut self.ledisdb.waiting) {
            self.ledisdb.unlocked_at = Some(now);
            if let Some(message) = self.queue_if_locked(message) {
                self.dispatch(now, message, fresh_id, out);
            }
        }
    }

    /// Executes a command, and reports the resulting state.
    pub(super) fn run_command_and_report(
        &mut self,
        now: Time,
        command: &Command,
        (conn, id): (Conn, CommandId),
        epoch: u64,
        out: &mut Vec<Effect>,
    ) {
        let done = self.run_ledisdb_command(now, command, epoch, out);
        // A dead server sends no reply.
        if self.running != ProcessState::Dead {
            let report = |was| Box::new(Facts { second_offset: was, ..self.facts(now, now) });
            let done = done.map(report);
            self.send_reply(now, ServerMessage::Done { conn, id, done, unwritten: false }, out);
        }
    }

    /// Returns the offset before the command, if the command reads it.
    fn run_ledisdb_command(
        &mut self,
        now: Time,
        command: &Command,
        epoch: u64,
        out: &mut Vec<Effect>,
    ) -> Result<Option<u64>, &'static str> {
        let was = self.offset;
        if self.is_loading_copy() {
            return Err(LOADING_COPY);
        }
        match command {
            Command::Snapshot => {
                self.make_snapshot();
                Ok(None)
            }
            Command::Promote { at_least: Some(least), .. } if was < *least => {
                Err(BEHIND_ELECTED_OFFSET)
            }
            Command::Promote { .. } => {
                let was = (self.role != ModelRole::Master).then_some(was);
                let (is_new, synced) = (!self.takes_writes(), self.is_synced());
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
            Command::Follow { master, master_run_id, keep } => {
                if *master_run_id == Some(self.run_id_text()) {
                    return Err(FOLLOWS_ITSELF);
                }
                let Some(of) = self.find_peer(master) else {
                    return Ok(None);
                };
                match keep {
                    Keep::UpTo(at) if was > *at => return Err(AHEAD_OF_NEW_MASTER),
                    Keep::UpTo(_) if self.takes_writes() => return Err(HAS_OWN_WRITES),
                    Keep::UpTo(_) if self.role == ModelRole::Replica(of) => return Ok(None),
                    Keep::UpTo(_) | Keep::Nothing | Keep::Common => {}
                }
                self.by_name = master.is_name();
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
                if let Some(of) = self.find_peer(master) {
                    self.by_name = master.is_name();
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
        if self.crash_if_loading_copy(now, out) {
            return;
        }
        self.leave_master(out);
        self.role = ModelRole::Replica(of);
        self.ledisdb.read_only = false;
        self.ledisdb.restart = restart;
        self.down_since.get_or_insert(now);
        self.request_sync(!restart, now, out);
    }

    /// Stops following a master. The server keeps its own replicas.
    fn slaveof_no_one(&mut self, now: Time, read_only: bool, out: &mut Vec<Effect>) {
        if self.crash_if_loading_copy(now, out) {
            return;
        }
        self.leave_master(out);
        self.role = ModelRole::Master;
        self.link = MasterLink::Down;
        self.down_since = None;
        self.ledisdb.read_only = read_only;
        self.ledisdb.restart = false;
    }

    /// Runs once a second, and reconnects to the master if that is due.
    pub(super) fn reconnect_if_due(&mut self, now: Time, out: &mut Vec<Effect>) {
        if matches!(self.link, MasterLink::Down) && now >= self.ledisdb.retry_at {
            self.request_sync(!self.ledisdb.restart, now, out);
        }
    }

    /// Starts a new process with the data on disk and the role from its flags.
    pub(super) fn start_ledisdb(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.offset = u64::try_from(self.data.len()).unwrap_or(u64::MAX);
        let log_from = self.ledisdb.log_from.min(self.offset);
        let snapshot = self.ledisdb.snapshot.take();
        self.ledisdb = LedisdbState { log_from, snapshot, ..LedisdbState::new() };
        self.replid = 0;
        self.synced = self.offset > 0;
        self.down_since = Some(now);
        self.request_sync(true, now, out);
    }

    /// Closes the connections that the host had accepted for a process that has ended.
    pub(super) fn reject_pending(&mut self, out: &mut Vec<Effect>) {
        self.ledisdb.waiting.clear();
        for message in self.inbox.drain(..) {
            if let Message::Psync { .. } = message {
                super::conns::refuse(&message, out);
            }
        }
    }

    /// The number of the last write in the log. It is 0 if the log is empty, even if the server has
    /// data.
    fn last_logged(&self) -> u64 {
        if self.offset > self.ledisdb.log_from { self.offset } else { 0 }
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
        let is_first = self.ledisdb.known_replicas.insert(from);
        let listed = before.map(|feed| feed.listed);
        let listed = listed.unwrap_or(is_first || !fresh_id.is_multiple_of(UNLISTED_ONE_IN));
        let last = self.last_logged();
        // A replica at the end of the log waits there, even if the log is empty.
        let logged = |at: u64| at >= self.ledisdb.log_from || at == last;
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
    pub(super) fn append_to_log(&mut self, now: Time, piece: StreamPiece, out: &mut Vec<Effect>) {
        self.data.extend(piece.value.map(|value| StoredWrite { value, at: now }));
        self.offset = piece.end;
        for (to, feed) in self.attached.iter().filter(|(_, feed)| feed.online) {
            let message = Message::Stream { link: feed.link, piece };
            out.push(Effect::Send { to: *to, message });
        }
    }

    /// Something arrives on the link to the master.
    pub(super) fn handle_ledisdb_link_message(
        &mut self,
        now: Time,
        message: Message,
        out: &mut Vec<Effect>,
    ) {
        match message {
            Message::Continue { .. } => self.set_ledisdb_link_up(now),
            Message::FullSync { .. } => self.link = MasterLink::Syncing { since: now },
            Message::Snapshot { link, data, .. } => self.begin_loading_copy(link, data, out),
            Message::CopyLoaded { link } => self.finish_loading_copy(now, link, out),
            Message::Rejected { .. } => {
                self.link = MasterLink::Down;
                self.ledisdb.retry_at = now + RETRY;
            }
            // A replica that loads a copy does not read its connection. It asks again afterwards.
            Message::Ahead { .. } if self.is_loading_copy() => {}
            Message::Ahead { link } => {
                self.link = MasterLink::AheadOfMaster;
                self.down_since.get_or_insert(now);
                let message = Message::Retry { link };
                out.push(Effect::Timer { after: AHEAD_RETRY, message });
            }
            Message::Retry { .. } => {
                if self.link == MasterLink::AheadOfMaster {
                    self.request_sync(!self.ledisdb.restart, now, out);
                }
            }
            Message::Stream { piece, .. } if self.is_link_up() => {
                if piece.end == self.offset + 1 {
                    self.append_to_log(now, piece, out);
                } else {
                    // The missing writes are no longer in the log.
                    self.leave_master(out);
                    self.request_sync(false, now, out);
                }
            }
            Message::LinkLost { .. } if self.defer_link_loss() => {}
            Message::LinkLost { .. } => {
                self.down_since.get_or_insert(now);
                self.request_sync(!self.ledisdb.restart, now, out);
            }
            Message::Stream { .. }
            | Message::Probe { .. }
            | Message::Command { .. }
            | Message::Write { .. }
            | Message::Psync { .. }
            | Message::Ack { .. }
            | Message::Detach { .. }
            | Message::Copied { .. }
            | Message::Loaded { .. }
            | Message::Quick { .. }
            | Message::DelayedReply { .. }
            | Message::PauseOver => {}
        }
    }

    fn set_ledisdb_link_up(&mut self, now: Time) {
        self.link = MasterLink::Up { last_io: now };
        self.linked_at = now;
        self.down_since = None;
        self.synced = true;
    }

    /// Replaces the data, without a log of it. The next writes that the server's own replicas request do not exist.
    fn replace_data(&mut self, data: Vec<StoredWrite>, out: &mut Vec<Effect>) {
        self.offset = u64::try_from(data.len()).unwrap_or(u64::MAX);
        self.data = data;
        self.ledisdb.log_from = 0;
        for (to, feed) in std::mem::take(&mut self.attached) {
            out.push(Effect::Send { to, message: Message::Ahead { link: feed.link } });
        }
    }

    /// The facts that the program reads from the server.
    pub(super) fn ledisdb_facts(&self, now: Time, asked_at: Time) -> Facts {
        let role = match self.role {
            ModelRole::Master => {
                let listed = self.attached.iter().filter(|(_, feed)| feed.listed);
                Role::Master {
                    replicas: listed.map(|(from, _)| self.addrs[*from].clone()).collect(),
                }
            }
            ModelRole::Replica(of) => {
                let down = Link::Down { since_secs: (self.offset > 0).then_some(0) };
                let flickers = (now.as_micros() / 1_000).is_multiple_of(FLICKER_ONE_IN);
                let link = match self.link {
                    MasterLink::Up { .. } => Link::Up { last_io_secs: 0 },
                    MasterLink::AheadOfMaster if !flickers => Link::Up { last_io_secs: 0 },
                    MasterLink::Syncing { .. } => Link::Syncing,
                    MasterLink::AheadOfMaster
                    | MasterLink::Down
                    | MasterLink::Connecting { .. } => down,
                };
                Role::Replica { master: self.master_addr(of), link }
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
            read_only: self.role == ModelRole::Master && self.ledisdb.read_only,
            log_is_empty: self.is_log_empty(),
            memory: None,
            is_clustered: false,
            backlog_from: (self.last_logged() > 0).then_some(self.ledisdb.log_from),
            keys: None,
            fence: None,
        }
    }
}

fn index(at: u64) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX)
}
