//! `/v1/groups`: shows the state of each group, and resumes groups.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::event;
use failover_core::node::GroupName;
use failover_core::view::GroupView;
use serde::Serialize;
use serde_json::{Map, Value};

use super::reply::{self, Problem};
use super::{ApiState, body};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Groups"))]
pub(super) struct GroupsAnswer {
    groups: Vec<Arc<GroupView>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Group"))]
pub(super) struct GroupAnswer {
    group: Arc<GroupView>,
}

pub(super) async fn list(State(context): State<ApiState>) -> Result<Response<Body>, Problem> {
    reply::list(context, |published| {
        reply::read(published, GroupsAnswer { groups: published.groups() })
    })
    .await
}

/// The response to a change of a group: its new state.
pub(super) fn reply_with_group(
    context: &ApiState,
    name: &GroupName,
) -> Result<Response<Body>, Problem> {
    let group = find(context, name.as_str())?;
    Ok(reply::read(&context.published, GroupAnswer { group }))
}

pub(super) async fn one(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let group = find(&context, &path_param(which)?)?;
    Ok(reply::read(&context.published, GroupAnswer { group }))
}

/// Resumes a group and returns its new state. The body is optional; its fields are reserved for later versions.
pub(super) async fn resume(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let which = path_param(which)?;
    body::optional::<Map<String, Value>>(request.into_body(), &context.limits).await?;
    let name = find(&context, &which)?.name.clone();
    context.ask(event::Request::Resume(name.clone())).await?;
    reply_with_group(&context, &name)
}

pub(super) fn path_param(which: Result<Path<String>, PathRejection>) -> Result<String, Problem> {
    which.map(|Path(which)| which).map_err(|error| Problem::bad_request(error.body_text()))
}

pub(super) fn find(context: &ApiState, which: &str) -> Result<Arc<GroupView>, Problem> {
    context.published.group(which).ok_or_else(|| Problem::unknown_group(&context.published, which))
}
