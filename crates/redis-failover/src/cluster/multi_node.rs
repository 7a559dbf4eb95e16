//! A cluster of several nodes: its members, and the state that they report.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use failover_core::node::NodeId;
use failover_core::time::Time;
use futures_util::future::join_all;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{ClusterView, Neighbour, Timing};
use crate::broker::{Broker, MemberView, NotChanged};
use crate::clock::Clock;
use crate::http_addr::HttpAddr;
use crate::mutex::lock;
use crate::node_calls::{Ask, MemberChange, NodeCalls, NodeStatus, Reply};
use crate::peers::CallError;

/// How often every member is asked for its state.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for the answer.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two checks for a leader after the start.
const LEADER_POLL: Duration = Duration::from_millis(20);
/// A member that has not answered for this time is shown as not reachable.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Maximum time for the leader to change the members. It is longer than the leader's own limit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

const DISK_HANGS: &str = "its disk hangs";
const IGNORES_RAFT: &str = "it does not accept the messages of Raft";

/// How many answers of a member are timed. The quickest counts, because any of them may meet a busy moment.
const TIMED_ANSWERS: usize = 5;

/// The last answer of a member.
#[derive(Clone, Debug)]
struct TimedStatus {
    status: NodeStatus,
    at: Time,
    /// How long this answer and those before it took, the newest first. Zero for those that it has not given yet.
    took: [Duration; TIMED_ANSWERS],
}

/// This node as a member of a cluster. A clone is the same node.
#[derive(Clone, Debug)]
pub(crate) struct MultiNodeCluster {
    me: NodeId,
    broker: Broker,
    node_calls: NodeCalls,
    clock: Clock,
    /// The address of this node's HTTP API.
    http: Option<HttpAddr>,
    /// The address of this node for Sentinel clients.
    sentinel: Option<Addr>,
    statuses: Arc<Mutex<BTreeMap<NodeId, TimedStatus>>>,
}

impl MultiNodeCluster {
    pub(crate) fn new(
        me: NodeId,
        broker: Broker,
        node_calls: NodeCalls,
        clock: Clock,
        (http, sentinel): (Option<HttpAddr>, Option<Addr>),
    ) -> Self {
        Self { me, broker, node_calls, clock, http, sentinel, statuses: Arc::default() }
    }

    /// Asks every member for its state, again and again.
    pub(crate) async fn poll_members(self) {
        let mut turn = interval(STATUS_INTERVAL);
        turn.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            turn.tick().await;
            let members = self.broker.members();
            self.statuses().retain(|id, _| members.iter().any(|member| member.id == *id));
            for member in members.into_iter().filter(|member| member.id != self.me) {
                tokio::spawn(self.clone().poll_member(member.id));
            }
        }
    }

    async fn poll_member(self, node: NodeId) {
        let asked_at = self.clock.now();
        let answer = self.node_calls.call(&node, &Ask::Status, STATUS_TIMEOUT).await;
        if let Broker::External(external) = &self.broker {
            external.note_call(&node, answer.as_ref().err().map(ToString::to_string));
        }
        if let Ok(Reply::Status(status)) = answer {
            let (at, mut statuses) = (self.clock.now(), self.statuses());
            let mut took = statuses.get(&node).map(|before| before.took).unwrap_or_default();
            took.rotate_right(1);
            took[0] = at.since(asked_at);
            statuses.insert(node, TimedStatus { status, at, took });
        }
    }

    /// Waits until this node shows everything that the leader had at the time of the call.
    pub(super) async fn wait_caught_up(&self) {
        loop {
            match self.broker.leader() {
                Some(leader) if leader == self.me => {
                    return self.node_calls.catch_up(self.broker.log_index()).await;
                }
                Some(leader) => {
                    let answer = self.node_calls.call(&leader, &Ask::Status, STATUS_TIMEOUT).await;
                    if let Ok(Reply::Status(status)) = answer {
                        return self.node_calls.catch_up(status.log_index).await;
                    }
                }
                None => {}
            }
            sleep(LEADER_POLL).await;
        }
    }

    /// The state that this node reports to others.
    pub(super) fn status(&self) -> NodeStatus {
        NodeStatus {
            http: self.http.as_ref().map(|http| http.addr.clone()),
            https: self.http.as_ref().is_some_and(|http| http.is_tls),
            sentinel: self.sentinel.clone(),
            log_index: self.broker.log_index(),
            keeps_settings: true,
            disk_hangs: self.disk_hangs(),
        }
    }

    fn disk_hangs(&self) -> bool {
        matches!(&self.broker, Broker::Raft(raft) if raft.disk_hangs())
    }

    /// The members and everything that this node knows about them.
    pub(super) fn view(&self) -> ClusterView {
        let now = self.clock.now();
        let mut members = self.broker.members();
        for member in &mut members {
            self.fill_in_status(member, now);
        }
        let (term, problem) = (self.broker.term(), self.broker.problem());
        ClusterView { broker: self.broker.name(), term, members, problem, timing: self.timing(now) }
    }

    fn timing(&self, now: Time) -> Timing {
        let round_trip = |(id, answer): (&NodeId, &TimedStatus)| {
            let quickest = answer.took.into_iter().min()?;
            (now.since(answer.at) < SILENCE_MAX).then(|| (id.clone(), quickest))
        };
        let round_trips = self.statuses().iter().filter_map(round_trip).collect();
        let election_max = match &self.broker {
            Broker::Raft(raft) => Some(raft.election_max()),
            Broker::Solo { .. } | Broker::External(_) => None,
        };
        Timing { round_trips, election_max }
    }

    fn fill_in_status(&self, member: &mut MemberView, now: Time) {
        if member.id == self.me {
            member.http = self.http.clone();
            if self.disk_hangs() {
                member.set_problem(DISK_HANGS);
            }
            return;
        }
        // Only the leader sends the messages of Raft to all members.
        let sends_raft = matches!(self.broker, Broker::Raft(_))
            && self.broker.leader().as_ref() == Some(&self.me);
        if let Some(TimedStatus { status, at, .. }) = self.statuses().get(&member.id) {
            add_answer(member, status, now.since(*at), sends_raft);
        }
    }

    pub(super) fn neighbours(&self) -> Vec<Neighbour> {
        let now = self.clock.now();
        let neighbour = |(id, TimedStatus { status, at, .. }): (&NodeId, &TimedStatus)| {
            let sentinel = status.sentinel.clone()?;
            Some(Neighbour { id: id.clone(), sentinel, since_contact: now.since(*at) })
        };
        self.statuses().iter().filter_map(neighbour).collect()
    }

    /// Why a member may drop unknown fields of the record, if there is such a member.
    pub(super) async fn why_fields_may_be_dropped(&self) -> Option<String> {
        let members = self.broker.members().into_iter().map(|member| member.id);
        let others: Vec<NodeId> = members.filter(|id| *id != self.me).collect();
        // A member that has just started, or was just upgraded, would be asked only a second later.
        let keeps =
            |id: &NodeId| self.statuses().get(id).map(|answer| answer.status.keeps_settings);
        let doubted = others.iter().filter(|id| keeps(id) != Some(true));
        join_all(doubted.map(|id| self.clone().poll_member(id.clone()))).await;
        others.iter().find_map(|id| {
            match keeps(id) {
                Some(true) => None,
                Some(false) => Some(format!("{id} runs an older release that cannot store this: upgrade it")),
                None => Some(format!(
                    "{id} has not answered since this node started, and may run an older release that cannot store this: start \
                     it, remove it, or ask another node"
                )),
            }
        })
    }

    pub(super) fn leader_http(&self) -> Option<HttpAddr> {
        let leader = self.broker.leader()?;
        if leader == self.me {
            return self.http.clone();
        }
        self.statuses().get(&leader).and_then(|answer| answer.status.http())
    }

    /// Changes the members, directly if this node leads, and otherwise through the leader.
    pub(super) async fn change(&self, change: MemberChange) -> Result<(), NotChanged> {
        let no_leader = |message: String| NotChanged { code: RefusalCode::NoLeader, message };
        let Some(leader) = self.broker.leader() else {
            return Err(no_leader("no leader is known; nothing was done".to_owned()));
        };
        if leader == self.me {
            return self.change_as_leader(change).await;
        }
        match self.node_calls.call(&leader, &Ask::Change(change), CHANGE_TIMEOUT).await {
            Ok(Reply::Changed(result)) => {
                result.map_err(|(code, message)| NotChanged { code, message })
            }
            Ok(Reply::Refused(why)) | Err(CallError::NotSent(why)) => Err(no_leader(format!(
                "the leader {leader} cannot be asked ({why}); nothing was done"
            ))),
            Ok(
                Reply::Sights(_)
                | Reply::Noted
                | Reply::Answered(..)
                | Reply::Commanded(_)
                | Reply::Status(_),
            ) => Err(unknown(format!("the leader {leader} sent an unexpected answer"))),
            Err(CallError::Unknown(why)) => Err(unknown(format!(
                "the leader {leader} did not answer ({why}); the change may still happen: check /v1/cluster"
            ))),
        }
    }

    /// Changes the members. Only for the leader.
    pub(super) async fn change_as_leader(&self, change: MemberChange) -> Result<(), NotChanged> {
        match change {
            MemberChange::Add(addr, replaces) => self.broker.add(&addr, replaces.as_ref()).await,
            MemberChange::Remove(addr) => self.broker.remove(&addr).await,
        }
    }

    fn statuses(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, TimedStatus>> {
        lock(&self.statuses)
    }
}

/// Adds the last answer of a member, which is `age` old, to what the broker knows of it.
fn add_answer(member: &mut MemberView, status: &NodeStatus, age: Duration, sends_raft: bool) {
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    let broker_contact = member.last_contact_ms.map(Duration::from_millis);
    member.http = status.http();
    member.log_index = member.log_index.max(Some(status.log_index));
    member.last_contact_ms = Some(member.last_contact_ms.unwrap_or(age_ms).min(age_ms));
    if age >= SILENCE_MAX {
        return;
    }
    if status.disk_hangs {
        member.set_problem(DISK_HANGS);
    } else if member.reachable || !sends_raft {
        member.reachable = true;
    } else if broker_contact.is_none_or(|contact| contact > age + STATUS_TIMEOUT) {
        // Otherwise it has just died, and both silences began together.
        member.set_problem(IGNORES_RAFT);
    }
}

fn unknown(message: String) -> NotChanged {
    NotChanged { code: RefusalCode::UnknownOutcome, message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::MemberRole;

    /// The state of a member that Raft has not heard for 1.5 s, and whose answer is `age_ms` old.
    fn state(age_ms: u64, disk_hangs: bool, sends_raft: bool) -> (bool, Option<&'static str>) {
        let mut member = MemberView {
            id: NodeId::new("a:1"),
            addr: None,
            http: None,
            role: MemberRole::Follower,
            last_contact_ms: Some(1500),
            log_index: None,
            reachable: false,
            problem: None,
        };
        let status = NodeStatus {
            http: None,
            https: false,
            sentinel: None,
            log_index: 7,
            keeps_settings: true,
            disk_hangs,
        };
        add_answer(&mut member, &status, Duration::from_millis(age_ms), sends_raft);
        (member.reachable, member.problem)
    }

    #[test]
    fn a_member_has_a_problem_only_while_it_answers() {
        assert_eq!(state(100, false, true), (false, Some(IGNORES_RAFT)));
        assert_eq!(state(100, true, false), (false, Some(DISK_HANGS)));
        assert_eq!(state(1600, false, true), (false, None), "it has just died");
        assert_eq!(state(2000, true, true), (false, None), "its answer is too old");
        assert_eq!(state(100, false, false), (true, None), "followers exchange nothing in Raft");
    }
}
