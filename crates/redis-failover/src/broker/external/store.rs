//! What etcd and ZooKeeper have in common: small values under paths, writes that succeed only while a candidate leads,
//! and news of every change.

/// Maximum number of operations in one write. The default of etcd is 128.
pub(super) const OPS_MAX: usize = 120;
/// Maximum length of one write in bytes. The default of ZooKeeper is 1 MiB, that of etcd 1.5 MiB.
pub(super) const WRITE_BYTES_MAX: usize = 900_000;

/// A stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) value: Vec<u8>,
    /// The change of the store that created it. These numbers only grow.
    pub(super) created: u64,
    /// Changes with every write of the value.
    pub(super) version: u64,
    /// The change of the store that wrote it last.
    pub(super) changed: u64,
}

/// A path and its present value; `None` if it was deleted.
pub(super) type Update = (String, Option<Item>);

/// News from the store.
#[derive(Debug)]
pub(super) enum StoreNews {
    /// All values. They replace everything that was known.
    AllValues { items: Vec<(String, Item)>, index: u64 },
    /// All changes up to this one.
    Changed { updates: Vec<Update>, index: u64 },
    /// The connection was restored, and all values have to be read again.
    Reconnected,
    /// The session ended, for this reason.
    Lost(String),
}

/// One part of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Put {
        path: String,
        value: Vec<u8>,
        expect: Expect,
    },
    Delete {
        path: String,
    },
    /// Deletes a value and everything below it.
    DeleteTree {
        path: String,
        below: Vec<String>,
    },
}

impl Op {
    /// The maximum number of operations that it counts as.
    pub(super) fn op_count(&self) -> usize {
        match self {
            Self::Put { .. } | Self::Delete { .. } => 1,
            Self::DeleteTree { .. } => 2,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        // The path, and what the protocols add.
        const FRAME_BYTES: usize = 64;
        match self {
            Self::Put { path, value, .. } => path.len() + value.len() + FRAME_BYTES,
            Self::Delete { path } => path.len() + FRAME_BYTES,
            Self::DeleteTree { path, below } => {
                let below: usize = below.iter().map(|path| path.len() + FRAME_BYTES).sum();
                path.len() + FRAME_BYTES + below
            }
        }
    }
}

/// The condition for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expect {
    Absent,
    Version(u64),
    /// No condition. Only for values that exist since the first session.
    Anything,
}

/// The candidate that a write belongs to. The write succeeds only while this candidate leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidacy {
    pub(super) path: String,
    pub(super) created: u64,
}

/// Why a write did not succeed, or may not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NotWritten {
    /// Nothing was written, because the candidate no longer leads.
    Fenced,
    /// Nothing was written, because the condition was not met.
    Conflict,
    /// Nothing was written, for this reason.
    Refused(String),
    /// The outcome is unknown, for this reason. The write may still happen.
    Unknown(String),
}
