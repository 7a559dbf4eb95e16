//! `/v1/groups`: shows the state of each group, and resumes groups.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::event;
use failover_core::node::GroupName;
use failover_core::view::GroupView;
use serde::Serialize;
use serde::de::IgnoredAny;
use tokio::time::timeout;

use super::reply::{self, Problem};
use super::{ApiState, body};

/// Maximum time for which a request for an unknown group waits for the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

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
    let group = find_here(context, name.as_str())?;
    Ok(reply::read(&context.published, GroupAnswer { group }))
}

pub(super) async fn one(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let group = find(&context, &path_param(which)?).await?;
    Ok(reply::read(&context.published, GroupAnswer { group }))
}

/// Resumes a group and returns its new state. The body is optional; its fields are reserved for later versions.
pub(super) async fn resume(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let which = path_param(which)?;
    body::json::<IgnoredAny>(request.into_body(), &context.limits).await?;
    let name = find(&context, &which).await?.name.clone();
    context.ask(event::Request::Resume(name.clone())).await?;
    reply_with_group(&context, &name)
}

pub(super) fn path_param(which: Result<Path<String>, PathRejection>) -> Result<String, Problem> {
    which.map(|Path(which)| which).map_err(|error| Problem::bad_request(error.body_text()))
}

/// The group that a request names. It may just have been added at another node, so this one catches up with the leader before
/// it says that there is none.
pub(super) async fn find(context: &ApiState, which: &str) -> Result<Arc<GroupView>, Problem> {
    if let Some(group) = context.published.group(which) {
        return Ok(group);
    }
    if context.published.leader().is_some() {
        let caught_up = async {
            let _turn = context.catch_ups.acquire().await;
            context.cluster.wait_caught_up().await;
        };
        let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
    }
    find_here(context, which)
}

/// The group as this node shows it now.
pub(super) fn find_here(context: &ApiState, which: &str) -> Result<Arc<GroupView>, Problem> {
    context.published.group(which).ok_or_else(|| Problem::unknown_group(&context.published, which))
}
