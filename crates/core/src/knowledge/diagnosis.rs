//! The names of the diagnoses of a group.

use crate::named::named_enum;
use crate::view::Severity;
use crate::watch::Death;

named_enum! {
    /// What can be concluded about a group.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Diagnosis {
        /// Its instances have not answered yet.
        NotYetSeen = "NotYetSeen",
        /// The master answers and is a master, and at least one replica could replace it.
        Healthy = "Healthy",
        /// The master's host refuses connections.
        MasterCrashed = "MasterCrashed",
        /// The master accepts connections and gives no valid reply.
        MasterHung = "MasterHung",
        /// The master does not answer at all, and its replicas have no news of it.
        MasterUnreachable = "MasterUnreachable",
        /// The master does not answer here, but its replicas have news of it.
        MasterUnreachableFromHere = "MasterUnreachableFromHere",
        /// The master reads its data from disk.
        MasterLoading = "MasterLoading",
        /// The master restarted without its data, which others have, or may have.
        MasterRestartedEmpty = "MasterRestartedEmpty",
        /// A script blocks the master, or it takes no more clients.
        MasterBusy = "MasterBusy",
        /// The master refuses writes although it answers, or replicas cannot follow it.
        MasterMisconfigured = "MasterMisconfigured",
        /// The master rejects our login.
        AuthenticationFailed = "AuthenticationFailed",
        /// The recorded master follows another server.
        MasterBecameReplica = "MasterBecameReplica",
        /// A second instance of the group answers as a master.
        TwoMasters = "TwoMasters",
        /// A replica follows another server than the recorded master.
        ReplicaOfWrongMaster = "ReplicaOfWrongMaster",
        /// A replica answers, but its link to the master is down.
        ReplicationBroken = "ReplicationBroken",
        /// The master has no replica.
        NoReplicas = "NoReplicas",
        /// None of the replicas could be promoted.
        NoEligibleReplica = "NoEligibleReplica",
        /// No instance of the group answers.
        WholeGroupUnreachable = "WholeGroupUnreachable",
        /// No leader is known, or too few voters answer, so that no node acts.
        QuorumLost = "QuorumLost",
        /// The master was replaced so often within a short time that the full down time now applies to every kind of failure.
        Flapping = "Flapping",
        /// The group is healthy until an instance restarts: it cannot persist its fencing setting.
        FencingNotDurable = "FencingNotDurable",
    }

    /// The name that programs may rely on.
    pub const fn name;
}

impl Diagnosis {
    /// The conclusion about a master that is dead in this way and can be replaced.
    pub(crate) const fn of_death(death: Death) -> Self {
        match death {
            Death::Refusing => Self::MasterCrashed,
            Death::Hung => Self::MasterHung,
            Death::Unreachable => Self::MasterUnreachable,
            Death::Loading => Self::MasterLoading,
            Death::Emptied => Self::MasterRestartedEmpty,
        }
    }

    /// How much attention it needs, depending on whether the master is down.
    pub(crate) const fn severity(self, master_is_down: bool) -> Severity {
        match self {
            Self::Healthy | Self::NotYetSeen => Severity::Ok,
            Self::MasterUnreachableFromHere => Severity::Warning,
            Self::MasterCrashed
            | Self::MasterHung
            | Self::MasterUnreachable
            | Self::MasterLoading
            | Self::MasterRestartedEmpty
            | Self::MasterBusy
            | Self::MasterMisconfigured
            | Self::AuthenticationFailed
            | Self::MasterBecameReplica
            | Self::TwoMasters
            | Self::WholeGroupUnreachable
            | Self::QuorumLost => Severity::Error,
            Self::ReplicaOfWrongMaster
            | Self::ReplicationBroken
            | Self::NoReplicas
            | Self::NoEligibleReplica
            | Self::Flapping
            | Self::FencingNotDurable => {
                if master_is_down {
                    Severity::Error
                } else {
                    Severity::Warning
                }
            }
        }
    }

    /// Whether this diagnosis may only be what is left in a short break of another one. A master that restarted empty as a
    /// replica has both problems.
    pub(crate) fn is_milder_than(self, other: Self) -> bool {
        self.severity(false) < other.severity(false)
            || (self, other) == (Self::MasterBecameReplica, Self::MasterRestartedEmpty)
    }

    /// Why nothing is done about it, where the diagnosis itself is the reason.
    pub(crate) const fn why_idle(self) -> Option<&'static str> {
        match self {
            Self::Healthy
            | Self::MasterCrashed
            | Self::MasterHung
            | Self::MasterUnreachable
            | Self::MasterUnreachableFromHere
            | Self::MasterRestartedEmpty
            | Self::WholeGroupUnreachable
            | Self::QuorumLost
            | Self::Flapping
            | Self::TwoMasters
            | Self::ReplicaOfWrongMaster => None,
            Self::NotYetSeen => Some("the servers have not answered yet"),
            Self::FencingNotDurable => {
                Some("fencing works until the restart; CONFIG REWRITE is retried every few minutes")
            }
            Self::MasterLoading => {
                Some("the master is alive, and has max_down_time to load its data")
            }
            Self::MasterBusy => Some(
                "the master is alive: if a script blocks it, a failover would lose what the script writes; SCRIPT KILL ends a script \
                 that has not written yet",
            ),
            Self::MasterMisconfigured => {
                Some("the master is alive and has all data: remove the cause that the reason names")
            }
            Self::AuthenticationFailed => Some(
                "a server that refuses the login is alive; whether it serves other clients is unknown",
            ),
            Self::MasterBecameReplica => {
                Some("its role is restored, or another master is adopted, when it answers again")
            }
            Self::ReplicationBroken => {
                Some("the replica follows the right master, and reconnects by itself")
            }
            Self::NoEligibleReplica => Some(
                "the master is alive; before it could be replaced, a replica must come back or catch up",
            ),
            Self::NoReplicas => {
                Some("the master is alive; before it could be replaced, it needs a replica")
            }
        }
    }
}
