//! The members, and how the leader changes them, one step at a time.
//!
//! A new node first receives the log without a vote, and becomes a voter when it is up to date. If a leader stops in
//! the middle of a change, the next one completes it, but does not remove a member that the new node was to replace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use failover_core::node::Token;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::rt::WatchReceiver;
use openraft::{ChangeMembers, EntryPayload, Precondition, ServerState};
use tokio::sync::MutexGuard;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::message::{MemberAnswer, MemberCall};
use super::types::{
    Batch, LogId, MemberId, MemberMetrics, Membership, RaftMember, format_addrs, name,
};
use super::write::{WriteResult, when_ready};
use super::{RaftBroker, RunningRaft};
use crate::broker::repeated_message::RepeatedMessage;
use crate::broker::{MemberRole, MemberView, NotChanged};
use crate::config::MEMBERS_MAX;

/// Maximum time for a node to answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time until a new member is up to date.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// A new member with at most this number of missing entries is up to date.
const CATCH_UP_ENTRIES: u64 = 50;
/// How often that is checked.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time until a change is agreed.
const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the leader looks for incomplete changes and for nodes to invite.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

type Changing<'a> = MutexGuard<'a, ()>;

impl RaftBroker {
    /// All members by address.
    pub(crate) fn members(&self) -> Vec<MemberView> {
        let Some(running) = self.running() else { return Vec::new() };
        let seen = running.raft.metrics().borrow_watched().clone();
        let (network, now) = (&running.network, running.network.clock.now());
        let membership = seen.membership_config.membership();
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        let mut members: Vec<MemberView> = membership
            .nodes()
            .map(|(id, member)| {
                let own = *id == network.own;
                let heard = if own { Some(now) } else { network.contacts.last(*id) };
                let age = heard.map(|heard| now.since(heard));
                let replicated = stored_by(&seen, *id);
                MemberView {
                    id: name(member),
                    addr: Some(member.addr.clone()),
                    http: None,
                    role: match voters.contains(id) {
                        true if seen.current_leader == Some(*id) => MemberRole::Leader,
                        true => MemberRole::Follower,
                        false => MemberRole::Learner,
                    },
                    last_contact_ms: age
                        .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
                    log_index: if own {
                        seen.last_log_index
                    } else {
                        replicated.map(|last| last.index)
                    },
                    reachable: age.is_some_and(|age| age < network.election_max * 2),
                }
            })
            .collect();
        members.sort_by(|one, other| one.addr.cmp(&other.addr).then(one.id.cmp(&other.id)));
        members
    }

    /// Adds a node, in the place of another member if that is named. The node must be running without a record.
    ///
    /// # Errors
    /// If the node was not added, or the outcome is unknown.
    pub(crate) async fn add(&self, addr: &Addr, replaces: Option<&Addr>) -> Result<(), NotChanged> {
        let running = self.leading()?;
        let _alone = self.lock_member_changes()?;
        let mut out = BTreeSet::new();
        if let Some(replaced) = replaces {
            let ids = running.members_at(replaced);
            if ids.is_empty() {
                return Err(refused(format!("{replaced} is not a member")));
            }
            out.extend(ids);
        }
        if running.members_at(addr).iter().any(|id| running.is_voter(*id)) {
            return Err(refused(format!("{addr} is a member already")));
        }
        self.invite(&running, addr, out).await
    }

    /// Removes a member.
    ///
    /// # Errors
    /// If the member was not removed, or the outcome is unknown.
    pub(crate) async fn remove(&self, addr: &Addr) -> Result<(), NotChanged> {
        let running = self.leading()?;
        let _alone = self.lock_member_changes()?;
        let ids = running.members_at(addr);
        if ids.is_empty() {
            return Err(refused(format!("{addr} is not a member")));
        }
        let voters = running.voters();
        if voters.is_subset(&ids) {
            return Err(refused(format!(
                "{addr} is the only member that votes: a cluster needs at least one"
            )));
        }
        if voters.is_disjoint(&ids) {
            return running.change(ChangeMembers::RemoveNodes(ids)).await;
        }
        let rest = &voters - &ids;
        running.check_majority(&rest, addr).await?;
        running.replace_voters(rest).await
    }

    /// Answers a node that has the address of a member and wants to vote.
    pub(super) fn answer_join(&self, cluster: u64, id: MemberId, addr: Addr) -> MemberAnswer {
        let Some(running) = self.running() else {
            return MemberAnswer::Refused("this node is not a member yet".to_owned());
        };
        if running.network.cluster != cluster {
            return MemberAnswer::Refused("this node belongs to another cluster".to_owned());
        }
        if self.leading().is_err() {
            return match self.leader_addr() {
                Some(leader) => MemberAnswer::Elsewhere(leader),
                None => MemberAnswer::Refused(
                    "there is no leader now; if most nodes have lost their data, see \"Recovering after losing a majority\" \
                     in docs/cluster.md"
                        .to_owned(),
                ),
            };
        }
        if running.members_at(&addr).is_empty() {
            return MemberAnswer::Refused(format!(
                "no member has the address {addr}: add it with POST /v1/cluster/members {{\"addr\":\"{addr}\"}}"
            ));
        }
        let this = self.clone();
        tokio::spawn(async move {
            let Ok(_alone) = this.lock_member_changes() else { return };
            if running.is_voter(id) {
                return;
            }
            if let Err(error) = running.add_as_voter(id, &addr, BTreeSet::new()).await {
                tracing::warn!("{addr} could not be added again: {error}");
            }
        });
        MemberAnswer::Noted
    }

    /// Completes and starts changes of the members while this node leads.
    pub(super) async fn reconcile_members(&self) {
        let mut look = interval(RECONCILE_INTERVAL);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut other_cluster, mut failure) =
            (RepeatedMessage::default(), RepeatedMessage::default());
        loop {
            look.tick().await;
            let Ok(running) = self.leading() else { continue };
            self.look_for_other_cluster(&running, &mut other_cluster).await;
            let newcomers = self.newcomers(&running).await;
            let Ok(_alone) = self.lock_member_changes() else { continue };
            if let Err(error) = self.reconcile_once(&running, newcomers).await {
                failure.log(
                    format!("a change of the members could not be completed: {error}"),
                    self.0.clock.now(),
                );
            }
        }
    }

    /// Configured nodes that are not members yet and can be added.
    async fn newcomers(&self, running: &RunningRaft) -> Vec<Addr> {
        let mut newcomers = Vec::new();
        for addr in &self.0.settings.cluster {
            if running.members_at(addr).is_empty()
                && let Ok(MemberAnswer::Fresh(_)) =
                    self.call(addr, &MemberCall::Hello, ANSWER_TIMEOUT).await
            {
                newcomers.push(addr.clone());
            }
        }
        newcomers
    }

    async fn reconcile_once(
        &self,
        running: &RunningRaft,
        newcomers: Vec<Addr>,
    ) -> Result<(), NotChanged> {
        let (joint, learner) = running.unfinished_change();
        if joint {
            return running.finish_change().await;
        }
        if let Some((id, addr)) = learner {
            return running.promote(id, &addr, BTreeSet::new()).await;
        }
        for addr in newcomers {
            if running.members_at(&addr).is_empty() {
                tracing::info!("{addr} is in raft_cluster and not a member: adding it");
                self.invite(running, &addr, BTreeSet::new()).await?;
            }
        }
        Ok(())
    }

    async fn invite(
        &self,
        running: &RunningRaft,
        addr: &Addr,
        out: BTreeSet<MemberId>,
    ) -> Result<(), NotChanged> {
        let Some(cluster) = self.meta().cluster else { return Err(no_leader()) };
        if running.voters().difference(&out).count() >= MEMBERS_MAX {
            return Err(refused(format!(
                "{addr} cannot be added: a cluster has at most {MEMBERS_MAX} nodes"
            )));
        }
        self.check_own_address(running, addr).await?;
        let id = match self.call(addr, &MemberCall::Invite(cluster), ANSWER_TIMEOUT).await {
            Ok(MemberAnswer::Joined(id)) => id,
            Ok(MemberAnswer::Refused(why)) => {
                return Err(refused(format!("the node {addr} says: {why}")));
            }
            Ok(
                MemberAnswer::Raft(_)
                | MemberAnswer::Fresh(_)
                | MemberAnswer::Member(_)
                | MemberAnswer::Noted
                | MemberAnswer::Elsewhere(_),
            ) => {
                return Err(refused(format!("the node {addr} sent an unexpected answer")));
            }
            Err(why) => {
                return Err(refused(format!(
                    "the node {addr} could not be reached ({why}): start it first, with an empty raft_data_dir and with a \
                     member in its raft_cluster"
                )));
            }
        };
        if running.is_voter(id) {
            return Err(refused(format!("{addr} is a member already, under another address")));
        }
        running.add_as_voter(id, addr, out).await
    }

    /// Refuses another address of a node than its `raft_addr`. As the leader, it would not count its own vote.
    async fn check_own_address(
        &self,
        running: &RunningRaft,
        addr: &Addr,
    ) -> Result<(), NotChanged> {
        let own = match self.call(addr, &MemberCall::Hello, ANSWER_TIMEOUT).await {
            Ok(MemberAnswer::Fresh(node)) => node.addr,
            Ok(MemberAnswer::Member(node)) if !running.is_voter(node.id) => node.addr,
            // The invitation reports these.
            Ok(_) | Err(_) => None,
        };
        match own.filter(|own| own != addr) {
            Some(own) => Err(refused(format!(
                "the node at {addr} has the raft_addr {own}: add it under that address, or change its raft_addr"
            ))),
            None => Ok(()),
        }
    }

    /// The running Raft, if this node leads.
    fn leading(&self) -> Result<RunningRaft, NotChanged> {
        let running = self.running().ok_or_else(no_leader)?;
        if running.token().is_some() { Ok(running) } else { Err(no_leader()) }
    }

    fn lock_member_changes(&self) -> Result<Changing<'_>, NotChanged> {
        self.0.changing.try_lock().map_err(|_| busy())
    }
}

impl RunningRaft {
    /// The token under which this node acts now.
    pub(super) fn token(&self) -> Option<Token> {
        let (token, leads) = {
            let metrics = self.raft.metrics();
            let seen = metrics.borrow_watched();
            (Token(seen.current_term), seen.state == ServerState::Leader)
        };
        let network = &self.network;
        (leads && network.lease.allows(token, network.clock.now())).then_some(token)
    }

    /// Whether a member votes, as far as this node knows.
    pub(super) fn is_voter(&self, id: MemberId) -> bool {
        self.raft.metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == id)
    }

    /// Whether this node knows the members and is not one of them.
    pub(super) fn is_outside(&self) -> bool {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let mut members = seen.membership_config.nodes().peekable();
        members.peek().is_some() && members.all(|(id, _)| *id != self.network.own)
    }

    pub(super) fn leader(&self) -> Option<Addr> {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let leader = seen.current_leader?;
        seen.membership_config.membership().get_node(&leader).map(|member| member.addr.clone())
    }

    /// The members at this address.
    pub(super) fn members_at(&self, addr: &Addr) -> BTreeSet<MemberId> {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let at = seen.membership_config.nodes().filter(|(_, member)| member.addr == *addr);
        at.map(|(id, _)| *id).collect()
    }

    /// The voters, or those after the present change.
    fn voters(&self) -> BTreeSet<MemberId> {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        seen.membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
    }

    /// Whether a change is incomplete, and a member without a vote if there is one.
    fn unfinished_change(&self) -> (bool, Option<(MemberId, Addr)>) {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let membership = seen.membership_config.membership();
        let learner = membership.non_write_voter_ids().next();
        let learner = learner.and_then(|id| Some((id, membership.get_node(&id)?.addr.clone())));
        (membership.get_joint_config().len() > 1, learner)
    }

    /// Checks that most of the voters that remain after a removal store an empty entry. Without them the removal could be neither
    /// completed nor taken back, and nothing else would be agreed. An answer is not enough, because a disk may hang.
    async fn check_majority(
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
    async fn add_as_voter(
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
    async fn promote(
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
    async fn replace_voters(&self, voters: BTreeSet<MemberId>) -> Result<(), NotChanged> {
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
    async fn finish_change(&self) -> Result<(), NotChanged> {
        self.change(ChangeMembers::ReplaceAllVoters(self.voters())).await
    }

    /// Changes the members. Those that lose their vote are removed.
    async fn change(&self, change: ChangeMembers<MemberId, RaftMember>) -> Result<(), NotChanged> {
        agree(|| self.raft.change_membership(change.clone(), false)).await
    }
}

/// The last entry that a member has stored. Only the leader knows that.
fn stored_by(seen: &MemberMetrics, id: MemberId) -> Option<LogId> {
    *seen.replication.as_ref()?.get(&id)?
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

fn no_leader() -> NotChanged {
    let message = "this node does not lead the cluster; nothing was done".to_owned();
    NotChanged { code: RefusalCode::NoLeader, message }
}

fn busy() -> NotChanged {
    let message = "another change of the members is in progress: wait until it is done".to_owned();
    NotChanged { code: RefusalCode::Busy, message }
}

fn impossible(error: &dyn std::fmt::Display) -> NotChanged {
    refused(format!("the members cannot be changed in this way: {error}"))
}

fn refused(message: String) -> NotChanged {
    NotChanged { code: RefusalCode::Refused, message }
}

fn unknown(message: String) -> NotChanged {
    NotChanged { code: RefusalCode::UnknownOutcome, message }
}
