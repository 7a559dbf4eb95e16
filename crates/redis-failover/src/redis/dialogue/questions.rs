//! What is sent on a connection, and how often each question is asked.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use failover_core::event::ProbeSeq;
use failover_core::time::Time;
use secrecy::ExposeSecret;

use super::{Dialogue, ExpectedReply};
use crate::redis::flavor::MIN_REPLICAS_NAMES;
use crate::redis::login::Login;
use crate::redis::resp::encode_command;

/// The name of this program in `CLIENT LIST`.
const CLIENT_NAME: &str = "redis-failover";
/// How often settings are read that others may change. Most changes are visible in `INFO` at once.
const MIN_REPLICAS_PERIOD: Duration = Duration::from_secs(10);
/// How often the memory usage is read. Data do not grow much faster than that.
const MEMORY_INTERVAL: Duration = Duration::from_secs(10);
/// The usual probe: `PING` and `INFO replication`.
const BASIC_PROBE: &[u8] = b"*1\r\n$4\r\nPING\r\n*2\r\n$4\r\nINFO\r\n$11\r\nreplication\r\n";
/// Maximum number of open questions on a connection.
const EXPECTED_MAX: usize = 64;

impl Dialogue {
    /// The bytes of the login and the first probe, for one write.
    pub(crate) fn encode_greeting(&mut self, login: &Login, seq: ProbeSeq, now: Time) -> Bytes {
        let mut out = BytesMut::new();
        if let Some(password) = &login.password {
            let password = password.expose_secret();
            match &login.user {
                Some(user) => encode_command(&mut out, &["AUTH", user, password]),
                None => encode_command(&mut out, &["AUTH", password]),
            }
            self.expected.push_back(ExpectedReply::Login);
        }
        self.write_probe(&mut out, seq, now);
        out.freeze()
    }

    /// The bytes of a probe. Empty if too many questions are open: another one would not help.
    pub(crate) fn encode_probe(&mut self, seq: ProbeSeq, now: Time) -> Bytes {
        if self.expected.len() >= EXPECTED_MAX {
            return Bytes::new();
        }
        if now < self.basic_probe_until() {
            self.expect_basic_probe(seq, now);
            return Bytes::from_static(BASIC_PROBE);
        }
        let mut out = BytesMut::with_capacity(128);
        self.write_probe(&mut out, seq, now);
        out.freeze()
    }

    /// Until when the usual probe is sufficient. In the past if there is more to ask.
    fn basic_probe_until(&self) -> Time {
        let is_usual = self.has_no_log.is_some()
            && !self.is_copying
            && self.commands().is_some_and(|commands| !commands.has_split_state);
        match (self.min_replicas_at, self.memory_asked_at) {
            (Some(min_replicas), Some(memory)) if is_usual => self
                .keys
                .due_at()
                .min(min_replicas + MIN_REPLICAS_PERIOD)
                .min(memory + MEMORY_INTERVAL),
            _ => Time::ZERO,
        }
    }

    fn expect_basic_probe(&mut self, seq: ProbeSeq, asked_at: Time) {
        if self.expected.is_empty() {
            // `clear` moves the ring buffer back to its start, so that the next entries use the same memory again.
            self.expected.clear();
        }
        self.expected.push_back(ExpectedReply::Ping);
        self.expected.push_back(ExpectedReply::Replication { seq, asked_at });
    }

    fn write_probe(&mut self, out: &mut BytesMut, seq: ProbeSeq, asked_at: Time) {
        let has_split_state = self.commands().map(|commands| commands.has_split_state);
        if has_split_state != Some(false) {
            encode_command(out, &["INFO", "server"]);
            self.expected.push_back(ExpectedReply::Server);
        }
        if has_split_state.is_none() || self.has_no_log.is_none() || self.is_copying {
            encode_command(out, &["INFO", "persistence"]);
            self.expected.push_back(ExpectedReply::Persistence);
        }
        if has_split_state.is_none() {
            // The name of this setting differs between versions. If it cannot be read, the default is used.
            encode_command(out, &["CONFIG", "GET", "repl-ping-*-period"]);
            self.expected.push_back(ExpectedReply::PingPeriod);
            if self.resolved_addr.is_some() {
                encode_command(out, &["CONFIG", "GET", "slave-announce-ip"]);
                self.expected.push_back(ExpectedReply::AnnouncedHost);
            }
        }
        // A copy that fails can delete the keys between two probes.
        if asked_at >= self.keys.due_at() || self.is_copying {
            self.keys.note_question(asked_at);
            encode_command(out, &["INFO", "keyspace"]);
            self.expected.push_back(ExpectedReply::Keys);
        }
        if self.min_replicas_at.is_none_or(|at| asked_at.since(at) >= MIN_REPLICAS_PERIOD) {
            self.min_replicas_at = Some(asked_at);
            encode_command(out, &["CONFIG", "GET", MIN_REPLICAS_NAMES]);
            self.expected.push_back(ExpectedReply::MinReplicas);
        }
        // The first probe on a connection leaves this out, because its answer is urgent.
        if has_split_state == Some(false)
            && self.memory_asked_at.is_none_or(|at| asked_at.since(at) >= MEMORY_INTERVAL)
        {
            self.memory_asked_at = Some(asked_at);
            encode_command(out, &["INFO", "memory"]);
            self.expected.push_back(ExpectedReply::Memory);
        }
        out.extend_from_slice(BASIC_PROBE);
        self.expect_basic_probe(seq, asked_at);
        if has_split_state == Some(true) {
            encode_command(out, &["ROLE"]);
            self.expected.push_back(ExpectedReply::Role);
        }
    }

    /// The bytes that name the connection; empty if the server cannot do that. This is known after its first answer.
    pub(crate) fn encode_client_name(&mut self) -> Bytes {
        let mut out = BytesMut::new();
        if self.commands().is_some_and(|commands| commands.client_name) {
            encode_command(&mut out, &["CLIENT", "SETNAME", CLIENT_NAME]);
            self.expected.push_back(ExpectedReply::Name);
        }
        out.freeze()
    }

    /// Encodes commands. Each is answered as [`ReplyMeaning::Command`].
    pub(crate) fn encode_commands(&mut self, commands: &[Vec<Bytes>]) -> Bytes {
        let mut out = BytesMut::new();
        for command in commands {
            encode_command(&mut out, command);
            self.expected.push_back(ExpectedReply::Command);
        }
        out.freeze()
    }

    /// The bytes of `CONFIG REWRITE`; empty if the server cannot save its role. A refusal is only logged.
    pub(crate) fn encode_rewrite(&mut self) -> Bytes {
        let mut out = BytesMut::new();
        if self.commands().is_some_and(|commands| commands.config_rewrite) {
            encode_command(&mut out, &["CONFIG", "REWRITE"]);
            self.expected.push_back(ExpectedReply::Rewrite);
        }
        out.freeze()
    }
}
