//! The proposals that the fleet makes itself, and not one of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::action::Action;
use crate::addr::Addr;
use crate::event::{ProposalId, Request, RequestId};
use crate::node::{GroupName, Token};
use crate::record::Change;
use crate::time::Time;

/// Maximum number of requests that wait for one registration.
const WAITING_MAX: usize = 1024;
/// The pause after a transfer that is not committed.
const TRANSFER_RETRY: Duration = Duration::from_secs(1);

/// What a proposal of the fleet is for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A request that a client waits for.
    Request { id: RequestId, request: Request, tries: u32 },
    /// A registered group that turned out to be part of another.
    Merge(GroupName),
    /// An address goes from one group to another.
    Transfer { at: Time },
}

/// The proposals whose outcome is awaited.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_id: u64,
    pending: BTreeMap<u64, Purpose>,
    merging: BTreeSet<GroupName>,
    /// When the last transfer was proposed, unless it was committed.
    transfer_at: Option<Time>,
    registrations: BTreeMap<u64, PendingRegistration>,
}

/// A proposal that registers groups. The broker only detects two changes of the same group, not two groups with the same server.
#[derive(Debug)]
pub(super) struct PendingRegistration {
    token: Token,
    claim: Claim,
    waiting: Vec<(RequestId, Request)>,
}

/// The addresses whose owners decide what a request does.
#[derive(Debug)]
enum Claim {
    All,
    Only(BTreeSet<Addr>),
}

impl Claim {
    fn of(request: &Request) -> Option<Self> {
        if let Request::Add(specs) | Request::AddPaused { groups: specs, .. } = request {
            let addrs = specs.iter().flat_map(|spec| spec.replicas.iter().chain([&spec.master]));
            return Some(Self::Only(addrs.cloned().collect()));
        }
        matches!(request, Request::Replace(_)).then_some(Self::All)
    }

    fn overlaps(&self, other: &Self) -> bool {
        !matches!((self, other), (Self::Only(one), Self::Only(two)) if one.is_disjoint(two))
    }
}

impl PendingRegistration {
    /// Lets a request wait for the outcome. Returns whether there was room.
    pub(super) fn enqueue(&mut self, id: RequestId, request: Request) -> bool {
        let has_room = self.waiting.len() < WAITING_MAX;
        self.waiting.extend(has_room.then_some((id, request)));
        has_room
    }
}

impl Proposals {
    /// Records a new proposal, and returns the action that sends it.
    pub(super) fn open(&mut self, token: Token, purpose: Purpose, changes: Vec<Change>) -> Action {
        if let Purpose::Merge(name) = &purpose {
            self.merging.insert(name.clone());
        } else if let Purpose::Transfer { at } = purpose {
            self.transfer_at = Some(at);
        }
        self.last_id += 1;
        if let Purpose::Request { request, .. } = &purpose
            && let Some(claim) = Claim::of(request)
        {
            self.registrations
                .insert(self.last_id, PendingRegistration { token, claim, waiting: Vec::new() });
        }
        self.pending.insert(self.last_id, purpose);
        Action::Propose { id: ProposalId::Fleet(self.last_id), token, changes }
    }

    /// The registration whose outcome must be known before this request is handled. Those of earlier terms can no longer be
    /// committed.
    pub(super) fn obstacle_to(
        &mut self,
        token: Token,
        request: &Request,
    ) -> Option<&mut PendingRegistration> {
        let claim = Claim::of(request)?;
        self.registrations
            .values_mut()
            .rfind(|pending| pending.token == token && pending.claim.overlaps(&claim))
    }

    /// Takes a proposal whose outcome has arrived, and the requests that have waited for it.
    pub(super) fn close(&mut self, id: u64) -> Option<(Purpose, Vec<(RequestId, Request)>)> {
        let waiting = self.registrations.remove(&id).map(|registration| registration.waiting);
        Some((self.pending.remove(&id)?, waiting.unwrap_or_default()))
    }

    /// The groups whose removal was proposed because they are part of another group.
    pub(super) fn merging(&self) -> &BTreeSet<GroupName> {
        &self.merging
    }

    pub(super) fn may_transfer(&self, now: Time) -> bool {
        self.transfer_at.is_none_or(|at| now >= at + TRANSFER_RETRY)
    }

    pub(super) fn end_transfer(&mut self) {
        self.transfer_at = None;
    }

    pub(super) fn end_merge(&mut self, name: &GroupName) {
        self.merging.remove(name);
    }
}
