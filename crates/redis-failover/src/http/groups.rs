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
use super::{Context, body};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Groups {
    groups: Vec<Arc<GroupView>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Group {
    group: Arc<GroupView>,
}

pub(super) async fn list(State(context): State<Context>) -> Result<Response<Body>, Problem> {
    reply::list(context, |published| reply::read(published, Groups { groups: published.groups() }))
        .await
}

/// The response to a change of a group: its new state.
pub(super) fn changed(context: &Context, name: &GroupName) -> Result<Response<Body>, Problem> {
    let group = find(context, name.as_str())?;
    Ok(reply::read(&context.published, Group { group }))
}

pub(super) async fn one(
    State(context): State<Context>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let group = find(&context, &named(which)?)?;
    Ok(reply::read(&context.published, Group { group }))
}

/// Resumes a group and returns its new state. The body is optional; its fields are reserved for later versions.
pub(super) async fn resume(
    State(context): State<Context>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let which = named(which)?;
    body::optional::<Map<String, Value>>(request.into_body(), &context.limits).await?;
    let name = find(&context, &which)?.name.clone();
    context.ask(event::Request::Resume(name.clone())).await?;
    changed(&context, &name)
}

pub(super) fn named(which: Result<Path<String>, PathRejection>) -> Result<String, Problem> {
    which.map(|Path(which)| which).map_err(|error| Problem::bad_request(error.body_text()))
}

pub(super) fn find(context: &Context, which: &str) -> Result<Arc<GroupView>, Problem> {
    context.published.group(which).ok_or_else(|| Problem::unknown_group(which))
}
