//! Which instances could take over, in which order, and why the others cannot. A pure function of what is known.

use std::cmp::Reverse;

use super::See;
use super::contest::Contest;
use super::lineage::{extent_in, has_unchecked_restart, history_age, lineage};
use crate::addr::Addr;
use crate::instance::{Facts, ReplicationId};
use crate::mutation::Mutation;
use crate::record::RankedCandidate;
use crate::sentence::{counted, list};
use crate::view::State;

mod drawbacks;
mod judge;
mod link;

pub(crate) use drawbacks::{Drawback, describe_drawbacks, drawbacks, less_memory};
pub(crate) use judge::{IN_CLUSTER_MODE, IS_FLUSHED, judge, judge_adoption};

impl See<'_> {
    /// Whether an instance could replace the master, or why not.
    pub(crate) fn eligible(&self, addr: &Addr) -> Result<(), String> {
        if *addr == self.record.master {
            return Err("is the recorded master".into());
        }
        judge(&self.contest_since_trouble(), addr).map(|_| ())
    }

    /// Whether the instance answers and belongs to the group.
    pub(crate) fn could_serve(&self, addr: &Addr) -> bool {
        self.serves(addr) && self.record.is_attached(addr)
    }

    /// How many nodes are known not to reach an instance that others reach.
    fn nodes_that_miss(&self, addr: &Addr) -> usize {
        let others = self.peer_sights(addr).filter(|(_, sight)| sight.state == State::Down).count();
        others + usize::from(self.reached_by(addr).is_some())
    }
}

/// The election for a failover. A server that left the group with a copy of its data has the same history, and is elected
/// only when there is no other candidate.
pub(crate) fn elect_successor(all: &Contest<'_>) -> Election {
    let strangers: Vec<&Addr> = all.watches.keys().filter(|addr| !all.is_ours(addr)).collect();
    let election = elect(&Contest { left_out: &strangers, ..*all });
    if election.chosen.is_some() || strangers.is_empty() { election } else { elect(all) }
}

/// Whether one instance is more advanced than another, by the measure of an election. One that was never read has nothing.
pub(crate) fn is_ahead(contest: &Contest<'_>, one: &Addr, other: &Addr) -> bool {
    let lineage = lineage(contest);
    let progress =
        |addr| Some(Eligible::new(contest, &lineage, addr, contest.facts_of(addr)?).progress());
    progress(one) > progress(other)
}

/// The outcome of an election.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    /// All candidates, best first, then the refused ones.
    pub(crate) ranking: Vec<RankedCandidate>,
    /// The instance to promote.
    pub(crate) chosen: Option<Addr>,
    /// Why it is not the first of the ranking, is a poor master, or may be old.
    pub(crate) note: Option<String>,
    /// How many bytes of possible writes the chosen one lacks, by the last known offset of the master.
    pub(crate) behind_bytes: Option<u64>,
}

impl Election {
    /// Why each instance cannot be promoted, as one list; `None` if there is no such instance. `objection` says what speaks
    /// against one that the election allows.
    pub(crate) fn describe_refusals(
        &self,
        objection: impl Fn(&Addr) -> Option<String>,
    ) -> Option<String> {
        let reasons = self.ranking.iter().filter_map(|place| {
            let why = place.refused.clone().or_else(|| objection(&place.addr))?;
            Some(format!("{} {why}", place.addr))
        });
        list(reasons, "; ")
    }
}

/// An instance that could be promoted.
struct Eligible<'a> {
    addr: &'a Addr,
    facts: &'a Facts,
    priority: u32,
    /// How many masters ago its history was the group's.
    age: usize,
    /// How far it is in that history.
    extent: u64,
    /// The extent is a number of keys, because two unknown histories cannot be compared in another way.
    counts_keys: bool,
}

impl<'a> Eligible<'a> {
    fn new(
        contest: &Contest<'_>,
        lineage: &[&ReplicationId],
        addr: &'a Addr,
        facts: &'a Facts,
    ) -> Self {
        let age = history_age(lineage, facts);
        let counts_keys = contest.emptied && age == lineage.len();
        let extent = match counts_keys {
            true => contest.watches.keys_now(addr).unwrap_or_default(),
            false => extent_in(lineage, facts),
        };
        let priority = contest.priority_of(addr, facts);
        Self { addr, facts, priority, age, extent, counts_keys }
    }

    /// More is better. If two instances left the group's history at the same offset, one of them may have later writes.
    fn progress(&self) -> (Reverse<usize>, u64, u64) {
        (Reverse(self.age), self.extent, self.facts.offset)
    }

    /// Why it is promoted instead of the one that is ranked first.
    fn describe_lead(&self, first: &Self) -> String {
        let behind = match self.extent.saturating_sub(first.extent) {
            0 => self.facts.offset.saturating_sub(first.facts.offset),
            more => more,
        };
        let unit = if self.counts_keys { "keys" } else { self.facts.flavor.manners().unit };
        let behind = counted(behind, unit);
        let lead = match first.priority < self.priority {
            true => {
                format!("has the better priority ({} against {})", first.priority, self.priority)
            }
            false => "is preferred".to_owned(),
        };
        format!(
            "{} is promoted instead of {}, which {lead}, but is {behind} behind, so promoting it would lose data",
            self.addr, first.addr
        )
    }
}

/// Ranks all instances but the master: the newest history first, since offsets of two histories cannot be compared and the
/// older one has nothing of what the last master acknowledged. Within one history, instances that would be poor masters come
/// last, and the rest of the order is by rules and locations, lower priority, larger offset, reach, run id. The most advanced
/// is chosen, and the best ranked among equally advanced ones: a replica that is ahead of the promoted one would be wiped by a
/// full resync, and acknowledged writes with it. (A replica without a master cannot feed another one: Redis answers
/// `NOMASTERLINK`, so a preferred candidate that is behind cannot be fed before it is promoted.)
pub(crate) fn elect(contest: &Contest<'_>) -> Election {
    let lineage = lineage(contest);
    let (mut eligible, mut refused) = (Vec::new(), Vec::new());
    for (addr, _) in contest.others().filter(|(addr, _)| !contest.left_out.contains(addr)) {
        match judge(contest, addr) {
            Ok(facts) => eligible.push(Eligible::new(contest, &lineage, addr, facts)),
            Err(why) => {
                let facts = contest.watches.facts(addr);
                let (priority, offset) = facts.map(|facts| (facts.priority, facts.offset)).unzip();
                let (addr, why) = (addr.clone(), Some(why));
                refused.push(RankedCandidate { addr, rank: None, priority, offset, refused: why });
            }
        }
    }
    let quorum = contest.quorum();
    eligible.sort_by_key(|one| {
        let penalty = drawbacks::penalty(contest, one.addr, one.facts);
        let preferred = (contest.preference(one.addr), one.priority);
        let missed_by = contest.nodes_that_miss(one.addr);
        // As the master it would count as down at once.
        let is_cut_off = quorum.as_ref().is_ok_and(|quorum| missed_by >= *quorum);
        let tie = (missed_by, one.facts.run_id.as_deref(), one.addr);
        (one.age, penalty, is_cut_off, preferred, Reverse(one.progress()), tie)
    });
    // Of equals, `min_by_key` takes the first.
    let chosen = match contest.policy.has(Mutation::OffsetsTurned) {
        true => eligible.iter().min_by_key(|one| one.progress()),
        false => eligible.iter().min_by_key(|one| Reverse(one.progress())),
    };
    let ranked = (1..).zip(&eligible).map(|(rank, one)| RankedCandidate {
        addr: one.addr.clone(),
        rank: Some(rank),
        priority: Some(one.priority),
        offset: Some(one.facts.offset),
        refused: None,
    });
    Election {
        ranking: ranked.chain(refused).collect(),
        chosen: chosen.map(|one| one.addr.clone()),
        note: chosen
            .zip(eligible.first())
            .and_then(|(chosen, first)| remark(contest, chosen, first)),
        behind_bytes: chosen.and_then(|chosen| behind(contest, chosen)),
    }
}

/// How much a candidate lacks of what the master had. Of a master that has restarted, only a known loss is told.
fn behind(contest: &Contest<'_>, chosen: &Eligible<'_>) -> Option<u64> {
    let facts = chosen.facts;
    let had = if contest.emptied {
        let before = contest.master()?.previous_position()?;
        let is_same_history = before.history.is_some() && before.history == facts.replication_id;
        Some(before.highest_offset).filter(|had| is_same_history && *had > facts.offset)?
    } else {
        let is_comparable = chosen.age == 0 && !has_unchecked_restart(contest);
        contest.facts_as_master().filter(|_| is_comparable)?.offset
    };
    Some(facts.flavor.manners().possibly_written(had.saturating_sub(facts.offset)))
}

/// What is remarkable about the choice: it is not the first of the ranking, would be a poor master, or may be old.
fn remark(contest: &Contest<'_>, chosen: &Eligible<'_>, first: &Eligible<'_>) -> Option<String> {
    let lead = (chosen.addr != first.addr).then(|| chosen.describe_lead(first));
    let poor = describe_drawbacks(contest, chosen.addr, chosen.facts);
    let poor = poor.map(|poor| format!("{poor}, but no better replica is as advanced"));
    let unseen = link::describe_unseen_death(contest, chosen.addr, chosen.facts);
    list(lead.into_iter().chain(poor).chain(unseen), "; ")
}

#[cfg(test)]
mod tests;
