//! Before an election, a member asks the others whether they lack a leader too.
//!
//! Otherwise a member that is cut off would raise its term with each election, and depose the leader when it is back. That is
//! just when an old master on its host has to be demoted.

use std::time::Duration;

use failover_core::time::Time;
use tokio::task::JoinSet;

use super::network::{MemberLink, Network};
use super::types::{MemberId, Membership};

/// The questions and answers during one silence.
#[derive(Default)]
pub(super) struct PreVote {
    questions: JoinSet<(MemberId, bool)>,
    /// The members whose last answer was that they have no leader.
    leaderless: Vec<MemberId>,
    next_round_at: Time,
}

impl PreVote {
    /// Whether a majority has no leader. Asks again after each `interval`.
    pub(super) fn is_won(
        &mut self,
        network: &Network,
        members: &Membership,
        interval: Duration,
    ) -> bool {
        let (own, now) = (network.own, network.clock.now());
        let votes = |member: MemberId| members.voter_ids().any(|voter| voter == member);
        if !votes(own) {
            return false;
        }
        if now >= self.next_round_at {
            self.next_round_at = now + interval;
            for (&id, member) in members.nodes().filter(|(id, _)| **id != own && votes(**id)) {
                let link = MemberLink::new(network.clone(), id, member.addr.clone());
                self.questions.spawn(async move { (id, link.is_leaderless().await) });
            }
        }
        while let Some(Ok((id, is_leaderless))) = self.questions.try_join_next() {
            self.leaderless.retain(|member| *member != id);
            self.leaderless.extend(is_leaderless.then_some(id));
        }
        network.lease.is_majority(&[&self.leaderless[..], &[own]].concat())
    }
}
