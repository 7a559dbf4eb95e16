//! How long a leader may act without asking the other nodes.
//!
//! A member that hears from its leader refuses to elect another one for `raft_election_max_ms`. So a leader that a
//! majority has acknowledged knows that there is no other leader during that time. The time begins when it *sent* the
//! acknowledged message, by its own clock. Without this lease, a leader that is cut off would regard itself as the
//! leader for ever.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use failover_core::node::Token;
use failover_core::time::Time;

use super::types::{MemberId, Membership};
use crate::mutex::lock;

/// The lease is one eighth shorter than the election time-out, because the clocks of two hosts differ.
const DRIFT_DIVISOR: u32 = 8;

/// The lease of this node. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    length: Duration,
    state: Arc<Mutex<LeaseState>>,
}

#[derive(Debug, Default)]
struct LeaseState {
    /// This node, which always follows itself.
    own: Option<MemberId>,
    /// The term that this node leads, if it does.
    term: Option<u64>,
    /// This node leads no term before this one: it has voted for another node, or has heard of a later term.
    min_term: u64,
    /// The voters: one set, or two during a change of the members. Each needs a majority.
    configs: Vec<Vec<MemberId>>,
    /// When the last request was sent that each member acknowledged in this term.
    acked: BTreeMap<MemberId, Time>,
    /// Acknowledgements of requests that were sent before this time are ignored, including those that arrive later.
    ignore_acks_until: Option<Time>,
}

impl Lease {
    /// For a cluster whose members wait for at least `election_max` after they heard from their leader.
    pub(crate) fn new(election_max: Duration) -> Self {
        let length = election_max - election_max / DRIFT_DIVISOR;
        Self { length, state: Arc::default() }
    }

    /// A member has accepted a request that was sent at this time, as a follower in this term.
    pub(crate) fn record_ack(&self, member: MemberId, term: u64, sent: Time) {
        let mut state = self.state();
        if state.ignore_acks_until.is_some_and(|until| sent <= until) {
            return;
        }
        state.enter(term);
        if state.term == Some(term) {
            let acked = state.acked.entry(member).or_insert(sent);
            *acked = sent.max(*acked);
        }
    }

    /// This node leads this term.
    pub(crate) fn start_leading(&self, own: MemberId, term: u64) {
        let mut state = self.state();
        state.own = Some(own);
        state.enter(term);
    }

    /// This node does not lead, and never will in an earlier term. A late acknowledgement must not restore its lease.
    pub(crate) fn stop_leading(&self, from: u64) {
        let mut state = self.state();
        state.acked.clear();
        state.term = None;
        state.min_term = state.min_term.max(from);
    }

    /// Ignores all acknowledgements up to now, because this node may be about to follow another one. If it keeps
    /// leading, it asks again.
    pub(crate) fn discard_acks(&self, now: Time) {
        let mut state = self.state();
        state.acked.clear();
        state.ignore_acks_until = Some(now);
    }

    /// Sets the voters.
    pub(crate) fn set_voters(&self, membership: &Membership) {
        let configs = membership.get_joint_config();
        let mut state = self.state();
        let mut both = state.configs.iter().zip(configs);
        if state.configs.len() != configs.len() || !both.all(|(known, set)| known.iter().eq(set)) {
            state.configs = configs.iter().map(|set| set.iter().copied().collect()).collect();
        }
    }

    /// Whether these members could elect a leader.
    pub(crate) fn is_majority(&self, members: &[MemberId]) -> bool {
        let has_most = |voters: &Vec<MemberId>| {
            voters.iter().filter(|voter| members.contains(voter)).count() * 2 > voters.len()
        };
        !members.is_empty() && self.state().configs.iter().all(has_most)
    }

    /// Whether this node leads this term, with or without a majority.
    pub(crate) fn leads(&self, term: u64) -> bool {
        self.state().term == Some(term)
    }

    /// Whether this node may act under this token now.
    pub(crate) fn allows(&self, token: Token, now: Time) -> bool {
        let state = self.state();
        state.term == Some(token.0)
            && state.quorum_sent(now).is_some_and(|sent| now.since(sent) < self.length)
    }

    /// Whether this node leads a term and may act now. Until the lease ends, it must not vote for another candidate.
    /// Its vote could complete a majority whose other members have not acknowledged the lease.
    pub(crate) fn is_valid(&self, now: Time) -> bool {
        self.quorum_age(now).is_some_and(|age| age < self.length)
    }

    /// Time since a majority last followed this leader; `None` if it does not lead, or never had a majority.
    pub(crate) fn quorum_age(&self, now: Time) -> Option<Duration> {
        let state = self.state();
        state.term?;
        state.quorum_sent(now).map(|sent| now.since(sent))
    }

    fn state(&self) -> MutexGuard<'_, LeaseState> {
        lock(&self.state)
    }
}

impl LeaseState {
    /// Starts with a new term. Acknowledgements for older terms are ignored.
    fn enter(&mut self, term: u64) {
        if term >= self.min_term && self.term.is_none_or(|own| own < term) {
            self.acked.clear();
            self.term = Some(term);
        }
    }

    /// The latest time for which a majority of every set has acknowledged a request that was sent then or later.
    fn quorum_sent(&self, now: Time) -> Option<Time> {
        self.configs
            .iter()
            .map(|voters| self.majority_sent(voters, now))
            .reduce(|one, other| Some(one?.min(other?)))
            .flatten()
    }

    fn majority_sent(&self, voters: &[MemberId], now: Time) -> Option<Time> {
        let sent = |voter: &MemberId| {
            if Some(*voter) == self.own { Some(now) } else { self.acked.get(voter).copied() }
        };
        let mut all: Vec<Time> = voters.iter().filter_map(sent).collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        // The member at this position completes a majority together with those that acknowledged later requests.
        all.get(voters.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn id(name: u64) -> MemberId {
        name.into()
    }

    fn at(ms: u64) -> Time {
        Time::from_millis(1_000_000 + ms)
    }

    fn lease(configs: &[&[u64]]) -> Lease {
        let lease = Lease::new(Duration::from_millis(800));
        let configs: Vec<BTreeSet<MemberId>> =
            configs.iter().map(|set| set.iter().map(|name| id(*name)).collect()).collect();
        lease.set_voters(&Membership::new_with_defaults(configs, []));
        lease
    }

    #[test]
    fn a_single_voter_needs_no_acknowledgement() {
        let lease = lease(&[&[1]]);
        assert!(!lease.allows(Token(4), at(0)), "it does not lead");
        lease.start_leading(id(1), 4);
        assert!(lease.allows(Token(4), at(0)));
        assert!(!lease.allows(Token(3), at(0)), "an older term's token");
        assert!(!lease.allows(Token(5), at(0)));
        lease.stop_leading(5);
        assert!(!lease.allows(Token(4), at(0)));
    }

    #[test]
    fn the_lease_starts_when_the_acknowledged_requests_were_sent() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.start_leading(id(1), 1);
        assert!(!lease.allows(Token(1), at(0)), "nobody acknowledged anything");
        assert_eq!(lease.quorum_age(at(0)), None);
        lease.record_ack(id(2), 1, at(100));
        assert!(lease.allows(Token(1), at(799)));
        assert!(!lease.allows(Token(1), at(800)), "100 + 7/8 of 800");
        lease.record_ack(id(3), 1, at(300));
        assert!(lease.allows(Token(1), at(999)));
        assert_eq!(lease.quorum_age(at(999)), Some(Duration::from_millis(699)));
        lease.record_ack(id(3), 1, at(200));
        assert!(lease.allows(Token(1), at(999)), "a late answer takes nothing back");
    }

    #[test]
    fn four_voters_need_three() {
        let lease = lease(&[&[1, 2, 3, 4]]);
        lease.start_leading(id(1), 1);
        lease.record_ack(id(2), 1, at(0));
        assert!(!lease.allows(Token(1), at(1)), "two of four");
        lease.record_ack(id(3), 1, at(0));
        assert!(lease.allows(Token(1), at(1)));
        lease.record_ack(id(4), 1, at(500));
        assert!(!lease.allows(Token(1), at(700)), "the third youngest decides");
    }

    #[test]
    fn a_change_of_membership_needs_both_majorities() {
        let lease = lease(&[&[1, 2, 3], &[3, 4, 5]]);
        lease.start_leading(id(1), 1);
        lease.record_ack(id(2), 1, at(0));
        assert!(!lease.allows(Token(1), at(1)));
        lease.record_ack(id(4), 1, at(0));
        assert!(!lease.allows(Token(1), at(1)), "one of three in the second set");
        lease.record_ack(id(5), 1, at(0));
        assert!(lease.allows(Token(1), at(1)), "and this node is not even in it");
    }

    #[test]
    fn another_term_starts_from_nothing() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.start_leading(id(1), 1);
        lease.record_ack(id(2), 1, at(0));
        lease.start_leading(id(1), 2);
        assert!(!lease.allows(Token(2), at(1)), "nothing was acknowledged in this one");
        lease.record_ack(id(2), 1, at(2));
        assert!(!lease.allows(Token(2), at(3)), "a late answer of the old term");
        lease.record_ack(id(2), 2, at(4));
        assert!(lease.allows(Token(2), at(5)));
        assert!(!lease.allows(Token(1), at(5)));
    }

    #[test]
    fn a_request_sent_before_a_vote_does_not_renew_the_lease() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.start_leading(id(1), 1);
        lease.record_ack(id(2), 1, at(100));
        assert!(lease.is_valid(at(200)));
        assert!(!lease.is_valid(at(800)), "it is as long as what it allows");
        lease.discard_acks(at(200));
        assert!(!lease.is_valid(at(201)));
        lease.record_ack(id(3), 1, at(200));
        assert!(!lease.allows(Token(1), at(202)), "its answer was on its way");
        lease.stop_leading(1);
        lease.record_ack(id(3), 1, at(199));
        assert!(!lease.allows(Token(1), at(202)), "nor does it bring the term back");
        lease.record_ack(id(3), 1, at(201));
        assert!(lease.allows(Token(1), at(202)), "it went on leading");
    }

    #[test]
    fn a_late_answer_does_not_restore_an_ended_lease() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.start_leading(id(1), 4);
        lease.record_ack(id(2), 4, at(0));
        assert!(lease.allows(Token(4), at(1)));
        // It voted for another member.
        lease.stop_leading(5);
        lease.record_ack(id(3), 4, at(1));
        assert!(!lease.allows(Token(4), at(2)));
        lease.start_leading(id(1), 5);
        lease.record_ack(id(3), 5, at(3));
        assert!(lease.allows(Token(5), at(4)));
    }

    #[test]
    fn an_answer_that_comes_before_the_lead_is_noticed_counts() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.stop_leading(4);
        lease.record_ack(id(2), 4, at(0));
        lease.start_leading(id(1), 4);
        assert!(lease.allows(Token(4), at(1)));
    }

    #[test]
    fn an_unknown_membership_allows_nothing() {
        let lease = lease(&[]);
        lease.start_leading(id(1), 1);
        assert!(!lease.allows(Token(1), at(0)));
    }

    #[test]
    fn a_majority_needs_most_of_each_set_of_voters() {
        let lease = lease(&[&[1, 2, 3], &[1, 2, 4]]);
        assert!(lease.is_majority(&[2, 3, 4].map(id)));
        assert!(!lease.is_majority(&[2, 3, 9].map(id)));
        assert!(!lease.is_majority(&[]));
    }
}
