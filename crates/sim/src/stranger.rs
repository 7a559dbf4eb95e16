//! A server that has nothing to do with the group, and was given the address of one of its servers.
//!
//! It answers like any other server, with its own data and history. It refuses the program's commands; sending it any
//! command is a violation.

use std::collections::BTreeSet;

use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::{Facts, Fence, Flavor, Link, MinReplicas, ReplicationId, Role};
use failover_core::time::Time;
use serde::{Deserialize, Serialize};

use crate::model_redis::{Conn, Denial, Effect, Message, ServerMessage};

/// The role of the server in its own group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Guise {
    /// A master without a replica.
    Alone,
    /// A master with a replica.
    Leads,
    /// A replica.
    Follows,
}

impl Guise {
    pub(crate) const ALL: [Self; 3] = [Self::Alone, Self::Leads, Self::Follows];
}

/// The replication offset of the server.
const OFFSET: u64 = 700_000;

#[derive(Debug)]
pub(crate) struct Stranger {
    id: u64,
    guise: Guise,
    keys: u64,
    conns: BTreeSet<Conn>,
}

impl Stranger {
    pub(crate) fn new(id: u64, guise: Guise, keys: u64) -> Self {
        Self { id, guise, keys, conns: BTreeSet::new() }
    }

    pub(crate) fn receive(&mut self, message: &Message, out: &mut Vec<Effect>) {
        match message {
            Message::Probe { conn, connect, seq, asked_at } => {
                if *connect {
                    self.conns.insert(*conn);
                    out.push(Effect::Reply(ServerMessage::Accepted { conn: *conn }));
                }
                if self.conns.contains(conn) {
                    let (conn, seq, facts) = (*conn, *seq, Box::new(self.facts(*asked_at)));
                    out.push(Effect::Reply(ServerMessage::Answer {
                        socket: None,
                        conn,
                        seq,
                        health: Health::Fine,
                        facts,
                    }));
                }
            }
            Message::Command { conn, id, .. } if self.conns.contains(conn) => {
                let done = Err("-NOPERM");
                let (conn, id) = (*conn, *id);
                out.push(Effect::Reply(ServerMessage::Done { conn, id, done, unwritten: false }));
            }
            Message::Psync { from, link, .. } => {
                out.push(Effect::Send { to: *from, message: Message::Rejected { link: *link } });
            }
            Message::Write { value } => {
                out.push(Effect::Deny { value: *value, why: Denial::ReadOnly });
            }
            Message::Command { .. }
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

    /// The server gives up the address, which closes its connections.
    pub(crate) fn leave(self, out: &mut Vec<Effect>) {
        out.extend(self.conns.into_iter().map(|conn| Effect::Reply(ServerMessage::Lost { conn })));
    }

    pub(crate) fn facts(&self, asked_at: Time) -> Facts {
        let other = |port| Addr::new("10.9.9.9", port).unwrap_or_else(|why| panic!("{why}"));
        let role = match self.guise {
            Guise::Alone => Role::Master { replicas: Vec::new() },
            Guise::Leads => Role::Master { replicas: vec![other(7001)] },
            Guise::Follows => {
                Role::Replica { master: other(7000), link: Link::Up { last_io_secs: 0 } }
            }
        };
        Facts {
            asked_at,
            flavor: Flavor::Redis,
            version: "7.0.15".into(),
            run_id: Some(format!("{:016x}", self.id).into()),
            role,
            replication_id: Some(ReplicationId(format!("{:016x}", !self.id).into())),
            second_replication_id: None,
            second_offset: None,
            offset: OFFSET,
            priority: 100,
            ping_period_secs: Some(10),
            can_pause_writes: true,
            keys: Some(self.keys),
            fence: Some(Fence {
                set: MinReplicas { to_write: 0, max_lag_secs: 10 },
                online: u32::from(self.guise == Guise::Leads),
            }),
            read_only: false,
            log_is_empty: false,
            memory: None,
            is_clustered: false,
            backlog_from: None,
        }
    }
}
