//! The steps of a change of the members. Each waits until its entry in the log is agreed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::rt::WatchReceiver;
use openraft::{ChangeMembers, EntryPayload, Precondition};
use tokio::time::{sleep, timeout};

use super::{ANSWER_TIMEOUT, busy, no_leader, refused, stored_by};
use crate::broker::NotChanged;
use crate::broker::raft::RunningRaft;
use crate::broker::raft::types::{
    Batch, MemberId, MemberMetrics, Membership, RaftMember, format_addrs,
};
use crate::broker::raft::write::{WriteResult, when_ready};

/// Maximum time until a new member is up to date.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// A new member with at most this number of missing entries is up to date.
const CATCH_UP_ENTRIES: u64 = 50;
/// How often that is checked.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time until a change is agreed.
const AGREE_TIMEOUT: Duration = Duration::from_secs(10);

impl RunningRaft {
    /// Checks that most of the voters that remain after a removal store an empty entry. Without them the removal could be neither
    /// completed nor taken back, and nothing else would be agreed. An answer is not enough, because a disk may hang.
    pub(super) async fn check_majority(
        &self,
        rest: &BTreeSet<MemberId>,
        removed: &Addr,
    ) -> Result<(), NotChanged> {
        let write = when_ready(|| self.raft.client_write(Batch { proposals: Vec::new().into() }));
        let Ok(Ok(written)) = timeout(AGREE_TIMEOUT, write).await else { return Err(no_leader()) };
        let behind = |seen: &MemberMetrics| -> Vec<Addr> {
            let voters = seen.membership_config.nodes().filter(|(id, _)| rest.contains(id));
            let behind = voters.filter(|(id, _)| stored_by(seen, **id) < Some(written.log_id));
            behind.map(|(_, member)| member.addr.clone()).collect()
        };
        let wait = self.raft.wait(Some(ANSWER_TIMEOUT));
        if wait.metrics(|seen| behind(seen).len() * 2 < rest.len(), "a majority").await.is_ok() {
            return Ok(());
        }
        self.token().ok_or_else(no_leader)?;
        Err(refused(format!(
            "{removed} was not removed, because the other members would have no majority, and no master could be replaced: \
             a test write was not confirmed by {}. First repair or remove the members that do not work",
            format_addrs(&behind(&self.raft.metrics().borrow_watched()))
        )))
    }

    /// Adds a node without a vote, and then as a voter.
    pub(super) async fn add_as_voter(
        &self,
        id: MemberId,
        addr: &Addr,
        out: BTreeSet<MemberId>,
    ) -> Result<(), NotChanged> {
        let learner = ChangeMembers::AddNodes([(id, RaftMember { addr: addr.clone() })].into());
        let keeps_learners = true;
        agree(|| self.raft.change_membership(learner.clone(), keeps_learners)).await?;
        self.promote(id, addr, out).await
    }

    /// Gives a member the vote when it is up to date. Replaces other members with the same address.
    pub(super) async fn promote(
        &self,
        id: MemberId,
        addr: &Addr,
        mut out: BTreeSet<MemberId>,
    ) -> Result<(), NotChanged> {
        if timeout(CATCH_UP_TIMEOUT, self.wait_caught_up(id)).await.is_err() {
            self.change(ChangeMembers::RemoveNodes([id].into())).await?;
            return Err(refused(format!(
                "{addr} did not get the record within {} s, and is not a member: see its log",
                CATCH_UP_TIMEOUT.as_secs()
            )));
        }
        out.extend(self.members_at(addr));
        let mut voters = &self.voters() - &out;
        voters.insert(id);
        self.replace_voters(voters).await?;
        tracing::info!("{addr} is a member now");
        Ok(())
    }

    async fn wait_caught_up(&self, id: MemberId) {
        loop {
            let (own, theirs) = {
                let metrics = self.raft.metrics();
                let seen = metrics.borrow_watched();
                let theirs = stored_by(&seen, id);
                (seen.last_log_index.unwrap_or_default(), theirs)
            };
            if theirs.is_some_and(|last| last.index + CATCH_UP_ENTRIES >= own) {
                return;
            }
            sleep(CATCH_UP_INTERVAL).await;
        }
    }

    /// Changes the voters in two steps: first the old and the new ones decide together, then the new ones alone.
    ///
    /// openraft would leave out the first step if it can. But a leader that removes itself relies on it: it shows that the
    /// remaining voters have all that was agreed (see `Network::leaves_cluster_to`).
    pub(super) async fn replace_voters(
        &self,
        voters: BTreeSet<MemberId>,
    ) -> Result<(), NotChanged> {
        if self.unfinished_change().0 {
            self.finish_change().await?;
        }
        let before = self.raft.metrics().borrow_watched().membership_config.clone();
        let nodes: BTreeMap<_, _> = before.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let both = Membership::new(vec![before.voter_ids().collect(), voters.clone()], nodes)
            .map_err(|error| impossible(&error))?;
        let unchanged =
            || [Precondition::LastMembershipLogId { last_membership_log_id: *before.log_id() }];
        agree(|| self.raft.append_membership(both.clone(), EntryPayload::Blank, unchanged()))
            .await?;
        self.change(ChangeMembers::ReplaceAllVoters(voters)).await
    }

    /// Takes the second step of [`Self::replace_voters`], which an error or another leader has left undone.
    pub(super) async fn finish_change(&self) -> Result<(), NotChanged> {
        self.change(ChangeMembers::ReplaceAllVoters(self.voters())).await
    }

    /// Changes the members. Those that lose their vote are removed.
    pub(super) async fn change(
        &self,
        change: ChangeMembers<MemberId, RaftMember>,
    ) -> Result<(), NotChanged> {
        agree(|| self.raft.change_membership(change.clone(), false)).await
    }
}

/// Writes a change of the members, and waits until it is agreed.
async fn agree<Write: Future<Output = WriteResult>>(
    write: impl Fn() -> Write,
) -> Result<(), NotChanged> {
    let error = match timeout(AGREE_TIMEOUT, when_ready(write)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error,
        Err(_) => {
            return Err(unknown(format!(
                "there was no agreement about the change within {} s, and it may still happen: check GET /v1/cluster",
                AGREE_TIMEOUT.as_secs()
            )));
        }
    };
    Err(match error {
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))
            | ClientWriteError::PreconditionFailed(_),
        ) => busy(),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => impossible(&error),
        // Even if this step was refused, the next leader may complete the one before it.
        RaftError::APIError(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))
        | RaftError::Fatal(_) => unknown(
            "this node is no longer the leader, and the change may have been made: check GET /v1/cluster"
                .to_owned(),
        ),
    })
}

fn impossible(error: &dyn std::fmt::Display) -> NotChanged {
    refused(format!("the members cannot be changed in this way: {error}"))
}

fn unknown(message: String) -> NotChanged {
    NotChanged { code: RefusalCode::UnknownOutcome, message }
}
