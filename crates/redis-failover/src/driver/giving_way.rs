//! A leader that could not replace a master, or repair a group, lets another node lead.

use std::time::Duration;

use failover_core::event::{Event, Probed};
use failover_core::node::{GroupName, NodeId};
use failover_core::time::Time;

use super::Driver;
use crate::broker::Broker;

/// The first and the longest pause before a node gives way again.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The time in which all other nodes lead and give way in turn.
const ROTATION_MAX: Duration = Duration::from_secs(60);

/// When this node may give way. The pause doubles while the leadership keeps coming back, because then no node does better.
#[derive(Debug, Default)]
pub(super) struct GivingWay {
    next_at: Time,
    pause: Duration,
}

impl GivingWay {
    /// Whether the pause is over. If so, the next one begins.
    fn take_turn(&mut self, now: Time) -> bool {
        if now < self.next_at {
            return false;
        }
        let is_repeated = now < self.next_at + self.pause.max(ROTATION_MAX);
        self.pause =
            if is_repeated { (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX) } else { PAUSE_MIN };
        self.next_at = now + self.pause;
        true
    }
}

impl Driver {
    /// A leader without new connections would not see a master die, and could run no hook.
    pub(super) fn give_way_if_unfit(&self, turns: &mut GivingWay, event: &Event) {
        if let Event::Probed { addr, outcome: Probed::NotAsked(why), .. } = event
            && self.fleet.should_give_way(self.clock.now(), addr)
        {
            self.give_way(turns, &format!("{addr} cannot be probed from here: {why}"));
        }
    }

    /// A store, unlike Raft, lets a node lead that reaches no other one.
    pub(super) fn give_way_if_cut_off(&self, turns: &mut GivingWay) {
        let Broker::External(external) = &self.broker else { return };
        if self.fleet.leadership().token().is_none() {
            return;
        }
        let unreached: Vec<NodeId> = external.unreached().into_keys().collect();
        if self.fleet.needs_votes_of(&unreached) {
            let names = unreached.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
            self.give_way(turns, &format!("this node has no quorum: it cannot reach {names}"));
        }
    }

    /// A master that refuses the login tells this node nothing about its data.
    pub(super) fn give_way_if_shut_out(&self, turns: &mut GivingWay, group: &GroupName) {
        let now = self.clock.now();
        if now >= turns.next_at && self.fleet.misses_death(now, group) {
            self.give_way(
                turns,
                &format!("the master of {group} has failed, and refuses the login of this node"),
            );
        }
    }

    /// Most repairs need the leader's own connection to the servers.
    pub(super) fn give_way_for_repair(&self, turns: &mut GivingWay, group: &GroupName) {
        let now = self.clock.now();
        // The answer may need a look at all groups.
        if now >= turns.next_at
            && let Some(addr) = self.fleet.missed_for_repair(now, group)
        {
            let why = format!("the group {group} has a fault, and this node cannot read {addr}");
            self.give_way(turns, &why);
        }
    }

    fn give_way(&self, turns: &mut GivingWay, why: &str) {
        if let Some(token) = self.fleet.leadership().token()
            && turns.take_turn(self.clock.now())
        {
            tracing::warn!("another node has to lead, because {why}");
            self.broker.give_way(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_during_one_outage_and_is_short_again_in_the_next() {
        let mut turns = GivingWay::default();
        let outages = (0..1_000).chain(2_000..2_020);
        let taken: Vec<u64> =
            outages.filter(|secs| turns.take_turn(Time::from_millis(secs * 1_000))).collect();
        assert_eq!(taken, [0, 10, 30, 70, 150, 310, 610, 910, 2_000, 2_010]);
    }

    #[test]
    fn the_pause_also_grows_if_the_leadership_comes_back_slowly() {
        let mut turns = GivingWay::default();
        let taken =
            [100, 130, 160, 190].map(|secs| turns.take_turn(Time::from_millis(secs * 1_000)));
        assert_eq!(taken, [true, true, true, false]);
    }
}
