//! The settings of a server that the doctor reads.

use crate::redis::CommandSet;

/// A parameter that is read with `CONFIG GET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Parameter {
    AnnounceIp,
    AppendOnly,
    BacklogSize,
    Bind,
    Databases,
    DisklessLoad,
    IgnoreMaxmemory,
    KeyspaceEvents,
    MasterAuth,
    MasterUser,
    MaxClients,
    MaxMemory,
    MaxMemoryPolicy,
    MinReplicas,
    MinReplicasMaxLag,
    OutputBufferLimit,
    PingPeriod,
    Port,
    ProtectedMode,
    ReadOnly,
    ReplTimeout,
    RequirePass,
    Save,
    ScriptTimeLimit,
    ServeStaleData,
    StopWritesOnError,
    TlsPort,
    TlsReplication,
}

impl Parameter {
    pub(super) const ALL: [Self; 28] = [
        Self::AnnounceIp,
        Self::AppendOnly,
        Self::BacklogSize,
        Self::Bind,
        Self::Databases,
        Self::DisklessLoad,
        Self::IgnoreMaxmemory,
        Self::KeyspaceEvents,
        Self::MasterAuth,
        Self::MasterUser,
        Self::MaxClients,
        Self::MaxMemory,
        Self::MaxMemoryPolicy,
        Self::MinReplicas,
        Self::MinReplicasMaxLag,
        Self::OutputBufferLimit,
        Self::PingPeriod,
        Self::Port,
        Self::ProtectedMode,
        Self::ReadOnly,
        Self::ReplTimeout,
        Self::RequirePass,
        Self::Save,
        Self::ScriptTimeLimit,
        Self::ServeStaleData,
        Self::StopWritesOnError,
        Self::TlsPort,
        Self::TlsReplication,
    ];

    fn modern_name(self) -> &'static str {
        match self {
            Self::AnnounceIp => "replica-announce-ip",
            Self::AppendOnly => "appendonly",
            Self::BacklogSize => "repl-backlog-size",
            Self::Bind => "bind",
            Self::Databases => "databases",
            Self::DisklessLoad => "repl-diskless-load",
            Self::IgnoreMaxmemory => "replica-ignore-maxmemory",
            Self::KeyspaceEvents => "notify-keyspace-events",
            Self::MasterAuth => "masterauth",
            Self::MasterUser => "masteruser",
            Self::MaxClients => "maxclients",
            Self::MaxMemory => "maxmemory",
            Self::MaxMemoryPolicy => "maxmemory-policy",
            Self::MinReplicas => "min-replicas-to-write",
            Self::MinReplicasMaxLag => "min-replicas-max-lag",
            Self::OutputBufferLimit => "client-output-buffer-limit",
            Self::PingPeriod => "repl-ping-replica-period",
            Self::Port => "port",
            Self::ProtectedMode => "protected-mode",
            Self::ReadOnly => "replica-read-only",
            Self::ReplTimeout => "repl-timeout",
            Self::RequirePass => "requirepass",
            Self::Save => "save",
            // Newer servers call it busy-reply-threshold, and know both names.
            Self::ScriptTimeLimit => "lua-time-limit",
            Self::ServeStaleData => "replica-serve-stale-data",
            Self::StopWritesOnError => "stop-writes-on-bgsave-error",
            Self::TlsPort => "tls-port",
            Self::TlsReplication => "tls-replication",
        }
    }

    /// The name of the parameter on this server.
    pub(super) fn name(self, words: &CommandSet) -> String {
        self.modern_name().replace("replica", words.replica_term)
    }

    pub(super) fn is_password(self) -> bool {
        matches!(self, Self::MasterAuth | Self::RequirePass)
    }
}
