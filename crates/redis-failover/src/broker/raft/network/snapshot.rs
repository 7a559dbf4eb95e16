//! Sends a snapshot in chunks, and puts the chunks together again. A whole snapshot may not fit into one message.

use std::sync::{Arc, Mutex};

use openraft::raft::SnapshotResponse;
use openraft::rt::WatchReceiver;

use crate::broker::raft::machine::Raft;
use crate::broker::raft::message::SnapshotChunk;
use crate::broker::raft::types::{RaftSnapshot, SnapshotLabel, Types, Vote};
use crate::mutex::lock;

/// The size of the chunks in which a snapshot is sent.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of a snapshot. The store cannot write a longer one.
const SNAPSHOT_BYTES_MAX: usize = u32::MAX as usize;

/// The chunks of a snapshot, in their order. `transfer` must differ each time that a snapshot is sent.
pub(super) fn chunks(
    vote: Vote,
    snapshot: &RaftSnapshot,
    transfer: u64,
) -> impl Iterator<Item = SnapshotChunk> {
    let meta = SnapshotLabel::new(&snapshot.meta, transfer);
    let bytes = &snapshot.snapshot;
    (0..bytes.len().max(1)).step_by(CHUNK_BYTES).map(move |offset| {
        let end = bytes.len().min(offset + CHUNK_BYTES);
        let (data, done) = (bytes[offset..end].to_vec(), end == bytes.len());
        SnapshotChunk { vote, meta: meta.clone(), offset, data, done }
    })
}

/// The beginning of the snapshot that this member is receiving. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct IncomingSnapshot(Arc<Mutex<Option<SnapshotChunk>>>);

impl IncomingSnapshot {
    /// Keeps a chunk, and installs the snapshot after the last one.
    ///
    /// # Errors
    /// A sentence, if the chunk does not fit or Raft has stopped. The sender has to begin again.
    pub(super) async fn accept(
        &self,
        raft: &Raft,
        chunk: SnapshotChunk,
    ) -> Result<SnapshotResponse<Types>, String> {
        let (own, theirs) = (raft.metrics().borrow_watched().vote, chunk.vote);
        // An earlier leader must not interrupt the transfer of the present one.
        if theirs >= own
            && let Some(snapshot) = self.add(chunk)?
        {
            let installed = raft.install_full_snapshot(theirs, snapshot).await;
            return installed.map_err(|error| format!("the snapshot was not installed: {error}"));
        }
        Ok(SnapshotResponse::new(own))
    }

    /// Returns the snapshot if this chunk completes it. A chunk may be repeated.
    fn add(&self, chunk: SnapshotChunk) -> Result<Option<RaftSnapshot>, String> {
        let mut kept = lock(&self.0);
        match &mut *kept {
            _ if chunk.offset == 0 => *kept = Some(chunk),
            Some(first)
                if (first.vote, &first.meta) == (chunk.vote, &chunk.meta)
                    && chunk.offset <= first.data.len() =>
            {
                if chunk.data.len() > SNAPSHOT_BYTES_MAX - chunk.offset {
                    *kept = None;
                    return Err("the snapshot is longer than 4 GB: monitor fewer groups".to_owned());
                }
                first.data.truncate(chunk.offset);
                first.data.extend(chunk.data);
                first.done = chunk.done;
            }
            Some(_) | None => {
                return Err(
                    "the beginning of the snapshot is missing, and has to be sent again".to_owned()
                );
            }
        }
        let complete = kept.take_if(|all| all.done);
        Ok(complete
            .map(|all| RaftSnapshot { meta: all.meta.into_meta(), snapshot: all.data.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::raft::types::{SnapshotMeta, log_id};

    fn snapshot(bytes: usize) -> RaftSnapshot {
        let last_log_id = Some(log_id(2, 7.into(), 9));
        let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
        RaftSnapshot { meta, snapshot: (0..=250).cycle().take(bytes).collect() }
    }

    fn three_chunks(term: u64, transfer: u64) -> [SnapshotChunk; 3] {
        let vote = Vote::new_committed(term, 7.into());
        let all: Vec<_> = chunks(vote, &snapshot(2 * CHUNK_BYTES + 1), transfer).collect();
        all.try_into().unwrap_or_else(|_| panic!("three chunks"))
    }

    #[test]
    fn only_the_last_chunk_completes_a_snapshot() {
        for (bytes, count) in [(0, 1), (5, 1), (CHUNK_BYTES, 1), (CHUNK_BYTES + 1, 2)] {
            let (sent, incoming) = (snapshot(bytes), IncomingSnapshot::default());
            let mut results: Vec<_> = chunks(Vote::new(2, 7.into()), &sent, 1)
                .map(|chunk| incoming.add(chunk).expect("it fits"))
                .collect();
            assert_eq!(results.len(), count, "{bytes}");
            let received = results.pop().flatten().expect("it is complete");
            assert!(results.iter().all(Option::is_none), "{bytes}");
            assert!(received.meta == sent.meta && received.snapshot == sent.snapshot, "{bytes}");
            assert!(lock(&incoming.0).is_none(), "nothing is kept");
        }
    }

    #[test]
    fn a_repeated_chunk_counts_once_and_an_interrupted_transfer_not_at_all() {
        let incoming = IncomingSnapshot::default();
        let ([begun, ..], [first, second, last]) = (three_chunks(2, 1), three_chunks(2, 2));
        for chunk in [begun, first, second.clone(), second] {
            assert!(incoming.add(chunk).expect("it fits").is_none());
        }
        let received = incoming.add(last).expect("it fits").expect("it is complete");
        assert!(received.snapshot == snapshot(2 * CHUNK_BYTES + 1).snapshot);
    }

    #[test]
    fn a_chunk_after_a_gap_or_of_another_transfer_is_refused_and_changes_nothing() {
        let incoming = IncomingSnapshot::default();
        let [first, second, last] = three_chunks(2, 1);
        assert!(incoming.add(second.clone()).is_err(), "this node was restarted");
        incoming.add(first).expect("it fits");
        let ([_, of_other_transfer, _], [_, of_other_leader, _]) =
            (three_chunks(2, 2), three_chunks(3, 1));
        for wrong in [last.clone(), of_other_transfer, of_other_leader] {
            assert!(incoming.add(wrong).is_err());
        }
        incoming.add(second).expect("it fits");
        assert!(incoming.add(last).expect("it fits").is_some());
    }
}
