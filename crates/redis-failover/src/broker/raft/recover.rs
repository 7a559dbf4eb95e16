//! `raft_cluster_state = "new"`: the remaining nodes of a cluster continue without the others.
//!
//! Before Raft starts, each of them removes the members that are not in its list, and keeps its record. The agreed part
//! becomes a snapshot, and the rest stays in the log. So the node with the newest log is elected; the others receive
//! what they lack, and lose entries that were never agreed. The cluster gets a new number, which is the same on all of
//! them. Messages of the removed nodes are ignored, if those come back.

use std::collections::{BTreeMap, BTreeSet};

use failover_core::addr::Addr;
use openraft::{EntryPayload, Membership};
use sha2::{Digest, Sha256};

use super::machine::{ReplayedStore, replay};
use super::store::{Meta, Store};
use super::types::{MemberId, RaftMember, SnapshotMeta, StoredMembership, Vote, format_addrs};

/// Removes all members that are not in the list. Does nothing if there are none.
///
/// # Errors
/// A sentence, if the store cannot be read or written.
pub(super) async fn recover(store: &Store, meta: &mut Meta, list: &[Addr]) -> Result<(), String> {
    let ReplayedStore { record, last, mut rest, all, membership: saved } = replay(store)?;
    let Some(cluster) = &mut meta.cluster else { return Ok(()) };
    let voters: BTreeMap<MemberId, RaftMember> = saved
        .voter_ids()
        .filter_map(|id| Some((id, saved.membership().get_node(&id)?.clone())))
        .collect();
    let cut_off: Vec<&Addr> =
        voters.values().map(|member| &member.addr).filter(|addr| !list.contains(addr)).collect();
    if cut_off.is_empty() {
        return Ok(());
    }
    let mut members: BTreeMap<MemberId, RaftMember> = voters
        .iter()
        .filter(|(_, member)| list.contains(&member.addr))
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    members.insert(meta.id, RaftMember { addr: meta.addr.clone() });
    tracing::warn!(
        groups = all.len(),
        "raft_cluster_state = new: the record is kept, {} are cut off, and the members are {} now",
        format_addrs(cut_off),
        format_addrs(members.values().map(|member| &member.addr)),
    );

    cluster.id = next_id(cluster.id, list);
    // The new cluster has no other founders.
    cluster.founders.clear();
    let ids: BTreeSet<MemberId> = members.keys().copied().collect();
    let covers = SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, Membership::new(vec![ids], members)),
        snapshot_id: format!("{:016x}", cluster.id),
    };
    let record = serde_json::to_vec(&record)
        .map_err(|error| format!("the record cannot be encoded: {error}"))?;
    // Changes of the members in the rest of the log no longer matter, whether they were agreed or not.
    for entry in &mut rest {
        if let EntryPayload::Membership(_) = entry.payload {
            entry.payload = EntryPayload::Blank;
        }
    }
    let (_, vote) = store.log_and_vote();
    let vote = Vote::new(vote.leader_id.term + 1, meta.id);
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
