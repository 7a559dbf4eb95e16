//! The first format of the record. A field may be added with a default; any other change is a new version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
use crate::instance::{Flavor, MinReplicas, ReplicationId};
use crate::limits::LINEAGE_MAX;
use crate::named::named_enum;
use crate::node::NodeId;
use crate::time::Time;

mod occurrence;

pub use occurrence::{HookEvent, Occurrence};

/// Most fields of a group or instance keep their default. Omitting them makes a stored decision a sixth shorter, and the
/// record two fifths shorter.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What is agreed about one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupEntry {
    /// The recorded master, which is reported to all clients.
    pub master: Addr,
    /// Whether it was ever seen as a master. Until then the address is only the registered one.
    pub confirmed: bool,
    /// Taken by each decision to promote, never reused.
    pub epoch: u64,
    /// What the servers turned out to be.
    pub flavor: Option<Flavor>,
    /// Every known instance, the master included. Instances are removed only on request.
    pub instances: BTreeMap<Addr, Known>,
    /// The histories of writes that the group's masters had, newest first.
    pub lineage: Vec<ReplicationId>,
    /// The run id of the master. A different run id at its address means that it restarted and may have lost its data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub master_run_id: Option<Arc<str>>,
    /// Host names that were moved away from a server of the group. They denote the current master, not a specific server.
    /// Absent if none is known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role_names: BTreeSet<Addr>,
    /// Settings that were changed on request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings: GivenSettings,
    /// Whether the program may act on the group.
    pub status: Status,
    /// When changes that were made by hand were undone last, oldest first, by the leader's clock.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drifts_undone: Vec<Time>,
    /// What is being changed right now.
    pub saga: Option<Saga>,
    /// Counts the entries of history.
    pub history_next: u64,
    /// When removal of the group was requested. The group is hidden from clients, and leaves the record once the original
    /// settings of its servers are restored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaving: Option<Time>,
    /// Occurrences that still have to be delivered to hooks, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub untold: Vec<Occurrence>,
    /// The counter for occurrence numbers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub untold_next: u64,
}

impl GroupEntry {
    /// Another instance is the master from now on.
    pub fn succeed(&mut self, master: &Addr) {
        if let Some(known) = self.instances.get_mut(&self.master) {
            known.was_master = true;
            known.role_written = false;
        }
        if let Some(known) = self.instances.get_mut(master) {
            known.role_written = false;
        }
        self.master = master.clone();
    }

    /// A group of which only an address is known.
    pub fn new(master: Addr) -> Self {
        Self {
            instances: BTreeMap::from([(master.clone(), Known::default())]),
            master,
            confirmed: false,
            epoch: 0,
            flavor: None,
            lineage: Vec::new(),
            master_run_id: None,
            role_names: BTreeSet::new(),
            settings: GivenSettings::default(),
            status: Status::Active,
            drifts_undone: Vec::new(),
            saga: None,
            history_next: 1,
            leaving: None,
            untold: Vec::new(),
            untold_next: 0,
        }
    }

    /// Makes this replication id the newest in the lineage.
    pub fn begin_history(&mut self, id: &ReplicationId) {
        self.lineage.retain(|known| known != id);
        self.lineage.insert(0, id.clone());
        self.lineage.truncate(LINEAGE_MAX);
    }

    /// Whether an address is one of the group's instances, or another name of one.
    pub fn instance_of(&self, addr: &Addr) -> Option<&Addr> {
        match self.instances.get_key_value(addr) {
            Some((addr, _)) => Some(addr),
            None => self
                .instances
                .iter()
                .find(|(_, known)| known.aliases.contains(addr))
                .map(|(addr, _)| addr),
        }
    }
}

/// What is agreed about one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Other addresses that turned out to be the same server.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: BTreeSet<Addr>,
    /// Names that its replicas use for it and that are not among its addresses. On other hosts they may denote another
    /// server.
    #[serde(default, skip_serializing_if = "is_default")]
    pub names: BTreeSet<Addr>,
    /// Whether it was ever seen to belong to the group, as its master or as a replica of it. Otherwise it is never demoted
    /// to a replica of the group.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attached: bool,
    /// Whether it was the recorded master once. A replica that still follows it has missed a failover.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_master: bool,
    /// Whether it persisted its role when it was last made a replica, so that it restarts as a replica. Absent if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role_written: bool,
    /// Whether the operator listed it as a replica of this group before its first probe.
    #[serde(default, skip_serializing_if = "is_default")]
    pub listed: bool,
    /// Set when a promotion of it was given up while it might still take effect: the epoch of that promotion. Until its role
    /// has been read, it is demoted as soon as it is seen.
    #[serde(default, skip_serializing_if = "is_default")]
    pub abandoned: Option<u64>,
    /// The problem of this replica that the history last recorded, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trouble: Option<Trouble>,
    /// A rule on its promotion that was set on request. It overrides a configured rule.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rule: Option<GivenRule>,
    /// The settings that were changed so that it refuses writes without replicas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fenced: Option<Fenced>,
    /// The progress of its full copy, for servers that do not detect that they need one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copy: Option<FullCopy>,
}

/// The progress of an instance's full copy of its master's data. The order for a full copy stays in force until it is
/// cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FullCopy {
    /// The instance may have data that the recorded master never had, so it needs a full copy when it follows.
    Owed,
    /// The full copy was ordered. The instance would repeat it whenever its link is lost.
    Told,
    /// The copy is complete. The instance is briefly detached from its master to clear the order.
    Parted,
}

/// What was changed of an instance's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced {
    /// The previous value, which is restored when fencing ends.
    pub former: MinReplicas,
    /// The decided value.
    pub set: MinReplicas,
    /// Whether that value survives a restart.
    pub kept: Kept,
}

/// Whether a changed setting survives a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kept {
    /// The server has not answered yet.
    Unknown,
    /// The server wrote it into its configuration file.
    Written,
    /// The server could not write its configuration file.
    Lost {
        /// The error from the server.
        why: String,
    },
}

named_enum! {
    /// An operator's rule for the promotion of one instance.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "snake_case")]
    pub enum Rule {
        /// It is not promoted.
        Never = "never",
        /// It comes before others that are as advanced as it is.
        Prefer = "prefer",
        /// It comes behind them.
        PreferNot = "prefer_not",
    }
    /// The name as it is written in requests and answers.
    pub const fn name;
}

impl Rule {
    /// By its name.
    pub fn by_name(name: &str) -> Option<Self> {
        [Self::Never, Self::Prefer, Self::PreferNot].into_iter().find(|rule| rule.name() == name)
    }
}

/// A rule that was set on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenRule {
    /// The rule.
    pub rule: Rule,
    /// When the rule expires, by the leader's clock.
    pub expires_at: Option<Time>,
}

/// Settings of a group that were changed on request. If present, they override the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GivenSettings {
    /// How many voters must see the master down; 0 is a majority.
    #[serde(skip_serializing_if = "is_default")]
    pub quorum: Option<usize>,
    /// How long a master may be silent until it counts as down.
    #[serde(skip_serializing_if = "is_default")]
    pub max_down_time_ms: Option<u64>,
    /// The time limit of one failover.
    #[serde(skip_serializing_if = "is_default")]
    pub failover_timeout_ms: Option<u64>,
    /// How many replicas are repointed at the same time.
    #[serde(skip_serializing_if = "is_default")]
    pub parallel_syncs: Option<usize>,
}

/// What may be wrong with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
    /// It is down.
    Down,
    /// It answers, and has no link to its master for long.
    Link,
}

/// Whether the program may act on a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The program may act.
    Active,
    /// A failover failed after it had changed something; an operator has to resume the group.
    Halted {
        /// What failed.
        reason: String,
        /// When.
        at: Time,
    },
    /// An operator paused all actions on the group. It is still monitored.
    Paused {
        /// Why, in the operator's words.
        reason: Option<String>,
        /// When it ends by itself.
        until: Option<Time>,
        /// Since when.
        at: Time,
        /// Whether another program acts on it. A master that lasts is then adopted during the pause.
        #[serde(default, skip_serializing_if = "is_default")]
        others_act: bool,
    },
    /// A pause was ended on request: every instance is asked once more, since its master may have been changed by hand,
    /// and then the group is active again.
    Resuming,
}

/// A change of the servers that was decided and is not finished.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Saga {
    /// How far it is.
    pub phase: Phase,
    /// The target: the candidate to be promoted, or the instance to be repaired.
    pub target: Addr,
    /// The process that was elected. An instance that has restarted since then may have lost its data and is not promoted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub target_run_id: Option<Arc<str>>,
    /// When a switchover must have got to its demotion.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deadline: Option<Time>,
    /// The failover was forced, although the master may be alive.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forced: bool,
    /// The offset of the new master at its promotion, if that determines which data other instances may keep.
    #[serde(default, skip_serializing_if = "is_default")]
    pub promoted_at: Option<u64>,
    /// Candidates of this failover that were given up, in order.
    pub attempts: Vec<Attempt>,
    /// Its history entry, which grows with each step.
    pub history: HistoryEntry,
}

/// One candidate that was given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The candidate.
    pub addr: Addr,
    /// Under which epoch.
    pub epoch: u64,
    /// Whether a command may have reached it.
    pub changed: bool,
    /// Why it was given up.
    pub reason: String,
}

/// How far a saga is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It was decided; the command is sent, or will be. In a switchover: no role is changed yet, writes may be paused.
    Decided,
    /// Of a switchover: the old master is being demoted, or was, and the candidate promoted.
    Demoting,
    /// Of a switchover: the candidate did not become master, and the old master is made one again.
    Undoing,
    /// The candidate was seen to be master; the other replicas are being repointed.
    Promoted,
}

/// What an entry of history is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A dead master was replaced.
    Failover,
    /// A dead or doubtful master was replaced on request.
    ManualFailover,
    /// A healthy master was replaced on request.
    Switchover,
    /// An instance that returned as a master was made a replica.
    Demotion,
    /// A replica was pointed at the recorded master.
    Repair,
    /// A master that was made by hand became the recorded one.
    Adoption,
    /// A replica went away, lost its link for long, came back, or was forgotten on request; it is named as the old
    /// master.
    ReplicaEvent,
}

/// How something ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Not yet.
    Running,
    /// As decided.
    Done,
    /// It did not work; the reason says what was left.
    Failed,
    /// A before-failover handler refused.
    Vetoed,
    /// Nothing was changed, because its reason was gone.
    Undone,
}

/// One thing that was done, with what led to it and each step's time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// Unique, and never reused.
    pub id: String,
    /// Which of these it is.
    pub kind: Kind,
    /// The epoch of the last decision in it.
    pub epoch: u64,
    /// The master before.
    pub old_master: Addr,
    /// The master after; `None` if no instance was promoted.
    pub new_master: Option<Addr>,
    /// The name of the diagnosis that led to it.
    pub cause: String,
    /// Its reason, a sentence.
    pub reason: String,
    /// How it ended.
    pub outcome: Outcome,
    /// When it began: the first sign of the fault.
    pub started_at: Time,
    /// When it ended.
    pub finished_at: Option<Time>,
    /// The node that led it.
    pub leader: NodeId,
    /// From the first sign to the verified promotion.
    pub write_gap_ms: Option<f64>,
    /// How far the promoted replica was behind the last known offset of the master, a lower bound; of a demotion, what was
    /// written to the instance while it was a second master.
    pub bytes_possibly_lost: Option<u64>,
    /// Each step with its time.
    pub steps: Vec<Step>,
    /// All candidates, best first, then those that were refused.
    pub ranking: Vec<RankedCandidate>,
}

/// One step, in ms since the first sign of the fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Step {
    /// One of the names that the interface lists.
    pub name: String,
    /// The instance concerned.
    pub addr: Option<Addr>,
    /// When, counted from the start of the entry.
    pub at_ms: f64,
    /// Which node did or saw it.
    pub node: NodeId,
    /// What else there is to say.
    pub note: Option<String>,
}

/// A candidate and its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RankedCandidate {
    /// Which instance.
    pub addr: Addr,
    /// 1 is best; `None` when it was refused.
    pub rank: Option<u32>,
    /// Its priority, when it was ever read.
    pub priority: Option<u32>,
    /// Its offset, when it was ever read.
    pub offset: Option<u64>,
    /// Why it cannot be promoted.
    pub refused: Option<String>,
}
