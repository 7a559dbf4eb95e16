//! `raft_cluster_state = "new"`: the remaining nodes of a cluster continue without the others.
//!
//! Before Raft starts, each of them removes the members that are not in its list, and keeps its record. The agreed part
//! becomes a snapshot, and the rest stays in the log. So the node with the newest log is elected; the others receive
//! what they lack, and lose entries that were never agreed. The cluster gets a new number, which is the same on all of
//! them. Messages of the removed nodes are ignored, if those come back.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::addr::Addr;
use futures_util::future::join_all;
use openraft::EntryPayload;
use openraft::rt::WatchReceiver;
use sha2::{Digest, Sha256};
use tokio::time::sleep;

use super::bootstrap::{HELLO_INTERVAL, HELLO_TIMEOUT, HelloAnswer};
use super::machine::{ReplayedStore, replay};
use super::members::ANSWER_TIMEOUT;
use super::store::{Meta, Store};
use super::types::{
    MemberId, Membership, RaftMember, SnapshotMeta, StoredMembership, Vote, format_addrs,
};
use super::{RaftBroker, lock};

/// How long a survivor waits for a listed node that it does not know as a member.
const UNKNOWN_WAIT: Duration = Duration::from_secs(5);

impl RaftBroker {
    /// Removes the members that are not in the list, if the settings say so. A majority that still runs is not removed, because
    /// it would go on as a second cluster.
    ///
    /// # Errors
    /// A sentence, if the store cannot be read or written.
    pub(super) async fn recover_if_asked(&self) -> Result<(), String> {
        if !self.0.settings.removes_unlisted_members {
            return Ok(());
        }
        let store = self.store().ok_or("the node is stopping")?;
        let (replayed, list) = (replay(&store)?, self.0.settings.initial_members());
        let saved = &replayed.membership;
        let unlisted = unlisted_voters(saved, &list);
        if unlisted.is_empty() {
            return Ok(());
        }
        let runs = join_all(unlisted.iter().map(|(id, addr)| self.is_running(*id, addr))).await;
        if runs.into_iter().filter(|runs| *runs).count() * 2 > saved.voter_ids().count() {
            tracing::warn!(
                "raft_cluster_state = new is ignored, because {} would go on as a second cluster: set it to existing, or \
                 stop those nodes and start this one again",
                format_addrs(unlisted.into_values())
            );
            return Ok(());
        }
        let mut meta = self.meta();
        let listed = voters(saved).filter(|(_, addr)| list.contains(addr));
        let mut members: BTreeMap<Addr, MemberId> =
            listed.map(|(id, addr)| (addr.clone(), id)).collect();
        members.insert(meta.addr.clone(), meta.id);
        self.add_running_survivors(&mut members, &list).await?;
        tracing::warn!(
            groups = replayed.all.len(),
            "raft_cluster_state = new: the record is kept, {} are cut off, and the members are {} now",
            format_addrs(unlisted.into_values()),
            format_addrs(members.keys()),
        );
        let members = members.into_iter().map(|(addr, id)| (id, RaftMember { addr })).collect();
        recover(&store, replayed, &mut meta, &list, members).await?;
        *lock(&self.0.meta) = meta;
        Ok(())
    }

    /// Adds the listed nodes that answer as members. This node may have been away when they were added. Waits for those that it
    /// does not know, because survivors are often started together.
    ///
    /// # Errors
    /// If one of them has gone on without this node, which may have the newer record.
    async fn add_running_survivors(
        &self,
        members: &mut BTreeMap<Addr, MemberId>,
        list: &[Addr],
    ) -> Result<(), String> {
        let Meta { id: own, cluster, .. } = self.meta();
        let old = cluster.ok_or("this node has no cluster")?.id;
        let (next, until) = (next_id(old, list), self.0.clock.now() + UNKNOWN_WAIT);
        let mut silent: Vec<&Addr> = list.iter().filter(|addr| *addr != self.addr()).collect();
        loop {
            let answers = join_all(silent.iter().map(|addr| self.hello(addr, HELLO_TIMEOUT))).await;
            for (addr, answer) in answers.into_iter().flatten() {
                // A node knows its members only a moment after its start.
                if matches!(&answer, HelloAnswer::Member(about) if about.members.is_empty()) {
                    continue;
                }
                silent.retain(|other| **other != addr);
                let HelloAnswer::Member(about) = answer else { continue };
                if about.cluster.id == next && about.members.iter().all(|(id, _)| *id != own) {
                    return Err(format!(
                        "{addr} has recovered the cluster without this node, which it did not know as a member, so the \
                         record of this node may be newer. To keep that, stop {addr}, empty its raft_data_dir, and recover \
                         with this node as the only survivor. To keep the record of {addr}, empty the raft_data_dir of this node"
                    ));
                }
                if [old, next].contains(&about.cluster.id) {
                    members.insert(addr, about.id);
                }
            }
            if silent.iter().all(|addr| members.contains_key(addr)) || self.0.clock.now() >= until {
                return Ok(());
            }
            sleep(HELLO_INTERVAL).await;
        }
    }

    /// Whether a node answers as this member of this cluster.
    async fn is_running(&self, id: MemberId, addr: &Addr) -> bool {
        let answer = self.hello(addr, ANSWER_TIMEOUT).await;
        let Ok((_, HelloAnswer::Member(about))) = answer else { return false };
        about.id == id && self.meta().cluster.is_some_and(|own| own.id == about.cluster.id)
    }

    /// A sentence, if the setting would remove members at the next start.
    pub(super) fn next_start_problem(&self) -> Option<String> {
        let running = self.running().filter(|_| self.0.settings.removes_unlisted_members)?;
        let members = running.raft.metrics().borrow_watched().membership_config.clone();
        let unlisted = unlisted_voters(&members, &self.0.settings.initial_members());
        (!unlisted.is_empty()).then(|| {
            format!(
                "raft_cluster_state is new, and raft_cluster lacks {}, so the next start of this node can split the \
                 cluster: set it to existing, and restart this node",
                format_addrs(unlisted.into_values())
            )
        })
    }
}

fn voters(members: &StoredMembership) -> impl Iterator<Item = (MemberId, &Addr)> {
    members.voter_ids().filter_map(|id| Some((id, &members.membership().get_node(&id)?.addr)))
}

fn unlisted_voters<'a>(
    members: &'a StoredMembership,
    list: &[Addr],
) -> BTreeMap<MemberId, &'a Addr> {
    voters(members).filter(|(_, addr)| !list.contains(addr)).collect()
}

/// Rewrites the store for a new cluster of these members.
async fn recover(
    store: &Store,
    replayed: ReplayedStore,
    meta: &mut Meta,
    list: &[Addr],
    members: BTreeMap<MemberId, RaftMember>,
) -> Result<(), String> {
    let ReplayedStore { record, last, mut rest, .. } = replayed;
    let Some(cluster) = &mut meta.cluster else { return Ok(()) };
    cluster.id = next_id(cluster.id, list);
    // The new cluster has no other founders.
    cluster.founders.clear();
    let covers = SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, Membership::from(members)),
    };
    let record = serde_json::to_vec(&record)
        .map_err(|error| format!("the record cannot be encoded: {error}"))?;
    // Changes of the members in the rest of the log no longer matter, whether they were agreed or not.
    for entry in &mut rest {
        if let EntryPayload::Membership(_) = entry.payload {
            entry.payload = EntryPayload::Blank;
        }
    }
    let vote = Vote::new(store.term() + 1, meta.id);
    store.replace(&covers, record.into(), rest, &vote, meta).await
}

/// The number of the new cluster, made from the old one and the list.
fn next_id(id: u64, list: &[Addr]) -> u64 {
    let mut digest = Sha256::new_with_prefix(id.to_be_bytes());
    for addr in list {
        digest.update(addr.to_string());
        digest.update([0]);
    }
    digest.finalize().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}
