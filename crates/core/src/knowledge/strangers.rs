//! Checks whether the server at an address of the group belongs to the group. An address outlives its server: it may be
//! given to another one, whose data would be gone a moment after it was told to follow this group's master.
//!
//! The data of a server is better evidence than its address. A server belongs to the group if it has the group's history,
//! follows one of its instances, or comes back in the role it had at its last command. Any other server that holds data is
//! left to the operator.

use super::See;
use super::amounts::{EMPTY_SHARE, KEYS_MIN, is_less};
use super::identity::same_process;
use crate::addr::Addr;
use crate::formats::refuses_copy;
use crate::instance::{Facts, Role};
use crate::limits::NAME_OUTDATED_MAX;
use crate::mutation::Mutation;
use crate::node::GroupName;
use crate::record::Known;
use crate::view::How;
use crate::watch::Watch;

impl Known {
    /// Whether the next process at this address may come back as a master although it is a replica by now: it was the
    /// recorded master, and could not persist its demotion.
    pub(crate) fn may_return_as_master(&self) -> bool {
        self.abandoned.is_some() || self.was_master && !self.role_written
    }
}

impl See<'_> {
    /// Whether the server at an address is the group's, or holds nothing that could be lost.
    pub(crate) fn is_ours(&self, addr: &Addr) -> bool {
        self.not_ours_because(addr).is_none()
    }

    /// Why the server at an address of a replica must not be changed, as a sentence; `None` when it is ours.
    pub(crate) fn not_ours_because(&self, addr: &Addr) -> Option<String> {
        let watch = self.watches.get(addr).filter(|_| *addr != self.record.master)?;
        let (known, facts) = (self.record.instances.get(addr)?, watch.facts()?);
        // This process followed the recorded master before. Its current role was therefore set by hand, unless it had come
        // by an outdated name of another group's master.
        let was_misled = |of| self.is_foreign(of) && facts.follows() == Some(of);
        if self.members.followed(addr).is_some_and(|of| !was_misled(of))
            || self.is_the_master_itself(addr)
        {
            return None;
        }
        let master = &self.record.master;
        if let Some(group) = self.source_group_of(facts) {
            return Some(format!(
                "{addr} has the data of the group {group}: its address was given to another server, which is left alone; \
                 forget it in this group. If it is this group's server and has copied the wrong data, point it at {master}"
            ));
        }
        if let Some(group) = self.record.other_group_followed_by(self.ctx.owners, addr, facts) {
            return Some(format!(
                "{addr} follows a server of the group {group}, and may be a different server now: forget it, or point it at \
                 {master}"
            ));
        }
        if !known.attached || self.policy.has(Mutation::AddressIsServer) {
            return None;
        }
        match &facts.role {
            // Even an empty one may be another group's, and wait for its first copy.
            Role::Replica { master: of, .. } => {
                (!self.record.is_related(facts)).then(|| {
                    format!(
                        "{addr} follows {of}, which does not belong to this group, and may be a different server now: \
                         forget it, or point it at {master}"
                    )
                })
            }
            Role::Master { .. } => self.master_not_ours_because(addr, known, watch),
        }
    }

    /// The same for an attached instance that answers as a master, and is not the recorded one.
    fn master_not_ours_because(&self, addr: &Addr, known: &Known, watch: &Watch) -> Option<String> {
        let (master, facts, manners) = (&self.record.master, watch.facts()?, self.manners());
        // Without a replication id, a master cannot be identified.
        if facts.replication_id.is_none() || watch.keys_now() == Some(0) {
            return None;
        }
        if self.has_only_unknown_replicas(facts) {
            return Some(format!(
                "{addr} is a master of replicas that do not belong to this group: its address may have been given to \
                 another server, which is left alone; forget it in this group"
            ));
        }
        if self.has_only_known_writes(facts) {
            return None;
        }
        if known.may_return_as_master() {
            if let Some(partner) = self.unknown_partner(addr, facts) {
                return Some(format!(
                    "{addr} has replicated with {partner}, which does not belong to this group, and may be a different server \
                     now: forget it if it is, or point it at {master} if its data can go"
                ));
            }
            let (keys, most) =
                self.holds_more_than_ever(addr).filter(|_| !self.is_counted_after_master(addr))?;
            return Some(format!(
                "{addr} was a master of this group and has {keys} {holds} now, but the group never had more than {most}: \
                 following {master} would delete its data. Forget it if it is a different server now. If not, keep its \
                 data with a forced failover to it, or point it at {master} to drop that data. {deadline}",
                holds = manners.holds,
                deadline = self.describe_end_of_protection(keys)
            ));
        }
        if self.record.shares_history(facts) {
            return Some(format!(
                "{addr} was a replica, became a master, and has accepted writes that no other instance has: keep them with \
                 a forced failover to it, or point it at {master} to drop them; if it is a different server now, which began \
                 with a copy of this group's data, forget it"
            ));
        }
        let keys = watch.keys_now().map(|keys| manners.amount(keys));
        let cause = match known.was_master {
            true => {
                ". It had saved its role: check whether its configuration file is replaced at each start"
            }
            false => "",
        };
        Some(format!(
            "{addr} was a replica and is a master now, with {} that this group may not have: it may be a \
             different server, and following {master} would delete its data. Forget it if it is, or point it at \
             {master} if its data can go{cause}",
            keys.as_deref().unwrap_or(manners.holds)
        ))
    }

    /// Whether what another node read at an address is an old master of the group that has to follow the recorded one. This
    /// node cannot ask that server anything, so every doubt leaves it alone.
    pub(crate) fn is_old_master(&self, addr: &Addr, facts: &Facts) -> bool {
        let (Some(known), Some(master), Some(keys)) =
            (self.record.instances.get(addr), self.facts_of(&self.record.master), facts.keys)
        else {
            return false;
        };
        let newest = self.record.lineage.first();
        let was_made_by_hand = known.abandoned.is_none()
            && facts.second_replication_id.as_ref() == newest
            || self.was_promoted_by_hand(addr) && facts.run_id == self.run_id_here(addr);
        // Such an address may lead to different servers from the two nodes, so only its history identifies a server.
        let is_ambiguous = addr.is_loopback()
            || self.watches.get(addr).is_some_and(|watch| watch.how() == How::Refusing);
        let may_be_another_server = is_ambiguous && !self.record.shares_history(facts)
            || self.source_group_of(facts).is_some()
            || self.has_only_unknown_replicas(facts)
            || self.unknown_partner(addr, facts).is_some()
            || self.exceeds_group(addr, keys).is_some();
        let is_second = facts.is_master() && facts.run_id.is_some() && !same_process(facts, master);
        is_second
            && known.attached
            && known.may_return_as_master()
            && !(was_made_by_hand || may_be_another_server || refuses_copy(facts, master))
    }

    /// Whether a new process answers at an address, and neither its history nor its master connects it with the group.
    pub(crate) fn is_unrelated(&self, addr: &Addr) -> bool {
        self.facts_of(addr).is_some_and(|facts| self.record.is_unrelated(facts))
    }

    /// A server outside the group that the server with these facts has had as its master or replica.
    fn unknown_partner(&self, addr: &Addr, facts: &Facts) -> Option<&Addr> {
        self.members.partners(addr)?.unknown(&self.record, facts)
    }

    /// How many keys a master holds, and the most that this group can have left there, when that is much less. A server that
    /// loaded an append-only file cannot be identified in any other way.
    pub(crate) fn holds_more_than_ever(&self, addr: &Addr) -> Option<(u64, u64)> {
        self.exceeds_group(addr, self.watches.keys_now(addr)?)
    }

    fn exceeds_group(&self, addr: &Addr, keys: u64) -> Option<(u64, u64)> {
        let most = self.most_keys_of_master().max(self.members.keys_left(addr));
        (keys >= KEYS_MIN && is_less(most, keys, EMPTY_SHARE)).then_some((keys, most))
    }

    /// The highest key count of the recorded master. It may have grown since this node last reached it.
    pub(super) fn most_keys_of_master(&self) -> u64 {
        let elsewhere = self.facts_from_other_node(&self.record.master).map(|(_, facts)| facts);
        let recorded = elsewhere.filter(|facts| facts.run_id == self.record.master_run_id);
        // The newest reading may carry an older count than that of another node.
        let counted = recorded.and_then(|newest| {
            let readings = self.peer_readings(&self.record.master);
            let same = readings.filter(|(_, facts)| same_process(facts, newest));
            same.filter_map(|(_, facts)| facts.keys)
                .max()
                .or(newest.keys)
                .or(newest.writes_counted())
        });
        // The process that this node read last at that address may have been another server.
        let is_the_same =
            recorded.is_none_or(|facts| facts.run_id == self.run_id_here(&self.record.master));
        self.master().filter(|_| is_the_same).map_or(0, Watch::keys_most).max(counted.unwrap_or(0))
    }

    /// Whether the recorded master was counted before an instance was.
    pub(crate) fn is_counted_after_master(&self, addr: &Addr) -> bool {
        self.watches.keys_counted_at(&self.record.master) < self.watches.keys_counted_at(addr)
    }

    /// Whether a second master followed a recorded one before, and no promotion of this program explains its role.
    pub(crate) fn was_promoted_by_hand(&self, addr: &Addr) -> bool {
        self.members.stood_in_for(addr).is_some()
            || self.members.followed(addr).is_some() && !self.record.may_have_promoted(addr)
    }

    /// Whether the replica that this node finds at the address of the recorded master is another server than the recorded one,
    /// as 127.0.0.1 is on each host: it follows that one, or is fed by it right now.
    pub(crate) fn is_another_server(&self, facts: &Facts, of: &Addr) -> bool {
        let is_other = match facts.run_id.as_ref().zip(self.record.master_run_id.as_ref()) {
            Some((found, recorded)) => found != recorded,
            // The record has no marks, but one of the replicas has the same.
            None => {
                self.record.master.is_loopback()
                    && self.other_addrs().any(|addr| self.is_the_master_itself(addr))
            }
        };
        is_other
            && match self.record.instance_called(of) {
                Some(of) => *of == self.record.master,
                None => self.is_fed(facts),
            }
    }

    /// Whether what an instance holds counts for the group. An old master that cannot be told from another server may be the
    /// only one that has its data.
    pub(crate) fn may_hold_group_data(&self, addr: &Addr) -> bool {
        let watch = self.watches.get(addr);
        if watch.is_some_and(|watch| self.has_copied_stranger(watch)) {
            return false;
        }
        let is_master = watch.is_some_and(Watch::is_master);
        self.record.instances.get(addr).is_some_and(|known| {
            known.attached && (is_master && known.may_return_as_master() || self.is_ours(addr))
        })
    }

    /// Whether a change of master may point an instance at the new one. One that was never seen attached may be the master of
    /// another group, and so may one that was given the address of another server.
    pub(crate) fn has_only_group_data(&self, addr: &Addr) -> bool {
        self.record.is_attached(addr)
            && self.is_ours(addr)
            && !self.has_later_writes(addr)
            && self.members.stood_in_for(addr).is_none()
    }

    /// Whether a replica has received writes from a member that was made a master without this node noticing. Both may be
    /// members only because a master that was cut off still listed them.
    pub(crate) fn has_later_writes(&self, addr: &Addr) -> bool {
        let Some(facts) = self.watches.facts(addr) else { return false };
        let Some(of) = self.record.followed_by(facts) else { return false };
        let is_expected = self.record.was_master(of) || self.record.may_have_promoted(of);
        // A replica that starts from an append-only file reports a random history.
        let has_received = facts.was_linked() || self.record.shares_history(facts);
        !(is_expected || self.members.followed(addr).is_some())
            && facts.replication_id.is_some()
            && has_received
            && !self.has_only_known_writes(facts)
            && self.watches.keys_now(addr) != Some(0)
    }

    /// Whether a server has the group's history, and has got no write since it left that history.
    fn has_only_known_writes(&self, facts: &Facts) -> bool {
        self.record.has_history(&facts.replication_id)
            || self.record.has_history(&facts.second_replication_id)
                && !facts.has_grown_since_branch()
    }

    /// The other group that a server belongs to by the history it is on: it was given an address of this group.
    pub(crate) fn other_group_of(&self, facts: &Facts) -> Option<&GroupName> {
        let id = facts.replication_id.as_ref().filter(|id| !self.record.lineage.contains(id))?;
        self.ctx.owners.of_history(id).filter(|owner| **owner != self.name)
    }

    /// The other group whose data an instance has, whose server it follows, or to whose address its name leads.
    pub(crate) fn other_group_at(&self, addr: &Addr) -> Option<&GroupName> {
        let (facts, owners) = (self.facts_of(addr)?, self.ctx.owners);
        let socket = self.watches.get(addr)?.socket().filter(|_| !self.record.is_related(facts));
        self.other_group_of(facts)
            .or_else(|| self.record.other_group_followed_by(owners, addr, facts))
            .or_else(|| owners.other_than(&self.name, socket?))
    }

    /// Like [`Self::other_group_of`], but also for a master that has restarted with a dump of that group, and begun a new
    /// history.
    fn source_group_of(&self, facts: &Facts) -> Option<&GroupName> {
        let loaded = facts
            .second_replication_id
            .as_ref()
            .filter(|_| facts.is_master() && !self.record.shares_history(facts));
        self.other_group_of(facts).or_else(|| self.ctx.owners.of_history(loaded?))
    }

    /// The other group whose server answers at the address of the recorded master. An operator may have given the master a
    /// dump of that group, so a dump counts only for as long as the master's name may be outdated.
    pub(super) fn other_group_at_master(&self, watch: &Watch, facts: &Facts) -> Option<&GroupName> {
        let is_named = self.record.master.is_name();
        match is_named && self.now.since(watch.process_since()) < NAME_OUTDATED_MAX {
            true => self.source_group_of(facts),
            false => self.other_group_of(facts),
        }
    }

    /// Whether a master probably belongs to another group: it has replicas, and none of them is known here.
    fn has_only_unknown_replicas(&self, facts: &Facts) -> bool {
        // Only this group has this history: the replicas were attached while the master was away from here.
        let replicas = facts.replicas();
        let known = |addr: &Addr| self.record.instance_of(addr).is_some();
        !self.record.shares_history(facts) && !replicas.is_empty() && !replicas.iter().any(known)
    }
}
