//! Clients that write numbers and remember the outcome of each write: acknowledged, refused or unknown.

use std::time::Duration;

use failover_core::time::Time;
use fastrand::Rng;

use crate::model_redis::{ModelRole, ProcessState, Server, Value};

/// A client gives up after this time, and ignores later answers.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Which servers the clients write to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// To the master that the record names.
    Recorded,
    /// To every server that takes writes, as clients do that find their master in another way.
    Everyone,
}

/// The outcome of a write, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was not answered in time. It may have been executed, or may still be.
    Unknown,
    /// The server that was the recorded master at the time acknowledged the write.
    Acknowledged,
    /// The write was not executed.
    Refused,
}

/// Every write that was sent, and what its client knows of it.
#[derive(Debug, Default)]
pub struct ClientWrites(Vec<(WriteOutcome, Time)>);

impl ClientWrites {
    /// Whether the write was acknowledged to its client.
    pub fn is_acknowledged(&self, value: &Value) -> bool {
        self.outcome(*value) == Some(WriteOutcome::Acknowledged)
    }

    /// What the client knows of a write; `None` if the value was never written.
    pub fn outcome(&self, value: Value) -> Option<WriteOutcome> {
        self.get(value).map(|(known, _)| *known)
    }

    /// All writes that were acknowledged to their clients.
    pub fn acknowledged(&self) -> impl Iterator<Item = Value> + '_ {
        (0..)
            .zip(&self.0)
            .filter(|(_, (known, _))| *known == WriteOutcome::Acknowledged)
            .map(|(value, _)| value)
    }

    /// The number of writes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no write was sent yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn get(&self, value: Value) -> Option<&(WriteOutcome, Time)> {
        self.0.get(usize::try_from(value).ok()?)
    }
}

/// All clients together.
#[derive(Debug)]
pub(crate) struct ModelClients {
    aim: Aim,
    written: ClientWrites,
}

impl ModelClients {
    pub(crate) fn new(aim: Aim) -> Self {
        Self { aim, written: ClientWrites::default() }
    }

    pub(crate) fn aim_at(&mut self, aim: Aim) {
        self.aim = aim;
    }

    /// The next write to a server, if there is one.
    pub(crate) fn next_write(
        &mut self,
        now: Time,
        is_recorded: bool,
        server: &Server,
    ) -> Option<Value> {
        let takes_writes =
            server.role() == ModelRole::Master && server.running() != ProcessState::Dead;
        let is_meant = match self.aim {
            Aim::Recorded => is_recorded,
            Aim::Everyone => takes_writes,
        };
        is_meant.then(|| {
            let value = Value::try_from(self.written.0.len()).unwrap_or(Value::MAX);
            self.written.0.push((WriteOutcome::Unknown, now));
            value
        })
    }

    /// The pause until the next writes, in microseconds.
    pub(crate) fn pause_us(rng: &mut Rng) -> u64 {
        match rng.u8(..20) {
            // A pause so long that replicas receive only keepalives from the master.
            0 => rng.u64(200_000..2_000_000),
            1..=4 => rng.u64(100..2_000),
            5.. => rng.u64(20_000..200_000),
        }
    }

    /// The recorded master acknowledged a write. Returns whether its client was still waiting.
    pub(crate) fn acknowledge(&mut self, now: Time, value: Value) -> bool {
        self.record_outcome(now, value, WriteOutcome::Acknowledged)
    }

    /// A write was refused. Returns whether its client was still waiting.
    pub(crate) fn refuse(&mut self, now: Time, value: Value) -> bool {
        self.record_outcome(now, value, WriteOutcome::Refused)
    }

    fn record_outcome(&mut self, now: Time, value: Value, known: WriteOutcome) -> bool {
        let slot = usize::try_from(value).ok().and_then(|index| self.written.0.get_mut(index));
        let Some(slot) = slot.filter(|(_, at)| now.since(*at) < CLIENT_TIMEOUT) else {
            return false;
        };
        slot.0 = known;
        true
    }

    pub(crate) fn written(&self) -> &ClientWrites {
        &self.written
    }
}
