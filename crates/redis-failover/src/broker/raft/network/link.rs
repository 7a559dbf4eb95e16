//! Sends messages of Raft to one member.

#![expect(clippy::result_large_err, reason = "the traits of openraft prescribe these errors")]

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::Token;
use failover_core::time::Time;
use openraft::error::{
    Infallible, InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteResponse,
};
use tokio::task::JoinHandle;

use super::{Network, accepts_leader};
use crate::broker::raft::message::{MemberAnswer, MemberCall, RaftCall, RaftReply, Rpc};
use crate::broker::raft::types::{LogId, MemberId, RaftMember, Types, Vote, VoteRequest};
use crate::peers::Lane;

/// Pause after a member could not be reached.
const BACKOFF: Duration = Duration::from_millis(50);
/// Maximum time for a member to read entries or a request for its vote, and to write the result.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

type RaftCallError<E> = RPCError<MemberId, RaftMember, RaftError<MemberId, E>>;
type Appended = Result<AppendEntriesResponse<MemberId>, RaftCallError<Infallible>>;

/// The connection to one member.
pub(crate) struct MemberLink {
    network: Network,
    to: MemberId,
    addr: Addr,
    sending: Option<Sending>,
}

/// Entries that were sent to a member and are not answered yet.
struct Sending {
    vote: Vote,
    after: Option<LogId>,
    last: LogId,
    answer: JoinHandle<Appended>,
}

impl Sending {
    /// Whether these entries are the first ones of this request, or all of them.
    fn is_prefix_of(&self, request: &AppendEntriesRequest<Types>) -> bool {
        self.vote == request.vote
            && self.after == request.prev_log_id
            && request.entries.last().is_some_and(|last| self.last <= last.log_id)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberLink;

    async fn new_client(&mut self, target: MemberId, node: &RaftMember) -> MemberLink {
        MemberLink::new(self.clone(), target, node.addr.clone())
    }
}

fn unreachable<E: std::error::Error>(why: String) -> RaftCallError<E> {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(why)))
}

fn refused<E: std::error::Error>(why: String) -> RaftCallError<E> {
    RPCError::Network(NetworkError::new(&std::io::Error::other(why)))
}

/// The result, also if the task has panicked.
async fn wait_for_answer(answer: &mut JoinHandle<Appended>) -> Appended {
    match answer.await {
        Ok(reply) => reply,
        Err(error) => Err(unreachable(error.to_string())),
    }
}

impl MemberLink {
    pub(crate) fn new(network: Network, to: MemberId, addr: Addr) -> Self {
        Self { network, to, addr, sending: None }
    }

    /// Whether the member answers that it has no leader.
    pub(crate) async fn is_leaderless(&self) -> bool {
        let reply = self.call::<Infallible>(Rpc::PreVote, WRITE_TIMEOUT).await;
        matches!(reply, Ok(RaftReply::PreVote { has_leader: false }))
    }

    async fn call<E: std::error::Error>(
        &self,
        rpc: Rpc,
        limit: Duration,
    ) -> Result<RaftReply, RaftCallError<E>> {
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

    /// Sends a request in a task of its own. openraft stops waiting after the time of a heartbeat, but the lease also
    /// counts late answers.
    fn send(&self, request: AppendEntriesRequest<Types>) -> JoinHandle<Appended> {
        let link = Self::new(self.network.clone(), self.to, self.addr.clone());
        let limit =
            if request.entries.is_empty() { link.network.election_max } else { WRITE_TIMEOUT };
        tokio::spawn(async move {
            let term = request.vote.leader_id.term;
            // A follower that has these entries also has all earlier ones. No later entry may be counted.
            let last =
                request.entries.last().map_or(request.prev_log_id, |entry| Some(entry.log_id));
            let sent = link.network.clock.now();
            let reply = link.call(Rpc::Append(request), limit).await?;
            let RaftReply::Append { reply, keeps_ms } = reply else {
                return Err(link.unexpected_answer());
            };
            if accepts_leader(&reply) {
                link.extend_lease(term, sent, Duration::from_millis(keeps_ms));
            } else {
                // Drop the lease before Raft receives the reply, follows the other node, and perhaps votes for it.
                link.network.lease.discard_acks(link.network.clock.now());
            }
            // Raft regards these entries as written on this disk (see `store`), and would count them as agreed.
            let mut written = link.network.written.clone();
            if let (AppendEntriesResponse::Success, Some(last)) = (&reply, last) {
                let (times, own) = ((sent, link.network.clock.now()), *written.borrow());
                link.network.disk_lag.record_stored(link.to, last, times, own);
            }
            if written.wait_for(|written| *written >= last).await.is_err() {
                return Err(unreachable("this node is stopping".to_owned()));
            }
            Ok(reply)
        })
    }

    /// Sends entries, or continues to wait for an earlier answer. openraft repeats the request after the time of each
    /// heartbeat. Sending a long entry again and again would keep both sides so busy that it never arrives in time.
    async fn append(&mut self, request: AppendEntriesRequest<Types>, last: LogId) -> Appended {
        let sending = match self.sending.take().filter(|sending| sending.is_prefix_of(&request)) {
            Some(sending) => {
                // The member may be busy with the entries. This tells it that its leader is still there.
                drop(self.send(AppendEntriesRequest { entries: Vec::new(), ..request }));
                sending
            }
            None => {
                let (vote, after) = (request.vote, request.prev_log_id);
                Sending { vote, after, last, answer: self.send(request) }
            }
        };
        // It is kept when openraft stops waiting.
        let sending = self.sending.insert(sending);
        let (reply, sent) = (wait_for_answer(&mut sending.answer).await, sending.last);
        self.sending = None;
        match reply {
            Ok(AppendEntriesResponse::Success) if sent != last => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(sent)))
            }
            reply => reply,
        }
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

    fn unexpected_answer<E: std::error::Error>(&self) -> RaftCallError<E> {
        refused(format!("the node {} sent an unexpected answer", self.addr))
    }
}

impl RaftNetwork<Types> for MemberLink {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Appended {
        if self.network.gives_way(request.vote.leader_id.term) {
            return Err(unreachable("this node has given way".to_owned()));
        }
        if let Some(last) = request.entries.last().map(|entry| entry.log_id) {
            return self.append(request, last).await;
        }
        wait_for_answer(&mut self.send(request)).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<MemberId>, RaftCallError<InstallSnapshotError>> {
        match self.call(Rpc::Snapshot(request.into()), option.hard_ttl()).await? {
            RaftReply::Snapshot(Ok(reply)) => Ok(reply),
            RaftReply::Snapshot(Err(error)) => {
                Err(RPCError::RemoteError(RemoteError::new(self.to, RaftError::APIError(error))))
            }
            RaftReply::Append { .. }
            | RaftReply::PreVote { .. }
            | RaftReply::Vote(_)
            | RaftReply::Refused(_) => Err(self.unexpected_answer()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest,
        _option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, RaftCallError<Infallible>> {
        // The time-out of openraft is shorter, but counts only while this node is not paused.
        match self.call(Rpc::Vote(request), WRITE_TIMEOUT).await? {
            RaftReply::Vote(reply) => Ok(reply),
            RaftReply::Append { .. }
            | RaftReply::PreVote { .. }
            | RaftReply::Snapshot(_)
            | RaftReply::Refused(_) => Err(self.unexpected_answer()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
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
    use crate::broker::raft::network::{Contacts, DiskLag};
    use crate::broker::raft::store::Written;
    use crate::broker::raft::types::LogEntry;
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
            leads_from_term: std::sync::Arc::default(),
            abandoned_term: std::sync::Arc::default(),
            election_max: ELECTION_MAX,
        }
    }

    #[tokio::test]
    async fn a_lease_is_no_longer_than_its_followers_promise() {
        let addr: Addr = "127.0.0.1:12000".parse().expect("address");
        for (keeps_ms, holds) in [(8000, true), (60_000, true), (7900, true), (300, false)] {
            let network = network(watch::channel(None).1);
            let voters: BTreeSet<MemberId> = [1, 2, 3].map(MemberId::from).into();
            network.lease.set_voters(&Membership::new(vec![voters], ()));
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
        let reply = RaftReply::Append { reply: AppendEntriesResponse::Success, keeps_ms: 8000 };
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
        assert!(matches!(appended.await, Ok(AppendEntriesResponse::Success)));
    }
}
