//! Operations on groups: pause, resume, forget a replica, and rules for promotions.
//!
//! This module only reads the requests. The loop refuses those that contradict the present state. Most unknown fields are
//! ignored, so that later versions can add some.

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::addr::Addr;
use failover_core::event;
use failover_core::node::GroupName;
use failover_core::record::{GivenRule, Rule};
#[cfg(test)]
use failover_core::time::Time;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::groups::{find, list, path_param, reply_with_group};
use super::reply::Problem;
use super::{ApiState, body};
use crate::requests::REASON_BYTES_MAX;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(super) struct PauseBody {
    /// The reason for the pause; up to 1,024 bytes.
    reason: Option<String>,
    /// When the pause ends automatically: a time in the future.
    #[cfg_attr(test, schemars(with = "Option<Time>"))]
    until_at: Option<String>,
    /// Another program acts on the group: clients get the master that it promotes. For one group, without `until_at`.
    others_act: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NewRule {
    rule: Rule,
    /// When the rule expires: a time in the future.
    #[cfg_attr(test, schemars(with = "Option<Time>"))]
    expires_at: Option<String>,
}

pub(super) async fn pause(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let name = find(&context, &path_param(which)?).await?.name.clone();
    let asked = pause_request(&context, Some(name.clone()), request).await?;
    context.ask(asked).await?;
    reply_with_group(&context, &name)
}

pub(super) async fn pause_all(
    State(context): State<ApiState>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let asked = pause_request(&context, None, request).await?;
    context.ask(asked).await?;
    list(State(context)).await
}

pub(super) async fn resume_all(
    State(context): State<ApiState>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    body::json::<IgnoredAny>(request.into_body(), &context.limits).await?;
    context.ask(event::Request::ResumeAll).await?;
    list(State(context)).await
}

/// Forgets a permanently removed replica.
pub(super) async fn forget(
    State(context): State<ApiState>,
    which: Result<Path<(String, String)>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let (name, addr) = instance(&context, which).await?;
    context.ask(event::Request::Forget { group: name.clone(), addr }).await?;
    reply_with_group(&context, &name)
}

/// Sets a rule on the promotion of an instance.
pub(super) async fn set_rule(
    State(context): State<ApiState>,
    which: Result<Path<(String, String)>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (name, addr) = instance(&context, which).await?;
    let NewRule { rule, expires_at } = body::json(request.into_body(), &context.limits).await?;
    let expires_at = body::future_time(expires_at, "expires_at", context.published.now())?;
    let rule = Some(GivenRule { rule, expires_at });
    context.ask(event::Request::Rule { group: name.clone(), addr, rule }).await?;
    reply_with_group(&context, &name)
}

/// Removes the promotion rule of an instance. Also succeeds if there is no rule.
pub(super) async fn remove_rule(
    State(context): State<ApiState>,
    which: Result<Path<(String, String)>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let (name, addr) = instance(&context, which).await?;
    context.ask(event::Request::Rule { group: name.clone(), addr, rule: None }).await?;
    reply_with_group(&context, &name)
}

/// The group and the address that a path names.
async fn instance(
    context: &ApiState,
    which: Result<Path<(String, String)>, PathRejection>,
) -> Result<(GroupName, Addr), Problem> {
    let Path((group, addr)) = which.map_err(|error| Problem::bad_request(error.body_text()))?;
    let name = find(context, &group).await?.name.clone();
    let addr = addr
        .parse()
        .map_err(|error| Problem::bad_request(format!("{error}; nothing was changed")))?;
    Ok((name, addr))
}

/// Refuses a reason of a pause that is too long.
pub(super) fn check_reason(reason: Option<&str>) -> Result<(), Problem> {
    match reason.is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
        true => Err(Problem::bad_request(format!(
            "reason is longer than {REASON_BYTES_MAX} bytes; nothing was changed"
        ))),
        false => Ok(()),
    }
}

async fn pause_request(
    context: &ApiState,
    group: Option<GroupName>,
    request: Request,
) -> Result<event::Request, Problem> {
    let PauseBody { reason, until_at, others_act } =
        body::json(request.into_body(), &context.limits).await?;
    let until = body::future_time(until_at, "until_at", context.published.now())?;
    check_reason(reason.as_deref())?;
    match (others_act, group) {
        (false, group) => Ok(event::Request::Pause { group, reason, until }),
        (true, Some(group)) if until.is_none() => {
            Ok(event::Request::LeaveToOthers { group, reason })
        }
        (true, _) => Err(Problem::bad_request(
            "others_act needs a single group and a pause without until_at; nothing was changed",
        )),
    }
}
