//! A second master is demoted soon after it appears, if the recorded master serves and the group is active. A switchover
//! never creates a second master, even briefly, unless the old master is cut off meanwhile. A master that refuses every
//! write (LedisDB) does not count.
//!
//! LedisDB restarts in its initial role. A server that was away since the group was registered and returns as a master was
//! never seen as a member, so an operator has to attach it.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::record::{GroupEntry, Kind, Status};
use failover_core::time::Time;

use super::{Observation, Truth};
use crate::model_redis::{ModelRole, Server};

/// Covers a probe, a check of the recorded master, a decision, a command, and a broker that is
/// sometimes slow.
const DEMOTED_WITHIN: Duration = Duration::from_secs(8);
/// A master counts as empty if another server holds more than this many times its data.
const EMPTY_RATIO: usize = 100;
/// How long a manual role change is left in place: `drift_wait`.
const DRIFT_WAIT: Duration = Duration::from_secs(10);
/// How long the core waits for servers that may have the data of an emptied master: `empty_wait`.
const EMPTY_WAIT: Duration = Duration::from_secs(60);
/// How long the core may use an old key count, because it reads the count no more often.
const COUNTED_WITHIN: Duration = Duration::from_secs(32);

/// A server that restarted within this time may have been last read before its restart.
const RESTARTED_BEFORE: Duration = Duration::from_secs(5);
/// A server that keeps its role for this long has been seen in it. Settled replicas are probed every second interval.
const ATTACHED_AFTER: Duration = Duration::from_millis(2_500);

#[derive(Debug, Default)]
pub(crate) struct OneMaster {
    /// Since when each server has been a second master while the recorded master serves.
    second_master_since: Vec<Option<Time>>,
    /// The last time at which the recorded master was seen to have lost its data.
    emptied_at: Option<Time>,
    /// The last recorded master that restarted empty, and the time of the restart.
    began_empty: Option<(usize, Time)>,
    /// The oldest write that any server ever held.
    first_write: Option<u64>,
    /// Which servers were certainly seen as members since the group was registered. The nodes leave any other master to the
    /// operator, because it may be unrelated, even if it belonged to a group that was removed.
    attached: Vec<bool>,
    /// The process of each server that was promoted manually, and was a master while the recorded master was away.
    substitute_in: Vec<Option<u32>>,
    /// The recorded master and its process at the last observation. A restart can be over before the next one.
    last_master: Option<(usize, u32)>,
    /// The last process of each server that was certainly read as a replica of the recorded master.
    followed_in: Vec<u32>,
    /// The servers that were the recorded master once.
    were_recorded: BTreeSet<usize>,
    /// Those of them that left the record since, so that it does not say that they may restart as masters.
    dropped: BTreeSet<usize>,
}

impl OneMaster {
    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        self.second_master_since.resize(truth.servers.len(), None);
        self.were_recorded.extend(truth.recorded);
        self.dropped.extend(self.were_recorded.iter().filter(|index| !truth.is_in_record(**index)));
        let Some(entry) = truth.entry else {
            self.attached.clear();
            return Ok(());
        };
        let Some(recorded) = truth.recorded else { return Ok(()) };
        check_switchover(seen, truth, entry, recorded)?;
        self.note_members(truth, entry, recorded);
        self.note_substitutes(truth, recorded);
        let is_doubted = self.note_doubts(truth, recorded);
        let may_demote = serves(truth, recorded)
            && truth.is_reached_by_all(recorded)
            && !is_doubted
            && entry.status == Status::Active;
        for index in 0..truth.servers.len() {
            if !(may_demote && self.must_be_demoted(truth, entry, recorded, index)) {
                self.second_master_since[index] = None;
                continue;
            }
            // The time starts again with each new leader.
            let led = truth.reachability.reached_by_all_for(index, truth.now).unwrap_or_default();
            let since =
                (*self.second_master_since[index].get_or_insert(truth.now)).max(truth.now - led);
            // A manual change is left in place for a while.
            let patience = if truth.changed_by_hand[index] { DRIFT_WAIT } else { Duration::ZERO };
            if truth.now.since(since) > DEMOTED_WITHIN + patience {
                return Err(format!(
                    "{} has been a master beside {} for {} s",
                    truth.addrs[index],
                    entry.master,
                    truth.now.since(since).as_secs()
                ));
            }
        }
        Ok(())
    }

    /// Notes the servers that the nodes have certainly read in their recorded roles.
    fn note_members(&mut self, truth: &Truth<'_>, entry: &GroupEntry, recorded: usize) {
        self.attached.resize(truth.servers.len(), false);
        self.followed_in.resize(truth.servers.len(), 0);
        for (index, server) in truth.servers.iter().enumerate() {
            if self.attached[index] && self.followed_in[index] == server.life() {
                continue;
            }
            let since = match server.role() {
                ModelRole::Master => (index == recorded).then_some(server.state_since()),
                ModelRole::Replica(of) => {
                    (of == recorded && server.is_link_up()).then_some(server.linked_at())
                }
            };
            let read = truth.reachability.reached_by_all_for(index, truth.now).unwrap_or_default();
            let is_read = read > ATTACHED_AFTER
                && since.is_some_and(|since| truth.now.since(since) > ATTACHED_AFTER)
                && entry.status == Status::Active
                // The nodes learn the members only after they have read the master's role.
                && entry.confirmed;
            self.attached[index] |= is_read;
            if is_read && index != recorded {
                self.followed_in[index] = server.life();
            }
        }
    }

    /// Notes the manually promoted servers that are masters while the recorded master is away. Such a server may hold the only
    /// copy of some writes, so an operator decides.
    fn note_substitutes(&mut self, truth: &Truth<'_>, recorded: usize) {
        self.substitute_in.resize(truth.servers.len(), None);
        let life = truth.servers[recorded].life();
        let has_restarted = self
            .last_master
            .replace((recorded, life))
            .is_some_and(|(of, was)| of == recorded && was != life);
        let was_away =
            || has_restarted || !serves(truth, recorded) || !truth.is_reached_by_all(recorded);
        for (index, server) in truth.servers.iter().enumerate() {
            let is_master = server.role() == ModelRole::Master;
            let has_kept_data = |life| life == server.life() || server.started_empty_at().is_none();
            self.substitute_in[index]
                .take_if(|life| index == recorded || !is_master || !has_kept_data(*life));
            if truth.changed_by_hand[index] && is_master && was_away() {
                self.substitute_in[index] = Some(server.life());
            }
        }
    }

    /// Notes whether the recorded master has lost data. Returns whether the nodes may doubt its data.
    fn note_doubts(&mut self, truth: &Truth<'_>, recorded: usize) -> bool {
        // A master that restarted without its data counts as dead, and no server is made to follow it.
        if truth.has_master_lost_data {
            self.emptied_at = Some(truth.now);
        }
        let doubted = self.emptied_at.is_some_and(|at| truth.now.since(at) < COUNTED_WITHIN);
        // An absent server may still have the data, so no server is pointed at a master that restarted empty, even if that
        // master restarts again meanwhile.
        let began = truth.servers[recorded].started_empty_at().map(|at| (recorded, at));
        self.began_empty = began.or(self.began_empty.filter(|(of, _)| *of == recorded));
        let waited_for = self
            .began_empty
            .is_some_and(|(_, at)| truth.now.since(at) < EMPTY_WAIT + DEMOTED_WITHIN);
        // The same holds for a master that copied the empty data set and the writes since.
        let first = |server: &Server| server.data().first().map(|kept| kept.value);
        self.first_write = self.first_write.or_else(|| truth.servers.iter().find_map(first));
        let begins_with =
            first(&truth.servers[recorded]).filter(|value| Some(*value) > self.first_write);
        let took_over_nothing = begins_with.is_some()
            && truth.servers.iter().filter(|server| first(server) == begins_with).any(|server| {
                let began = server.started_empty_at();
                began.is_some_and(|at| truth.now.since(at) < EMPTY_WAIT + DEMOTED_WITHIN)
            });
        doubted || waited_for || took_over_nothing || truth.may_be_held(recorded)
    }

    /// Whether a server is a second master that the nodes can reach, and may not leave to an operator.
    fn must_be_demoted(
        &self,
        truth: &Truth<'_>,
        entry: &GroupEntry,
        recorded: usize,
        index: usize,
    ) -> bool {
        if index == recorded || !serves(truth, index) || !truth.is_reached_by_all(index) {
            return false;
        }
        let (server, known) = (&truth.servers[index], entry.instances.get(&truth.addrs[index]));
        // If it was promoted right after a restart, it may be another server that began with a copy of the data.
        let is_unproven = truth.changed_by_hand[index]
            && server.role() == ModelRole::Master
            && self.followed_in[index] != server.life();
        let is_unknown = !self.attached[index]
            || truth.is_forgotten(index)
            || server.is_ledisdb() && !known.is_some_and(|known| known.attached)
            || self.dropped.contains(&index) && !known.is_some_and(|known| known.was_master);
        let has_needed_data = self.substitute_in[index].is_some()
            || truth.servers[recorded].data().len() < server.data().len() / EMPTY_RATIO;
        // The master of a server outside the group may belong to another group.
        let leads_forgotten = (0..truth.servers.len()).any(|other| {
            truth.is_forgotten(other) && truth.servers[other].role() == ModelRole::Replica(index)
        });
        !(is_unproven || is_unknown || has_needed_data || leads_forgotten)
    }
}

/// A switchover promotes its candidate only after it has demoted the old master.
fn check_switchover(
    seen: &Observation<'_>,
    truth: &Truth<'_>,
    entry: &GroupEntry,
    recorded: usize,
) -> Result<(), String> {
    if let Observation::Sent { addr, command: Command::Promote { .. }, .. } = seen
        && **addr != entry.master
        && entry
            .saga
            .as_ref()
            .is_some_and(|saga| saga.history.kind == Kind::Switchover && saga.target == **addr)
    {
        let old = &truth.servers[recorded];
        // A demoted server that restarts is a master again before any node can know it.
        let long = truth.now.since(old.state_since()) > RESTARTED_BEFORE;
        // A master that was cut off before its demotion is replaced like any dead master.
        let lost = truth.counts_as_dead(recorded);
        if serves(truth, recorded) && long && !lost && !truth.changed_by_hand[recorded] {
            return Err(format!(
                "{addr} is promoted in a switchover while {} is still a master",
                entry.master
            ));
        }
    }
    Ok(())
}

fn serves(truth: &Truth<'_>, index: usize) -> bool {
    truth.servers[index].takes_writes() && truth.servers[index].is_serving()
}
