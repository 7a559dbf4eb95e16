//! The state of this node as leader that is not in the record. It is replaced whole when another node leads, or this one
//! under another token: the next leader finds in the record where to continue, and simply does the rest again.

use super::Group;
use super::candidate::Candidate;
use super::drift::Drifts;
use super::failover::Vetting;
use super::fencing::{Fences, Removal};
use super::pause::Unpausing;
use super::repair::{Snapshot, Stops};
use super::request::OpenRequest;
use super::switchover::Switchover;
use super::work::Work;
use crate::record::outbox::Deliveries;
use crate::time::Time;

/// What the leader is doing. Each field is changed only by the file that defines its type.
#[derive(Debug, Default)]
pub(super) struct Lead {
    /// The single operation in progress.
    work: Work,
    /// Until when nothing at all is proposed or commanded, and why: a proposal was not committed, or a command not sent.
    blocked: Option<(Time, String)>,
    /// What is certain of the candidate that the record names.
    pub(super) candidate: Candidate,
    /// A switchover that this node drives. It lasts longer than any single work.
    pub(super) switchover: Switchover,
    /// A change of master that a client waits for.
    pub(super) request: OpenRequest,
    /// The fencing in progress, which keeps old masters from accepting writes.
    pub(super) fences: Fences,
    /// The restoring of settings before the group is removed.
    pub(super) removal: Removal,
    /// Second masters that are made read-only.
    pub(super) stops: Stops,
    /// The copy that the recorded master gives to replicas.
    pub(super) snapshot: Snapshot,
    /// Roles that were changed by hand.
    pub(super) drifts: Drifts,
    /// A pause that ends.
    pub(super) unpausing: Unpausing,
    /// The delivery state of hook events.
    pub(super) deliveries: Deliveries,
}

impl Lead {
    pub(super) fn work(&self) -> &Work {
        &self.work
    }

    /// Takes the pending question to hooks if it matches. No operation is in progress afterwards.
    pub(super) fn take_vetting(&mut self, is_it: impl Fn(&Vetting) -> bool) -> Option<Vetting> {
        if !matches!(&self.work, Work::Vetting(vetting) if is_it(vetting)) {
            return None;
        }
        let Work::Vetting(vetting) = std::mem::take(&mut self.work) else { return None };
        Some(vetting)
    }

    /// For updating the current work, not for starting other work.
    pub(super) fn work_mut(&mut self) -> &mut Work {
        &mut self.work
    }

    /// Blocks proposals and commands until `until`.
    pub(super) fn block(&mut self, until: Time, why: String) {
        self.blocked = Some((until, why));
    }

    /// Ends a block whose time is over.
    pub(super) fn unblock(&mut self, now: Time) {
        self.blocked.take_if(|(until, _)| *until <= now);
    }

    /// Until when nothing is proposed or commanded, and why.
    pub(super) fn blocked(&self) -> Option<&(Time, String)> {
        self.blocked.as_ref()
    }
}

impl Group {
    /// Begins other work. The results of earlier commands are not awaited any more.
    pub(super) fn turn_to(&mut self, work: Work) {
        self.lead.work = work;
        self.commands.forget_work();
    }
}
