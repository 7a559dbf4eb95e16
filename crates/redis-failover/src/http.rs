//! The HTTP API: the list of masters for simple programs, and the JSON API.
//!
//! Reads use [`Published`]. Only the doctor also asks the servers, and a request for an unknown group the leader. Writes go to
//! the loop through [`Requests`], and are answered after their commit. The loop publishes a change before it answers, so a
//! client can read its own change.
//!
//! `masters` serves `/master`. `groups`, `replace`, `history`, `doctor`, `cluster` and `health` serve `/v1`, and
//! `operate` has the operations on groups. `openapi` describes the API. `body` reads requests, `reply` writes answers
//! and errors, and `server` holds the connections. All limits are in [`Limits`] or next to it.
//!
//! `login` finds out who sends a request, and `origin` stops changes by foreign pages in an operator's browser.
//! `ignored_fields` stops changes that would do more than was asked for.

mod body;
mod checks;
mod cluster;
mod doctor;
mod events;
mod groups;
mod health;
mod history;
mod ignored_fields;
mod login;
mod masters;
mod metrics;
mod openapi;
mod operate;
mod origin;
mod page;
mod register;
mod reload;
mod replace;
mod reply;
mod server;
mod settings;
mod streams;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::middleware::from_fn_with_state;
use axum::routing::{delete, get, post, put};
use failover_core::event;
use failover_core::notice::Notice;
use serde::Serialize;
use tokio::sync::{Semaphore, broadcast};

use crate::auth::Access;
use crate::cluster::Cluster;
use crate::doctor::{Examiner, Rounds};
use crate::feed::Feed;
use crate::hooks;
use crate::open_files::clients_max;
use crate::published::Published;
use crate::reload::Reloader;
use crate::requests::{Requests, extra_timeout};
#[cfg(feature = "cli")]
pub(crate) use health::problems;
use metrics::Metrics;
use reply::{ErrorCode, Problem};
pub(crate) use server::serve;

/// Longest request body.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of extra bytes that are read and discarded from an oversized body. Closing a connection with unread bytes
/// resets it, and the client might never receive the error.
const BODY_BYTES_DISCARDED_MAX: usize = 1024 * 1024;
/// Maximum size of the request line and headers. The query may contain a list of masters.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of entries in a history response.
const HISTORY_LIMIT_MAX: usize = 1000;
/// Default number of entries in a history response.
const HISTORY_LIMIT: usize = 100;
/// Maximum number of problems in a health response. Further problems are only counted.
const HEALTH_PROBLEMS_MAX: usize = 100;
/// Maximum number of responses covering all groups that are built at the same time. They are expensive, and must not take
/// processor time from the loop.
const LISTS_AT_ONCE_MAX: usize = 1;
/// Maximum number of requests for unknown groups that ask the leader at the same time. They use the same connection and queue as
/// the votes on a failover.
const CATCH_UPS_AT_ONCE_MAX: usize = 4;
/// A node's data is stale if the node has not heard from the others for this long.
const STALE_MAX: Duration = Duration::from_secs(3);

/// Maximum number of concurrent connections, if the limit of open files allows it.
const CONNECTIONS_MAX: usize = 1024;

/// Timeouts and the connection limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Maximum number of concurrent connections. A further one closes the least recently used connection.
    pub(crate) connections_max: usize,
    /// How long the head of a request may take, from the opening of the connection or the end of the request before.
    pub(crate) head_timeout: Duration,
    /// How long the body of a request may take.
    pub(crate) body_timeout: Duration,
    /// How long a write may block because the client does not read.
    pub(crate) write_timeout: Duration,
    /// How long to wait for a change. After that its outcome is reported as unknown.
    pub(crate) answer_timeout: Duration,
    /// How often groups are compared with the state that was last sent to a listener.
    pub(crate) updates_every: Duration,
    /// After this time without an event, a listener gets an empty comment, so that proxies keep its connection open.
    pub(crate) keepalive_after: Duration,
    /// How long requests in progress may take when the program stops.
    pub(crate) stop_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: clients_max(CONNECTIONS_MAX),
            head_timeout: Duration::from_secs(30),
            body_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(10),
            answer_timeout: Duration::from_secs(10),
            updates_every: Duration::from_secs(5),
            keepalive_after: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(2),
        }
    }
}

/// The shared state of the routes.
#[derive(Clone, Debug)]
pub(crate) struct ApiState {
    published: Arc<Published>,
    requests: Requests,
    cluster: Cluster,
    doctor: Examiner,
    rounds: Rounds,
    limits: Limits,
    lists: Arc<Semaphore>,
    catch_ups: Arc<Semaphore>,
    streams: Arc<streams::OpenStreams>,
    metrics: Arc<Metrics>,
    /// The channel for notices about groups, if there is one.
    notices: Option<broadcast::Sender<Notice>>,
    hooks: hooks::HookViews,
    reloader: Option<Reloader>,
    /// Names by which browsers reach this node.
    names: Arc<[String]>,
    access: Access,
}

impl ApiState {
    /// Reads use `published` and writes use `requests`. `cluster` lists and changes members, and `doctor` checks groups.
    pub(crate) fn new(
        published: Arc<Published>,
        requests: Requests,
        cluster: Cluster,
        doctor: Examiner,
    ) -> Self {
        let hooks = hooks::HookViews::default();
        let metrics = Arc::new(Metrics::new(Arc::clone(&published), hooks.clone()));
        let rounds = Rounds::new(doctor.clone(), Arc::clone(&published), cluster.clone());
        Self {
            published,
            requests,
            cluster,
            doctor,
            rounds,
            limits: Limits::default(),
            lists: Arc::new(Semaphore::new(LISTS_AT_ONCE_MAX)),
            catch_ups: Arc::new(Semaphore::new(CATCH_UPS_AT_ONCE_MAX)),
            streams: Arc::default(),
            metrics,
            notices: None,
            hooks,
            reloader: None,
            names: Arc::new([]),
            access: Access::default(),
        }
    }

    /// Sets the hooks to show.
    pub(crate) fn with_hooks(self, hooks: hooks::HookViews) -> Self {
        let metrics = Arc::new(Metrics::new(Arc::clone(&self.published), hooks.clone()));
        Self { hooks, metrics, ..self }
    }

    /// Sets the host names by which browsers reach this node.
    pub(crate) fn with_names(self, names: &[String]) -> Self {
        Self { names: names.into(), ..self }
    }

    /// Sets the access rules.
    pub(crate) fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// Sets the channel for notices about groups.
    pub(crate) fn with_notices(self, notices: broadcast::Sender<Notice>) -> Self {
        Self { notices: Some(notices), ..self }
    }

    /// Sets the reloader for the settings.
    pub(crate) fn with_reloader(self, reloader: Reloader) -> Self {
        Self { reloader: Some(reloader), ..self }
    }

    /// All groups, and what happens to them from now on.
    fn feed(&self) -> Option<Feed> {
        Some(Feed::open(Arc::clone(&self.published), self.notices.as_ref()?))
    }

    /// Counts events for the metrics until the program stops.
    pub(crate) async fn count_events(self) {
        // Drop this task's sender, or the channel would never close.
        let (feed, metrics) = (self.feed(), Arc::clone(&self.metrics));
        drop(self);
        if let Some(feed) = feed {
            metrics.count(feed).await;
        }
    }

    /// Asks the loop and waits for the commit.
    async fn ask(&self, request: event::Request) -> Result<(), Problem> {
        self.ask_for_replacement(request).await.map(|_| ())
    }

    /// Like [`Self::ask`], but also returns the result of a change of master.
    async fn ask_for_replacement(
        &self,
        request: event::Request,
    ) -> Result<Option<Box<event::Replacement>>, Problem> {
        if let Some(why) = self.cluster.refusal_reason(&request).await {
            return Err(Problem::new(ErrorCode::Refused, why));
        }
        let limit = self.limits.answer_timeout + extra_timeout(&request);
        match self.requests.ask_within(request, limit).await {
            Some(event::Answer::Done) => Ok(None),
            Some(event::Answer::Replaced(replaced)) => Ok(Some(replaced)),
            Some(event::Answer::Refused { code, message }) => {
                Err(Problem::new(code.into(), message).with_leader(self))
            }
            None => Err(Problem::new(
                ErrorCode::UnknownOutcome,
                "no answer came in time; it may still happen: read the history",
            )
            .with_leader(self)),
        }
    }
}

/// All routes.
pub(crate) fn router(context: ApiState) -> Router {
    let own_pages_only = from_fn_with_state(Arc::clone(&context.names), origin::guard);
    let who_may = from_fn_with_state(context.access.clone(), login::guard);
    // Load balancers and supervisors have no login.
    let open_to_all = Router::new()
        .route("/v1/instances/{addr}/primary", get(checks::primary).options(checks::primary))
        .route("/v1/instances/{addr}/replica", get(checks::replica).options(checks::replica))
        .route("/v1/live", get(checks::live))
        .route("/v1/ready", get(checks::ready))
        .route("/v1/health", get(health::show))
        .method_not_allowed_fallback(wrong_method);
    Router::new()
        .route("/v1/groups", get(groups::list))
        .route("/v1/groups/{group}", get(groups::one).put(register::add))
        .route("/v1/groups/{group}/doctor", get(doctor::show))
        .route("/v1/groups/{group}/settings", get(settings::show).patch(settings::change))
        .route("/v1/groups/{group}/pause", post(operate::pause))
        .route("/v1/groups/{group}/resume", post(groups::resume))
        .route("/v1/groups/{group}/replicas/{addr}", delete(operate::forget))
        .route(
            "/v1/groups/{group}/rules/{addr}",
            put(operate::set_rule).delete(operate::remove_rule),
        )
        .route("/v1/events", get(events::listen))
        .route("/metrics", get(metrics::show))
        .route("/v1/openapi.json", get(openapi::show))
        .route("/v1/reload", post(reload::reload))
        .route("/v1/pause", post(operate::pause_all))
        .route("/v1/resume", post(operate::resume_all))
        .route("/v1/groups/{group}/switchover", post(replace::switchover))
        .route("/v1/groups/{group}/failover", post(replace::failover))
        .route("/v1/history", get(history::list))
        .route("/v1/cluster", get(cluster::show))
        .route("/v1/cluster/members", get(cluster::members).post(cluster::add))
        .route("/v1/cluster/members/{member}", delete(cluster::remove))
        .route("/v1/hooks", get(list_hooks))
        .route_layer(from_fn_with_state(context.limits, ignored_fields::guard))
        .route(
            "/master",
            get(masters::list).post(masters::add).put(masters::replace).delete(masters::remove),
        )
        .fallback(other_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(who_may)
        .merge(open_to_all)
        .layer(own_pages_only)
        .with_state(context)
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Hooks"))]
struct HooksAnswer {
    hooks: Vec<hooks::HookView>,
}

/// `/v1/hooks`: the hooks of this node and their state.
async fn list_hooks(State(context): State<ApiState>) -> Response<Body> {
    reply::read(&context.published, HooksAnswer { hooks: context.hooks.all() })
}

/// Serves a file of the page, or 404.
async fn other_path(request: Request) -> Result<Response<Body>, Problem> {
    page::find(&request).ok_or_else(|| {
        Problem::new(ErrorCode::NotFound, format!("nothing is served at {}", request.uri().path()))
    })
}

/// The header `Allow` is set by the router.
async fn wrong_method(request: Request) -> Problem {
    let (method, path) = (request.method(), request.uri().path());
    Problem::new(
        ErrorCode::MethodNotAllowed,
        format!("{method} is not allowed at {path}; the Allow header lists the allowed methods"),
    )
}
