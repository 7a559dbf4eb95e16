//! Sends and answers the messages of Raft, over the port between nodes.
//!
//! Each message names the member and the cluster that it is for: an address may have belonged to another member before,
//! and two parts of a cluster that an operator has separated must not join again.

mod disk_lag;
mod link;
mod snapshot;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::time::Time;
use openraft::raft::{AppendError, VoteResponse};
use openraft::rt::WatchReceiver;

pub(crate) use self::disk_lag::DiskLag;
pub(super) use self::link::MemberLink;
pub(crate) use self::snapshot::IncomingSnapshot;
use super::lease::Lease;
use super::machine::Raft;
use super::message::{AppendReply, RaftCall, RaftReply, Rpc};
use super::store::Written;
use super::types::{LogId, MemberId};
use crate::clock::Clock;
use crate::mutex::lock;
use crate::peers::Peers;

/// How often refused messages are logged. Each member may refuse many in a second.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// How long refusals must go on before they are logged. A node that joins refuses messages until it has its new id.
const REFUSAL_LOG_DELAY: Duration = Duration::from_secs(3);

/// For how many election time-outs a leader that gives way is silent. If it is still the leader then, no other node could be
/// elected, for example because only this one has the last entry. It learns of their terms only by sending again.
const GIVE_WAY_ELECTIONS: u32 = 10;

/// The time of the last contact with each member.
#[derive(Clone, Default)]
pub(crate) struct Contacts(Arc<Mutex<LastContacts>>);

#[derive(Default)]
struct LastContacts {
    members: BTreeMap<MemberId, Time>,
    /// The leader this node follows, and when it last said so.
    leader: Option<(MemberId, Time)>,
    /// Why another member last refused a message, and when.
    refused: Option<(String, Time)>,
    /// From when on the next refusal is logged.
    refusal_due_at: Time,
}

/// Bounds memory use. A node without a persistent directory is a new member after each start.
const CONTACTS_MAX: usize = 256;

impl Contacts {
    /// The time of the last contact with a member.
    pub(crate) fn last(&self, member: MemberId) -> Option<Time> {
        lock(&self.0).members.get(&member).copied()
    }

    /// The time of the last contact with this member in its role as leader.
    pub(crate) fn last_as_leader(&self, leader: MemberId) -> Option<Time> {
        lock(&self.0).leader.filter(|(heard, _)| *heard == leader).map(|(_, at)| at)
    }

    /// When this node last knew that it was up to date: a leader confirmed it, or a majority acknowledged this node as
    /// leader.
    pub(crate) fn last_leader_contact(&self) -> Option<Time> {
        lock(&self.0).leader.map(|(_, at)| at)
    }

    /// Why another member last refused a message of this one, and when.
    pub(crate) fn last_refusal(&self) -> Option<(String, Time)> {
        lock(&self.0).refused.clone()
    }

    fn record_refusal(&self, why: &str, at: Time) {
        let mut heard = lock(&self.0);
        let before = heard.refused.replace((why.to_owned(), at));
        if before.is_none_or(|(_, last)| at.since(last) >= REFUSAL_LOG_INTERVAL) {
            heard.refusal_due_at = at + REFUSAL_LOG_DELAY;
        } else if at >= heard.refusal_due_at {
            heard.refusal_due_at = at + REFUSAL_LOG_INTERVAL;
            tracing::warn!("{why}");
        }
    }

    fn record_contact(&self, member: MemberId, at: Time) {
        let mut heard = lock(&self.0);
        heard.members.insert(member, at);
        if heard.members.len() > CONTACTS_MAX
            && let Some((&oldest, _)) = heard.members.iter().min_by_key(|(_, at)| **at)
        {
            heard.members.remove(&oldest);
        }
    }

    /// Records that this leader sent a message, or was acknowledged by a majority.
    pub(crate) fn record_leader_contact(&self, leader: MemberId, at: Time) {
        lock(&self.0).leader = Some((leader, at));
    }
}

/// State shared by the sending and the receiving side.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) own: MemberId,
    pub(crate) cluster: u64,
    pub(crate) peers: Peers,
    pub(crate) clock: Clock,
    pub(crate) lease: Lease,
    pub(crate) contacts: Contacts,
    /// What is on this node's disk.
    pub(crate) written: Written,
    pub(crate) disk_lag: DiskLag,
    pub(crate) incoming: IncomingSnapshot,
    /// The last term in which this node gave way, and until when it is silent.
    pub(crate) gave_way: Arc<Mutex<(u64, Time)>>,
    /// See [`Self::abandon`]. 0 for none.
    pub(crate) abandoned_term: Arc<AtomicU64>,
    /// The interval between heartbeats.
    pub(crate) heartbeat: Duration,
    /// Maximum time to wait for an answer. A later answer would not extend the lease.
    pub(crate) election_max: Duration,
}

impl Network {
    /// Answers a message of another member.
    pub(crate) async fn answer(&self, raft: &Raft, ask: RaftCall) -> RaftReply {
        let RaftCall { from, to, cluster, leads, rpc } = ask;
        if cluster != self.cluster {
            return RaftReply::Refused(format!(
                "this node belongs to the cluster {:016x}, and the message is for {cluster:016x}",
                self.cluster
            ));
        }
        if to != self.own {
            return RaftReply::Refused(format!(
                "this node is the member {}, but the message is for {to}: its raft_data_dir was emptied or restored, or \
                 it first started after the cluster was founded",
                self.own
            ));
        }
        // A member that can call out but cannot be called asks this again and again.
        if !matches!(rpc, Rpc::PreVote) {
            self.contacts.record_contact(from, self.clock.now());
        }
        match self.serve(raft, from, leads, rpc).await {
            Ok(reply) => reply,
            Err(why) => RaftReply::Refused(why),
        }
    }

    /// Falls silent as the leader of this term, so that the others elect another one.
    pub(super) fn give_way(&self, term: u64) {
        let until = self.clock.now() + self.election_max * GIVE_WAY_ELECTIONS;
        let mut gave_way = lock(&self.gave_way);
        *gave_way = (*gave_way).max((term, until));
    }

    /// Ignores the leader of this term while it has no majority. Its heartbeats would keep this member from voting, and the
    /// others may need that vote.
    pub(super) fn abandon(&self, term: Option<u64>) {
        self.abandoned_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    /// Whether this leader has given way. It does so if its disk holds up the others, and they could continue without it.
    fn gives_way(&self, term: u64) -> bool {
        let (silent_term, until) = *lock(&self.gave_way);
        if term <= silent_term && self.clock.now() < until {
            return true;
        }
        let written = *self.written.borrow();
        let is_slow = self.lease.is_majority(&self.disk_lag.far_ahead(self.clock.now(), written));
        if is_slow {
            self.give_way(term);
        }
        if is_slow && term > silent_term {
            tracing::warn!(
                "another node has to lead, because the disk of this one (raft_data_dir) is far slower than theirs"
            );
        }
        is_slow
    }

    /// Whether the log of this node has its own removal, and every majority of the remaining voters includes the candidate.
    ///
    /// Such a candidate has all that was agreed, because the voters change in two steps and it has confirmed the first. So its
    /// log counts as newer. It may lack the removal and then needs this vote, and a removed node does not stand for election
    /// itself.
    fn leaves_cluster_to(&self, raft: &Raft, candidate: MemberId) -> bool {
        let members = Arc::clone(&raft.metrics().borrow_watched().membership_config);
        let [voters] = &members.membership().get_joint_config()[..] else { return false };
        let is_removed = members.membership().get_node(&self.own).is_none();
        is_removed && voters.contains(&candidate) && voters.len() <= 2
    }

    async fn serve(
        &self,
        raft: &Raft,
        from: MemberId,
        leads: bool,
        rpc: Rpc,
    ) -> Result<RaftReply, String> {
        let gone = |error: &dyn std::fmt::Display| format!("this node cannot answer: {error}");
        Ok(match rpc {
            Rpc::Append(request) => {
                if !leads
                    && request.vote.leader_id.term == self.abandoned_term.load(Ordering::Relaxed)
                {
                    return Err("the sender has lost its majority, and the others elect a leader"
                        .to_owned());
                }
                let at = self.clock.now();
                let reply =
                    match raft.append_entries(request).await.map_err(|error| gone(&error))? {
                        Ok(_) => AppendReply::Success,
                        Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
                        Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
                    };
                if leads && reply.accepts_leader() {
                    self.contacts.record_leader_contact(from, at);
                }
                let keeps_ms = u64::try_from(self.election_max.as_millis()).unwrap_or(u64::MAX);
                RaftReply::Append { reply, keeps_ms }
            }
            Rpc::PreVote => {
                let is_recent = |at| self.clock.now().since(at) < self.election_max;
                let has_leader = self.contacts.last_leader_contact().is_some_and(is_recent);
                if has_leader {
                    check_member(raft, from)?;
                }
                RaftReply::PreVote { has_leader }
            }
            Rpc::Vote(mut request) => {
                // A candidate with a newer log may have been added while this node was away.
                if request.last_log_id <= *self.written.borrow() {
                    check_member(raft, from)?;
                }
                // openraft has a lease too, but that does not count all heartbeats and may end before this one.
                if self.lease.is_valid(self.clock.now()) {
                    let vote = raft.metrics().borrow_watched().vote;
                    let refusal = VoteResponse { vote, vote_granted: false, last_log_id: None };
                    return Ok(RaftReply::Vote(refusal));
                }
                if self.leaves_cluster_to(raft, from) {
                    request.last_log_id = Some(LogId::new(request.vote.leader_id, 0));
                }
                self.lease.discard_acks(self.clock.now());
                RaftReply::Vote(raft.vote(request).await.map_err(|error| gone(&error))?)
            }
            Rpc::Snapshot(chunk) => {
                RaftReply::Snapshot(Ok(self.incoming.accept(raft, chunk).await?))
            }
        })
    }
}

/// Refuses a sender that is not a member, as far as is known here. A node that knows no member yet accepts every sender.
fn check_member(raft: &Raft, sender: MemberId) -> Result<(), String> {
    if !is_outside(raft, sender) {
        return Ok(());
    }
    Err(format!(
        "{sender} is not a member: it was removed or replaced, or has not been added yet; if it has an outdated \
         raft_data_dir, stop it, empty that, and start it again"
    ))
}

/// Whether this node knows the members, and `node` is not one of them.
pub(super) fn is_outside(raft: &Raft, node: MemberId) -> bool {
    let metrics = raft.metrics();
    let seen = metrics.borrow_watched();
    let mut members = seen.membership_config.nodes().peekable();
    members.peek().is_some() && members.all(|(id, _)| *id != node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_contact_makes_room_for_a_new_member() {
        let contacts = Contacts::default();
        for id in (0..300).rev() {
            contacts.record_contact(id.into(), Time::from_millis(1000 - id));
        }
        let known = [0, 255, 256].map(|id| contacts.last(MemberId::from(id)).is_some());
        assert_eq!(known, [true, true, false]);
    }
}
