//! Everything the core can ask for. Each action ends as an event again, except the ones that say they do not.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
use crate::event::{Answer, CommandId, ProbeSeq, ProposalId, RequestId};
use crate::instance::MinReplicas;
use crate::node::{GroupName, NodeId, Token};
use crate::notice::Notice;
use crate::record::{Change, Occurrence};
use crate::time::Time;

/// Something to be done outside.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// Probe an instance. Ends as `Probed`. A newer probe of the same instance may overtake one that was not sent yet.
    Probe {
        /// Which instance, and in whose group: the group has the credentials.
        group: GroupName,
        /// Its address.
        addr: Addr,
        /// Returned with the outcome.
        seq: ProbeSeq,
        /// Probe on a new connection, in addition to the existing one.
        fresh: bool,
    },
    /// Close the connections to an instance. No event follows.
    Forget {
        /// Its address.
        addr: Addr,
    },
    /// Propose changes. Ends as `Committed` with this id, `NotCommitted` or `Unsettled`.
    Propose {
        /// Returned with the outcome.
        id: ProposalId,
        /// Under which leadership.
        token: Token,
        /// The changes, which are committed atomically.
        changes: Vec<Change>,
    },
    /// Change an instance. Ends as `Commanded`. The token is checked right before the write.
    Command {
        /// The group whose command it is.
        group: GroupName,
        /// Returned with the result.
        id: CommandId,
        /// The instance.
        addr: Addr,
        /// The run id of the target process. Any other process at the address is not changed. `None` if the run id is
        /// unknown or the server has none. A promotion carries the run id of the elected process in the command itself.
        #[serde(default)]
        run_id: Option<Arc<str>>,
        /// The command.
        command: Box<Command>,
        /// Under which leadership.
        token: Token,
        /// The node that is to send it, where this one cannot reach the instance.
        via: Option<NodeId>,
        /// The result is unknown when it has not come by then.
        deadline: Time,
    },
    /// Ask another node what it sees of a group. Ends as `Testified`, or without an event if the node does not answer.
    AskPeer {
        /// Which node.
        node: NodeId,
        /// About which group.
        group: GroupName,
        /// Under which leadership.
        token: Token,
    },
    /// Tell the leader that this node suspects the master of a group, or sees another fault. No event follows.
    Hint {
        /// Which node leads.
        leader: NodeId,
        /// Which group.
        group: GroupName,
    },
    /// Ask the before-failover handlers. Ends as `Vetted`.
    Vet {
        /// The group concerned.
        group: GroupName,
        /// Returned with the outcome.
        id: CommandId,
        /// The master that would be replaced.
        old_master: Addr,
        /// The replica that would be promoted.
        candidate: Addr,
        /// Why, a sentence.
        reason: Box<str>,
        /// When the handlers have to be done.
        deadline: Time,
    },
    /// Deliver an occurrence to the hooks while this node leads. Ends as `Told`, or without an event if the leadership ends;
    /// the next leader then gets the same action. A repeated action is delivered only once.
    Tell {
        /// The group concerned.
        group: GroupName,
        /// Under which leadership.
        token: Token,
        /// The occurrence to deliver.
        occurrence: Box<Occurrence>,
    },
    /// Send a notice to all subscribers. No event follows.
    Publish(Box<Notice>),
    /// Answer a request. No event follows.
    Answer {
        /// The request.
        id: RequestId,
        /// The answer.
        answer: Answer,
    },
}

/// A change of an instance. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Become a master.
    Promote {
        /// Only if it is this process still; `None` where the flavor has no run ids.
        run_id: Option<Arc<str>>,
        /// Only if it still has this offset, where the flavor has no run ids: a process that restarted may be empty.
        #[serde(default)]
        at_least: Option<u64>,
        /// The `min-replicas` setting for the new master. It is set before the promotion, in the same write.
        fence: Option<MinReplicas>,
    },
    /// Become a replica of this master, disconnect clients that assume the old role, and persist the role.
    Follow {
        /// The instance.
        master: Addr,
        /// The run id or mark of the master. If the target is the same process under another address, it must not follow itself.
        master_run_id: Option<Arc<str>>,
        /// Which of its data the instance keeps.
        #[serde(default)]
        keep: Keep,
    },
    /// Follow no master and accept no writes. This clears the options of its last order to follow, or stops a second master.
    Part,
    /// Make a new copy of all data for replicas that need a full one: the last copy may be old.
    Snapshot,
    /// Pause all writes for at most this long (until `Unpause` on servers whose pauses do not expire), then report the
    /// offset.
    Pause {
        /// In milliseconds.
        ms: u64,
    },
    /// Resume writes.
    Unpause,
    /// Stop accepting writes as fast as possible: become a replica of this master or, on servers whose pauses do not expire,
    /// a read-only master.
    Demote {
        /// The instance.
        master: Addr,
        /// The process that is going to be the master.
        master_run_id: Option<Arc<str>>,
    },
    /// Reconnect to its master at once. It follows the same master as before.
    Relink,
    /// Apply and persist this `min-replicas` setting.
    Fence {
        /// The setting.
        set: MinReplicas,
    },
}

/// What a server that is told to follow keeps of its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Keep {
    /// The data it shares with its new master, as negotiated by the two servers.
    #[default]
    Common,
    /// All data, because the master started from the same data, provided that it accepts no writes and that its offset does
    /// not exceed this value.
    UpTo(u64),
    /// Nothing: it loads a full copy.
    Nothing,
}
