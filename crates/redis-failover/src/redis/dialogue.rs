//! The state of the protocol on one connection: which questions were sent, and what the replies mean.
//!
//! It reads and writes bytes, and has no socket.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use failover_core::addr::Addr;
use failover_core::event::{Health, ProbeSeq, Probed};
use failover_core::instance::{Facts, Fence, Link, Memory, MinReplicas, ReplicationId, Role};
use failover_core::node::GroupName;
use failover_core::time::Time;

use super::flavor::{CommandSet, ErrorKind, min_replicas};
use super::info::{self, FenceStatus, Replication, ServerInfo};
use super::key_count::KeyCount;
use super::mark_state::MarkState;
use super::resp::{Decoder, Frame, ReplyLimits};
use super::unannounced::{Announcement, Unannounced};

mod questions;

/// Why a connection can no longer be used.
#[derive(Debug)]
pub(super) enum Broken {
    /// The server or the network has closed it, or the one that waited for its mark.
    Ended,
    /// The data do not follow the protocol.
    Garbage(String),
    /// The server refuses all clients, for this reason, and closes the connection.
    Rejected(Health),
}

/// The question that the next reply belongs to.
#[derive(Debug)]
enum ExpectedReply {
    Login,
    Name,
    Server,
    Persistence,
    PingPeriod,
    AnnouncedHost,
    Keys,
    Memory,
    MinReplicas,
    Ping,
    Replication { seq: ProbeSeq, asked_at: Time },
    Role,
    Command,
    Rewrite,
}

/// The meaning of a reply.
#[derive(Debug)]
pub(super) enum ReplyMeaning {
    /// The reply is part of a result that is not complete yet.
    Partial,
    /// The result of a probe.
    Probe(ProbeSeq, Probed),
    /// The reply to a command.
    Command(Frame),
}

/// The fields are in this order in memory, because every reply needs the first ones.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Dialogue {
    /// Received data that were not read yet.
    pub(super) input: BytesMut,
    expected: VecDeque<ExpectedReply>,
    keys: KeyCount,
    memory_asked_at: Option<Time>,
    /// When `min_replicas` was read last; `None` to read it again.
    min_replicas_at: Option<Time>,
    last_reply: Option<Time>,
    min_replicas: Option<MinReplicas>,
    ping_period_secs: Option<u32>,
    /// Whether it keeps no append-only file. It is asked as long as this is `None`.
    has_no_log: Option<bool>,
    /// Whether its last answer showed a full copy. It is then asked whether it loads data, and for its keys.
    is_copying: bool,
    /// Its answer to that question in the current probe.
    is_loading: Option<bool>,
    /// The address of the socket, if the server was reached by a name.
    resolved_addr: Option<Arc<Addr>>,
    /// Its last known replication history.
    history: Option<ReplicationId>,
    /// Its last known memory usage.
    memory: Option<Memory>,
    server: Option<ServerInfo>,
    pub(super) mark: MarkState,
    announcement: Option<Announcement>,
    /// The reply to `PING` of the current probe.
    health: Option<Result<Health, String>>,
    decoder: Decoder,
    login_error: Option<String>,
    /// The facts of a LedisDB probe that waits for the reply to `ROLE`.
    awaiting_role: Option<(ProbeSeq, Probed)>,
    socket: SocketAddr,
    /// How the log names the server, if it is an instance of a group.
    instance: Option<(GroupName, Addr)>,
    /// Its `replica-announce-ip`, if it was reached by a name and has answered that question.
    pub(super) announced_host: Option<Box<str>>,
}

impl Dialogue {
    /// For a new connection to this address.
    pub(super) fn new(socket: SocketAddr) -> Self {
        Self {
            socket,
            instance: None,
            input: BytesMut::new(),
            decoder: Decoder::new(),
            expected: VecDeque::new(),
            server: None,
            mark: MarkState::Missing,
            announcement: None,
            history: None,
            resolved_addr: None,
            ping_period_secs: None,
            has_no_log: None,
            is_copying: false,
            is_loading: None,
            keys: KeyCount::default(),
            memory_asked_at: None,
            memory: None,
            min_replicas: None,
            min_replicas_at: None,
            last_reply: None,
            login_error: None,
            health: None,
            awaiting_role: None,
            announced_host: None,
        }
    }

    /// Records that the server was reached by a host name, so that its address is reported as well.
    pub(super) fn mark_reached_by_name(&mut self) {
        self.resolved_addr = Some(Arc::new(self.socket.into()));
    }

    /// Records which instance the server is. From then on, probe replies keep its entry in `unannounced` up to date.
    pub(super) fn belong_to(&mut self, group: &GroupName, addr: &Addr, unannounced: &Unannounced) {
        self.instance = Some((group.clone(), addr.clone()));
        self.announcement = Some(unannounced.of(addr));
    }

    /// The address of the connection.
    pub(super) fn socket(&self) -> SocketAddr {
        self.socket
    }

    /// The server's data about itself, as soon as they are read.
    pub(super) fn server(&self) -> Option<&ServerInfo> {
        self.server.as_ref()
    }

    /// The commands of this server.
    fn commands(&self) -> Option<&CommandSet> {
        self.server.as_ref().map(|server| &server.commands)
    }

    /// The time of the last valid reply.
    pub(super) fn last_reply(&self) -> Option<Time> {
        self.last_reply
    }

    /// Whether there are no open questions, and the server is known.
    pub(super) fn is_idle(&self) -> bool {
        self.server.is_some() && self.expected.is_empty() && self.input.is_empty()
    }

    /// The next result of a probe, or the end of the connection, from the data that have arrived.
    pub(super) fn next_probe(&mut self, now: Time) -> Option<Result<(ProbeSeq, Probed), Broken>> {
        loop {
            match self.next_frame()?.and_then(|frame| self.handle_reply(frame, now)) {
                Ok(ReplyMeaning::Partial | ReplyMeaning::Command(_)) => {}
                Ok(ReplyMeaning::Probe(seq, outcome)) => return Some(Ok((seq, outcome))),
                Err(broken) => return Some(Err(broken)),
            }
        }
    }

    /// The next reply, if it has arrived. The replies to one probe usually arrive together.
    pub(super) fn next_frame(&mut self) -> Option<Result<Frame, Broken>> {
        match self.decoder.decode(&mut self.input, &ReplyLimits::DEFAULT) {
            Ok(Some(frame)) => {
                if self.input.is_empty() {
                    // Thousands of idle connections should not keep their buffers.
                    self.input = BytesMut::new();
                }
                Some(Ok(frame))
            }
            Ok(None) => None,
            Err(error) => Some(Err(Broken::Garbage(error.to_string()))),
        }
    }

    /// Matches a reply to the oldest open question, and interprets it.
    pub(super) fn handle_reply(&mut self, frame: Frame, now: Time) -> Result<ReplyMeaning, Broken> {
        let Some(expect) = self.expected.pop_front() else {
            // A server that refuses a client sends the reason before any question.
            return Err(Broken::Garbage(match frame.refusal() {
                Some(refusal) => refusal.to_string(),
                None => "the server sent a reply without a request".to_owned(),
            }));
        };
        if matches!(expect, ExpectedReply::Login | ExpectedReply::Server) {
            self.check_not_rejected(&frame)?;
        }
        match expect {
            ExpectedReply::Login => {
                if let Some(error) = frame.refusal() {
                    self.login_error = Some(error.sentence().to_owned());
                }
            }
            ExpectedReply::Name => {}
            ExpectedReply::Server if matches!(self.mark, MarkState::Lost) => {
                return Err(Broken::Ended);
            }
            ExpectedReply::Server => {
                if let Some(text) = frame.text() {
                    self.note_server(text)?;
                }
            }
            ExpectedReply::Persistence => {
                self.has_no_log = frame.text().map_or(Some(false), info::has_no_log);
                self.is_loading = frame.text().map(info::is_loading);
            }
            ExpectedReply::PingPeriod => {
                self.ping_period_secs = setting(&frame).and_then(|secs| secs.parse().ok());
            }
            ExpectedReply::AnnouncedHost => self.announced_host = setting(&frame).map(Box::from),
            ExpectedReply::Keys => self.keys.note_reply(frame.text().and_then(info::keys)),
            ExpectedReply::Memory => self.memory = frame.text().and_then(info::memory),
            ExpectedReply::MinReplicas => {
                self.min_replicas = None;
                if let Frame::Array(pairs) = &frame {
                    self.min_replicas = min_replicas(pairs);
                }
            }
            ExpectedReply::Ping => self.health = Some(self.health_of(&frame)),
            ExpectedReply::Replication { seq, asked_at } => {
                let probed = self.probe_result(&frame, asked_at)?;
                self.last_reply = Some(now);
                if !matches!(self.expected.front(), Some(ExpectedReply::Role)) {
                    return Ok(ReplyMeaning::Probe(seq, probed));
                }
                self.awaiting_role = Some((seq, probed));
            }
            ExpectedReply::Role => {
                if let Some((seq, mut probed)) = self.awaiting_role.take() {
                    if let Probed::Replied { facts: Some(facts), .. } = &mut probed {
                        info::apply_role_reply(facts, &frame);
                    }
                    return Ok(ReplyMeaning::Probe(seq, probed));
                }
            }
            ExpectedReply::Command => {
                self.last_reply = Some(now);
                return Ok(ReplyMeaning::Command(frame));
            }
            ExpectedReply::Rewrite => self.warn_if_rewrite_refused(&frame),
        }
        Ok(ReplyMeaning::Partial)
    }

    /// Fails for an error that the server sends before it reads anything, which is not the reply to a question.
    fn check_not_rejected(&self, frame: &Frame) -> Result<(), Broken> {
        let Some(error) = frame.refusal() else { return Ok(()) };
        if error.kind() == ErrorKind::TooManyClients || error.sentence().starts_with("DENIED") {
            let health = error.health(self.login_error.as_deref()).map_err(Broken::Garbage)?;
            return Err(Broken::Rejected(health));
        }
        Ok(())
    }

    fn warn_if_rewrite_refused(&self, reply: &Frame) {
        if let (Some(sentence), Some((group, addr))) = (reply.refusal(), &self.instance) {
            tracing::warn!(
                %group,
                "{addr}: CONFIG REWRITE was refused: {sentence}; it forgets its new role when it restarts; start it with a \
                 configuration file that it may write"
            );
        }
    }

    /// Reads the server's data about itself.
    pub(super) fn note_server(&mut self, text: &[u8]) -> Result<(), Broken> {
        let server = ServerInfo::parse(text).map_err(|error| Broken::Garbage(error.to_string()))?;
        self.server = Some(server);
        Ok(())
    }

    /// Makes the next probe read the number of keys.
    pub(super) fn repeat_key_count(&mut self) {
        self.keys = KeyCount::default();
    }

    /// Notes a setting that this program has just changed, so that it does not have to be read.
    pub(super) fn note_min_replicas(&mut self, set: Option<MinReplicas>) {
        self.min_replicas = set;
        if set.is_none() {
            self.min_replicas_at = None;
        }
    }

    /// Adds the data that are not in the reply to `INFO replication`.
    pub(super) fn complete_facts(&mut self, facts: &mut Facts, fence: FenceStatus) {
        facts.ping_period_secs = self.ping_period_secs;
        facts.memory = self.memory;
        facts.log_is_empty |= self.has_no_log == Some(true) && facts.is_master();
        if self.min_replicas.is_some_and(|set| set.is_on() != fence.is_on) {
            // Somebody else has changed the setting.
            self.min_replicas_at = None;
        }
        facts.fence = self.min_replicas.map(|set| Fence { set, online: fence.online });
    }

    fn health_of(&self, frame: &Frame) -> Result<Health, String> {
        if let Some(refusal) = frame.refusal() {
            return refusal.health(self.login_error.as_deref());
        }
        if frame.text().is_some_and(|text| text.eq_ignore_ascii_case(b"PONG")) {
            return Ok(Health::Fine);
        }
        Err("its reply to PING is invalid".to_owned())
    }

    fn probe_result(&mut self, frame: &Frame, asked_at: Time) -> Result<Probed, Broken> {
        let health = self
            .health
            .take()
            .unwrap_or_else(|| Err("it skipped an answer".to_owned()))
            .map_err(Broken::Garbage)?;
        let (socket, is_loading) = (self.resolved_addr.clone(), self.is_loading.take());
        if let Some(refusal) = frame.refusal() {
            // A server that is busy or refuses the login also reports it here. One that only refuses this command is
            // treated like a refused login.
            let health = match (health, refusal.health(self.login_error.as_deref())) {
                (Health::Fine, Ok(health)) => health,
                (Health::Fine, Err(sentence)) => Health::Auth(sentence),
                (health, _) => health,
            };
            return Ok(Probed::Replied { health, facts: None, socket });
        }
        let Some(text) = frame.text() else {
            return Err(Broken::Garbage("its reply to INFO is not a string".to_owned()));
        };
        let Some(server) = &self.server else {
            return Ok(Probed::Replied { health, facts: None, socket });
        };
        let Replication { mut facts, fence, health: by_info, is_announced, stalled_link } =
            info::replication(text, server, self.history.as_ref(), asked_at)
                .map_err(|error| Broken::Garbage(error.to_string()))?;
        self.is_copying = matches!(facts.role, Role::Replica { link: Link::Syncing, .. })
            && !server.commands.has_split_state;
        if let (Role::Replica { link, .. }, Some(stalled), Some(false)) =
            (&mut facts.role, stalled_link, is_loading)
        {
            *link = stalled;
        }
        self.history.clone_from(&facts.replication_id);
        if let Some(announcement) = &mut self.announcement {
            announcement.note(is_announced);
        }
        self.complete_facts(&mut facts, fence);
        facts.run_id = facts.run_id.or_else(|| self.mark.get().cloned());
        facts.keys = self.keys.end_probe(facts.offset);
        let health = match (health, by_info) {
            // With `repl-diskless-load swapdb` it serves its old data meanwhile, but refuses a promotion.
            (Health::Fine, Health::Fine) if self.is_copying && is_loading == Some(true) => {
                Health::Loading
            }
            (Health::Fine, by_info) => by_info,
            (health, _) => health,
        };
        Ok(Probed::Replied { health, facts: Some(Box::new(facts)), socket })
    }
}

/// The first value in a reply to `CONFIG GET`.
fn setting(frame: &Frame) -> Option<&str> {
    let Frame::Array(pairs) = frame else { return None };
    std::str::from_utf8(pairs.get(1)?.text()?).ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const SERVER: &[u8] = include_bytes!("../../tests/fixtures/info/redis-7.0-server.txt");
    const COPYING: &str = include_str!("../../tests/fixtures/info/redis-7.0-replica-syncing.txt");

    /// The link and the health of a replica whose copy has been silent for that long.
    fn probe(dialogue: &mut Dialogue, silent_secs: u32, persistence: &str) -> (Link, Health) {
        let field = "master_sync_last_io_seconds_ago";
        let replication = COPYING.replace(&format!("{field}:0"), &format!("{field}:{silent_secs}"));
        dialogue.encode_probe(1, Time::ZERO);
        loop {
            let text = match dialogue.expected.front() {
                Some(ExpectedReply::Ping) => "PONG",
                Some(ExpectedReply::Persistence) => persistence,
                Some(ExpectedReply::Replication { .. }) => &replication,
                Some(_) => "",
                None => panic!("the probe has ended without a link"),
            };
            let reply =
                dialogue.handle_reply(Frame::Bulk(Bytes::from(text.to_owned())), Time::ZERO);
            if let Ok(ReplyMeaning::Probe(_, Probed::Replied { facts: Some(facts), health, .. })) =
                reply
                && let Role::Replica { link, .. } = facts.role
            {
                return (link, health);
            }
        }
    }

    #[test]
    fn a_silent_copy_is_a_lost_link_unless_the_replica_is_loading_it() {
        let mut dialogue = Dialogue::new(SocketAddr::from(([127, 0, 0, 1], 6379)));
        assert!(dialogue.note_server(SERVER).is_ok());
        for (silent_secs, persistence, expected) in [
            (2, "loading:0", (Link::Syncing, Health::Fine)),
            (3, "loading:0", (Link::Down { since_secs: None }, Health::Fine)),
            (9, "loading:0\r\nasync_loading:1", (Link::Syncing, Health::Loading)),
            (9, "loading:1", (Link::Syncing, Health::Loading)),
        ] {
            assert_eq!(probe(&mut dialogue, silent_secs, persistence), expected, "{persistence}");
        }
    }
}
