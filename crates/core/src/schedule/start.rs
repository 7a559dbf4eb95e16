//! Limits how many new groups are probed at once.
//!
//! A first probe opens a connection and asks more than later ones. A node that sent thousands at once would read every answer
//! late, take that for silence of the servers, ask again, and never catch up.

use std::collections::{BTreeSet, VecDeque};

use crate::limits::{FIRST_PROBE_WAIT, FIRST_PROBES_MAX};
use crate::node::GroupName;
use crate::time::Time;

/// The groups that wait for their first probes, or for the answers.
#[derive(Debug, Default)]
pub(crate) struct StartQueue {
    waiting: VecDeque<GroupName>,
    starting: BTreeSet<GroupName>,
    /// When each started group loses its place, the earliest first. Includes groups that have answered.
    deadlines: VecDeque<(Time, GroupName)>,
}

impl StartQueue {
    pub(crate) fn push(&mut self, name: GroupName) {
        self.waiting.push_back(name);
    }

    /// The next group that may start now.
    pub(crate) fn pop(&mut self, now: Time) -> Option<GroupName> {
        while let Some((_, name)) = self.deadlines.front().filter(|(at, _)| *at <= now) {
            self.starting.remove(name);
            self.deadlines.pop_front();
        }
        if self.starting.len() >= FIRST_PROBES_MAX {
            return None;
        }
        let name = self.waiting.pop_front()?;
        self.starting.insert(name.clone());
        self.deadlines.push_back((now + FIRST_PROBE_WAIT, name.clone()));
        Some(name)
    }

    /// When the next group starts although those before it have not answered.
    pub(crate) fn timeout(&self) -> Option<Time> {
        self.deadlines.front().map(|(at, _)| *at).filter(|_| !self.waiting.is_empty())
    }

    /// Whether a group holds a place.
    pub(crate) fn is_starting(&self, name: &GroupName) -> bool {
        self.starting.contains(name)
    }

    /// Frees the place of a group.
    pub(crate) fn release(&mut self, name: &GroupName) {
        self.starting.remove(name);
    }
}
