//! What this leader knows for certain about the candidate that the record names.

/// Each certainty holds for one epoch only. The default has none, so that the role of the candidate is read first.
#[derive(Debug, Default)]
pub(super) struct CandidateState {
    /// The epoch in which it has certainly not been promoted: this leader made the decision, and every command was refused.
    untouched_in: Option<u64>,
    /// The epoch in which it was read as a replica, after its promotion was found half done.
    reread_in: Option<u64>,
}

impl CandidateState {
    pub(super) fn decided(&mut self, epoch: u64, here: bool) {
        self.untouched_in = here.then_some(epoch);
    }

    /// Whether the candidate may have received a promotion.
    pub(super) fn may_be_promoted(&self, epoch: u64) -> bool {
        self.untouched_in != Some(epoch)
    }

    /// Records that the candidate may have received a promotion.
    pub(super) fn note_told(&mut self) {
        self.untouched_in = None;
    }

    /// Whether a promotion can be sent without reading the role of the candidate first.
    pub(super) fn is_known_replica(&self, epoch: u64) -> bool {
        self.untouched_in == Some(epoch) || self.reread_in == Some(epoch)
    }

    /// Records the epoch in which the candidate was read as a replica; `None`: it has to be read again.
    pub(super) fn note_reread(&mut self, epoch: Option<u64>) {
        self.reread_in = epoch;
    }

    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }
}
