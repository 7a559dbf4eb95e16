//! The interface of etcd and ZooKeeper: small values under paths, a session that keeps some of them alive, writes that
//! succeed only while a candidate leads, and news of every change.

use std::time::Duration;

use super::etcd::{self, EtcdSession};
use super::zk::{self, ZkSession};
use super::{Where, Who};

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
    Whole { items: Vec<(String, Item)>, index: u64 },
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
    pub(super) fn weight(&self) -> usize {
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
    Nothing,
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

/// A session of this node. Values that it announced end with it.
#[derive(Debug)]
pub(super) enum StoreSession {
    Zk(ZkSession),
    Etcd(EtcdSession),
}

/// The source of news.
#[derive(Debug)]
pub(super) enum StoreWatch {
    Zk(zk::ZkWatch),
    Etcd(etcd::EtcdWatch),
}

impl StoreSession {
    /// Opens a session.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn open(place: &Where) -> Result<(Self, StoreWatch), String> {
        match place {
            Where::Zk(place) => {
                let (session, watch) = ZkSession::open(place).await?;
                Ok((Self::Zk(session), StoreWatch::Zk(watch)))
            }
            Where::Etcd(place) => {
                let (session, watch) = EtcdSession::open(place).await?;
                Ok((Self::Etcd(session), StoreWatch::Etcd(watch)))
            }
        }
    }

    /// Creates the values that must exist before any write, if the store needs that.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn prepare(&self) -> Result<(), String> {
        match self {
            Self::Zk(zk) => zk.prepare().await,
            Self::Etcd(_) => Ok(()),
        }
    }

    /// Announces a node for the time of the session, and returns its candidacy.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn announce(&self, who: &Who) -> Result<Candidacy, String> {
        match self {
            Self::Zk(zk) => zk.announce(who).await,
            Self::Etcd(etcd) => etcd.announce(who).await,
        }
    }

    /// How long no other node can lead, counted from when an acknowledged renewal was sent.
    pub(super) fn lease(&self) -> Duration {
        match self {
            Self::Zk(zk) => zk.lease(),
            Self::Etcd(etcd) => etcd.lease(),
        }
    }

    /// How often the session is renewed.
    pub(super) fn renewal_interval(&self) -> Duration {
        match self {
            Self::Zk(zk) => zk.renewal_interval(),
            Self::Etcd(etcd) => etcd.renewal_interval(),
        }
    }

    /// Renews the session. For a leader this also proves that it still leads.
    ///
    /// # Errors
    /// If the renewal was not acknowledged.
    pub(super) async fn renew(&self, leads: Option<&Candidacy>) -> Result<(), NotWritten> {
        match self {
            Self::Zk(zk) => zk.renew(leads).await,
            Self::Etcd(etcd) => etcd.renew().await,
        }
    }

    /// Writes all parts or none, and returns the number of the change.
    ///
    /// # Errors
    /// If nothing was written, or the outcome is unknown.
    pub(super) async fn write(
        &self,
        fence: Option<&Candidacy>,
        ops: &[Op],
    ) -> Result<u64, NotWritten> {
        match self {
            Self::Zk(zk) => zk.write(fence, ops).await,
            Self::Etcd(etcd) => etcd.write(fence, ops).await,
        }
    }

    /// The new version of a value after the write with this number.
    pub(super) fn version_after(&self, expect: Expect, index: u64) -> u64 {
        match self {
            Self::Zk(_) => match expect {
                Expect::Version(version) => version + 1,
                Expect::Nothing | Expect::Anything => 0,
            },
            Self::Etcd(_) => index,
        }
    }

    /// The candidate that leads now. The answer is never older than the question.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn leader_now(&self) -> Result<Option<u64>, String> {
        match self {
            Self::Zk(zk) => zk.leader_now().await,
            Self::Etcd(etcd) => etcd.leader_now().await,
        }
    }

    /// Ends the session, so that others do not have to wait until it expires.
    pub(super) async fn close(&self) {
        match self {
            Self::Zk(zk) => zk.close().await,
            Self::Etcd(etcd) => etcd.close().await,
        }
    }
}

impl StoreWatch {
    /// Waits for the next news.
    pub(super) async fn next(&mut self) -> StoreNews {
        match self {
            Self::Zk(zk) => zk.next().await,
            Self::Etcd(etcd) => etcd.next().await,
        }
    }

    /// Reads all values, as [`StoreNews::Whole`]. Later changes follow as news.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn load(&mut self) -> Result<StoreNews, String> {
        match self {
            Self::Zk(zk) => zk.load().await,
            Self::Etcd(etcd) => etcd.load().await,
        }
    }
}
