//! Answers for load balancers and supervisors: 200 or 503, with a JSON body.

use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{Response, StatusCode};
use failover_core::addr::Addr;
use failover_core::view::{self, GroupView};
use serde::{Deserialize, Serialize};

use super::health::LOOP_STALL_MAX;
use super::reply::{self, Problem};
use super::{ApiState, STALE_MAX};
use crate::routed_group::RoutedGroup;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ServerRole"))]
pub(super) struct CheckedRole<'a> {
    addr: &'a Addr,
    group: Option<&'a str>,
    master: Option<&'a Addr>,
    role: &'static str,
    /// Why the answer is 503; `null` with 200.
    why: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LagLimits {
    /// In bytes.
    lag: Option<u64>,
}

/// Whether the server is the recorded master of its group. A node that is cut off may have missed a change; [`ready`] tells.
pub(super) async fn primary(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let addr = addr(which)?;
    Ok(answer(&context, &addr, |group| match group.master == addr {
        true => None,
        false => Some(format!("the master of {} is {}", group.name, group.master)),
    }))
}

/// Whether the server is a replica that clients can read from.
pub(super) async fn replica(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    limits: Result<Query<LagLimits>, QueryRejection>,
) -> Result<Response<Body>, Problem> {
    let addr = addr(which)?;
    let Query(LagLimits { lag }) =
        limits.map_err(|error| Problem::bad_request(error.body_text()))?;
    Ok(answer(&context, &addr, |group| {
        let instance = group.instances.iter().find(|instance| instance.addr == addr)?;
        if group.master == addr {
            Some("it is the master".to_owned())
        } else if instance.state != view::State::Up {
            Some("it is not up".to_owned())
        } else if instance.link != Some("up")
            || RoutedGroup::from(group).follows_stranger(&addr.to_string())
        {
            Some(format!("it has no link to {}", group.master))
        } else if let (Some(limit), Some(lag)) = (lag, instance.lag_bytes)
            && lag > limit
        {
            Some(format!("it is {lag} bytes behind"))
        } else {
            None
        }
    }))
}

fn addr(which: Result<Path<String>, PathRejection>) -> Result<Addr, Problem> {
    let Path(which) = which.map_err(|error| Problem::bad_request(error.body_text()))?;
    which.parse().map_err(|error| Problem::bad_request(format!("{error}")))
}

fn answer(
    context: &ApiState,
    addr: &Addr,
    why_not: impl FnOnce(&GroupView) -> Option<String>,
) -> Response<Body> {
    let groups = context.published.groups();
    let has = |group: &GroupView| group.has_instance(addr);
    let group = groups.iter().find(|group| has(group));
    let why = match group {
        Some(group) => why_not(group),
        None => Some("no group has this server".to_owned()),
    };
    let role = match group {
        Some(group) if group.master == *addr => "master",
        Some(_) => "replica",
        None => "unknown",
    };
    let status = status_of(why.is_none());
    let (group, master) =
        (group.map(|group| group.name.as_str()), group.map(|group| &group.master));
    reply::json(status, &CheckedRole { addr, group, master, role, why })
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NodeState {
    ok: bool,
    why: Option<&'static str>,
}

/// Whether the program works. If it does, a restart would not help, whatever the state of the cluster is.
pub(super) async fn live(State(context): State<ApiState>) -> Response<Body> {
    let is_stalled = context.published.since_last_round() >= LOOP_STALL_MAX;
    answer_for_node(
        is_stalled.then_some("the decision loop of this node has not run for several seconds"),
    )
}

/// Whether the answers of this node are up to date.
pub(super) async fn ready(State(context): State<ApiState>) -> Response<Body> {
    let published = &context.published;
    answer_for_node(if published.since_last_round() >= LOOP_STALL_MAX {
        Some("the decision loop of this node has not run for several seconds")
    } else if published.leader().is_none() {
        Some("no leader is known")
    } else if published.age().is_none_or(|age| age > STALE_MAX) {
        Some("this node has not heard from the others lately")
    } else {
        None
    })
}

fn answer_for_node(why: Option<&'static str>) -> Response<Body> {
    reply::json(status_of(why.is_none()), &NodeState { ok: why.is_none(), why })
}

fn status_of(ok: bool) -> StatusCode {
    if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}
