//! Reports who leads and who votes, as events.
//!
//! The state of Raft alone is not enough: a leader that is cut off still regards itself as the leader, and a new one
//! may not have applied all decisions of the one before.

use std::time::Duration;

use failover_core::event::Event;
use failover_core::node::{Leadership, NodeId, Token};
use failover_core::time::Time;
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::machine::{Applied, Raft};
use super::network::Network;
use super::pre_vote::PreVote;
use super::silence::{ElectionDelay, Silence};
use super::store::DiskFailure;
use super::types::{LogId, MemberId, MemberMetrics, StoredMembership, name};
use crate::broker::Ended;

/// How often the lease is checked, and whether this node should start an election.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Longest pause between two checks while there is a leader that was heard a moment ago. With few groups, these checks
/// are most of the node's work. The pause is shorter if the election time-out is short.
const CALM_INTERVAL_MAX: Duration = Duration::from_millis(50);
const CALM_CHECKS_MIN: u32 = 3;
/// After this number of election time-outs without a sign of life, a leader no longer counts, and neither does one
/// without a majority. If this node was paused meanwhile, the time may be longer by the same factor.
const SILENT_ELECTIONS: u32 = 2;
const PAUSED_SILENCE_FACTOR: u32 = 5;
/// After this number of election time-outs, a leader without a majority no longer keeps a member from electing another one.
const ABANDON_ELECTIONS: u32 = 6;
/// After this time without an answer, the leader reports a voter as absent. A node that is only restarted is not.
const ABSENT_AFTER: Duration = Duration::from_secs(5);

/// A term that this node leads.
struct LedTerm {
    term: u64,
    since: Time,
}

/// The observed state, and the receiver of the events.
pub(crate) struct Watcher {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) applied: Applied,
    pub(crate) acting: watch::Sender<Option<Token>>,
    /// The shortest silence after which a member starts an election.
    pub(crate) election_min: Duration,
    pub(crate) to_driver: mpsc::Sender<Event>,
    pub(crate) failure: DiskFailure,
    pub(crate) ended: watch::Sender<Option<Ended>>,
}

impl Watcher {
    /// Reports every change until Raft ends.
    pub(crate) async fn run(self) {
        let (mut metrics, mut last) = (self.raft.metrics(), self.applied.last());
        let calm = (self.election_min / CALM_CHECKS_MIN).clamp(CHECK_INTERVAL, CALM_INTERVAL_MAX);
        let mut pause = CHECK_INTERVAL;
        let (mut leadership, mut voters) = (Leadership::None, Vec::new());
        let (mut led_term, mut agreed_at, mut absent) = (None, None, Vec::new());
        let news = |seen: &MemberMetrics| (seen.vote, self.network.contacts.last_leader_contact());
        let began = self.network.clock.now();
        let mut silence = Silence::new(pause, began, news(&metrics.borrow_watched()));
        let Network { own, election_max, .. } = self.network;
        let mut voted = metrics.borrow_watched().vote;
        let mut patience =
            ElectionDelay::new(own, self.election_min, election_max, voted.leader_id.term);
        let (mut pre_vote, mut may_elect) = (None, false);
        loop {
            tokio::select! {
                () = sleep(pause) => {}
                changed = metrics.changed() => if changed.is_err() { break },
                changed = last.changed() => if changed.is_err() { break },
            }
            let now = self.network.clock.now();
            let applied = *last.borrow_and_update();
            // The metrics change with each entry and each sign of life, so they are not copied.
            let found = {
                let seen = metrics.borrow_and_update();
                let (vote, led_at) = news(&seen);
                // The time of a vote is not known, but the vote has woken this task.
                let came_at = led_at.filter(|_| vote == voted).unwrap_or(now);
                voted = vote;
                let silent = silence.update(now, (vote, led_at), came_at);
                let could_win = self.could_win(&mut pre_vote, &seen, silent);
                let is_held_back =
                    could_win && vote.committed && silent >= election_max * ABANDON_ELECTIONS;
                self.network.abandon(is_held_back.then_some(vote.leader_id.term));
                // The timers of Raft do not notice that the node was paused.
                let is_due = silent >= patience.after(&seen.vote) && could_win;
                // Each call wakes Raft, and that wakes this task.
                if std::mem::replace(&mut may_elect, is_due) != is_due {
                    self.raft.runtime_config().elect(is_due);
                }
                // Raft does not wait for all writes, so errors are also checked here.
                if seen.running_state.is_err() || self.failure.get().is_some() {
                    break;
                }
                let found =
                    self.evaluate_leadership(&seen, &mut led_term, applied.as_ref(), (now, silent));
                pause =
                    if found == Leadership::None || silent > calm { CHECK_INTERVAL } else { calm };
                silence.set_pause(pause);
                found
            };
            if let Some(membership) = self.applied.membership_since(&mut agreed_at) {
                let agreed = names(&membership);
                if agreed != voters {
                    voters = agreed;
                    self.send_event(Event::Voters(voters.clone())).await;
                }
            }
            if found != leadership {
                leadership = found;
                self.acting.send_replace(leadership.token());
                self.send_event(Event::Leadership(leadership.clone())).await;
            }
            let led = led_term.as_ref().filter(|_| leadership.token().is_some());
            let silent =
                led.map(|led| self.silent_voters(&metrics.borrow_watched(), led.since, now));
            let silent = silent.unwrap_or_default();
            if silent != absent {
                absent = silent;
                self.send_event(Event::Absent(absent.clone())).await;
            }
        }
        let last = metrics.borrow_watched().clone();
        self.end(&last).await;
    }

    /// Whether a majority lacks a leader. The questions begin before an election is due, so that they do not delay it.
    fn could_win(
        &self,
        pre_vote: &mut Option<PreVote>,
        seen: &MemberMetrics,
        silent: Duration,
    ) -> bool {
        if silent < self.election_min || seen.state == ServerState::Leader {
            *pre_vote = None;
            return false;
        }
        let members = seen.membership_config.membership();
        let interval = (silent / 4).clamp(self.election_min / 2, self.network.election_max);
        pre_vote.get_or_insert_default().is_won(&self.network, members, interval)
    }

    fn evaluate_leadership(
        &self,
        seen: &MemberMetrics,
        led_term: &mut Option<LedTerm>,
        applied: Option<&LogId>,
        (now, silent): (Time, Duration),
    ) -> Leadership {
        let Network { own, lease, contacts, .. } = &self.network;
        let membership = seen.membership_config.membership();
        lease.set_voters(membership);
        let term = seen.current_term;
        let limit = self.network.election_max * SILENT_ELECTIONS;
        let is_over = |heard_ago: Duration| {
            heard_ago >= limit && (silent >= limit || heard_ago >= limit * PAUSED_SILENCE_FACTOR)
        };
        if seen.state == ServerState::Leader {
            lease.start_leading(*own, term);
            if led_term.as_ref().is_none_or(|led_term| led_term.term != term) {
                *led_term = Some(LedTerm { term, since: now });
            }
            // Only now this node has applied all earlier decisions, and has proved that it leads this term.
            let complete = applied.is_some_and(|last| last.leader_id == seen.vote.leader_id);
            // If the lease expires and is renewed in the same term, no other node has led meanwhile. Operations in
            // progress only wait for the lease, and are not started again.
            let followed = lease.quorum_age(now).filter(|age| !is_over(*age));
            return match followed.filter(|_| complete) {
                Some(age) => {
                    contacts.record_leader_contact(*own, now - age);
                    Leadership::Leader(Token(term))
                }
                None => Leadership::None,
            };
        }
        // While this node is a candidate, it may win the term at any time, and notices that only after its first
        // messages as the leader.
        let own_vote = seen.vote.leader_id.node_id == *own;
        lease.stop_leading(if own_vote { term } else { term + 1 });
        *led_term = None;
        if membership.get_node(own).is_none() {
            return Leadership::None;
        }
        let leader = seen.current_leader.filter(|leader| {
            contacts.last_as_leader(*leader).is_some_and(|heard| !is_over(now.since(heard)))
        });
        match leader.and_then(|leader| membership.get_node(&leader)) {
            Some(node) => Leadership::Follower { leader: name(node) },
            None => Leadership::None,
        }
    }

    /// The voters that do not answer this leader. A `quorum` above the majority may need them.
    fn silent_voters(&self, seen: &MemberMetrics, led_since: Time, now: Time) -> Vec<NodeId> {
        let Network { own, contacts, election_max, .. } = &self.network;
        // After a longer pause of this node it does not lead any more.
        let limit = ABSENT_AFTER.max(*election_max * SILENT_ELECTIONS * PAUSED_SILENCE_FACTOR);
        let is_silent = |id: &MemberId| {
            id != own
                && now.since(contacts.last(*id).map_or(led_since, |at| at.max(led_since))) >= limit
        };
        let membership = seen.membership_config.membership();
        let silent = membership.voter_ids().filter(is_silent);
        silent.filter_map(|id| membership.get_node(&id).map(name)).collect()
    }

    async fn end(&self, seen: &MemberMetrics) {
        self.network.lease.stop_leading(u64::MAX);
        self.acting.send_replace(None);
        self.send_event(Event::Leadership(Leadership::None)).await;
        let why = match (self.failure.get(), &seen.running_state) {
            (Some(why), _) => Ended::Failed(why.clone()),
            (None, Err(openraft::errors::Fatal::Stopped)) => Ended::Stopped,
            // Without an error this happens only after a panic in a task.
            (None, Ok(())) => Ended::Failed(
                "Raft crashed in this node: restart the node, and please report this".to_owned(),
            ),
            (None, Err(error)) => Ended::Failed(format!(
                "Raft has stopped in this node ({error}): restart the node, and please report this"
            )),
        };
        self.ended.send_replace(Some(why));
    }

    /// Sends an event to the driver. It is dropped if the driver has ended.
    async fn send_event(&self, event: Event) {
        let _ = self.to_driver.send(event).await;
    }
}

/// The names of the voters, sorted.
fn names(membership: &StoredMembership) -> Vec<NodeId> {
    let mut names: Vec<NodeId> = membership
        .voter_ids()
        .filter_map(|id| membership.membership().get_node(&id).map(name))
        .collect();
    names.sort();
    // A member that is replaced at its own address has two votes for a moment, but it is only one node.
    names.dedup();
    names
}
