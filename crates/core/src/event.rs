//! All input events of the core.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
use crate::instance::Facts;
use crate::named::named_enum;
use crate::node::{GroupName, Leadership, NodeId, Token};
use crate::policies::Policies;
use crate::record::{Change, GivenRule, Outcome, Record};
use crate::time::Time;
use crate::view::{Death, How, State};

/// Numbers the probes of one instance, so that a late answer can be recognised.
pub type ProbeSeq = u64;
/// Numbers the commands of one group.
pub type CommandId = u64;
/// Numbers the requests of one node's driver.
pub type RequestId = u64;

/// Names a proposal of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposalId {
    /// Made by a group, numbered by it.
    Group(GroupName, u64),
    /// Made by the fleet for a request, numbered by the fleet.
    Fleet(u64),
}

/// Something that happened outside.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// A probe of an instance ended.
    Probed {
        /// Which instance.
        addr: Addr,
        /// The probe that this answers.
        seq: ProbeSeq,
        /// How it ended.
        outcome: Probed,
    },
    /// A fresh connection to an instance was accepted; the instance has not sent anything on it yet.
    Accepted {
        /// Which instance.
        addr: Addr,
    },
    /// The connection to an instance ended, and this node did not close it.
    Ended {
        /// Which instance.
        addr: Addr,
    },
    /// A command to an instance ended.
    Commanded {
        /// The group that sent it.
        group: GroupName,
        /// Which command.
        id: CommandId,
        /// How it ended.
        result: CommandResult,
    },
    /// The broker reports who leads.
    Leadership(Leadership),
    /// The broker reports the voters of the committed membership.
    Voters(Vec<NodeId>),
    /// The broker reports which voters are absent. It may do so only on the leader, and report none elsewhere.
    Absent(Vec<NodeId>),
    /// Changes were committed, by this node or another.
    ///
    /// A broker that keeps only the newest entry of a group may put that one into earlier changes of other nodes too. So the core
    /// sees each entry of the history, but not each state of a group.
    Committed {
        /// The id of the proposal, if this node made it.
        id: Option<ProposalId>,
        /// The changes, to be applied in this order.
        changes: Vec<Change>,
    },
    /// A proposal of this node was not committed, and will not be.
    NotCommitted {
        /// Which proposal.
        id: ProposalId,
        /// Why, a sentence.
        why: String,
    },
    /// The outcome of a proposal of this node is unknown. It may still be committed, even under another leader.
    Unsettled {
        /// Which proposal.
        id: ProposalId,
        /// Why, a sentence.
        why: String,
    },
    /// The current record, which replaces the previous one. Sent at the start, or when this node was too far behind to
    /// receive each change. The changes in it happened earlier and are not announced again.
    Restored(Record),
    /// Another node answered what it sees of a group.
    Testified {
        /// Which node.
        node: NodeId,
        /// The leadership that asked.
        token: Token,
        /// The group it was asked about.
        group: GroupName,
        /// When the question was sent: the answer is at least as new.
        asked_at: Time,
        /// What it sees.
        testimony: Box<Testimony>,
    },
    /// The rules of this node were replaced. Operations in progress continue under the new ones.
    Configured(Box<Policies>),
    /// A follower suspects the master of a group, or sees another fault; only its testimony will count.
    Hinted {
        /// Which group.
        group: GroupName,
    },
    /// The before-failover handlers were asked.
    Vetted {
        /// The group concerned.
        group: GroupName,
        /// The question that this answers.
        id: CommandId,
        /// The reason of the handler that vetoed.
        veto: Option<String>,
    },
    /// Delivery of an occurrence to a hook succeeded or was abandoned.
    Told {
        /// The group concerned.
        group: GroupName,
        /// The number of the occurrence.
        number: u64,
        /// Which hook; `None`: delivery has ended for all subscribed hooks.
        hook: Option<String>,
    },
    /// A request from a client.
    Request {
        /// Returned with the answer.
        id: RequestId,
        /// The request.
        request: Request,
    },
}

/// What a node sees of a group right now, asked by the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Testimony {
    /// The recorded master according to this node. A node whose record is behind names an older master.
    pub master: Addr,
    /// How the recorded master has failed, as this node sees it; `None` if the node does not consider it dead (yet).
    pub dead: Option<Death>,
    /// Every instance as it sees it.
    pub sights: Vec<Sight>,
}

/// What a node sees of one instance. Two nodes' clocks cannot be compared, so there are only ages in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sight {
    /// Which instance.
    pub addr: Addr,
    /// Whether it is up.
    pub state: State,
    /// How that is known.
    pub how: How,
    /// How old the newest evidence is, in milliseconds.
    pub age_ms: u64,
    /// The facts it last reported, when it serves, and how long ago they were asked for, in microseconds. Their own
    /// `asked_at` is of the other node's clock and means nothing here.
    pub facts: Option<(Box<Facts>, u64)>,
}

/// How a probe ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Probed {
    /// The server replied in its protocol.
    Replied {
        /// The health that the server reports.
        health: Health,
        /// The facts that it reported, if any.
        facts: Option<Box<Facts>>,
        /// The socket address that was reached by name: another name of the instance.
        socket: Option<Arc<Addr>>,
    },
    /// The connection was refused: no process listens.
    Refused,
    /// The connection was accepted and ended before a valid reply.
    Ended,
    /// The reply violated the protocol or never ended.
    Garbage(String),
    /// The probe was not sent because this node lacked a resource. This says nothing about the instance.
    NotAsked(String),
    /// The host cannot be reached.
    Unreachable(String),
    /// The name of its host cannot be resolved.
    Unresolved(String),
}

/// The health that a server reports in its reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// It serves (`PONG`; also `-MASTERDOWN`, which only describes the replica's link to its master).
    Fine,
    /// It reads its data from disk (`-LOADING`).
    Loading,
    /// It refuses writes because it cannot save (`-MISCONF`), or its own `FAILOVER` command has paused them.
    Misconfigured(String),
    /// It executes a script that does not end (`-BUSY`), or takes no more clients.
    Busy(String),
    /// It rejects our login or denies permission (`-NOAUTH`, `-WRONGPASS`, `-NOPERM`, protected mode).
    Auth(String),
}

/// How a command ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CommandResult {
    /// The server accepted it; this is what it reported right after.
    Done {
        /// Read after the command.
        facts: Box<Facts>,
        /// Secondary failures that operators should know about, such as a refused `CONFIG REWRITE`.
        warnings: Vec<String>,
    },
    /// The command certainly changed nothing: it could not be sent, or the server refused it.
    Refused(String),
    /// The command was not sent, for a reason unrelated to the instance: the leadership ended, its lease expired, or a node
    /// was paused past the deadline.
    NotSent(String),
    /// The command may have been executed, or may be executed later.
    Unknown(String),
}

/// A group to be monitored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    /// Its name; absent: the address.
    pub name: Option<GroupName>,
    /// Its master, or any instance that leads to it.
    pub master: Addr,
    /// Replicas that are known beforehand.
    pub replicas: Vec<Addr>,
}

named_enum! {
    /// A setting of a group that can be changed at run time.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Tunable {
        /// How many voters must see the master down.
        Quorum = "quorum",
        /// How long a master may be silent until it counts as down, in ms.
        MaxDownTimeMs = "max_down_time_ms",
        /// The time limit of one failover, in ms.
        FailoverTimeoutMs = "failover_timeout_ms",
        /// How many replicas are repointed at the same time.
        ParallelSyncs = "parallel_syncs",
    }

    /// The name in requests and answers.
    pub const fn name;
    pub const ALL;
}

/// What people and programs ask of the program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Add these groups. Existing groups are not changed.
    Add(Vec<GroupSpec>),
    /// Like `Add`, but some of them are left to another program from the start if they are new, as
    /// [`Request::LeaveToOthers`] does.
    AddPaused {
        /// All groups.
        groups: Vec<GroupSpec>,
        /// Which are paused.
        paused: BTreeSet<GroupName>,
        /// The reason given by the caller.
        reason: Option<String>,
    },
    /// Guard these and no others; groups that overlap with one of them are kept.
    Replace(Vec<GroupSpec>),
    /// Stop guarding; each is a group's name or the address of its master. An unknown one is ignored.
    Remove(Vec<String>),
    /// Act again on a halted or paused group.
    Resume(GroupName),
    /// Do nothing to a group until it is resumed.
    Pause {
        /// The group; `None`: all groups. Halted groups stay halted.
        group: Option<GroupName>,
        /// The reason given by the caller.
        reason: Option<String>,
        /// When the pause ends by itself.
        until: Option<Time>,
    },
    /// Do nothing to a group until it is resumed, because another program acts on it. Clients are told the master which that
    /// program promotes.
    LeaveToOthers {
        /// The group.
        group: GroupName,
        /// The reason given by the caller.
        reason: Option<String>,
    },
    /// Act again on all halted and paused groups.
    ResumeAll,
    /// Forget a replica that is permanently gone.
    Forget {
        /// The group.
        group: GroupName,
        /// The address of the replica.
        addr: Addr,
    },
    /// Set a rule on the promotion of an instance, or take it away.
    Rule {
        /// The group.
        group: GroupName,
        /// Which instance.
        addr: Addr,
        /// `None` restores the configured rule.
        rule: Option<GivenRule>,
    },
    /// Change settings of a group until they are changed again.
    Tune {
        /// The group.
        group: GroupName,
        /// The settings and their new values; `None` restores the configured value.
        changes: Vec<(Tunable, Option<u64>)>,
    },
    /// Replace a healthy master without losing anything. Answered when it has ended.
    Switchover {
        /// In which group.
        group: GroupName,
        /// The replica to promote; `None`: the best one.
        to: Option<Addr>,
        /// The old master must be demoted within this time; otherwise the switchover is undone.
        timeout: Duration,
        /// Only say what would be done.
        dry_run: bool,
        /// The caller, for the history. Older releases do not know this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// Replace a dead or doubtful master now. Answered when it has ended.
    Failover {
        /// In which group.
        group: GroupName,
        /// The replica to promote; `None`: the best one.
        to: Option<Addr>,
        /// Fail over even if this node does not see the master down, regardless of data loss.
        force: bool,
        /// Only say what would be done.
        dry_run: bool,
        /// The caller, for the history. Older releases do not know this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
}

/// The default time limit for a switchover to reach its demotion.
pub const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The allowed range of that limit. Writes may be blocked for that long.
pub const SWITCHOVER_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(500)..=Duration::from_secs(60);

/// The result of a requested change of master, or its plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Replacement {
    /// Its entry of history; `None` for a dry run, and when nothing was begun.
    pub id: Option<String>,
    /// The group.
    pub group: GroupName,
    /// The master before.
    pub old_master: Addr,
    /// The master after, or the one that would be; the old one when it was undone.
    pub new_master: Addr,
    /// The epoch that it took; the last one taken, for a dry run.
    pub epoch: u64,
    /// How it ended; `None` for a dry run.
    pub outcome: Option<Outcome>,
    /// Why, and why it ended so: a sentence.
    pub reason: String,
    /// How long no server accepted writes.
    pub write_gap_ms: Option<f64>,
    /// What the new master may lack; `None` when that cannot be known.
    pub bytes_possibly_lost: Option<u64>,
    /// Whether nothing was done.
    pub dry_run: bool,
    /// What is done, in order, a sentence each.
    pub plan: Vec<String>,
    /// What to be careful about, a sentence each.
    pub warnings: Vec<String>,
}

/// The answer to a request, given after it was committed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The request has taken effect.
    Done,
    /// A change of master ended, with this result.
    Replaced(Box<Replacement>),
    /// Nothing was changed, or the outcome is unknown; a sentence says why.
    Refused {
        /// What kind of refusal.
        code: RefusalCode,
        /// The sentence.
        message: String,
    },
}

impl Answer {
    /// The answer for an unknown outcome.
    pub fn unknown(message: String) -> Self {
        Self::Refused { code: RefusalCode::UnknownOutcome, message }
    }
}

/// Why a request was refused: for programs, and in a sentence.
pub(crate) type Refusal = (RefusalCode, String);

/// Why a request was refused, for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCode {
    /// There is no such group.
    UnknownGroup,
    /// The group has no such instance.
    UnknownInstance,
    /// The group is halted.
    Halted,
    /// The request conflicts with the current state.
    Refused,
    /// Too many requests are waiting, or another operation is in progress.
    Busy,
    /// There is no leader; nothing was done.
    NoLeader,
    /// It was not committed; nothing was done.
    NoQuorum,
    /// It may have been done, or may still be.
    UnknownOutcome,
}
