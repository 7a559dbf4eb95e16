//! `/v1/cluster`: shows the members, and adds or removes them.

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::addr::Addr;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::reply::{self, ErrorCode, Problem};
use super::{ApiState, body};
use crate::broker::{MemberView, NotChanged};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Members"))]
pub(super) struct MembersAnswer {
    members: Vec<MemberView>,
}

/// Unknown keys are refused: a misspelt `replaces` would add a node instead of replacing one.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NewMember {
    /// The address of the node for the other nodes.
    addr: Addr,
    /// The address of the member that it replaces.
    replaces: Option<Addr>,
}

pub(super) async fn show(State(context): State<ApiState>) -> Response<Body> {
    reply::read(&context.published, context.cluster.view())
}

pub(super) async fn members(State(context): State<ApiState>) -> Response<Body> {
    members_without(&context, None)
}

/// A node is not told of its own removal, and would go on listing itself.
fn members_without(context: &ApiState, removed: Option<&Addr>) -> Response<Body> {
    let mut members = context.cluster.view().members;
    members.retain(|member| removed.is_none() || member.addr.as_ref() != removed);
    reply::read(&context.published, MembersAnswer { members })
}

/// Adds a node, and shows the new members.
pub(super) async fn add(
    State(context): State<ApiState>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let NewMember { addr, replaces } = body::json(request.into_body(), &context.limits).await?;
    if addr.socket().is_some_and(|socket| socket.ip().is_unspecified()) {
        return Err(Problem::bad_request(format!(
            "{addr} is not an address of one host: give the address that the node has for the others; nothing was changed"
        )));
    }
    let removed = replaces.clone().filter(|replaced| *replaced != addr);
    let cluster = context.cluster.clone();
    change(&context, async move { cluster.add(addr, replaces).await }).await?;
    Ok(members_without(&context, removed.as_ref()))
}

/// Removes a member, and shows the remaining ones.
pub(super) async fn remove(
    State(context): State<ApiState>,
    member: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let Path(member) = member.map_err(|error| Problem::bad_request(error.body_text()))?;
    let member: Addr = member
        .parse()
        .map_err(|error| Problem::bad_request(format!("{error}; nothing was changed")))?;
    let (cluster, removed) = (context.cluster.clone(), member.clone());
    change(&context, async move { cluster.remove(member).await }).await?;
    Ok(members_without(&context, Some(&removed)))
}

/// Waits for a change. It continues if the client disconnects, so that it is never left incomplete.
async fn change(
    context: &ApiState,
    work: impl Future<Output = Result<(), NotChanged>> + Send + 'static,
) -> Result<(), Problem> {
    let unknown = |why: &str| {
        let message = format!("{why}; the change may still happen: check /v1/cluster");
        Err(Problem::new(ErrorCode::UnknownOutcome, message).with_leader(context))
    };
    match timeout(context.limits.answer_timeout, tokio::spawn(work)).await {
        Ok(Ok(Ok(()))) => Ok(()),
        Ok(Ok(Err(NotChanged { code, message }))) => {
            Err(Problem::new(code.into(), message).with_leader(context))
        }
        Ok(Err(_)) => unknown("the change was interrupted"),
        Err(_) => unknown("no answer came in time"),
    }
}
