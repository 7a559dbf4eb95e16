//! Whether the replicas receive the writes of the master.
//!
//! A *broken* link has been down for too long. A *dead* link is up and carries nothing. Redis and Valkey report that silence,
//! and can be told to connect again. With LedisDB only an offset that stands still shows it.
//!
//! A *misled* replica resolved the master's name while that was outdated, and has a working link to another server.

use std::time::Duration;

use super::diagnosis::Diagnosis;
use super::lineage::has_unchecked_restart;
use super::{Knowledge, See};
use crate::addr::Addr;
use crate::instance::{Facts, Link, ReplicationId, Role};
use crate::sentence::list;
use crate::view::{How, State};
use crate::watch::Watch;

/// How long a replica may wait for its first copy: a master begins it 5 s after the first request, for all replicas that
/// have asked by then (`repl-diskless-sync-delay`), and the link is down meanwhile.
const FIRST_COPY_WITHIN: Duration = Duration::from_secs(10);
/// How long a replica may still report the previous history of its master.
const HISTORY_ARRIVES_WITHIN: Duration = Duration::from_secs(1);

impl Knowledge {
    /// Whether a replica has a link to a host name of the master, and another history than the master reported last.
    pub(crate) fn may_be_misled(&self, facts: &Facts) -> bool {
        facts.link_up()
            && self.master_facts().is_some_and(|master| {
                master.is_master() && master.replication_id != facts.replication_id
            })
            && facts.follows().is_some_and(|of| of.is_name())
            && self.record.follows_master(facts)
    }
}

impl See<'_> {
    /// Whether a replica and the master were each read after the other had its present history, and the two differ.
    pub(crate) fn is_misled(&self, replica: &Watch) -> bool {
        let was_read_after = |one: &Watch, other: &Watch| {
            one.facts_since(other.history_since() + HISTORY_ARRIVES_WITHIN).is_some()
        };
        replica.current().is_some_and(|facts| self.may_be_misled(facts))
            && self.master().is_some_and(|master| {
                was_read_after(master, replica) && was_read_after(replica, master)
            })
    }

    /// Whether a replica receives unknown data under the name of a master that refuses connections. The name is outdated for
    /// the replica or for this node, so the sender is a stranger, or the master is alive.
    pub(super) fn is_fed_by_unseen(&self, replica: &Watch) -> bool {
        self.master().is_some_and(|master| master.how() == How::Refusing)
            && replica.current().is_some_and(|facts| {
                self.may_be_misled(facts)
                    && !facts.has_silent_link()
                    && !self.record.shares_history(facts)
            })
    }

    /// The misled replicas whose history cannot come from the master, or from its previous process.
    pub(super) fn copies_of_strangers(&self) -> Vec<(Addr, ReplicationId)> {
        self.others()
            .filter(|(_, watch)| self.is_misled(watch) && !has_unchecked_restart(self))
            .filter_map(|(addr, watch)| {
                Some((addr.clone(), watch.facts()?.replication_id.clone()?))
            })
            .filter(|(_, id)| self.record.is_new_history(id))
            .collect()
    }

    /// Whether the data of a replica are known to come from a server outside the group.
    pub(super) fn has_copied_stranger(&self, replica: &Watch) -> bool {
        let Some(facts) = replica.facts() else { return false };
        let id = facts.replication_id.as_ref().filter(|id| !self.record.lineage.contains(id));
        id.is_some_and(|id| self.members.is_stranger_history(id))
            || facts.follows().is_some_and(|of| of.is_name())
                && self.other_group_of(facts).is_some()
    }

    /// Whether a replica has to connect to the recorded master again, although its link is up.
    pub(crate) fn needs_relink(&self, addr: &Addr) -> bool {
        self.seems_link_dead(addr)
            || self.watches.get(addr).is_some_and(|watch| self.is_misled(watch))
                && self.watches.current_master(&self.record.master).is_some()
    }

    /// The number of replicas that answer and have a link.
    pub(super) fn linked(&self) -> usize {
        self.others().filter(|(_, watch)| watch.current().is_some_and(Facts::link_up)).count()
    }

    /// Whether the link of a replica has been down for so long that it is not expected to come up by itself.
    pub(crate) fn is_link_broken(&self, watch: &Watch) -> bool {
        // The link of LedisDB can flicker, so one reading does not show that it stays down.
        let facts = watch.current().filter(|facts| facts.asked_at > watch.standing_since());
        let Some(Role::Replica { link: Link::Down { since_secs }, .. }) =
            facts.map(|facts| &facts.role)
        else {
            return false;
        };
        let first = if since_secs.is_none() { FIRST_COPY_WITHIN } else { Duration::ZERO };
        self.now.since(watch.standing_since()) >= self.policy.max_down_time.max(first)
    }

    /// Whether the link of a replica is silent, although the recorded master has something that the replica lacks.
    fn seems_link_dead(&self, addr: &Addr) -> bool {
        let Some(facts) = self.watches.current(addr).filter(|facts| facts.has_silent_link()) else {
            return false;
        };
        let has_more = |master: &Facts| {
            master.replication_id != facts.replication_id || master.offset > facts.offset
        };
        self.watches.current_master(&self.record.master).is_some_and(has_more)
            && self.follows_recorded(addr, facts)
            && self.is_ours(addr)
    }

    /// Names a replica whose link is broken, or was reported so and may only flicker.
    pub(super) fn describe_broken_link(&self) -> Option<String> {
        let tells_time = self.manners().tells_last_io;
        let was_broken = self.conclusion.diagnosis() == Diagnosis::ReplicationBroken;
        self.others().rev().find_map(|(addr, watch)| {
            let facts = watch.current()?;
            let Role::Replica { link, .. } = &facts.role else { return None };
            // It begins one copy after the other, so its link is never down for long.
            if (facts.is_syncing() || facts.may_have_failed_to_load() || self.is_link_broken(watch))
                && let Some(why) = self.describe_old_version(addr)
            {
                return Some(format!("{why}: upgrade it"));
            }
            let is_linked = self.is_linked_since(facts, watch.standing_since());
            let flickers = !tells_time && was_broken && !is_linked && !facts.is_syncing();
            (flickers || self.is_link_broken(watch)).then(|| match link {
                Link::Down { since_secs: None } => format!(
                    "{addr} has not completed a synchronisation with its master since it became a replica"
                ),
                Link::Down { since_secs: Some(secs) } if tells_time => {
                    format!("the link of {addr} to its master has been down for {secs} s")
                }
                Link::Down { .. } | Link::Up { .. } | Link::Syncing => {
                    format!("the link of {addr} to its master is down")
                }
            })
        })
    }

    /// Names a replica whose link is up, and whose offset stands still behind that of the master.
    pub(super) fn describe_dead_link(&self) -> Option<String> {
        let mut up = self.others().filter(|(_, watch)| watch.state() == State::Up);
        let (addr, _) = up.find(|(addr, _)| self.watches.is_unfed(addr))?;
        let master = &self.record.master;
        Some(format!(
            "{addr} receives nothing from {master} although its link is up: check the network between them, and restart the \
             replica if this lasts"
        ))
    }

    /// Names the replicas that answer and do not receive the writes of a new master that serves; `None` if all do.
    pub(crate) fn describe_unlinked(&self) -> Option<String> {
        self.watches.serving(&self.record.master)?;
        let is_unlinked = |addr: &&Addr| {
            let is_linked = |facts| self.record.follows_master(facts) && Facts::link_up(facts);
            let is_replica = self.record.is_attached(addr) && self.is_ours(addr);
            is_replica && self.watches.current(addr).is_some_and(|facts| !is_linked(facts))
        };
        let addrs: Vec<&Addr> = self.other_addrs().filter(is_unlinked).collect();
        let verb = if addrs.len() == 1 { "has" } else { "have" };
        Some(format!("{} {verb} no link to the new master yet", list(addrs, ", ")?))
    }

    /// Names a replica that was pointed at the new master, and has had the time to connect or to begin a copy.
    pub(super) fn describe_stuck_change(&self) -> Option<String> {
        let is_stuck = |(addr, watch): &(&Addr, &Watch)| {
            self.follows(addr, watch.standing_since() + FIRST_COPY_WITHIN)
                && self.is_link_broken(watch)
        };
        let ((addr, _), master) = (self.others().find(is_stuck)?, &self.record.master);
        Some(format!(
            "{addr} cannot establish a link to the new master {master}: check its masterauth, its log, and the network between them"
        ))
    }
}
