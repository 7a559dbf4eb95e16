//! Settings and handlers before the start, and the start itself.

use std::sync::Arc;

use arc_swap::ArcSwap;
use failover_core::event::{Answer, Event};
use failover_core::journal::Recorded;
use failover_core::notice::Notice;
use failover_core::record::HookEvent;
use tokio::sync::{broadcast, oneshot, watch};

use crate::auth::{self, Access};
use crate::clock::Clock;
use crate::config::{BrokerKind, Config, ConfigError};
use crate::configured::{
    logins, policies, register, registration_request, watch_names, with_inherited,
};
use crate::doctor::{Examiner, Rounds};
use crate::driver::{Driver, FIRST_REQUEST};
use crate::events::Events;
use crate::feed::Feed;
use crate::front;
use crate::hello;
use crate::hooks::{
    self, Dispatcher, FailoverPlan, HandlerError, HookCall, Hooks, LocalEvents, MasterChange,
    Verdict,
};
#[cfg(feature = "http")]
use crate::http;
use crate::journal::Journal;
use crate::listen::Listener;
use crate::member::{MemberContext, MemberParts};
use crate::notice_log::NoticeLog;
use crate::published::Published;
use crate::redis::{Instances, Logins, ProbeContext, RewriteSchedule};
use crate::reload::{ReloadCallbacks, Reloader};
use crate::requests::Requests;
use crate::resolve::Resolver;
use crate::sentinel::{self, ClientLogins, Endpoint};
use crate::start_error::StartError;
use crate::tasks::Tasks;
use crate::tls::Certificates;

use super::Guard;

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
    /// which [`HookCall::epoch`] shows. No handler delays a failover or another handler.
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

    /// Starts the guard inside the runtime of the caller. When it returns, the configured groups are registered and
    /// shown, though no server may have answered yet.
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
        let certificates =
            config.certificates().map_err(|problem| ConfigError::Invalid(problem.message))?;
        let listener = match &config.addr {
            Some(addr) => Some(
                Listener::open(addr, certificates.as_ref())
                    .await
                    .map_err(|error| StartError::Listen { addr: addr.to_string(), error })?,
            ),
            None => None,
        };
        let endpoint = match &config.sentinel_addr {
            Some(addr) => Some({
                Endpoint::open(addr, &config.sentinel_more_addrs, certificates.as_ref()).await
            }),
            None => None,
        };
        let sentinel_port = endpoint.as_ref().map(Endpoint::port);
        for warning in auth::warning(&config).into_iter().chain(config.unused_certificate_warning())
        {
            tracing::warn!("{warning}");
        }
        let access = Access::new(&config);
        let (events, receivers) = Events::channel();
        let (requests, requests_end) = Requests::channel();
        let stop = Arc::clone(tasks.signal());
        let around = MemberContext {
            clock: Clock::start(),
            resolver: Resolver::new(),
            events,
            requests,
            stop,
            sentinel_port,
        };
        for warning in config.warnings() {
            tracing::warn!("{warning}");
        }
        let wanted = registration_request(&config)?;
        let http_addr = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let member = match config.broker {
            BrokerKind::None => MemberParts::alone(&config, http_addr),
            BrokerKind::Raft | BrokerKind::Zk | BrokerKind::Etcd => {
                MemberParts::start_in_cluster(&config, &around, http_addr, tasks).await?
            }
        };
        let MemberParts { node, broker, broker_events, inbound, node_calls, cluster } = member;
        let MemberContext { clock, resolver, events, requests, stop, .. } = around;
        let published = Published::new(node.clone(), broker.clone(), clock);
        let published = Arc::new(published.with_fronts(!config.fronts.is_empty()));
        let (mut policies, logins) = (policies(&config)?, Logins::new(logins(&config)?));
        policies.told = hooks.wanted();
        let (dispatcher, work) = Dispatcher::open(
            hooks,
            hooks::HookContext {
                node: node.clone(),
                clock,
                broker: broker.clone(),
                events: events.clone(),
                groups: Arc::clone(&published),
                stop: stop.subscribe(),
            },
        );
        tasks.push(tokio::spawn(work));
        tasks.spawn_until_stopped(async move { clock.follow().await });
        let rules = (Arc::new(ArcSwap::from_pointee(policies.clone())), logins.clone());
        let doctor = Examiner::new(clock, resolver.clone(), logins.clone(), Arc::clone(&rules.0));
        let mut first = broker.first_events();
        if first.is_empty() {
            // A leader must be elected before groups can be registered.
            let wanted = with_inherited(wanted, config.masters_state, broker.clone());
            tasks.spawn_until_stopped(register(requests.clone(), wanted, Arc::clone(&published)));
        } else {
            first.extend(wanted.map(|request| Event::Request { id: FIRST_REQUEST, request }));
        }
        let journal = Journal::from_config(&config.journal).map_err(StartError::Store)?;
        let around = ProbeContext {
            clock,
            events: events.clone(),
            broker: broker.clone(),
            resolver: resolver.clone(),
            own_names: std::sync::Mutex::default(),
            rewrite_schedule: RewriteSchedule::default(),
            unannounced: published.unannounced().clone(),
        };
        let reloader = Reloader::new(
            source,
            config.clone(),
            rules.clone(),
            (events.clone(), requests.clone()),
            Arc::clone(&published),
        );
        let driver = Driver {
            fleet: Recorded::new(node, policies, journal),
            clock,
            broker,
            instances: Instances::new(around, logins.clone()).map_err(StartError::System)?,
            events,
            receivers,
            requests: requests_end,
            broker_events,
            inbound,
            node_calls,
            published: Arc::clone(&published),
            hooks: dispatcher.clone(),
            local_events: LocalEvents::default(),
            log: NoticeLog::default(),
            notices: notices.clone(),
        };
        let (answered, answer) = oneshot::channel();
        let (running, ended) = watch::channel(());
        let run = driver.run(first, answered, stop.subscribe());
        tasks.push(tokio::spawn(async move {
            // Dropped when the loop ends, also after a panic.
            let _running = running;
            run.await;
        }));
        // From here on the configured groups are visible. A broker that still looks for a leader gives no answer yet.
        if let Ok(Answer::Refused { message, .. }) = answer.await {
            return Err(StartError::Groups(message));
        }
        let feed = Feed::open(Arc::clone(&published), &notices);
        tasks.spawn_until_stopped(hello::follow(feed, Arc::clone(&published), rules.1.clone()));
        let names = watch_names(config.groups.clone(), Arc::clone(&published));
        tasks.spawn_until_stopped(names);
        let rounds = Rounds::new(doctor.clone(), Arc::clone(&published), cluster.clone());
        tasks.spawn_until_stopped(rounds.run());
        if let Some(endpoint) = endpoint {
            let context = sentinel::SentinelState::new(
                Arc::clone(&published),
                requests.clone(),
                cluster.clone(),
                rules,
                resolver,
                ClientLogins::new(
                    config.sentinel_password_file.clone(),
                    config.sentinel_users.clone(),
                    access.clone(),
                ),
                dispatcher.views().clone(),
            )
            .announcing(config.sentinel_announce_addr.clone());
            let serve = sentinel::serve(endpoint, context, notices.clone(), stop.subscribe());
            tasks.push(tokio::spawn(serve));
        }
        if !config.fronts.is_empty() {
            let mut fronts = Vec::new();
            for front in config.fronts.clone() {
                let (serving, updater) = front::for_group(&front, &logins);
                let feed = Feed::open(Arc::clone(&published), &notices);
                tasks.spawn_until_stopped(updater.follow(feed, front.group.clone()));
                fronts.push((front, serving));
            }
            let (stopped, counter) = (stop.subscribe(), Arc::clone(&published.connections().front));
            tasks.push(tokio::task::spawn_blocking(move || {
                let certificates = certificates.map(Certificates::without_login);
                front::serve(fronts, true, certificates.as_ref(), &counter, stopped);
            }));
        }
        #[cfg(feature = "http")]
        let http = http::ApiState::new(Arc::clone(&published), requests.clone(), cluster, doctor)
            .with_hooks(dispatcher.views().clone())
            .with_names(&config.http_names)
            .with_access(access)
            .with_notices(notices.clone())
            .with_reloader(reloader.clone());
        #[cfg(feature = "http")]
        tasks.spawn_until_stopped(http.clone().count_events());
        #[cfg(feature = "http")]
        if let Some(listener) = listener {
            let mut stopped = stop.subscribe();
            tasks.push(tokio::spawn(http::serve(listener, http.clone(), async move {
                let _ = stopped.wait_for(|stop| *stop).await;
            })));
        }
        // Without HTTP there is no listener, see `Config::validate`.
        #[cfg(not(feature = "http"))]
        drop((listener, cluster, doctor));
        Ok(Guard {
            requests,
            reloader,
            published,
            logins,
            dispatcher,
            notices,
            tasks: std::mem::take(tasks),
            ended,
            http_addr,
            sentinel_port,
            #[cfg(feature = "http")]
            http,
        })
    }
}
