//! Remembers the proposals of this process until their results are reported.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::event::ProposalId;

use super::types::ProcessRun;
use crate::mutex::lock;

/// The proposals of this process that have not ended.
#[derive(Clone)]
pub(crate) struct OpenProposals {
    pub(super) origin: ProcessRun,
    next: Arc<AtomicU64>,
    open: Arc<Mutex<BTreeMap<u64, ProposalId>>>,
}

impl OpenProposals {
    /// For this run of this process.
    pub(crate) fn new(origin: ProcessRun) -> Self {
        Self { origin, next: Arc::new(AtomicU64::new(1)), open: Arc::default() }
    }

    /// Gives a proposal its number.
    pub(super) fn begin(&self, id: ProposalId) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.open().insert(number, id);
        number
    }

    /// Returns the id of a proposal, so that the caller can report its result. Each id is returned only once.
    pub(super) fn end(&self, origin: ProcessRun, number: u64) -> Option<ProposalId> {
        if origin != self.origin {
            return None;
        }
        self.open().remove(&number)
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, ProposalId>> {
        lock(&self.open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_ends_once_and_only_for_its_own_process() {
        let ours = OpenProposals::new(ProcessRun(1));
        let number = ours.begin(ProposalId::Fleet(9));
        assert_eq!(ours.end(ProcessRun(2), number), None, "another process has the same number");
        assert_eq!(ours.end(ProcessRun(1), number), Some(ProposalId::Fleet(9)));
        assert_eq!(ours.end(ProcessRun(1), number), None);
    }
}
