//! Deliberate mistakes of the modelled driver, which show that the invariants detect them.

/// A mistake that a driver could make; see [`crate::Options::wrong`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverMistake {
    /// It acts on decisions that were never committed.
    SkipCommit,
    /// It promotes a second replica with each promotion.
    PromoteTwice,
    /// It refuses every `Follow` command, so it repoints no replica and demotes no second master.
    RefuseFollow,
    /// It inverts the offsets of replicas, so that a replica that is behind appears to be ahead.
    TurnOffsets,
    /// It keeps sending commands when the group is halted.
    CommandHalted,
    /// It sends each probe five hundred times.
    RepeatProbes,
    /// It stops passing events to the core when the faults have ended.
    TurnDeaf,
    /// It sends commands although another node now leads.
    IgnoreLease,
}

impl DriverMistake {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::SkipCommit,
        Self::PromoteTwice,
        Self::RefuseFollow,
        Self::TurnOffsets,
        Self::CommandHalted,
        Self::RepeatProbes,
        Self::TurnDeaf,
        Self::IgnoreLease,
    ];

    /// The name as it is written on a command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SkipCommit => "skip-commit",
            Self::PromoteTwice => "promote-twice",
            Self::RefuseFollow => "refuse-follow",
            Self::TurnOffsets => "turn-offsets",
            Self::CommandHalted => "command-halted",
            Self::RepeatProbes => "repeat-probes",
            Self::TurnDeaf => "turn-deaf",
            Self::IgnoreLease => "ignore-lease",
        }
    }
}
