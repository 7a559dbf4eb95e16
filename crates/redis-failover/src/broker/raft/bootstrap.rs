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

/// How often the other nodes are asked for their state.
const HELLO_INTERVAL: Duration = Duration::from_millis(100);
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
/// How often it logs why it is not a member.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// An invitation, and the channel for the number under which this node follows it.
pub(super) type Invited = (StoredCluster, oneshot::Sender<MemberId>);

/// The last answer of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LastAnswer {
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
}

impl Newcomer<'_> {
    fn decide(
        &mut self,
        last_answers: &BTreeMap<Addr, (Time, LastAnswer)>,
        now: Time,
    ) -> BootstrapStep {
        let recent = last_answers.iter().filter(|(_, (at, _))| now.since(*at) < HELLO_AGE_MAX);
        let mut members = Vec::new();
        let own = Founder { addr: self.addr.clone(), nonce: self.nonce };
        let mut fresh = vec![own.clone()];
        for (addr, (_, last_answers)) in recent {
            match last_answers {
                LastAnswer::Member(about) => members.push(about),
                LastAnswer::Fresh(other) if other.list == self.list && self.list.contains(addr) => {
                    fresh.push(Founder { addr: addr.clone(), nonce: other.nonce });
                }
                LastAnswer::Fresh(_) => {}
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
        last_answers: &BTreeMap<Addr, (Time, LastAnswer)>,
        now: Time,
    ) -> Option<String> {
        if now.since(self.began) < LOG_DELAY {
            return None;
        }
        let (mut reasons, mut lowest) = (Vec::new(), self.addr);
        for addr in self.list.iter().filter(|addr| *addr != self.addr) {
            let recent = last_answers.get(addr).filter(|(at, _)| now.since(*at) < HELLO_AGE_MAX);
            match recent.map(|(_, last_answers)| last_answers) {
                None => reasons.push(format!("{addr} does not answer")),
                Some(LastAnswer::Fresh(other)) if other.list != self.list => {
                    reasons.push(format!("{addr} has {} for its raft_cluster", format_addrs(&other.list)));
                }
                Some(LastAnswer::Fresh(_)) => lowest = lowest.min(addr),
                Some(LastAnswer::Member(about)) => reasons.push(format!(
                    "{addr} is a member of a cluster that was founded but has not started: start {}",
                    format_addrs(about.cluster.founders.iter().map(|founder| &founder.addr))
                )),
            }
        }
        if reasons.is_empty() {
            reasons.push(format!("{lowest}, the lowest address, must found it"));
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
        let mut newcomer = Newcomer {
            addr: &settings.addr,
            nonce: self.meta().nonce,
            list: &list,
            began: self.0.clock.now(),
            majority_since: None,
        };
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
            let answers = join_all(others.map(|addr| self.hello(addr, HELLO_TIMEOUT))).await;
            let now = self.0.clock.now();
            for (addr, answer) in answers.into_iter().flatten() {
                last_answers.insert(addr, (now, answer));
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

    pub(super) async fn hello(&self, addr: &Addr, limit: Duration) -> Option<(Addr, LastAnswer)> {
        match self.call(addr, &MemberCall::Hello, limit).await.ok()? {
            MemberAnswer::Fresh(fresh) => Some((addr.clone(), LastAnswer::Fresh(fresh))),
            MemberAnswer::Member(about) => Some((addr.clone(), LastAnswer::Member(about))),
            MemberAnswer::Raft(_)
            | MemberAnswer::Joined(_)
            | MemberAnswer::Noted
            | MemberAnswer::Elsewhere(_)
            | MemberAnswer::Refused(_) => None,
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

/// Logs a message when it is new, and again after a while.
#[derive(Default)]
pub(super) struct RepeatedMessage(Option<(String, Time)>);

impl RepeatedMessage {
    pub(super) fn log(&mut self, sentence: String, now: Time) {
        let again = match &self.0 {
            Some((said, at)) => *said != sentence || now.since(*at) >= LOG_INTERVAL,
            None => true,
        };
        if again {
            tracing::warn!("{sentence}");
            self.0 = Some((sentence, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(number: u16) -> Addr {
        Addr::new("10.0.0.1", number).expect("address")
    }

    fn at(ms: u64) -> Time {
        Time::from_millis(1_000_000 + ms)
    }

    /// The next step of one of three nodes, with store number 1 and start time 0.
    fn decide(own: u16, last_answers: &[(u16, u64, LastAnswer)], now: u64) -> BootstrapStep {
        let (addr_own, list) = (addr(own), [1, 2, 3].map(addr));
        let mut newcomer = Newcomer {
            addr: &addr_own,
            nonce: u64::from(own),
            list: &list,
            began: at(0),
            majority_since: Some(at(0)),
        };
        let last_answers = last_answers
            .iter()
            .map(|(from, ms, last_answers)| (addr(*from), (at(*ms), last_answers.clone())))
            .collect();
        newcomer.decide(&last_answers, at(now))
    }

    fn fresh(number: u16) -> LastAnswer {
        LastAnswer::Fresh(FreshNode { nonce: number.into(), list: [1, 2, 3].map(addr).into() })
    }

    fn member(founders: &[(u16, u64)], members: &[u16]) -> LastAnswer {
        let founders =
            founders.iter().map(|(from, nonce)| Founder { addr: addr(*from), nonce: *nonce });
        LastAnswer::Member(MemberStatus {
            id: 7.into(),
            cluster: StoredCluster { id: 9, list: Vec::new(), founders: founders.collect() },
            members: members
                .iter()
                .map(|from| (MemberId::first(&addr(*from)), addr(*from)))
                .collect(),
        })
    }

    #[test]
    fn the_lowest_address_founds_the_cluster_when_all_nodes_answer() {
        assert_eq!(decide(1, &[(2, 0, fresh(2))], 5), BootstrapStep::Wait);
        let all = [(2, 0, fresh(2)), (3, 0, fresh(3))];
        let BootstrapStep::CreateCluster(founders) = decide(1, &all, 5) else {
            panic!("all are there")
        };
        assert_eq!(founders.len(), 3);
        assert_eq!(decide(2, &[(1, 0, fresh(1)), (3, 0, fresh(3))], 5), BootstrapStep::Wait);
    }

    #[test]
    fn a_majority_founds_the_cluster_after_a_second_without_the_silent_nodes() {
        assert_eq!(decide(2, &[(3, 900, fresh(3))], 999), BootstrapStep::Wait);
        let BootstrapStep::CreateCluster(founders) = decide(2, &[(3, 900, fresh(3))], 1000) else {
            panic!("two of three are there")
        };
        assert_eq!(founders.len(), 2);
        assert_eq!(
            decide(2, &[(3, 900, fresh(3))], 2000),
            BootstrapStep::Wait,
            "one is gone again"
        );
        assert_eq!(decide(2, &[], 5000), BootstrapStep::Wait, "alone it is no majority");
        let last_answers = [(1, 900, fresh(1)), (3, 900, fresh(3))];
        assert_eq!(decide(2, &last_answers, 1000), BootstrapStep::Wait, "the first does it");
    }

    #[test]
    fn that_second_begins_when_the_majority_answers() {
        let (own, list) = (addr(2), [1, 2, 3].map(addr));
        let mut newcomer =
            Newcomer { addr: &own, nonce: 2, list: &list, began: at(0), majority_since: None };
        let waits = [5000, 5999, 6000].map(|ms| {
            newcomer.decide(&[(addr(3), (at(ms), fresh(3)))].into(), at(ms)) == BootstrapStep::Wait
        });
        assert_eq!(waits, [true, true, false]);
    }

    #[test]
    fn no_cluster_is_founded_while_a_node_has_another_list() {
        let other = LastAnswer::Fresh(FreshNode { nonce: 2, list: vec![addr(1), addr(2)] });
        assert_eq!(decide(1, &[(2, 0, other), (3, 0, fresh(3))], 5), BootstrapStep::Wait);
    }

    #[test]
    fn a_node_listed_as_a_founder_starts_with_an_empty_store() {
        let about = member(&[(1, 1), (2, 2)], &[1, 2, 3]);
        let BootstrapStep::Start(found) = decide(2, &[(1, 0, about)], 5) else {
            panic!("it was seen")
        };
        assert_eq!(found.cluster.id, 9);
        let about = member(&[(1, 1), (2, 2)], &[]);
        assert!(
            matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Start(_)),
            "before the first entry"
        );
    }

    #[test]
    fn a_node_that_lost_its_store_rejoins_as_a_new_member() {
        let about = member(&[(1, 1), (2, 99), (3, 3)], &[1, 2, 3]);
        assert!(matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Rejoin(_)));
        let about = member(&[(1, 1), (3, 3)], &[1, 2, 3]);
        assert!(
            matches!(decide(2, &[(1, 0, about)], 5), BootstrapStep::Rejoin(_)),
            "never seen before"
        );
    }

    #[test]
    fn a_waiting_node_says_what_it_waits_for() {
        let (own, list) = (addr(2), [1, 2, 3].map(addr));
        let newcomer = Newcomer {
            addr: &own,
            nonce: 2,
            list: &list,
            began: at(0),
            majority_since: Some(at(0)),
        };
        let waits_for = |last_answers: &[(u16, LastAnswer)], now| {
            let last_answers = last_answers
                .iter()
                .map(|(from, last_answers)| (addr(*from), (at(2900), last_answers.clone())));
            newcomer.waiting_reason(&last_answers.collect(), at(now)).unwrap_or_default()
        };
        assert_eq!(waits_for(&[], 2999), "");
        let other = LastAnswer::Fresh(FreshNode { nonce: 1, list: vec![addr(1), addr(2)] });
        let why = waits_for(&[(1, other)], 3000);
        assert!(
            why.contains("10.0.0.1:1 has 10.0.0.1:1, 10.0.0.1:2 for its raft_cluster"),
            "{why}"
        );
        assert!(why.contains("10.0.0.1:3 does not answer"), "{why}");
        let why = waits_for(&[(1, fresh(1)), (3, fresh(3))], 3000);
        assert!(why.contains("10.0.0.1:1, the lowest address, must found it"), "{why}");
        let why = waits_for(&[(1, member(&[(1, 1), (3, 3)], &[])), (3, fresh(3))], 3000);
        assert!(why.contains("has not started: start 10.0.0.1:1, 10.0.0.1:3"), "{why}");
    }

    #[test]
    fn a_cluster_without_this_node_is_waited_for() {
        let about = member(&[(1, 1), (3, 3)], &[1, 3]);
        assert_eq!(
            decide(2, &[(1, 4900, about), (3, 4900, fresh(3))], 5000),
            BootstrapStep::Outside
        );
        let about = member(&[(1, 1), (3, 3)], &[]);
        assert_eq!(
            decide(2, &[(1, 4900, about)], 5000),
            BootstrapStep::Wait,
            "it knows no members yet"
        );
    }
}
