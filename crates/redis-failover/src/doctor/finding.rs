//! The findings of the doctor, in the format of the API.

use failover_core::addr::Addr;
use serde::Serialize;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum FindingSeverity {
    /// A failover would fail or lose more data than necessary, or writes would be refused after it.
    Error,
    /// A failover may fail, lose data or behave unexpectedly.
    Warning,
    /// Information that needs no action.
    Info,
}

/// Names a finding for programs; people read its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FindingCode"))]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Halted,
    Paused,
    Diagnosis,
    SingleNode,
    TwoNodes,
    QuorumOfAll,
    QuorumBelowMajority,
    LongDownTime,
    NodeUnreachable,
    ClusterProblem,
    DistantNode,
    NodesOnOneHost,
    LoopbackAddress,
    NoReplica,
    OneReplica,
    AllPrioritiesZero,
    RulesExcludeAll,
    LocationsExcludeAll,
    NoCandidate,
    NotEligible,
    InstancesOnOneHost,
    ChainedReplica,
    UnknownInstance,
    NoAnswer,
    NoNewConnections,
    DistantServer,
    AnnouncedAddressUnreachable,
    SharedName,
    LoginRefused,
    ProtectedMode,
    PasswordMismatch,
    TlsMismatch,
    CertificateExpires,
    MissingRights,
    MissingCommand,
    OtherMonitor,
    NothingOnDisk,
    CannotSave,
    NoConfigFile,
    BacklogTooSmall,
    BufferBelowBacklog,
    SlowPing,
    ScriptLooksHung,
    TimeoutBelowPing,
    WritableReplica,
    StaleDataRefused,
    MinReplicasTooHigh,
    LoadFlushesFirst,
    LessMemory,
    ReplicaEvicts,
    FewerClients,
    SettingsDiffer,
    UsersDiffer,
    MissingModules,
    VersionsApart,
    UnsupportedServer,
    NotAsked,
}

/// A problem that would make a failover fail, lose data or behave unexpectedly, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Finding {
    pub(crate) code: Code,
    pub(crate) severity: FindingSeverity,
    /// The instance that it is about; `None`: the group or the nodes as a whole.
    pub(crate) addr: Option<Addr>,
    pub(crate) message: String,
    pub(crate) fix: String,
}

impl Finding {
    /// Whether this problem would make a failover fail and is not already shown by the diagnosis.
    pub(super) fn is_hidden_error(&self) -> bool {
        self.severity == FindingSeverity::Error
            && !matches!(
                self.code,
                Code::Halted
                    | Code::Paused
                    | Code::Diagnosis
                    | Code::NoReplica
                    | Code::NoCandidate
                    | Code::NotEligible
                    | Code::NoAnswer
            )
    }

    pub(super) fn new(
        severity: FindingSeverity,
        code: Code,
        addr: Option<&Addr>,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let (message, fix) = (message.into(), fix.into());
        Self { code, severity, addr: addr.cloned(), message, fix }
    }

    pub(super) fn error(
        code: Code,
        addr: &Addr,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self::new(FindingSeverity::Error, code, Some(addr), message, fix)
    }

    pub(super) fn warning(
        code: Code,
        addr: &Addr,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self::new(FindingSeverity::Warning, code, Some(addr), message, fix)
    }
}

/// The worst first, then the group as a whole, then by instance.
pub(super) fn sort(findings: &mut [Finding]) {
    findings.sort_by(|one, other| {
        let key = |finding: &Finding| (finding.severity, finding.addr.clone(), finding.code);
        key(one).cmp(&key(other))
    });
}
