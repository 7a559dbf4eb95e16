//! Bringing stragglers back: an instance that returned as a master, and a replica that missed its repointing.
//!
//! A repair is decided ([`choose`]), recorded, carried out ([`carry_out`]) and recorded again like a failover, one at a time
//! per group. Nothing is repaired unless the recorded master answers as a master; if it is a replica, see [`deposed`].

use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::knowledge::See;
use crate::plan::Orders;
use crate::plan::commands::Owner;
use crate::time::Time;

mod carry_out;
mod choose;
mod copy;
mod dead_links;
mod defect;
mod deposed;
mod drift;
mod failures;
mod read_only;
mod snapshot;

use dead_links::DeadLinks;
use drift::Drifts;
use failures::Failures;
use read_only::ReadOnlyOrders;
use snapshot::{Renewals, Snapshot};

/// The repairs of one group.
#[derive(Debug, Default)]
pub(crate) struct Repair {
    /// The command of the open repair, while it is in flight or its outcome is unknown.
    sent: Option<Awaited>,
    /// Roles that were changed by hand.
    drifts: Drifts,
    /// Second masters that are made read-only.
    read_only: ReadOnlyOrders,
    /// The copy that the recorded master gives to replicas.
    snapshot: Snapshot,
    /// Replicas that are told to reconnect.
    dead_links: DeadLinks,
    /// The repairs that failed last.
    failures: Failures,
    /// The replicas that were given a new snapshot.
    renewals: Renewals,
    /// The replica that was repaired last, and when: it may be loading a full copy.
    last_repaired: Option<(Addr, Time)>,
    /// When the last repair ended. What other nodes read before that may have been repaired since.
    ended_at: Time,
}

#[derive(Clone, Copy, Debug)]
struct Awaited {
    deadline: Time,
    /// Since when the command may have taken effect.
    unknown_at: Option<Time>,
}

/// What is next in a repair.
enum Next {
    /// Something has to be answered first.
    Wait,
    Command(Command),
    /// The instance has the intended role.
    Done,
}

impl Repair {
    /// What outlives a change of leader.
    pub(crate) fn next_term(self) -> Self {
        let Self { failures, last_repaired, .. } = self;
        Self { failures, last_repaired, ..Self::default() }
    }

    /// Forgets what no longer applies.
    pub(crate) fn expire(&mut self, see: &See<'_>) {
        self.failures.expire(see);
        self.read_only.expire(see);
    }

    /// Forgets all changes by hand, so that they count as new ones.
    pub(crate) fn forget_drifts(&mut self) {
        self.drifts = Drifts::default();
    }

    /// Stops, because a proposal was made or another procedure runs.
    pub(crate) fn stop(&mut self, orders: &mut Orders) {
        self.sent = None;
        orders.commands.forget(|owner| owner == Owner::Repair);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sent.is_none()
    }

    /// This node stalled: that time does not count.
    pub(crate) fn exclude_stall(&mut self, stalled: Duration) {
        if let Some(sent) = &mut self.sent {
            sent.deadline = sent.deadline + stalled;
        }
    }

    fn wait_until(&mut self, deadline: Time, unknown_at: Option<Time>) {
        self.sent = Some(Awaited { deadline, unknown_at });
    }

    fn note_ended(&mut self, now: Time) {
        self.ended_at = now;
    }

    fn note_repaired(&mut self, addr: &Addr, now: Time) {
        self.last_repaired = Some((addr.clone(), now));
    }
}
