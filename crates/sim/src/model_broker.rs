//! A model of the broker: a single node, or several nodes that agree by the rules of Raft.
//!
//! The model applies committed changes to its own record with the core's real record code, so that the invariants do not
//! depend on the nodes under test. At most one node holds the lease, and the next leader starts only after it expires. A
//! deposed leader may consider itself the leader for a while; only the lease blocks its commands.

use std::sync::Arc;
use std::time::Duration;

use failover_core::event::ProposalId;
use failover_core::node::{GroupName, Token};
use failover_core::record::{Change, GroupEntry, Record};
use failover_core::time::Time;
use fastrand::Rng;

/// One proposal out of this many is not committed.
const REFUSED_ONE_IN: u32 = 40;
/// One proposal out of this many takes long.
const SLOW_ONE_IN: u32 = 30;
/// With late commits, the node stops waiting for one proposal out of this many.
const LATE_ONE_IN: u32 = 4;
/// How long a leader may act after it last heard from a majority.
const LEASE: Duration = Duration::from_millis(262);

/// A proposal from a node.
#[derive(Clone, Debug)]
pub(crate) struct ModelProposal {
    pub(crate) node: usize,
    /// The process number of the node.
    pub(crate) life: u32,
    pub(crate) id: ProposalId,
    pub(crate) token: Token,
    pub(crate) changes: Vec<Change>,
    /// Its node stopped waiting for it, and does not recognise it when it is committed.
    pub(crate) is_late: bool,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    Committed,
    NotCommitted(&'static str),
}

/// The committed record and the current leader.
#[derive(Debug)]
pub(crate) struct ModelBroker {
    record: Record,
    /// All committed proposals, in order.
    log: Vec<ModelProposal>,
    /// A single node is always the leader.
    is_single_node: bool,
    term: u64,
    leader: Option<usize>,
    lease_until: Time,
    last_due_at: Time,
    /// If false, proposals can fail.
    reliable: bool,
    /// Whether unreliable proposals can also be committed after their node was told that their outcome is unknown.
    late_commits: bool,
    /// Whether a leader gives way when its core asks for that.
    allows_giving_way: bool,
    /// The leader that has given way. It does not stand in the next election.
    gave_way: Option<usize>,
}

impl ModelBroker {
    pub(crate) fn new(nodes: usize, late_commits: bool) -> Self {
        Self {
            record: Record::default(),
            log: Vec::new(),
            is_single_node: nodes == 1,
            term: 0,
            leader: None,
            lease_until: Time::ZERO,
            last_due_at: Time::ZERO,
            reliable: true,
            late_commits,
            allows_giving_way: false,
            gave_way: None,
        }
    }

    /// Sets whether proposals are reliable. Unreliable proposals can fail or be slow.
    pub(crate) fn set_reliable(&mut self, reliable: bool) {
        self.reliable = reliable;
    }

    pub(crate) fn token(&self) -> Token {
        Token(self.term)
    }

    /// The leader, as the majority knows it.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.leader
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// The committed proposals from `index` on.
    pub(crate) fn log_from(&self, index: usize) -> &[ModelProposal] {
        &self.log[index.min(self.log.len())..]
    }

    pub(crate) fn log_len(&self) -> usize {
        self.log.len()
    }

    /// The committed entry of a group.
    pub(crate) fn entry(&self, group: &GroupName) -> Option<&GroupEntry> {
        self.record.entry(group).map(Arc::as_ref)
    }

    /// Renews the lease, because the leader heard from a majority.
    pub(crate) fn renew(&mut self, now: Time) {
        self.lease_until = now + LEASE;
    }

    /// Whether no node holds the lease, so that a new leader may be elected.
    pub(crate) fn is_vacant(&self, now: Time) -> bool {
        self.leader.is_none() || (!self.is_single_node && now >= self.lease_until)
    }

    /// Makes `node` the leader of a new term.
    pub(crate) fn elect(&mut self, node: usize, now: Time) -> Token {
        self.term += 1;
        self.leader = Some(node);
        self.gave_way = None;
        self.renew(now);
        self.token()
    }

    /// Removes the leader when no node can be elected.
    pub(crate) fn depose(&mut self) {
        self.leader = None;
        self.gave_way = None;
    }

    pub(crate) fn allow_giving_way(&mut self) {
        self.allows_giving_way = true;
    }

    /// The leader lets its lease run out, if that is allowed.
    pub(crate) fn give_way(&mut self) {
        self.gave_way = self.leader.filter(|_| self.allows_giving_way);
    }

    pub(crate) fn has_given_way(&self, node: usize) -> bool {
        self.gave_way == Some(node)
    }

    /// Whether a node may act under a token right now.
    pub(crate) fn allows(&self, node: usize, token: Token, now: Time) -> bool {
        self.leader == Some(node)
            && token == self.token()
            && (self.is_single_node || now < self.lease_until)
    }

    /// Decides whether the node stops waiting for its next proposal.
    pub(crate) fn draw_is_late(&self, rng: &mut Rng) -> bool {
        self.late_commits && !self.reliable && rng.u32(..LATE_ONE_IN) == 0
    }

    /// Decides when a proposal ends, and how. Proposals end in their order.
    pub(crate) fn propose(
        &mut self,
        rng: &mut Rng,
        now: Time,
        is_late: bool,
    ) -> (Time, ProposalOutcome) {
        let slow = is_late || !self.reliable && rng.u32(..SLOW_ONE_IN) == 0;
        let micros = if slow { rng.u64(5_000..300_000) } else { rng.u64(10..2_000) };
        let at =
            (now + Duration::from_micros(micros)).max(self.last_due_at + Duration::from_micros(1));
        self.last_due_at = at;
        let outcome = if !self.reliable && rng.u32(..REFUSED_ONE_IN) == 0 {
            ProposalOutcome::NotCommitted("the quorum is lost for a moment")
        } else {
            ProposalOutcome::Committed
        };
        (at, outcome)
    }

    /// Commits a proposal, unless it is based on another revision or has an old token.
    pub(crate) fn commit(&mut self, proposal: &ModelProposal) -> ProposalOutcome {
        if proposal.token != self.token() {
            return ProposalOutcome::NotCommitted("it was proposed under an older token");
        }
        match self.record.apply(&proposal.changes) {
            Ok(()) => {
                self.log.push(proposal.clone());
                ProposalOutcome::Committed
            }
            Err(_) => ProposalOutcome::NotCommitted("another change came first"),
        }
    }
}
