//! The members, and how the leader changes them, one step at a time.
//!
//! A new node first receives the log without a vote, and becomes a voter when it is up to date. If a leader stops in
//! the middle of a change, the next one completes it, but does not remove a member that the new node was to replace.

mod steps;

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use failover_core::node::Token;
use futures_util::future::join_all;
use openraft::rt::WatchReceiver;
use openraft::{ChangeMembers, ServerState};
use tokio::sync::MutexGuard;
use tokio::time::{MissedTickBehavior, interval};

use super::bootstrap::HelloAnswer;
use super::message::{FreshNode, MemberAnswer, MemberCall};
use super::network::is_outside;
use super::types::{LogId, MemberId, MemberMetrics, name};
use super::{RaftBroker, RunningRaft};
use crate::broker::repeated_message::RepeatedMessage;
use crate::broker::{MemberRole, MemberView, NotChanged};
use crate::config::MEMBERS_MAX;

/// Maximum time for a node to answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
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
        // Raft remembers the last leader until there is another, also if that has long lost its majority.
        let leader = self.leader_addr().and(seen.current_leader);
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
                        true if leader == Some(*id) => MemberRole::Leader,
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
                    problem: None,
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

    /// Nodes without a record that have to be invited, each with the members at its address: configured nodes, and members
    /// that have lost their store and cannot ask to join, because their `raft_cluster` names no member that runs.
    async fn newcomers(&self, running: &RunningRaft) -> Vec<(Addr, BTreeSet<MemberId>)> {
        let members = self.members();
        let [reached, silent] = [true, false].map(|reachable| -> BTreeSet<&Addr> {
            members
                .iter()
                .filter(|one| one.reachable == reachable)
                .filter_map(|one| one.addr.as_ref())
                .collect()
        });
        let configured = &self.0.settings.cluster;
        let outside = configured.iter().filter(|addr| running.members_at(addr).is_empty());
        let asked = outside.chain(silent.difference(&reached).copied());
        let answers = join_all(asked.map(|addr| self.hello(addr, ANSWER_TIMEOUT))).await;
        let newcomer = |(addr, answer)| {
            let HelloAnswer::Fresh(FreshNode { list, .. }) = answer else { return None };
            let ids = running.members_at(&addr);
            let joins_by_itself = list.iter().any(|addr| reached.contains(addr));
            // A member may also have been removed while it was asked.
            let is_due = if ids.is_empty() { configured.contains(&addr) } else { !joins_by_itself };
            is_due.then_some((addr, ids))
        };
        answers.into_iter().flatten().filter_map(newcomer).collect()
    }

    async fn reconcile_once(
        &self,
        running: &RunningRaft,
        newcomers: Vec<(Addr, BTreeSet<MemberId>)>,
    ) -> Result<(), NotChanged> {
        let (joint, learner) = running.unfinished_change();
        if joint {
            return running.finish_change().await;
        }
        if let Some((id, addr)) = learner {
            return running.promote(id, &addr, BTreeSet::new()).await;
        }
        for (addr, ids) in newcomers {
            // A request may have changed the members since the node was asked.
            if running.members_at(&addr) != ids {
                continue;
            }
            match ids.is_empty() {
                true => tracing::info!("{addr} is in raft_cluster and not a member: adding it"),
                false => tracing::info!("the member {addr} has no stored data: adding it again"),
            }
            self.invite(running, &addr, ids).await?;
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
        is_outside(&self.raft, self.network.own)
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
}

/// The last entry that a member has stored. Only the leader knows that.
fn stored_by(seen: &MemberMetrics, id: MemberId) -> Option<LogId> {
    *seen.replication.as_ref()?.get(&id)?
}

fn no_leader() -> NotChanged {
    let message = "this node does not lead the cluster; nothing was done".to_owned();
    NotChanged { code: RefusalCode::NoLeader, message }
}

fn busy() -> NotChanged {
    let message = "another change of the members is in progress: wait until it is done".to_owned();
    NotChanged { code: RefusalCode::Busy, message }
}

fn refused(message: String) -> NotChanged {
    NotChanged { code: RefusalCode::Refused, message }
}
