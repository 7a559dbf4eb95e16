//! Notices for logs, hooks and subscribers.

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
use crate::node::GroupName;
use crate::time::Time;

/// An event to report, with a human-readable sentence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notice {
    /// When it happened.
    pub at: Time,
    /// The group that the notice concerns.
    pub group: GroupName,
    /// The machine-readable description.
    pub what: What,
    /// The human-readable description.
    pub sentence: String,
}

/// The severity of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// Normal operation.
    Info,
    /// An operator should know.
    Warning,
    /// An operator should act.
    Error,
}

/// What a notice is about.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum What {
    /// A group is guarded from now on.
    GroupAdded,
    /// A group is no longer guarded.
    GroupRemoved,
    /// A registered address turned out to lead to this master, or the master is known by this address from now on.
    MasterFound {
        /// The master.
        master: Addr,
    },
    /// An instance that was not known belongs to the group.
    InstanceFound {
        /// The instance.
        addr: Addr,
    },
    /// An instance stopped answering.
    InstanceDown {
        /// The instance.
        addr: Addr,
    },
    /// An instance answers (again).
    InstanceUp {
        /// The instance.
        addr: Addr,
    },
    /// The diagnosis of the group changed.
    Diagnosed {
        /// Its name.
        name: String,
        /// Whether the group is healthy.
        healthy: bool,
    },
    /// The history has a new entry about a replica: it went away, lost its link for long, came back, or was forgotten.
    ReplicaEvent {
        /// The replica.
        addr: Addr,
    },
    /// A failover was decided and is committed.
    FailoverDecided {
        /// The dead master.
        old_master: Addr,
        /// The replica to be promoted.
        candidate: Addr,
        /// The epoch taken.
        epoch: u64,
    },
    /// A candidate was given up.
    CandidateAbandoned {
        /// The candidate.
        addr: Addr,
        /// Its epoch.
        epoch: u64,
    },
    /// The group has a new master, verified and recorded.
    MasterChanged {
        /// The master before.
        old_master: Addr,
        /// The master now.
        new_master: Addr,
        /// The epoch of the change.
        epoch: u64,
    },
    /// A replica was repointed.
    Repointed {
        /// The replica.
        addr: Addr,
    },
    /// A replica could not be repointed; it is tried again as a repair.
    RepointFailed {
        /// The replica.
        addr: Addr,
    },
    /// A failover is finished.
    FailoverDone {
        /// The master now.
        new_master: Addr,
    },
    /// A failover failed.
    FailoverFailed,
    /// A failover was given up before anything was changed, since the master came back.
    FailoverUndone,
    /// A switchover was decided and is committed.
    SwitchoverDecided {
        /// The master that is replaced.
        old_master: Addr,
        /// The replica that is to take over.
        candidate: Addr,
        /// The epoch taken.
        epoch: u64,
    },
    /// A switchover is finished.
    SwitchoverDone {
        /// The master now.
        new_master: Addr,
    },
    /// A switchover was undone: the old master goes on.
    SwitchoverUndone,
    /// A switchover failed, and left the group without a verified master.
    SwitchoverFailed,
    /// A handler refused a failover.
    FailoverVetoed,
    /// The program stopped acting on the group.
    Halted,
    /// The program does nothing to the group, because an operator asked.
    Paused,
    /// The program acts on the group again.
    Resumed,
    /// An instance was made to follow the recorded master.
    Repaired {
        /// The instance.
        addr: Addr,
    },
    /// An instance could not be made to follow the recorded master.
    RepairFailed {
        /// The instance.
        addr: Addr,
    },
    /// The number of replicas that an instance needs to accept writes was set.
    Fenced {
        /// The instance.
        addr: Addr,
        /// How many replicas have to acknowledge; 0 means no fence.
        to_write: u32,
    },
    /// A failure that an operator should know about.
    Warned {
        /// The instance concerned.
        addr: Option<Addr>,
    },
}

impl What {
    /// The severity of the notice.
    pub fn weight(&self) -> Weight {
        match self {
            Self::GroupAdded
            | Self::GroupRemoved
            | Self::MasterFound { .. }
            | Self::InstanceFound { .. }
            | Self::InstanceUp { .. }
            | Self::ReplicaEvent { .. }
            | Self::Diagnosed { healthy: true, .. }
            | Self::Repointed { .. }
            | Self::FailoverDone { .. }
            | Self::SwitchoverDecided { .. }
            | Self::SwitchoverDone { .. }
            | Self::Paused
            | Self::Resumed
            | Self::Fenced { .. }
            | Self::Repaired { .. } => Weight::Info,
            Self::InstanceDown { .. }
            | Self::Diagnosed { healthy: false, .. }
            | Self::FailoverDecided { .. }
            | Self::MasterChanged { .. }
            | Self::RepointFailed { .. }
            | Self::FailoverUndone
            | Self::SwitchoverUndone
            | Self::FailoverVetoed
            | Self::RepairFailed { .. }
            | Self::Warned { .. } => Weight::Warning,
            Self::CandidateAbandoned { .. }
            | Self::FailoverFailed
            | Self::SwitchoverFailed
            | Self::Halted => Weight::Error,
        }
    }
}
