//! The API for host programs, with all functions of the daemon.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::NodeId;
use failover_core::notice::Notice;
use failover_core::view::GroupView;
use tokio::sync::{broadcast, watch};

use crate::cluster::Cluster;
use crate::config::{Config, FrontConfig};
use crate::feed::Feed;
use crate::front::{Front, for_group};
use crate::hooks::{Dispatcher, HookView, Hooks};
#[cfg(feature = "http")]
use crate::http;
use crate::published::Published;
use crate::redis::Logins;
use crate::reload::Reloader;
use crate::requests::Requests;
use crate::tasks::{Tasks, until_stopped};

mod builder;
mod engine;
mod interfaces;
mod requests;

pub use builder::Builder;

/// Maximum number of notices that a subscriber may be behind. After that it loses the oldest.
const NOTICES_MAX: usize = 1024;

/// Maximum time that `stop` waits for running hooks.
const HOOKS_STOP_LIMIT: Duration = Duration::from_secs(5);

/// A running guard. If it is dropped without [`Guard::stop`], it ends a moment later, even in the middle of a switchover.
#[derive(Debug)]
pub struct Guard {
    requests: Requests,
    reloader: Reloader,
    published: Arc<Published>,
    cluster: Cluster,
    logins: Logins,
    dispatcher: Dispatcher,
    notices: broadcast::Sender<Notice>,
    tasks: Tasks,
    ended: watch::Receiver<()>,
    http_addr: Option<SocketAddr>,
    sentinel_port: Option<u16>,
    #[cfg(feature = "http")]
    http: http::ApiState,
}

impl Guard {
    /// Starts to set up a guard.
    pub fn builder(config: Config) -> Builder {
        let (notices, _) = broadcast::channel(NOTICES_MAX);
        Builder { config, hooks: Hooks::default(), notices, source: None }
    }

    /// The recorded masters of all groups, sorted by the names of the groups.
    pub fn masters(&self) -> Vec<Addr> {
        self.published.groups().iter().map(|group| group.master.clone()).collect()
    }

    /// All groups as they are now. Reads a snapshot and asks no server.
    pub fn groups(&self) -> Vec<Arc<GroupView>> {
        self.published.groups()
    }

    /// One group, by its name or its master's address. Reads a snapshot and asks no server.
    ///
    /// ```no_run
    /// # use redis_failover::{Addr, Guard};
    /// # fn dial(_: &Addr) {}
    /// # fn example(guard: &Guard) {
    /// if let Some(group) = guard.group("sessions") {
    ///     dial(&group.master);
    /// }
    /// # }
    /// ```
    pub fn group(&self, name_or_master: &str) -> Option<Arc<GroupView>> {
        self.published.group(name_or_master)
    }

    /// Creates a front that forwards Redis clients to the servers of the named group, across changes of master. Pass it the
    /// connections that you accept; it does not use [`FrontConfig::listen`]. It keeps the last master if the group is removed.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    ///
    /// # Examples
    /// ```no_run
    /// # use redis_failover::{Guard, config::FrontConfig};
    /// # async fn example(guard: &Guard) -> Result<(), Box<dyn std::error::Error>> {
    /// let front = guard.front(&FrontConfig::new("127.0.0.1:0".parse()?, "sessions"));
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:6379").await?;
    /// while let Ok((client, _)) = listener.accept().await {
    ///     tokio::spawn(front.carry(client));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn front(&self, config: &FrontConfig) -> Front {
        let (front, updater) = for_group(config, &self.logins);
        let feed = Feed::open(Arc::clone(&self.published), &self.notices);
        let follow = updater.follow(self.cluster.clone(), feed, config.group.clone());
        drop(until_stopped(self.tasks.signal(), follow));
        front
    }

    /// All notices from now on. A receiver that is too slow loses the oldest, and is told how many.
    pub fn subscribe(&self) -> broadcast::Receiver<Notice> {
        self.notices.subscribe()
    }

    /// All hooks of this node and their state: handlers in the order of their registration, then scripts and webhooks.
    /// The same as `GET /v1/hooks`.
    pub fn hooks(&self) -> Vec<HookView> {
        self.dispatcher.views().all()
    }

    /// The routes that are served at [`Config::addr`], for a server of the host: the page, `/master` and everything
    /// below `/v1`. They can change masters, and need a login only if [`Config::operate_tokens_file`] or
    /// [`Config::read_tokens_file`] is set. Stop serving them with the guard: afterwards they show its last state.
    ///
    /// ```no_run
    /// # use redis_failover::Guard;
    /// # fn example(guard: &Guard) -> axum::Router {
    /// axum::Router::new().nest("/redis", guard.router())
    /// # }
    /// ```
    #[cfg(feature = "http")]
    #[cfg_attr(docsrs, doc(cfg(feature = "http")))]
    pub fn router(&self) -> axum::Router {
        http::router(self.http.clone())
    }

    /// Reads the settings again, if the host has set [`Builder::reload_with`].
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    /// The published state of this node and its groups.
    pub(crate) fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published)
    }

    /// The cluster of this node.
    pub(crate) fn cluster(&self) -> Cluster {
        self.cluster.clone()
    }

    /// The leader, as far as this node knows; `None` if no leader is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.published.leader()
    }

    /// The name of this node.
    pub fn node(&self) -> NodeId {
        self.published.node().clone()
    }

    /// The address of the HTTP API, with the real port.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http_addr
    }

    /// The port for Sentinel clients, also while another program still uses it; `None` without
    /// [`Config::sentinel_addr`].
    pub fn sentinel_port(&self) -> Option<u16> {
        self.sentinel_port
    }

    /// Completes when the guard has ended because of an internal failure, and not because of `stop`. Nothing is
    /// monitored from then on: start another guard, or end the process so that its supervisor restarts it.
    pub async fn ended(&self) {
        let mut ended = self.ended.clone();
        while ended.changed().await.is_ok() {}
    }

    /// Stops the guard, and returns when everything has ended. First it waits for requested switchovers and failovers that
    /// are in progress, for at most 6 s. Then it waits for running hooks, and for those that have not run for an event yet, for
    /// at most 5 s. After that the servers stay as they are.
    pub async fn stop(mut self) {
        self.requests.finish_replacements().await;
        self.dispatcher.finish(HOOKS_STOP_LIMIT).await;
        self.tasks.stop().await;
    }
}
