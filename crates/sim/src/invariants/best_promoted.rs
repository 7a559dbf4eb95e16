//! The promoted replica was eligible, and no eligible replica had more data. No acknowledged write
//! is lost if an eligible replica had it.
//!
//! LedisDB has no replication ids. There, a server that follows the recorded master and needs no full copy counts as having
//! the master's history.
//!
//! The check uses the true state at the election, and again at the promotion. The core cannot know the most recent events,
//! so only a state that has lasted for a while counts against it.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::policy::{AcrossLocations, Policy};
use failover_core::record::{Attempt, FullCopy, GroupEntry, Kind, Phase, Rule};
use failover_core::time::Time;

use super::reachability::READ_AFTER;
use super::{Observation, Truth, enough_memory};
use crate::model_redis::{ModelRole, ProcessState, Server, Values};

/// The core has had an answer from any replica that has been reachable for this long.
const ANSWERED_AFTER: Duration = Duration::from_secs(3);
/// A master that has been up for this long was read by the core.
const MASTER_READ_AFTER: Duration = Duration::from_millis(100);
/// A replica's answer from this long before the master refused connections counts, if the master was already in doubt.
const ANSWERED_BEFORE: Duration = Duration::from_millis(250);
/// The core need not know of writes that reached a replica this recently.
const RECENT: Duration = Duration::from_millis(25);
/// The same allowance for the writes that an emptied master accepted since its keys were last counted.
const RECENT_IF_EMPTIED: Duration = Duration::from_secs(2);
/// The same allowance at the promotion, which does not read the replicas again if the election was a moment ago.
const RECENT_AT_PROMOTION: Duration = Duration::from_millis(300);

/// When a candidate is compared with the other replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Moment {
    Election,
    Promotion,
}

#[derive(Debug)]
pub(crate) struct BestPromoted {
    policy: Policy,
    /// Every replication id of a recorded master, or of a server that was promoted to succeed it.
    lineage: BTreeSet<u64>,
    /// The processes that were the recorded master, or its source. Their data are the group's without a sync.
    masters: BTreeSet<(usize, u32)>,
    /// The ids of the recorded master at the last check. They rarely change.
    last_replids: Option<(u64, Option<u64>)>,
    /// The id of the recorded master when the nodes could last read it.
    last_read_replid: u64,
    /// The server that was elected last, and its process number.
    elected: Option<(usize, u32)>,
    /// The epoch of the last promotion that was requested.
    promoted_under: Option<u64>,
    /// When the group was last absent from the record. The nodes forget what they read before that.
    unmonitored_at: Time,
}

impl BestPromoted {
    pub(crate) fn new(policy: Policy) -> Self {
        Self {
            policy,
            lineage: BTreeSet::new(),
            masters: BTreeSet::new(),
            last_replids: None,
            last_read_replid: 0,
            elected: None,
            promoted_under: None,
            unmonitored_at: Time::ZERO,
        }
    }

    /// Notes the histories that belong to the group now.
    pub(super) fn note_histories(&mut self, truth: &Truth<'_>) {
        let recorded = truth.recorded;
        if truth.entry.is_none() {
            self.unmonitored_at = truth.now;
        }
        // A master that restarted as a replica and took a full copy has the history of its source, and so do its replicas.
        let stands = |master: &&Server| {
            master.role() == ModelRole::Master || master.is_synced() && master.is_link_up()
        };
        if let Some(master) = recorded.map(|index| &truth.servers[index]).filter(stands) {
            // The master continues its history as a replica, so a prefix of that history also belongs to the group.
            let ids = (master.replid(), master.second_replid());
            if self.last_replids.replace(ids) != Some(ids) {
                self.lineage.insert(ids.0);
                self.lineage.extend(ids.1);
                // A forced failover may promote the replica of a master that was never recorded.
                let sources = truth.servers.iter().enumerate().filter(|(_, server)| {
                    server.role() == ModelRole::Master && Some(server.replid()) == ids.1
                });
                self.masters.extend(sources.map(|(index, server)| (index, server.life())));
            }
            self.masters.extend(recorded.map(|index| (index, master.life())));
            // Nodes cannot read a state that lasted only a moment between two faults. A leader relies on its own readings,
            // so every node must have had the chance.
            let read =
                recorded.and_then(|index| truth.reachability.reached_by_all_for(index, truth.now));
            if master.role() == ModelRole::Master
                && read.is_some_and(|long| long > MASTER_READ_AFTER)
            {
                self.last_read_replid = master.replid();
            }
        }
        // The replicas of a server that a decision promoted have the group's history, even before any node has read that.
        if let Some(saga) = truth.entry.and_then(|entry| entry.saga.as_ref())
            && let Some(target) = truth.index(&saga.target)
            && truth.servers[target].role() == ModelRole::Master
        {
            self.lineage.insert(truth.servers[target].replid());
        }
    }

    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        self.note_histories(truth);
        match seen {
            Observation::Vetted { candidate, .. } => self.check_election(candidate, &[], truth),
            Observation::Proposed { changes } => {
                let next =
                    changes.iter().filter_map(|change| change.entry.as_ref()).find_map(|entry| {
                        let saga = entry.saga.as_ref()?;
                        let another = truth.entry.is_none_or(|before| before.epoch != entry.epoch);
                        let decides = saga.history.kind == Kind::Failover
                            && saga.phase == Phase::Decided
                            && another
                            && !saga.attempts.is_empty();
                        decides.then_some(saga)
                    });
                match next {
                    Some(saga) => self.check_election(&saga.target, &saga.attempts, truth),
                    None => Ok(()),
                }
            }
            Observation::Commanded { addr, command: Command::Promote { .. }, .. } => {
                self.check_promotion(addr, truth)
            }
            Observation::Promoted { server, synced: false, .. }
                if self.has_restarted(*server, truth) =>
            {
                Err(format!("{} was promoted after it had restarted", truth.addrs[*server]))
            }
            Observation::Committed { .. }
            | Observation::Commanded { .. }
            | Observation::Sent { .. }
            | Observation::Testified { .. }
            | Observation::TestimonyArrived { .. }
            | Observation::Acknowledged { .. }
            | Observation::Emitted { .. }
            | Observation::Promoted { .. } => Ok(()),
        }
    }

    fn check_election(
        &mut self,
        candidate: &Addr,
        tried: &[Attempt],
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some(entry) = truth.entry else { return Err("nothing is committed".to_owned()) };
        let (Some(chosen), Some(master)) = (truth.index(candidate), truth.index(&entry.master))
        else {
            return Err(format!("{candidate} is not in this group"));
        };
        self.elected = Some((chosen, truth.servers[chosen].life()));
        if chosen == master {
            return Err(format!("{candidate} was elected to replace itself"));
        }
        if self.is_forbidden(entry, candidate) {
            return Err(format!("{candidate} was elected, but a rule forbids it"));
        }
        if truth.servers[chosen].is_flushed_for_copy() {
            return Ok(());
        }
        let since = truth.now.since(truth.servers[chosen].state_since());
        // If every path to the server has been cut since it returned, no node can know that it returned.
        let unheard = truth.servers[chosen].running() == ProcessState::Up
            && truth.reachability.lost_for(chosen, truth.now) >= since;
        // A reading from before a copy arrived is still valid. The server gets no command while it loads that copy.
        let settled =
            since > RECENT && !unheard && !truth.servers[chosen].has_just_dropped_its_data();
        // If the master restarted empty, the data that a replica loaded from its own disk is the better choice.
        let emptied = truth.had_lost_its_data(master, truth.now - RECENT_IF_EMPTIED);
        let kept = truth.servers[chosen].data().len();
        // So is a dump of a later history than the master's. No node can tell that nothing was written in between.
        let has_later_dump = !truth.servers[chosen].is_synced()
            && truth.servers[master].running() == ProcessState::Up
            && truth.servers[master]
                .second_replid()
                .is_some_and(|loaded| loaded != self.last_read_replid)
            && truth.servers[chosen].replid() == self.last_read_replid;
        let rescues =
            (emptied || has_later_dump) && kept > 0 && truth.servers[chosen].priority() > 0;
        if settled
            && !rescues
            && let Err(why) = self.check_eligible(chosen, master, truth)
        {
            return Err(format!("{candidate} was elected, but {why}"));
        }
        // The election chose the previous process, with its data. The current process is not promoted.
        if !settled && truth.servers[chosen].running() == ProcessState::Up {
            return Ok(());
        }
        self.check_most_advanced(chosen, tried, Moment::Election, truth)
    }

    /// Hooks and the commit take time, in which a silent master may have fed another replica.
    fn check_promotion(&mut self, addr: &Addr, truth: &Truth<'_>) -> Result<(), String> {
        let Some((entry, chosen)) = truth.entry.zip(truth.index(addr)) else { return Ok(()) };
        let Some(saga) = &entry.saga else { return Ok(()) };
        // A promotion that may have happened is repeated, whatever the others have by then.
        let is_first = self.promoted_under.replace(entry.epoch) != Some(entry.epoch);
        let server = &truth.servers[chosen];
        // A process that started between the last reading and the election refuses the command.
        let is_elected = self.elected == Some((chosen, server.life()))
            && saga.target_run_id.as_ref().is_none_or(|id| *id == server.run_id_text());
        if !is_first
            || !is_elected
            || server.is_flushed_for_copy()
            || saga.history.kind != Kind::Failover
        {
            return Ok(());
        }
        self.check_most_advanced(chosen, &saga.attempts, Moment::Promotion, truth)
    }

    fn check_most_advanced(
        &self,
        chosen: usize,
        tried: &[Attempt],
        moment: Moment,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        let Some(master) = truth.recorded else { return Ok(()) };
        let (candidate, kept) = (&truth.addrs[chosen], truth.servers[chosen].data().len());
        let emptied = truth.had_lost_its_data(master, truth.now - RECENT_IF_EMPTIED);
        let (recent, was) = match moment {
            Moment::Election => (RECENT, "was elected"),
            Moment::Promotion => (RECENT_AT_PROMOTION, "is promoted"),
        };
        // Only writes that the master really has can be lost.
        let lost_with = Values::of(&truth.servers[master]);
        let has = Values::of(&truth.servers[chosen]);
        // An emptied master accepts and replicates writes until it is replaced. So does a master that has just finished
        // loading and has not been read since.
        let unread = truth.reachability.reached_by_majority_for(master, truth.now);
        let unread = unread.is_some_and(|long| long < RECENT_IF_EMPTIED);
        let news = if emptied || unread { RECENT_IF_EMPTIED } else { recent };
        // No node can know the writes of a master that restarted empty and has not been read since.
        let is_restart_unread = truth.servers[master].started_empty_at().is_some_and(|began| {
            truth.reachability.lost_for(master, truth.now) >= truth.now.since(began)
        });
        if truth.has_undetected_loss() || is_restart_unread {
            return Ok(());
        }
        let was_monitored = truth.now.since(self.unmonitored_at)
            > truth.reachability.lost_for(master, truth.now) + READ_AFTER;
        // The few writes that a master accepted after it lost its data are given up to save the rest.
        for (other, server) in truth.servers.iter().enumerate() {
            let given_up = tried.iter().any(|attempt| attempt.addr == truth.addrs[other]);
            if other == chosen || given_up || !self.could_be_elected(other, truth) {
                continue;
            }
            if !emptied
                && moment == Moment::Election
                && was_monitored
                && enough_memory::was_passed_over(truth, master, chosen, other)
            {
                return Err(format!(
                    "{candidate} was elected with too little memory, although {} has the same data",
                    truth.addrs[other]
                ));
            }
            let more = server
                .data()
                .iter()
                .filter(|kept| kept.at + news < truth.now)
                .filter(|kept| lost_with.contains(kept.value) && !has.contains(kept.value))
                .filter(|kept| truth.written.is_acknowledged(&kept.value))
                .count();
            if more > 0 && !(emptied && server.data().len() <= kept) {
                return Err(format!(
                    "{candidate} {was}, but {} was also eligible and has {more} more acknowledged writes",
                    truth.addrs[other]
                ));
            }
        }
        Ok(())
    }

    /// Whether the nodes must know that a server can replace the recorded master.
    fn could_be_elected(&self, index: usize, truth: &Truth<'_>) -> bool {
        let Some((entry, master)) = truth.entry.zip(truth.recorded) else { return false };
        let (server, addr) = (&truth.servers[index], &truth.addrs[index]);
        let reached_for = truth.reachability.reached_by_all_for(index, truth.now);
        index != master
            && !truth.is_forgotten(index)
            && reached_for.is_some_and(|long| long > ANSWERED_AFTER)
            && !self.is_forbidden(entry, addr)
            && !owes_copy(entry, addr)
            && (!server.is_ledisdb() || server.role() == ModelRole::Replica(master))
            && self.is_known_eligible(server, truth.now)
    }

    /// Whether the server that was elected last has restarted since.
    fn has_restarted(&self, server: usize, truth: &Truth<'_>) -> bool {
        let saga = truth.entry.and_then(|entry| entry.saga.as_ref());
        let fails_over = saga.is_some_and(|saga| {
            saga.history.kind == Kind::Failover && saga.target == truth.addrs[server]
        });
        fails_over
            && self.elected.is_some_and(|(elected, life)| {
                elected == server && life != truth.servers[server].life()
            })
    }

    fn check_eligible(&self, index: usize, master: usize, truth: &Truth<'_>) -> Result<(), String> {
        let server = &truth.servers[index];
        // Nodes are not notified when a priority changes, and a master does not report its priority.
        let known = server.role() != ModelRole::Master
            && truth.now.since(server.prioritised_at()) > ANSWERED_AFTER;
        if server.priority() == 0 && known {
            return Err("its priority is 0".to_owned());
        }
        if !server.is_synced() && !self.masters.contains(&(index, server.life())) {
            return Err("it never finished a sync since its start".to_owned());
        }
        let of_group = self.lineage.contains(&server.replid())
            || server.second_replid().is_some_and(|id| self.lineage.contains(&id));
        // A server that copied another history after it answered reports that during its promotion, and is abandoned then.
        let answered_before = server.slow_by() + RECENT;
        if !of_group && truth.now.since(server.linked_at()) > answered_before {
            return Err("it has another replication history".to_owned());
        }
        let gone = server.running() != ProcessState::Up;
        // A replica is probed when its master is lost, and that answer stays valid while the master is lost.
        let lost_at = truth.now - truth.reachability.lost_for(master, truth.now);
        let gone_first = server.state_since() + ANSWERED_BEFORE < lost_at;
        if gone && gone_first && truth.servers[master].running() != ProcessState::Up {
            return Err("it failed before the master did".to_owned());
        }
        Ok(())
    }

    /// Whether a rule forbids promoting the instance, in general or in place of this master.
    fn is_forbidden(&self, entry: &GroupEntry, addr: &Addr) -> bool {
        let set = |addr: &Addr| self.policy.instances.get(addr);
        let given = entry.instances.get(addr).and_then(|known| known.rule);
        let rule = given.map(|given| given.rule).or_else(|| set(addr)?.rule);
        let place = |addr: &Addr| set(addr).and_then(|set| set.location.as_ref());
        let elsewhere = place(addr) != place(&entry.master);
        rule == Some(Rule::Never)
            || elsewhere && self.policy.across_locations == AcrossLocations::Deny
    }

    /// Whether the rules forbid every successor of the recorded master.
    pub(crate) fn forbids_all(&self, entry: &GroupEntry, addrs: &[Addr]) -> bool {
        let mut others = addrs.iter().filter(|addr| **addr != entry.master);
        others.all(|addr| self.is_forbidden(entry, addr))
    }

    /// Whether a replica could be elected, and the core had every chance to know it.
    fn is_known_eligible(&self, server: &Server, now: Time) -> bool {
        let link = match server.role() {
            ModelRole::Master => return false,
            ModelRole::Replica(_) if server.is_syncing() || server.is_locked() => return false,
            // The replica could not answer while it was locked, which lasted as long as its master hung.
            ModelRole::Replica(_)
                if server.unlocked_at().is_some_and(|at| now.since(at) < RECENT) =>
            {
                return false;
            }
            // Until its link is up, a demoted master reports the same as a restarted server: the link was never up.
            ModelRole::Replica(_) if now.since(server.linked_at()) < RECENT => return false,
            ModelRole::Replica(_) if !server.is_link_up() && server.link_down_since().is_none() => {
                return false;
            }
            ModelRole::Replica(_) => server.link_down_since(),
        };
        let newest = server.replid() == self.last_read_replid
            || server.second_replid() == Some(self.last_read_replid);
        newest
            && server.priority() > 0
            && now.since(server.prioritised_at()) > ANSWERED_AFTER
            && server.is_synced()
            && server.running() == ProcessState::Up
            && now.since(server.state_since()) > ANSWERED_AFTER
            && link.is_none_or(|since| now.since(since) < self.policy.max_link_down)
    }
}

/// Whether the instance is ineligible until it gets a full copy, because it may hold writes that the group never had.
fn owes_copy(entry: &GroupEntry, addr: &Addr) -> bool {
    match entry.instances.get(addr).and_then(|known| known.copy) {
        Some(FullCopy::Owed | FullCopy::Told) => true,
        Some(FullCopy::Parted) | None => false,
    }
}
