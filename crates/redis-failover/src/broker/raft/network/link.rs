//! Sends messages of Raft to one member.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::Token;
use failover_core::time::Time;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteResponse,
};
use tokio::time::timeout;

use super::Network;
use super::snapshot::chunks;
use crate::broker::raft::message::{
    AppendReply, MemberAnswer, MemberCall, RaftCall, RaftReply, Rpc,
};
use crate::broker::raft::types::{
    MemberId, RaftMember, RaftSnapshot, Types, Vote, VoteRequest, random,
};
use crate::peers::Lane;

/// Pause after a member could not be reached.
const BACKOFF: Duration = Duration::from_millis(50);
/// Maximum time for a member to read entries, a chunk of a snapshot or a request for its vote, and to write the result.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

type Called<T> = Result<T, RPCError<Types>>;

/// The connection to one member.
#[derive(Clone)]
pub(crate) struct MemberLink {
    network: Network,
    to: MemberId,
    addr: Addr,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberLink;

    async fn new_client(&mut self, target: MemberId, node: &RaftMember) -> MemberLink {
        MemberLink::new(self.clone(), target, node.addr.clone())
    }
}

fn unreachable(why: String) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

fn refused(why: String) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(why))
}

impl MemberLink {
    pub(crate) fn new(network: Network, to: MemberId, addr: Addr) -> Self {
        Self { network, to, addr }
    }

    /// Whether the member answers that it has no leader.
    pub(crate) async fn is_leaderless(&self) -> bool {
        let reply = self.call(Rpc::PreVote, WRITE_TIMEOUT).await;
        matches!(reply, Ok(RaftReply::PreVote { has_leader: false }))
    }

    async fn call(&self, rpc: Rpc, limit: Duration) -> Called<RaftReply> {
        let Network { own, cluster, peers, clock, contacts, lease, .. } = &self.network;
        let leads = match &rpc {
            Rpc::Append(request) => {
                let token = Token(request.vote.leader_id.term);
                lease.allows(token, clock.now())
            }
            Rpc::PreVote | Rpc::Vote(_) | Rpc::Snapshot(_) => false,
        };
        let is_pre_vote = matches!(rpc, Rpc::PreVote);
        let (from, to, cluster) = (*own, self.to, *cluster);
        let ask = MemberCall::Raft(RaftCall { from, to, cluster, leads, rpc });
        let body = serde_json::to_vec(&ask).map_err(|error| refused(error.to_string()))?;
        let answer = peers
            .call(&self.addr, Lane::Raft, body, limit)
            .await
            .map_err(|error| unreachable(error.to_string()))?;
        match serde_json::from_slice(&answer) {
            Ok(MemberAnswer::Raft(RaftReply::Refused(why))) => {
                let why = format!("the node {} refused a message of Raft: {why}", self.addr);
                contacts.record_refusal(&why, clock.now());
                // The identity of a member does not change within milliseconds.
                Err(unreachable(why))
            }
            // An older release cannot read the question, and must not prevent an election.
            Ok(MemberAnswer::Refused(_)) if is_pre_vote => {
                Ok(RaftReply::PreVote { has_leader: false })
            }
            // The member is still starting.
            Ok(MemberAnswer::Refused(why)) => Err(unreachable(why)),
            Ok(MemberAnswer::Raft(reply)) => {
                contacts.record_contact(self.to, clock.now());
                Ok(reply)
            }
            Ok(
                MemberAnswer::Fresh(_)
                | MemberAnswer::Member(_)
                | MemberAnswer::Joined(_)
                | MemberAnswer::Noted
                | MemberAnswer::Elsewhere(_),
            ) => Err(self.unexpected_answer()),
            Err(error) => Err(refused(format!(
                "the answer of the node {} cannot be read: {error}",
                self.addr
            ))),
        }
    }

    /// Sends entries, or a heartbeat if there are none.
    async fn append(&self, request: AppendEntriesRequest<Types>) -> Called<AppendResult<Types>> {
        let Network { clock, lease, disk_lag, election_max, .. } = &self.network;
        let limit = if request.entries.is_empty() { *election_max } else { WRITE_TIMEOUT };
        let (term, before) = (request.vote.leader_id.term, request.prev_log_id);
        // A follower that has these entries also has all earlier ones. No later entry may be counted.
        let last = request.last_log_id();
        let sent = clock.now();
        let RaftReply::Append { reply, keeps_ms } = self.call(Rpc::Append(request), limit).await?
        else {
            return Err(self.unexpected_answer());
        };
        if reply.accepts_leader() {
            self.extend_lease(term, sent, Duration::from_millis(keeps_ms));
        } else {
            // Drop the lease before Raft receives the reply, follows the other node, and perhaps votes for it.
            lease.discard_acks(clock.now());
        }
        match reply {
            AppendReply::Success => {
                // Raft would let the followers agree without this disk. But the directory of the last leader must have all
                // that was agreed (see `copy`), and a node that cannot write should not lead (see `disk_lag`).
                let mut written = self.network.written.clone();
                if let Some(last) = last {
                    let own = *written.borrow();
                    disk_lag.record_stored(self.to, last, (sent, clock.now()), own);
                }
                if written.wait_for(|written| *written >= last).await.is_err() {
                    return Err(unreachable("this node is stopping".to_owned()));
                }
                Ok(Ok(last))
            }
            AppendReply::Conflict => {
                let log_id = before.ok_or_else(|| self.unexpected_answer())?;
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            AppendReply::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote))),
        }
    }

    /// Sends a heartbeat, and repeats it after each interval until it is answered. openraft sends the next one only after the
    /// answer, and the lease would have gaps if that takes half of the election time-out.
    async fn heartbeat(&self, request: AppendEntriesRequest<Types>) -> Called<AppendResult<Types>> {
        let term = request.vote.leader_id.term;
        let mut first = pin!(self.append(request.clone()));
        loop {
            if let Ok(answer) = timeout(self.network.heartbeat, &mut first).await {
                return answer;
            }
            if self.network.lease.leads(term) && !self.network.gives_way(term) {
                let (link, request) = (self.clone(), request.clone());
                tokio::spawn(async move { link.append(request).await.is_ok() });
            }
        }
    }

    /// Sends the chunks of a snapshot, until the member has all of them or knows a later leader.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: RaftSnapshot,
    ) -> Called<SnapshotResponse<Types>> {
        let mut answer = SnapshotResponse::new(vote);
        for chunk in chunks(vote, &snapshot, random().map_err(unreachable)?) {
            answer = match self.call(Rpc::Snapshot(chunk), WRITE_TIMEOUT).await? {
                RaftReply::Snapshot(Ok(answer)) => answer,
                RaftReply::Snapshot(Err(why)) => {
                    let addr = &self.addr;
                    return Err(unreachable(format!("the node {addr} refused a snapshot: {why}")));
                }
                RaftReply::Append { .. }
                | RaftReply::PreVote { .. }
                | RaftReply::Vote(_)
                | RaftReply::Refused(_) => return Err(self.unexpected_answer()),
            };
            if answer.vote > vote {
                break;
            }
        }
        Ok(answer)
    }

    /// Extends the lease: the member follows this node for a while. If it does so for a shorter time than this node
    /// would, the request counts as sent earlier by the difference.
    fn extend_lease(&self, term: u64, sent: Time, keeps: Duration) {
        let Network { election_max, lease, contacts, clock, .. } = &self.network;
        let lacks = election_max.saturating_sub(keeps);
        lease.record_ack(self.to, term, sent - lacks);
        if lacks > Duration::ZERO {
            let why = format!(
                "raft_election_max_ms is {1} on the node {0} and {2} on this one: set the same value on all nodes, or this \
                 one rarely or never acts as the leader",
                self.addr,
                keeps.as_millis(),
                election_max.as_millis()
            );
            contacts.record_refusal(&why, clock.now());
        }
    }

    fn unexpected_answer(&self) -> RPCError<Types> {
        refused(format!("the node {} sent an unexpected answer", self.addr))
    }
}

impl RaftNetworkV2<Types> for MemberLink {
    type SnapshotData = Arc<[u8]>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Called<AppendResult<Types>> {
        if self.network.gives_way(request.vote.leader_id.term) {
            return Err(unreachable("this node has given way".to_owned()));
        }
        if request.entries.is_empty() {
            self.heartbeat(request).await
        } else {
            self.append(request).await
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => Ok(sent?),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest,
        _option: RPCOption,
    ) -> Called<VoteResponse<Types>> {
        match self.call(Rpc::Vote(request), WRITE_TIMEOUT).await? {
            RaftReply::Vote(reply) => Ok(reply),
            RaftReply::Append { .. }
            | RaftReply::PreVote { .. }
            | RaftReply::Snapshot(_)
            | RaftReply::Refused(_) => Err(self.unexpected_answer()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::pending;

    use openraft::{EntryPayload, Membership};
    use tokio::net::TcpListener;
    use tokio::sync::watch;

    use super::*;
    use crate::broker::raft::lease::Lease;
    use crate::broker::raft::network::{Contacts, DiskLag, IncomingSnapshot};
    use crate::broker::raft::store::Written;
    use crate::broker::raft::types::{LogEntry, LogId};
    use crate::clock::Clock;
    use crate::peers::Peers;
    use crate::resolve::Resolver;

    const ELECTION_MAX: Duration = Duration::from_secs(8);

    fn network(written: Written) -> Network {
        let clock = Clock::start();
        let me = "127.0.0.1:1".parse().expect("address");
        Network {
            own: 1.into(),
            cluster: 7,
            peers: Peers::new(me, None, Resolver::new(), clock),
            clock,
            lease: Lease::new(ELECTION_MAX),
            contacts: Contacts::default(),
            written,
            disk_lag: DiskLag::default(),
            incoming: IncomingSnapshot::default(),
            gave_way: Arc::default(),
            abandoned_term: Arc::default(),
            heartbeat: Duration::from_millis(10),
            election_max: ELECTION_MAX,
        }
    }

    #[tokio::test]
    async fn a_lease_is_no_longer_than_its_followers_promise() {
        let addr: Addr = "127.0.0.1:12000".parse().expect("address");
        for (keeps_ms, holds) in [(8000, true), (60_000, true), (7900, true), (300, false)] {
            let network = network(watch::channel(None).1);
            let voters: BTreeSet<MemberId> = [1, 2, 3].map(MemberId::from).into();
            network.lease.set_voters(&Membership::new_with_defaults(vec![voters], []));
            network.lease.start_leading(1.into(), 5);
            let link = MemberLink::new(network.clone(), 2.into(), addr.clone());
            link.extend_lease(5, network.clock.now(), Duration::from_millis(keeps_ms));
            assert_eq!(network.lease.allows(Token(5), network.clock.now()), holds, "{keeps_ms}");
            let refused = network.contacts.last_refusal().map(|(why, _)| why).unwrap_or_default();
            assert_eq!(refused.contains("raft_election_max_ms"), keeps_ms < 8000, "{refused}");
        }
    }

    /// Starts a node that gives this answer to everything.
    async fn node_that_answers(answer: &MemberAnswer) -> Addr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = Addr::from(listener.local_addr().expect("address"));
        let body = serde_json::to_vec(answer).expect("JSON");
        let answer = move |_, _| std::future::ready(body.clone());
        tokio::spawn(Peers::serve(listener, addr.clone(), None, answer, pending()));
        addr
    }

    #[tokio::test]
    async fn an_older_release_does_not_prevent_an_election() {
        let unread = MemberAnswer::Refused("the message cannot be read".to_owned());
        let addr = node_that_answers(&unread).await;
        let link = MemberLink::new(network(watch::channel(None).1), 2.into(), addr);
        assert!(link.is_leaderless().await);
    }

    #[tokio::test]
    async fn a_followers_acknowledgement_counts_only_when_the_local_disk_has_the_entry() {
        let reply = RaftReply::Append { reply: AppendReply::Success, keeps_ms: 8000 };
        let addr = node_that_answers(&MemberAnswer::Raft(reply)).await;
        let (disk, written) = watch::channel(None);
        let network = network(written);
        let mut link = MemberLink::new(network.clone(), 2.into(), addr);
        let vote = Vote::new_committed(5, 1.into());
        let last = LogId::new(vote.leader_id, 3);
        let entries = vec![LogEntry { log_id: last, payload: EntryPayload::Blank }];
        let request =
            AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        let appended = link.append_entries(request, RPCOption::new(ELECTION_MAX));
        tokio::pin!(appended);
        while network.contacts.last(2.into()).is_none() {
            let early = futures_util::poll!(appended.as_mut());
            assert!(early.is_pending(), "{early:?}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(futures_util::poll!(appended.as_mut()).is_pending(), "only the other one has it");
        disk.send_replace(Some(last));
        assert_eq!(appended.await, Ok(Ok(Some(last))));
    }
}
