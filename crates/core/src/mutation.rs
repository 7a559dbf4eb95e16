//! Deliberate mistakes, to prove that the simulator finds such mistakes. None can be made where the feature `mutations` is
//! off, and no program but the simulator turns it on.

use crate::named::named_enum;

named_enum! {
    /// A mistake in one decision.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutation {
        /// One voter less than a majority is enough.
        QuorumTooLow = "quorum-too-low",
        /// Votes never expire.
        StaleVotes = "stale-votes",
        /// Votes about a different master count.
        VotesForAnother = "votes-for-another",
        /// The replicas are not asked whether their links are down.
        ReplicasUnheard = "replicas-unheard",
        /// Silence counts after a tenth of the time that it has to last.
        Hasty = "hasty",
        /// Silence counts even while this node stalled.
        StallsCount = "stalls-count",
        /// The replica that is behind is taken.
        OffsetsTurned = "offsets-turned",
        /// Offsets that replicas reported before the master died count as current.
        OldAnswers = "old-answers",
        /// Priority 0 is treated like any other priority.
        PriorityIgnored = "priority-ignored",
        /// How much memory a successor has does not matter.
        MemoryIgnored = "memory-ignored",
        /// A replica that never finished a sync can be promoted.
        UnfinishedSync = "unfinished-sync",
        /// A replica of any history can be promoted.
        AnyHistory = "any-history",
        /// A candidate that restarted since its election is promoted anyway.
        AnyProcess = "any-process",
        /// Whatever answers at an address of the group is taken for the group's server.
        AddressIsServer = "address-is-server",
        /// A decision is carried out although the master came back since.
        DecisionsKeep = "decisions-keep",
        /// The next leader goes on as if the candidate had been promoted.
        ResumedBlindly = "resumed-blindly",
        /// A promotion with an unknown outcome is treated as refused.
        UnknownIsRefused = "unknown-is-refused",
        /// A promotion with an unknown outcome is treated as done.
        UnknownIsDone = "unknown-is-done",
        /// The next candidate is promoted under the epoch of the one before.
        EpochKept = "epoch-kept",
        /// A master that came back is left as it is.
        NobodyDemoted = "nobody-demoted",
        /// Replicas of the wrong master are left there.
        NobodyRepointed = "nobody-repointed",
        /// A master that came back with nothing is followed.
        EmptyIsFollowed = "empty-is-followed",
        /// A halted group is acted on.
        HaltIgnored = "halt-ignored",
        /// A paused group is acted on.
        PauseIgnored = "pause-ignored",
        /// A switchover does not wait until the candidate has everything.
        SwitchoverRushed = "switchover-rushed",
        /// A switchover promotes before the old master is known to be demoted.
        SwitchoverUnfenced = "switchover-unfenced",
        /// No instance is ever fenced.
        FenceForgotten = "fence-forgotten",
        /// A master whose last replica is lost goes on waiting for it.
        FenceKept = "fence-kept",
    }

    /// The name as it is written on a command line.
    pub const fn name;
    pub const ALL;
}
