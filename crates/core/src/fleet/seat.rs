//! A group, with what the fleet knows of its place.

use crate::group::Group;
use crate::node::GroupName;
use crate::schedule::Rounds;
use crate::time::Time;

/// One group of the fleet.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) group: Group,
    /// Whether its instances are asked and heard by the rounds.
    in_rounds: bool,
    /// When time is let pass for it next.
    pub(super) armed: Option<Time>,
    /// How many of its instances were in trouble when they were counted last.
    pub(super) in_trouble: usize,
}

impl Seat {
    pub(super) fn new(group: Group) -> Self {
        Self { group, in_rounds: false, armed: None, in_trouble: 0 }
    }

    /// Hands the instances to the rounds if the group is calm. Returns the next time-out of the group itself.
    pub(super) fn enter(&mut self, name: &GroupName, rounds: &mut Rounds) -> Option<Time> {
        let Some(pulses) = self.group.pulses() else { return self.group.poll_timeout() };
        self.in_rounds = true;
        rounds.enter(name, pulses);
        self.group.work_timeout()
    }

    /// Takes the instances back from the rounds.
    pub(super) fn leave(&mut self, rounds: &mut Rounds) {
        if std::mem::take(&mut self.in_rounds) {
            self.group.resume(|addr| rounds.remove(addr));
        }
    }

    /// Brings the group up to date, while its instances stay in the rounds.
    pub(super) fn catch_up(&mut self, rounds: &Rounds) {
        if self.in_rounds {
            self.group.resume(|addr| rounds.get(addr).cloned());
        }
    }
}
