//! The state of a model server: as it reports it, and as the invariants see it.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Health, ProbeSeq};
use failover_core::instance::{Facts, Fence, Flavor, Link, ReplicationId, Role};
use failover_core::time::Time;

use super::{
    Conn, Denial, Disk, Effect, MasterLink, ModelRole, OpenConnection, ProcessState, Server,
    ServerMessage, Settings, StoredWrite, WARM_UP_SEQ,
};
use crate::names::{fixed_server, name_of, server_by_name};

/// A master reports no priority, so the default is assumed.
const PRIORITY_OF_A_MASTER: u32 = 100;
/// How often the key count is reported on a connection. The daemon also asks after many writes, but the core may not rely on that.
const KEYS_INTERVAL: Duration = Duration::from_secs(30);
/// A replica whose last acknowledgement is older than this many seconds is not reported as online.
const ONLINE_LAG_SECS: u32 = 1;
/// Longer than any `check_interval`, so the nodes have read any state of this age.
const READ_AFTER: Duration = Duration::from_millis(1_200);

impl Server {
    /// Where it listens.
    pub fn addr(&self) -> &Addr {
        &self.addr
    }

    /// What its process is doing.
    pub fn running(&self) -> ProcessState {
        self.running
    }

    /// When the process entered its current state.
    pub fn state_since(&self) -> Time {
        self.since
    }

    /// Master or replica.
    pub fn role(&self) -> ModelRole {
        self.role
    }

    /// Whether it is a replica with an established link.
    pub fn is_link_up(&self) -> bool {
        matches!((self.role, self.link), (ModelRole::Replica(_), MasterLink::Up { .. }))
    }

    /// Whether a full copy is on its way to it.
    pub fn is_syncing(&self) -> bool {
        matches!((self.role, self.link), (ModelRole::Replica(_), MasterLink::Syncing { .. }))
    }

    /// When its link was established last.
    pub(crate) fn linked_at(&self) -> Time {
        self.linked_at
    }

    /// Since when the link has been down, if it is down and was once established.
    pub fn link_down_since(&self) -> Option<Time> {
        self.down_since
    }

    /// Whether it finished a sync since its start, or is a master.
    pub fn is_synced(&self) -> bool {
        let has_data = self.is_ledisdb() && self.offset > 0;
        self.synced || self.role == ModelRole::Master || has_data
    }

    /// Lower is preferred, 0 is never promoted.
    pub fn priority(&self) -> u32 {
        self.settings.priority
    }

    /// Whether the server answers every client promptly.
    pub fn is_serving(&self) -> bool {
        let answers = self.running == ProcessState::Up && self.probe_fault.is_none();
        answers && !self.is_loading() && !self.refusing && !self.slow
    }

    /// When the priority last changed.
    pub fn prioritised_at(&self) -> Time {
        self.prioritised_at
    }

    /// The last count of the replicas that satisfy `min_replicas`.
    pub fn good_replicas(&self) -> u32 {
        self.good_replicas
    }

    /// Whether the server is loading its data from disk, or a full copy in their place.
    pub fn is_loading(&self) -> bool {
        self.loading || self.is_flushed_for_copy()
    }

    /// Whether it has deleted its data for the copy that it receives. It refuses a promotion until that ends.
    pub(crate) fn is_flushed_for_copy(&self) -> bool {
        self.settings.flushes_before_copy && self.is_syncing()
    }

    /// Whether it accepts no new connections although it runs.
    pub fn is_refusing(&self) -> bool {
        self.refusing
    }

    /// Since when it accepts new connections again, if it refused them while it ran.
    pub(crate) fn listens_since(&self) -> Option<Time> {
        self.listens_since
    }

    /// Whether it cannot save.
    pub fn is_misconfigured(&self) -> bool {
        self.misconfigured
    }

    /// The delay of each answer.
    pub fn slow_by(&self) -> Duration {
        self.slow_by
    }

    /// The current replication id.
    pub fn replid(&self) -> u64 {
        self.replid
    }

    /// The replication id before the last promotion.
    pub fn second_replid(&self) -> Option<u64> {
        self.replid2.map(|(id, _)| id)
    }

    /// The history and offset that the server resumed from its disk, unless it has copied data since.
    pub fn restored_position(&self) -> Option<(u64, u64)> {
        if self.began.0 != Disk::Saved {
            return None;
        }
        match self.role {
            ModelRole::Master => self.replid2,
            ModelRole::Replica(_) => (!self.synced).then_some((self.replid, self.offset)),
        }
    }

    /// Whether it is a master that started from a dump, and reports no history of it.
    pub(crate) fn has_undated_dump(&self) -> bool {
        self.role == ModelRole::Master && self.began.0 == Disk::Saved && self.replid2.is_none()
    }

    /// When the process started without data, if it did.
    pub fn started_empty_at(&self) -> Option<Time> {
        (self.began.0 == Disk::Nothing).then_some(self.began.1)
    }

    /// A lower bound for the number of writes that the server had at its last probe before its
    /// process ended.
    pub(crate) fn probed_writes_min(&self) -> u64 {
        let read = self.data.iter().take_while(|kept| kept.at + READ_AFTER < self.since).count();
        u64::try_from(read).unwrap_or(u64::MAX)
    }

    /// The current settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Whether it takes no writes because too few replicas acknowledge them.
    pub fn waits_for_replicas(&self) -> bool {
        self.denial() == Some(Denial::TooFewReplicas)
    }

    /// The replication offset.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The writes it has, in order.
    pub fn data(&self) -> &[StoredWrite] {
        &self.data
    }

    pub(crate) fn life(&self) -> u32 {
        self.life
    }

    /// Answers a probe on an open connection.
    pub(super) fn answer_probe(
        &mut self,
        now: Time,
        conn: Conn,
        (seq, asked_at): (ProbeSeq, Time),
        out: &mut Vec<Effect>,
    ) {
        let Some(OpenConnection { keys_at, .. }) = self.conns.get_mut(&conn) else { return };
        let is_due = keys_at.is_none_or(|at| asked_at.since(at) >= KEYS_INTERVAL);
        let counted = is_due && seq != WARM_UP_SEQ;
        if counted {
            *keys_at = Some(asked_at);
        }
        let mut facts = Box::new(self.probed_facts(now, asked_at));
        if counted && !self.is_ledisdb() {
            facts.keys = u64::try_from(self.data.len()).ok();
        }
        let health = self.health();
        self.send_reply(now, ServerMessage::Answer { conn, seq, health, facts, socket: None }, out);
    }

    /// What it answers to `PING`.
    pub(crate) fn health(&self) -> Health {
        if self.misconfigured {
            Health::Misconfigured("the server answered \"MISCONF\"".to_owned())
        } else if self.is_loading() {
            Health::Loading
        } else {
            Health::Fine
        }
    }

    /// The server with this name or address.
    pub(super) fn find_peer(&self, addr: &Addr) -> Option<usize> {
        server_by_name(addr)
            .or_else(|| self.addrs.iter().position(|known| known == addr))
            .or_else(|| fixed_server(addr))
    }

    /// What a replica calls its master.
    pub(super) fn master_addr(&self, of: usize) -> Addr {
        if self.by_name { name_of(of) } else { self.addrs[of].clone() }
    }

    pub(crate) fn run_id_text(&self) -> Arc<str> {
        hex(self.run_id)
    }

    /// The facts in the answer to a probe, which for LedisDB include its mark.
    pub(crate) fn probed_facts(&self, now: Time, asked_at: Time) -> Facts {
        let mut facts = self.facts(now, asked_at);
        facts.run_id.get_or_insert_with(|| self.run_id_text());
        facts
    }

    /// The facts that the server would report now, without the key count.
    pub(crate) fn facts(&self, now: Time, asked_at: Time) -> Facts {
        if self.is_ledisdb() {
            return self.ledisdb_facts(now, asked_at);
        }
        let role = match self.role {
            ModelRole::Master => Role::Master {
                replicas: self.attached.keys().map(|from| self.addrs[*from].clone()).collect(),
            },
            ModelRole::Replica(of) => Role::Replica {
                master: self.master_addr(of),
                link: match self.link {
                    MasterLink::Up { last_io } => {
                        Link::Up { last_io_secs: now.since(last_io).as_secs() }
                    }
                    MasterLink::Syncing { .. } => Link::Syncing,
                    MasterLink::Down
                    | MasterLink::Connecting { .. }
                    | MasterLink::AheadOfMaster => Link::Down {
                        since_secs: self.down_since.map(|since| now.since(since).as_secs()),
                    },
                },
            },
        };
        Facts {
            asked_at,
            flavor: Flavor::Redis,
            version: self.version.clone(),
            run_id: Some(self.run_id_text()),
            role,
            replication_id: Some(replication_id(self.replid)),
            second_replication_id: self.replid2.map(|(id, _)| replication_id(id)),
            second_offset: self.replid2.map(|(_, offset)| offset),
            offset: self.offset,
            priority: match self.role {
                ModelRole::Master => PRIORITY_OF_A_MASTER,
                ModelRole::Replica(_) => self.settings.priority,
            },
            ping_period_secs: Some(self.settings.ping_period_secs),
            can_pause_writes: true,
            read_only: false,
            log_is_empty: self.role == ModelRole::Master && self.began.0 != Disk::Log,
            memory: self.memory(),
            is_clustered: false,
            backlog_from: self.backlog.is_some().then_some(self.backlog_from),
            keys: None,
            fence: Some(Fence {
                set: self.settings.min_replicas,
                online: self.replicas_within(now, ONLINE_LAG_SECS),
            }),
        }
    }
}

fn replication_id(id: u64) -> ReplicationId {
    ReplicationId(hex(id))
}

/// The size of the cache of formatted ids. A run uses about a dozen at a time.
const TEXTS_MAX: usize = 64;

/// An id and how it is written.
type Text = (u64, Arc<str>);

thread_local! {
    /// Every answer contains ids, so their formatted text is cached.
    static TEXTS: RefCell<[Option<Text>; TEXTS_MAX]> = const { RefCell::new([const { None }; TEXTS_MAX]) };
}

/// Formats a number as an id.
fn hex(id: u64) -> Arc<str> {
    TEXTS.with_borrow_mut(|texts| {
        let place = &mut texts[id as usize % TEXTS_MAX];
        match place {
            Some((of, text)) if *of == id => text.clone(),
            Some(_) | None => {
                let text: Arc<str> = format!("{id:016x}").into();
                *place = Some((id, text.clone()));
                text
            }
        }
    })
}
