//! Settings and handlers before the start, and the order of the start: listeners, engine, interfaces.

use std::sync::Arc;

use failover_core::notice::Notice;
use failover_core::record::HookEvent;
use tokio::sync::broadcast;

use super::Guard;
use super::engine::Engine;
use super::interfaces::Listeners;
use crate::auth;
use crate::config::{Config, ConfigError};
use crate::hooks::{self, FailoverPlan, HandlerError, HookCall, Hooks, MasterChange, Verdict};
use crate::reload::ReloadCallbacks;
use crate::start_error::StartError;
use crate::tasks::Tasks;

/// Collects settings and handlers before the start.
///
/// ```no_run
/// use redis_failover::{Guard, Verdict, config::Config};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let config = Config { addr: None, ..Config::default() };
/// let guard = Guard::builder(config)
///     .before_failover(|plan| async move {
///         println!("{} would replace {}", plan.candidate, plan.old_master);
///         Ok(Verdict::Allow)
///     })
///     .after_failover(|change| async move {
///         println!("{} is the master of {} now", change.new_master, change.group);
///         Ok(())
///     })
///     .start()
///     .await?;
/// guard.add_masters(vec!["127.0.0.1:6379".parse()?]).await?;
/// println!("{:?}", guard.masters());
/// guard.stop().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Builder {
    pub(super) config: Config,
    pub(super) hooks: Hooks,
    pub(super) notices: broadcast::Sender<Notice>,
    pub(super) source: Option<ReloadCallbacks>,
}

impl Builder {
    /// Registers a handler that the leader asks before it decides a failover. Handlers are asked in the order of their
    /// registration, all of them within `before_failover_timeout`. Only a veto stops the failover. An error, a panic or
    /// a time-out is logged and ignored.
    #[must_use]
    pub fn before_failover<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(FailoverPlan) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Verdict, HandlerError>> + Send + 'static,
    {
        self.hooks.add_before(handler);
        self
    }

    /// Registers a handler that the leader calls after a change of master, by a failover, a switchover or by hand. The
    /// change is verified, recorded and visible to clients by then. This is [`Builder::on`] for these events. To hear
    /// of changes on every node, subscribe.
    #[must_use]
    pub fn after_failover<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(MasterChange) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.hooks.add_after(handler);
        self
    }

    /// Registers a handler that the leader calls when something happened.
    ///
    /// It is called at least once for each event. After an error, a panic or a time-out of 60 s it is called again,
    /// after 1 s, 2 s, 4 s and so on up to every 5 minutes, for a day. If this node ends or loses the leadership, the
    /// next leader calls its own handler. Both may do so; the calls have the same [`HookCall::id`] then. Events of one
    /// group come one at a time, and the first attempts are in order. A repeated call may come after a newer event,
    /// which [`HookCall::epoch`] shows. No handler delays a failover or another handler, as long as it does not block
    /// its thread. For [`HookEvent::BeforeFailover`] it is never called: use [`Self::before_failover`].
    ///
    /// ```no_run
    /// # use redis_failover::{Guard, HookEvent, config::Config};
    /// let builder = Guard::builder(Config::default()).on(
    ///     [HookEvent::Halted, HookEvent::FailoverFailed],
    ///     |call| async move {
    ///         eprintln!("somebody has to look at {:?}: {}", call.group, call.reason);
    ///         Ok(())
    ///     },
    /// );
    /// ```
    #[must_use]
    pub fn on<F, Fut>(mut self, events: impl IntoIterator<Item = HookEvent>, handler: F) -> Self
    where
        F: Fn(HookCall) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.hooks.add(events, handler);
        self
    }

    /// Registers a proxy that the leader points at each new master.
    #[must_use]
    pub fn proxy(mut self, proxy: impl hooks::Proxy) -> Self {
        self.hooks.add_proxy(proxy);
        self
    }

    /// Lets [`Guard::reloader`] and `POST /v1/reload` read the settings again, with `read`. `taken` is called with the
    /// new settings, so that the host can change its own part, such as the level of its log.
    #[must_use]
    pub fn reload_with(
        mut self,
        read: impl Fn() -> Result<Config, ConfigError> + Send + Sync + 'static,
        taken: impl Fn(&Config) + Send + Sync + 'static,
    ) -> Self {
        self.source = Some(ReloadCallbacks { read: Arc::new(read), on_reloaded: Arc::new(taken) });
        self
    }

    /// All notices from the start on. [`Guard::subscribe`] misses those before its call.
    pub fn subscribe(&self) -> broadcast::Receiver<Notice> {
        self.notices.subscribe()
    }

    /// Starts the guard inside the runtime of the caller. Without a broker, the configured groups are shown when it
    /// returns, though no server may have answered yet. With a broker they appear later, when a node leads.
    ///
    /// Each instance needs a connection, and a second one while its state is in doubt. The limit of open files
    /// (`RLIMIT_NOFILE`) belongs to the host and is not changed: raise it before the start, as the program does. Groups
    /// that do not fit below it are refused.
    ///
    /// # Errors
    /// If the settings contradict each other, the configured groups do not fit into this process, or the address for
    /// HTTP is in use. Nothing keeps running then.
    pub async fn start(self) -> Result<Guard, StartError> {
        let mut tasks = Tasks::default();
        let started = self.start_tasks(&mut tasks).await;
        if started.is_err() {
            tasks.stop().await;
        }
        started
    }

    /// On success the guard takes `tasks`. After an error it has those that were started.
    async fn start_tasks(self, tasks: &mut Tasks) -> Result<Guard, StartError> {
        let Self { mut config, mut hooks, notices, source } = self;
        config.validate()?;
        config.derive_values();
        hooks.add_configured(&config).map_err(StartError::Hooks)?;
        let listeners = Listeners::open(&config).await?;
        let warnings =
            auth::warning(&config).into_iter().chain(config.unused_certificate_warning());
        for warning in warnings.chain(config.warnings()) {
            tracing::warn!("{warning}");
        }
        let (http_addr, sentinel_port) = (listeners.http_addr(), listeners.sentinel_port());
        let engine =
            Engine::start(&config, hooks, notices, source, (http_addr, sentinel_port), tasks)
                .await?;
        engine.start_followers(&config, tasks);
        #[cfg_attr(not(feature = "http"), expect(unused_variables))]
        let served = listeners.serve(&config, &engine, tasks);
        Ok(Guard {
            requests: engine.requests,
            reloader: engine.reloader,
            published: engine.published,
            cluster: engine.cluster,
            logins: engine.logins,
            dispatcher: engine.dispatcher,
            notices: engine.notices,
            tasks: std::mem::take(tasks),
            ended: engine.ended,
            http_addr,
            sentinel_port,
            #[cfg(feature = "http")]
            http: served.http,
        })
    }
}
