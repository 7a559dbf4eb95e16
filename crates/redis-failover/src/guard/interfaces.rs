//! Starts the interfaces for clients: HTTP, the Sentinel endpoint and fronts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use tokio::sync::oneshot;

use super::engine::Engine;
use crate::auth::Access;
use crate::config::{Config, ConfigError};
use crate::front;
#[cfg(feature = "http")]
use crate::http;
use crate::listen::Listener;
use crate::sentinel::{self, ClientLogins, Endpoint};
use crate::start_error::StartError;
use crate::tasks::Tasks;
use crate::tls::Certificates;

/// The ports that are opened before the engine starts, because it tells them to the other nodes.
pub(super) struct Listeners {
    /// Always `None` without the feature `http`, see [`Config::validate`].
    http: Option<Listener>,
    sentinel: Option<Endpoint>,
    certificates: Option<Certificates>,
}

/// What the host can use of the running interfaces.
pub(super) struct Interfaces {
    /// The state of the routes, which a host may also mount into its own server.
    #[cfg(feature = "http")]
    pub(super) http: http::ApiState,
}

impl Listeners {
    pub(super) async fn open(config: &Config) -> Result<Self, StartError> {
        let certificates =
            config.certificates().map_err(|problem| ConfigError::Invalid(problem.message))?;
        let (mut http, mut sentinel) = (None, None);
        if let Some(addr) = &config.addr {
            let opened = Listener::open(addr, certificates.as_ref()).await;
            http =
                Some(opened.map_err(|error| StartError::Listen { addr: addr.to_string(), error })?);
        }
        if let Some(addr) = &config.sentinel_addr {
            sentinel = Some(
                Endpoint::open(addr, &config.sentinel_more_addrs, certificates.as_ref()).await,
            );
        }
        Ok(Self { http, sentinel, certificates })
    }

    pub(super) fn http_addr(&self) -> Option<SocketAddr> {
        self.http.as_ref().and_then(|listener| listener.local_addr().ok())
    }

    pub(super) fn sentinel_port(&self) -> Option<u16> {
        self.sentinel.as_ref().map(Endpoint::port)
    }

    /// Begins to answer clients.
    pub(super) fn serve(self, config: &Config, engine: &Engine, tasks: &mut Tasks) -> Interfaces {
        let access = Access::new(config);
        if let Some(endpoint) = self.sentinel {
            serve_sentinel(endpoint, access.clone(), config, engine, tasks);
        }
        if !config.fronts.is_empty() {
            serve_fronts(self.certificates, config, engine, tasks);
        }
        Interfaces {
            #[cfg(feature = "http")]
            http: serve_http(self.http, access, config, engine, tasks),
        }
    }
}

fn serve_sentinel(
    endpoint: Endpoint,
    access: Access,
    config: &Config,
    engine: &Engine,
    tasks: &mut Tasks,
) {
    let state = sentinel::SentinelState::new(
        Arc::clone(&engine.published),
        engine.requests.clone(),
        engine.cluster.clone(),
        (Arc::clone(&engine.policies), engine.logins.clone()),
        engine.resolver.clone(),
        ClientLogins::new(
            config.sentinel_password_file.clone(),
            config.sentinel_users.clone(),
            access,
        ),
        engine.dispatcher.views().clone(),
    )
    .announcing(config.sentinel_announce_addr.clone());
    let stopped = tasks.signal().subscribe();
    tasks.push(tokio::spawn(sentinel::serve(endpoint, state, engine.notices.clone(), stopped)));
}

fn serve_fronts(
    certificates: Option<Certificates>,
    config: &Config,
    engine: &Engine,
    tasks: &mut Tasks,
) {
    let mut fronts = Vec::new();
    for front in config.fronts.clone() {
        let (serving, updater) = front::for_group(&front, &engine.logins);
        let follow = updater.follow(engine.cluster.clone(), engine.feed(), front.group.clone());
        tasks.spawn_until_stopped(follow);
        fronts.push((front, serving));
    }
    let (stopped, counter) =
        (tasks.signal().subscribe(), Arc::clone(&engine.published.connections().front));
    let (running, ended) = oneshot::channel::<()>();
    // A blocking task would keep the host's runtime from ending while the guard is alive.
    let started = thread::Builder::new().name("fronts".to_owned()).spawn(move || {
        let certificates = certificates.map(Certificates::without_login);
        front::serve(fronts, true, certificates.as_ref(), &counter, stopped);
        drop(running);
    });
    if let Err(error) = started {
        tracing::error!("the fronts serve no clients: cannot start a thread: {error}");
    }
    tasks.push(tokio::spawn(async { drop(ended.await) }));
}

#[cfg(feature = "http")]
fn serve_http(
    listener: Option<Listener>,
    access: Access,
    config: &Config,
    engine: &Engine,
    tasks: &mut Tasks,
) -> http::ApiState {
    let Engine { published, requests, cluster, doctor, .. } = engine;
    let state = http::ApiState::new(
        Arc::clone(published),
        requests.clone(),
        cluster.clone(),
        doctor.clone(),
    )
    .with_hooks(engine.dispatcher.views().clone())
    .with_names(&config.http_names)
    .with_access(access)
    .with_notices(engine.notices.clone())
    .with_reloader(engine.reloader.clone());
    tasks.spawn_until_stopped(state.clone().count_events());
    if let Some(listener) = listener {
        let mut stopped = tasks.signal().subscribe();
        tasks.push(tokio::spawn(http::serve(listener, state.clone(), async move {
            let _ = stopped.wait_for(|stop| *stop).await;
        })));
    }
    state
}
