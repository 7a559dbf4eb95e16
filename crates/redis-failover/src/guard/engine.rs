//! Starts the part of a node that decides and acts: its broker, its hooks and the loop.

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use failover_core::event::{Answer, Event, Request};
use failover_core::fleet::Policies;
use failover_core::journal::Recorded;
use failover_core::notice::Notice;
use tokio::sync::{broadcast, oneshot, watch};

use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::config::{BrokerKind, Config};
use crate::configured::{
    logins, policies, register, registration_request, watch_names, with_inherited,
};
use crate::doctor::{Examiner, Rounds};
use crate::driver::{Driver, FIRST_REQUEST};
use crate::events::Events;
use crate::feed::Feed;
use crate::hello;
use crate::hooks::{Dispatcher, HookContext, Hooks, LocalEvents};
use crate::journal::Journal;
use crate::member::{MemberContext, MemberParts};
use crate::notice_log::NoticeLog;
use crate::published::Published;
use crate::redis::{Instances, Logins, ProbeContext, RewriteSchedule};
use crate::reload::{ReloadCallbacks, Reloader};
use crate::requests::Requests;
use crate::resolve::Resolver;
use crate::start_error::StartError;
use crate::tasks::Tasks;

/// What the interfaces and the host use of a running engine.
pub(super) struct Engine {
    pub(super) published: Arc<Published>,
    pub(super) notices: broadcast::Sender<Notice>,
    pub(super) requests: Requests,
    pub(super) cluster: Cluster,
    pub(super) policies: Arc<ArcSwap<Policies>>,
    pub(super) logins: Logins,
    pub(super) resolver: Resolver,
    pub(super) doctor: Examiner,
    pub(super) dispatcher: Dispatcher,
    pub(super) reloader: Reloader,
    /// Closed when the loop has ended.
    pub(super) ended: watch::Receiver<()>,
}

impl Engine {
    /// Returns when the configured groups are shown, unless the broker still looks for a leader. The other nodes are told of
    /// `http_addr` and `sentinel_port`.
    pub(super) async fn start(
        config: &Config,
        hooks: Hooks,
        notices: broadcast::Sender<Notice>,
        source: Option<ReloadCallbacks>,
        (http_addr, sentinel_port): (Option<SocketAddr>, Option<u16>),
        tasks: &mut Tasks,
    ) -> Result<Self, StartError> {
        let wanted = registration_request(config)?;
        let (events, receivers) = Events::channel();
        let (requests, requests_end) = Requests::channel();
        let (clock, resolver, stop) = (Clock::start(), Resolver::new(), Arc::clone(tasks.signal()));
        let context = MemberContext { clock, resolver, events, requests, stop, sentinel_port };
        let member = match config.broker {
            BrokerKind::None => MemberParts::alone(config, http_addr),
            BrokerKind::Raft | BrokerKind::Zk | BrokerKind::Etcd => {
                MemberParts::start_in_cluster(config, &context, http_addr, tasks).await?
            }
        };
        let MemberParts { node, broker, broker_events, inbound, node_calls, cluster } = member;
        let MemberContext { resolver, events, requests, stop, .. } = context;
        let published = Published::new(node.clone(), broker.clone(), clock);
        let published = Arc::new(published.with_fronts(!config.fronts.is_empty()));
        let (mut first_policies, logins) = (policies(config)?, Logins::new(logins(config)?));
        first_policies.told = hooks.wanted();
        let policies = Arc::new(ArcSwap::from_pointee(first_policies.clone()));
        let hook_context = HookContext {
            node: node.clone(),
            clock,
            broker: broker.clone(),
            events: events.clone(),
            groups: Arc::clone(&published),
            stop: stop.subscribe(),
        };
        let (dispatcher, work) = Dispatcher::open(hooks, hook_context);
        tasks.push(tokio::spawn(work));
        tasks.spawn_until_stopped(async move { clock.follow().await });
        let doctor = Examiner::new(clock, resolver.clone(), logins.clone(), Arc::clone(&policies));
        let reloader = Reloader::new(
            source,
            config.clone(),
            (Arc::clone(&policies), logins.clone()),
            (events.clone(), requests.clone()),
            (Arc::clone(&published), cluster.clone()),
        );
        let probe_context = ProbeContext {
            clock,
            events: events.clone(),
            broker: broker.clone(),
            resolver: resolver.clone(),
            own_names: std::sync::Mutex::default(),
            rewrite_schedule: RewriteSchedule::default(),
            unannounced: published.unannounced().clone(),
        };
        let journal = Journal::from_config(&config.journal).map_err(StartError::Store)?;
        let driver = Driver {
            fleet: Recorded::new(node, first_policies, journal),
            clock,
            broker,
            instances: Instances::new(probe_context, logins.clone()).map_err(StartError::System)?,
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
        let ended = start_loop(driver, wanted, config, &requests, tasks).await?;
        Ok(Self {
            published,
            notices,
            requests,
            cluster,
            policies,
            logins,
            resolver,
            doctor,
            dispatcher,
            reloader,
            ended,
        })
    }

    /// Starts the tasks that only follow what the loop publishes.
    pub(super) fn start_followers(&self, config: &Config, tasks: &mut Tasks) {
        let published = || Arc::clone(&self.published);
        tasks.spawn_until_stopped(hello::follow(self.feed(), published(), self.logins.clone()));
        tasks.spawn_until_stopped(watch_names(config.groups.clone(), published()));
        let rounds = Rounds::new(self.doctor.clone(), published(), self.cluster.clone());
        tasks.spawn_until_stopped(rounds.run());
    }

    /// All groups, and what happens to them from now on.
    pub(super) fn feed(&self) -> Feed {
        Feed::open(Arc::clone(&self.published), &self.notices)
    }
}

/// Starts the loop, and registers the configured groups. The result is closed when the loop has ended.
async fn start_loop(
    driver: Driver,
    wanted: Option<Request>,
    config: &Config,
    requests: &Requests,
    tasks: &mut Tasks,
) -> Result<watch::Receiver<()>, StartError> {
    let mut first = driver.broker.first_events();
    if first.is_empty() {
        // A leader must be elected before groups can be registered.
        let wanted = with_inherited(wanted, config.masters_state, driver.broker.clone());
        tasks.spawn_until_stopped(register(
            requests.clone(),
            wanted,
            Arc::clone(&driver.published),
        ));
    } else {
        first.extend(wanted.map(|request| Event::Request { id: FIRST_REQUEST, request }));
    }
    let (answered, answer) = oneshot::channel();
    let (running, ended) = watch::channel(());
    let run = driver.run(first, answered, tasks.signal().subscribe());
    tasks.push(tokio::spawn(async move {
        // Dropped when the loop ends, also after a panic.
        let _running = running;
        run.await;
    }));
    // A broker that still looks for a leader gives no answer yet.
    match answer.await {
        Ok(Answer::Refused { message, .. }) => Err(StartError::Groups(message)),
        Ok(Answer::Done | Answer::Replaced(_)) | Err(_) => Ok(ended),
    }
}
