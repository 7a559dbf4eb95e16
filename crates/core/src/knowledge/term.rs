//! One leadership, and what the other nodes have reported to this node under it. It is replaced whole by the next.
//!
//! A report counts for a short time only: a node that was stopped must not testify with what it saw before.

use std::collections::BTreeMap;
use std::time::Duration;

use super::See;
use crate::addr::Addr;
use crate::event::{Sight, Testimony};
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::node::NodeId;
use crate::policy::Policy;
use crate::time::{Time, whole_millis};
use crate::view::{Death, How, NodeView, State};
use crate::watch::Watch;

/// The present leadership.
#[derive(Debug)]
pub(crate) struct Term {
    since: Time,
    reports: BTreeMap<NodeId, PeerReport>,
}

/// The last answer of one node.
#[derive(Debug)]
pub(crate) struct PeerReport {
    pub(crate) asked_at: Time,
    pub(crate) answered_at: Time,
    /// How long the node takes to answer: the shorter of its last two answers, because a single late one proves nothing.
    pub(crate) round_trip: Duration,
    /// How long this answer took. It does not follow from `asked_at`, which [`Term::outdate_denials`] resets.
    took: Duration,
    /// The master that it had in its record.
    master: Addr,
    dead: Option<Death>,
    sights: BTreeMap<Addr, Sight>,
}

impl Term {
    pub(crate) fn begin(now: Time) -> Self {
        Self { since: now, reports: BTreeMap::new() }
    }

    /// When the leadership began. Earlier readings must not be used to continue the work of another leader.
    pub(crate) fn since(&self) -> Time {
        self.since
    }

    /// Marks all readings so far as outdated.
    pub(crate) fn outdate_readings(&mut self, now: Time) {
        self.since = now;
    }

    /// Stores the answer of a node. Returns whether the view has changed in more than its ages.
    pub(crate) fn note_report(
        &mut self,
        now: Time,
        node: NodeId,
        asked_at: Time,
        said: Testimony,
    ) -> bool {
        let sights = said.sights.into_iter().map(|mut sight| {
            if let Some((facts, age)) = &mut sight.facts {
                // It is at least as new as this, by this node's clock.
                facts.asked_at = asked_at - Duration::from_micros(*age);
            }
            (sight.addr.clone(), sight)
        });
        let (master, dead, sights) = (said.master, said.dead, sights.collect());
        let (before, took) = (self.report(&node), now.since(asked_at));
        let report = PeerReport {
            asked_at,
            answered_at: now,
            round_trip: before.map_or(Duration::ZERO, |before| before.took.min(took)),
            took,
            master,
            dead,
            sights,
        };
        let is_news = before.is_none_or(|before| !before.shows_the_same(&report));
        self.reports.insert(node, report);
        is_news
    }

    /// Whether every node that has answered sees the master dead.
    pub(crate) fn all_see_dead(&self) -> bool {
        self.reports.values().all(|report| report.dead.is_some())
    }

    /// The longest [`PeerReport::round_trip`] of the nodes that see the master dead.
    pub(crate) fn slowest_vote(&self) -> Duration {
        let votes = self.reports.values().filter(|report| report.dead.is_some());
        votes.map(|vote| vote.round_trip).max().unwrap_or_default()
    }

    /// Marks the reports that see the master alive as outdated, so that these nodes are asked again.
    pub(crate) fn outdate_denials(&mut self) {
        for report in self.reports.values_mut().filter(|report| report.dead.is_none()) {
            report.asked_at = Time::ZERO;
        }
    }

    /// Forgets the reports of all other nodes.
    pub(crate) fn keep_only(&mut self, voters: &[NodeId]) {
        self.reports.retain(|node, _| voters.contains(node));
    }

    pub(crate) fn report(&self, node: &NodeId) -> Option<&PeerReport> {
        self.reports.get(node)
    }
}

impl See<'_> {
    /// The fresh reports of the nodes that have the same master in their record.
    pub(crate) fn reports_on_master(&self) -> impl Iterator<Item = &PeerReport> {
        let reports = self.term.reports.values();
        reports.filter(|report| report.master == self.record.master && report.is_fresh(self))
    }

    /// Whether another node reports that the process of the master has ended.
    pub(crate) fn is_crash_reported(&self) -> bool {
        let mut deaths = self.reports_on_master().filter_map(|report| report.dead);
        deaths.any(|death| matches!(death, Death::Refusing | Death::Loading | Death::Emptied))
    }

    /// Whether the master refuses another node, and answered it less than `max_down_time` ago.
    pub(crate) fn is_new_refusal_reported(&self) -> bool {
        let recent_ms = whole_millis(self.policy.max_down_time);
        let mut views = self.peer_views(&self.record.master);
        views.any(|view| view.how == How::Refusing && view.age_ms < recent_ms)
    }

    /// The newest facts of an instance that another node reaches, and which node.
    pub(crate) fn peer_facts(&self, addr: &Addr) -> Option<(&NodeId, &Facts)> {
        self.peer_readings(addr).max_by_key(|(_, facts)| facts.asked_at)
    }

    /// The facts of an instance from each node that reaches it.
    pub(super) fn peer_readings(&self, addr: &Addr) -> impl Iterator<Item = (&NodeId, &Facts)> {
        let up = self.peer_sights(addr).filter(|(_, sight)| sight.state == State::Up);
        up.filter_map(|(node, sight)| Some((node, &*sight.facts.as_ref()?.0)))
    }

    /// What the other nodes see of an instance, by their fresh reports.
    pub(super) fn peer_sights(&self, addr: &Addr) -> impl Iterator<Item = (&NodeId, &Sight)> {
        self.term.reports.iter().filter_map(move |(node, report)| {
            // A hint outdates the vote of a node, but not what it has read.
            let age = self.now.since(report.answered_at) + report.took;
            let sight = report.sights.get(addr)?;
            (age <= self.policy.testimony_age_max).then_some((node, sight))
        })
    }

    /// What the other nodes said of an instance when they were asked last, for people. An old answer is left out if this
    /// node has seen the instance fail or return since.
    pub(crate) fn peer_views(&self, addr: &Addr) -> impl Iterator<Item = NodeView> {
        let changed_at = self.watches.get(addr).map(Watch::since);
        self.term.reports.iter().filter_map(move |(node, report)| {
            let is_current = report.is_fresh(self) || Some(report.answered_at) >= changed_at;
            let Sight { state, how, age_ms, .. } =
                *report.sights.get(addr).filter(|_| is_current)?;
            let age_ms = age_ms.saturating_add(whole_millis(self.now.since(report.answered_at)));
            Some(NodeView { node: node.clone(), state, how, age_ms })
        })
    }
}

impl PeerReport {
    fn shows_the_same(&self, other: &Self) -> bool {
        let shown = |sight: &Sight| (sight.addr.clone(), sight.state, sight.how);
        self.sights.values().map(shown).eq(other.sights.values().map(shown))
    }

    /// What that node has read of an instance that answers it.
    pub(crate) fn facts(&self, addr: &Addr) -> Option<&Facts> {
        Some(&self.sights.get(addr)?.facts.as_ref()?.0)
    }

    /// See [`Term::outdate_denials`].
    pub(crate) fn is_outdated(&self) -> bool {
        self.asked_at == Time::ZERO
    }

    pub(crate) fn is_fresh(&self, see: &See<'_>) -> bool {
        see.now.since(self.asked_at) <= see.policy.testimony_age_max
            || see.policy.has(Mutation::StaleVotes)
    }

    /// When to ask again, so that the next answer arrives before this one expires.
    pub(crate) fn renew_at(&self, policy: &Policy) -> Time {
        self.asked_at + policy.testimony_age_max / 2
    }

    /// How this master has failed for that node, if it has.
    pub(crate) fn death_of(&self, master: &Addr) -> Option<Death> {
        self.dead.filter(|_| self.master == *master)
    }

    /// Whether it says since `first_sign` that this master is dead. A report about the previous master does not count, as from a
    /// node whose record is behind.
    pub(crate) fn says_dead(&self, master: &Addr, first_sign: Time, policy: &Policy) -> bool {
        self.dead.is_some()
            && (self.master == *master || policy.has(Mutation::VotesForAnother))
            && (self.asked_at >= first_sign || policy.has(Mutation::StaleVotes))
    }

    /// Whether it sees each of these instances down, blocked or without data of the group; `None` when it does not know one
    /// of them. Seeing another of them up takes precedence.
    pub(crate) fn sees_lost(&self, see: &See<'_>, instances: &[Addr]) -> Option<bool> {
        let lacks_data = |addr: &Addr, facts: &Facts| {
            see.awaits_data(addr, facts)
                || !see.record.shares_history(facts) && !see.record.follows_master(facts)
        };
        let is_lost = |addr: &Addr| {
            let sight = self.sights.get(addr)?;
            match sight.state {
                State::Down => Some(true),
                State::Up if sight.how.is_blocked() => Some(true),
                State::Up => {
                    Some(sight.facts.as_ref().is_some_and(|(facts, _)| lacks_data(addr, facts)))
                }
                State::Unknown => None,
            }
        };
        if instances.iter().any(|addr| is_lost(addr) == Some(false)) {
            return Some(false);
        }
        instances.iter().all(|addr| is_lost(addr) == Some(true)).then_some(true)
    }
}
