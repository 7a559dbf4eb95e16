//! Probes the instances of calm groups without touching these groups.
//!
//! The state of a group is spread over memory, and fetching it costs more than everything else that is done for an answer. The
//! rounds keep the little that they need together. When anything else happens to a group, its instances leave the rounds, and its
//! watches continue as if they had seen every answer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::action::Action;
use crate::addr::Addr;
use crate::event::{ProbeSeq, Probed};
use crate::node::GroupName;
use crate::time::Time;
use crate::watch::Pulse;

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    places: BTreeMap<Addr, usize>,
    /// The places of those that were asked and have not answered: these few lie nearer than all.
    asked: BTreeMap<Addr, usize>,
    instances: Vec<Option<Instance>>,
    free: Vec<usize>,
    /// Whose turn it is when, by place. One that left, or whose turn is another one by now, may still be in it.
    turns: BTreeMap<Time, Vec<usize>>,
}

/// In this order in memory, and at the beginning of what is fetched at once.
#[derive(Debug)]
#[repr(C, align(64))]
struct Instance {
    addr: Addr,
    group: GroupName,
    due_at: Time,
    pulse: Pulse,
}

impl Rounds {
    /// When the next instance is to be asked.
    pub(crate) fn timeout(&self) -> Option<Time> {
        self.turns.first_key_value().map(|(at, _)| *at)
    }

    /// Takes an answer that says what the last one said. Any other one is given back, for the group to take.
    pub(crate) fn take(
        &mut self,
        now: Time,
        addr: &Addr,
        seq: ProbeSeq,
        outcome: Probed,
    ) -> Result<(), Probed> {
        let place = self.asked.remove(addr);
        match place.and_then(|place| self.instances[place].as_mut()) {
            Some(instance) => instance.pulse.take(now, seq, outcome),
            None => Err(outcome),
        }
    }

    /// Takes over the instances of a calm group.
    pub(crate) fn enter(&mut self, name: &GroupName, pulses: Vec<(Addr, Pulse)>) {
        for (addr, pulse) in pulses {
            let due_at = pulse.turn.timeout();
            let instance = Instance { due_at, pulse, addr: addr.clone(), group: name.clone() };
            let place = self.free.pop().unwrap_or_else(|| {
                self.instances.push(None);
                self.instances.len() - 1
            });
            if instance.pulse.turn.unanswered().is_some() {
                self.asked.insert(addr.clone(), place);
            }
            self.instances[place] = Some(instance);
            self.places.insert(addr, place);
            self.turns.entry(due_at).or_default().push(place);
        }
    }

    /// Hands an instance back.
    pub(crate) fn remove(&mut self, addr: &Addr) -> Option<Pulse> {
        self.asked.remove(addr);
        let place = self.places.remove(addr)?;
        self.free.push(place);
        self.instances[place].take().map(|instance| instance.pulse)
    }

    /// What is known about an instance now.
    pub(crate) fn get(&self, addr: &Addr) -> Option<&Pulse> {
        self.instances[*self.places.get(addr)?].as_ref().map(|instance| &instance.pulse)
    }

    /// This node was paused. That time does not count as silence of the instances.
    pub(crate) fn discard(&mut self, now: Time, stalled: Duration) {
        for instance in self.instances.iter_mut().flatten() {
            instance.pulse.turn.discard(now, stalled);
        }
    }

    /// Adds the probes that are due to `actions`. Returns the groups of instances whose answer is overdue.
    pub(crate) fn probe(
        &mut self,
        now: Time,
        rushes: bool,
        actions: &mut VecDeque<Action>,
    ) -> Vec<GroupName> {
        let mut silent = Vec::new();
        while let Some(turn) = self.turns.first_entry().filter(|turn| *turn.key() <= now) {
            let (at, places) = turn.remove_entry();
            for place in places {
                let Some(instance) = &mut self.instances[place] else { continue };
                if instance.due_at != at {
                    continue;
                }
                if rushes {
                    instance.pulse.turn.put_off(instance.pulse.last_reply());
                }
                if let Some(seq) = instance.pulse.turn.take_due(now) {
                    let (group, addr) = (instance.group.clone(), instance.addr.clone());
                    self.asked.insert(addr.clone(), place);
                    actions.push_back(Action::Probe { group, addr, seq, fresh: false });
                }
                instance.due_at = instance.pulse.turn.timeout();
                if instance.due_at <= now {
                    silent.push(instance.group.clone());
                } else {
                    self.turns.entry(instance.due_at).or_default().push(place);
                }
            }
        }
        silent
    }
}
