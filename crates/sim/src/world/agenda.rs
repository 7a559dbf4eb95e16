//! The queue of future events.
//!
//! Events are large, so the sorted list holds only their indexes.

use failover_core::time::Time;

/// Future events, sorted by time. Events with the same time keep the order in which they were planned.
#[derive(Debug)]
pub(super) struct Agenda<T> {
    /// Sorted with the next event last. There are a few dozen, and most new events are due soon, so an insertion takes a few
    /// steps from the end. That is cheaper than a heap.
    keys: Vec<AgendaKey>,
    events: Vec<Option<T>>,
    free: Vec<u32>,
    planned: u64,
}

/// The time, the order among events of the same time, and the index of the event.
type AgendaKey = (Time, u64, u32);

/// Sorts an event after the events of the same time that were added with `plan_first`.
const LATER: u64 = 1 << 63;

impl<T> Agenda<T> {
    pub(super) fn new() -> Self {
        Self { keys: Vec::new(), events: Vec::new(), free: Vec::new(), planned: 0 }
    }

    pub(super) fn plan(&mut self, at: Time, thing: T) {
        self.put(at, LATER, thing);
    }

    /// Schedules an event before the events of the same time that `plan` adds, earlier or later.
    pub(super) fn plan_first(&mut self, at: Time, thing: T) {
        self.put(at, 0, thing);
    }

    fn put(&mut self, at: Time, order: u64, thing: T) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            u32::try_from(self.events.len() - 1).unwrap_or_else(|_| panic!("too much is planned"))
        });
        self.events[place as usize] = Some(thing);
        self.planned += 1;
        let turn = (at, order | self.planned, place);
        let sooner = self.keys.iter().rev().take_while(|other| **other < turn).count();
        self.keys.insert(self.keys.len() - sooner, turn);
    }

    /// The time of the next event.
    pub(super) fn next_at(&self) -> Option<Time> {
        self.keys.last().map(|(at, ..)| *at)
    }

    /// Removes and returns the next event.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (.., place) = self.keys.pop()?;
        self.free.push(place);
        self.events[place as usize].take()
    }
}
