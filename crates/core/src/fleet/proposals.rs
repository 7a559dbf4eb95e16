//! The proposals that the fleet makes itself, and not one of its groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::action::Action;
use crate::event::{ProposalId, Request, RequestId};
use crate::node::{GroupName, Token};
use crate::record::Change;

/// What a proposal of the fleet is for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A request that a client waits for.
    Request { id: RequestId, request: Request, tries: u32 },
    /// A registered group that turned out to be part of another.
    Merge(GroupName),
}

/// The proposals whose outcome is awaited.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_id: u64,
    pending: BTreeMap<u64, Purpose>,
    merging: BTreeSet<GroupName>,
}

impl Proposals {
    /// Records a new proposal, and returns the action that sends it.
    pub(super) fn open(&mut self, token: Token, purpose: Purpose, changes: Vec<Change>) -> Action {
        if let Purpose::Merge(name) = &purpose {
            self.merging.insert(name.clone());
        }
        self.last_id += 1;
        self.pending.insert(self.last_id, purpose);
        Action::Propose { id: ProposalId::Fleet(self.last_id), token, changes }
    }

    /// Takes a proposal whose outcome has arrived.
    pub(super) fn close(&mut self, id: u64) -> Option<Purpose> {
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
