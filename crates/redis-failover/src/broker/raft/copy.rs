//! Reads and writes the record of a stopped node, to move it between brokers.

use std::collections::BTreeMap;
use std::path::Path;

use failover_core::addr::Addr;
use failover_core::record::Record;
use openraft::EntryPayload;

use super::machine::replay;
use super::store::{Opened, Store, StoredCluster, exists};
use super::types::{
    LogEntry, MemberId, Membership, RaftMember, SnapshotMeta, StoredMembership, Vote, log_id,
    random,
};

/// The term and the index of the first entry in a copied record.
const FIRST: u64 = 1;

/// Reads the record of a stopped node.
///
/// # Errors
/// A sentence, if there is no record, it is in use, or it is not certain that all of it was agreed.
pub(crate) async fn read(dir: &Path, addr: &Addr) -> Result<Record, String> {
    if !exists(dir) {
        return Err(format!("there is no record in {}", dir.display()));
    }
    let opened = open(dir, addr).await?;
    let replayed = replay(&opened.store);
    close(opened).await;
    let replayed = replayed?;
    let is_decision = |entry: &LogEntry| matches!(entry.payload, EntryPayload::Normal(_));
    let open = replayed.rest.iter().filter(|entry| is_decision(entry)).count();
    // A single voter needs no other node to agree.
    if open > 0 && replayed.membership.voter_ids().count() > 1 {
        return Err(format!(
            "the node {addr} does not know whether its last {open} decisions were agreed: use the directory of the last \
             leader, or start the nodes, wait until one leads, and stop them again"
        ));
    }
    Ok(replayed.all)
}

/// Creates the directory of a node with this record, as the only member of a new cluster. Nodes in its `raft_cluster`
/// are added when they start.
///
/// # Errors
/// A sentence, if there is a record already, or it cannot be written.
pub(crate) async fn write(dir: &Path, addr: &Addr, record: &Record) -> Result<(), String> {
    if exists(dir) {
        return Err(format!("there is already a record in {}", dir.display()));
    }
    let bytes = serde_json::to_vec(record)
        .map_err(|error| format!("the record cannot be encoded: {error}"))?;
    let opened = open(dir, addr).await?;
    let id = MemberId::first(addr);
    let last = log_id(FIRST, id, FIRST);
    let members = BTreeMap::from([(id, RaftMember { addr: addr.clone() })]);
    let membership = Membership::from(members);
    let cluster = StoredCluster { id: random()?, list: vec![addr.clone()], founders: Vec::new() };
    let covers = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    let mut meta = opened.meta.clone();
    (meta.id, meta.cluster) = (id, Some(cluster));
    let vote = Vote::new(FIRST, id);
    let written = opened.store.replace(&covers, bytes.into(), Vec::new(), &vote, &meta).await;
    close(opened).await;
    written
}

async fn open(dir: &Path, addr: &Addr) -> Result<Opened, String> {
    let (dir, addr) = (dir.to_owned(), addr.clone());
    let opened = tokio::task::spawn_blocking(move || Store::open(&dir, &addr)).await;
    opened
        .map_err(|error| format!("the store was not opened: {error}"))?
        .map_err(|error| error.to_string())
}

/// Waits until everything is written and the directory is free.
async fn close(opened: Opened) {
    let Opened { store, thread, .. } = opened;
    drop(store);
    thread.join().await;
}
