//! The state of a running member: whether it may act, and how current its record is.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::Token;
use openraft::rt::WatchReceiver;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{RaftBroker, RunningRaft, lock, store};

/// Older refusals are ignored.
const REFUSED_AGE_MAX: Duration = Duration::from_secs(2);
/// A write that is in progress at two checks in a row is reported.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl RaftBroker {
    /// Whether this node leads under this token, and its lease is valid.
    pub(crate) fn allows(&self, token: Token) -> bool {
        self.running().is_some_and(|running| running.token() == Some(token))
    }

    /// Whether this node follows the leader of this term, and heard from it within one election time-out. Only then may
    /// it send commands for it.
    pub(crate) fn follows(&self, token: Token) -> bool {
        let Some(running) = self.running() else { return false };
        let term = running.raft.metrics().borrow_watched().current_term;
        term == token.0
            && self.leader_age(&running).is_some_and(|age| age < running.network.election_max)
    }

    /// Ends the leadership with this token.
    pub(crate) fn give_way(&self, token: Token) {
        if let Some(running) = self.running() {
            running.network.give_way(token.0);
        }
    }

    /// The address of this node for the others.
    pub(crate) fn addr(&self) -> &Addr {
        &self.0.settings.addr
    }

    /// The longest silence before an election.
    pub(crate) fn election_max(&self) -> Duration {
        Duration::from_millis(self.0.settings.election_max_ms)
    }

    /// The newest term that this node knows.
    pub(crate) fn term(&self) -> Option<u64> {
        self.running().map(|running| running.raft.metrics().borrow_watched().current_term)
    }

    /// The address of the leader, which may be this node, as far as this node knows.
    pub(crate) fn leader_addr(&self) -> Option<Addr> {
        let running = self.running()?;
        if running.token().is_some() {
            return Some(self.addr().clone());
        }
        self.leader_age(&running).filter(|age| *age < running.network.election_max * 2)?;
        running.leader().filter(|leader| leader != self.addr())
    }

    /// The maximum age of what this node shows; `None` if it has never heard from a leader.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.0.contacts.last_leader_contact().map(|at| self.0.clock.now().since(at))
    }

    /// Reports a disk that hangs, for as long as this node runs.
    pub(super) async fn watch_disk(&self) {
        let mut before = None;
        loop {
            sleep(DISK_CHECK_INTERVAL).await;
            let write = self.store().and_then(|store| store.current_write());
            let hangs = std::mem::replace(&mut before, write) == write && write.is_some();
            let (mut problem, dir) =
                (lock(&self.0.disk_problem), self.0.settings.data_dir.display());
            if hangs && problem.is_none() {
                let why = format!(
                    "a write to {dir} (raft_data_dir) does not end, so this node takes no part in decisions: check its disk"
                );
                tracing::warn!("{why}");
                *problem = Some(why);
            } else if !hangs && problem.take().is_some() {
                tracing::info!("the write to {dir} has ended");
            }
        }
    }

    /// Whether a write of this node does not end.
    pub(crate) fn disk_hangs(&self) -> bool {
        lock(&self.0.disk_problem).is_some()
    }

    /// Reports a store that was deleted. Writes to its open file still succeed.
    pub(super) async fn watch_directory(&self) {
        loop {
            sleep(DISK_CHECK_INTERVAL).await;
            let dir = self.0.settings.data_dir.clone();
            if spawn_blocking(move || store::is_deleted(&dir)).await.unwrap_or(false) {
                break;
            }
        }
        let why = format!(
            "the content of {} (raft_data_dir) was deleted, so this node loses its record when it stops. Restart it with an \
             empty directory; if it is the only member, add another one first",
            self.0.settings.data_dir.display()
        );
        tracing::error!("{why}");
        let _ = self.0.store_deleted.set(why);
    }

    /// Why this node cannot work as a member, or is not one cluster with the others: a sentence.
    pub(crate) fn problem(&self) -> Option<String> {
        let hangs = lock(&self.0.disk_problem).clone();
        if let Some(why) = hangs.or_else(|| self.0.store_deleted.get().cloned()) {
            return Some(why);
        }
        if self.age().is_some_and(|age| age < REFUSED_AGE_MAX) {
            return self.other_cluster_problem().or_else(|| self.next_start_problem());
        }
        let Some(running) = self.running() else {
            let unknown =
                || "this node has no stored data and is not a member of a cluster yet".to_owned();
            return Some(lock(&self.0.waits_for).clone().unwrap_or_else(unknown));
        };
        if running.is_outside() {
            return Some(format!(
                "this node is not a member of its cluster any more, or not yet: POST /v1/cluster/members {{\"addr\":\"{}\"}} on \
                 a member adds it",
                self.addr()
            ));
        }
        if let Some(why) = self.not_started_problem(&running) {
            return Some(why);
        }
        let (why, at) = self.0.contacts.last_refusal()?;
        (self.0.clock.now().since(at) < REFUSED_AGE_MAX).then_some(why)
    }

    fn leader_age(&self, running: &RunningRaft) -> Option<Duration> {
        let leader = running.raft.metrics().borrow_watched().current_leader?;
        let heard = self.0.contacts.last_as_leader(leader)?;
        Some(self.0.clock.now().since(heard))
    }
}
