//! The proposals that the fleet makes itself, and not one of its groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::action::Action;
use crate::event::{ProposalId, Request, RequestId};
use crate::node::{GroupName, Token};
use crate::record::Change;

/// A proposal of the fleet that is with the broker.
#[derive(Debug)]
pub(super) enum Pending {
    /// A request that a client waits for.
    Request { id: RequestId, request: Request, tries: u32 },
    /// A registered group that turned out to be part of another.
    Merge(GroupName),
}

/// The proposals whose outcome is awaited.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_id: u64,
    pending: BTreeMap<u64, Pending>,
    merging: BTreeSet<GroupName>,
}

impl Proposals {
    /// Records a new proposal, and returns the action that sends it.
    pub(super) fn open(&mut self, token: Token, pending: Pending, changes: Vec<Change>) -> Action {
        if let Pending::Merge(name) = &pending {
            self.merging.insert(name.clone());
        }
        self.last_id += 1;
        self.pending.insert(self.last_id, pending);
        Action::Propose { id: ProposalId::Fleet(self.last_id), token, changes }
    }

    /// Takes a proposal whose outcome has arrived.
    pub(super) fn close(&mut self, id: u64) -> Option<Pending> {
        self.pending.remove(&id)
    }

    /// The groups whose removal was proposed because they are part of another group.
    pub(super) fn merging(&self) -> &BTreeSet<GroupName> {
        &self.merging
    }

    pub(super) fn end_merge(&mut self, name: &GroupName) {
        self.merging.remove(name);
    }
}
