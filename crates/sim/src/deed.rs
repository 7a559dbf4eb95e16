//! The inputs of a run, which are enough to repeat it without drawing them again.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::faults::Fault;
use crate::operations::Operation;

/// One input of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// A fault began or ended.
    Fault(Fault),
    /// An operator acted.
    Operation(Operation),
    /// Clients wrote this many times.
    Writes(u8),
}

impl Deed {
    /// The category of the deed. Similar deeds share one.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Fault(fault) => match fault {
                Fault::Move(..) => "new address",
                Fault::RefreshNames(_) => "names refreshed",
                Fault::Kill(_) => "server killed",
                Fault::Hang(_) => "server hangs",
                Fault::Wake(_) => "server goes on",
                Fault::Return(_) => "server returns",
                Fault::ReturnEmpty(_) => "server returns with nothing",
                Fault::GiveAway(..) => "address given to another server",
                Fault::KillNode(_) => "node killed",
                Fault::StopNode(_) => "node stopped",
                Fault::ResumeNode(_) => "node goes on",
                Fault::StartNode(_) => "node returns",
                Fault::StartNodeAt(..) => "node returns with another clock",
                Fault::SlowNode(..) => "node slow, or not any more",
                Fault::Ail(..) => "server ails, or is cured",
                Fault::MoveName(_) => "name of the master moved",
                Fault::Cut(..) => "path cut",
                Fault::Heal(..) => "path healed",
            },
            Self::Operation(operation) => match operation {
                Operation::Switchover { .. } => "switchover asked for",
                Operation::Failover { .. } => "failover asked for",
                Operation::Pause { .. }
                | Operation::Resume
                | Operation::PauseAll
                | Operation::ResumeAll => "pause or resume",
                Operation::PromoteByHand(_)
                | Operation::FollowByHand { .. }
                | Operation::FollowByName(_) => "changed by hand",
                Operation::Rule { .. } => "rule",
                Operation::Replace
                | Operation::ReplaceByNone
                | Operation::ReplaceByAddress
                | Operation::ReplaceByNames => "group replaced",
                Operation::AddByName(_) | Operation::AddByRole => "one group guarded as two",
                Operation::Forget(_) => "replica forgotten",
                Operation::AskFollower | Operation::Idle(_) => "asked for what changes nothing",
            },
            Self::Writes(_) => "writes right before",
        }
    }
}

/// A deed, and how long after the beginning of the run it was done.
pub type Timed = (Duration, Deed);
