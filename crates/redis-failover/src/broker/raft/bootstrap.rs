//! How a node without a record finds its cluster, or founds it.
//!
//! All first nodes are started with the same list, in any order. The one with the lowest address founds the cluster, as
//! soon as every node of the list is running and new, or after a second with a majority of them. The others follow. The
//! cluster remembers which nodes were new then, with the numbers of their stores: these are the first members. Any
//! other node that has the address of a member but no record has lost it, and may have voted before. It gets a new
//! number, and the leader replaces the old member by it.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::time::Time;
use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::message::{FreshNode, MemberAnswer, MemberCall, MemberStatus};
use super::store::{Founder, StoredCluster};
use super::types::{MemberId, format_addrs, random};
use super::{RaftBroker, lock};
use crate::broker::repeated_message::{LOG_INTERVAL, RepeatedMessage};

/// How often the other nodes are asked for their state.
pub(super) const HELLO_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time for their answer. It allows for nodes on different continents.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// Older answers are ignored.
const HELLO_AGE_MAX: Duration = Duration::from_secs(1);
/// Time to wait for missing nodes if a majority has answered.
const MAJORITY_WAIT: Duration = Duration::from_secs(1);
/// Time after which a node without a record logs what it waits for.
const LOG_DELAY: Duration = Duration::from_secs(3);
/// How often a node that is not a member yet asks to become one.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

/// An invitation, and the channel for the number under which this node follows it.
pub(super) type Invited = (StoredCluster, oneshot::Sender<MemberId>);

/// The last answer of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HelloAnswer {
    Fresh(FreshNode),
    Member(MemberStatus),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum BootstrapStep {
    /// Ask again.
    Wait,
    /// Found the cluster with these new nodes.
    CreateCluster(Vec<Founder>),
    /// The cluster was founded with this node: start with an empty record, and receive the rest from the leader.
    Start(MemberStatus),
    /// Take the place of the old member at this address.
    Rejoin(MemberStatus),
    /// There is a cluster, and this node is not a member.
    Outside,
}

/// This node while it is not a member.
struct Newcomer<'a> {
    addr: &'a Addr,
    nonce: u64,
    list: &'a [Addr],
    began: Time,
    /// Since when a majority has answered. If the network comes up late, the remaining nodes answer a moment after that.
    majority_since: Option<Time>,
    /// Why a node did not answer, and when.
    errors: BTreeMap<Addr, (Time, String)>,
}

impl<'a> Newcomer<'a> {
    fn new(addr: &'a Addr, nonce: u64, list: &'a [Addr], began: Time) -> Self {
        Self { addr, nonce, list, began, majority_since: None, errors: BTreeMap::new() }
    }

    /// Errors can alternate with every call, so one that is in the log stays until the next line is due.
    fn note_error(&mut self, addr: &Addr, why: String, now: Time) {
        let is_recent = self.errors.get(addr).is_some_and(|(at, _)| now.since(*at) < LOG_INTERVAL);
        if !is_recent || now.since(self.began) < LOG_DELAY {
            self.errors.insert(addr.clone(), (now, why));
        }
    }

    fn decide(
        &mut self,
        last_answers: &BTreeMap<Addr, (Time, HelloAnswer)>,
        now: Time,
    ) -> BootstrapStep {
        let recent = last_answers.iter().filter(|(_, (at, _))| now.since(*at) < HELLO_AGE_MAX);
        let mut members = Vec::new();
        let own = Founder { addr: self.addr.clone(), nonce: self.nonce };
        let mut fresh = vec![own.clone()];
        for (addr, (_, answer)) in recent {
            match answer {
                HelloAnswer::Member(about) => members.push(about),
                HelloAnswer::Fresh(other)
                    if other.list == self.list && self.list.contains(addr) =>
                {
                    fresh.push(Founder { addr: addr.clone(), nonce: other.nonce });
                }
                HelloAnswer::Fresh(_) => {}
            }
        }
        if let Some(about) = members.iter().find(|about| about.cluster.founders.contains(&own)) {
            return BootstrapStep::Start((*about).clone());
        }
        let is_own = |(_, addr): &(MemberId, Addr)| addr == self.addr;
        if let Some(about) = members.iter().find(|about| about.members.iter().any(is_own)) {
            return BootstrapStep::Rejoin((*about).clone());
        }
        if !members.is_empty() {
            let known = members.iter().any(|about| !about.members.is_empty());
            return if known { BootstrapStep::Outside } else { BootstrapStep::Wait };
        }
        let all = fresh.len() == self.list.len();
        let majority = fresh.len() * 2 > self.list.len();
        self.majority_since = majority.then(|| self.majority_since.unwrap_or(now));
        if !all && self.majority_since.is_none_or(|since| now < since + MAJORITY_WAIT) {
            return BootstrapStep::Wait;
        }
        fresh.sort_by(|one, other| one.addr.cmp(&other.addr));
        // The others wait for this node. If it ends now, its answer becomes outdated and the next one founds the
        // cluster.
        if fresh.first() == Some(&own) {
            BootstrapStep::CreateCluster(fresh)
        } else {
            BootstrapStep::Wait
        }
    }

    /// What this node waits for, if that takes long enough to be logged: a sentence.
    fn waiting_reason(
        &self,
        last_answers: &BTreeMap<Addr, (Time, HelloAnswer)>,
        now: Time,
    ) -> Option<String> {
        if now.since(self.began) < LOG_DELAY {
            return None;
        }
        let (mut reasons, mut lowest) = (Vec::new(), self.addr);
        for addr in self.list.iter().filter(|addr| *addr != self.addr) {
            let recent = last_answers.get(addr).filter(|(at, _)| now.since(*at) < HELLO_AGE_MAX);
            match recent.map(|(_, answer)| answer) {
                None => reasons.push(match self.errors.get(addr) {
                    Some((_, why)) => format!("{addr} does not answer ({why})"),
                    None => format!("{addr} does not answer"),
                }),
                Some(HelloAnswer::Fresh(other)) if other.list != self.list => {
                    reasons.push(format!("{addr} has {} for its raft_cluster", format_addrs(&other.list)));
                }
                Some(HelloAnswer::Fresh(_)) => lowest = lowest.min(addr),
                Some(HelloAnswer::Member(about)) => reasons.push(format!(
                    "{addr} is a member of a cluster that was founded but has not started: start {}",
                    format_addrs(about.cluster.founders.iter().map(|founder| &founder.addr))
                )),
            }
        }
        if reasons.is_empty() {
            reasons.push(format!("{lowest}, the lowest address, must create it"));
        }
        Some(format!(
            "this node has no stored data, and the cluster of {} has not been founded yet; that needs a majority of its \
             nodes: {}",
            format_addrs(self.list),
            reasons.join("; ")
        ))
    }
}

/// Whether a node at this address has run as a member. One that missed the founding still has the id that was kept for it.
fn has_taken_part(about: &MemberStatus, addr: &Addr) -> bool {
    about.cluster.founders.iter().any(|founder| founder.addr == *addr)
        || !about.members.contains(&(MemberId::first(addr), addr.clone()))
}

impl RaftBroker {
    /// Finds the cluster or founds it, and joins it.
    pub(super) async fn find_cluster(
        &self,
        mut invites: mpsc::Receiver<Invited>,
    ) -> Result<(), String> {
        let settings = &self.0.settings;
        let list = settings.initial_members();
        let mut newcomer =
            Newcomer::new(&settings.addr, self.meta().nonce, &list, self.0.clock.now());
        let mut last_answers = BTreeMap::new();
        let mut hello = interval(HELLO_INTERVAL);
        hello.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut said = RepeatedMessage::default();
        let mut wait = |why: String, now| {
            *lock(&self.0.waits_for) = Some(why.clone());
            said.log(why, now);
        };
        loop {
            tokio::select! {
                Some((cluster, joined)) = invites.recv() => {
                    let id = MemberId::random()?;
                    self.join_cluster(id, cluster).await?;
                    let _ = joined.send(id);
                    return Ok(());
                }
                _ = hello.tick() => {}
            }
            let others = list.iter().filter(|addr| **addr != settings.addr);
            let answers =
                join_all(others.clone().map(|addr| self.hello(addr, HELLO_TIMEOUT))).await;
            let now = self.0.clock.now();
            for (addr, answer) in others.zip(answers) {
                match answer {
                    Ok((addr, answer)) => drop(last_answers.insert(addr, (now, answer))),
                    Err(why) => newcomer.note_error(addr, why, now),
                }
            }
            match newcomer.decide(&last_answers, now) {
                BootstrapStep::Wait => {
                    if let Some(why) = newcomer.waiting_reason(&last_answers, now) {
                        wait(why, now);
                    }
                }
                BootstrapStep::CreateCluster(founders) => {
                    let id = random()?;
                    let cluster = StoredCluster { id, list: list.clone(), founders };
                    return self.join_cluster(MemberId::first(&settings.addr), cluster).await;
                }
                BootstrapStep::Start(about) => {
                    return self.join_cluster(MemberId::first(&settings.addr), about.cluster).await;
                }
                BootstrapStep::Rejoin(about) => {
                    if has_taken_part(&about, &settings.addr) {
                        tracing::warn!(
                            "the cluster knows this node, but the node has lost its stored data: it joins again as a new \
                             member"
                        );
                    } else {
                        tracing::info!(
                            "the other nodes have founded the cluster, and this node joins it"
                        );
                    }
                    return self.join_cluster(MemberId::random()?, about.cluster).await;
                }
                BootstrapStep::Outside => wait(
                    format!(
                        "there is a cluster, and this node is not in it: POST /v1/cluster/members {{\"addr\":\"{}\"}} on \
                         one of its members adds it",
                        settings.addr
                    ),
                    now,
                ),
            }
        }
    }

    /// Joins a cluster for the first time.
    async fn join_cluster(&self, id: MemberId, cluster: StoredCluster) -> Result<(), String> {
        let mut meta = self.meta();
        meta.id = id;
        meta.cluster = Some(cluster);
        let store = self.store().ok_or("the node is stopping")?;
        store.save_meta(&meta).await?;
        *lock(&self.0.meta) = meta;
        self.start_raft().await
    }

    pub(super) async fn hello(
        &self,
        addr: &Addr,
        limit: Duration,
    ) -> Result<(Addr, HelloAnswer), String> {
        match self.call(addr, &MemberCall::Hello, limit).await? {
            MemberAnswer::Fresh(fresh) => Ok((addr.clone(), HelloAnswer::Fresh(fresh))),
            MemberAnswer::Member(about) => Ok((addr.clone(), HelloAnswer::Member(about))),
            MemberAnswer::Raft(_)
            | MemberAnswer::Joined(_)
            | MemberAnswer::Noted
            | MemberAnswer::Elsewhere(_) => Err("its answer does not fit the question".to_owned()),
            MemberAnswer::Refused(why) => Err(why),
        }
    }

    /// Asks to become a member until it is one. For a node that lost its record, or whose invitation was interrupted.
    pub(super) async fn ask_to_join(&self) {
        let settings = &self.0.settings;
        let meta = self.meta();
        let Some(cluster) = meta.cluster else { return };
        let mut targets: Vec<Addr> =
            cluster.list.iter().chain(&settings.cluster).cloned().collect();
        targets.extend(cluster.founders.into_iter().map(|founder| founder.addr));
        targets.sort();
        targets.dedup();
        targets.retain(|addr| *addr != settings.addr);
        let join =
            MemberCall::Join { cluster: cluster.id, id: meta.id, addr: settings.addr.clone() };
        let mut said = RepeatedMessage::default();
        while self.running().is_some_and(|running| !running.is_voter(meta.id)) {
            if let Err(why) = self.ask_each(&targets, &join).await {
                let sentence = format!("this node is not a member of its cluster yet: {why}");
                said.log(sentence, self.0.clock.now());
            }
            sleep(JOIN_INTERVAL).await;
        }
    }

    /// Asks one node after the other until one accepts the request.
    async fn ask_each(&self, targets: &[Addr], join: &MemberCall) -> Result<(), String> {
        let mut why = "no other member answers".to_owned();
        for target in targets {
            let mut target = target.clone();
            // The leader may change meanwhile. The next attempt finds the new one.
            for _ in 0..2 {
                match self.call(&target, join, HELLO_TIMEOUT).await {
                    Ok(MemberAnswer::Noted) => return Ok(()),
                    Ok(MemberAnswer::Elsewhere(leader)) => target = leader,
                    Ok(MemberAnswer::Refused(refused)) => {
                        why = format!("{target} says: {refused}");
                        break;
                    }
                    Ok(
                        MemberAnswer::Raft(_)
                        | MemberAnswer::Fresh(_)
                        | MemberAnswer::Member(_)
                        | MemberAnswer::Joined(_),
                    )
                    | Err(_) => break,
                }
            }
        }
        Err(why)
    }
}

#[cfg(test)]
mod tests;
