//! Handles a cluster that was founded but does not begin.
//!
//! The node that founds a cluster writes its first entry, and may die before. Then every other founder may write the
//! same members, and the entry of the first leader counts. If the other founders have founded another
//! cluster meanwhile, this one can never get a majority. The node gives it up then, and joins the others.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::addr::Addr;
use futures_util::future::join_all;
use openraft::rt::WatchReceiver;
use tokio::time::timeout;

use super::bootstrap::{HELLO_TIMEOUT, HelloAnswer};
use super::machine::Raft;
use super::message::MemberStatus;
use super::store::StoredCluster;
use super::types::{MemberId, RaftMember, format_addrs, random};
use super::{RaftBroker, RunningRaft};
use crate::broker::repeated_message::RepeatedMessage;

/// Time that a founder waits for the first entry before it acts. The one with the lowest address writes it at once.
const BEGIN_WAIT: Duration = Duration::from_secs(1);

/// Writes the first entry, unless there is one.
///
/// # Errors
/// A sentence, if it cannot be written.
pub(super) async fn write_first(raft: &Raft, list: &[Addr]) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("Raft cannot be started: {error}");
    if raft.is_initialized().await.map_err(|error| failed(&error))? {
        return Ok(());
    }
    let member = |addr: &Addr| (MemberId::first(addr), RaftMember { addr: addr.clone() });
    let members: BTreeMap<MemberId, RaftMember> = list.iter().map(member).collect();
    raft.initialize(members).await.map_err(|error| failed(&error))
}

impl RaftBroker {
    /// Makes sure that the cluster begins or is given up, if this node is one of its founders.
    pub(super) async fn ensure_started(&self, running: RunningRaft, cluster: StoredCluster) {
        let mut applied = running.applied.last();
        let mut said = RepeatedMessage::default();
        // The first election may begin before the other founders can answer.
        let log_from = self.0.clock.now() + self.election_max() * 2;
        loop {
            let agreed = timeout(BEGIN_WAIT, applied.wait_for(Option::is_some)).await.is_ok();
            // If there are more entries, there has been a leader.
            if agreed || running.raft.metrics().borrow_watched().last_log_index > Some(0) {
                return;
            }
            // A vote for another node may come first. The next round checks the result.
            if let Err(why) = write_first(&running.raft, &cluster.list).await {
                tracing::debug!("{why}");
            }
            if self.is_majority_impossible(&cluster).await {
                self.give_up().await;
                return;
            }
            // It may have started while the others were asked.
            if let Some(problem) = self.not_started_problem(&running)
                && self.0.clock.now() >= log_from
            {
                said.log(problem, self.0.clock.now());
            }
        }
    }

    /// The problem to report, if this node is a founder of a cluster that has not started.
    pub(super) fn not_started_problem(&self, running: &RunningRaft) -> Option<String> {
        let meta = self.meta();
        let cluster = meta.cluster?;
        let founder = cluster.founders.iter().any(|founder| founder.nonce == meta.nonce);
        let began = running.applied.last().borrow().is_some()
            || running.raft.metrics().borrow_watched().last_log_index > Some(0);
        (founder && !began).then(|| {
            format!(
                "the cluster of {} was founded but has not started: most of its nodes must run at the same time. If one no \
                 longer exists, stop the others, remove their raft_data_dir, and start them with a raft_cluster without it",
                format_addrs(&cluster.list)
            )
        })
    }

    /// Whether so many of the first members are in another cluster that this one can never have a majority. The other
    /// cluster must include this node.
    async fn is_majority_impossible(&self, cluster: &StoredCluster) -> bool {
        let own = &self.0.settings.addr;
        let others = cluster.list.iter().filter(|addr| *addr != own);
        let answers = join_all(others.map(|addr| self.hello(addr, HELLO_TIMEOUT))).await;
        let elsewhere: Vec<MemberStatus> = answers
            .into_iter()
            .flatten()
            .filter_map(|(_, heard)| match heard {
                HelloAnswer::Member(about) => Some(about),
                HelloAnswer::Fresh(_) => None,
            })
            .filter(|about| about.cluster.id != cluster.id)
            .collect();
        let counts = |about: &MemberStatus| about.members.iter().any(|(_, addr)| addr == own);
        elsewhere.iter().any(counts) && elsewhere.len() * 2 >= cluster.list.len()
    }

    /// Empties the store and stops.
    async fn give_up(&self) {
        let mut meta = self.meta();
        let (Some(store), Ok(nonce)) = (self.store(), random()) else { return };
        meta.nonce = nonce;
        meta.cluster = None;
        let why = "the cluster that this node founded never started, and the other nodes belong to another one, which \
                   expects this node: its stored data (it was empty) was deleted. Start this node again, and it joins \
                   them";
        if let Err(why) = store.clear_and_close(&meta, why).await {
            tracing::error!("{why}");
        }
    }
}
