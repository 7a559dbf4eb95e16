//! The messages that a model server receives, and the effects that it emits.

use std::sync::Arc;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, Health, ProbeSeq};
use failover_core::instance::Facts;
use failover_core::time::Time;

use super::{Conn, Disk, StoredWrite, Value};

/// The probe that only warms a connection before a command. The core ignores its answer, so it takes no key count.
pub(crate) const WARM_UP_SEQ: ProbeSeq = 0;

/// One piece of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamPiece {
    /// The offset after this piece.
    pub(super) end: u64,
    /// The write in it; a keepalive has none.
    pub(super) value: Option<Value>,
}

/// What one write adds to the offset.
pub(super) const WRITE_BYTES: u64 = 100;
/// What the master's keepalive adds to it.
const PING_BYTES: u64 = 14;

impl StreamPiece {
    /// A piece that begins at `offset`.
    pub(super) fn after(offset: u64, value: Option<Value>) -> Self {
        Self { end: offset + Self::bytes(value), value }
    }

    /// One write of a server that counts writes.
    pub(super) fn logged(offset: u64, value: Value) -> Self {
        Self { end: offset + 1, value: Some(value) }
    }

    pub(super) fn begin(&self) -> u64 {
        self.end - Self::bytes(self.value)
    }

    fn bytes(value: Option<Value>) -> u64 {
        if value.is_some() { WRITE_BYTES } else { PING_BYTES }
    }
}

/// Something that arrives at a server.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// A probe from a node.
    Probe { conn: Conn, connect: bool, seq: ProbeSeq, asked_at: Time },
    /// A command from a node.
    Command { conn: Conn, id: CommandId, command: Box<Command>, epoch: u64 },
    /// A client writes.
    Write { value: Value },
    /// A replica requests the replication stream.
    Psync { from: usize, link: u64, replid: u64, offset: u64, cached: bool },
    /// A replica acknowledges the stream.
    Ack { from: usize, link: u64 },
    /// A replica has disconnected.
    Detach { from: usize, link: u64 },
    /// The server has finished making a copy for a replica.
    Copied { to: usize, link: u64 },
    /// The process `life` has loaded its data.
    Loaded { life: u32, disk: Disk },
    /// The process `life` has sent all its delayed replies.
    Quick { life: u32 },
    /// A delayed reply of the process `life`.
    DelayedReply { life: u32, reply: ServerMessage },
    /// A write pause expires, unless a later pause extended it.
    PauseOver,
    /// The master accepts a partial resync.
    Continue { link: u64, replid: u64 },
    /// The master begins a full copy.
    FullSync { link: u64 },
    /// The data of a full copy.
    Snapshot { link: u64, replid: u64, offset: u64, data: Vec<StoredWrite> },
    /// The replica has loaded its copy (LedisDB).
    CopyLoaded { link: u64 },
    /// The replica requested an offset that its master (LedisDB) does not have.
    Ahead { link: u64 },
    /// It is time to repeat the request.
    Retry { link: u64 },
    /// The master does not serve replicas now, or is dead.
    Rejected { link: u64 },
    /// The stream.
    Stream { link: u64, piece: StreamPiece },
    /// The connection to the master ended.
    LinkLost { link: u64 },
}

/// An output of a server, which the world carries out.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// A message for another server.
    Send { to: usize, message: Message },
    /// A copy of all data is made for a replica; it is complete some time later.
    Copy { to: usize, link: u64 },
    /// A delayed message from the server to itself.
    Timer { after: Duration, message: Message },
    /// A reply for the node.
    Reply(ServerMessage),
    /// The client's write is acknowledged.
    Acknowledge { value: Value },
    /// The client's write is refused.
    Deny { value: Value, why: Denial },
    /// Its process ended by itself.
    Died,
    /// The server has loaded its data, or is no longer slow.
    Ready,
    /// The server became a master by a command that was decided under `epoch`. `synced` says
    /// whether it had its master's data.
    Promoted { epoch: u64, synced: bool },
}

/// Why a server refuses a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// It has no memory left (`-OOM`).
    OutOfMemory,
    /// It cannot save (`-MISCONF`).
    Misconfigured,
    /// Too few replicas acknowledge (`-NOREPLICAS`).
    TooFewReplicas,
    /// It is a replica (`-READONLY`).
    ReadOnly,
    /// It is loading its data from disk (`-LOADING`).
    Loading,
    /// It executes a script that does not end (`-BUSY`).
    Busy,
}

/// A message from a server to a node.
#[derive(Clone, Debug)]
pub(crate) enum ServerMessage {
    Refused {
        conn: Conn,
    },
    Accepted {
        conn: Conn,
    },
    Answer {
        conn: Conn,
        seq: ProbeSeq,
        health: Health,
        facts: Box<Facts>,
        /// The address that a host name has led to. The world adds it on arrival.
        socket: Option<Arc<Addr>>,
    },
    /// The result of a command: success, or the server's error.
    Done {
        conn: Conn,
        id: CommandId,
        done: Result<Box<Facts>, &'static str>,
        /// The command succeeded, but the configuration file could not be rewritten.
        unwritten: bool,
    },
    Lost {
        conn: Conn,
    },
}

impl ServerMessage {
    /// The connection that carries the message.
    pub(crate) fn conn(&self) -> Conn {
        match self {
            Self::Refused { conn }
            | Self::Accepted { conn }
            | Self::Answer { conn, .. }
            | Self::Done { conn, .. }
            | Self::Lost { conn } => *conn,
        }
    }
}
