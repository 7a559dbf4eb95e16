//! Where a cluster is stored in ZooKeeper.

use std::time::Duration;

use secrecy::SecretString;

use crate::config::ZkConfig;
use crate::resolve::LastAnswers;
use crate::tls::Outgoing;
use crate::watched_files::FileFault;

/// A ZooKeeper ensemble and a base path in it.
#[derive(Clone, Debug)]
pub(crate) struct ZkPlace {
    /// `host:port`, each.
    pub(crate) servers: Vec<String>,
    /// How connections to them are encrypted; `None`: not at all.
    pub(crate) tls: Option<Outgoing>,
    /// The node below which everything is stored.
    pub(crate) base: String,
    /// The requested time-out; the servers may grant another one.
    pub(crate) session_timeout: Duration,
    /// User and password (`digest`).
    pub(crate) login: Option<(String, SecretString)>,
    /// Outlives the sessions, so that a new one can use the addresses that were found before.
    pub(crate) names: LastAnswers,
    #[cfg(not(redis_failover_no_zookeeper))]
    pub(super) last_session: super::zk::LastSession,
}

impl ZkPlace {
    /// The place that a configuration names.
    pub(crate) fn of(config: &ZkConfig) -> Result<Self, FileFault> {
        Ok(Self {
            servers: config.servers(),
            tls: config.outgoing()?,
            base: config.base(),
            session_timeout: config.session_timeout,
            login: config.user.clone().zip(config.password.clone()),
            names: LastAnswers::default(),
            #[cfg(not(redis_failover_no_zookeeper))]
            last_session: super::zk::LastSession::default(),
        })
    }
}
