//! The numbers of the connections of nodes, and the connections that a model server accepts or refuses.

use failover_core::time::Time;

use super::{Conn, Effect, Message, Server, ServerMessage};

/// The connection limit. Each node has two connections, plus a few that it abandoned during a hang.
const CONNS_MAX: usize = 256;

/// An open connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenConnection {
    /// By the server's clock.
    since: Time,
    /// When the key count was last requested on this connection, by the node's clock.
    pub(super) keys_at: Option<Time>,
}

/// The first connection number of one process of a node.
pub(crate) fn conn_base(node: usize, life: u32) -> Conn {
    let node = u64::try_from(node).unwrap_or(u64::MAX);
    (node << 48) | (u64::from(life) << 32)
}

/// The node that opened a connection, and its process number.
pub(crate) fn opener(conn: Conn) -> (usize, u32) {
    let node = usize::try_from(conn >> 48).unwrap_or(usize::MAX);
    (node, u32::try_from((conn >> 32) & 0xffff).unwrap_or(u32::MAX))
}

impl Server {
    /// Its host accepts a connection.
    pub(super) fn accept(&mut self, now: Time, conn: Conn) {
        // Connections that a node abandoned while the server hung are never closed. They must not displace those of other nodes.
        let of_node = self.conns.iter().filter(|(other, _)| opener(**other).0 == opener(conn).0);
        if self.conns.len() >= CONNS_MAX
            && let Some((&oldest, _)) = of_node.min_by_key(|(_, open)| open.since)
        {
            self.conns.remove(&oldest);
        }
        self.conns.insert(conn, OpenConnection { since: now, keys_at: None });
    }

    /// A node has closed a connection.
    pub(crate) fn close(&mut self, conn: Conn) {
        self.conns.remove(&conn);
    }
}

/// Whether it is the first message of a connection.
pub(super) fn opens_connection(message: &Message) -> bool {
    matches!(message, Message::Probe { connect: true, .. } | Message::Psync { .. })
}

/// The answer of a host on which no process listens.
pub(super) fn refuse(message: &Message, out: &mut Vec<Effect>) {
    match message {
        Message::Probe { conn, connect: true, .. } => {
            out.push(Effect::Reply(ServerMessage::Refused { conn: *conn }));
        }
        Message::Psync { from, link, .. } => {
            out.push(Effect::Send { to: *from, message: Message::Rejected { link: *link } });
        }
        Message::Probe { .. }
        | Message::Command { .. }
        | Message::Write { .. }
        | Message::Ack { .. }
        | Message::Detach { .. }
        | Message::Copied { .. }
        | Message::Loaded { .. }
        | Message::Quick { .. }
        | Message::DelayedReply { .. }
        | Message::PauseOver
        | Message::Continue { .. }
        | Message::FullSync { .. }
        | Message::Snapshot { .. }
        | Message::Ahead { .. }
        | Message::Retry { .. }
        | Message::CopyLoaded { .. }
        | Message::Rejected { .. }
        | Message::Stream { .. }
        | Message::LinkLost { .. } => {}
    }
}
