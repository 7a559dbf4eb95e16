//! Asks the other voters what they see, and counts their answers against the quorum.
//!
//! An answer counts when it belongs to a question of this leadership that was asked after this node's own suspicion.

use std::collections::BTreeMap;

use super::Plan;
use crate::action::Action;
use crate::addr::Addr;
use crate::knowledge::See;
use crate::knowledge::death::SeenDeath;
use crate::knowledge::term::PeerReport;
use crate::mutation::Mutation;
use crate::node::NodeId;
use crate::time::{Time, first};
use crate::watch::Death;

/// The voters that have not answered yet.
#[derive(Debug, Default)]
pub(crate) struct OpenQuestions(BTreeMap<NodeId, OpenQuestion>);

#[derive(Clone, Copy, Debug)]
struct OpenQuestion {
    first: Time,
    last: Time,
}

impl OpenQuestions {
    /// A node answered the question of this moment.
    pub(crate) fn answered(&mut self, node: &NodeId, asked_at: Time) {
        self.0.retain(|asked, when| asked != node || when.last > asked_at);
    }

    /// Forgets the questions to all other nodes.
    pub(crate) fn keep_only(&mut self, voters: &[NodeId]) {
        self.0.retain(|node, _| voters.contains(node));
    }
}

/// Whether enough voters see the master down.
#[derive(Debug)]
pub(crate) struct Votes {
    /// Why not, a sentence; `None` when they do.
    pub(crate) why_no_quorum: Option<String>,
    /// Too few answered at all.
    pub(crate) silent: bool,
    /// When a voter is to be asked again.
    pub(crate) again_at: Option<Time>,
}

impl See<'_> {
    fn other_voters(&self) -> impl Iterator<Item = &NodeId> {
        self.ctx.voters.iter().filter(|node| *node != self.ctx.me)
    }

    /// Whether an instance other than the master is out of this node's reach.
    pub(crate) fn misses_replica(&self) -> bool {
        self.others().any(|(_, watch)| watch.is_out_of_reach())
    }

    /// This node's own vote: 1, or 0 if it is no voter or only repeats what the others say.
    fn own_vote(&self) -> usize {
        usize::from(self.ctx.voters.contains(self.ctx.me) && self.reign.isolated_since().is_none())
    }

    /// The report of a node, if it was asked at `since` or later and is still fresh.
    fn report_since(&self, node: &NodeId, since: Time) -> Option<&PeerReport> {
        let report = self.term.report(node)?;
        (report.asked_at >= since && report.is_fresh(self)).then_some(report)
    }

    /// Whether another node has read the recorded master as a master since `since`, and too few vote against it.
    pub(crate) fn master_serves_others(&self, since: Time) -> bool {
        let votes_against = |node| self.vote_of(node, Time::ZERO).is_some();
        let was_read =
            self.facts_from_other_node(&self.record.master).is_some_and(|(node, facts)| {
                facts.takes_writes() && facts.asked_at > since && !votes_against(node)
            });
        let votes =
            self.own_vote() + self.other_voters().filter(|node| votes_against(node)).count();
        was_read && self.quorum().is_ok_and(|quorum| votes < quorum)
    }

    /// Whether a node has answered since `first_sign`, without a vote. That holds while it is asked again because of a hint.
    fn denies(&self, node: &NodeId, first_sign: Time) -> bool {
        let since = first_sign.max(self.now - self.policy.testimony_age_max);
        let was_lately = |report: &PeerReport| report.is_outdated() && report.answered_at >= since;
        self.report_since(node, first_sign).is_some()
            || self.term.report(node).is_some_and(was_lately)
    }

    /// The report of a node, if it is a vote against the master since `first_sign`.
    fn vote_of(&self, node: &NodeId, first_sign: Time) -> Option<&PeerReport> {
        let report = self.report_since(node, Time::ZERO)?;
        report.says_dead(&self.record.master, first_sign, &self.policy).then_some(report)
    }
}

impl Plan<'_> {
    /// Counts the voters that see the master down since `first_sign`, and asks those that do not, or not any more.
    pub(crate) fn count_votes(&mut self, first_sign: Time) -> Votes {
        let see = self.see;
        let quorum = match see.quorum() {
            Ok(quorum) => quorum,
            Err(why) => return Votes { why_no_quorum: Some(why), silent: true, again_at: None },
        };
        self.ask_voters(first_sign);
        let (mut votes, mut denials) = (see.own_vote(), 0);
        let mut others = Vec::new();
        let mut again_at = None;
        for node in see.other_voters() {
            let mut due = self.next_question_at(node, first_sign);
            if let Some(vote) = see.vote_of(node, first_sign) {
                votes += 1;
                due = due.max(vote.renew_at(&see.policy));
            } else if see.denies(node, first_sign) {
                denials += 1;
                others.push(format!("{node} does not"));
            } else {
                others.push(format!("{node} has not answered"));
            }
            again_at = first([again_at, Some(due)]);
        }
        let why_no_quorum = (votes < quorum).then(|| {
            let (all, others) = (see.ctx.voters.len(), others.join(", "));
            format!("only {votes} of {all} voters see it down and {quorum} are needed: {others}")
        });
        Votes { why_no_quorum, silent: votes + denials < quorum, again_at }
    }

    /// Whether the votes against the master are too old to replace it, so that the voters are asked once more.
    ///
    /// Votes that only explain why nothing is done may be older: a group that waits for a candidate for hours need not ask
    /// all voters all the time. A vote lasts for two round trips at least, or none from a distant node would ever be young
    /// enough. Where this node's own connections are refused at this moment, the time that the answer took is not counted.
    pub(crate) fn renews_old_votes(
        &mut self,
        SeenDeath { death, first_sign, .. }: SeenDeath,
    ) -> bool {
        let (see, policy) = (self.see, &self.see.policy);
        let Ok(quorum) = see.quorum() else { return false };
        let is_old = |vote: &PeerReport| {
            let since = if death == Death::Refusing { vote.answered_at } else { vote.asked_at };
            let age_max = policy.vote_age_max.max(vote.round_trip * 2);
            see.now.since(since) > age_max && !policy.has(Mutation::StaleVotes)
        };
        let votes =
            || see.other_voters().filter_map(|node| Some((node, see.vote_of(node, first_sign)?)));
        if see.own_vote() + votes().filter(|(_, vote)| !is_old(vote)).count() >= quorum {
            return false;
        }
        for (node, _) in votes().filter(|(_, vote)| is_old(vote)) {
            if self
                .voters
                .0
                .get(node)
                .is_none_or(|asked| asked.last + policy.testimony_timeout <= see.now)
            {
                self.ask_voter(node);
            }
        }
        self.wake_at(see.now + policy.testimony_timeout);
        true
    }

    /// Whether a quorum of the voters, asked since `since`, sees these replicas lost, and no voter sees one that could be
    /// promoted.
    pub(crate) fn voters_see_lost(&mut self, since: Time, lost: &[Addr]) -> bool {
        let see = self.see;
        let Ok(quorum) = see.quorum() else { return false };
        let (since, timeout) = (since.max(see.term.since()), see.policy.testimony_timeout);
        self.ask_voters(since);
        let (mut votes, mut may_disagree) = (see.own_vote(), false);
        for node in see.other_voters() {
            match see.report_since(node, since).and_then(|report| report.sees_lost(see, lost)) {
                Some(true) => votes += 1,
                Some(false) => may_disagree = true,
                // It gets time to answer.
                None => {
                    may_disagree |= self
                        .voters
                        .0
                        .get(node)
                        .is_some_and(|asked| see.now < asked.first + timeout);
                }
            }
        }
        let agree = votes >= quorum && !may_disagree;
        if !agree {
            self.wake_at(see.now + timeout / 4);
        }
        agree
    }

    /// Asks the voters that did not say since `first_sign` that the master is down, each when its turn has come. All of them,
    /// when an instance can be reached only through one of them.
    pub(crate) fn ask_voters(&mut self, first_sign: Time) {
        let see = self.see;
        let misses_replica = see.misses_replica();
        for node in see.other_voters() {
            let agrees = see
                .vote_of(node, first_sign)
                .is_some_and(|vote| vote.renew_at(&see.policy) > see.now);
            if (misses_replica || !agrees) && self.next_question_at(node, first_sign) <= see.now {
                self.ask_voter(node);
            }
        }
    }

    /// Keeps asking the voters for readings since `since`. A voter answers with what it has and probes only then, so a new
    /// reading takes two questions.
    pub(crate) fn keep_asking_voters(&mut self, since: Time) {
        let see = self.see;
        for node in see.other_voters() {
            if self.next_question_at(node, since) <= see.now {
                self.ask_voter(node);
            }
            let due = self.next_question_at(node, since);
            self.wake_at(due);
        }
    }

    /// Keeps asking the voters. Returns whether a majority has answered since `since`, or all that are running had the time to.
    pub(super) fn hear_voters(&mut self, since: Time) -> bool {
        let see = self.see;
        self.keep_asking_voters(since);
        let unheard = || see.other_voters().filter(|node| see.report_since(node, since).is_none());
        let is_overdue =
            |asked: &OpenQuestion| see.now >= asked.first.max(since) + see.policy.testimony_age_max;
        let is_gone =
            |node| see.ctx.absent.contains(node) || self.voters.0.get(node).is_some_and(is_overdue);
        unheard().count() * 2 < see.ctx.voters.len() || unheard().all(is_gone)
    }

    /// The data that a restarted master has lost may be on an instance that only another node reaches.
    pub(crate) fn seek_lost_data_through_voters(&mut self) {
        let see = self.see;
        if let Some(master) = see.watches.serving(&see.record.master)
            && see.unsettled_restart().is_some()
            && see.misses_replica()
        {
            self.keep_asking_voters(master.process_since());
        }
    }

    /// When a node is to be asked next: at once, when it was not asked since the sign; after a pause, when it answered.
    fn next_question_at(&self, node: &NodeId, first_sign: Time) -> Time {
        let (now, policy) = (self.see.now, &self.see.policy);
        if let Some(asked) = self.voters.0.get(node) {
            return asked.last + policy.testimony_timeout;
        }
        let report = self.see.term.report(node).filter(|report| report.asked_at >= first_sign);
        let pause = || {
            (now.since(first_sign) / 10)
                .clamp(policy.testimony_interval, policy.testimony_age_max / 2)
        };
        report.map_or(now, |report| report.answered_at + pause())
    }

    fn ask_voter(&mut self, node: &NodeId) {
        let (now, group, token) = (self.see.now, self.see.name.clone(), self.token);
        self.voters.0.entry(node.clone()).or_insert(OpenQuestion { first: now, last: now }).last =
            now;
        self.push(Action::AskPeer { node: node.clone(), group, token });
    }
}
