//! Waits until the leader accepts a write.

use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::time::sleep;

use super::types::Types;

/// Pause before a write is tried again.
const PAUSE: Duration = Duration::from_millis(2);

/// The agreed entry, or why it is not known to be agreed.
pub(super) type WriteResult =
    Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

/// Repeats a write for as long as this node leads but refuses it: no majority has answered lately, or its first entry is not
/// agreed yet. A refused write is not in the log. The caller has to set a time limit.
pub(super) async fn when_ready<Write: Future<Output = WriteResult>>(
    write: impl Fn() -> Write,
) -> WriteResult {
    loop {
        match write().await {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                if refusal.reason == ForwardReason::LeaseExpired => {}
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            ))) => {}
            result => return result,
        }
        sleep(PAUSE).await;
    }
}
