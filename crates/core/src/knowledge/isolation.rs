//! A master that answers the leader, but neither its replicas nor the other nodes.
//!
//! That happens when the leader runs on the master's host, and a firewall closes the port. Any other leader would replace this
//! master, so this one takes the word of the others in place of its own.

use super::See;
use crate::instance::Facts;
use crate::node::NodeId;
use crate::time::Time;
use crate::watch::{Death, Watch};

impl See<'_> {
    /// If the master may be isolated and could be replaced: from when the reports of the other voters decide that.
    pub(crate) fn suspects_isolation(&self) -> Option<Time> {
        // A loopback address leads the nodes on other hosts to something else.
        let master = self.master_without_links().filter(|_| !self.record.master.is_loopback())?;
        let (_, replica) = self
            .others()
            .find(|(addr, watch)| self.is_link_broken(watch) && self.eligible(addr).is_ok())?;
        // The others need some time to notice that a master is back.
        let back_at = master.answers_since() + self.policy.max_down_time;
        Some(back_at.max(replica.standing_since())).filter(|since| *since <= self.now)
    }

    /// Since when the master is isolated. That outlasts the reports that showed it, or a slow hook would end it. The failover
    /// asks for new ones.
    pub(super) fn judge_isolation(&self) -> Option<Time> {
        if let Some(since) = self.reign.isolated_since() {
            let lasts = self.master_without_links().is_some() && self.is_outvoted(Time::ZERO);
            return lasts.then_some(since);
        }
        let fresh = self.now - self.policy.testimony_age_max;
        let begins = self.suspects_isolation().is_some_and(|at| self.is_outvoted(at.max(fresh)));
        let heard = self.others().filter_map(|(_, watch)| watch.heard_master());
        begins.then(|| heard.max().unwrap_or(self.now).max(self.reign.since()))
    }

    /// The master, if it accepts writes here, and no replica receives them or copies it.
    fn master_without_links(&self) -> Option<&Watch> {
        let master = self.master().filter(|master| master.takes_writes())?;
        let is_connected = |facts: &Facts| facts.link_up() || facts.is_syncing();
        let mut answering = self.others().filter(|(addr, _)| self.is_up(addr));
        let has_links = answering.any(|(addr, _)| self.facts_of(addr).is_some_and(is_connected));
        (!has_links).then_some(master)
    }

    /// Whether a majority and a quorum of the voters, asked at `since` or later, cannot connect to the master.
    fn is_outvoted(&self, since: Time) -> bool {
        let is_against = |node: &&NodeId| {
            let report = self.term.report(node).filter(|report| report.asked_at >= since);
            let death = report.and_then(|report| report.death_of(&self.record.master));
            matches!(death, Some(Death::Unreachable | Death::Refusing))
        };
        let (votes, all) =
            (self.ctx.voters.iter().filter(is_against).count(), self.ctx.voters.len());
        votes * 2 > all && self.quorum().is_ok_and(|quorum| votes >= quorum)
    }
}
