//! What this leader knows for certain about the candidate that the record names. Each epoch begins with a new value.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Candidate {
    /// It may be the master already, so its role is read before a promotion is sent.
    #[default]
    Unknown,
    /// It was read as a replica, but an earlier promotion may still reach it.
    Replica,
    /// This leader made the decision, and no promotion has reached the candidate.
    Untouched,
}

impl Candidate {
    /// Whether it may have received a promotion.
    pub(super) fn may_be_promoted(self) -> bool {
        self != Self::Untouched
    }

    /// It was read as a replica.
    pub(super) fn note_replica(&mut self) {
        *self = Self::Replica;
    }

    /// A promotion was not sent. By the next attempt, an earlier one may have arrived.
    pub(super) fn note_unsent(&mut self) {
        if *self == Self::Replica {
            self.forget();
        }
    }

    /// It may be the master from now on.
    pub(super) fn forget(&mut self) {
        *self = Self::Unknown;
    }
}
