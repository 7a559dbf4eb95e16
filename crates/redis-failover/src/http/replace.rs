//! `/v1/groups/{group}/switchover` and `…/failover`: a change of master on request, answered when it has ended.
//!
//! Unknown fields in the body are refused: a misspelt `dry_run` must not cause a real change of master.

use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::{Response, StatusCode};
use failover_core::addr::Addr;
use failover_core::event::{self, SWITCHOVER_TIMEOUT, SWITCHOVER_TIMEOUTS};
use failover_core::instance::Flavor;

use super::groups::{find, path_param};
use super::reply::{self, Problem};
use super::{ApiState, body, login};

#[derive(Debug, Default, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Switchover"))]
#[serde(default, deny_unknown_fields)]
pub(super) struct SwitchoverBody {
    /// The new master; without it the best replica.
    to: Option<Addr>,
    /// How long writes may wait; 5,000 without it.
    #[cfg_attr(test, schemars(range(min = millis(SWITCHOVER_TIMEOUTS.start()), max = millis(SWITCHOVER_TIMEOUTS.end()))))]
    #[serde(deserialize_with = "body::optional_whole")]
    timeout_ms: Option<u64>,
    /// Only say what would be done.
    dry_run: bool,
}

#[derive(Debug, Default, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct FailoverBody {
    /// The new master; without it the best replica.
    to: Option<Addr>,
    /// Replace a master that is not dead, too. Writes may be lost.
    force: bool,
    /// Only say what would be done.
    dry_run: bool,
}

fn millis(duration: &Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) async fn switchover(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (which, by) = (path_param(which)?, login::caller_name(&request));
    let SwitchoverBody { to, timeout_ms, dry_run } =
        body::json(request.into_body(), &context.limits).await?;
    let timeout = timeout_ms.map_or(SWITCHOVER_TIMEOUT, Duration::from_millis);
    if !SWITCHOVER_TIMEOUTS.contains(&timeout) {
        return Err(Problem::bad_request(format!(
            "timeout_ms must be between {} and {}: writes may be paused for that long",
            millis(SWITCHOVER_TIMEOUTS.start()),
            millis(SWITCHOVER_TIMEOUTS.end())
        )));
    }
    let view = find(&context, &which).await?;
    let request = event::Request::Switchover { group: view.name.clone(), to, timeout, dry_run, by };
    answer(&context, request, view.flavor).await
}

pub(super) async fn failover(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (which, by) = (path_param(which)?, login::caller_name(&request));
    let FailoverBody { to, force, dry_run } =
        body::json(request.into_body(), &context.limits).await?;
    let view = find(&context, &which).await?;
    let request = event::Request::Failover { group: view.name.clone(), to, force, dry_run, by };
    answer(&context, request, view.flavor).await
}

/// The result of a requested change of master, or its plan.
#[derive(serde::Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Replacement"))]
pub(super) struct ReplacementAnswer {
    #[serde(flatten)]
    replaced: Box<event::Replacement>,
    /// The kind of the group's servers. For LedisDB, `bytes_possibly_lost` counts log entries.
    flavor: Option<Flavor>,
}

async fn answer(
    context: &ApiState,
    request: event::Request,
    flavor: Option<Flavor>,
) -> Result<Response<Body>, Problem> {
    match context.ask_for_replacement(request).await? {
        Some(mut replaced) => {
            if replaced.dry_run {
                let errors = context.published.errors(&replaced.group);
                let words = |error| format!("it would fail: {error}");
                replaced.warnings.extend(errors.into_iter().map(words));
            }
            Ok(reply::json(StatusCode::OK, &ReplacementAnswer { replaced, flavor }))
        }
        None => Err(Problem::new(
            reply::ErrorCode::UnknownOutcome,
            "the answer does not include the outcome: read the history",
        )),
    }
}
