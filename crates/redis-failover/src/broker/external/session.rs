//! A session with etcd or ZooKeeper, and its news: passes each call to the store that is used.

#![cfg_attr(
    redis_failover_no_zookeeper,
    expect(unused_variables, clippy::unused_async, reason = "only ZooKeeper needs them")
)]

use std::time::Duration;

use super::etcd::{self, EtcdSession};
use super::store::{Candidacy, Expect, NotWritten, Op, StoreNews};
#[cfg(not(redis_failover_no_zookeeper))]
use super::zk::{self, ZkSession};
use super::{OwnNode, StorePlace};

/// A session of this node. Values that it announced end with it.
#[derive(Debug)]
pub(super) enum StoreSession {
    #[cfg(not(redis_failover_no_zookeeper))]
    Zk(Box<ZkSession>),
    Etcd(EtcdSession),
}

/// The source of news.
#[derive(Debug)]
pub(super) enum StoreWatch {
    #[cfg(not(redis_failover_no_zookeeper))]
    Zk(zk::ZkWatch),
    Etcd(etcd::EtcdWatch),
}

impl StoreSession {
    /// Opens a session.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn open(place: &StorePlace) -> Result<(Self, StoreWatch), String> {
        match place {
            #[cfg(not(redis_failover_no_zookeeper))]
            StorePlace::Zk(place) => {
                let (session, watch) = ZkSession::open(place).await?;
                Ok((Self::Zk(Box::new(session)), StoreWatch::Zk(watch)))
            }
            #[cfg(redis_failover_no_zookeeper)]
            StorePlace::Zk(_) => Err("this build has no client for ZooKeeper".to_owned()),
            StorePlace::Etcd(place) => {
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
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.prepare().await,
            Self::Etcd(_) => Ok(()),
        }
    }

    /// Announces a node for the time of the session, and returns its candidacy.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn announce(&self, who: &OwnNode) -> Result<Candidacy, String> {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.announce(who).await,
            Self::Etcd(etcd) => etcd.announce(who).await,
        }
    }

    /// How long no other node can lead, counted from when an acknowledged renewal was sent.
    pub(super) fn lease(&self) -> Duration {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.lease(),
            Self::Etcd(etcd) => etcd.lease(),
        }
    }

    /// How often the session is renewed.
    pub(super) fn renewal_interval(&self) -> Duration {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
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
            #[cfg(not(redis_failover_no_zookeeper))]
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
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.write(fence, ops).await,
            Self::Etcd(etcd) => etcd.write(fence, ops).await,
        }
    }

    /// Why the store would refuse a write; `None` if it would accept it. Stores nothing.
    ///
    /// # Errors
    /// Why that is not known, as a sentence.
    pub(super) async fn why_not_writable(&self) -> Result<Option<String>, String> {
        match self {
            // A ZooKeeper whose disk is full stops, and then the session shows it.
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(_) => Ok(None),
            Self::Etcd(etcd) => etcd.why_not_writable().await,
        }
    }

    /// The new version of a value after the write with this number.
    pub(super) fn version_after(&self, expect: Expect, index: u64) -> u64 {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(_) => match expect {
                Expect::Version(version) => version + 1,
                Expect::Absent | Expect::Anything => 0,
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
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.leader_now().await,
            Self::Etcd(etcd) => etcd.leader_now().await,
        }
    }

    /// Ends the session, so that others do not have to wait until it expires.
    pub(super) async fn close(&self) {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.close().await,
            Self::Etcd(etcd) => etcd.close().await,
        }
    }
}

impl StoreWatch {
    /// Waits for the next news.
    pub(super) async fn next(&mut self) -> StoreNews {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.next().await,
            Self::Etcd(etcd) => etcd.next().await,
        }
    }

    /// Reads all values, as [`StoreNews::AllValues`]. Later changes follow as news.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub(super) async fn load(&mut self) -> Result<StoreNews, String> {
        match self {
            #[cfg(not(redis_failover_no_zookeeper))]
            Self::Zk(zk) => zk.load().await,
            Self::Etcd(etcd) => etcd.load().await,
        }
    }
}
